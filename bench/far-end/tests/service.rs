//! The far end and the real binary exchange bytes, and the far end notices a wrong one.

#[path = "service/lying_cache.rs"]
mod lying_cache;

use std::io::{Read as _, Write as _};
use std::net::{Shutdown, TcpStream};
use std::process::{Command, Stdio};

use kit::{Config, Json as _, Process, Program, Signal, Value, json};

/// Longest wait for an answer of the far end, which ends its own waits earlier.
const ANSWER_SECONDS_MAX: u64 = 400;

/// The program `far-end`.
struct Far {
    program: Program,
    /// The address of its backend.
    backend: String,
    /// A service with two instances on its network, before that backend.
    config: Config,
}

/// A service that is ready, and its far end.
struct Site {
    service: Process,
    far: Far,
}

impl Far {
    fn start(arguments: &[&str]) -> Far {
        let mut command = Command::new(env!("CARGO_BIN_EXE_far-end"));
        let program = Program::start(command.args(arguments).stdin(Stdio::piped()));
        let network = answer(&program, 0);
        let backend = network["backend"].text().to_owned();
        let config = Config::new().backends([&backend]).network(network["arti"].text());
        Far { program, backend, config }
    }

    fn ask(&self, command: &str, fields: Value) -> Value {
        let before = self.program.out().lines().count();
        self.program.type_line(&json!({ command: fields }).to_string());
        answer(&self.program, before)
    }

    /// Starts a service, whose configuration `change` makes of the usual one.
    fn serve(self, change: impl FnOnce(Config) -> Config) -> Site {
        let mut service = change(self.config.clone()).start_offline();
        service.wait_until_ready();
        Site { service, far: self }
    }
}

impl Site {
    fn start() -> Site {
        Far::start(&["40"]).serve(|config| config)
    }

    /// Gives a command that brings new users to the service.
    fn send(&self, command: &str, mut fields: Value) -> Value {
        fields["onion"] = json!(self.service.onion);
        self.far.ask(command, fields)
    }

    fn join(&self, users: usize, relays: usize) -> Value {
        self.send("join", json!({ "users": users, "relays": relays }))
    }

    /// Has each of the first `users` move so many bytes by `command`.
    fn transfer(&self, command: &str, users: usize, bytes: usize) -> Value {
        self.far.ask(command, json!({ "first": 0, "users": users, "bytes": bytes }))
    }
}

impl Drop for Site {
    fn drop(&mut self) {
        // The far end's answers do not show why the service has failed.
        eprint!("{}{}", self.far.program.err(), self.service.err());
    }
}

/// Waits for the far end's line with this number, from 0.
fn answer(far: &Program, number: usize) -> Value {
    kit::eventually("the far end answers", ANSWER_SECONDS_MAX, || {
        let ended = far.ended();
        let answer = far.out().lines().nth(number).and_then(|line| line.parse().ok());
        assert!(answer.is_some() || ended.is_none(), "the far end has ended: {}", far.log());
        answer
    })
}

#[test]
fn users_of_a_single_onion_service_fetch_checked_bytes_over_one_hop() {
    let site = Far::start(&["40"]).serve(Config::single_onion);
    let joined = site.join(80, 20);
    assert_eq!([&joined["users_of_one_hop"], &joined["bytes"]], [80, 80_000], "{joined}");
    assert_eq!(site.far.ask("leave", json!({ "keep": 8 }))["users"], 8);
    // Many windows of each circuit.
    let fetched = site.transfer("fetch", 8, 2_000_000);
    assert_eq!(fetched["bytes"], 16_000_000, "{fetched}");
    let sent = site.transfer("upload", 8, 500_000);
    assert_eq!([&sent["bytes"], &sent["cgo_hops"]], [4_000_000, 0], "{sent}");
}

#[test]
fn a_wrong_byte_behind_guards_and_vanguards_is_reported() {
    let zeros = kit::backend(|mut stream| {
        let _ = stream.read_exact(&mut [0; 24]).and_then(|()| stream.write_all(&[0; 1000]));
    });
    let site = Far::start(&["40"]).serve(|config| config.backends([zeros]));
    let joined = site.join(1, 1);
    assert_eq!(joined["error"], "user 0: a byte is wrong", "{joined}");
}

#[test]
fn bytes_go_both_ways_over_cgo_hops_in_each_mode_of_vanguards() {
    for (lines, hops) in [("", 5), ("arti.vanguards.mode = 'lite'", 4)] {
        let site = Far::start(&["--cgo", "40"]).serve(|config| config.with(lines));
        let joined = site.join(3, 3);
        assert_eq!([&joined["hops"], &joined["cgo_hops"]], [3 * hops; 2], "{joined}");
        for command in ["upload", "fetch"] {
            let moved = site.transfer(command, 3, 200_000);
            assert_eq!(moved["bytes"], 600_000, "{moved}");
        }
    }
}

