//! Services that are added at run time: what is refused, and what becomes of keys and files.

use std::io::{Read as _, Write as _};
use std::os::unix::net::UnixStream;

use kit::{Config, Process, Program, assert_has, assert_lacks, free_address};

use crate::common::{hello, service, stop};

const ADD: &str = "service add --port 80=unix:app.sock";

fn without_a_service(added_max: u32) -> Config {
    Config::bare().instances(1).with(format!("added_services_max = {added_max}"))
}

#[test]
fn the_list_has_only_added_services_and_names_the_others_apart() {
    let process = hello().service("name = 'shop'").with(service("wiki", "")).start_offline();
    let listed = process.place.run("service list --json");
    assert_eq!(listed.out.trim(), "[]");
    assert!(listed.warns(&["only added"]).ends_with(": shop, wiki\n"));
}

#[test]
fn a_file_that_gets_a_private_key_becomes_private() {
    let process = hello().service("clients.directory = 'clients'").start_offline();
    let place = &process.place;
    for (line, key) in [(ADD, "ED25519-V3:"), ("client add a --service main", "x25519:")] {
        let file = std::fs::File::create(place.path("saved")).expect("the place is writable");
        place.set_mode("saved", 0o644);
        let command = Program::start_with(&mut process.command(line), |command| {
            command.stdout(file);
        });
        command.finish(90).ok();
        assert_has(&place.read("saved"), &[key]);
        assert_eq!(place.mode("saved"), 0o600, "{line}");
    }
}

#[test]
fn a_process_without_a_service_takes_some_up_to_its_limit_and_forgets_them_at_a_restart() {
    let process = without_a_service(2).start_offline();
    let place = &process.place;
    let add = |more: &str| place.run(format!("{ADD} {more}"));
    let first = add("first").ok();
    let onion = first.lines().next().expect("the address comes first");
    place.write_private("key", &first);

    add("first").fails(1, &["choose another name"]);
    add("--key key").fails(1, &["address already"]);
    add("--client x").fails(1, &["clients: "]);
    let with_space = ["service", "add", "a b", "--port", "80=unix:app.sock"];
    place.run(with_space).fails(1, &["not a valid service name"]);
    let to_admin = "service add --port 80=unix:state/admin.sock";
    place.run(to_admin).fails(1, &["a socket of RustBalance itself"]);
    place.run("service add --port 0=unix:app.sock").fails(64, &[]);
    add("").ok();
    add("").fails(1, &["the limit of 2"]);
    let directories = || place.path("state/added").read_dir().into_iter().flatten().count();
    assert_eq!(directories(), 2, "a refused service leaves no directory");

    let listed = process.ask("service list --json");
    assert_has(&listed, &[onion]);
    assert_lacks(&listed, &["ED25519"]);
    let mut socket = UnixStream::connect(process.socket()).expect("the process listens");
    socket.write_all(b"{\"command\":\"inherit_services\"}\n").expect("the process reads");
    let mut answer = String::new();
    socket.read_to_string(&mut answer).expect("the process answers");
    assert_has(&answer, &["only the new process of an upgrade"]);

    process.ask("service remove first");
    process.run("service remove first").fails(1, &["no added service"]);
    assert_eq!(add("--key key").ok(), format!("{onion}\n"), "a given key is not printed");

    process.kill();
    let again = Process::start(place);
    assert_eq!((&*again.ask("service list --json"), directories()), ("[]", 0));
}

#[test]
fn a_reload_keeps_added_services_and_cannot_take_their_names() {
    let process = hello().start_offline();
    process.ask(format!("{ADD} mirror"));
    process.run("service remove main").fails(1, &["this service is configured"]);
    process.run(format!("{ADD} --key state/main.key")).fails(1, &["already"]);
    for (name, logged) in [("mirror", "service remove mirror"), ("other", "as the configuration")] {
        process.reload(&hello().with(service(name, "")));
        process.wait_for_log(logged, 90);
        assert_has(&process.ask("service list"), &["mirror"]);
    }
    stop(&process);
    assert!(!process.state("added").exists());
}

#[test]
fn an_upgrade_cannot_put_an_added_service_into_single_onion_mode() {
    let process = without_a_service(1).start_offline();
    process.ask(format!("{ADD} mirror"));
    process.configure(&without_a_service(1).single_onion());
    process.place.run("run --take-over").fails(78, &["remove the added services first"]);
    assert_has(&process.ask("service list"), &["mirror"]);
}

#[test]
fn a_node_of_a_cluster_refuses_with_the_reason() {
    let node = hello().with("cluster.enabled = true").set("cluster.listen", free_address());
    node.start_offline().run(ADD).fails(1, &["the other nodes would not serve it"]);
}
