//! Relays that hang (SIGSTOP): their kernel keeps links open and accepts new ones, and no cell is
//! answered. A relay that was killed refuses at once, and shows none of this.

use kit::{Config, Signal, clock};
use rustbalance_lab::measure::connections_to_relays;
use rustbalance_lab::{Latency, Relay};
use support::recovery::{served_again, whole_again};

use crate::common::{arti_state, full, own_lab, secs};

/// Proves that the cores get their stems back long before a stem over a silent vanguard is given
/// up, which takes 60 s.
#[test]
fn silent_vanguards_do_not_starve_the_stems() {
    let near = own_lab(full());
    let (lab, far) = near.far(Latency::default()).expect("root can make a namespace");
    let config = Config::new().instances(4).set("log.level", "warn,rustbalance_tor::engine=debug");
    let service = config.start(&lab);
    let stored = arti_state(&service, "vanguards.json").expect("arti has stored its vanguards");
    let third_hops = stored["l3_vanguards"].to_string().to_uppercase();
    let dialled = far.dialled();
    let silent = near.relays().iter().filter(|relay| {
        third_hops.contains(&relay.fingerprint) && !dialled.contains(&relay.nickname)
    });
    let silent: Vec<&Relay> = silent.take(3).collect();
    assert!(silent.len() >= 2, "{stored:#}");
    silent.iter().for_each(|relay| relay.signal(Signal::SIGSTOP).expect("the relay runs"));

    // The stems go with their links. Until one is late, all may have missed the silent relays.
    let has_late =
        |log: &str| log.lines().any(|line| is_full(line) && !line.contains(r#""late":0"#));
    let mut rounds = 0;
    while rounds < 3 || !has_late(&service.log()) {
        let (before, begun) = (service.err().len(), clock::now());
        dialled.iter().for_each(|relay| far.reset(relay));
        service.wait_until("the core of each link has its six stems", 45, || {
            service.err()[before..].lines().filter(|line| is_full(line)).count() >= 2
        });
        println!("{} silent relays: all stems after {:?}", silent.len(), clock::since(begun));
        rounds += 1;
        assert!(rounds < 20, "no stem was late\n{}", service.log());
    }
    silent.iter().for_each(|relay| relay.signal(Signal::SIGCONT).expect("the relay runs"));
}

/// Whether a line of the log says that a core has got its sixth stem.
fn is_full(line: &str) -> bool {
    line.contains("a stem is built") && line.contains(r#""ready":6,"#)
}

/// Proves that a guard which hangs is not given up for its CREATEs, but when its link was closed
/// and no new one opens; and that one guard takes its place.
#[test]
fn a_silent_guard_is_replaced_when_no_link_to_it_opens() {
    let lab = own_lab(full());
    let service = Config::new().start(&lab);
    let linked = connections_to_relays(service.pid(), lab.relays());
    let guards = || service.status()["network"]["guards_last_day"].as_u64().unwrap_or_default();
    let first = service.wait_until("arti has stored its first guard", 120, || {
        let stored = arti_state(&service, "guards.json")?;
        Some(stored["default"]["confirmed"].get(0)?.to_string().to_uppercase())
    });
    let guard = lab.relays().iter().find(|relay| first.contains(&relay.fingerprint));
    let guard = guard.expect("the guard is a relay of the lab");
    assert!(linked.contains_key(&guard.nickname) && guards() == 2, "{linked:?}");
    let torrc = format!("ExcludeNodes {}\nStrictNodes 1", guard.fingerprint);
    let client = lab.client_with("silent", &torrc).expect("a client starts");
    let hasty = client.clone().with_timeout(secs(5));
    served_again(&client, &service, 60);

    guard.signal(Signal::SIGSTOP).expect("the relay runs");
    let begun = clock::now();
    service.wait_until("the guard is replaced", 240, || {
        let _ = hasty.fetch_fresh(&service.onion, 80, "/");
        guards() > 2
    });
    println!("a silent guard was replaced after {:?}", clock::since(begun));
    kit::assert_has(&service.log(), &["a guard has sent nothing"]);
    guard.signal(Signal::SIGCONT).expect("the relay runs");
    whole_again(&service);
    assert_eq!(guards(), 3, "{}", service.log());
}
