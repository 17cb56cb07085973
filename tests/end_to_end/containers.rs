//! A service on a volume that Kubernetes shares with a group.

use rustbalance_lab::wait_until;
use serde_json::Value;
use support::pod::{FS_GROUP, Pod, USERS};

/// Proves that a second user serves the first one's address with its guards, and that arti reads
/// all files that the first one has left.
#[test]
fn another_user_serves_from_the_same_volume_with_the_same_guards() {
    let (lab, client) = crate::lab();
    let mut pod = Pod::new("777");
    pod.has_network = true;
    pod.configure(&format!(
        "trusted_group = {FS_GROUP}\n[turbo]\ninstances = 1\n[[service]]\n[[service.port]]\n\
         virtual = 80\nhello = true\n{}",
        lab.arti_toml()
    ));
    let serve_as = |user| {
        pod.apply_fs_group();
        let process = pod.start(user);
        let is_ready = || (pod.exec(user, &["status", "--ready"]).code == 0).then_some(());
        wait_until("clients can come", 120, is_ready)
            .unwrap_or_else(|error| panic!("{error}\n{}", process.read("err")));
        let answer = client.fetch_fresh(&pod.onion(user), 80, "/");
        let log = process.read("err");
        answer.unwrap_or_else(|error| panic!("{error:#}\n{log}"));
        assert!(!log.contains("Bad owner") && !log.contains("ermission"), "{log}");
        let onion = pod.stop(user, process);
        let guards =
            std::fs::read(pod.place.path("volume/rustbalance/arti/state/state/guards.json"));
        let guards: Value = serde_json::from_slice(&guards.expect("it is stored")).expect("JSON");
        // arti gives each guard that it samples a random date.
        let first = &guards["default"]["guards"][0];
        assert!(first["added_at"].is_string(), "{guards:#}");
        (onion, first["id"].clone(), first["added_at"].clone())
    };
    assert_eq!(serve_as(USERS[0]), serve_as(USERS[1]));
}
