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

/// A name server with a wildcard below `wild.example`. Each name that it knows has one address.
const NAME_SERVER: &str = r#"
import socket
server = socket.socket(type=socket.SOCK_DGRAM)
server.bind(("127.0.0.1", 53))
open("listening", "w").close()
KNOWN = {"web.ns.svc.cluster.local": "192.0.2.7", "full.example": "192.0.2.7",
         "docker": "192.0.2.7", "near.wild.example": "10.0.0.7"}
while True:
    query, client = server.recvfrom(512)
    at, labels = 12, []
    while query[at]:
        labels.append(query[at + 1:at + 1 + query[at]].decode())
        at += 1 + query[at]
    name = ".".join(labels)
    address = KNOWN.get(name, name.endswith(".wild.example") and "192.0.2.66")
    record = b""
    if address and query[at + 2] == 1:
        record = bytes([192, 12, 0, 1, 0, 1, 0, 0, 0, 0, 0, 4]) + socket.inet_aton(address)
    head = bytes([0x81, 0x80 if address else 0x83, 0, 1, 0, bool(record), 0, 0, 0, 0])
    server.sendto(query[:2] + head + query[12:at + 5] + record, client)
"#;

/// The public addresses exist only in the test's own network namespace.
#[test]
fn a_search_domain_leads_to_no_public_address_unless_it_is_private() {
    let good = ["web", "web.ns", "web.ns.svc", "full.example", "docker", "listed", "near"];
    let names = [&["gone", "gone.internal"][..], &good].concat();
    let config = hello().backends(names.iter().map(|name| format!("{name}:80")));
    let place = configured(config.port(format!("allow_hostnames = {}", kit::json!(names))));
    place.write("name_server.py", NAME_SERVER);
    place.write("hosts", "192.0.2.7 listed\n");
    place.write("nsswitch.conf", "hosts: files dns\n");
    place.write(
        "resolv.conf",
        "nameserver 127.0.0.1\noptions ndots:5\n\
         search ns.svc.cluster.local svc.cluster.local cluster.local wild.example\n",
    );
    let script = "ip link set lo up
        for address in 192.0.2.7 192.0.2.66 10.0.0.7; do ip address add $address dev lo; done
        for file in hosts nsswitch.conf resolv.conf; do mount --bind $file /etc/$file; done
        setpriv --pdeathsig KILL python3 name_server.py &
        until [ -e listening ]; do kill -0 $!; sleep 0.05; done";
    let process = Process::spawn(&place, &mut unshared(&place, "--mount --net", script, RUN));
    process.wait_for_log("only a search domain", 90);
    let main = process.wait_for_main("the good names are found", 90, |main| {
        (2..names.len()).all(|index| main["backends"][index]["state"] == "up")
    });
    assert_eq!(main["backends"].each("addresses"), [0, 0, 1, 1, 1, 1, 1, 1, 1], "{main:#}");
    assert_eq!(main["backends"][0]["state"], "down");
}
