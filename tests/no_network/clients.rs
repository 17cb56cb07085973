//! Each way to remove an authorized client closes the service's circuits, and a command changes
//! only the service that it names.

use kit::{Config, Json as _, Process, Value};

use crate::common::{CLIENT, service};

/// Each service is named after the way in which it loses its client.
const SERVICES: [&str; 8] =
    ["kept", "api", "command", "deleted", "flag", "kept-first", "moved", "replaced"];

/// Returns the private [`SERVICES`]. `moved_to` is the directory of the clients of `moved`.
fn config(moved_to: &str) -> Config {
    SERVICES.into_iter().fold(Config::bare().instances(1), |config, name| {
        let directory = if name == "moved" { moved_to } else { name };
        config.with(service(name, &format!("clients.directory = '{directory}'")))
    })
}

/// Returns the services whose circuits a removal has closed, by the log.
fn disconnected(process: &Process) -> Vec<String> {
    let log = process.err();
    let lines = log.lines().filter(|line| line.contains("closed the circuits"));
    let lines = lines.filter_map(|line| line.parse::<Value>().ok());
    lines.filter_map(|line| Some(line["fields"]["service"].as_str()?.to_owned())).collect()
}

#[test]
fn every_removal_closes_the_circuits_unless_it_asks_to_keep_them() {
    let process = config("moved").start_offline();
    for name in SERVICES {
        process.ask(format!("client add bob --service {name}"));
    }
    process.run("client remove bob --service kept --keep-circuits --disconnect").fails(64, &[]);
    process.ask("client remove bob --service kept --keep-circuits");
    process.ask("client remove bob --service kept-first --keep-circuits");
    process.ask("client remove bob --service kept-first");
    process.ask("client remove bob --service command");
    process.ask("client remove bob --service flag --disconnect");
    let order = r#"{"order": "remove", "service": "api", "name": "bob"}"#;
    process.expect(kit::api(&process.socket(), "POST /api/v1/clients/order", order, 90));
    process.place.remove("deleted/bob.auth");
    process.place.write("replaced/bob.auth", CLIENT);
    process.place.directory("empty");
    process.configure(&config("empty"));
    process.ask("reload");

    let mut closed = process.wait_until("the circuits close", 90, || {
        Some(disconnected(&process)).filter(|closed| closed.len() >= SERVICES.len() - 1)
    });
    closed.sort();
    assert_eq!(closed, SERVICES[1..]);
}

#[test]
fn a_command_changes_only_its_service_although_another_has_the_same_directory() {
    let first = || Config::bare().instances(1).with(service("a", "clients.directory = 'clients'"));
    let process = first().start_offline();
    let names = |of: &str| {
        let listed = process.run(format!("client list --json --service {of}")).json();
        Vec::from_iter(listed.list().iter().map(|client| client["name"].clone()))
    };
    process.ask("client add alice --service a");
    process.place.write("clients/bob.auth", CLIENT);
    process.place.shell("ln -s clients link");
    process.configure(&first().with(service("b", "clients.directory = 'link'")));
    process.ask("reload");
    assert_eq!(names("a"), ["alice", "bob"]);
    assert_eq!(names("b"), ["bob"]);

    let file = process.place.read("clients/alice.auth");
    process.ask("client add alice --service b");
    process.ask("client remove alice --service b");
    process.ask("client remove bob --service a");
    process.ask("reload");
    assert_eq!(names("a"), ["alice"]);
    assert_eq!(names("b"), ["bob"]);
    assert_eq!(process.place.read("clients/alice.auth"), file);
}
