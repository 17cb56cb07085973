//! Visitors ask for more than the service's uplink carries. `bench/run crowd` measures how many
//! pages arrive; these tests hold what the service does and says meanwhile.

use std::io::{self, Read, Write};
use std::ops::Range;
use std::time::Instant;

use kit::{Config, Json as _, Request, Tally, Visitors, clock, eventually, fresh_user, pause};
use rustbalance_lab::client::Stream;
use rustbalance_lab::pattern;
use rustbalance_lab::rough::{PATIENCE, RoughOptions};
use support::arti_client::{ArtiClient, new_user};
use support::rough::{RoughService, delayed};

use crate::common::{at_once, secs};

const UPLINK_BYTES_PER_SECOND: u32 = 150_000;
/// One visitor a second asks for this.
const PAGE_BYTES: usize = 300_000;
const VISITORS: usize = 100;
/// The visitors before this one come while the link is not yet overloaded.
const FIRST_COUNTED: usize = 60;

/// A stream whose reads fail from a time on.
pub(super) struct LeavingStream(pub Stream, pub Instant);

impl Read for LeavingStream {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        self.0.set_timeout(self.1.saturating_duration_since(clock::now()))?;
        self.0.read(buffer)
    }
}

impl Write for LeavingStream {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.0.flush()
    }
}

/// Sends at least so many visitors, one a second. Each leaves when its patience ends.
fn send_crowd(site: &RoughService, count: usize) -> Tally {
    let (clients, onion) = (site.clients.clone(), site.service.onion.clone());
    pause(secs(1));
    let crowd = Visitors::every(secs(1), move |number, due| {
        Request::timed(due, || {
            let stream = clients[number % clients.len()].stream(&onion, 80, &fresh_user())?;
            pattern::fetch(&mut LeavingStream(stream, due + PATIENCE), PAGE_BYTES).map(drop)
        })
    });
    eventually("the crowd has come", 2 * count as u64, || crowd.offered() >= count);
    crowd.finish()
}

fn count_pages(crowd: &Tally, visitors: Range<usize>) -> usize {
    crowd[visitors].iter().filter(|visit| visit.result.is_ok()).count()
}

#[test]
fn a_full_service_finishes_pages_says_that_it_is_full_and_blames_no_relay() {
    let site = RoughService::start_with(delayed(), Config::new().service("pow.enabled = true"));
    let service = &site.service;
    site.machine.limit_uplink(UPLINK_BYTES_PER_SECOND);
    let circuits_started = || -> u64 {
        let cores = service.status()["cores"].take();
        cores.list().iter().filter_map(|core| core["circuits_started_total"].as_u64()).sum()
    };
    let before = circuits_started();
    let (crowd, full) = std::thread::scope(|scope| {
        let crowd = scope.spawn(|| send_crowd(&site, VISITORS));
        service.wait_for("a full link", 60, |status| status["full_links"].as_u64() > Some(0));
        pause(secs(60));
        let full = service.status();
        (crowd.join().expect("no panic"), full)
    });
    let pages = count_pages(&crowd, FIRST_COUNTED..VISITORS);
    let built = circuits_started() - before;
    println!("{pages} of {} pages; {built} circuits for {VISITORS}", VISITORS - FIRST_COUNTED);
    assert!(5 * pages >= VISITORS - FIRST_COUNTED, "{crowd}");
    assert!(built < 2 * VISITORS as u64, "{built} circuits");
    assert!(full["answers_abandoned_total"].as_u64() >= Some(10), "{full}");
    assert!(full["ready"] == true && full["serving"]["level"] == "up", "{full}");
    assert_eq!(full["services"][0]["pow"]["suggested_effort"], 0, "{full}");
    assert_eq!(site.relays_added(), [].into());
    assert_eq!(site.links_held(), [1, 1, 0]);
    service.wait_for("links with room", 60, |status| status["full_links"] == 0);
}

/// The simulation holds the exact share. Here about 20 pages arrive in the first span, which
/// begins once the links are overloaded, and about 15 in the second. Chance decides a few of them.
#[test]
fn an_upgrade_in_a_crowd_goes_on_finishing_pages() {
    // The uplink's queue holds less than one packet of the lab's usual size.
    let options = RoughOptions { machine_mtu: Some(1_500), ..delayed() };
    let site = RoughService::start_with(options, Config::new());
    site.machine.limit_uplink(UPLINK_BYTES_PER_SECOND);
    let crowd = std::thread::scope(|scope| {
        let crowd = scope.spawn(|| send_crowd(&site, 200));
        pause(secs(130));
        site.service.expect(site.service.try_replace());
        crowd.join().expect("no panic")
    });
    let [before, after] = [80..130, 130..180].map(|span| count_pages(&crowd, span));
    println!("{before} of 50 pages before the upgrade, and {after} of 50 after it");
    assert!(before >= 10 && 3 * after >= 2 * before, "{crowd}");
}

/// Forty downloads leave arti's circuit so little of the link that its queue lasts half a minute.
#[test]
fn an_arti_client_that_cancels_requests_keeps_its_circuit() {
    const ENDLESS_BYTES: usize = 1 << 30;
    // As a client that has learned its timeout on the public network.
    const TIMEOUT: &str = "[arti.override_net_params]\ncbtdisabled = 1\ncbtinitialtimeout = 2500";
    let site = RoughService::start();
    let onion = &site.service.onion;
    let machine = &site.clients_machine;
    let arti = machine.within(|| Ok(ArtiClient::start_with(&machine.lab, TIMEOUT)));
    let arti = arti.expect("the machine is there");
    let user = new_user();
    let [mut kept, cancelled @ ..] =
        [(); 4].map(|()| arti.stream(onion, user).expect("a stream opens"));
    let downloads = at_once(site.clients.iter().cycle().take(40), |client| {
        client.stream(onion, 80, &fresh_user()).expect("the stream opens")
    });
    site.machine.limit_uplink(60_000);
    let start = clock::now();
    let after = |seconds| start + secs(seconds);
    std::thread::scope(|scope| {
        for stream in downloads {
            let mut stream = LeavingStream(stream, after(110));
            scope.spawn(move || pattern::fetch(&mut stream, ENDLESS_BYTES));
        }
        // The link takes much before it has measured its new rate, and no engine can drop those
        // cells. They have left when a reply has come from behind them.
        pause(secs(10));
        kept.leaves_at = after(300);
        pattern::fetch(&mut kept, 100).expect("the circuit works before any cancel");
        for (mut stream, seconds) in cancelled.into_iter().zip([15, 22, 29]) {
            stream.leaves_at = clock::now() + secs(seconds);
            scope.spawn(move || pattern::fetch(&mut stream, ENDLESS_BYTES));
        }
        pattern::fetch(&mut kept, PAGE_BYTES).expect("the other request is answered");
    });
    assert!(site.service.status()["answers_abandoned_total"].as_u64() > Some(0));
}
