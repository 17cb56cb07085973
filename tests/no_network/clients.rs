//! Each way to remove an authorized client closes the service's circuits.

use rustbalance_vault::client_keys::generate;
use support::program::{NO_NETWORK, Place};
use support::running::Process;

/// Each service is named after the way in which it loses its client.
const SERVICES: [&str; 8] =
    ["kept", "kept-first", "command", "flag", "api", "deleted", "replaced", "moved"];

/// Configures the private [`SERVICES`]. `moved_to` is the directory of the last one's clients.
fn configure(place: &Place, moved_to: &str) {
    let service = |name: &str| {
        let directory = if name == "moved" { moved_to } else { name };
        format!(
            "[[service]]\nname = '{name}'\nclients.directory = '{directory}'\n\
             [[service.port]]\nvirtual = 80\nhello = true\n"
        )
    };
    let services = SERVICES.map(service).concat();
    place.configure(&format!("state_dir = 'state'\nturbo.instances = 1\n{services}{NO_NETWORK}"));
}

/// The services whose circuits a removal has closed, by the log.
fn disconnected(process: &Process<'_>) -> Vec<String> {
    let log = process.read("err");
    let lines = log.lines().filter(|line| line.contains("closed the circuits"));
    let service = |line| {
        let line: serde_json::Value = serde_json::from_str(line).ok()?;
        Some(line["fields"]["service"].as_str()?.to_owned())
    };
    lines.filter_map(service).collect()
}

#[test]
fn every_removal_closes_the_circuits_unless_it_asks_to_keep_them() {
    let place = Place::new();
    let run = |words: &str| {
        let line = format!("{words} --socket state/admin.sock");
        place.rustbalance(&line.split(' ').collect::<Vec<_>>())
    };
    let succeeds = |words: &str| {
        let answer = run(words);
        assert_eq!(answer.code, 0, "{words}: {answer:?}");
    };
    configure(&place, "moved");
    let mut process = Process::start(&place);
    SERVICES.iter().for_each(|name| succeeds(&format!("client add bob --service {name}")));

    assert_eq!(run("client remove bob --service kept --keep-circuits --disconnect").code, 64);
    succeeds("client remove bob --service kept --keep-circuits");
    succeeds("client remove bob --service kept-first --keep-circuits");
    succeeds("client remove bob --service kept-first");
    succeeds("client remove bob --service command");
    succeeds("client remove bob --service flag --disconnect");
    let order = r#"{"order": "remove", "service": "api", "name": "bob"}"#;
    let order: rustbalance_admin::ClientsCommand =
        serde_json::from_str(order).expect("the manual has this order");
    order.send(&place.path("state/admin.sock")).expect("bob is authorized");
    std::fs::remove_file(place.path("deleted/bob.auth")).expect("it was written");
    std::fs::write(place.path("replaced/bob.auth"), generate().0.to_string()).expect("it is ours");
    std::fs::create_dir(place.path("empty")).expect("there is room");
    configure(&place, "empty");
    succeeds("reload");

    let mut expected = SERVICES[1..].to_vec();
    expected.sort_unstable();
    let mut closed = process.wait_for("the circuits close", |process| {
        Some(disconnected(process)).filter(|closed| closed.len() >= expected.len())
    });
    closed.sort();
    assert_eq!(closed, expected);
}
