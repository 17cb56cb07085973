//! Faults that last: a process that was stopped for a minute and a half, a core that dies again and
//! again, a clock that is set while the service runs, a disk that fills up. After each, the service
//! recovers without a restart.

use std::path::Path;
use std::time::Duration;

use nix::sys::signal::Signal;
use rustbalance_lab::{Client, Lab, LabOptions, Size, wait_until};
use rustbalance_types::clock;
use serde_json::Value;
use support::disk::SmallDisk;
use support::recovery::{Fetched, degraded_for, served_again, whole_again};
use support::rough::last_for;
use support::service::{Service, Spec, state_dir};

/// A lab and a client of this test's own.
fn lab(name: &str) -> (Lab, Client) {
    let lab = Lab::shared(Size::Small).expect("a lab can be had");
    let client = lab.client(name).expect("a client starts");
    (lab, client)
}

#[test]
fn a_process_that_stood_still_serves_again() {
    let (lab, client) = lab("stopped");
    let service = Service::start(&lab, &Spec::default());
    service.signal(Signal::SIGSTOP);
    let stopped = clock::now();
    // Clients get no answer meanwhile.
    while clock::since(stopped) < Duration::from_secs(90) {
        let impatient = client.clone().with_timeout(Duration::from_secs(10));
        assert!(impatient.fetch_fresh(&service.onion, 80, "/").is_err(), "it stands still");
    }
    service.signal(Signal::SIGCONT);
    let took = served_again(&client, &service, 120);
    println!("after 90 s of SIGSTOP: served again within {:.1} s", took.as_secs_f32());
    whole_again(&service);
}

#[test]
fn a_core_that_dies_again_and_again_is_started_again_and_again() {
    // The wait before each restart is longer than the last one: some five minutes in all.
    const DEATHS: usize = 8;
    let (lab, client) = lab("dying");
    let service = Service::start(
        &lab,
        &Spec { fault: Some("core-dying:1:20".to_owned()), ..Spec::default() },
    );
    let (mut fetched, mut failed) = (0_u32, 0_u32);
    wait_until("the last death", 600, || {
        fetched += 1;
        failed += u32::from(client.fetch_fresh(&service.onion, 80, "/").is_err());
        (service.log().matches("the core died").count() >= DEATHS).then_some(())
    })
    .unwrap_or_else(|error| panic!("{error}\n{}", service.log()));
    let took = served_again(&client, &service, 150);
    println!(
        "{DEATHS} deaths of a core: {failed} of {fetched} requests lost; after the last one \
         served again within {:.1} s",
        took.as_secs_f32()
    );
    assert!(failed * 2 < fetched, "{failed} of {fetched} failed\n{}", service.log());
    whole_again(&service);
}

