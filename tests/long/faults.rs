//! Faults that last: a process that was stopped for a minute and a half, a core that dies again and
//! again, a clock that is set while the service runs, a disk that fills up. After each, the service
//! recovers without a restart.

use kit::{
    Client, Config, Json as _, Lab, LabOptions, Place, Process, Signal, SmallDisk, Value, Visitors,
    clock, json, pause,
};
use support::recovery::{degraded_for, served_again, whole_again};

use crate::common::{arti_state, forget, launch_again, new_client, secs, small_lab, stop};

const DEBUG: &str = "log.level = 'warn,rustbalance=debug'";

/// The wall clock of a process, which can be set while that runs.
struct WallClock(Place);

impl WallClock {
    fn new() -> WallClock {
        let clock = WallClock(Place::new());
        clock.set("+0");
        clock
    }

    /// Returns a configuration whose process has this clock.
    fn config(&self) -> Config {
        Config::new()
            .env("LD_PRELOAD", "/usr/$LIB/faketime/libfaketime.so.1")
            .env("FAKETIME_TIMESTAMP_FILE", self.0.name("clock"))
            .env("FAKETIME_CACHE_DURATION", 1)
            .env("FAKETIME_DONT_FAKE_MONOTONIC", 1)
            .env("FAKETIME_DISABLE_SHM", 1)
    }

    /// Writes what libfaketime reads, at once.
    fn set(&self, offset: &str) {
        let renamed = std::fs::rename(self.0.write("new", offset), self.0.path("clock"));
        renamed.expect("both names are in one directory");
    }
}

fn lab() -> (Lab, Client) {
    let lab = small_lab();
    let client = new_client(&lab, "faults");
    (lab, client)
}

#[test]
fn a_process_that_stood_still_serves_again() {
    let (lab, client) = lab();
    let service = Config::new().start(&lab);
    service.signal(Signal::SIGSTOP);
    let visitors =
        Visitors::with_backoff(&client.clone().with_timeout(secs(10)), &service.onion, 1);
    pause(secs(90));
    assert!(visitors.finish().times().is_empty(), "it stands still");
    service.signal(Signal::SIGCONT);
    println!("after 90 s of SIGSTOP: served within {:.1?}", served_again(&client, &service, 120));
    whole_again(&service);
}

#[test]
fn a_core_that_dies_again_and_again_is_started_again_and_again() {
    // The wait before each restart is longer than the last one: some five minutes in all.
    const DEATHS: usize = 8;
    let (lab, client) = lab();
    let service = Config::new().fault("core-dying:1:20").start(&lab);
    let (mut fetched, mut failed) = (0_u32, 0_u32);
    service.wait_until("the last death", 600, || {
        fetched += 1;
        failed += u32::from(client.fetch_fresh(&service.onion, 80, "/").is_err());
        service.logged("the core died") >= DEATHS
    });
    let took = served_again(&client, &service, 150);
    println!("{DEATHS} deaths: {failed} of {fetched} lost; served again within {took:.1?}");
    assert!(failed * 2 < fetched, "{failed} of {fetched} failed\n{}", service.log());
    whole_again(&service);
}

#[test]
fn a_clock_that_jumps_both_ways_is_survived_without_a_restart() {
    let (lab, client) = lab();
    let wall = WallClock::new();
    let service = wall.config().with(DEBUG).start(&lab);
    service.serves(&client);
    for (jump, is_fast) in [("+2h", true), ("-2h", false), ("+10m", true)] {
        let visitors =
            Visitors::with_backoff(&client.clone().with_timeout(secs(30)), &service.onion, 1);
        wall.set(jump);
        if is_fast {
            // The consensus has expired by this clock, and not by the guard's.
            degraded_for(&service, "fast", 60);
        } else {
            service.wait_for_log("s slow; set it", 60);
            assert_eq!(service.main()["state"], "ready", "{}", service.report());
        }
        pause(secs(30));
        let visits = visitors.finish();
        wall.set("+0");
        println!("{jump}: ready {:?} after the correction; {visits}", whole_again(&service));
        assert!(visits.lost() * 4 < visits.len(), "{}", service.log());
        served_again(&client, &service, 60);
    }
}

