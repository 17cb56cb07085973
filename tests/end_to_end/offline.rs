//! A node that has credentials for some time periods, and no master key: HSDirs take its
//! descriptors, clients of tor and of arti read them, and other credentials come at SIGHUP.

use nix::sys::signal::Signal;
use rustbalance_lab::wait_until;
use rustbalance_types::clock;
use serde_json::Value;

use crate::arti_client::{ArtiClient, new_user};
use crate::offline_master::{MANY, Master, key, put};
use crate::service::{Service, Spec, state_dir};

/// The highest revision counter of what is published.
fn revision(status: &Value) -> u64 {
    let descriptors = status["descriptors"].as_array().expect("a list").iter();
    descriptors.filter_map(|one| one["revision"].as_u64()).max().expect("it is published")
}

#[test]
fn a_node_with_credentials_alone_is_found_by_both_clients() {
    let (lab, client) = crate::lab();
    let master = Master::new(lab);
    let derived = master.derive("main.periods", MANY, clock::wall());
    let dir = tempfile::tempdir().expect("a temporary directory");
    let file = dir.path().join("main.periods");
    put(&derived, &file);
    let service_lines = format!("credentials = {file:?}");
    let spec = Spec { service_lines, ..Spec::default() };
    let service = Service::start_in(lab, &spec, dir);
    assert!(key(&["show", &file.display().to_string()]).starts_with(&service.onion));
    assert!(!state_dir(&service).join("main.key").exists(), "no master key was made");

    for _ in 0..5 {
        client.fetch_fresh(&service.onion, 80, "/").expect("tor's client reads it");
    }
    let arti = ArtiClient::start(lab);
    for _ in 0..5 {
        let fetched = arti.fetch(&service.onion, "/", new_user());
        fetched.unwrap_or_else(|error| panic!("arti's client: {error}\n{}", service.log()));
    }
    let status = service.service_status();
    assert_eq!(status["vault"]["kind"], "credentials", "{status:#}");
    assert_eq!((&status["vault"]["state"], &status["state"]), (&"open".into(), &"ready".into()));
    let all = status["descriptors"].as_array().expect("a list").iter();
    assert!(all.clone().count() == 2 && all.clone().all(|one| one["hsdirs_ok"] != 0), "{status:#}");

    // Credentials that have ended: the service is as it was for who has its descriptor.
    let long_ago = clock::wall() - 7 * lab.period();
    put(&master.derive("ended.periods", "2", long_ago), &file);
    service.signal(Signal::SIGHUP);
    let ended = wait_until("the end is told", 10, || {
        Some(service.service_status()).filter(|status| status["vault"]["state"] == "expired")
    });
    let ended = ended.unwrap_or_else(|error| panic!("{error}\n{}", service.log()));
    assert_eq!(ended["state"], "degraded", "{ended:#}");
    let reason = ended["reason"].as_str().expect("there is a reason");
    assert!(reason.contains("ended at") && reason.contains("key derive"), "{reason}");
    client.fetch_fresh(&service.onion, 80, "/").expect("its descriptors are still there");

    // What cannot be read changes nothing.
    let cut_off = std::fs::read(&derived).expect("it is ours");
    std::fs::write(&file, &cut_off[..cut_off.len() / 2]).expect("it is ours");
    service.signal(Signal::SIGHUP);
    service.wait_for_log("is cut off", 10);
    let stranger = Master::new(lab);
    put(&stranger.derive("main.periods", MANY, clock::wall()), &file);
    service.signal(Signal::SIGHUP);
    service.wait_for_log("another onion address", 10);
    assert_eq!(service.service_status()["onion"], service.onion);

    // New ones are published at once.
    let before = revision(&service.service_status());
    put(&master.derive("next.periods", MANY, clock::wall()), &file);
    let renewed = clock::now();
    service.signal(Signal::SIGHUP);
    wait_until("the new credentials are published", 5, || {
        let status = service.service_status();
        (status["state"] == "ready" && revision(&status) > before).then_some(())
    })
    .unwrap_or_else(|error| panic!("{error}: {:#}\n{}", service.service_status(), service.log()));
    println!("published {:?} after the reload", clock::since(renewed));
    client.fetch_fresh(&service.onion, 80, "/").expect("it is served");
}
