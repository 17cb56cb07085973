//! Services that are added to the running binary, and services with few introduction points.

use std::path::Path;

use nix::sys::signal::{Signal, kill};
use rustbalance_lab::client::fresh_user;
use rustbalance_lab::measure::has_ended;
use rustbalance_lab::wait_until;
use serde_json::Value;

use crate::clients::run;
use crate::service::{Service, Spec, echo, echoes, reaches, state_dir, sum_of_instances};
use crate::upgrading::{process, replace, under_requests};

/// The status of the service with this name.
fn status_of(service: &Service, name: &str) -> Value {
    let status = service.status();
    let mut services = status["services"].as_array().into_iter().flatten();
    services.find(|service| service["name"] == name).expect("the service runs").clone()
}

/// The instances that have introduction points, each with its number of points.
fn holders(service: &Service, name: &str) -> Vec<(u64, u64)> {
    let status = status_of(service, name);
    let instances = status["instances"].as_array().into_iter().flatten();
    let points =
        |instance: &Value| Some((instance["id"].as_u64()?, instance["intro_points"].as_u64()?));
    let all = instances.map(|instance| points(instance).expect("an instance has these fields"));
    all.filter(|(_, points)| *points > 0).collect()
}

fn wait_for_holders(service: &Service, name: &str, count: usize) -> Vec<(u64, u64)> {
    let are_up = |found: &Vec<(u64, u64)>| {
        found.len() == count && found.iter().all(|(_, points)| *points == 3)
    };
    wait_until("the points are up", 120, || Some(holders(service, name)).filter(are_up))
        .unwrap_or_else(|error| panic!("{error}\n{:#}", status_of(service, name)))
}

fn has_file_with(directory: &Path, bytes: &[u8]) -> bool {
    std::fs::read_dir(directory).into_iter().flatten().flatten().any(|entry| {
        let contents = std::fs::read(entry.path()).unwrap_or_default();
        memchr::memmem::find(&contents, bytes).is_some() || has_file_with(&entry.path(), bytes)
    })
}

/// Proves that an added service has three points and every core, loses no client in a reload and an
/// upgrade, costs the configured service none, and leaves neither key nor address on the disk.
#[test]
fn an_added_service_serves_through_a_reload_and_an_upgrade_until_it_is_removed() {
    let (lab, client) = crate::lab();
    let spec = Spec { instances: 3, top_lines: "drain_s = 3".to_owned(), ..Spec::default() };
    let service = Service::start(lab, &spec);
    let port = format!("80={}", echo());
    let (printed, (fetched, failed)) = under_requests(client, &service.onion, |_| {
        run(&service, &["service", "add", "mirror", "--port", &port, "--wait"])
    });
    assert!(fetched > 0 && failed.is_empty(), "{failed:?}\n{}", service.log());
    let [onion, key] = printed.lines().collect::<Vec<_>>()[..] else { panic!("{printed}") };
    let before = wait_for_holders(&service, "mirror", 1);

    let is_served = || {
        let stream = client.stream(onion, 80, &fresh_user());
        stream.is_ok_and(|mut stream| echoes(&mut stream, 100))
    };
    assert!(wait_until("a client is served", 60, || is_served().then_some(())).is_ok());
    let mut open = client.stream(onion, 80, &fresh_user()).expect("the service is reachable");
    service.configure(lab, &Spec { service_lines: "intro_instances = 2".to_owned(), ..spec });
    service.signal(Signal::SIGHUP);
    wait_for_holders(&service, "main", 2);
    // An upgrade is refused until the changed service is published.
    let is_published = || (status_of(&service, "main")["state"] == "ready").then_some(());
    wait_until("the reload has ended", 120, is_published).expect("the new generation publishes");
    assert!(
        echoes(&mut open, 100)
            && is_served()
            && client.fetch_fresh(&service.onion, 80, "/").is_ok()
    );
    drop(open);

    let replaced = std::thread::scope(|scope| {
        let replacing = scope.spawn(|| replace(lab, &service));
        while !replacing.is_finished() {
            assert!(is_served(), "{}", service.log());
        }
        replacing.join().expect("the upgrade does not panic")
    });
    let new = replaced.unwrap_or_else(|error| panic!("{error}\n{}", service.log()));
    assert_eq!(wait_for_holders(&service, "mirror", 1), before);
    assert!(is_served() && run(&service, &["service", "list"]).contains(onion));

    let master = rustbalance_vault::control_port::parse(key.as_bytes()).expect("the key is tor's");
    let secrets =
        [&master.to_tor_file_bytes()[32..64], &key.as_bytes()[11..60], &onion.as_bytes()[..56]];
    for secret in secrets {
        assert!(!has_file_with(&state_dir(&service), secret));
        assert!(memchr::memmem::find(service.log().as_bytes(), secret).is_none());
    }
    assert!(
        has_file_with(&state_dir(&service), &service.onion.as_bytes()[..56]),
        "the search works"
    );

    run(&service, &["service", "remove", onion]);
    let added = state_dir(&service).join("added");
    let has_no_file =
        || std::fs::read_dir(&added).expect("it stays").next().is_none().then_some(());
    wait_until("its files are gone", 60, has_no_file).expect("the service has drained");
    assert!(!is_served() && client.fetch_fresh(&service.onion, 80, "/").is_ok());
    kill(process(new), Signal::SIGTERM).expect("the new process runs");
    wait_until("the process ends", 30, || has_ended(new).then_some(())).expect("it drains");
}

/// Proves that instances without points serve clients, and that the points move when their instance
/// leaves.
#[test]
fn all_cores_serve_a_service_whose_points_are_on_one_instance() {
    let (lab, client) = crate::lab();
    // In single onion mode a client goes to the core of its rendezvous point's link.
    let spec = Spec {
        instances: 3,
        backends: vec![echo()],
        service_lines: "intro_instances = 1".to_owned(),
        port_lines: "[single_onion]\nenabled = true\nlocation_is_public = true".to_owned(),
        ..Spec::default()
    };
    let service = Service::start(lab, &spec);
    let [(holder, _)] = wait_for_holders(&service, "main", 1)[..] else { unreachable!("one") };
    assert_ne!(holder, 0, "the name `main` chooses an instance that `turbo off` removes");
    let summary = service.service_status()["summary"].to_string();
    assert!(summary.contains("Aggregating 3/3 Instances"), "{summary}");
    let serving = || {
        let status = service.service_status();
        let instances = status["instances"].as_array().into_iter().flatten();
        instances.filter(|instance| instance["rendezvous_total"] != 0).count()
    };
    let all_serve = || (reaches(client, &service.onion) && serving() == 3).then_some(());
    wait_until("every instance has served", 120, all_serve)
        .unwrap_or_else(|error| panic!("{error}\n{:#}", service.service_status()));

    run(&service, &["turbo", "off"]);
    assert_eq!(wait_for_holders(&service, "main", 1).len(), 1);
    let is_served = || reaches(client, &service.onion).then_some(());
    wait_until("a client is served", 120, is_served).expect("the new points are published");
    assert!(sum_of_instances(&service.service_status(), "rendezvous_total") > 0);
}
