//! A service that moves with its key: from software with higher counters to RustBalance, from C tor
//! to RustBalance, and back. Clients fetch all the time.

use kit::{
    Client, Config, Json as _, Place, Process, Signal, Value, clock, eventually, has_ended,
    send_signal,
};

use crate::common::{c_tor, good_hsdirs, new_client, small_lab, start_again, stir, stop, website};

/// Counters as the earlier RustBalance made them: the clock's seconds times three.
fn unix_times_three() -> u64 {
    let since = clock::wall().duration_since(std::time::UNIX_EPOCH);
    since.expect("the clock is set").as_secs() * 3
}

fn wait_until_good(service: &Process) {
    service.wait_until("every HSDir holds the newest", 240, || good_hsdirs(service));
}

/// Waits until every HSDir holds the newest, and asserts that a counter needs more than 32 bits.
#[track_caller]
fn assert_publishes_high_counters(service: &Process) {
    wait_until_good(service);
    let counters = service.main()["descriptors"].each("revision");
    assert!(counters.iter().any(|counter| *counter > u64::from(u32::MAX)), "{counters:?}");
}

/// A client that forgets its descriptors comes to the service.
fn fetch_anew(client: &Client, onion: &str, path: &str) {
    eventually("a client without descriptors gets an answer", 240, || {
        client.control().and_then(|mut tor| tor.new_identity()).ok()?;
        client.fetch_fresh(onion, 80, path).ok()
    });
}

#[test]
fn counters_of_the_earlier_rustbalance_are_exceeded() {
    let lab = small_lab();
    let client = new_client(&lab, "counters");
    // This service takes its place, with counters as the earlier RustBalance made them.
    let mut service = Config::new().start(&lab);
    stop(&service, 60);
    let file = service.state("revisions-main.json");
    let mut counters: Value = kit::read(&file).parse().expect("the file is JSON");
    for one in counters.as_object_mut().expect("by blinded key").values_mut() {
        one["counter"] = unix_times_three().into();
    }
    kit::write(&file, counters.to_string());
    start_again(&lab, &mut service);
    assert_publishes_high_counters(&service);
    service.kill();

    // Nothing but the key moves.
    service.place.remove("state/revisions-main.json");
    service.place.remove("state/published-main.json");
    start_again(&lab, &mut service);
    assert_publishes_high_counters(&service);
    kit::assert_has(&service.log(), &["the next descriptor gets a higher counter"]);
    fetch_anew(&client, &service.onion, "/");
}

#[test]
fn a_service_moves_from_c_tor_and_back_while_clients_fetch() {
    let lab = small_lab();
    let [client, newcomer] = ["migration", "newcomer"].map(|name| new_client(&lab, name));
    let nginx = website(&lab, &[("page", &[7; 1024])]).address;
    let tor = c_tor(&lab, nginx, "");
    tor.wait_reachable(&client, 80).expect("C tor serves");
    let _stirring = stir(&lab, &client);
    let onion = &tor.hostname;

    // C tor has published; RustBalance takes over with the same key, and then tor ends.
    let (place, key) = (Place::new(), std::fs::read(tor.hs_dir.join("hs_ed25519_secret_key")));
    place.write_private("state/main.key", key.expect("tor has made its key"));
    let service = Config::new().backends([nginx]).start_in(&lab, &place);
    assert_eq!(service.onion, *onion);
    send_signal(tor.pid, Signal::SIGTERM);
    eventually("tor ends", 60, || has_ended(tor.pid));
    wait_until_good(&service);
    fetch_anew(&newcomer, onion, "/page");
    // A client that holds tor's descriptor finds its points gone, and fetches ours.
    let returns = || client.fetch_fresh(onion, 80, "/page").ok();
    service.wait_until("the client that knew tor's points comes too", 240, returns);

    // And back: tor starts again on its own directory.
    drop(service);
    lab.restart_onion_service(&tor).expect("tor starts");
    fetch_anew(&newcomer, onion, "/page");
    eventually("the client that knew our points comes too", 240, returns);
}
