//! The second hops stall while downloads have large windows, so all cells in flight end up in the
//! queues of the guards.

use std::io::{Read as _, Write as _};
use std::os::unix::net::UnixListener;

use kit::{Config, Json as _, Place, fresh_user, pause};
use rustbalance_lab::rough::RoughOptions;
use support::rough::RoughService;

use crate::common::secs;

/// Five full queues at one guard make it refuse our address.
const DOWNLOADS: usize = 12;
const BYTES: usize = 1_500_000;

/// Returns the downloads that arrive whole, the circuits that the guards close for a full queue,
/// and whether a guard marks the address. Each window begins as large as that of a fast, far
/// download grows, so the machine need not carry such downloads. `more` are further parameters. On
/// each circuit, the backend ends `short_streams` further streams while the window is full.
fn stall(more: &str, short_streams: usize) -> (usize, u64, bool) {
    let place = Place::new();
    let backend = UnixListener::bind(place.path("backend")).expect("the directory is writable");
    let config = Config::new()
        .add_port(81, format!("unix:{}", place.name("backend")))
        .with(format!("[arti.override_net_params]\ncc_cwnd_init = 1700\n{more}"));
    let site = RoughService::start_with(RoughOptions::default(), config);
    let open = |user: &String| {
        let stream = site.clients[0].stream(&site.service.onion, 81, user);
        (stream.expect("the service serves"), backend.accept().expect("the stream arrives").0)
    };
    let users = Vec::from_iter((0..DOWNLOADS).map(|_| fresh_user()));
    let streams = Vec::from_iter(users.iter().map(open));
    let short_users = users.iter().flat_map(|user| std::iter::repeat_n(user, short_streams));
    let (_short_clients, short_backends): (Vec<_>, Vec<_>) = short_users.map(open).unzip();
    let second = site.rough.vanguards(2);
    second.iter().for_each(|relay| relay.freeze().expect("the relay runs"));
    let whole = std::thread::scope(|scope| {
        let downloads = Vec::from_iter(streams.into_iter().map(|(mut client, mut backend)| {
            scope.spawn(move || backend.write_all(&vec![7; BYTES]));
            scope.spawn(move || client.read_exact(&mut vec![0; BYTES]).is_ok())
        }));
        pause(secs(1));
        drop(short_backends);
        pause(secs(2));
        second.iter().for_each(|relay| relay.thaw().expect("the relay runs"));
        let results = downloads.into_iter().map(|download| download.join().expect("none panics"));
        results.filter(|is_whole| *is_whole).count()
    });
    let closed = &site.service.status()["network"]["circuits_closed_total"]["resource_limit"];
    assert_eq!(site.relays_added(), [].into());
    (whole, closed.number(), !site.marked_by().is_empty())
}

#[test]
fn a_stall_behind_the_guards_closes_no_download_and_marks_no_address() {
    assert_eq!(stall("", 0), (DOWNLOADS, 0, false));
}

#[test]
fn a_hundred_streams_that_end_on_each_stalled_circuit_close_no_download() {
    assert_eq!(stall("", 100), (DOWNLOADS, 0, false));
}

#[test]
fn without_the_cap_the_same_stall_closes_downloads_which_the_status_counts() {
    let (whole, closed, is_marked) = stall("cc_cwnd_max = 5000", 0);
    println!("{whole} downloads are whole, {closed} closed; marked: {is_marked}");
    assert!(closed >= 5 && whole + closed as usize == DOWNLOADS, "{whole}, {closed}");
}
