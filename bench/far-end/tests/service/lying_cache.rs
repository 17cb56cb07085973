//! The real binary gets a false answer from the first directory cache that it asks, and has each of
//! its tasks panic.

use kit::{Place, Process, Value, clock, json};

use super::Far;

const UNSIGNED: &str = "a consensus that the authorities have not signed";

/// Starts a service whose tasks panic once `place` has the file `fault`.
fn start(far: &Far, place: &Place) -> Process {
    let config = far.config.clone().instances(1);
    let config = config.set("control.listen", format!("unix:{}", place.name("control.sock")));
    let config = config.set("control.cookie_file", place.name("cookie"));
    config.fault(format!("tasks-died:{}", place.name("fault"))).start_offline_in(place)
}

/// Waits until `service` has published and its status is as `wanted`, and returns that.
fn published(service: &Process, wanted: impl Fn(&Value) -> bool) -> Value {
    service.wait_until("a descriptor is published", 60, || {
        assert_eq!(service.ended(), None, "{}", service.log());
        let status = service.try_status()?;
        let hsdirs = status["services"][0]["descriptors"][0]["hsdirs_ok"].as_u64();
        (hsdirs > Some(0) && wanted(&status)).then_some(status)
    })
}

/// Starts the service while one relay tells this `lie`, and proves that it gets the current
/// consensus, names the lie as `refusal`, and has stored only a true consensus.
fn assert_survives(far: &Far, place: &Place, lie: &Value, refusal: &str) {
    far.ask("directory", json!({ "age_hours": 0, "lie": lie }));
    let service = start(far, place);
    let status = published(&service, has_fresh_consensus);
    let files = service.state("arti/cache/dir_blobs").read_dir().expect("there is a cache");
    for text in files.flatten().map(|file| kit::read(file.path())) {
        assert!(!text.contains("99-12-31"), "{text:.200}");
    }
    kit::assert_lacks(&service.log(), &["panic"]);
    assert_eq!(status["network"]["directory_refusals_total"], 1, "{status:#}");
    assert_eq!(status["network"]["last_directory_refusal"], refusal);
}

fn has_fresh_consensus(status: &Value) -> bool {
    status["consensus"]["age_s"].as_u64().is_some_and(|age| age < 2 * 3600)
}

/// Whether the HSDirs have the descriptor of the consensus's time period. A consensus of the far
/// end is valid for 9 hours, and its periods begin 36 hours after the epoch.
fn has_current_period(status: &Value) -> bool {
    let until = status["consensus"]["valid_until"].as_str().and_then(clock::unix_seconds);
    let period = until.map(|seconds| (seconds / 3600 - 9 - 36) / 24);
    let mut descriptors = status["services"][0]["descriptors"].as_array().into_iter().flatten();
    descriptors.any(|it| it["period"].as_u64() == period && it["hsdirs_ok"].as_u64() > Some(0))
}

fn first_start(day: &str) {
    assert_survives(&Far::start(&["40"]), &Place::new(), &json!({ "valid_until": day }), UNSIGNED);
}

fn start_with_a_cache(day: &str) {
    let (far, place) = (Far::start(&["40"]), Place::new());
    // This consensus has expired, so the next start asks for another one at once.
    far.ask("directory", json!({ "age_hours": 9 }));
    published(&start(&far, &place), |_| true);
    assert_survives(&far, &place, &json!({ "valid_until": day }), UNSIGNED);
}

#[test]
fn a_first_start_survives_a_consensus_until_9999() {
    first_start("9999-12-31");
}

#[test]
fn a_first_start_survives_a_consensus_until_2099() {
    first_start("2099-12-31");
}

#[test]
fn a_start_with_a_cache_survives_a_consensus_until_9999() {
    start_with_a_cache("9999-12-31");
}

#[test]
fn a_start_with_a_cache_survives_a_consensus_until_2099() {
    start_with_a_cache("2099-12-31");
}

/// tor-dirclient takes 8 KiB for each microdescriptor of a request.
#[test]
fn a_first_start_survives_a_million_empty_lines() {
    let refusal = "microdescriptors that were not asked for";
    let lie = json!({ "empty_lines": 1_000_000 });
    assert_survives(&Far::start(&["130"]), &Place::new(), &lie, refusal);
}

#[test]
fn after_a_panic_of_every_lasting_task_the_directory_is_renewed_and_users_are_served() {
    let far = Far::start(&["40"]);
    far.ask("directory", json!({ "age_hours": 9 }));
    let service = start(&far, &Place::new());
    let before = published(&service, |_| true);
    assert_eq!(before["tasks_restarted_total"], 0);

    service.place.write("fault", "");
    let names = ["directory", "publisher", "admin socket", "control port", "health checks"];
    let has_panicked = |name: &&str| service.logged(&format!("`{name}` has panicked")) > 0;
    service.wait_until("the panics", 60, || names.iter().all(has_panicked));
    far.ask("directory", json!({ "age_hours": 0 }));
    let after = published(&service, |status| {
        let is_ready = status["services"][0]["state"] == "ready";
        has_fresh_consensus(status) && is_ready && has_current_period(status)
    });
    assert!(after["tasks_restarted_total"].as_u64() >= Some(25), "{after:#}");
    assert_eq!([&after["pid"], &after["tasks_lost_total"]], [&before["pid"], &json!(0)]);
    kit::assert_has(&service.run("status").out, &["has panicked"]);
    let onion = &after["services"][0]["onion"];
    assert_eq!(far.ask("join", json!({ "onion": onion, "users": 4 }))["users"], 4);
}
