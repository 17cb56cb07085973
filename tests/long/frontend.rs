//! RustBalance as one instance of Debian's OnionBalance, without the master key.

use std::time::Duration;

use nix::sys::signal::Signal;
use rustbalance_lab::{Client, Frontend, Lab, LabOptions, OnionBalance, Size, wait_until};
use rustbalance_types::clock;
use support::instances::order;
use support::recovery::Fetched;
use support::service::{Service, Spec};
use support::upgrading;

/// The page behind C tor. RustBalance serves its built-in page.
const TORS_PAGE: &[u8] = b"C tor";
/// So many visits in a row miss an instance with half of the points once in 10^9 times.
const VISITS: usize = 30;

/// Adds the line of one instance to OnionBalance's file. Returns the file as it was.
fn list(frontend: &Frontend, instance: &str) -> String {
    let before = std::fs::read_to_string(&frontend.config).expect("the lab has written it");
    let after = before.replace("instances:\n", &format!("instances:\n  - address: {instance}\n"));
    std::fs::write(&frontend.config, after).expect("the file is ours");
    before
}

fn start(lab: &Lab, frontend: &Frontend) -> OnionBalance {
    let tor = lab.client("onionbalance").expect("a client starts");
    lab.start_onionbalance(frontend, &tor, "info").expect("OnionBalance starts")
}

fn restart(lab: &Lab, frontend: &Frontend, old: &OnionBalance) -> OnionBalance {
    old.stop().expect("OnionBalance ends");
    lab.start_onionbalance(frontend, &old.tor, "info").expect("OnionBalance starts")
}

fn instance_of(frontend: &Frontend) -> String {
    format!("master_onion_addresses = [{:?}]", frontend.hostname)
}

/// How many of [`VISITS`] visits C tor and RustBalance answer; `None` if one is not answered.
fn shares(client: &Client, frontend: &Frontend) -> Option<[usize; 2]> {
    let mut shares = [0, 0];
    for _ in 0..VISITS {
        let page = client.fetch_fresh(&frontend.hostname, 80, "/").ok()?;
        shares[usize::from(page.body != TORS_PAGE)] += 1;
    }
    Some(shares)
}

/// Waits until a client that fetches the master's descriptor anew gets shares that are `wanted`.
fn wait_for_shares(client: &Client, frontend: &Frontend, wanted: fn([usize; 2]) -> bool) {
    let mut forgot = clock::now();
    let found = wait_until("OnionBalance has published its list", 300, || {
        // tor puts off a NEWNYM that comes within ten seconds of another.
        if clock::since(forgot) > Duration::from_secs(12) {
            client.control().and_then(|mut tor| tor.new_identity()).expect("the client runs");
            forgot = clock::now();
        }
        shares(client, frontend).filter(|shares| wanted(*shares))
    });
    let log = || std::fs::read_to_string(frontend.log()).unwrap_or_default();
    let [tors, ours] = found.unwrap_or_else(|error| panic!("{error}\n{}", log()));
    println!("C tor has answered {tors} visits, and RustBalance {ours}");
}

/// Sets the number of instances, and waits until the surplus ones have closed their points.
fn set_turbo(service: &Service, instances: usize) {
    order(service, &["set", &instances.to_string()]);
    wait_until("the surplus instances have gone", 300, || {
        (service.service_status()["instances"].as_array()?.len() == instances).then_some(())
    })
    .unwrap_or_else(|error| panic!("{error}: {:#}", service.status()));
}

fn stop_and_start(lab: &Lab, spec: &Spec, service: &mut Service) {
    service.signal(Signal::SIGTERM);
    assert!(service.wait(60).success(), "{}", service.log());
    *service = Service::start_in(lab, spec, service.take_dir());
}

/// Waits until the consensus has begun another time period. The lab's periods last eight minutes,
/// and begin four minutes after a multiple of eight.
fn wait_for_new_period(lab: &Lab) {
    let current = || {
        let consensus = lab.consensus().ok()?;
        let line = consensus.lines().find(|line| line.starts_with("valid-after "))?;
        let mut time = line.rsplit(' ').next()?.split(':').map(str::parse::<u32>);
        Some((time.next()?.ok()? * 60 + time.next()?.ok()? + 4) % (24 * 60) / 8)
    };
    let before = wait_until("a directory answers", 60, current).expect("the lab runs");
    wait_until("a new period", 600, || current().filter(|period| *period != before))
        .expect("the authorities vote");
}

