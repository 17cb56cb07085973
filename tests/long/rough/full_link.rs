//! Twice as many visitors come as the service's uplink carries. `bench/run crowd` measures how many
//! pages arrive; this test holds what the service does and says meanwhile.

use std::io::{self, Read, Write};
use std::time::Instant;

use rustbalance_lab::client::{Stream, fresh_user};
use rustbalance_lab::open_loop::PORT;
use rustbalance_lab::rough::{PATIENCE, RoughOptions};
use rustbalance_lab::{Client, pattern, wait_until};
use rustbalance_types::clock;
use serde_json::Value;
use support::rough::{RoughService, last_for};
use support::service::Spec;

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
    let onion = &site.service.onion;
    let (served, full) = std::thread::scope(|scope| {
        let crowd = scope.spawn(|| {
            let start = |client| {
                last_for(1);
                scope.spawn(move || visit(client, onion))
            };
            let visits = Vec::from_iter(site.clients.iter().cycle().take(VISITORS).map(start));
            Vec::from_iter(visits.into_iter().map(|visit| visit.join().expect("no panic")))
        });
        let is_full = || (site.service.status()["full_links"].as_u64() > Some(0)).then_some(());
        wait_until("a full link", 60, is_full).expect("the status says so");
        last_for(60);
        let full = site.service.status();
        (crowd.join().expect("no panic"), full)
    });
    let pages = served[FIRST_COUNTED..].iter().filter(|is_whole| **is_whole).count();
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
