//! A service far from the relays keeps its guards, whatever clients and its links do to it, and
//! replaces a guard that is gone. What it dials is seen from outside of the process.

use std::collections::BTreeSet;
use std::io::{BufRead as _, BufReader, Write as _};
use std::net::{SocketAddr, TcpStream};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use nix::sys::signal::Signal;
use rustbalance_lab::client::random_file;
use rustbalance_lab::measure::connections_to_relays;
use rustbalance_lab::{
    Client, Far, Lab, LabOptions, Latency, NetworkPath, Relay, Size, backend, skipped, wait_until,
};
use rustbalance_types::clock;
use support::recovery::outage;
use support::service::{Service, Spec, state_dir, sum_of_instances};

/// A service's usual way to its guards.
const USUAL: Latency = Latency::ms(75, 0);

/// A place far from the shared lab's relays, where the caller may make one.
fn far(latency: Latency) -> Option<(Lab, Far)> {
    if !nix::unistd::geteuid().is_root() {
        skipped("a network namespace needs root");
        return None;
    }
    Some(crate::lab().0.far(latency).expect("root can make a namespace"))
}

/// Fetch a page as so many new clients, `at_once` at a time; what those say that have failed.
fn fetch(client: &Client, service: &Service, clients: usize, at_once: usize) -> Vec<String> {
    let (next, onion) = (AtomicUsize::new(0), &service.onion);
    let worker = || -> Vec<String> {
        let turns = std::iter::from_fn(|| Some(next.fetch_add(1, Ordering::Relaxed)));
        let fetched = turns.take_while(|turn| *turn < clients);
        let failed = fetched.filter_map(|_| client.fetch_fresh(onion, 80, "/").err());
        failed.map(|error| format!("{error:#}")).collect()
    };
    std::thread::scope(|scope| {
        let workers: Vec<_> = (0..at_once).map(|_| scope.spawn(worker)).collect();
        workers.into_iter().flat_map(|one| one.join().expect("no client panics")).collect()
    })
}

/// Let time pass: the length of a disturbance, not a wait for something.
fn last(span: Duration) {
    let end = clock::now() + span;
    wait_until("time passes", span.as_secs() + 2, || (clock::now() >= end).then_some(()))
        .expect("it does");
}

/// Have a new client come twice a second for so many seconds, whatever becomes of it.
fn with_clients(client: &Client, service: &Service, seconds: u32) {
    let client = client.clone().with_timeout(Duration::from_secs(10));
    for _ in 0..2 * seconds {
        let (client, onion) = (client.clone(), service.onion.clone());
        std::thread::spawn(move || client.fetch_fresh(&onion, 80, "/").is_ok());
        last(Duration::from_millis(500));
    }
}

/// The guards of the last day, by the service's own count.
fn guards(service: &Service) -> u64 {
    service.status()["network"]["guards_last_day"].as_u64().unwrap_or_default()
}

/// Proves that links which stall, a link that downloads fill, and cores that do not run make the
/// service dial no relay, and that it loses no client afterwards.
#[test]
fn guards_are_kept_through_a_stall_a_full_link_and_a_full_core() {
    let Some((lab, far)) = far(USUAL) else { return };
    let (near, client) = crate::lab();
    let site = tempfile::tempdir().expect("a temporary directory can be made");
    for (name, bytes) in [("index.html", 100), ("large", 1_000_000)] {
        random_file(site.path(), name, bytes).expect("the directory is writable");
    }
    let nginx = near.nginx(site.path()).expect("nginx starts");
    far.reach(nginx.address).expect("the address is free there");
    let backends = vec![nginx.address.to_string()];
    let service = Service::start(&lab, &Spec { backends, ..Spec::default() });
    // arti would learn a circuit timeout from a hundred circuits.
    fetch(client, &service, 110, 8);
    let before = far.dialled();
    let check = |cause: &str| {
        far.set(USUAL);
        let failed = fetch(client, &service, 24, 24);
        let dialled = &far.dialled() - &before;
        println!("{cause}: {} relays dialled, {} of 24 clients lost", dialled.len(), failed.len());
        assert!(dialled.is_empty(), "{cause}: {dialled:?} after {before:?}\n{}", service.log());
        assert!(failed.is_empty(), "{cause}: {failed:?}\n{}", service.log());
        assert_eq!(guards(&service), 2, "{cause}");
    };

    far.set(Latency::ms(3_000, 0));
    with_clients(client, &service, 25);
    check("a stall");

    far.set(Latency { bytes_per_second: Some(100_000), ..USUAL });
    for _ in 0..4 {
        let (client, onion) = (client.clone(), service.onion.clone());
        std::thread::spawn(move || client.fetch_fresh(&onion, 80, "/large").is_ok());
    }
    with_clients(client, &service, 10);
    check("a full link");

    for _ in 0..3 {
        with_clients(client, &service, 1);
        service.signal(Signal::SIGSTOP);
        with_clients(client, &service, 2);
        service.signal(Signal::SIGCONT);
    }
    check("cores that do not run");
}

