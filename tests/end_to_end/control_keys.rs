//! What `[control]` gives to an added service and to its own files, through an upgrade.

use std::os::unix::fs::MetadataExt as _;

use rustbalance_lab::client::fresh_user;
use rustbalance_lab::wait_until;
use support::controller::{Controller, LOGIN, cookie_login, hashed_password};

use crate::service::{Service, Spec, echo, echoes, state_dir};
use crate::upgrading::{process, replace};

/// A name that the resolver turns into 127.0.0.1 without a query.
const HOST: &str = "0x7f.1";

fn spec(lines: &str) -> Spec {
    let port_lines = format!(
        "[control]\nlisten = \"unix:control\"\ncookie_file = \"cookie\"\ngroup = \"auto\"\n\
         hashed_password = \"{}\"\n{lines}",
        hashed_password()
    );
    Spec { top_lines: "drain_s = 3".to_owned(), port_lines, ..Spec::default() }
}

#[test]
fn the_group_holds_after_an_upgrade_and_a_service_keeps_its_defaults_and_its_host_name() {
    let (lab, client) = crate::lab();
    let has_pow = cfg!(feature = "pow");
    let lines = format!(
        "allow_hostnames = [\"{HOST}\"]\ndefault_streams_per_circuit_max = 1\n\
         default_pow = {has_pow}\ndefault_pow_queue_rate = 77"
    );
    let service = Service::start(lab, &spec(&lines));
    let file = |name: &str| state_dir(&service).with_file_name(name);
    let address = format!("unix:{}", file("control").display());
    let target = echo().replace("127.0.0.1", HOST);
    let command = format!("NEW:BEST Port=80,{target} Flags=Detach");
    let onion = format!("{}.onion", Controller::logged_in(&address, LOGIN).add(&command));
    let login = cookie_login(&file("cookie"));

    service.configure(lab, &spec(""));
    let new = replace(lab, &service).unwrap_or_else(|error| panic!("{error}\n{}", service.log()));
    let refusal = Controller::logged_in(&address, &login).ask(&format!("ADD_ONION {command}"));
    assert!(refusal.starts_with("512 ") && refusal.contains("allow_hostnames"), "{refusal}");
    let mode = |name| file(name).metadata().expect("the file is made").mode() & 0o777;
    assert_eq!(["control", "cookie"].map(mode), [0o660, 0o640]);
    let status = service.status();
    let mut services = status["services"].as_array().into_iter().flatten();
    let added = services.find(|service| service["onion"] == *onion).expect("it is handed over");
    assert_eq!(added["pow_queue_rate"].as_u64(), has_pow.then_some(77), "{added:#}");
    assert_eq!(added["backends"][0]["address"], *target, "{added:#}");

    // One user's streams share a circuit.
    let open = || {
        let user = fresh_user();
        client.stream(&onion, 80, &user).ok().map(|stream| (stream, user))
    };
    let (mut first, user) = wait_until("a stream opens", 90, open)
        .unwrap_or_else(|error| panic!("{error}\n{}", service.log()));
    assert!(client.stream(&onion, 80, &user).is_err(), "a circuit has one stream at most");
    assert!(echoes(&mut first, 5));
    nix::sys::signal::kill(process(new), nix::sys::signal::Signal::SIGKILL).expect("it runs");
}
