//! The library inside another program: the examples, reached by a real client.

use std::io::{BufRead as _, BufReader, Write as _};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

use rustbalance_lab::client::fresh_user;
use rustbalance_lab::{Lab, wait_until};
use serde_json::Value;

/// The program; ended when dropped.
struct Program(Child);

impl Drop for Program {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

impl Program {
    /// Run an example on the lab's network, with its state in this directory.
    fn start(lab: &Lab, name: &str, dir: &Path) -> Program {
        let example = Path::new(env!("CARGO_BIN_EXE_rustbalance")).with_file_name("examples");
        let example = example.join(name);
        assert!(
            example.exists(),
            "{}: build it with cargo build --workspace --examples",
            example.display()
        );
        // The lab's tables stand below `arti`; the program takes what is in there.
        let whole: toml::Table = lab.arti_toml().parse().expect("the lab writes TOML");
        let tables = toml::to_string(&whole["arti"]).expect("it was TOML");
        let arti = dir.join("arti.toml");
        std::fs::write(&arti, tables).expect("a file");
        Program::spawn(lab, &example, &[dir.join("state"), arti])
    }

    fn spawn(lab: &Lab, example: &Path, arguments: &[PathBuf]) -> Program {
        let child = lab
            .command(example.to_str().expect("the path is UTF-8"))
            .args(arguments)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::inherit())
            .spawn()
            .expect("the example was built");
        let program = Program(child);
        lab.keep(program.0.id()).expect("it runs");
        program
    }
}

#[test]
fn the_short_example_serves_its_router_on_an_onion_address() {
    let (lab, client) = crate::lab();
    let dir = tempfile::tempdir().expect("a temporary directory can be made");
    let mut program = Program::start(lab, "embed_hello", dir.path());
    let mut lines = BufReader::new(program.0.stdout.take().expect("it is piped")).lines();
    let url = lines.next().expect("the address comes first").expect("it is text");
    let onion = url.strip_prefix("http://").and_then(|rest| rest.strip_suffix('/'));
    let onion = onion.expect("a URL").to_owned();
    let fetched = wait_until("it is published", 60, || client.fetch_fresh(&onion, 80, "/").ok());
    assert_eq!(fetched.expect("it is served").body, b"Hello\n");
}

#[test]
fn a_tokio_program_serves_changes_its_backends_and_stops() {
    let (lab, client) = crate::lab();
    let dir = tempfile::tempdir().expect("a temporary directory can be made");
    let mut program = Program::start(lab, "embed_axum", dir.path());
    let mut words = program.0.stdin.take().expect("it is piped");
    let mut lines = BufReader::new(program.0.stdout.take().expect("it is piped")).lines();
    let mut line = || lines.next().expect("it tells more").expect("it is text");
    let onion = line().strip_prefix("onion ").expect("the address comes first").to_owned();
    assert_eq!(line(), "ready");

    let text = |path: &str| {
        let answer = client.fetch_fresh(&onion, 80, path).expect("it is served");
        String::from_utf8_lossy(&answer.body).into_owned()
    };
    let page = text("/");
    assert!(page.starts_with("Hello, circuit "), "{page}");
    words.write_all(b"status\n").expect("it reads");
    let status: Value = serde_json::from_str(&line()).expect("a status is JSON");
    let backend = &status["services"][0]["backends"][0];
    assert_eq!((&backend["address"], &backend["state"]), (&"handler:shop".into(), &"up".into()));

    words.write_all(b"maintenance\n").expect("it reads");
    let changed = |wanted: &str| text("/").contains(wanted).then_some(());
    wait_until("the built-in page", 10, || changed("It works")).expect("the ports change");
    words.write_all(b"open\n").expect("it reads");
    wait_until("the router", 10, || changed("Hello, circuit")).expect("the ports change back");
    words.write_all(b"stop\n").expect("it reads");
    let ended = wait_until("it ends", 30, || program.0.try_wait().expect("it is our child"));
    assert!(ended.expect("it ends").success());
}

/// Link the gate with `panic = "abort"` against the libraries of this build. The last crate chooses
/// the panic runtime, and a profile of its own would compile every dependency again.
fn build_gate(dir: &Path) -> PathBuf {
    let run = |command: &mut Command| {
        let output = command.current_dir(env!("CARGO_MANIFEST_DIR")).output().expect("it starts");
        assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
        String::from_utf8(output.stdout).expect("it prints text")
    };
    let mut cargo = Command::new(env!("CARGO"));
    // Build scripts of dependencies run again if they see the variables of this package.
    let is_of_package =
        |name: &String| name.starts_with("CARGO_PKG_") || name.starts_with("CARGO_MANIFEST_");
    for name in std::env::vars().map(|(name, _)| name).filter(is_of_package) {
        cargo.env_remove(name);
    }
    let built = run(cargo.args([
        "build",
        "--locked",
        "--workspace",
        "--examples",
        "--message-format=json",
    ]));
    let messages: Vec<Value> =
        built.lines().filter_map(|line| serde_json::from_str(line).ok()).collect();
    let gate = dir.join("embed_gate");
    let mut rustc = Command::new("rustc");
    rustc.args(["--edition=2024", "-Cpanic=abort", "examples/embed_gate.rs", "-o"]).arg(&gate);
    for message in &messages {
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

#[test]
fn a_gate_that_aborts_on_panic_prefers_and_bans_circuits_and_rotates_its_mirror() {
    let dir = tempfile::tempdir().expect("a temporary directory can be made");
    let gate = build_gate(dir.path());
    let (lab, client) = crate::lab();
    let config = dir.path().join("gate.toml");
    let keys = "state_dir = \"state\"\ndrain_s = 1\nadded_services_max = 2";
    std::fs::write(&config, format!("{keys}\n{}", lab.arti_toml())).expect("there is room");
    let mut program = Program::spawn(lab, &gate, &[config]);
    let mut input = program.0.stdin.take().expect("it is piped");
    let mut lines = BufReader::new(program.0.stdout.take().expect("it is piped")).lines();
    let mut line = || lines.next().expect("the gate prints more").expect("it is text");
    assert_eq!(line(), "panic = \"abort\"");
    let mut next_mirror = || line().strip_prefix("mirror ").expect("an address follows").to_owned();
    let get = |onion: &str, path, user: &str| {
        let answer = client.fetch(onion, 80, path, user).ok()?;
        Some((answer.status, String::from_utf8_lossy(&answer.body).into_owned()))
    };
    let visit = |onion: &str| {
        let user = fresh_user();
        let passed = wait_until("the gate answers", 60, || get(onion, "/pass", &user));
        assert_eq!(passed.expect("the mirror is reachable").0, 200);
        get(onion, "/", &user).expect("the site answers").1
    };

    let first = next_mirror();
    assert_eq!(visit(&first), "The site, on mirror-1\n");
    let flooder = fresh_user();
    let statuses = [(); 4].map(|()| get(&first, "/", &flooder).map(|(status, _)| status));
    assert_eq!(statuses, [Some(403), Some(403), Some(403), None]);

    input.write_all(b"\n").expect("the gate reads");
    assert_eq!(visit(&next_mirror()), "The site, on mirror-2\n");
    let is_gone = || get(&first, "/pass", &fresh_user()).is_none().then_some(());
    wait_until("the first mirror is gone", 60, is_gone).expect("the gate has removed it");
    drop(input);
    let ended = wait_until("the gate ends", 30, || program.0.try_wait().expect("it is our child"));
    assert!(ended.expect("the gate drains").success());
}
