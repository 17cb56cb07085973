//! Nothing leaves by a path that the operator did not choose: C tor's links, and the connections
//! to a backend that has a host name.

use kit::{Json as _, Place, Process};

use crate::common::{RUN, configured, hello, unshared};

const RESTRICTED: &str = "turbo.source_addresses = ['127.0.0.2', '127.0.0.3']\n\
    arti.path_rules.reachable_addrs = ['*:443', '127.0.0.0/8:1-9', '[::]/0:80']";

const RESTRICTED_OPTIONS: [&str; 4] = [
    "ClientUseIPv4 1",
    "ClientUseIPv6 0",
    "OutboundBindAddress 127.0.0.2",
    "ReachableAddresses accept 0.0.0.0/0:443, accept 127.0.0.0/8:1-9, accept [::]/0:80, reject *:*",
];

/// Returns the options that decide the path of a daemon's links, as tor itself reads them, for each
/// torrc below `directory`.
fn link_options(place: &Place, directory: &str) -> Vec<Vec<String>> {
    let names = ["ClientUseIPv", "OutboundBindAddress ", "ReachableAddresses "];
    let is_meant = |line: &&str| names.iter().any(|name| line.starts_with(name));
    let dump = |torrc| {
        place.shell(&format!("tor --defaults-torrc /dev/null --dump-config full -f {torrc}"))
    };
    let torrcs = place.shell(&format!("find {directory} -name 'torrc*'"));
    torrcs
        .lines()
        .map(|torrc| dump(torrc).lines().filter(is_meant).map(String::from).collect())
        .collect()
}

#[test]
fn generated_daemons_obey_the_source_and_the_reachable_addresses() {
    let config = hello().backends(["unix:/run/web.sock"]);
    let place = configured(config.clone().with(RESTRICTED));
    place.run("ctor generate --instances 2 out").ok();
    assert_eq!(link_options(&place, "out"), [RESTRICTED_OPTIONS; 3], "two daemons, one publisher");
    place.run("ctor generate --debian debian").fails(78, &["tor@default"]);

    let only_ipv6 = "ReachableAddresses accept [::]/0:*, reject *:*";
    for (line, expected) in [
        ("", &["ClientUseIPv4 1", "ClientUseIPv6 0"][..]),
        (
            "arti.path_rules.reachable_addrs = ['[::]/0:*']",
            &["ClientUseIPv4 0", "ClientUseIPv6 1", only_ipv6],
        ),
    ] {
        let place = configured(config.clone().with(line));
        place.run("ctor generate out").ok();
        assert_eq!(link_options(&place, "out")[0], expected);
    }
}

#[test]
fn a_managed_daemon_obeys_the_source_and_the_reachable_addresses() {
    let place = Place::new();
    place.write("more.torrc", "DisableNetwork 1\n");
    let config = hello().with(RESTRICTED).with("[ctor]\ninstances = 1\nextra_torrc = 'more.torrc'");
    let process = config.start_offline_in(&place);
    process.wait_until("the torrc is written", 90, || place.has("state/ctor/1/torrc"));
    assert_eq!(link_options(&place, "state/ctor/1/torrc"), [RESTRICTED_OPTIONS]);
}

/// The public address exists only in the test's own network namespace.
#[test]
fn a_name_without_a_dot_leads_to_no_public_address() {
    let config = hello().backends(["web:80", "mixed:80", "web.example:80"]);
    let place = configured(config.port("allow_hostnames = ['web', 'mixed', 'web.example']"));
    place.write("hosts", "192.0.2.7 web mixed web.example\n10.0.0.7 mixed\n");
    place.write("nsswitch.conf", "hosts: files\n");
    place.write("host.conf", "multi on\n");
    let script =
        "ip link set lo up; ip address add 192.0.2.7 dev lo; ip address add 10.0.0.7 dev lo
        for file in hosts nsswitch.conf; do mount --bind $file /etc/$file; done
        export RESOLV_HOST_CONF=host.conf";
    let process = Process::spawn(&place, &mut unshared(&place, "--mount --net", script, RUN));
    process.wait_for_log("has no dot", 90);
    let main = process.wait_for_main("the other names are found", 90, |main| {
        main["backends"][1]["state"] == "up" && main["backends"][2]["state"] == "up"
    });
    assert_eq!(main["backends"].each("addresses"), [0, 1, 1], "{main:#}");
    assert_eq!(main["backends"][0]["state"], "down");
}
