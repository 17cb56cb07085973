//! The far end and the real binary exchange bytes, and the far end notices a wrong one.

#[path = "service/lying_cache.rs"]
mod lying_cache;

use std::io::{BufRead as _, BufReader, Lines, Read as _, Write as _};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::path::Path;
use std::process::{Child, ChildStdout, Command, Stdio};

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use serde_json::{Value, json};

/// The tables of the service.
const SERVICE: &str =
    "[[service]]\nname = \"main\"\n[[service.port]]\nvirtual = 80\nbackends = [BACKEND]\n";

/// A program that ends with this.
struct Program {
    child: Child,
    lines: Lines<BufReader<ChildStdout>>,
    /// Has its standard error.
    log: tempfile::NamedTempFile,
}

impl Program {
    fn start(command: &mut Command) -> Program {
        let log = tempfile::NamedTempFile::new().expect("a file");
        command.stderr(log.reopen().expect("the file is there"));
        let child = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn();
        let mut child = child.expect("the workspace was built");
        let lines = BufReader::new(child.stdout.take().expect("it is piped")).lines();
        Program { child, lines, log }
    }

    fn log(&self) -> String {
        std::fs::read_to_string(&self.log).unwrap_or_default()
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
        eprint!("{}", self.log());
    }
}

/// Starts the far end with these `arguments`, and a service with these `tables`. `backend` maps the
/// far end's backend to the service's. Returns both programs and the ready service's address.
fn start(
    dir: &Path,
    arguments: &[&str],
    tables: &str,
    backend: impl FnOnce(&Value) -> Value,
) -> (Program, Program, String) {
    start_with(dir, arguments, &format!("turbo.instances = 2\n{SERVICE}{tables}"), backend)
}

/// As [`start`], with the configuration from its top on. [`SERVICE`] is a part of it.
fn start_with(
    dir: &Path,
    arguments: &[&str],
    config: &str,
    backend: impl FnOnce(&Value) -> Value,
) -> (Program, Program, String) {
    let program = Path::new(env!("CARGO_BIN_EXE_far-end"));
    let mut far = Program::start(Command::new(program).args(arguments));
    let network: Value = far.line().parse().expect("it prints JSON");
    let config = format!(
        "state_dir = {:?}\n{}{}",
        dir.join("state"),
        config.replace("BACKEND", &backend(&network["backend"]).to_string()),
        network["arti"].as_str().expect("it is text"),
    );
    let file = dir.join("rustbalance.toml");
    std::fs::write(&file, config).expect("there is room");
    let rustbalance = || Command::new(program.with_file_name("rustbalance"));
    let mut service = Program::start(rustbalance().args(["run", "--config"]).arg(&file));
    while service.line() != "ready" {}
    let status = rustbalance().args(["status", "--json", "--config"]).arg(&file).output();
    let status: Value =
        serde_json::from_slice(&status.expect("it was built").stdout).expect("JSON");
    let onion = status["services"][0]["onion"].as_str().expect("it has an address").to_owned();
    (far, service, onion)
}

#[test]
fn users_of_a_single_onion_service_fetch_checked_bytes_over_one_hop() {
    let dir = tempfile::tempdir().expect("a directory");
    let tables = "[single_onion]\nenabled = true\nlocation_is_public = true\n";
    let (mut far, _service, onion) = start(dir.path(), &["40"], tables, Value::clone);
    let joined = far.ask(&json!({ "join": { "onion": onion, "users": 80, "relays": 20 } }));
    assert_eq!([&joined["users_of_one_hop"], &joined["bytes"]], [80, 80_000], "{joined}");
    assert_eq!(far.ask(&json!({ "leave": { "keep": 8 } }))["users"], 8);
    // Many windows of each circuit.
    let fetched = far.ask(&json!({ "fetch": { "first": 0, "users": 8, "bytes": 2_000_000 } }));
    assert_eq!(fetched["bytes"], 16_000_000, "{fetched}");
    let sent = far.ask(&json!({ "upload": { "first": 0, "users": 8, "bytes": 500_000 } }));
    assert_eq!([&sent["bytes"], &sent["cgo_hops"]], [4_000_000, 0], "{sent}");
}

