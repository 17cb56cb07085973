//! A service on a volume that Kubernetes shares with a group.

use kit::{Config, Value};
use support::pod::{FS_GROUP, Pod, USERS};

use crate::scene::{client, lab, read_json};

/// Serves a client as `user`. Returns the address, and the first guard with its date.
fn serve_as(pod: &Pod, user: u32) -> (String, Value, Value) {
    pod.apply_fs_group();
    let process = pod.start(user);
    process.wait_until("clients can come", 120, || pod.exec(user, "status --ready").code == 0);
    process.expect(client().fetch_fresh(&pod.onion(user), 80, "/"));
    kit::assert_lacks(&process.err(), &["Bad owner", "ermission"]);
    let onion = pod.stop(user, process);
    let guards = read_json(pod.place.path("volume/rustbalance/arti/state/state/guards.json"));
    // arti gives each guard that it samples a random date.
    let first = &guards["default"]["guards"][0];
    assert!(first["added_at"].is_string(), "{guards:#}");
    (onion, first["id"].clone(), first["added_at"].clone())
}

/// Proves that a second user serves the first one's address with its guards, and that arti reads
/// all files that the first one has left.
#[test]
fn another_user_serves_from_the_same_volume_with_the_same_guards() {
    let mut pod = Pod::new("777");
    pod.has_network = true;
    let config = Config::new().instances(1).with(format!("trusted_group = {FS_GROUP}"));
    // A pod has the default state directory.
    pod.configure(config.text(&lab().arti_toml()).replace("state_dir = \"state\"", ""));
    assert_eq!(serve_as(&pod, USERS[0]), serve_as(&pod, USERS[1]));
}
