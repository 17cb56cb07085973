//! What has to hold again once a fault is over.

use std::time::Duration;

use kit::{Client, Json as _, Lab, Process, Value, clock};
use rustbalance_lab::Far;

/// Waits until five requests in a row are served. Returns how long that took.
#[track_caller]
pub fn served_again(client: &Client, service: &Process, seconds: u64) -> Duration {
    let started = clock::now();
    service.wait_until("five requests in a row", seconds, || {
        (0..5).all(|_| client.fetch_fresh(&service.onion, 80, "/").is_ok())
    });
    clock::since(started)
}

/// Waits until the service is ready with every point. Returns how long that took.
#[track_caller]
pub fn whole_again(service: &Process) -> Duration {
    let started = clock::now();
    let is_whole = |one: &Value| one["state"] == "serving" && one["intro_points"] == 3;
    service.wait_for_main("every instance serves", 180, |main| {
        main["state"] == "ready" && main["instances"].list().iter().all(is_whole)
    });
    clock::since(started)
}

/// Blocks all relays for so many seconds. Returns the time from then until the log has told of the
/// end of the outage, all points are back, and `client` was served at its first attempt.
pub fn outage(lab: &Lab, far: &Far, service: &Process, client: &Client, seconds: u64) -> Duration {
    let lines = ["no guard is reachable", "clients are served again"];
    let [begun, ended] = lines.map(|line| service.logged(line));
    lab.relays().iter().for_each(|relay| far.block(&relay.nickname));
    kit::pause(Duration::from_secs(seconds));
    service.wait_for_logs(lines[0], begun + 1, 60);
    far.unblock_all();
    let back = clock::now();
    service.wait_for_logs(lines[1], ended + 1, 60);
    whole_again(service);
    service.serves(client);
    clock::since(back)
}

/// Waits until the service is degraded for a reason that has `word` in it.
#[track_caller]
pub fn degraded_for(service: &Process, word: &str, seconds: u64) {
    service.wait_for_main(&format!("degraded: {word}"), seconds, |main| {
        main["state"] == "degraded" && main["reason"].as_str().is_some_and(|it| it.contains(word))
    });
}
