//! Remote instances: C tor services in OnionBalance's instance mode beside an in-process instance.
//! Clients of the one address reach all of them; one that is killed leaves the descriptor within a
//! look at its points, and one that comes back with other points is found within another.

use std::time::Duration;

use kit::{Config, Json as _, Lab, Process, Signal, Value, assert_has, clock, send_signal};
use rustbalance_lab::OnionService;
use support::arti_client::{ArtiClient, new_user};
use support::descriptors::named;

use crate::common::{c_tor, new_client, remote_instance, small_lab, stir, website};

/// Starts an nginx whose page says `text`, and returns its address.
fn page(lab: &Lab, text: &str) -> String {
    website(lab, &[("page", text.as_bytes())]).address.to_string()
}

/// Returns the service's configuration with these instances, looked at every 5 s at the most.
fn with_remotes(service: &Process, remotes: &[(&str, &OnionService)]) -> Config {
    let table = |(name, remote): &(&str, &OnionService)| {
        format!("[[service.remote]]\nname = '{name}'\naddress = '{}'\n", remote.hostname)
    };
    let tables = String::from_iter(remotes.iter().map(table));
    service.config.clone().service(format!("remote_interval_min_s = 5\n{tables}"))
}

/// Returns the status of the instance with this name, or null.
fn instance(service: &Process, name: &str) -> Value {
    let main = service.main();
    main["instances"].list().iter().find(|one| one["name"] == name).cloned().unwrap_or_default()
}

/// Waits until every HSDir has points of so many instances. Returns how long that took.
#[track_caller]
fn published(service: &Process, instances: usize, seconds: u64) -> Duration {
    let began = clock::now();
    service.wait_until("the descriptors are out", seconds, || named(service) == Some(instances));
    clock::since(began)
}

/// Fetches as a client that has no descriptor yet until each of `texts` was served. Every answer
/// has to be one of them.
#[track_caller]
fn reach(lab: &Lab, service: &Process, texts: &[&str]) {
    let client = ArtiClient::start(lab);
    let mut missing = texts.to_vec();
    // Each fetch has one chance in three for the last one: three in a million.
    let has_all = (0..=80).any(|_| {
        let body = service.expect(client.fetch(&service.onion, "/page", new_user()));
        let body = String::from_utf8_lossy(&body);
        assert!(texts.contains(&&*body), "{body}");
        missing.retain(|text| *text != body);
        missing.is_empty()
    });
    assert!(has_all, "never served: {missing:?}");
}

#[test]
fn remote_instances_serve_one_address_leave_when_they_die_and_come_back_with_new_points() {
    let lab = small_lab();
    let service = Config::new().instances(1).backends([page(&lab, "here")]).start(&lab);
    let [first, second] =
        ["first", "second"].map(|text| remote_instance(&lab, &service.onion, page(&lab, text)));

    let remotes = [("first", &first), ("second", &second)];
    service.reload(&with_remotes(&service, &remotes).service("remote_interval_max_s = 20"));
    published(&service, 3, 180);
    assert_has(service.main()["summary"].text(), &["3/3"]);
    for (name, remote) in remotes {
        let one = instance(&service, name);
        assert_eq!([&one["engine"], &one["state"]], ["remote", "serving"]);
        assert_eq!(one["address"], remote.hostname);
        assert!(one["streams_total"].is_null() && one["core"].is_null(), "{one:#}");
    }
    reach(&lab, &service, &["here", "first", "second"]);

    let client = new_client(&lab, "remotes");
    // Killed: HSDirs still have its descriptor.
    send_signal(first.pid, Signal::SIGKILL);
    let _stirring = stir(&lab, &client);
    let took = published(&service, 2, 60);
    eprintln!("a killed remote instance was out of every descriptor after {took:?}");
    let (killed, before) = (instance(&service, "first"), instance(&service, "second"));
    assert_eq!(killed["state"], "failed");
    assert_has(killed["reason"].text(), &["gone"]);
    reach(&lab, &service, &["here", "second"]);

    // Back, with new points; the other one has new points without having been away for long.
    lab.restart_onion_service(&first).expect("tor starts again");
    published(&service, 3, 120);
    lab.restart_onion_service(&second).expect("tor starts again");
    service.wait_until("the new points are found", 120, || {
        let one = instance(&service, "second");
        let has_changed = one["changed_at"] != before["changed_at"];
        has_changed && one["state"] == "serving" && one["intro_points"] == 3
    });
    published(&service, 3, 60);
    reach(&lab, &service, &["here", "first", "second"]);
}

/// Whether this tor has warned of an introduction that it cannot decrypt.
fn has_warned(instance: &OnionService) -> bool {
    kit::read(instance.hs_dir.with_file_name("notice.log")).contains("not get valid INTRO2 keys")
}

#[test]
fn an_instance_that_does_not_answer_for_the_address_is_left_out_until_it_is_mended() {
    let lab = small_lab();
    let service = Config::new().instances(1).backends([page(&lab, "here")]).start(&lab);
    let right = remote_instance(&lab, &service.onion, page(&lab, "right"));
    let plain = c_tor(&lab, page(&lab, "plain"), "");
    let astray = remote_instance(&lab, &right.hostname, page(&lab, "astray"));

    let remotes = [("right", &right), ("plain", &plain), ("astray", &astray)];
    service.reload(&with_remotes(&service, &remotes));
    let is_blamed = |name| {
        let one = instance(&service, name);
        let reason = one["reason"].as_str().unwrap_or_default();
        one["intro_points"] == 0 && reason.contains("OnionBalanceInstance 1")
    };
    service.wait_until("both are blamed", 240, || is_blamed("plain") && is_blamed("astray"));
    assert_eq!(instance(&service, "plain")["state"], "failed");
    assert_eq!(service.logged("no client can use the remote instance"), 2);
    published(&service, 2, 120);
    reach(&lab, &service, &["here", "right"]);
    assert!(has_warned(&plain) && has_warned(&astray));
    assert!(!has_warned(&right), "a look at the points causes no warning");

    kit::write(astray.hs_dir.join("ob_config"), format!("MasterOnionAddress {}\n", service.onion));
    lab.restart_onion_service(&astray).expect("tor starts again");
    published(&service, 3, 180);
    reach(&lab, &service, &["here", "right", "astray"]);
}
