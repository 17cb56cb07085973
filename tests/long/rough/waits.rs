//! What a visitor waits for: a first page in a burst after a quiet time, and a long download. The
//! tests print the times, and no time decides them.

use std::time::Duration;

use kit::{Client, Config, Json as _, Request, clock, eventually, fetch_page, fresh_user, pause};
use rustbalance_lab::rough::RoughOptions;
use support::rough::{RoughService, delayed, launch, machine, network};

use crate::common::{at_once, random_bytes, secs, website};

const VISITORS: usize = 12;
const DOWNLOADS: usize = 3;
const IDLE_STEMS: u64 = 12;

/// Prints the time of a first page for lone visitors, and for all at once.
fn visit_alone_and_together(site: &RoughService) {
    // Each visitor has a tor of its own, so that none waits for another's circuits.
    let (_machine, clients) = site.rough.clients(VISITORS).expect("clients start");
    let service = &site.service;
    for client in &clients {
        service.wait_until("a first page", 120, || fetch_page(client, &service.onion).ok());
    }
    let time = |client: &Client| {
        let visit = Request::timed(clock::now(), || fetch_page(client, &service.onion));
        service.expect(visit.result.as_ref());
        visit.time()
    };
    let before = kit::median(clients.iter().map(time));
    pause(secs(20));
    let together = kit::median(at_once(&clients, time));
    let after = kit::median(clients.iter().map(time));
    println!("first page: alone {before:.2?}, twelve at once {together:.2?}, alone {after:.2?}");
}

#[test]
fn twelve_stems_are_ready_for_a_burst_however_many_cores_there_are() {
    let site = RoughService::start_with(delayed(), Config::new().instances(4));
    visit_alone_and_together(&site);
    let has_idle_stems = |_| {
        pause(secs(30));
        let links = site.service.status()["links"].take();
        let open: u64 = links.list().iter().filter_map(|link| link["circuits"].as_u64()).sum();
        let held = site.rough.guards().iter().map(|guard| guard.circuits_from(&site.machine));
        held.map(|held| held.expect("the guard runs") as u64).sum::<u64>() == open + IDLE_STEMS
    };
    // Longer than a surplus stem stays.
    site.service.wait_until("twelve idle stems", 600, || (0..5).all(has_idle_stems));
}

#[test]
fn a_long_download_arrives_whole_at_a_round_trip_of_half_a_second() {
    let rough = network(RoughOptions::default());
    let machines = [(); 2].map(|()| machine(&rough));
    let large = random_bytes(20 << 20);
    let nginx = website(&machines[0].lab, &[("page", &[7; 1000]), ("large", &large)]);
    let backend = format!("unix:{}", nginx.socket.display());
    // A round trip enters and leaves a guard twice.
    rough.guards().iter().for_each(|guard| guard.slow(Duration::from_millis(125)));
    let mut service = launch(&rough, &machines[0], &Config::new().backends([&backend]));
    let c_tor = rough.c_tor(&machines[1], vec![(80, backend)]).expect("C tor starts").hostname;
    let (_machine, clients) = rough.clients(2).expect("clients start");
    service.wait_until_ready();
    for _ in 0..DOWNLOADS {
        let times = at_once(clients.iter().zip([&service.onion, &c_tor]), |(client, onion)| {
            let user = fresh_user();
            eventually("an open circuit", 180, || client.fetch(onion, 80, "/page", &user).ok());
            let answer = client.fetch(onion, 80, "/large", &user).ok()?;
            (answer.body == large).then_some(answer.elapsed)
        });
        // C tor has no cap on its cells in flight, so a relay may close its circuit.
        let ours = times[0].expect("the download is whole");
        println!("20 MiB: {ours:.1?}, C tor {:.1?}", times[1]);
    }
}
