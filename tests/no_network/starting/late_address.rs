//! An address that comes after the start, as that of a VPN does. It exists only in the process's
//! own network namespace.

use std::process::Command;

use super::{Process, RUN, answer, place};

#[test]
fn the_process_starts_without_its_addresses_and_listens_once_they_come() {
    let tables = "[turbo]\ninstances = 1\n[admin]\nlisten = '10.0.0.7:9180'\n\
                  [control]\nlisten = '[::1]:9051'\ncookie_file = 'cookie'\n\
                  [[listen]]\naddress = '10.0.0.7:8080'\nvirtual = 80";
    let place = place("hello = true", tables);
    let without_addresses = |arguments: &[&str]| {
        let script = "ip link set lo up; ip address delete ::1 dev lo; exec \"$0\" \"$@\"";
        let mut command = Command::new("unshare");
        command.current_dir(place.path("")).args(["--net", "sh", "-ec", script]);
        command.arg(support::binary()).args(arguments).env_remove("JOURNAL_STREAM");
        command
    };
    let warnings = |text: &str| text.matches("this machine lacks the address").count();
    let check = answer(&mut without_addresses(&["check", "--config", "rustbalance.toml"]));
    assert!(check.code == 0 && warnings(&check.err) == 3, "{check:?}");

    let mut process = Process::spawn(&place, without_addresses(&RUN));
    process.wait_for("it warns", |process| (warnings(&process.read("err")) == 3).then_some(()));
    let namespace = format!("--net=/proc/{}/ns/net", process.child.id());
    let inside =
        |script: &str| answer(Command::new("nsenter").args([&namespace, "bash", "-ec", script]));
    let added = inside("ip address add 10.0.0.7 dev lo; ip address add ::1 dev lo nodad");
    assert_eq!(added.code, 0, "{added:?}");
    for (address, request, reply) in [
        ("10.0.0.7/9180", r"GET /healthz HTTP/1.1\r\nHost: 10.0.0.7:9180\r\n", "HTTP/1.1 200"),
        ("10.0.0.7/8080", r"GET / HTTP/1.1\r\nHost: a\r\n", "HTTP/1.0 200"),
        ("::1/9051", "PROTOCOLINFO", "250-PROTOCOLINFO"),
    ] {
        let ask = format!(
            r"exec 3<>/dev/tcp/{address}; printf '{request}\r\n' >&3; timeout 5 head -1 <&3"
        );
        process.wait_for(address, |_| inside(&ask).out.starts_with(reply).then_some(()));
    }
}
