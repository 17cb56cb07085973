//! The library inside another program: the examples, reached by a real client.

use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use kit::{Answer, Config, Place, Program, Value, eventually, fresh_user, repository};

use crate::scene::{client, lab, line};

fn spawn(program: &Path, place: &Place, arguments: &[&str]) -> Program {
    let mut command = Command::new(program);
    let program = Program::start(place.enter(&mut command).args(arguments).stdin(Stdio::piped()));
    lab().keep(program.pid()).expect("the program runs");
    program
}

/// Runs an example on the lab's network.
fn example(name: &str, place: &Place) -> Program {
    // The lab's tables stand below `arti`; the program takes what is in there.
    let whole: toml::Table = lab().arti_toml().parse().expect("the lab writes TOML");
    place.write("arti.toml", toml::to_string(&whole["arti"]).expect("the tables were TOML"));
    spawn(&kit::built(&format!("examples/{name}")), place, &[&place.name("state"), "arti.toml"])
}

/// Returns the rest of a line of a program, which has to begin with `prefix`.
#[track_caller]
fn after(program: &Program, number: usize, prefix: &str) -> String {
    let line = line(program, number);
    line.strip_prefix(prefix).expect(&line).to_owned()
}

/// Returns the status and the text of a page.
fn get(onion: &str, path: &str, user: &str) -> Option<(u16, String)> {
    let answer = client().fetch(onion, 80, path, user).ok()?;
    Some((answer.status, String::from_utf8_lossy(&answer.body).into_owned()))
}

#[test]
fn the_short_example_serves_its_router_on_an_onion_address() {
    let place = Place::new();
    let program = example("embed_hello", &place);
    let url = after(&program, 0, "http://");
    let onion = url.strip_suffix('/').expect("the line is a URL");
    let (_, page) = eventually("the service is published", 120, || get(onion, "/", &fresh_user()));
    assert_eq!(page, "Hello\n");
}

#[test]
fn a_tokio_program_serves_changes_its_backends_and_stops() {
    let place = Place::new();
    let program = example("embed_axum", &place);
    let onion = after(&program, 0, "onion ");
    assert_eq!(line(&program, 1), "ready");

    let page = || get(&onion, "/", &fresh_user()).expect("the program serves").1;
    let first = page();
    assert!(first.starts_with("Hello, circuit "), "{first}");
    program.type_line("status");
    let status: Value = line(&program, 2).parse().expect("a status is JSON");
    let backend = &status["services"][0]["backends"][0];
    assert_eq!([&backend["address"], &backend["state"]], ["handler:shop", "up"]);

    for (command, text) in [("maintenance", "It works"), ("open", "Hello, circuit")] {
        program.type_line(command);
        eventually("the ports change", 10, || page().contains(text));
    }
    program.type_line("stop");
    assert!(program.wait(30).success(), "{}", program.log());
}

/// Links the gate with `panic = "abort"` against the libraries of this build. The last crate
/// chooses the panic runtime, and a profile of its own would compile every dependency again.
fn build_gate(place: &Place) -> PathBuf {
    let run = |command: &mut Command| Answer::of(command.current_dir(repository())).ok();
    let mut cargo = Command::new(env!("CARGO"));
    // Build scripts of dependencies run again if they see the variables of this package.
    for (name, _) in std::env::vars() {
        if name.starts_with("CARGO_PKG_") || name.starts_with("CARGO_MANIFEST_") {
            cargo.env_remove(name);
        }
    }
    let arguments = "build --locked --workspace --examples --message-format=json";
    let built = run(cargo.args(arguments.split(' ')));
    let gate = place.path("embed_gate");
    let mut rustc = Command::new("rustc");
    rustc.args(["--edition=2024", "-Cpanic=abort", "examples/embed_gate.rs", "-o"]).arg(&gate);
    for message in built.lines().filter_map(|line| line.parse::<Value>().ok()) {
        let name = message["target"]["name"].as_str().unwrap_or_default();
        let files = message["filenames"].as_array().into_iter().flatten();
        for file in files.filter_map(Value::as_str) {
            let folder = Path::new(file).parent().expect("Cargo prints absolute paths");
            rustc.arg(format!("-Ldependency={}", folder.display()));
            let is_library = file.ends_with(".rlib") || file.ends_with(".rmeta");
            if is_library && ["axum", "rustbalance", "tokio"].contains(&name) {
                rustc.arg(format!("--extern={name}={file}"));
            }
        }
    }
    run(&mut rustc);
    gate
}

/// Passes the gate as a new client, and returns the site's page.
fn pass(onion: &str) -> String {
    let user = fresh_user();
    assert_eq!(eventually("the gate answers", 120, || get(onion, "/pass", &user)).0, 200);
    get(onion, "/", &user).expect("the site answers").1
}

#[test]
fn a_gate_that_aborts_on_panic_prefers_and_bans_circuits_and_rotates_its_mirror() {
    let place = Place::new();
    let config = Config::bare().with("drain_s = 1\nadded_services_max = 2");
    place.write("gate.toml", config.text(&lab().arti_toml()));
    let gate = spawn(&build_gate(&place), &place, &[&place.name("gate.toml")]);
    assert_eq!(line(&gate, 0), "panic = \"abort\"");

    let first = after(&gate, 1, "mirror ");
    assert_eq!(pass(&first), "The site, on mirror-1\n");
    let flooder = fresh_user();
    let statuses = [(); 4].map(|()| get(&first, "/", &flooder).map(|(status, _)| status));
    assert_eq!(statuses, [Some(403), Some(403), Some(403), None]);

    gate.type_line("");
    assert_eq!(pass(&after(&gate, 2, "mirror ")), "The site, on mirror-2\n");
    eventually("the first mirror is gone", 60, || get(&first, "/pass", &fresh_user()).is_none());
    gate.finish(30).ok();
}
