//! RustBalance as one instance of Debian's OnionBalance, without the master key.

use kit::{
    Client, Config, Json as _, Lab, LabOptions, Process, Signal, Visitors, clock, eventually,
    send_signal, wait_until,
};
use rustbalance_lab::{Frontend, OnionBalance};

use crate::common::{forget, new_client, own_lab, secs, start_again, stop, website};

/// The page behind C tor. RustBalance serves its built-in page.
const TORS_PAGE: &[u8] = b"C tor";
/// So many visits in a row miss an instance with half of the points once in 10^9 times.
const VISITS: usize = 30;

/// Adds the line of one instance to OnionBalance's file. Returns the file as it was.
fn list(frontend: &Frontend, instance: &str) -> String {
    let before = kit::read(&frontend.config);
    let after = before.replace("instances:\n", &format!("instances:\n  - address: {instance}\n"));
    kit::write(&frontend.config, after);
    before
}

fn start(lab: &Lab, frontend: &Frontend) -> OnionBalance {
    let tor = new_client(lab, "onionbalance");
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
        if clock::since(forgot) > secs(12) {
            forget(client);
            forgot = clock::now();
        }
        shares(client, frontend).filter(|shares| wanted(*shares))
    });
    let log = || std::fs::read_to_string(frontend.log()).unwrap_or_default();
    let [tors, ours] = found.unwrap_or_else(|error| panic!("{error}\n{}", log()));
    println!("C tor has answered {tors} visits, and RustBalance {ours}");
}

/// Sets the number of instances, and waits until the surplus ones have closed their points.
fn set_turbo(service: &Process, instances: usize) {
    service.ask(format!("turbo set {instances}"));
    let are_gone = |main: &kit::Value| main["instances"].list().len() == instances;
    service.wait_for_main("the surplus instances have gone", 300, are_gone);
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
    let before = eventually("a directory answers", 60, current);
    eventually("a new period", 600, || current().filter(|period| *period != before));
}

/// Proves the trial of the manual: one line of YAML adds RustBalance to a site of C tor, visitors
/// reach both through every change, and taking the line out again loses none of them.
#[test]
fn beside_c_tor_no_visitor_is_lost_on_the_way_in_through_every_change_and_on_the_way_back() {
    let lab = own_lab(LabOptions::default());
    let nginx = website(&lab, &[("index.html", TORS_PAGE)]);
    let (frontends, _tor) = lab.balanced(1, 1, &[(80, nginx.address.to_string())]).expect("a site");
    let frontend = &frontends[0];
    let balance = start(&lab, frontend);
    let mut service = Config::new().instances(4).service(instance_of(frontend)).start(&lab);
    let checker = new_client(&lab, "checker").with_timeout(secs(20));
    wait_for_shares(&checker, frontend, |[_, ours]| ours == 0);

    let visitor = new_client(&lab, "visitor").with_timeout(secs(60));
    let visitors = Visitors::with_backoff(&visitor, &frontend.hostname, 1);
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
    stop(&service, 60);
    start_again(&lab, &mut service);
    both_serve("a restart");
    let upgraded = service.expect(service.try_replace());
    both_serve("an upgrade");
    let points = service.main()["descriptors"].each("intro_points");
    assert!(points.iter().all(|points| *points == 3), "{}", service.report());

    kit::write(&frontend.config, without_us);
    restart(&lab, frontend, &balance);
    println!("after the line was removed:");
    wait_for_shares(&checker, frontend, |[_, ours]| ours == 0);
    send_signal(upgraded, Signal::SIGTERM);
    service.wait_until("RustBalance ends", 60, || service.try_status().is_none());
    assert_eq!(shares(&checker, frontend), Some([VISITS, 0]));
    let visits = visitors.finish();
    println!("{visits}");
    assert!(visits.len() >= 200 && visits.lost() == 0, "{}", service.log());
}

/// Proves that the points which OnionBalance has published stay open, however old its list is. It
/// ends after its first descriptors, and no other instance could answer in RustBalance's place.
#[test]
fn an_old_list_of_points_survives_turbo_a_restart_and_an_upgrade() {
    let lab = own_lab(LabOptions::hourly());
    let (frontends, _) = lab.balanced(2, 0, &[]).expect("OnionBalance makes keys");
    let config = |main: &str, shop: &str| {
        let port = "port = [{ virtual = 80, hello = true }]";
        let shop = format!("[[service]]\nname = 'shop'\n{shop}\n{port}");
        Config::new().instances(4).service(main).with(shop)
    };
    // The two services begin as ordinary ones, whose names give them different holders. So with one
    // instance left, the points of one service have to move.
    let mut service = config("intro_instances = 1", "intro_instances = 1").start(&lab);
    service.config = config(&instance_of(&frontends[0]), &instance_of(&frontends[1]));
    service.reload(&service.config);
    let checker = new_client(&lab, "checker").with_timeout(secs(20));
    let status = service.status();
    let mut balances = Vec::new();
    for (index, frontend) in frontends.iter().enumerate() {
        list(frontend, status["services"][index]["onion"].text());
        balances.push(start(&lab, frontend));
    }
    for (frontend, balance) in frontends.iter().zip(balances) {
        wait_for_shares(&checker, frontend, |[_, ours]| ours == VISITS);
        balance.stop().expect("OnionBalance ends");
    }
    let services = service.status()["services"].take();
    let holders = [0, 1].map(|index| {
        services[index]["instances"].list().iter().position(|one| !one["role"].is_null())
    });
    assert_eq!(holders, [Some(0), Some(1)]);

    let all_are_served = |after: &str, service: &Process| {
        for frontend in &frontends {
            assert_eq!(shares(&checker, frontend), Some([0, VISITS]), "{after}\n{}", service.log());
        }
    };
    for instances in [2, 1, 3] {
        set_turbo(&service, instances);
        all_are_served(&format!("{instances} instances"), &service);
    }
    stop(&service, 60);
    start_again(&lab, &mut service);
    all_are_served("a restart", &service);
    service.expect(service.try_replace());
    all_are_served("an upgrade", &service);
}