#[test]
fn guards_that_are_gone_are_replaced_and_counted() {
    let Some((lab, far)) = far(USUAL) else { return };
    let client = crate::lab().1.clone().with_timeout(Duration::from_secs(15));
    let service = Service::start(&lab, &Spec::default());
    let (gone, before) = (far.dialled(), guards(&service));
    gone.iter().for_each(|relay| far.block(relay));
    wait_until("it serves again", 180, || client.fetch_fresh(&service.onion, 80, "/").ok())
        .unwrap_or_else(|error| panic!("{error}\n{}", service.log()));
    assert!(far.dialled().len() > gone.len() && guards(&service) > before, "{gone:?}");

    // Now all three primary guards have carried circuits, and are gone: no other becomes primary.
    assert_eq!(fetch(&client, &service, 12, 12), [""; 0], "{}", service.log());
    let before = guards(&service);
    // The first client has asked all points while they were down, and avoids them for two minutes.
    let client = crate::lab().0.client("guards-gone").expect("a client starts");
    let logged = service.log().len();
    far.dialled().iter().for_each(|relay| far.block(relay));
    let is_back = || {
        let log = service.log();
        let (_, since) = log[logged..].split_once("all primary guards are down")?;
        since.contains("clients are served again").then_some(())
    };
    wait_until("another guard serves", 60, is_back)
        .unwrap_or_else(|error| panic!("{error}\n{}", service.log()));
    let failed = fetch(&client, &service, 12, 12);
    println!(
        "without primary guards: {} more, {} clients lost",
        guards(&service) - before,
        failed.len()
    );
    assert!(failed.is_empty(), "{failed:?}\n{}", service.log());
    // arti passes over a guard through which it asks for the directory just then.
    assert!(guards(&service) <= before + 2, "{} after {before}", guards(&service));
}

/// Proves that after an outage the service logs its end, loses no client, and has no further guard.
#[test]
fn after_an_outage_the_primary_guards_serve_again() {
    let Some((lab, far)) = far(USUAL) else { return };
    let client = &crate::lab().1;
    let service = Service::start(&lab, &Spec::default());
    // A burst of clients makes the cores keep many stems.
    fetch(client, &service, 24, 24);
    let served = outage(&lab, &far, &service, client, 24);
    println!("served {served:?} after the outage");
    assert_eq!(fetch(client, &service, 12, 12), [""; 0], "{}", service.log());
    assert_eq!(guards(&service), 2, "{}", service.log());
}

