//! The far end and the real binary exchange bytes, and the far end notices a wrong one.

use std::io::{BufRead as _, BufReader, Lines, Read as _, Write as _};
use std::net::TcpListener;
use std::path::Path;
use std::process::{Child, ChildStdout, Command, Stdio};

use serde_json::{Value, json};

/// A program that ends with this.
struct Program {
    child: Child,
    lines: Lines<BufReader<ChildStdout>>,
}

impl Program {
    fn start(command: &mut Command) -> Program {
        let child = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn();
        let mut child = child.expect("the workspace was built");
        let lines = BufReader::new(child.stdout.take().expect("it is piped")).lines();
        Program { child, lines }
    }

    fn line(&mut self) -> String {
        self.lines.next().expect("it runs").expect("it prints text")
    }

    fn ask(&mut self, command: &Value) -> Value {
        writeln!(self.child.stdin.as_ref().expect("it is piped"), "{command}").expect("it reads");
        self.line().parse().expect("it prints JSON")
    }
}

impl Drop for Program {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

/// The far end, a ready service with these `tables` and this `backend` or the far end's, and its
/// address.
fn start(dir: &Path, tables: &str, backend: Option<Value>) -> (Program, Program, String) {
    let program = Path::new(env!("CARGO_BIN_EXE_far-end"));
    let mut far = Program::start(Command::new(program).arg("40"));
    let network: Value = far.line().parse().expect("it prints JSON");
    let config = format!(
        "state_dir = {:?}\n[[service]]\nname = \"main\"\n[[service.port]]\nvirtual = 80\n\
         backends = [{}]\n[turbo]\ninstances = 2\n{tables}{}",
        dir.join("state"),
        backend.as_ref().unwrap_or(&network["backend"]),
        network["arti"].as_str().expect("it is text"),
    );
    let file = dir.join("rustbalance.toml");
    std::fs::write(&file, config).expect("there is room");
    let mut command = Command::new(program.with_file_name("rustbalance"));
    let mut service = Program::start(command.args(["run", "--config"]).arg(file));
    let onion = service.line().strip_prefix("onion ").expect("it comes first").to_owned();
    while service.line() != "ready" {}
    (far, service, onion)
}

#[test]
fn users_of_a_single_onion_service_fetch_checked_bytes_over_one_hop() {
    let dir = tempfile::tempdir().expect("a directory");
    let tables = "[single_onion]\nenabled = true\nlocation_is_public = true\n";
    let (mut far, _service, onion) = start(dir.path(), tables, None);
    let joined = far.ask(&json!({ "join": { "onion": onion, "users": 80, "relays": 20 } }));
    assert_eq!([&joined["users_of_one_hop"], &joined["bytes"]], [80, 80_000], "{joined}");
    assert_eq!(far.ask(&json!({ "leave": { "keep": 8 } }))["users"], 8);
    // Many windows of each circuit.
    let fetched = far.ask(&json!({ "fetch": { "first": 0, "users": 8, "bytes": 2_000_000 } }));
    assert_eq!(fetched["bytes"], 16_000_000, "{fetched}");
}

#[test]
fn a_wrong_byte_behind_guards_and_vanguards_is_reported() {
    let backend = TcpListener::bind("127.0.0.1:0").expect("loopback has ports");
    let address = json!(backend.local_addr().expect("it is bound"));
    std::thread::spawn(move || {
        for mut stream in backend.incoming().flatten() {
            let _ = stream.read_exact(&mut [0; 16]).and_then(|()| stream.write_all(&[0; 1000]));
        }
    });
    let dir = tempfile::tempdir().expect("a directory");
    let (mut far, _service, onion) = start(dir.path(), "", Some(address));
    let joined = far.ask(&json!({ "join": { "onion": onion, "users": 1, "relays": 1 } }));
    assert_eq!(joined["error"], "user 0: a byte is wrong", "{joined}");
}
