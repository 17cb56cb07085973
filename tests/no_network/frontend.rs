//! A service as one instance of an OnionBalance: what the process refuses, and with which reason.

use kit::{Config, Place};

use crate::common::{ONION, hello, stop};
use crate::holders::holders;

fn instance_of(masters: &[&str]) -> Config {
    hello().instances(8).service(format!("master_onion_addresses = {masters:?}"))
}

#[track_caller]
fn assert_refused(place: &Place, command: &str, reason: &str) {
    let said = place.run(command);
    assert!(said.code != 0 && said.err.contains(reason), "{command}: {said:?}");
}

#[test]
fn one_instance_keeps_points_and_commands_that_cannot_work_say_why() {
    let process = instance_of(&[ONION]).start_offline();
    assert_eq!(holders(&process), 1);
    for (command, reason) in [
        ("hydra swap 0", "a swap closes introduction points"),
        ("admission tighten --rate 5 --effort 5 --for 60", "no client would solve it"),
        ("client add alice", "a private instance"),
        ("client add alice --service main", "a private instance"),
        ("cluster init --listen 127.0.0.1:1", "a cluster closes introduction points"),
    ] {
        assert_refused(&process.place, command, reason);
    }
    process.configure(&instance_of(&[ONION]).service("pow.enabled = true"));
    assert_refused(&process.place, "check", "no client would solve it");
    process.run("reload").fails(78, &["no client would solve it"]);
}

#[test]
fn the_master_key_is_refused_as_the_key_of_an_instance() {
    let (place, reason) = (Place::new(), "would overwrite OnionBalance's descriptors");
    let master = place.new_key("master.key");
    let process = instance_of(&[]).service("key = 'master.key'").start_offline_in(&place);
    process.configure(&instance_of(&[&master]).service("key = 'master.key'"));
    assert_refused(&place, "reload", reason);
    assert_refused(&place, "check", reason);
    stop(&process);
    assert_refused(&place, "run", reason);
}
