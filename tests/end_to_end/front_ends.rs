//! In tor's place under the front ends that operators run against floods.

use std::collections::BTreeSet;
use std::io::{BufRead as _, BufReader, Read, Write};
use std::net::SocketAddr;
use std::path::Path;

use nix::sys::signal::Signal;
use rustbalance_lab::client::fresh_user;

use rustbalance_lab::{Client, Haproxy, Lab, OnionServiceSpec, free_port, wait_until};

use support::controller::{Controller, hashed_password};
use support::manual::recipe;

use crate::backends::rustbalance;
use crate::clients::wait_until_cut;
use crate::service::{Service, Spec, echo, echoes};

/// HAProxy serves each source address twice.
const TWICE_FOR_AN_ADDRESS: &str = "stick-table type ipv6 size 1k expire 1h store http_req_cnt
  http-request track-sc0 src
  http-request deny deny_status 429 if { sc_http_req_cnt(0) gt 2 }
  http-request return status 200";

/// As Cerberus's rules, HAProxy keys its table by the header's unique id and passes the id on. It
/// counts requests, where Cerberus takes their rate.
const TWICE_FOR_AN_ID: &str = "stick-table type string len 64 size 1k expire 1h store http_req_cnt
  http-request track-sc0 fc_pp_unique_id
  http-request deny deny_status 429 if { sc_http_req_cnt(0) gt 2 }
  http-request return status 200 content-type text/plain lf-string %[fc_pp_unique_id]";

/// A HAProxy with these rules, which expects a PROXY header.
fn haproxy(lab: &Lab, rules: &str) -> (Haproxy, SocketAddr) {
    let address = SocketAddr::from(([127, 0, 0, 1], free_port().expect("loopback has room")));
    let haproxy = lab.haproxy(&format!(
        "defaults\n  mode http\n  timeout connect 5s\n  timeout client 60s\n  \
         timeout server 60s\nfrontend onion\n  bind {address} accept-proxy\n  {rules}\n"
    ));
    (haproxy.expect("HAProxy takes the configuration"), address)
}

/// The PROXY line that an echo behind this port gets for the circuit of `user`.
fn line(client: &Client, onion: &str, port: u16, user: &str) -> String {
    let open = || client.stream(onion, port, user).ok();
    let stream = wait_until("a stream opens", 120, open).expect("the service is published");
    let mut line = String::new();
    BufReader::new(stream).read_line(&mut line).expect("the backend echoes the line");
    line
}

fn source(line: &str) -> &str {
    line.split(' ').nth(2).expect("a PROXY line has a source")
}

/// The circuit's number as scripts read it: from the last two of seven fields of the source, in 32
/// signed bits. Every other byte of the line has to follow from the number and the port.
fn number(line: &str, port: u16) -> i32 {
    let fields: Vec<&str> = source(line).split(':').collect();
    let half = |at: usize| u32::from_str_radix(fields[at], 16).expect("a half is hexadecimal");
    let [high, low] = [5, 6].map(half);
    let expected = format!("PROXY TCP6 fc00:dead:beef:4dad::{high:x}:{low:x} ::1 {low} {port}\r\n");
    assert_eq!(line, expected);
    i32::try_from(high << 16 | low).expect("the number is below 2^31")
}