/// With these errors the consensus is from the future, or still usable while the relays'
/// certificates have expired, or older than any guard; or arti tolerates the error.
#[test]
fn a_wrong_clock_changes_no_guard_or_vanguard_and_its_correction_takes_under_a_minute() {
    const WRONG_SECONDS: u64 = 20;
    // No newer consensus comes to the rescue in an hourly lab.
    let lab = Lab::shared_or(LabOptions::hourly()).expect("a lab can be had");
    let client = new_client(&lab, "wrong-clock");
    let wall = WallClock::new();
    let mut service = wall.config().with("drain_s = 2").start(&lab);
    served_again(&client, &service, 60);
    let before = stop_and_read_relays(&service);
    assert_eq!(before[0].list().len(), 2, "{before:#}");
    for error in ["-3d", "+60h", "+400d", "-400d", "+5h"] {
        wall.set(error);
        launch_again(&lab, &mut service);
        for moment in ["at the start", "while it runs"] {
            wall.set(error);
            let corrected = pause(secs(WRONG_SECONDS));
            wall.set("+0");
            service.wait_until_ready();
            service.wait_for(&format!("{error} {moment}: a true status"), 60, |status| {
                let is_right = status["clock_skew_ms"].as_i64().is_some_and(|ms| ms.abs() < 10_000);
                is_right && status["services"][0]["state"] == "ready"
            });
            forget(&client);
            served_again(&client, &service, 60);
            let took = clock::since(corrected);
            println!("{error} {moment}: served {took:.1?} after the correction");
            assert!(took.as_secs() < 60, "{error} {moment}\n{}", service.log());
        }
        assert_eq!(stop_and_read_relays(&service), before, "{error}\n{}", service.log());
    }
}

/// Stops the service. Returns its confirmed guards, its sample with the dates, and its vanguards.
fn stop_and_read_relays(service: &Process) -> Value {
    stop(service, 30);
    let read = |name| arti_state(service, name).expect("arti writes the file");
    let guards = &read("guards.json")["default"];
    let sample = guards["guards"].list().iter();
    let dates = sample.map(|guard| [&guard["id"], &guard["added_at"], &guard["confirmed_at"]]);
    json!([guards["confirmed"], Vec::from_iter(dates), read("vanguards.json")])
}

#[test]
fn a_full_disk_stops_publishing_and_nothing_else() {
    let (lab, client) = lab();
    let disk = SmallDisk::mount(48);
    let service = Config::new().fault("core-died:1:20").start_in(&lab, &Place::below(disk.path()));
    let filling = disk.fill();
    // A core dies and comes back with new points, which cannot be published: no counter is used
    // that is not on disk.
    degraded_for(&service, "revision counters", 90);
    let failed = (0..10).filter(|_| client.fetch_fresh(&service.onion, 80, "/").is_err()).count();
    println!("on a full disk: {failed} of 10 requests lost");
    assert!(failed <= 2, "the points of the other core are published\n{}", service.log());
    std::fs::remove_file(filling).expect("the file exists");
    println!("with room again: whole within {:?}", whole_again(&service));
    served_again(&client, &service, 60);
}

#[test]
fn with_a_full_disk_the_next_time_period_is_published_as_well() {
    let (lab, client) = lab();
    let disk = SmallDisk::mount(48);
    let service = Config::new().with(DEBUG).start_in(&lab, &Place::below(disk.path()));
    let newest = || {
        let all = service.main()["descriptors"].take();
        let whole = all.list().iter().filter(|one| one["hsdirs_ok"] == one["hsdirs_total"]);
        whole.map(|one| one["period"].number()).max()
    };
    let filling = disk.fill();
    // Consensuses are valid for a minute here, and a period has 8.
    service.wait_for_log("kept in memory", 300);
    let before = service.wait_until("every HSDir has a descriptor", 120, newest);
    service.wait_until("the next period's descriptor", 600, || newest() > Some(before));
    forget(&client);
    served_again(&client, &service, 60);

    // With room again, what the next process begins with is kept up to date.
    let on_disk = "the Tor directory is on the disk again";
    assert!(!service.log().contains(on_disk), "{}", service.log());
    std::fs::remove_file(filling).expect("the file exists");
    service.wait_for_log(on_disk, 200);
    served_again(&client, &service, 60);
}
