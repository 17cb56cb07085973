//! Where the onion address appears: in `hostname_file` and at a terminal, and in no log.

use std::io::Write as _;
use std::process::{Command, Stdio};

use nix::sys::signal::Signal;
use serde_json::Value;
use support::program::{NO_NETWORK, Place};
use support::running::Process;
use support::service::onion_of;

fn configure(place: &Place, file: &str) {
    place.configure(&format!(
        "state_dir = \"state\"\n[turbo]\ninstances = 1\n[[service]]\nhostname_file = \"{file}\"\n\
         [[service.port]]\nvirtual = 80\nhello = true\n{NO_NETWORK}"
    ));
}

/// The standard output of a command that is given the configuration, and has to succeed.
fn output(place: &Place, command: &[&str]) -> String {
    let answer = place.rustbalance(&[command, &["--config", "rustbalance.toml"]].concat());
    assert_eq!(answer.code, 0, "{command:?}: {answer:?}");
    answer.out
}

fn service_status(place: &Place) -> Value {
    let status = serde_json::from_str::<Value>(&output(place, &["status", "--json"]));
    status.expect("the command prints JSON")["services"][0].take()
}

#[test]
fn the_address_is_written_at_the_start_and_at_a_reload_but_never_over_a_key() {
    let place = Place::new();
    let read = |file: &str| std::fs::read(place.path(file)).ok();
    configure(&place, "hostname");
    assert!(output(&place, &["check", "--explain"]).contains("/hostname\"\n"));
    let mut process = Process::start(&place);
    let line = format!("{}\n", service_status(&place)["onion"].as_str().expect("an address"));
    assert_eq!(process.wait_for("the file", |_| read("hostname")), line.as_bytes());

    let key = read("state/main.key").expect("the start has made a key");
    configure(&place, "state/main.key");
    process.signal(Signal::SIGHUP);
    let error = |_: &Process<'_>| service_status(&place)["hostname_file_error"].take();
    let text = process.wait_for("the error", |process| error(process).as_str().map(str::to_owned));
    assert!(text.contains("main.key: the file holds something else"), "{text}");
    assert!(support::unfolded(&output(&place, &["status"])).contains(&text));
    assert_eq!(read("state/main.key"), Some(key));

    std::fs::write(place.path("other"), "earlier.onion\n").expect("the place is writable");
    configure(&place, "other");
    process.signal(Signal::SIGHUP);
    process.wait_for("no error", |process| error(process).is_null().then_some(()));
    assert_eq!(read("other"), Some(line.into_bytes()));
}

/// The command that runs the binary at a terminal, and copies that terminal to standard output.
fn at_a_terminal(place: &Place, arguments: &str) -> Command {
    let line = format!("exec setpriv --pdeathsig KILL '{}' {arguments}", support::binary());
    let mut command = Command::new("script");
    command.args(["--quiet", "--flush", "--command", &line, "/dev/null"]);
    command.current_dir(place.path("")).stdin(Stdio::piped());
    command
}

#[test]
fn run_prints_the_address_only_at_a_terminal() {
    let place = Place::new();
    configure(&place, "hostname");
    let first_line = |process: &Process<'_>| {
        let out = process.read("out");
        let mut lines = out.split_inclusive('\n').filter(|line| line.ends_with('\n'));
        lines.find(|line| line.starts_with("onion ")).map(|line| line.trim_end().to_owned())
    };
    let mut process = Process::start(&place);
    let onion = onion_of(&process.status().expect("it answers"));
    let line = process.wait_for("the line of the address", first_line);
    assert!(line.starts_with("onion [redacted] "), "{line}");
    assert!(line.contains("`rustbalance status`") && line.contains("`hostname_file`"), "{line}");
    process.signal(Signal::SIGTERM);
    assert_eq!(process.end().code(), Some(0));
    let log = process.read("out") + &process.read("err");
    assert!(!log.contains(&onion[..56]), "{log}");

    let command = at_a_terminal(&place, "run --config rustbalance.toml");
    let mut terminal = Process::spawn(&place, command);
    assert_eq!(terminal.wait_for("the address", first_line), format!("onion {onion}"));
    terminal.child.stdin.as_ref().expect("it is piped").write_all(b"\x03").expect("it reads");
    terminal.end();
}

#[test]
fn an_error_at_the_start_has_an_address_only_at_a_terminal() {
    let place = Place::new();
    let onion = "pg6mmjiyjmcrsslvykfwnntlaru7p5svn6y2ymmju6nubxndf4pscryd.onion";
    place.configure(&format!(
        "state_dir = \"state\"\n[[service]]\n[[service.port]]\nvirtual = 80\n\
         backends = [\"{onion}:no-port\"]\n{NO_NETWORK}"
    ));
    let refused = place.rustbalance(&["run", "--config", "rustbalance.toml"]);
    assert!(refused.code == 78 && refused.err.contains("[redacted]"), "{refused:?}");
    assert!(!refused.err.contains(&onion[..56]), "{refused:?}");
    let mut command = at_a_terminal(&place, "run --config rustbalance.toml");
    let mut terminal = Process::begin(&place, &mut command);
    terminal.end();
    assert!(terminal.read("out").contains(onion), "{}", terminal.read("out"));
}