/// Proves that C tor and RustBalance write one line, that its number names one circuit of any
/// instance or listener, and that HAProxy limits a client by it.
#[test]
fn tors_proxy_line_names_one_client_for_haproxy_and_for_commands() {
    let (lab, client) = crate::lab();
    let (_haproxy, limited) = haproxy(lab, TWICE_FOR_AN_ADDRESS);
    let root = tempfile::tempdir().expect("a temporary directory can be made");
    let listener = format!("unix:{}/front.sock", root.path().display());
    let backend = echo();
    let tor = lab.onion_service(&OnionServiceSpec {
        ports: vec![(80, backend.clone()), (90, listener.clone())],
        vanguards_lite: true,
        extra: "HiddenServiceExportCircuitID haproxy\n".to_owned(),
    });
    let tor = tor.expect("C tor takes the configuration");
    let spec = |header_82: &str| Spec {
        instances: 2,
        backends: vec![backend.clone()],
        port_lines: format!(
            "proxy_protocol = \"tor\"\n\
             [[service.port]]\nvirtual = 81\nbackends = [\"{limited}\"]\nproxy_protocol = \"tor\"\n\
             [[service.port]]\nvirtual = 82\nbackends = [\"{backend}\"]\n\
             proxy_protocol = \"{header_82}\"\n\
             [[listen]]\naddress = \"{listener}\"\nproxy_protocol = true\nvirtual = 80\n"
        ),
        ..Spec::default()
    };
    let service = Service::start(lab, &spec("v1"));
    let onion = &service.onion;
    assert!(number(&line(client, &tor.hostname, 80, &fresh_user()), 80) > 0);

    let users = [(); 8].map(|()| fresh_user());
    let lines = users.each_ref().map(|user| line(client, onion, 80, user));
    assert_eq!(line(client, onion, 80, &users[0]), lines[0], "a circuit has one number");
    let daemons_user = fresh_user();
    let daemons_line = line(client, &tor.hostname, 90, &daemons_user);
    assert_eq!(line(client, &tor.hostname, 90, &daemons_user), daemons_line);
    let all = lines.iter().chain([&daemons_line]);
    let numbers: BTreeSet<i32> = all.map(|line| number(line, 80)).collect();
    assert_eq!(numbers.len(), users.len() + 1, "{lines:?}, {daemons_line}");

    let status =
        |user: &String| client.fetch(onion, 81, "/", user).expect("HAProxy answers").status;
    assert_eq!([0, 0, 0, 1].map(|user| status(&users[user])), [200, 200, 429, 200]);

    // The address has no instance: a command has to find the circuit, here on the last one in use.
    let instance = |user: &usize| {
        let line = line(client, onion, 82, &users[*user]);
        source(&line).split(':').nth(5).map(str::to_owned)
    };
    let closed = (1..users.len()).max_by_key(instance).expect("there are users");
    println!("closing a circuit of instance {:?}", instance(&closed));
    let [mut stays, mut cut] = [0, closed].map(|user| {
        let mut stream = client.stream(onion, 80, &users[user]).expect("the circuit is open");
        BufReader::new(&mut stream).read_line(&mut String::new()).expect("the backend echoes");
        stream
    });
    assert!(rustbalance(&service, &["circuit", "close", source(&lines[closed])]).0);
    wait_until_cut(&service, client, &mut cut);
    assert!(echoes(&mut stays, 5));
    assert!(rustbalance(&service, &["circuit", "ban", source(&daemons_line)]).0);
    let banned = client.stream(&tor.hostname, 90, &daemons_user);
    assert!(!banned.is_ok_and(|stream| BufReader::new(stream).lines().any(|line| line.is_ok())));
    assert_eq!(service.service_status()["circuits"]["refused_banned_total"], 1);

    service.configure(lab, &spec("tor"));
    service.signal(Signal::SIGHUP);
    let expected = lines[0].replace(" 80\r", " 82\r");
    let is_tors = || (line(client, onion, 82, &users[0]) == expected).then_some(());
    wait_until("the reload changes the line", 60, is_tors).expect("the reload is applied");
}

/// Proves that the manual's port lets rules like Cerberus's limit one client, and that the port
/// which the import writes does not.
#[test]
fn the_recipe_for_cerberus_gives_haproxy_an_id_for_each_circuit() {
    let (lab, client) = crate::lab();
    let (_haproxy, address) = haproxy(lab, TWICE_FOR_AN_ID);
    let address = address.to_string();
    let changes = [("virtual = 80", "virtual = 81"), ("127.0.0.1:10000", &address)];
    let spec = Spec {
        instances: 1,
        service_lines: recipe("docs/tasks/from-tor.md", "Cerberus", &changes),
        backends: vec![address.clone()],
        port_lines: "proxy_protocol = \"tor\"".to_owned(),
        ..Spec::default()
    };
    let service = Service::start(lab, &spec);
    let users = [fresh_user(), fresh_user()];
    let fetch = |port, user: usize| {
        let answer = client.fetch(&service.onion, port, "/", &users[user]);
        answer.unwrap_or_else(|error| panic!("{error:#}\n{}", service.log()))
    };
    assert_eq!([0, 0, 0].map(|user| fetch(80, user).status), [200; 3]);
    assert_eq!([0, 0, 0].map(|user| fetch(81, user).status), [200, 200, 429]);
    let id = String::from_utf8(fetch(81, 1).body).expect("HAProxy answers with the id");
    assert!(rustbalance(&service, &["circuit", "close", &id]).0, "{id}");
}

