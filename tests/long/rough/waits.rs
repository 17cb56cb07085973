//! What a visitor waits for: a first page in a burst after a quiet time, and a long download. The
//! tests print the times, and no time decides them.

use std::collections::BTreeMap;
use std::thread::scope;
use std::time::Duration;

use rustbalance_lab::client::{fresh_user, random_file};
use rustbalance_lab::open_loop::{PORT, fetch_page};
use rustbalance_lab::rough::{Rough, RoughOptions};
use rustbalance_lab::{Client, wait_until};
use rustbalance_types::clock;
use support::rough::{RoughService, last_for};
use support::service::{Service, Spec};

const VISITORS: usize = 12;
const DOWNLOADS: usize = 3;
const IDLE_STEMS: u64 = 12;

fn median(mut values: Vec<f64>) -> f64 {
    values.sort_by(f64::total_cmp);
    f64::midpoint(values[(values.len() - 1) / 2], values[values.len() / 2])
}

/// Prints the time of a first page for lone visitors, and for all at once.
fn visit_alone_and_together(site: &RoughService) {
    // Each visitor has a tor of its own, so that none waits for another's circuits.
    let (_machine, clients) = site.rough.clients(VISITORS).expect("clients start");
    let onion = &site.service.onion;
    for client in &clients {
        wait_until("a first page", 120, || fetch_page(client, onion).ok()).expect("it is ready");
    }
    let time = |client| {
        let begun = clock::now();
        fetch_page(client, onion).expect("the visitor is served");
        clock::since(begun).as_secs_f64()
    };
    let alone = || median(clients.iter().map(time).collect());
    let before = alone();
    last_for(20);
    let together = scope(|scope| {
        let visits = Vec::from_iter(clients.iter().map(|client| scope.spawn(|| time(client))));
        median(visits.into_iter().map(|visit| visit.join().expect("no panic")).collect())
    });
    let after = alone();
    println!("first page: alone {before:.2} s, twelve at once {together:.2} s, alone {after:.2} s");
}

#[test]
fn twelve_stems_are_ready_for_a_burst_however_many_cores_there_are() {
    let options = RoughOptions { delay: true, quiet: true, ..RoughOptions::default() };
    let site = RoughService::start_with(options, Spec { instances: 4, ..Spec::default() });
    let machine = site.rough.machine().expect("root can make a namespace");
    let ports = vec![(PORT, site.spec.backends[0].clone())];
    let c_tor = site.rough.c_tor(&machine, ports).expect("C tor starts");
    visit_alone_and_together(&site);
    let held = |machine| -> usize {
        let guards = site.rough.guards().iter();
        guards.map(|guard| guard.circuits_from(machine).expect("the guard runs")).sum()
    };
    let has_idle_stems = || {
        last_for(30);
        let status = site.service.status();
        let links = status["links"].as_array().expect("the status lists links");
        let open: u64 = links.iter().filter_map(|link| link["circuits"].as_u64()).sum();
        held(&site.machine) as u64 == open + IDLE_STEMS
    };
    // Longer than a surplus stem stays.
    let keeps_them = || (0..5).all(|_| has_idle_stems()).then_some(());
    wait_until("twelve idle stems", 600, keeps_them).expect("surplus stems close");
    let mut control = machine.control(&c_tor).expect("C tor runs");
    let circuits = control.command("GETINFO circuit-status").expect("C tor answers").concat();
    let mut purposes = BTreeMap::<_, usize>::new();
    for purpose in circuits.split_whitespace().filter_map(|word| word.strip_prefix("PURPOSE=")) {
        *purposes.entry(purpose).or_default() += 1;
    }
    println!("the guards hold {} circuits of C tor: {purposes:?}", held(&machine));
}

#[test]
fn a_long_download_arrives_whole_at_a_round_trip_of_half_a_second() {
    let options = RoughOptions { quiet: true, ..RoughOptions::default() };
    let rough = Rough::start(options).expect("root can start a rough network");
    let machines = [(); 2].map(|()| rough.machine().expect("root can make a namespace"));
    let [root, dir] = [(); 2].map(|()| tempfile::tempdir().expect("a directory can be made"));
    let write = |name, bytes| random_file(root.path(), name, bytes).expect("it is writable");
    let (_, hash) = (write("page", 1000), write("large", 20 << 20));
    let nginx = machines[0].lab.nginx(root.path()).expect("nginx is installed");
    let backend = format!("unix:{}", nginx.socket.display());
    // A round trip enters and leaves a guard twice.
    rough.guards().iter().for_each(|guard| guard.slow(Duration::from_millis(125)));
    rough.assign_roles(&dir.path().join("state")).expect("the directory is writable");
    let spec = Spec { backends: vec![backend.clone()], ..Spec::default() };
    let mut service = Service::start_closed(&machines[0].lab, &spec, dir);
    let c_tor = rough.c_tor(&machines[1], vec![(PORT, backend)]).expect("C tor starts").hostname;
    let (_machine, clients) = rough.clients(2).expect("clients start");
    service.wait_until_ready();
    let download = |client: &Client, onion: &str| {
        let user = fresh_user();
        let page = || client.fetch(onion, PORT, "/page", &user).ok();
        wait_until("an open circuit", 180, page).expect("the service is up");
        let answer = client.fetch(onion, PORT, "/large", &user).ok()?;
        (answer.sha256() == hash).then_some(answer.elapsed)
    };
    for _ in 0..DOWNLOADS {
        let (ours, peer) = scope(|scope| {
            let peer = scope.spawn(|| download(&clients[1], &c_tor));
            (download(&clients[0], &service.onion), peer.join().expect("no panic"))
        });
        // C tor has no cap on its cells in flight, so a relay may close its circuit.
        println!("20 MiB: {:.1?}, C tor {peer:.1?}", ours.expect("the download is whole"));
    }
}
