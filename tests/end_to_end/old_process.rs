//! The streams that stay with the old process after an upgrade, and the commands that end them.

use std::io::{ErrorKind, Read, Write};
use std::net::TcpStream;
use std::thread::JoinHandle;
use std::time::Duration;

use nix::sys::signal::{Signal, kill};
use rustbalance_lab::client::fresh_user;
use rustbalance_lab::measure::has_ended;
use rustbalance_lab::{Lab, backend, free_port, wait_until};

use crate::clients::{run, try_run};
use crate::daemon;
use crate::sealed::{PASSPHRASE, vault};
use crate::service::{Service, Spec, ctor_table, echo, echoes, sum_of_instances};
use crate::upgrading::{process, serving, with_other_links};

const CUT_BY_THE_END: &str = "the process ends, and cuts its open streams";

/// A stream to an echo that moves bytes until it is cut.
struct MovingStream(JoinHandle<()>);

impl MovingStream {
    fn start(mut stream: impl Read + Write + Send + 'static) -> MovingStream {
        assert!(echoes(&mut stream, 1), "the stream is open");
        MovingStream(std::thread::spawn(move || {
            // The stream is cut long before these five minutes are over.
            let _ = wait_until("a cut", 300, || (!echoes(&mut stream, 1000)).then_some(()));
        }))
    }

    fn is_cut(&self) -> bool {
        self.0.is_finished()
    }
}

/// A service in front of an echo, with a listener. Returns the listener's port too.
fn spec(drain_s: u64) -> (Spec, u16) {
    let port = free_port().expect("loopback has ports");
    let spec = Spec {
        instances: 1,
        backends: vec![echo()],
        top_lines: format!("drain_s = {drain_s}"),
        port_lines: format!(
            "[[listen]]\naddress = \"127.0.0.1:{port}\"\nservice = \"main\"\nvirtual = 80"
        ),
        ..Spec::default()
    };
    (spec, port)
}

/// Opens a stream through the listener.
fn connect(port: u16) -> TcpStream {
    let mut stream = TcpStream::connect(("127.0.0.1", port)).expect("the listener is open");
    stream.set_read_timeout(Some(Duration::from_secs(120))).expect("the timeout is not zero");
    assert!(echoes(&mut stream, 1), "the listener serves");
    stream
}

/// Runs `rustbalance upgrade`, and returns the old process.
pub(crate) fn upgrade(lab: &Lab, service: &Service) -> u64 {
    let old = serving(service).expect("a process answers");
    run(service, &["upgrade"]);
    let new = serving(service).expect("the new process answers");
    lab.keep(new.try_into().expect("pids are small")).expect("the new process runs");
    old
}

fn wait_for(service: &Service, what: &str, mut is_so: impl FnMut() -> bool) {
    wait_until(what, 90, || is_so().then_some(()))
        .unwrap_or_else(|error| panic!("{error}\n{}", service.log()));
}

/// Stops the process that serves, and waits for its end.
pub(crate) fn stop(service: &Service) {
    let last = serving(service).expect("a process answers");
    kill(process(last), Signal::SIGTERM).expect("it runs");
    wait_for(service, "the last process ends", || has_ended(last));
}

/// The cut of the idle streams shows that `drain_s` has passed.
#[test]
fn moving_streams_outlast_drain_s_and_obey_a_reload_a_removal_and_a_stop() {
    let (lab, client) = crate::lab();
    let (mut spec, port) = spec(8);
    let second_service = "[[service]]\nname = \"second\"\n[[service.port]]\nvirtual = 80";
    spec.turbo_lines = format!("{second_service}\nbackends = {:?}", spec.backends);
    let service = Service::start(lab, &spec);
    let second = service.status()["services"][1]["onion"].take();
    // The streams of one user share a circuit.
    let user = fresh_user();
    let open = |onion: &str| client.stream(onion, 80, &user).expect("the service serves");
    let moving = [MovingStream::start(open(&service.onion)), MovingStream::start(connect(port))];
    let of_second = MovingStream::start(open(second.as_str().expect("it has an address")));
    let mut idle_onion = open(&service.onion);
    let mut idle_listener = connect(port);
    let old = upgrade(lab, &service);

    let reset = idle_listener.read(&mut [0]).map_err(|error| error.kind());
    assert_eq!(reset, Err(ErrorKind::ConnectionReset), "{}", service.log());
    assert_eq!(idle_onion.read(&mut [0]).ok(), Some(0), "C tor shows every END as the end of file");
    wait_for(&service, "a log line", || service.log().contains("cut streams that moved no bytes"));
    assert!(!of_second.is_cut(), "{}", service.log());

    let greeter = backend(|mut stream| drop(stream.write_all(b"new"))).expect("a port is free");
    service.configure(lab, &Spec { backends: vec![greeter], turbo_lines: String::new(), ..spec });
    run(&service, &["reload"]);
    wait_for(&service, "the removed service's stream is cut", || of_second.is_cut());
    assert!(service.log().contains("cutting a removed service's streams"), "{}", service.log());
    let mut greeting = String::new();
    open(&service.onion).read_to_string(&mut greeting).expect("the new backend answers");
    assert_eq!(greeting, "new");
    let new_circuits = sum_of_instances(&service.service_status(), "rendezvous_total");
    assert_eq!(new_circuits, 0, "the old process has served that stream");
    assert!(!moving.iter().any(MovingStream::is_cut) && !has_ended(old), "{}", service.log());

    stop(&service);
    wait_for(&service, "both have ended", || has_ended(old) && moving[1].is_cut());
    assert!(service.log().contains(CUT_BY_THE_END), "{}", service.log());
}