/// Proves that no address of a relay is dialled that `reachable_addrs` excludes, also when the
/// allowed one fails or is slow, and through a proxy. By default, and with `*`, that is IPv6.
#[test]
fn only_reachable_addresses_of_relays_with_two_are_dialled() {
    if !nix::unistd::geteuid().is_root() {
        return skipped("a network namespace needs root");
    }
    // A fast lab, since authorities list an IPv6 address only after they have tested it.
    let options = LabOptions { ipv6: true, quiet: true, ..LabOptions::default() };
    let near = Lab::start(options).expect("a lab starts");
    let spec =
        |lines: &str| Spec { instances: 1, turbo_lines: lines.to_owned(), ..Spec::default() };
    let start = |lab: &Lab, lines: &str| Service::start(lab, &spec(lines));
    let only = |pattern: &str| format!("[arti.path_rules]\nreachable_addrs = [{pattern:?}]\n");
    let far = || near.far(Latency::default()).expect("root can make a namespace");

    // arti dials the IPv4 address first.
    let (lab, ipv6) = far();
    drop(start(&lab, &only("[::]/0:*")));
    assert!(ipv6.dialled_addresses().iter().all(SocketAddr::is_ipv6), "{ipv6:?}");

    // The tunnel that carries IPv4 goes down.
    let (lab, ipv4) = far();
    let service = start(&lab, "");
    ipv4.refuse_ipv4();
    ipv4.dialled().iter().for_each(|relay| ipv4.block(relay));
    wait_until("all primary guards have failed", 60, || {
        (service.status()["network"]["failed_total"].as_u64() >= Some(12)).then_some(())
    })
    .unwrap_or_else(|error| panic!("{error}\n{}", service.log()));
    assert!(ipv4.dialled_addresses().iter().all(SocketAddr::is_ipv4), "{ipv4:?}");
    drop(service);

    // arti asks for the second address when the first takes more than 150 ms.
    let asked = Arc::new(Mutex::new(Vec::new()));
    let noted = Arc::clone(&asked);
    let slow = move |relay: &str| {
        noted.lock().expect("no thread panics").push(relay.to_owned());
        last(Duration::from_millis(400));
    };
    let address = backend(move |from| proxy(from, &slow).unwrap_or_default());
    let address = address.expect("loopback has ports");
    let channel = format!("[arti.channel]\noutbound_proxy = \"http://ops:bluedoor@{address}\"");
    start(&near, &(only("*:*") + &channel));
    let asked = asked.lock().expect("no thread panics");
    assert!(asked.iter().all(|relay| relay.starts_with("127.")), "{asked:?}");
}

/// Proves that at most 3 % of the rendezvous are given up where the delay of links varies.
#[test]
fn rendezvous_are_built_over_links_of_varying_delay() {
    let Some((lab, far)) = far(Latency::ms(75, 50)) else { return };
    let service = Service::start(&lab, &Spec::default());
    let mut failed = Vec::new();
    for (clients, jitter) in [(110, 50), (30, 400), (50, 50), (30, 400), (45, 150)] {
        far.set(Latency::ms(75, jitter));
        failed.extend(fetch(&crate::lab().1, &service, clients, 15));
    }
    let status = service.service_status();
    let given_up = sum_of_instances(&status, "rendezvous_failed_total");
    let all = given_up + sum_of_instances(&status, "rendezvous_total");
    println!("{given_up} of {all} rendezvous given up, {} of 265 clients lost", failed.len());
    assert!(all >= 250 && 100 * given_up <= 3 * all, "{given_up} of {all}\n{}", service.log());
}