/// Proves the trial of the manual: one line of YAML adds RustBalance to a site of C tor, visitors
/// reach both through every change, and taking the line out again loses none of them.
#[test]
fn beside_c_tor_no_visitor_is_lost_on_the_way_in_through_every_change_and_on_the_way_back() {
    let options = LabOptions { size: Size::Small, quiet: true, ..LabOptions::default() };
    let lab = Lab::start(options).expect("a lab can be had");
    let root = tempfile::tempdir().expect("a temporary directory can be made");
    std::fs::write(root.path().join("index.html"), TORS_PAGE).expect("it can be written");
    let nginx = lab.nginx(root.path()).expect("nginx starts");
    let (frontends, _tor) = lab.balanced(1, 1, &[(80, nginx.address.to_string())]).expect("a site");
    let frontend = &frontends[0];
    let balance = start(&lab, frontend);
    let spec = Spec { instances: 4, service_lines: instance_of(frontend), ..Spec::default() };
    let mut service = Service::start(&lab, &spec);
    let checker = lab.client("checker").expect("a client starts");
    let checker = checker.with_timeout(Duration::from_secs(20));
    wait_for_shares(&checker, frontend, |[_, ours]| ours == 0);

    let visitor = lab.client("visitor").expect("a client starts");
    let ((), visits) = Fetched::during(&visitor, &frontend.hostname, || {
        let both_serve = |after: &str| {
            println!("after {after}:");
            wait_for_shares(&checker, frontend, |[tors, ours]| tors > 0 && ours > 0);
        };
        let without_us = list(frontend, &service.onion);
        let balance = restart(&lab, frontend, &balance);
        both_serve("the line was added");
        for instances in [1, 3] {
            set_turbo(&service, instances);
            both_serve("a change of Turbo");
        }
        // C tor replaces all its points half a period from here, so it serves during the restart.
        wait_for_new_period(&lab);
        both_serve("a new time period");
        stop_and_start(&lab, &spec, &mut service);
        both_serve("a restart");
        let upgraded = upgrading::replace(&lab, &service).expect("a new process takes over");
        both_serve("an upgrade");
        let status = service.service_status();
        for descriptor in status["descriptors"].as_array().expect("a list") {
            assert!(descriptor["intro_points"] == 3, "{status:#}");
        }

        std::fs::write(&frontend.config, without_us).expect("the file is ours");
        restart(&lab, frontend, &balance);
        println!("after the line was removed:");
        wait_for_shares(&checker, frontend, |[_, ours]| ours == 0);
        nix::sys::signal::kill(upgrading::process(upgraded), Signal::SIGTERM).expect("it runs");
        wait_until("RustBalance ends", 60, || service.try_status().is_none().then_some(()))
            .expect("it was told to");
        assert_eq!(shares(&checker, frontend), Some([VISITS, 0]));
    });
    println!("{} of {} visitors were lost: {:?}", visits.failed.len(), visits.count, visits.failed);
    assert!(visits.count >= 200, "{visits:?}");
    assert!(visits.failed.is_empty(), "{visits:#?}\n{}", service.log());
}

/// Proves that the points which OnionBalance has published stay open, however old its list is. It
/// ends after its first descriptors, and no other instance could answer in RustBalance's place.
#[test]
fn an_old_list_of_points_survives_turbo_a_restart_and_an_upgrade() {
    let lab = Lab::start(LabOptions { quiet: true, ..LabOptions::hourly() }).expect("a lab");
    let (frontends, _) = lab.balanced(2, 0, &[]).expect("OnionBalance makes keys");
    let spec_with = |main: &str, shop: &str| Spec {
        instances: 4,
        service_lines: main.to_owned(),
        port_lines: format!(
            "[[service]]\nname = 'shop'\n{shop}\n[[service.port]]\nvirtual = 80\nhello = true"
        ),
        ..Spec::default()
    };
    // The two services begin as ordinary ones, whose names give them different holders. So with one
    // instance left, the points of one service have to move.
    let mut service =
        Service::start(&lab, &spec_with("intro_instances = 1", "intro_instances = 1"));
    let holders = |service: &Service| {
        let status = service.status();
        [0, 1].map(|index| {
            let instances = status["services"][index]["instances"].as_array().expect("a list");
            instances.iter().position(|one| !one["role"].is_null())
        })
    };
    let spec = spec_with(&instance_of(&frontends[0]), &instance_of(&frontends[1]));
    service.configure(&lab, &spec);
    service.signal(Signal::SIGHUP);
    let checker = lab.client("checker").expect("a client starts");
    let checker = checker.with_timeout(Duration::from_secs(20));
    let status = service.status();
    let mut balances = Vec::new();
    for (index, frontend) in frontends.iter().enumerate() {
        list(frontend, status["services"][index]["onion"].as_str().expect("an address"));
        balances.push(start(&lab, frontend));
    }
    for (frontend, balance) in frontends.iter().zip(balances) {
        wait_for_shares(&checker, frontend, |[_, ours]| ours == VISITS);
        balance.stop().expect("OnionBalance ends");
    }
    assert_eq!(holders(&service), [Some(0), Some(1)]);

    let all_are_served = |after: &str, service: &Service| {
        for frontend in &frontends {
            assert_eq!(shares(&checker, frontend), Some([0, VISITS]), "{after}\n{}", service.log());
        }
    };
    for instances in [2, 1, 3] {
        set_turbo(&service, instances);
        all_are_served(&format!("{instances} instances"), &service);
    }
    stop_and_start(&lab, &spec, &mut service);
    all_are_served("a restart", &service);
    upgrading::replace(&lab, &service).expect("a new process takes over");
    all_are_served("an upgrade", &service);
}
