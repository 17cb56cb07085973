//! A client that only wants to keep others from being served: circuits without a stream, and
//! rendezvous points that do not answer.

use std::io::{BufReader, Read, Write as _};
use std::net::TcpStream;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use kit::{Json as _, Process, Value, fresh_user, reaches};
use support::introducer::{Introducer, Meeting};

use crate::scene::{Steps as _, client, client_within, echoing, lab, start};

/// Set by the test, to end [`write_numbers`].
static IS_OVER: AtomicBool = AtomicBool::new(false);
/// How many numbers [`write_numbers`] has written.
static WRITTEN: AtomicU64 = AtomicU64::new(0);

/// A download that goes on for as long as it has to, and leaves the processor to others.
fn write_numbers(mut stream: TcpStream) {
    for first in (0_u64..).step_by(1024) {
        let block = Vec::from_iter((first..first + 1024).flat_map(u64::to_le_bytes));
        if IS_OVER.load(Ordering::Relaxed) || stream.write_all(&block).is_err() {
            return;
        }
        WRITTEN.store(first + 1024, Ordering::Relaxed);
        kit::pause(Duration::from_millis(10));
    }
}

/// Reads such numbers to their end, and returns how many came. All have to be in order.
fn read_numbers(stream: impl Read) -> u64 {
    let (mut stream, mut expected, mut number) = (BufReader::new(stream), 0, [0; 8]);
    while stream.read_exact(&mut number).is_ok() {
        assert_eq!(u64::from_le_bytes(number), expected);
        expected += 1;
    }
    expected
}

fn memory(service: &Process, count: &str) -> u64 {
    service.status()["memory"][count].number()
}

#[test]
fn silent_circuits_neither_shut_the_door_nor_touch_a_download() {
    let config = echoing().instances(1).add_port(9, kit::backend(write_numbers));
    // So that the budget is above the least one, whatever a circuit costs.
    let config = config.fault("memory:40000000");
    let unbounded = start(&config);
    assert!(reaches(client(), &unbounded.onion), "{}", unbounded.report());
    let circuit_bytes = if unbounded.status()["circuits"] == "native" { 4_000 } else { 100_000 };
    // Room for 60 silent circuits until memory is short, and for more until the service would
    // refuse new clients.
    let max = (memory(&unbounded, "held_bytes") + 60 * circuit_bytes) / 75 * 100;
    drop(unbounded);
    let service = start(&config.set("memory_max", format!("{max} B")));
    let download = service.expect(service.open_as(&fresh_user(), 9));
    let reader = std::thread::spawn(move || read_numbers(download));

    // There is room for those of the last ten seconds, which may not be closed yet.
    let pace = Duration::from_millis(500);
    let flood = Introducer::start(lab(), client(), &service.onion, Meeting::Silent, pace);
    service.wait_until("far more silent circuits came than there is memory for", 300, || {
        assert_eq!(memory(&service, "refused_total"), 0, "{}", service.report());
        flood.sent() >= 300 && memory(&service, "circuits_closed_unused_total") >= 100
    });
    assert!((0..5).all(|_| reaches(client(), &service.onion)), "{}", service.report());
    drop(flood);
    IS_OVER.store(true, Ordering::Relaxed);
    let read = reader.join().expect("every number is the one after the last");
    assert_eq!(read, WRITTEN.load(Ordering::Relaxed), "{}", service.report());
    for count in ["refused_total", "circuits_closed_bytes_total"] {
        assert_eq!(memory(&service, count), 0, "{}", service.report());
    }
}

#[test]
fn rendezvous_points_that_do_not_answer_leave_places_to_honest_clients() {
    const PLACES: u64 = 32;
    let service = start(&echoing().instances(1).fault(format!("slots:{PLACES}")));
    let pace = Duration::from_millis(1500);
    let _flood = Introducer::start(lab(), client(), &service.onion, Meeting::Nowhere, pace);
    let is_full = |main: &Value| main["instances"][0]["rendezvous_building"] == PLACES;
    service.wait_for_main("every place is taken, and more have come since", 120, |main| {
        is_full(main) && main["instances"].sum("introductions_total") >= 2 * PLACES
    });
    for _ in 0..5 {
        service.wait_for_main("every place is taken", 60, is_full);
        assert!(reaches(&client_within(20), &service.onion), "{}", service.report());
    }
    assert!(service.total("rendezvous_given_up_total") > 0, "{}", service.report());
}