/// Start an nginx that expects a PROXY header at `nginx1` in `directory`, as EndGame's does, and
/// answers with the address that EndGame's scripts get. It ends with the lab.
fn start_nginx(lab: &Lab, directory: &Path) {
    let socket = directory.join("nginx1");
    let temporary = ["client_body", "proxy", "fastcgi", "uwsgi", "scgi"]
        .map(|kind| format!("{kind}_temp_path {kind};\n"))
        .concat();
    let config = format!(
        "daemon off;\nmaster_process off;\npid nginx.pid;\nevents {{}}\n\
         http {{\naccess_log off;\nkeepalive_timeout 1h;\n{temporary}\
         server {{ listen unix:{} proxy_protocol; return 200 \"$proxy_protocol_addr\\n\"; }}\n}}\n",
        socket.display()
    );
    std::fs::write(directory.join("nginx.conf"), config).expect("the directory is writable");
    let mut nginx = lab.command("nginx");
    nginx.args(["-e", "error.log", "-c", "nginx.conf", "-p"]).arg(directory);
    let (_child, _log) = lab.spawn_logged(&mut nginx).expect("nginx is installed");
    wait_until("nginx listens", 30, || socket.exists().then_some(())).expect("the file is right");
}

/// Ask that nginx for the circuit's address; `None` if the stream has ended.
fn address_at_nginx(stream: &mut (impl Read + Write)) -> Option<String> {
    stream.write_all(b"GET / HTTP/1.1\r\nHost: front\r\n\r\n").ok()?;
    let mut lines = BufReader::new(stream).lines().map_while(Result::ok);
    lines.find(|line| line.starts_with("fc00:"))
}

/// Proves that with the manual's file EndGame's steps work: read the address from `hostname`, take
/// a circuit's number from nginx's variable, and close that circuit at the control socket.
#[test]
fn the_recipe_for_endgame_lets_a_script_close_the_circuit_that_nginx_names() {
    let (lab, client) = crate::lab();
    let root = tempfile::tempdir().expect("a temporary directory can be made");
    let here = root.path().display().to_string();
    start_nginx(lab, root.path());
    let changes = [
        // `Spec` begins the service, which has a new key and another port 80.
        ("[[service]]\nkey = \"/var/lib/rustbalance/master.key\"\n", ""),
        ("virtual = 80", "virtual = 81"),
        ("/var/lib/rustbalance", &here),
        ("/etc/tor", &here),
        ("/run/rustbalance", &here),
        ("16:...", &hashed_password()),
    ];
    let service_lines = recipe("docs/tasks/from-tor.md", "EndGame", &changes);
    let service = Service::start(lab, &Spec { service_lines, ..Spec::default() });
    let hostname = std::fs::read_to_string(root.path().join("hostname"));
    let hostname = hostname.expect("the start has written the file");
    let [(mut cut, address), (mut stays, _)] = [(); 2].map(|()| {
        let visit = || {
            let mut stream = client.stream(hostname.trim_end(), 81, &fresh_user()).ok()?;
            address_at_nginx(&mut stream).map(|address| (stream, address))
        };
        wait_until("nginx answers", 120, visit)
            .unwrap_or_else(|error| panic!("{error}\n{}", service.log()))
    });

    let fields: Vec<&str> = address.split(':').filter(|field| !field.is_empty()).collect();
    let number = i32::from_str_radix(&format!("{:0>4}{:0>4}", fields[4], fields[5]), 16);
    let number = number.expect("the fifth and sixth fields are a signed number");
    let mut script = Controller::connect(&format!("unix:{here}/control"));
    script.send(&format!("authenticate \"pw\"\nclosecircuit {number}\nquit\n"));
    assert_eq!(script.rest(), "250 OK\r\n250 OK\r\n250 closing connection\r\n");
    let is_cut = || address_at_nginx(&mut cut).is_none().then_some(());
    wait_until("the circuit closes", 60, is_cut).expect("the number is the circuit's");
    assert!(address_at_nginx(&mut stays).is_some(), "another circuit stays open");
}
