//! Nothing leaves by a path that the operator did not choose: C tor's links, and the connections
//! to a backend that has a host name.

use std::path::Path;
use std::process::Command;

use support::program::Place;
use support::running::Process;

use super::{RUN, answer, place};

const RESTRICTED: &str = "[turbo]\ninstances = 1\nsource_addresses = ['127.0.0.2', '127.0.0.3']\n\
    [arti.path_rules]\nreachable_addrs = ['*:443', '127.0.0.0/8:1-9', '[::]/0:80']";

/// Returns the options of a torrc that decide its links' path, as tor itself reads them.
fn link_options(torrc: &Path) -> Vec<String> {
    let mut tor = Command::new("tor");
    tor.args(["--defaults-torrc", "/dev/null", "--dump-config", "full", "-f"]).arg(torrc);
    let said = answer(&mut tor);
    assert_eq!(said.code, 0, "{said:?}");
    let names = ["ClientUseIPv", "OutboundBindAddress ", "ReachableAddresses "];
    let lines = said.out.lines().filter(|line| names.iter().any(|name| line.starts_with(name)));
    lines.map(str::to_owned).collect()
}

fn assert_restricted(torrc: &Path) {
    let expected = [
        "ClientUseIPv4 1",
        "ClientUseIPv6 0",
        "OutboundBindAddress 127.0.0.2",
        "ReachableAddresses accept 0.0.0.0/0:443, accept 127.0.0.0/8:1-9, accept [::]/0:80, \
         reject *:*",
    ];
    assert_eq!(link_options(torrc), expected, "{}", torrc.display());
}

fn generate(place: &Place, more: &[&str]) -> support::program::Answer {
    place.rustbalance(&[&["ctor", "generate", "--config", "rustbalance.toml"], more].concat())
}

/// Returns the torrc files that lie below `directory`.
fn torrcs(directory: &Path) -> Vec<String> {
    let found = answer(Command::new("find").arg(directory).args(["-name", "torrc*"]));
    found.out.lines().map(str::to_owned).collect()
}

#[test]
fn generated_daemons_obey_the_source_and_the_reachable_addresses() {
    let port = "backends = ['unix:/run/web.sock']";
    let place = place(port, RESTRICTED);
    let said = generate(&place, &["--instances", "2", "out"]);
    assert_eq!(said.code, 0, "{said:?}");
    let files = torrcs(&place.path("out"));
    assert_eq!(files.len(), 3, "two daemons and the publisher: {files:?}");
    files.iter().for_each(|file| assert_restricted(Path::new(file)));

    let said = generate(&place, &["--debian", "debian"]);
    assert!(said.code == 78 && said.err.contains("tor@default"), "{said:?}");

    for (tables, expected) in [
        ("", &["ClientUseIPv4 1", "ClientUseIPv6 0"][..]),
        (
            "[arti.path_rules]\nreachable_addrs = ['[::]/0:*']",
            &[
                "ClientUseIPv4 0",
                "ClientUseIPv6 1",
                "ReachableAddresses accept [::]/0:*, reject *:*",
            ],
        ),
    ] {
        let place = super::place(port, tables);
        assert_eq!(generate(&place, &["out"]).code, 0);
        assert_eq!(link_options(Path::new(&torrcs(&place.path("out"))[0])), expected);
    }
}

#[test]
fn a_managed_daemon_obeys_the_source_and_the_reachable_addresses() {
    let ctor = "[ctor]\ninstances = 1\nextra_torrc = 'more.torrc'";
    let place = place("hello = true", &format!("{ctor}\n{RESTRICTED}"));
    std::fs::write(place.path("more.torrc"), "DisableNetwork 1\n").expect("there is room");
    let mut process = Process::start(&place);
    let torrc = process.wait_for("the torrc is written", |_| torrcs(&place.path("state")).pop());
    assert_restricted(Path::new(&torrc));
}

/// The public address exists only in the test's own network namespace.
#[test]
fn a_name_without_a_dot_leads_to_no_public_address() {
    let port = "backends = ['web:80', 'mixed:80', 'web.example:80']\n\
                allow_hostnames = ['web', 'mixed', 'web.example']";
    let place = place(port, "[turbo]\ninstances = 1");
    let write = |name, text: &str| std::fs::write(place.path(name), text).expect("it is ours");
    write("hosts", "192.0.2.7 web mixed web.example\n10.0.0.7 mixed\n");
    write("nsswitch.conf", "hosts: files\n");
    write("host.conf", "multi on\n");
    let script =
        "ip link set lo up; ip address add 192.0.2.7 dev lo; ip address add 10.0.0.7 dev lo
        for file in hosts nsswitch.conf; do mount --bind $file /etc/$file; done
        RESOLV_HOST_CONF=host.conf exec \"$0\" \"$@\"";
    let mut command = Command::new("unshare");
    command.current_dir(place.path("")).args(["--mount", "--net", "sh", "-ec", script]);
    command.arg(support::binary()).args(RUN).env_remove("JOURNAL_STREAM");
    let mut process = Process::spawn(&place, command);
    let backends = process.wait_for("all names are looked up", |process| {
        let status = rustbalance_admin::client::status(&place.path("state/admin.sock")).ok()?;
        let backends = serde_json::json!(status)["services"][0]["backends"].take();
        let is_refused = process.read("err").contains("has no dot");
        let are_found = backends[1]["state"] == "up" && backends[2]["state"] == "up";
        (is_refused && are_found).then_some(backends)
    });
    let counts = [0, 1, 2].map(|index| backends[index]["addresses"].as_u64());
    assert_eq!(counts, [Some(0), Some(1), Some(1)], "{backends:#}");
    assert_eq!(backends[0]["state"], "down");
}