/// Proves that a guard which answers CREATE with DESTROY is kept; that clients go over the other
/// guard at full speed meanwhile; that circuits are rationed once both refuse; and that one which
/// is gone is replaced although the other goes on refusing.
#[test]
fn guards_that_refuse_circuits_are_kept() {
    let options = LabOptions { size: Size::Small, quiet: true, ..LabOptions::hourly() };
    let lab = Lab::start(options).expect("it starts");
    let configure = |relay: &Relay, options: &str| {
        let mut tor = relay.control().expect("the relay answers");
        tor.command(&format!("SETCONF {options}")).expect("the relay takes it");
    };
    // Relays count connections from now on, and defend themselves only when the test says so.
    for relay in lab.relays() {
        configure(relay, "DoSCircuitCreationEnabled=1 DoSCircuitCreationMinConnections=100");
    }
    let service = Service::start(&lab, &Spec::default());
    let linked =
        || connections_to_relays(service.pid(), lab.relays()).into_keys().collect::<BTreeSet<_>>();
    let before = linked();
    let (used, others): (Vec<_>, Vec<_>) =
        lab.relays().iter().partition(|relay| before.contains(&relay.nickname));
    let others: Vec<_> = others.iter().map(|relay| relay.fingerprint.as_str()).collect();
    let client = lab.client_with("elsewhere", &format!("EntryNodes {}", others.join(",")));
    let client = client.expect("a client starts");
    let refusals = || service.status()["network"]["creates_refused_total"].as_u64();
    let is_rationed = || service.log().contains("a guard refuses circuits");
    let defence = "DoSCircuitCreationMinConnections=1 DoSCircuitCreationRate=1 \
                   DoSCircuitCreationBurst=1 DoSCircuitCreationDefenseType=2";
    // Some of the links are those of the bootstrap, and a guard on a busy core may get no circuit.
    // So a relay that has refused nothing stops its defence, or both guards could come to refuse.
    let is_one_refusing = used.iter().any(|relay| {
        configure(relay, defence);
        assert_eq!(fetch(&client, &service, 24, 12), [""; 0], "{}", service.log());
        let refused_by_relay = relay.circuits_refused().expect("the relay logs a heartbeat");
        let has_refused = refused_by_relay > 0 && refusals().is_some_and(|count| count > 0);
        if !has_refused {
            configure(relay, "DoSCircuitCreationDefenseType=1");
        }
        has_refused
    });
    assert!(is_one_refusing, "one of them is a guard\n{}", service.log());
    assert_eq!(fetch(&client, &service, 40, 8), [""; 0], "{}", service.log());
    println!("{:?} circuits refused by one guard", refusals());
    assert!(refusals() > Some(3) && !is_rationed(), "{:?}\n{}", refusals(), service.log());
    used.iter().for_each(|relay| configure(relay, defence));
    wait_until("circuits are rationed", 60, || {
        with_clients(&client, &service, 1);
        is_rationed().then_some(())
    })
    .unwrap_or_else(|error| panic!("{error}\n{}", service.log()));
    assert!(linked().is_subset(&before), "{:?} after {before:?}", linked());
    assert_eq!(guards(&service), 2);

    let guard = used.iter().find(|relay| relay.circuits_refused().is_ok_and(|count| count > 3));
    lab.stop_relay(guard.expect("a guard has refused circuits")).expect("the relay runs");
    wait_until("the guard that is gone is replaced", 120, || {
        with_clients(&client, &service, 1);
        (guards(&service) > 2).then_some(())
    })
    .unwrap_or_else(|error| panic!("{error}\n{}", service.log()));
}

#[test]
fn a_service_has_both_layers_of_vanguards_by_default() {
    let service = Service::start(&crate::lab().0, &Spec::default());
    let stored = std::fs::read(state_dir(&service).join("arti/state/state/vanguards.json"));
    let stored: serde_json::Value =
        serde_json::from_slice(&stored.expect("arti has stored them")).expect("it is JSON");
    for layer in ["l2_vanguards", "l3_vanguards"] {
        assert!(stored[layer].as_array().is_some_and(|set| set.len() >= 4), "{stored:#}");
    }
}

/// Answer an HTTP CONNECT with the login `ops:bluedoor` once `asked` has seen its address, and
/// carry the bytes.
fn proxy(mut from: TcpStream, asked: &impl Fn(&str)) -> Option<()> {
    // The client sends nothing more before the answer.
    let lines = BufReader::new(from.try_clone().ok()?).lines().map_while(Result::ok);
    let head: Vec<String> = lines.take_while(|line| !line.is_empty()).collect();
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
    let (lab, client) = crate::lab();
    let address =
        backend(|from| proxy(from, &|_| ()).unwrap_or_default()).expect("loopback has ports");
    let turbo_lines = format!("[arti.channel]\noutbound_proxy = \"http://ops:bluedoor@{address}\"");
    let service = Service::start(lab, &Spec { turbo_lines, ..Spec::default() });
    assert_eq!(fetch(client, &service, 4, 4), [""; 0], "{}", service.log());
    let direct = connections_to_relays(service.pid(), lab.relays());
    assert!(direct.is_empty(), "{direct:?}");
    assert_eq!(guards(&service), 2);
    wait_until("status tells the guards apart, and has their clocks", 30, || {
        let status = service.status();
        let used =
            status["links"].as_array()?.iter().filter(|link| link["circuits"].as_u64() > Some(0));
        let guards: BTreeSet<_> = used.map(|link| link["guard"].as_u64()).collect();
        (guards.len() == 2 && status["clock_skew_ms"].is_number()).then_some(())
    })
    .unwrap_or_else(|error| panic!("{error}\n{:#}", service.status()));
}