#[test]
fn a_wrong_byte_behind_guards_and_vanguards_is_reported() {
    let backend = TcpListener::bind("127.0.0.1:0").expect("loopback has ports");
    let address = json!(backend.local_addr().expect("it is bound"));
    std::thread::spawn(move || {
        for mut stream in backend.incoming().flatten() {
            let _ = stream.read_exact(&mut [0; 24]).and_then(|()| stream.write_all(&[0; 1000]));
        }
    });
    let dir = tempfile::tempdir().expect("a directory");
    let (mut far, _service, onion) = start(dir.path(), &["40"], "", |_| address);
    let joined = far.ask(&json!({ "join": { "onion": onion, "users": 1, "relays": 1 } }));
    assert_eq!(joined["error"], "user 0: a byte is wrong", "{joined}");
}

#[test]
fn bytes_go_both_ways_over_cgo_hops_in_each_mode_of_vanguards() {
    for (tables, hops) in [("", 5), ("[arti.vanguards]\nmode = \"lite\"\n", 4)] {
        let dir = tempfile::tempdir().expect("a directory");
        let (mut far, _service, onion) = start(dir.path(), &["--cgo", "40"], tables, Value::clone);
        let joined = far.ask(&json!({ "join": { "onion": onion, "users": 3, "relays": 3 } }));
        assert_eq!([&joined["hops"], &joined["cgo_hops"]], [3 * hops; 2], "{joined}");
        for command in ["upload", "fetch"] {
            let moved = far.ask(&json!({ command: { "first": 0, "users": 3, "bytes": 200_000 } }));
            assert_eq!(moved["bytes"], 600_000, "{moved}");
        }
    }
}

#[test]
fn a_wrong_byte_of_an_upload_is_reported() {
    let dir = tempfile::tempdir().expect("a directory");
    let (mut far, _service, onion) =
        start(dir.path(), &["40"], "", |backend| damaging_proxy(backend, 100_000));
    far.ask(&json!({ "join": { "onion": onion, "users": 1, "relays": 1 } }));
    let upload = |bytes: u64| json!({ "upload": { "first": 0, "users": 1, "bytes": bytes } });
    assert_eq!(far.ask(&upload(99_000))["bytes"], 99_000);
    assert_eq!(far.ask(&upload(101_000))["error"], "user 0: an uploaded byte is wrong or missing");
}

#[test]
fn a_slow_path_holds_the_service_back_by_its_delay_and_by_its_rate() {
    let dir = tempfile::tempdir().expect("a directory");
    let (mut far, _service, onion) = start(dir.path(), &["40"], "", Value::clone);
    far.ask(&json!({ "join": { "onion": onion, "users": 2, "relays": 2 } }));
    for (first, round_trip_ms, rate) in [(0, 400, 100_000_000), (1, 0, 30_000)] {
        let path = json!({ "round_trip_ms": round_trip_ms, "bytes_per_second": rate });
        // More than the first window, so the last byte waits for a SENDME.
        let fetched = far.ask(&json!({ "fetch_slowly": {
            "first": first, "users": 1, "bytes": 65_000, "per_second": 1000, "path": path,
        } }));
        assert!(fetched["served_ms_p50"].as_f64() >= Some(400.0), "{fetched}");
    }
}

