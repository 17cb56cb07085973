//! A service far from the relays keeps its guards, whatever clients and its links do to it, and
//! replaces a guard that is gone. What it dials is seen from outside of the process.

use std::collections::BTreeSet;
use std::io::{BufRead as _, BufReader, Write as _};
use std::net::{SocketAddr, TcpStream};
use std::sync::Arc;
use std::time::Duration;

use kit::{Client, Config, Json as _, Lab, LabOptions, Process, Signal, Tally, pause};
use rustbalance_lab::measure::connections_to_relays;
use rustbalance_lab::{Latency, NetworkPath, Relay, Size};
use rustbalance_types::sync::Mutex;
use support::recovery::outage;

use crate::scene::{
    Site, Steps as _, at_once, client, client_within, far, lab, links_in_use, newcomer, read_json,
    start,
};

/// A service's usual way to its guards.
const USUAL: Latency = Latency::ms(75, 0);

/// The options with which a relay answers nearly every CREATE with a DESTROY.
const DEFENCE: &str = "DoSCircuitCreationMinConnections=1 DoSCircuitCreationRate=1 \
    DoSCircuitCreationBurst=1 DoSCircuitCreationDefenseType=2";

/// Fetches a page as so many new clients, `together` at a time.
fn fetch_at_once(client: &Client, service: &Process, clients: usize, together: usize) -> Tally {
    at_once(clients, together, || client.fetch_fresh(&service.onion, 80, "/").map(drop))
}

#[track_caller]
fn assert_serves(client: &Client, service: &Process, clients: usize, together: usize) {
    let tally = fetch_at_once(client, service, clients, together);
    assert_eq!(tally.lost(), 0, "{tally}\n{}", service.log());
}

/// Has a new client fetch a page, whatever becomes of it.
fn send_client(client: &Client, service: &Process, path: &'static str) {
    let (client, onion) = (client.clone(), service.onion.clone());
    std::thread::spawn(move || client.fetch_fresh(&onion, 80, path).is_ok());
}

/// Has a new client come twice a second for so many seconds.
fn with_clients(client: &Client, service: &Process, seconds: u32) {
    let client = client.clone().with_timeout(Duration::from_secs(10));
    for _ in 0..2 * seconds {
        send_client(&client, service, "/");
        pause(Duration::from_millis(500));
    }
}

/// Returns the guards of the last day, by the service's own count.
fn guards(service: &Process) -> u64 {
    service.status()["network"]["guards_last_day"].number()
}

/// Proves that links which stall, a link that downloads fill, and cores that do not run make the
/// service dial no relay, and that it loses no client afterwards.
#[test]
fn guards_are_kept_through_a_stall_a_full_link_and_a_full_core() {
    let Some((lab, far)) = far(USUAL) else { return };
    let site = Site::named("site");
    site.add("index.html", 100);
    site.add("large", 1_000_000);
    far.reach(site.nginx.address).expect("the address is free there");
    let service = site.config().start(&lab);
    // arti would learn a circuit timeout from a hundred circuits.
    fetch_at_once(client(), &service, 110, 8);
    let before = far.dialled();
    let check = |cause: &str| {
        println!("after {cause}");
        far.set(USUAL);
        assert_serves(client(), &service, 24, 24);
        assert_eq!(far.dialled(), before, "{}", service.log());
        assert_eq!(guards(&service), 2);
    };

    far.set(Latency::ms(3_000, 0));
    with_clients(client(), &service, 25);
    check("a stall");

    far.set(Latency { bytes_per_second: Some(100_000), ..USUAL });
    (0..4).for_each(|_| send_client(client(), &service, "/large"));
    with_clients(client(), &service, 10);
    check("a full link");

    for _ in 0..3 {
        with_clients(client(), &service, 1);
        service.signal(Signal::SIGSTOP);
        with_clients(client(), &service, 2);
        service.signal(Signal::SIGCONT);
    }
    check("cores that do not run");
}

#[test]
fn guards_that_are_gone_are_replaced_and_counted() {
    let Some((lab, far)) = far(USUAL) else { return };
    let client = client_within(15);
    let service = Config::new().start(&lab);
    let (gone, before) = (far.dialled(), guards(&service));
    gone.iter().for_each(|relay| far.block(relay));
    service.wait_until("it serves again", 180, || client.fetch_fresh(&service.onion, 80, "/").ok());
    assert!(far.dialled().len() > gone.len() && guards(&service) > before, "{gone:?}");

    // Now all three primary guards have carried circuits, and are gone: no other becomes primary.
    assert_serves(&client, &service, 12, 12);
    let before = guards(&service);
    // The first client has asked all points while they were down, and avoids them for two minutes.
    let client = newcomer("guards-gone");
    let logged = service.err().len();
    far.dialled().iter().for_each(|relay| far.block(relay));
    service.wait_until("another guard serves", 60, || {
        let log = service.err();
        log[logged..].split_once("all primary guards are down")?.1.find("clients are served again")
    });
    assert_serves(&client, &service, 12, 12);
    // arti passes over a guard through which it asks for the directory just then.
    assert!(guards(&service) <= before + 2, "{} after {before}", guards(&service));
}

