//! An address that comes after the start, as that of a VPN does. It exists only in the process's
//! own network namespace.

use std::process::Command;

use kit::{Answer, Process};

use crate::common::{CHECK, RUN, configured, hello, unshared};

const WARNING: &str = "this machine lacks the address";

#[test]
fn the_process_starts_without_its_addresses_and_listens_once_they_come() {
    let config = hello().listen("10.0.0.7:8080").set("admin.listen", "10.0.0.7:9180");
    let place = configured(config.with("[control]\nlisten = '[::1]:9051'\ncookie_file = 'cookie'"));
    let script = "ip link set lo up; ip address delete ::1 dev lo";
    let check = Answer::of(&mut unshared(&place, "--net", script, CHECK)).warns(&[]);
    assert_eq!(check.matches(WARNING).count(), 3, "{check}");

    let process = Process::spawn(&place, &mut unshared(&place, "--net", script, RUN));
    process.wait_until("three warnings", 90, || process.logged(WARNING) == 3);
    let namespace = format!("--net=/proc/{}/ns/net", process.pid());
    let inside = |script: &str| {
        Answer::of(Command::new("nsenter").args([&namespace, "bash", "-ec", script]))
    };
    inside("ip address add 10.0.0.7 dev lo; ip address add ::1 dev lo nodad").ok();
    for (address, request, reply) in [
        ("10.0.0.7/9180", r"GET /healthz HTTP/1.1\r\nHost: 10.0.0.7:9180\r\n", "HTTP/1.1 200"),
        ("10.0.0.7/8080", r"GET / HTTP/1.1\r\nHost: a\r\n", "HTTP/1.0 200"),
        ("::1/9051", "PROTOCOLINFO", "250-PROTOCOLINFO"),
    ] {
        let ask = format!(
            r"exec 3<>/dev/tcp/{address}; printf '{request}\r\n' >&3; timeout 5 head -1 <&3"
        );
        process.wait_until(address, 90, || inside(&ask).out.starts_with(reply));
    }
}
