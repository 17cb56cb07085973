//! In tor's place under the front ends that operators run against floods.

use std::collections::BTreeSet;
use std::io::{BufRead as _, BufReader, Read, Write};

use kit::manual::recipe;
use kit::{Config, NginxConfig, Place, Process, echo, echoes, fresh_user};
use support::controller::{Controller, hashed_password};

use crate::scene::{Steps as _, c_tor, circuit_of, client, haproxy, proxy_line, source, start};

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

/// Returns the PROXY line that an echo behind this port gets for the circuit of `user`.
fn line(onion: &str, port: u16, user: &str) -> String {
    proxy_line(&mut kit::eventually("a stream opens", 120, || {
        client().stream(onion, port, user).ok()
    }))
}

/// Returns the status of a request on the circuit of `user`.
fn status(service: &Process, port: u16, user: &str) -> u16 {
    service.expect(client().fetch(&service.onion, port, "/", user)).status
}

/// The circuit's number as scripts read it: from the last two of seven fields of the source, in 32
/// signed bits. Every other byte of the line has to follow from the number and the port.
fn number(line: &str, port: u16) -> i32 {
    let fields = Vec::from_iter(source(line).split(':'));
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
    let (limited, backend, place) = (haproxy(TWICE_FOR_AN_ADDRESS), echo(), Place::new());
    let listener = format!("unix:{}", place.name("front.sock"));
    let extra = format!("HiddenServicePort 90 {listener}\nHiddenServiceExportCircuitID haproxy");
    let tor = c_tor(80, &backend, &extra).hostname;
    let config = |header_82: &str| {
        Config::new().backends([&backend]).port("proxy_protocol = 'tor'").with(format!(
            "[[service.port]]\nvirtual = 81\nbackends = ['{limited}']\nproxy_protocol = 'tor'\n\
             [[service.port]]\nvirtual = 82\nbackends = ['{backend}']\n\
             proxy_protocol = '{header_82}'\n\
             [[listen]]\naddress = '{listener}'\nproxy_protocol = true\nvirtual = 80"
        ))
    };
    let service = start(&config("v1"));
    let onion = &service.onion;
    assert!(number(&line(&tor, 80, &fresh_user()), 80) > 0);

    let users = [(); 8].map(|()| fresh_user());
    let lines = users.each_ref().map(|user| line(onion, 80, user));
    assert_eq!(line(onion, 80, &users[0]), lines[0], "a circuit has one number");
    let daemons_user = fresh_user();
    let daemons_line = line(&tor, 90, &daemons_user);
    assert_eq!(line(&tor, 90, &daemons_user), daemons_line);
    let numbers = BTreeSet::from_iter(lines.iter().chain([&daemons_line]).map(|it| number(it, 80)));
    assert_eq!(numbers.len(), users.len() + 1, "{lines:?}, {daemons_line}");
    assert_eq!([0, 0, 0, 1].map(|user| status(&service, 81, &users[user])), [200, 200, 429, 200]);

    // The address has no instance: a command has to find the circuit, here on the last one in use.
    let instance = |user: &usize| circuit_of(source(&line(onion, 82, &users[*user]))).0;
    let closed = (1..users.len()).max_by_key(instance).expect("there are users");
    println!("closing a circuit of instance {}", instance(&closed));
    let mut streams = [0, closed].map(|user| service.expect(service.open_as(&users[user], 80)));
    streams.iter_mut().map(proxy_line).for_each(drop);
    service.ask(["circuit", "close", source(&lines[closed])]);
    service.wait_until_cut(client(), &mut streams[1]);
    assert!(echoes(&mut streams[0], 5));
    service.ask(["circuit", "ban", source(&daemons_line)]);
    let banned = client().stream(&tor, 90, &daemons_user);
    assert!(!banned.is_ok_and(|stream| BufReader::new(stream).lines().any(|line| line.is_ok())));
    assert_eq!(service.main()["circuits"]["refused_banned_total"], 1);

    service.reload(&config("tor"));
    let expected = lines[0].replace(" 80\r", " 82\r");
    service.wait_until("the line changes", 60, || line(onion, 82, &users[0]) == expected);
}

/// Proves that the manual's port lets rules like Cerberus's limit one client, and that the port
/// which the import writes does not.
#[test]
fn the_recipe_for_cerberus_gives_haproxy_an_id_for_each_circuit() {
    let address = haproxy(TWICE_FOR_AN_ID);
    let changes = [("virtual = 80", "virtual = 81"), ("127.0.0.1:10000", &address)];
    let imported = Config::new().instances(1).backends([&address]).port("proxy_protocol = 'tor'");
    let service = start(&imported.service(recipe("docs/tasks/from-tor.md", "Cerberus", &changes)));
    let user = fresh_user();
    assert_eq!([80; 3].map(|port| status(&service, port, &user)), [200; 3]);
    assert_eq!([81; 3].map(|port| status(&service, port, &user)), [200, 200, 429]);
    service.ask(["circuit", "close", &service.page(&fresh_user(), 81, "/")]);
}

/// Asks nginx for the circuit's address; `None` if the stream has ended.
fn address_at_nginx(stream: &mut (impl Read + Write)) -> Option<String> {
    stream.write_all(b"GET / HTTP/1.1\r\nHost: front\r\n\r\n").ok()?;
    let mut lines = BufReader::new(stream).lines().map_while(Result::ok);
    lines.find(|line| line.starts_with("fc00:"))
}

/// Proves that with the manual's file EndGame's steps work: read the address from `hostname`, take
/// a circuit's number from nginx's variable, and close that circuit at the control socket.
#[test]
fn the_recipe_for_endgame_lets_a_script_close_the_circuit_that_nginx_names() {
    let place = Place::new();
    let (here, socket) = (place.name(""), place.name("nginx1"));
    // As EndGame's nginx, it expects a PROXY header. It answers with what the scripts get.
    let server = format!(
        "keepalive_timeout 1h;\n\
         server {{ listen unix:{socket} proxy_protocol; return 200 \"$proxy_protocol_addr\\n\"; }}"
    );
    let _nginx = NginxConfig::http(&server).start(&place.path("nginx"), &socket);
    place.new_key("master.key");
    let changes = [
        ("/var/lib/rustbalance/", &*here),
        ("/etc/tor/", &here),
        ("/run/rustbalance/", &here),
        ("16:...", &hashed_password()),
    ];
    let file = recipe("docs/tasks/from-tor.md", "EndGame", &changes);
    let service = start(&Config::bare().instances(2).with(file));
    let hostname = place.read("hostname");
    let [(mut cut, address), (mut stays, _)] = [(); 2].map(|()| {
        service.wait_until("nginx answers", 120, || {
            let mut stream = client().stream(hostname.trim_end(), 80, &fresh_user()).ok()?;
            address_at_nginx(&mut stream).map(|address| (stream, address))
        })
    });

    let fields = Vec::from_iter(address.split(':').filter(|field| !field.is_empty()));
    let number = i32::from_str_radix(&format!("{:0>4}{:0>4}", fields[4], fields[5]), 16);
    let number = number.expect("the fifth and sixth fields are a signed number");
    let mut script = Controller::connect(&format!("unix:{here}control"));
    script.send(&format!("authenticate \"pw\"\nclosecircuit {number}\nquit\n"));
    assert_eq!(script.rest(), "250 OK\r\n250 OK\r\n250 closing connection\r\n");
    service.wait_until("the circuit closes", 60, || address_at_nginx(&mut cut).is_none());
    assert!(address_at_nginx(&mut stays).is_some(), "another circuit stays open");
}