/// Proves that after an outage the service logs its end, loses no client, and has no further guard.
#[test]
fn after_an_outage_the_primary_guards_serve_again() {
    let Some((lab, far)) = far(USUAL) else { return };
    let service = Config::new().start(&lab);
    // A burst of clients makes the cores keep many stems.
    fetch_at_once(client(), &service, 24, 24);
    println!("served {:?} after the outage", outage(&lab, &far, &service, client(), 24));
    assert_serves(client(), &service, 12, 12);
    assert_eq!(guards(&service), 2, "{}", service.log());
}

/// Proves that no address of a relay is dialled that `reachable_addrs` excludes, also when the
/// allowed one fails or is slow, and through a proxy. By default, and with `*`, that is IPv6.
#[test]
fn only_reachable_addresses_of_relays_with_two_are_dialled() {
    if kit::lacks_root("a network namespace") {
        return;
    }
    // A fast lab, since authorities list an IPv6 address only after they have tested it.
    let options = LabOptions { ipv6: true, quiet: true, ..LabOptions::default() };
    let near = Lab::start(options).expect("a lab starts");
    let config = Config::new().instances(1);
    let only =
        |pattern| config.clone().with(format!("arti.path_rules.reachable_addrs = ['{pattern}']"));
    let far = || near.far(Latency::default()).expect("root can make a namespace");

    // arti dials the IPv4 address first.
    let (lab, ipv6) = far();
    only("[::]/0:*").start(&lab);
    assert!(ipv6.dialled_addresses().iter().all(SocketAddr::is_ipv6), "{ipv6:?}");

    // The tunnel that carries IPv4 goes down.
    let (lab, ipv4) = far();
    let service = config.start(&lab);
    ipv4.refuse_ipv4();
    ipv4.dialled().iter().for_each(|relay| ipv4.block(relay));
    service.wait_for("all primary guards have failed", 60, |status| {
        status["network"]["failed_total"].number() >= 12
    });
    assert!(ipv4.dialled_addresses().iter().all(SocketAddr::is_ipv4), "{ipv4:?}");
    drop(service);

    // arti asks for the second address when the first takes more than 150 ms.
    let asked = Arc::new(Mutex::new(Vec::new()));
    let noted = Arc::clone(&asked);
    let slow = proxy(move |relay| {
        noted.lock().push(relay.to_owned());
        pause(Duration::from_millis(400));
    });
    only("*:*").with(slow).start(&near);
    let asked = asked.lock().clone();
    assert!(asked.iter().all(|relay| relay.starts_with("127.")), "{asked:?}");
}

/// Proves that at most 3 % of the rendezvous are given up where the delay of links varies.
#[test]
fn rendezvous_are_built_over_links_of_varying_delay() {
    let Some((lab, far)) = far(Latency::ms(75, 50)) else { return };
    let service = Config::new().start(&lab);
    for (clients, jitter) in [(110, 50), (30, 400), (50, 50), (30, 400), (45, 150)] {
        far.set(Latency::ms(75, jitter));
        println!("jitter of {jitter} ms: {}", fetch_at_once(client(), &service, clients, 15));
    }
    let given_up = service.total("rendezvous_failed_total");
    let all = given_up + service.total("rendezvous_total");
    println!("{given_up} of {all} rendezvous given up");
    assert!(all >= 250 && 100 * given_up <= 3 * all, "{given_up} of {all}\n{}", service.log());
}

fn configure(relay: &Relay, options: &str) {
    let mut tor = relay.control().expect("the relay answers");
    tor.command(&format!("SETCONF {options}")).expect("the relay takes the options");
}

