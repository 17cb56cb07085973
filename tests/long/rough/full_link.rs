//! Visitors ask for more than the service's uplink carries. `bench/run crowd` measures how many
//! pages arrive; these tests hold what the service does and says meanwhile.

use std::io::{self, Read, Write};
use std::time::{Duration, Instant};

use rustbalance_lab::client::{Stream, fresh_user};
use rustbalance_lab::open_loop::PORT;
use rustbalance_lab::rough::{PATIENCE, RoughOptions};
use rustbalance_lab::{Client, pattern, wait_until};
use rustbalance_types::clock;
use serde_json::Value;
use support::arti_client::{ArtiClient, new_user};
use support::rough::{RoughService, last_for};
use support::service::Spec;
use support::upgrading;

const UPLINK_BYTES_PER_SECOND: u32 = 150_000;
/// One visitor a second asks for this.
const PAGE_BYTES: usize = 300_000;
const VISITORS: usize = 100;
/// The visitors before this one come while the link is not yet overloaded.
const FIRST_COUNTED: usize = 60;

/// A stream whose reads fail from a time on.
struct LeavingStream(Stream, Instant);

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

/// Returns whether a new visitor gets a whole page before it leaves.
fn visit(client: &Client, onion: &str) -> bool {
    let leaves_at = clock::now() + PATIENCE;
    let stream = client.stream(onion, PORT, &fresh_user());
    stream.and_then(|open| pattern::fetch(&mut LeavingStream(open, leaves_at), PAGE_BYTES)).is_ok()
}

/// Sends one visitor a second, and returns whether each got its page.
fn send_crowd(site: &RoughService, visitors: usize) -> Vec<bool> {
    std::thread::scope(|scope| {
        let mut visits = Vec::new();
        for client in site.clients.iter().cycle().take(visitors) {
            last_for(1);
            visits.push(scope.spawn(|| visit(client, &site.service.onion)));
        }
        visits.into_iter().map(|visit| visit.join().expect("no panic")).collect()
    })
}

fn count_pages(served: &[bool]) -> usize {
    served.iter().filter(|is_whole| **is_whole).count()
}

fn circuits_started(status: &Value) -> u64 {
    let cores = status["cores"].as_array().expect("the status lists cores");
    cores.iter().filter_map(|core| core["circuits_started_total"].as_u64()).sum()
}

#[test]
fn a_full_service_finishes_pages_says_that_it_is_full_and_blames_no_relay() {
    let options = RoughOptions { delay: true, quiet: true, ..RoughOptions::default() };
    let service_lines = "pow.enabled = true\n".to_owned();
    let site = RoughService::start_with(options, Spec { service_lines, ..Spec::default() });
    site.machine.limit_uplink(UPLINK_BYTES_PER_SECOND);
    let before = site.service.status();
    let (served, full) = std::thread::scope(|scope| {
        let crowd = scope.spawn(|| send_crowd(&site, VISITORS));
        let is_full = || (site.service.status()["full_links"].as_u64() > Some(0)).then_some(());
        wait_until("a full link", 60, is_full).expect("the status says so");
        last_for(60);
        let full = site.service.status();
        (crowd.join().expect("no panic"), full)
    });
    let pages = count_pages(&served[FIRST_COUNTED..]);
    let built = circuits_started(&site.service.status()) - circuits_started(&before);
    println!("{pages} of {} pages; {built} circuits for {VISITORS}", VISITORS - FIRST_COUNTED);
    assert!(5 * pages >= VISITORS - FIRST_COUNTED, "{served:?}");
    assert!(built < 2 * VISITORS as u64, "{built} circuits");
    assert!(full["answers_abandoned_total"].as_u64() >= Some(10), "{full}");
    assert!(full["ready"] == true && full["serving"]["level"] == "up", "{full}");
    assert_eq!(full["services"][0]["pow"]["suggested_effort"], 0, "{full}");
    assert_eq!(site.relays_added(), [].into());
    assert_eq!(site.links_held(), [1, 1, 0]);
    let has_room = || (site.service.status()["full_links"] == 0).then_some(());
    wait_until("links with room", 60, has_room).expect("the crowd has left");
}

/// The simulation holds the exact share. Here about 20 pages arrive in the first span, which
/// begins once the links are overloaded, and about 15 in the second. Chance decides a few of them.
#[test]
fn an_upgrade_in_a_crowd_goes_on_finishing_pages() {
    // The uplink's queue holds less than one packet of the lab's usual size.
    let options = RoughOptions {
        delay: true,
        quiet: true,
        machine_mtu: Some(1_500),
        ..RoughOptions::default()
    };
    let site = RoughService::start_with(options, Spec::default());
    site.machine.limit_uplink(UPLINK_BYTES_PER_SECOND);
    let served = std::thread::scope(|scope| {
        let crowd = scope.spawn(|| send_crowd(&site, 200));
        last_for(130);
        upgrading::replace(&site.machine.lab, &site.service).expect("the upgrade works");
        crowd.join().expect("no panic")
    });
    let [before, after] = [80..130, 130..180].map(|span| count_pages(&served[span]));
    println!("{before} of 50 pages before the upgrade, and {after} of 50 after it");
    assert!(before >= 10 && 3 * after >= 2 * before, "{served:?}");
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
    let [mut kept, cancelled @ ..] = [(); 4].map(|()| arti.stream(onion, user).expect("it opens"));
    let downloads = std::thread::scope(|scope| {
        let clients = site.clients.iter().cycle().take(40);
        let opening =
            clients.map(|client| scope.spawn(|| client.stream(onion, PORT, &fresh_user())));
        let opened = Vec::from_iter(opening).into_iter().map(|one| one.join().expect("no panic"));
        Vec::from_iter(opened.map(|stream| stream.expect("it opens")))
    });
    site.machine.limit_uplink(60_000);
    let start = clock::now();
    let after = |seconds| start + Duration::from_secs(seconds);
    std::thread::scope(|scope| {
        for stream in downloads {
            let mut stream = LeavingStream(stream, after(110));
            scope.spawn(move || pattern::fetch(&mut stream, ENDLESS_BYTES));
        }
        // The link takes much before it has measured its new rate, and no engine can drop those
        // cells. They have left when a reply has come from behind them.
        last_for(10);
        kept.leaves_at = after(300);
        pattern::fetch(&mut kept, 100).expect("the circuit works before any cancel");
        for (mut stream, seconds) in cancelled.into_iter().zip([15, 22, 29]) {
            stream.leaves_at = clock::now() + Duration::from_secs(seconds);
            scope.spawn(move || pattern::fetch(&mut stream, ENDLESS_BYTES));
        }
        pattern::fetch(&mut kept, PAGE_BYTES).expect("the other request is answered");
    });
    assert!(site.service.status()["answers_abandoned_total"].as_u64() > Some(0));
}