#[test]
fn introductions_keep_their_rate_whether_or_not_the_service_answers() {
    let dir = tempfile::tempdir().expect("a directory");
    let (mut far, service, onion) = start(dir.path(), &["40"], "", Value::clone);
    let offer = |users: u32| {
        let load = json!({ "onion": onion, "users": users, "relays": 10, "per_second": 100 });
        json!({ "offer": load })
    };
    let served = far.ask(&offer(10));
    assert_eq!([&served["users"], &served["refused"]], [10, 0], "{served}");

    let pid = Pid::from_raw(service.child.id().cast_signed());
    kill(pid, Signal::SIGSTOP).expect("the service runs");
    // More than a closed loop would begin.
    let ignored = far.ask(&offer(70));
    assert_eq!([&ignored["offered"], &ignored["refused"]], [70, 70], "{ignored}");
    let rate = ignored["offered_per_second"].as_f64().expect("an offer has a rate");
    assert!((20.0..100.0).contains(&rate), "{ignored}");

    // Late answers find no user, and disturb no other.
    kill(pid, Signal::SIGCONT).expect("the service is stopped");
    let joined = far.ask(&json!({ "join": { "onion": onion, "users": 10, "relays": 10 } }));
    assert_eq!(joined["users"], 20, "{joined}");
}

#[test]
fn a_flood_moves_to_new_keys_with_the_descriptor_and_paying_users_are_served_through_it() {
    let dir = tempfile::tempdir().expect("a directory");
    let tables = "[service.pow]\nenabled = true\nqueue_rate = 5\n";
    let (mut far, service, onion) = start(dir.path(), &["40"], tables, Value::clone);
    let mut flood = |kind: &str, paying: u32| {
        far.ask(&json!({ "flood": {
            "onion": onion, "per_second": 300, "seconds": 4, "kind": kind,
            "paying_per_second": paying,
        } }))
    };
    // A user that comes to a point as it closes is lost, so the flood first lasts until the points
    // have been renewed.
    let is_renewed = || service.log().contains("the old ones close");
    assert!((0..15).any(|_| flood("unpaid", 0)["effort"] == 8 && is_renewed()));
    for kind in ["unpaid", "forged"] {
        let answer = flood(kind, 2);
        assert!(answer["bytes"] == 7000 && answer["offered"].as_u64() > Some(0), "{answer}");
    }
}

/// Users who come one by one all stay on the two cores of the links.
#[test]
fn sixteen_instances_close_no_download_for_memory_that_the_process_has() {
    let dir = tempfile::tempdir().expect("a directory");
    let config = format!("memory_max = \"512 MiB\"\nturbo.instances = 16\n{SERVICE}");
    let (mut far, _service, onion) = start_with(dir.path(), &["40"], &config, Value::clone);
    far.ask(&json!({ "join": { "onion": onion, "users": 1000, "waiting": 1 } }));
    far.ask(&json!({ "download": { "users": 1000 } }));
    let waited = far.ask(&json!({ "wait": { "seconds": 10 } }));
    assert_eq!(waited["users"], 1000, "{waited}");
    let mut status =
        Command::new(Path::new(env!("CARGO_BIN_EXE_far-end")).with_file_name("rustbalance"));
    let said = status
        .args(["status", "--json", "--socket"])
        .arg(dir.path().join("state/admin.sock"))
        .output();
    let status: Value = serde_json::from_slice(&said.expect("it was built").stdout).expect("JSON");
    assert_eq!(status["network"]["circuits_closed_total"]["memory"], 0, "{}", status["memory"]);
}

/// Starts a proxy to `backend` that inverts the byte at `offset` of each request; returns its
/// address.
fn damaging_proxy(backend: &Value, offset: u64) -> Value {
    let backend = backend.as_str().expect("an address is text").to_owned();
    let listener = TcpListener::bind("127.0.0.1:0").expect("loopback has ports");
    let address = json!(listener.local_addr().expect("a listener has an address"));
    let forward = move |mut from: &TcpStream, mut to: &TcpStream| {
        std::io::copy(&mut from.take(offset), &mut to)?;
        let mut byte = [0];
        from.read_exact(&mut byte)?;
        to.write_all(&[!byte[0]])?;
        std::io::copy(&mut from, &mut to)
    };
    std::thread::spawn(move || {
        for service in listener.incoming().flatten() {
            let backend = TcpStream::connect(&backend).expect("the backend listens");
            std::thread::scope(|scope| {
                scope.spawn(|| forward(&service, &backend));
                let _ = std::io::copy(&mut &backend, &mut &service);
                let _ = service.shutdown(Shutdown::Both);
            });
        }
    });
    address
}
