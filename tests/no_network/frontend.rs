//! A service as one instance of an OnionBalance: what the process refuses, and with which reason.

use support::program::{NO_NETWORK, Place};
use support::running::Process;

const MASTER: &str = "25njqamcweflpvkl73j4szahhihoc4xt3ktcgjnpaingr5yhkenl5sid.onion";

/// Configures eight instances and one service, with `lines` after its master addresses.
fn configure(place: &Place, masters: &[&str], lines: &str) {
    place.configure(&format!(
        "state_dir = 'state'\n[turbo]\ninstances = 8\n[[service]]\n\
         master_onion_addresses = {masters:?}\n{lines}\n[[service.port]]\nvirtual = 80\n\
         hello = true\n{NO_NETWORK}"
    ));
}

/// Runs a command, given as one text, against the place's configuration. It has to fail for
/// `reason`.
fn assert_refused(place: &Place, command: &str, reason: &str) {
    let arguments = Vec::from_iter(command.split(' ').chain(["--config", "rustbalance.toml"]));
    let said = place.rustbalance(&arguments);
    assert!(said.code != 0 && said.err.contains(reason), "{command}: {said:?}");
}

#[test]
fn one_instance_keeps_points_and_commands_that_cannot_work_say_why() {
    let place = Place::new();
    configure(&place, &[MASTER], "");
    let mut process = Process::start(&place);
    let holders = process.wait_for("the service has a status", |process| {
        let status = process.status()?;
        let instances = status["services"][0]["instances"].as_array()?;
        let holders = instances.iter().filter(|instance| !instance["role"].is_null());
        (instances.len() == 8).then(|| holders.count())
    });
    assert_eq!(holders, 1);
    for (command, reason) in [
        ("hydra swap 0", "a swap closes introduction points"),
        ("admission tighten --rate 5 --effort 5 --for 60", "no client would solve it"),
        ("client add alice", "a private instance"),
        ("client add alice --service main", "a private instance"),
        ("cluster init --listen 127.0.0.1:1", "a cluster closes introduction points"),
    ] {
        assert_refused(&place, command, reason);
    }
    configure(&place, &[MASTER], "pow.enabled = true");
    assert_refused(&place, "check", "no client would solve it");
    let said = place.rustbalance(&["reload", "--socket", "state/admin.sock"]);
    assert!(said.code == 78 && said.err.contains("no client would solve it"), "{said:?}");
}

#[test]
fn the_master_key_is_refused_as_the_key_of_an_instance() {
    let place = Place::new();
    let master = place.rustbalance(&["key", "new", "master.key"]).out;
    configure(&place, &[], "key = 'master.key'");
    let mut process = Process::start(&place);
    configure(&place, &[master.trim()], "key = 'master.key'");
    for command in ["reload", "check"] {
        assert_refused(&place, command, "would overwrite OnionBalance's descriptors");
    }
    process.signal(nix::sys::signal::Signal::SIGTERM);
    process.end();
    assert_refused(&place, "run", "would overwrite OnionBalance's descriptors");
}
