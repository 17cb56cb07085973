//! Frames and tickets with random changes: reading any of them ends, and does no harm. Strangers
//! send frames, and operators paste tickets. Runs on the stable toolchain, for a moment in every
//! run of the tests, or for `RUSTBALANCE_FUZZ_SECONDS`.

use std::time::{Duration, Instant, SystemTime};

use futures::FutureExt as _;
use futures::io::Cursor;
use rand::rngs::SmallRng;
use rand::{RngExt as _, SeedableRng as _};

use super::command::{Command, Name32, Written};
use super::link::tests::identity;
use super::link::{Route, frame, read_frame};
use super::member::STRANGERS_BYTES_MAX;
use super::protocol::{Arrival, Report, Request, Served};
use super::services::Configured;
use super::ticket::{Door, Grant, Ticket};

/// Change some bytes, or cut or repeat a part.
fn mutate(bytes: &mut Vec<u8>, random: &mut SmallRng) {
    for _ in 0..random.random_range(1..5) {
        let at = random.random_range(0..=bytes.len());
        let to = random.random_range(at..=bytes.len());
        match random.random_range(0..6) {
            0 => bytes.truncate(at),
            1 => drop(bytes.drain(at..to)),
            2 => {
                let part = bytes[at..to].to_vec();
                bytes.splice(at..at, part);
            }
            3 => bytes.insert(at, random.random()),
            // What means something in JSON.
            4 => bytes.insert(at, b"[]{}\",:-9e\\"[random.random_range(0..11)]),
            _ if at < bytes.len() => bytes[at] ^= 1 << random.random_range(0..8),
            _ => {}
        }
    }
}

/// A ticket's text, and what is made of it.
fn ticket() -> (String, Vec<Vec<u8>>) {
    let signer = identity(1);
    let doors = vec![Door { machine: signer.public(), addresses: vec!["192.0.2.1:7".to_owned()] }];
    let whose = ([7; 16], signer.public());
    let (grant, lifetime) = ((Grant::Master, Some(Name32([9; 32]))), Duration::from_secs(60));
    let ticket = Ticket::new(whose, lifetime, grant, (doors, 0), SystemTime::now());
    let text = ticket.expect("it names one").sign(&signer).expect("it can sign");
    let services = vec![Configured { name: "main".to_owned(), ..Configured::default() }];
    let name = "node-b".to_owned();
    let arrival =
        Arrival { ticket: Some(text.clone()), name, addresses: Vec::new(), weight: 1, services };
    let served = Served {
        onion: "a.onion".to_owned(),
        instances: 1,
        percent: 100,
        congestion_control: true,
        usual_introductions: 4,
        lacks_points: true,
        pow_effort: Some(8),
        accepted: Some(7),
        points: vec!["point".to_owned()],
    };
    let written = Written::new(&Command::Remove { member: 7 }).expect("it is JSON");
    let requests = [
        Request::Join(arrival),
        Request::Report {
            report: Report::default(),
            last: 4,
            clock_ms: 5,
            clients: 6,
            traffic: None,
        },
        Request::Serves(vec![served]),
        Request::Propose(written),
        Request::Meet,
    ];
    let route = Route { cluster: [7; 16], from: 0, to: 3 };
    (text, requests.iter().map(|request| frame(route, request).expect("it is short")).collect())
}

/// Whether these bytes are a frame.
fn is_frame(bytes: &[u8]) -> bool {
    let mut stream = Cursor::new(bytes);
    let read = read_frame::<Request>(&mut stream, STRANGERS_BYTES_MAX).now_or_never();
    let Ok((route, request)) = read.expect("all bytes are there") else { return false };
    // Written again, it can be read again.
    let again = frame(route, &request).expect("it is as long");
    let read = read_frame::<Request>(&mut Cursor::new(again), u32::MAX).now_or_never();
    read.is_some_and(|read| read.is_ok_and(|(other, _)| other == route))
}

#[test]
fn frames_and_tickets_that_are_changed_at_random_do_no_harm() {
    let seconds = std::env::var("RUSTBALANCE_FUZZ_SECONDS").ok().and_then(|text| text.parse().ok());
    let span = Duration::from_secs_f64(seconds.unwrap_or(0.3));
    let seed = if seconds.is_some() { rand::rng().random() } else { 1 };
    let mut random = SmallRng::seed_from_u64(seed);
    let (ticket, frames) = ticket();
    assert!(frames.iter().all(|frame| is_frame(frame)) && Ticket::read(&ticket).is_ok());
    let (begun, mut tried, mut good) = (Instant::now(), 0_u32, 0_u32);
    while tried <= 100 || good == 0 || begun.elapsed() < span {
        let mut bytes = frames[random.random_range(0..frames.len())].clone();
        mutate(&mut bytes, &mut random);
        let mut text = ticket.clone().into_bytes();
        mutate(&mut text, &mut random);
        let text = String::from_utf8_lossy(&text).into_owned();
        let checked = std::panic::catch_unwind(|| {
            assert!(
                Ticket::unwrapped(&text) == ticket || Ticket::read(&text).is_err(),
                "it is not as it was"
            );
            is_frame(&bytes)
        });
        let is_good = checked.unwrap_or_else(|_| panic!("seed {seed}: {text:?} {bytes:02x?}"));
        (tried, good) = (tried + 1, good + u32::from(is_good));
    }
    assert!(good < tried, "{good} of {tried} were frames");
}
