//! What has to hold again once a fault is over, and requests that go on all the while.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use rustbalance_lab::{Client, Far, Lab, wait_until};
use rustbalance_types::clock;

use crate::over::OverAtLast;
use crate::service::Service;

/// Requests on fresh circuits, one after another, and those that failed.
#[derive(Debug, Default)]
pub struct Fetched {
    /// How many there were.
    pub count: usize,
    /// When each failed one began, and why it failed.
    pub failed: Vec<(Duration, String)>,
}

impl Fetched {
    /// Fetch until `over`; each request has this long.
    pub fn until(over: &AtomicBool, client: &Client, onion: &str, patience: Duration) -> Fetched {
        let client = client.clone().with_timeout(patience);
        let (begun, mut fetched) = (clock::now(), Fetched::default());
        let (_never, pause) = std::sync::mpsc::sync_channel::<()>(1);
        while !over.load(Ordering::Relaxed) {
            let at = clock::since(begun);
            fetched.count += 1;
            if let Err(error) = client.fetch_fresh(onion, 80, "/") {
                fetched.failed.push((at, format!("{error:#}")));
                // A tor client that knows no way says so at once: such failures are not to count
                // for more than those that take their time.
                let _ = pause
                    .recv_timeout(Duration::from_secs(1).saturating_sub(clock::since(begun) - at));
            }
        }
        fetched
    }

    /// Fetch while `changes` runs; each request has a minute. Also returns what `changes` returned.
    pub fn during<T>(client: &Client, onion: &str, changes: impl FnOnce() -> T) -> (T, Fetched) {
        Fetched::during_with(client, onion, Duration::from_secs(60), changes)
    }

    /// As [`Self::during`], but each request is given up after `patience`.
    pub fn during_with<T>(
        client: &Client,
        onion: &str,
        patience: Duration,
        changes: impl FnOnce() -> T,
    ) -> (T, Fetched) {
        let over = AtomicBool::new(false);
        std::thread::scope(|scope| {
            let fetch = scope.spawn(|| Fetched::until(&over, client, onion, patience));
            let guard = OverAtLast(&over);
            let done = changes();
            drop(guard);
            (done, fetch.join().expect("the client does not panic"))
        })
    }

    /// Returns how many requests failed, less one that C tor's client gave up by itself. `given_up`
    /// is how often the client's log has [`GIVEN_UP`](crate::upgrading::GIVEN_UP) for that time.
    pub fn unexcused(&self, given_up: usize) -> usize {
        let by_client = self.failed.iter().filter(|(_, why)| why.contains("SOCKS error 1")).count();
        self.failed.len() - by_client.min(given_up).min(1)
    }
}

/// Wait until five requests in a row are served; how long that took.
pub fn served_again(client: &Client, service: &Service, seconds: u64) -> Duration {
    let (started, mut in_a_row) = (clock::now(), 0);
    wait_until("five requests in a row", seconds, || {
        in_a_row = match client.fetch_fresh(&service.onion, 80, "/") {
            Ok(_) => in_a_row + 1,
            Err(_) => 0,
        };
        (in_a_row == 5).then_some(())
    })
    .unwrap_or_else(|error| panic!("{error}\n{}", service.log()));
    clock::since(started)
}

/// Wait until the service is ready with every point; how long that took.
pub fn whole_again(service: &Service) -> Duration {
    let started = clock::now();
    wait_until("every instance serves", 180, || {
        let main = service.try_status()?["services"][0].clone();
        let instances = main["instances"].as_array()?.clone();
        let whole = |one: &serde_json::Value| one["state"] == "serving" && one["intro_points"] == 3;
        (main["state"] == "ready" && instances.iter().all(whole)).then_some(())
    })
    .unwrap_or_else(|error| panic!("{error}: {:#}\n{}", service.status(), service.log()));
    clock::since(started)
}

/// Block all relays for so many seconds. Returns the time from then until the log has told of the
/// end of the outage, all points are back, and `client` was served at its first attempt.
pub fn outage(lab: &Lab, far: &Far, service: &Service, client: &Client, seconds: u64) -> Duration {
    let logged = |line: &str| service.log().matches(line).count();
    let lines = ["no guard is reachable", "clients are served again"];
    let [begun, ended] = lines.map(logged);
    lab.relays().iter().for_each(|relay| far.block(&relay.nickname));
    let end = clock::now() + Duration::from_secs(seconds);
    let is_over = || (clock::now() >= end && logged(lines[0]) > begun).then_some(());
    wait_until("the outage is logged", seconds + 60, is_over)
        .unwrap_or_else(|error| panic!("{error}\n{}", service.log()));
    far.unblock_all();
    let back = clock::now();
    wait_until("its end is logged", 60, || (logged(lines[1]) > ended).then_some(()))
        .unwrap_or_else(|error| panic!("{error}\n{}", service.log()));
    whole_again(service);
    client
        .fetch_fresh(&service.onion, 80, "/")
        .unwrap_or_else(|error| panic!("{error:#}\n{}", service.log()));
    clock::since(back)
}

/// Wait until the service is degraded for a reason that has `word` in it.
pub fn degraded_for(service: &Service, word: &str, seconds: u64) {
    wait_until(&format!("degraded: {word}"), seconds, || {
        let main = service.try_status()?["services"][0].clone();
        let says = main["reason"].as_str()?.contains(word);
        (main["state"] == "degraded" && says).then_some(())
    })
    .unwrap_or_else(|error| panic!("{error}: {:#}\n{}", service.status(), service.log()));
}
