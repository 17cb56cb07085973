//! Services that are added to the running binary, and services with few introduction points.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use kit::{Config, Json as _, Process, Value, Visitors, echo, echoes, fresh_user, reaches};

use crate::scene::{Steps as _, assert_all_served, client, echoing, files_with, says, start};

/// Returns the status of the service with this name.
fn status_of(service: &Process, name: &str) -> Value {
    let all = service.status()["services"].take();
    all.list().iter().find(|one| one["name"] == name).expect("the service runs").clone()
}

/// Waits until so many instances have three points, and the others none. Returns the former.
fn wait_for_holders(service: &Process, name: &str, count: usize) -> Vec<u64> {
    service.wait_until("the points are up", 120, || {
        let all = status_of(service, name)["instances"].take();
        let holders = Vec::from_iter(all.list().iter().filter(|one| one["intro_points"] != 0));
        let are_up = holders.len() == count && holders.iter().all(|one| one["intro_points"] == 3);
        are_up.then(|| holders.iter().map(|one| one["id"].number()).collect())
    })
}

/// Proves that an added service has three points and every core, loses no client in a reload and an
/// upgrade, costs the configured service none, and leaves neither key nor address on the disk.
#[test]
fn an_added_service_serves_through_a_reload_and_an_upgrade_until_it_is_removed() {
    let config = Config::new().instances(3).with("drain_s = 3");
    let service = start(&config);
    let visitors = Visitors::fetching(client(), &service.onion);
    let printed = service.ask(format!("service add mirror --port 80={} --wait", echo()));
    assert_all_served(visitors, &service);
    let (onion, key) = printed.split_once('\n').expect("an address and a key are printed");
    let before = wait_for_holders(&service, "mirror", 1);

    service.wait_until_reached(client(), onion);
    let mut open = service.expect(client().stream(onion, 80, &fresh_user()));
    service.reload(&config.service("intro_instances = 2"));
    wait_for_holders(&service, "main", 2);
    // An upgrade is refused until the changed service is published.
    service.wait_for_state("ready", 120);
    assert!(echoes(&mut open, 100) && reaches(client(), onion));
    service.visit(1);
    drop(open);

    let mirror = onion.to_owned();
    let visitors = Visitors::in_a_row(move || {
        anyhow::ensure!(reaches(client(), &mirror), "the mirror does not echo");
        Ok(())
    });
    service.expect(service.try_replace());
    assert_all_served(visitors, &service);
    assert_eq!(wait_for_holders(&service, "mirror", 1), before);
    assert!(reaches(client(), onion) && service.ask("service list").contains(onion));

    let key = key.strip_prefix("ED25519-V3:").expect("the key has tor's form");
    let expanded = STANDARD.decode(key).expect("the key is Base64");
    let state = service.state("");
    for secret in [&expanded[..32], &key.as_bytes()[..49], &onion.as_bytes()[..56]] {
        assert_eq!(files_with(&state, secret), 0);
        assert!(memchr::memmem::find(service.log().as_bytes(), secret).is_none());
    }
    assert!(files_with(&state, &service.onion.as_bytes()[..56]) > 0, "the search works");

    service.ask(["service", "remove", onion]);
    let left = || service.state("added").read_dir().expect("the directory stays").count();
    service.wait_until("its files are gone", 60, || left() == 0);
    assert!(!reaches(client(), onion));
    service.visit(1);
    service.end(30);
}

/// Proves that instances without points serve clients, and that the points move when their instance
/// leaves.
#[test]
fn all_cores_serve_a_service_whose_points_are_on_one_instance() {
    // In single onion mode a client goes to the core of its rendezvous point's link.
    let service = start(&echoing().instances(3).service("intro_instances = 1").single_onion());
    let holders = wait_for_holders(&service, "main", 1);
    assert_ne!(holders, [0], "the name `main` chooses an instance that `turbo off` removes");
    let summary = service.main()["summary"].take();
    assert!(says(&summary, "Aggregating 3/3 Instances"), "{summary}");
    service.wait_until("every instance has served", 120, || {
        reaches(client(), &service.onion) && !service.counts("rendezvous_total").contains(&0)
    });

    service.ask("turbo off");
    wait_for_holders(&service, "main", 1);
    service.wait_until_reached(client(), &service.onion);
    assert!(service.total("rendezvous_total") > 0);
}