#[test]
fn a_wrong_byte_of_an_upload_is_reported() {
    let far = Far::start(&["40"]);
    let proxy = damaging_proxy(far.backend.clone(), 100_000);
    let site = far.serve(|config| config.backends([proxy]));
    site.join(1, 1);
    assert_eq!(site.transfer("upload", 1, 99_000)["bytes"], 99_000);
    let damaged = site.transfer("upload", 1, 101_000);
    assert_eq!(damaged["error"], "user 0: an uploaded byte is wrong or missing");
}

#[test]
fn a_slow_path_holds_the_service_back_by_its_delay_and_by_its_rate() {
    let site = Site::start();
    site.join(2, 2);
    for (first, round_trip_ms, rate) in [(0, 400, 100_000_000), (1, 0, 30_000)] {
        // More than the first window, so the last byte waits for a SENDME.
        let download = json!({
            "first": first, "users": 1, "bytes": 65_000, "per_second": 1000,
            "path": { "round_trip_ms": round_trip_ms, "bytes_per_second": rate },
        });
        let fetched = site.far.ask("fetch_slowly", download);
        assert!(fetched["served_ms_p50"].as_f64() >= Some(400.0), "{fetched}");
    }
}

#[test]
fn introductions_keep_their_rate_whether_or_not_the_service_answers() {
    let site = Site::start();
    let offer = |users: u32| json!({ "users": users, "relays": 10, "per_second": 100 });
    let served = site.send("offer", offer(10));
    assert_eq!([&served["users"], &served["refused"]], [10, 0], "{served}");

    site.service.signal(Signal::SIGSTOP);
    // More than a closed loop would begin.
    let ignored = site.send("offer", offer(70));
    assert_eq!([&ignored["offered"], &ignored["refused"]], [70, 70], "{ignored}");
    let rate = ignored["offered_per_second"].as_f64().expect("an offer has a rate");
    assert!((20.0..100.0).contains(&rate), "{ignored}");

    // Late answers find no user, and disturb no other.
    site.service.signal(Signal::SIGCONT);
    let joined = site.join(10, 10);
    assert_eq!(joined["users"], 20, "{joined}");
}

#[test]
fn a_flood_moves_to_new_keys_with_the_descriptor_and_paying_users_are_served_through_it() {
    let pow = "pow = { enabled = true, queue_rate = 5 }";
    let site = Far::start(&["40"]).serve(|config| config.service(pow));
    let flood = |kind: &str, paying: u32| {
        let plan =
            json!({ "per_second": 300, "seconds": 4, "kind": kind, "paying_per_second": paying });
        site.send("flood", plan)
    };
    // A user that comes to a point as it closes is lost, so the flood first lasts until the points
    // have been renewed.
    let is_renewed = || site.service.logged("the old ones close") > 0;
    let renews = |_| flood("unpaid", 0)["effort"] == 8 && is_renewed();
    assert!((0..15).any(renews), "{}", site.service.report());
    for kind in ["unpaid", "forged"] {
        let answer = flood(kind, 2);
        assert!(answer["bytes"] == 7000 && answer["offered"].as_u64() > Some(0), "{answer}");
    }
}

/// Users who come one by one all stay on the two cores of the links.
#[test]
fn sixteen_instances_close_no_download_for_memory_that_the_process_has() {
    let site = Far::start(&["40"]).serve(|usual| usual.instances(16).set("memory_max", "512 MiB"));
    site.send("join", json!({ "users": 1000, "waiting": 1 }));
    site.far.ask("download", json!({ "users": 1000 }));
    let waited = site.far.ask("wait", json!({ "seconds": 10 }));
    assert_eq!(waited["users"], 1000, "{waited}");
    let status = site.service.status();
    assert_eq!(status["network"]["circuits_closed_total"]["memory"], 0, "{}", status["memory"]);
}

/// Starts a proxy to `backend` that inverts the byte at `offset` of each request; returns its
/// address.
fn damaging_proxy(backend: String, offset: u64) -> String {
    kit::backend(move |service| {
        let backend = TcpStream::connect(&backend).expect("the backend listens");
        std::thread::scope(|scope| {
            scope.spawn(|| damage(&service, &backend, offset));
            let _ = std::io::copy(&mut &backend, &mut &service);
            let _ = service.shutdown(Shutdown::Both);
        });
    })
}

fn damage(mut from: &TcpStream, mut to: &TcpStream, offset: u64) -> std::io::Result<u64> {
    std::io::copy(&mut from.take(offset), &mut to)?;
    let mut byte = [0];
    from.read_exact(&mut byte)?;
    to.write_all(&[!byte[0]])?;
    std::io::copy(&mut from, &mut to)
}