#[test]
fn a_clock_that_jumps_both_ways_is_survived_without_a_restart() {
    let (lab, client) = lab("clock");
    let files = tempfile::tempdir().expect("a temporary directory can be made");
    let clock = files.path().join("clock");
    set_clock(&clock, "+0");
    let environment = clock_from(&clock);
    let log = "[log]\nlevel = \"warn,rustbalance=debug\"".to_owned();
    let spec = Spec { turbo_lines: log, ..Spec::default() };
    let service = Service::start_with_environment(&lab, &spec, &environment);
    client.fetch_fresh(&service.onion, 80, "/").expect("it serves");
    for (jump, word) in [("+2h", "fast"), ("-2h", "slow"), ("+10m", "fast")] {
        let patience = Duration::from_secs(30);
        let ((), fetched) = Fetched::during_with(&client, &service.onion, patience, || {
            set_clock(&clock, jump);
            match word {
                // The consensus has expired by this clock, and not by the guard's.
                "fast" => degraded_for(&service, word, 60),
                _ => warned_and_ready(&service, word),
            }
            let (_never, wait) = std::sync::mpsc::sync_channel::<()>(1);
            let _ = wait.recv_timeout(patience);
        });
        set_clock(&clock, "+0");
        println!(
            "clock set to {jump}: {} of {} requests lost; ready again {:?} after it was set back",
            fetched.failed.len(),
            fetched.count,
            whole_again(&service)
        );
        assert!(fetched.failed.len() * 4 < fetched.count, "{fetched:?}\n{}", service.log());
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
    let client = lab.client("wrong-clock").expect("a client starts");
    let files = tempfile::tempdir().expect("a temporary directory can be made");
    let file = files.path().join("clock");
    set_clock(&file, "+0");
    let environment = clock_from(&file);
    let spec = Spec { top_lines: "drain_s = 2".to_owned(), ..Spec::default() };
    let mut service = Service::start_with_environment(&lab, &spec, &environment);
    served_again(&client, &service, 60);
    let before = stop_and_read_relays(&mut service);
    assert_eq!(before[0].as_array().map(Vec::len), Some(2), "{before:#}");
    for error in ["-3d", "+60h", "+400d", "-400d", "+5h"] {
        set_clock(&file, error);
        service = Service::launch(&lab, &spec, service.take_dir(), &environment);
        for moment in ["at the start", "while it runs"] {
            set_clock(&file, error);
            last_for(WRONG_SECONDS);
            set_clock(&file, "+0");
            let corrected = clock::now();
            service.wait_until_ready();
            wait_until("a true status", 60, || {
                let status = service.try_status()?;
                let is_right = status["clock_skew_ms"].as_i64()?.abs() < 10_000;
                (is_right && status["services"][0]["state"] == "ready").then_some(())
            })
            .unwrap_or_else(|problem| panic!("{error} {moment}: {problem}\n{}", service.log()));
            client.control().and_then(|mut tor| tor.new_identity()).expect("the client answers");
            served_again(&client, &service, 60);
            let took = clock::since(corrected);
            println!("{error} {moment}: served {took:.1?} after the correction");
            assert!(took.as_secs() < 60, "{error} {moment}\n{}", service.log());
        }
        assert_eq!(stop_and_read_relays(&mut service), before, "{error}\n{}", service.log());
    }
}

/// Stops the service. Returns its confirmed guards, its sample with the dates, and its vanguards.
fn stop_and_read_relays(service: &mut Service) -> Value {
    service.signal(Signal::SIGTERM);
    assert!(service.wait(30).success(), "{}", service.log());
    let read = |name: &str| -> Value {
        let text = std::fs::read(state_dir(service).join("arti/state/state").join(name));
        serde_json::from_slice(&text.expect("arti writes it")).expect("it is JSON")
    };
    let guards = &read("guards.json")["default"];
    let sample = guards["guards"].as_array().expect("a list").iter();
    let dates = sample.map(|guard| [&guard["id"], &guard["added_at"], &guard["confirmed_at"]]);
    serde_json::json!([guards["confirmed"], Vec::from_iter(dates), read("vanguards.json")])
}

/// Returns the environment in which a process has the wall clock that [`set_clock`] sets.
fn clock_from(file: &Path) -> [(&str, &str); 5] {
    [
        ("LD_PRELOAD", "/usr/$LIB/faketime/libfaketime.so.1"),
        ("FAKETIME_TIMESTAMP_FILE", file.to_str().expect("the path is text")),
        ("FAKETIME_CACHE_DURATION", "1"),
        ("FAKETIME_DONT_FAKE_MONOTONIC", "1"),
        ("FAKETIME_DISABLE_SHM", "1"),
    ]
}

/// Wait for the warning of a slow clock, which stops nothing.
fn warned_and_ready(service: &Service, word: &str) {
    service.wait_for_log(&format!("s {word}; set it"), 60);
    let main = service.service_status();
    assert_eq!(main["state"], "ready", "{main:#}");
}

/// Write what libfaketime reads, at once.
fn set_clock(file: &Path, offset: &str) {
    let new = file.with_extension("new");
    std::fs::write(&new, offset).expect("the directory is writable");
    std::fs::rename(&new, file).expect("they are in one directory");
}

#[test]
fn a_full_disk_stops_publishing_and_nothing_else() {
    let (lab, client) = lab("disk");
    let disk = SmallDisk::mount(48);
    let dir = tempfile::tempdir_in(disk.path()).expect("there is room");
    let fault = [("RUSTBALANCE_FAULT", "core-died:1:20")];
    let service = Service::start_in_with_environment(&lab, &Spec::default(), dir, &fault);
    let filling = disk.fill();
    // A core dies and comes back with new points, which cannot be published: no counter is used
    // that is not on disk.
    degraded_for(&service, "revision counters", 90);
    let mut failed = 0;
    for _ in 0..10 {
        failed += u32::from(client.fetch_fresh(&service.onion, 80, "/").is_err());
    }
    println!("on a full disk: {failed} of 10 requests lost");
    assert!(failed <= 2, "the points of the other core are published\n{}", service.log());
    std::fs::remove_file(filling).expect("it is there");
    println!("with room again: whole within {:?}", whole_again(&service));
    served_again(&client, &service, 60);
}

#[test]
fn with_a_full_disk_the_next_time_period_is_published_as_well() {
    let (lab, client) = lab("full");
    let disk = SmallDisk::mount(48);
    let dir = tempfile::tempdir_in(disk.path()).expect("there is room");
    let log = "[log]\nlevel = \"warn,rustbalance=debug\"".to_owned();
    let spec = Spec { turbo_lines: log, ..Spec::default() };
    let service = Service::start_in(&lab, &spec, dir);
    let newest = || {
        let status = service.service_status();
        let all = status["descriptors"].as_array().expect("a list").clone();
        let whole = all.iter().filter(|one| one["hsdirs_ok"] == one["hsdirs_total"]);
        whole.filter_map(|one| one["period"].as_u64()).max()
    };
    let filling = disk.fill();
    // Consensuses are valid for a minute here, and a period has 8.
    service.wait_for_log("kept in memory", 300);
    let before = wait_until("every HSDir has a descriptor", 120, newest).expect("it is served");
    wait_until("the next period's descriptor", 600, || {
        newest().is_some_and(|period| period > before).then_some(())
    })
    .unwrap_or_else(|error| panic!("{error}\n{}", service.log()));
    client.control().and_then(|mut tor| tor.new_identity()).expect("the client answers");
    served_again(&client, &service, 60);

    // With room again, what the next process begins with is kept up to date.
    let on_disk = "the Tor directory is on the disk again";
    assert!(!service.log().contains(on_disk), "{}", service.log());
    std::fs::remove_file(filling).expect("it is there");
    service.wait_for_log(on_disk, 200);
    served_again(&client, &service, 60);
}