#[test]
fn the_next_upgrade_and_a_wipe_end_the_old_process_and_a_lock_does_if_that_has_the_key() {
    let (lab, _) = crate::lab();
    // Longer than the test, so an idle stream keeps each old process.
    let (spec, port) = spec(600);
    let service = Service::start(lab, &spec);
    let upgrade_with_stream = || (connect(port), upgrade(lab, &service));
    let command = |passphrase, arguments: &[&str]| {
        let (code, text) = vault(&service, passphrase, arguments);
        assert_eq!(code, 0, "{arguments:?}: {text}\n{}", service.log());
    };
    let mut ends = 0;
    let mut is_ended = |(mut stream, old): (TcpStream, u64), cause: &str| {
        assert!(!echoes(&mut stream, 1), "{cause}: the command has returned before the cut");
        wait_for(&service, cause, || has_ended(old));
        ends += 1;
        let log = service.log();
        assert!(log.contains(&format!("ends at once: {cause}")), "{log}");
        assert_eq!(log.matches(CUT_BY_THE_END).count(), ends, "{log}");
    };

    let with_plain_key = upgrade_with_stream();
    command(Some(PASSPHRASE), &["seal"]);
    command(None, &["lock"]);
    is_ended(with_plain_key, "its keys are locked");
    command(Some(PASSPHRASE), &["unlock"]);

    let mut without_key = upgrade_with_stream();
    command(None, &["lock"]);
    assert!(!try_run(&service, &["upgrade"]).status.success(), "the keys are locked");
    assert!(echoes(&mut without_key.0, 1000), "{}", service.log());
    command(Some(PASSPHRASE), &["unlock"]);

    let with_credentials = upgrade_with_stream();
    is_ended(without_key, "the next upgrade begins");
    command(None, &["lock", "--all"]);
    is_ended(with_credentials, "its keys are locked");
    command(Some(PASSPHRASE), &["unlock"]);

    let last = upgrade_with_stream();
    command(None, &["wipe", "--yes"]);
    is_ended(last, "the keys are wiped");
    stop(&service);
}

#[test]
fn an_upgrade_cuts_moving_streams_with_drain_s_0_and_where_it_is_rationed() {
    let (lab, _) = crate::lab();
    let (without_drain, port) = spec(0);
    let service = Service::start(lab, &without_drain);
    let with_drain = Spec { top_lines: "drain_s = 2".to_owned(), ..without_drain };
    for (turn, next) in [with_drain.clone(), with_other_links(&with_drain)].iter().enumerate() {
        let moving = MovingStream::start(connect(port));
        service.configure(lab, next);
        let old = upgrade(lab, &service);
        wait_for(&service, "the old process ends", || has_ended(old) && moving.is_cut());
        let log = service.log();
        assert_eq!(log.matches(CUT_BY_THE_END).count(), turn + 1, "{log}");
        assert_eq!(log.contains("circuits are rationed"), turn == 1, "{log}");
    }
    stop(&service);
}

#[test]
fn an_old_process_gives_its_daemon_up_and_ends_when_the_new_one_is_killed() {
    let (lab, _) = crate::lab();
    let root = tempfile::tempdir().expect("a temporary directory can be made");
    let (mut spec, port) = spec(5);
    spec.turbo_lines = ctor_table(lab, root.path(), 1);
    let service = Service::start(lab, &spec);
    let daemon = || daemon::process(&daemon::directory(&service, 1));
    let old_daemon = wait_until("a daemon runs", 90, daemon).expect("the service starts it");
    let moving = MovingStream::start(connect(port));
    let old = upgrade(lab, &service);
    wait_for(&service, "a new daemon runs", || daemon().is_some_and(|new| new != old_daemon));
    assert!(!moving.is_cut() && !has_ended(old), "{}", service.log());
    let new = serving(&service).expect("the new process answers");
    kill(process(new), Signal::SIGKILL).expect("it runs");
    wait_for(&service, "the old process ends", || has_ended(old) && moving.is_cut());
}
