//! What a newcomer reads: every command of `docs/install.md`, in its order, from a copy
//! of this machine without RustBalance to a page that a Tor client gets.

use rustbalance_lab::{Lab, Size};

use super::{file, machine, released};

/// The commands of a page, a line each.
fn commands(page: &str) -> Vec<&str> {
    let blocks = page.split("```sh\n").skip(1);
    blocks.flat_map(|rest| rest.split("```").next().unwrap_or_default().lines()).collect()
}

#[test]
fn every_command_of_the_installation_works_and_its_page_is_reached() {
    let Some(machine) = machine(true) else { return };
    let lab = Lab::shared(Size::Small).expect("a lab can be had");
    let client = lab.client("newcomer").expect("a client starts");
    let page = file("docs/install.md");
    let commands = commands(&page);
    assert!(commands.len() > 10, "{commands:?}");
    let (package, scripts) = (released(".deb"), concat!(env!("CARGO_MANIFEST_DIR"), "/scripts"));
    let package = package.display();
    machine.does(&format!("mkdir /srv/here && cp --recursive {package} {scripts} /srv/here"));

    let (first, others) = commands.split_first().expect("there are some");
    machine.does(&format!("cd /srv/here && {first}"));
    // The lab in the place of the public network.
    let (config, network) = ("/etc/rustbalance/rustbalance.toml", lab.arti_toml());
    machine.does(&format!("cat >>{config} <<'END'\n{network}\nEND"));
    let mut fetched = false;
    for command in others {
        let said = machine.does(&format!("cd /srv/here && {command}"));
        if !fetched && command == &"rustbalance status" {
            let first = said.lines().next().unwrap_or_default();
            let onion = first.split(' ').next_back().expect("the address stands at its end");
            let answer = client.fetch_fresh(onion, 80, "/").unwrap_or_else(|error| {
                panic!("{error:#}\n{}", machine.run("cat /run/rustbalance.log").text)
            });
            fetched = String::from_utf8_lossy(&answer.body).contains("RustBalance");
        } else if command == &"rustbalance status" {
            assert!(said.contains("127.0.0.1:8080"), "it has read its configuration: {said}");
        }
    }
    assert!(fetched, "the built-in page comes");
}