/// Proves that a guard which answers CREATE with DESTROY is kept; that clients go over the other
/// guard at full speed meanwhile; that circuits are rationed once both refuse; and that one which
/// is gone is replaced although the other goes on refusing.
#[test]
fn guards_that_refuse_circuits_are_kept() {
    let options = LabOptions { size: Size::Small, quiet: true, ..LabOptions::hourly() };
    let lab = Lab::start(options).expect("a lab starts");
    // Relays count connections from now on, and defend themselves only when the test says so.
    for relay in lab.relays() {
        configure(relay, "DoSCircuitCreationEnabled=1 DoSCircuitCreationMinConnections=100");
    }
    let service = Config::new().start(&lab);
    let linked =
        || BTreeSet::from_iter(connections_to_relays(service.pid(), lab.relays()).into_keys());
    let before = linked();
    let (used, others): (Vec<_>, Vec<_>) =
        lab.relays().iter().partition(|relay| before.contains(&relay.nickname));
    let others = Vec::from_iter(others.iter().map(|relay| relay.fingerprint.as_str()));
    let client = lab.client_with("elsewhere", &format!("EntryNodes {}", others.join(",")));
    let client = client.expect("a client starts");
    let refusals = || service.status()["network"]["creates_refused_total"].number();
    let is_rationed = || service.logged("a guard refuses circuits") > 0;
    // Some of the links are those of the bootstrap, and a guard on a busy core may get no circuit.
    // So a relay that has refused nothing stops its defence, or both guards could come to refuse.
    let is_one_refusing = used.iter().any(|relay| {
        configure(relay, DEFENCE);
        assert_serves(&client, &service, 24, 12);
        let refused_by_relay = relay.circuits_refused().expect("the relay logs a heartbeat");
        let has_refused = refused_by_relay > 0 && refusals() > 0;
        if !has_refused {
            configure(relay, "DoSCircuitCreationDefenseType=1");
        }
        has_refused
    });
    assert!(is_one_refusing, "one of them is a guard\n{}", service.log());
    assert_serves(&client, &service, 40, 8);
    assert!(refusals() > 3 && !is_rationed(), "{}", service.report());
    used.iter().for_each(|relay| configure(relay, DEFENCE));
    service.wait_until("circuits are rationed", 60, || {
        with_clients(&client, &service, 1);
        is_rationed()
    });
    assert!(linked().is_subset(&before), "{:?} after {before:?}", linked());
    assert_eq!(guards(&service), 2);

    let guard = used.iter().find(|relay| relay.circuits_refused().is_ok_and(|count| count > 3));
    lab.stop_relay(guard.expect("a guard has refused circuits")).expect("the relay runs");
    service.wait_until("the guard that is gone is replaced", 120, || {
        with_clients(&client, &service, 1);
        guards(&service) > 2
    });
}

#[test]
fn a_service_has_both_layers_of_vanguards_by_default() {
    let service = Config::new().start(lab());
    let stored = read_json(service.state("arti/state/state/vanguards.json"));
    for layer in ["l2_vanguards", "l3_vanguards"] {
        assert!(stored[layer].list().len() >= 4, "{stored:#}");
    }
}

/// Starts an HTTP proxy with a login, which calls `asked` with each address before it connects.
/// Returns the line that leads a service's links through it.
fn proxy(asked: impl Fn(&str) + Clone + Send + 'static) -> String {
    let address = kit::backend(move |from| carry(from, &asked).unwrap_or_default());
    format!("arti.channel.outbound_proxy = 'http://ops:bluedoor@{address}'")
}

fn carry(mut from: TcpStream, asked: &impl Fn(&str)) -> Option<()> {
    // The client sends nothing more before the answer.
    let lines = BufReader::new(&from).lines().map_while(Result::ok);
    let head = Vec::from_iter(lines.take_while(|line| !line.is_empty()));
    let relay = head.first()?.split(' ').nth(1)?;
    head.iter().find(|line| *line == "Proxy-Authorization: Basic b3BzOmJsdWVkb29y")?;
    asked(relay);
    let to = TcpStream::connect(relay).ok()?;
    from.write_all(b"HTTP/1.1 200 OK\r\n\r\n").ok()?;
    NetworkPath::default().join(&from, &to).ok()
}

/// Proves that with `outbound_proxy` no relay is dialled directly, and that guards and their clocks
/// are known all the same.
#[test]
fn all_links_go_through_the_outbound_proxy() {
    let service = start(&Config::new().with(proxy(|_| ())));
    assert_serves(client(), &service, 4, 4);
    let direct = connections_to_relays(service.pid(), lab().relays());
    assert!(direct.is_empty(), "{direct:?}");
    assert_eq!(guards(&service), 2);
    service.wait_for("status tells the guards apart, and has their clocks", 30, |status| {
        let guards = BTreeSet::from_iter(links_in_use(status).map(|link| link["guard"].as_u64()));
        guards.len() == 2 && status["clock_skew_ms"].is_number()
    });
}
