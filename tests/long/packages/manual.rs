//! What a newcomer does, in a virtual machine: every command of `docs/tutorials/first-page.md` in
//! its order, from a Debian without RustBalance to a page that a Tor client gets; then the removal
//! and the scripts of `docs/tasks/install.md`.

use super::vm::VirtualMachine;
use crate::common::{new_client, small_lab, website};

const PAGES: &str = concat!(
    include_str!("../../../docs/tutorials/first-page.md"),
    include_str!("../../../docs/tasks/install.md")
);
const CONFIG: &str = "/etc/rustbalance/rustbalance.toml";
const KEY: &str = "/var/lib/rustbalance/main.key";

/// The commands of a page, a line each.
fn commands(page: &str) -> Vec<&str> {
    let blocks = page.split("```sh\n").skip(1);
    blocks.flat_map(|rest| rest.split("```").next().unwrap_or_default().lines()).collect()
}

#[test]
fn every_command_of_the_installation_works_and_only_a_confirmed_purge_takes_the_key() {
    let lab = small_lab();
    let client = new_client(&lab, "newcomer");
    let nginx = website(&lab, &[("page", b"my site")]);
    let mut guest = VirtualMachine::boot(&lab, &[nginx.address.to_string()]);
    guest.does(&format!("systemd-run socat TCP-LISTEN:8080,fork TCP:{}", nginx.address));
    let commands = commands(PAGES);
    assert!(commands.len() > 10, "{commands:?}");

    guest.does(commands[0]);
    let state = guest.run("systemctl is-enabled rustbalance || systemctl is-active rustbalance");
    assert_eq!(state.out, "disabled\ninactive");
    assert_eq!(guest.does("stat -c '%U %a' /var/lib/rustbalance"), "rustbalance 700");
    guest.does("test -s /usr/share/man/man1/rustbalance-upgrade.1.gz");
    // The lab in the place of the public network.
    guest.does(&format!("cat lab.toml >>{CONFIG}"));
    let mut onion = String::new();
    for command in &commands[1..] {
        if *command == "rustbalance descriptor verify" {
            // The reader has waited for a day; here an upload may still be under way.
            guest.wait_for(command);
            continue;
        }
        let output = guest.does(command);
        if *command == "rustbalance status" && onion.is_empty() {
            onion.extend(output.lines().next().and_then(|line| line.split(' ').next_back()));
            let page = client.fetch_fresh(&onion, 80, "/").expect("the service is ready");
            assert!(String::from_utf8_lossy(&page.body).contains("RustBalance"));
        } else if *command == "rustbalance reload" {
            guest.wait_for("rustbalance backend list | grep 127.0.0.1:8080");
            let page = client.fetch_fresh(&onion, 80, "/page").expect("the backend is connected");
            assert_eq!(page.body, b"my site");
        } else if command.starts_with("scripts/install") {
            assert!(output.contains(&onion) && output.contains(KEY), "the address has stayed");
        }
    }
    assert!(onion.ends_with(".onion"), "{onion}");
    guest.does(&format!("test ! -e /usr/bin/rustbalance; ls {KEY} {CONFIG}"));
    assert_eq!(guest.run("pgrep --uid rustbalance").code, 1, "the service has ended");

    guest.does(commands[0]);
    podman_is_named_as_the_obstacle_to_io_uring(&mut guest);
    let refused = guest.run("echo yes | scripts/uninstall --purge");
    assert!(refused.code == 1 && refused.out.contains(&onion), "{refused:?}");
    guest.does("test -e /usr/bin/rustbalance; cp -a /var/lib/rustbalance{,-backup}");
    guest.does("echo purge | scripts/uninstall --purge; scripts/uninstall --purge --yes");
    let left = guest.does("find /etc /usr /var -xdev -name '*rustbalance*'");
    assert_eq!(left, "/var/lib/rustbalance-backup");
    guest.does("test -s /var/lib/rustbalance-backup/main.key");

    // Root's trial has filled the state directory before the package comes.
    guest.does("cp --recursive /var/lib/rustbalance{-backup,}");
    guest.does(commands[0]);
    guest.does(&format!("cat lab.toml >>{CONFIG}; rustbalance check; systemctl start rustbalance"));
    assert!(guest.does("rustbalance status").contains(&onion));
}

/// Podman's seccomp profile answers `ENOSYS`, as a kernel without io_uring does.
fn podman_is_named_as_the_obstacle_to_io_uring(guest: &mut VirtualMachine) {
    let refused = guest.run(
        "mkdir /tmp/root; cp --no-dereference /lib /lib64 /tmp/root
         cp --parents /etc/passwd /etc/group /tmp/root
         podman run --rm --network none --volume /usr:/usr:ro --rootfs /tmp/root \
             rustbalance run --hello --io uring",
    );
    assert_eq!(refused.code, 78, "{refused:?}");
    assert!(refused.out.contains("seccomp") && !refused.out.contains("too old"), "{refused:?}");
}
