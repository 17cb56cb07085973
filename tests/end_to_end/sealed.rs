//! A sealed master key: locked and opened while the service runs, handed over in an upgrade, and
//! closed at a start until the operator comes.

use std::process::{Command, Output};
use std::time::Duration;

use nix::sys::signal::{Signal, kill};
use rustbalance_lab::client::fresh_user;
use rustbalance_lab::measure::has_ended;
use rustbalance_lab::{Client, wait_until};
use support::renewal::{RENEWAL, wait_for_renewal};

use crate::clients::{self, PRIVATE, wait_until_cut};
use crate::introducer::{Introducer, Meeting};
use crate::points::{keeps_its_descriptor, stored_points};
use crate::pow;
use crate::service::{Service, Spec, echo, echoes, reaches, state_dir};
use crate::upgrading::{process, serving, upgrade};

/// Run the program, with the passphrase in descriptor 3.
pub(crate) fn with_passphrase(passphrase: &str, arguments: &[&str]) -> Output {
    let script = "passphrase=$1; shift; printf '%s\\n' \"$passphrase\" | { exec 3<&0; \"$@\"; }";
    let mut command = Command::new("sh");
    command.args(["-c", script, "sh", passphrase, env!("CARGO_BIN_EXE_rustbalance")]);
    command.args(arguments).args(["--passphrase-fd", "3"]);
    command.output().expect("there is a shell")
}

/// `rustbalance vault ...`: its exit code, and what it says.
pub(crate) fn vault(
    service: &Service,
    passphrase: Option<&str>,
    arguments: &[&str],
) -> (i32, String) {
    let socket = state_dir(service).join("admin.sock").display().to_string();
    let all = [&["vault"], arguments, &["--socket", &socket]].concat();
    let output = match passphrase {
        Some(passphrase) => with_passphrase(passphrase, &all),
        None => {
            let mut command = Command::new("setsid");
            // Without a terminal it does not ask.
            command.arg("--wait").arg(env!("CARGO_BIN_EXE_rustbalance")).args(all);
            command.output().expect("there is setsid")
        }
    };
    let text = [output.stdout, output.stderr].concat();
    let text = String::from_utf8(text).expect("UTF-8");
    (output.status.code().expect("it ends by itself"), text)
}

/// What opens the key of these tests.
pub(crate) const PASSPHRASE: &str = "correct horse battery staple";

/// A directory with a sealed key, and the passphrase in the file `passphrase`.
fn place() -> tempfile::TempDir {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let at = |name: &str| dir.path().join(name).display().to_string();
    let (plain, sealed) = (at("plain.key"), at("sealed.key"));
    let made =
        Command::new(env!("CARGO_BIN_EXE_rustbalance")).args(["key", "new", &plain]).output();
    assert!(made.expect("the binary was built").status.success());
    let output = with_passphrase(PASSPHRASE, &["key", "seal", &plain, &sealed]);
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    std::fs::remove_file(plain).expect("it is there");
    let passphrase_file = dir.path().join("passphrase");
    std::fs::write(&passphrase_file, format!("{PASSPHRASE}\n")).expect("the directory is ours");
    let mode = std::os::unix::fs::PermissionsExt::from_mode(0o600);
    std::fs::set_permissions(&passphrase_file, mode).expect("the file is ours");
    dir
}

/// A service with this key, which is opened like this.
fn spec(unlock: &str, stored_periods: u8) -> Spec {
    let top_lines =
        format!("drain_s = 3\n[vault]\nunlock = {unlock:?}\nstored_periods = {stored_periods}");
    let service_lines = "key = \"sealed.key\"".to_owned();
    Spec { top_lines, service_lines, ..Spec::default() }
}

/// The state of the keys.
fn keys(service: &Service) -> String {
    service.service_status()["vault"]["state"].as_str().expect("a word").to_owned()
}

/// Wait until the keys are in this state.
fn wait_for_keys(service: &Service, state: &str) {
    wait_until(state, 5, || (keys(service) == state).then_some(())).expect(state);
}

/// Wait until a client gets a page: one that knows the points of an earlier process finds the new
/// ones after a while.
fn is_served(service: &Service, client: &Client) {
    wait_until("it serves", 120, || client.fetch_fresh(&service.onion, 80, "/").ok())
        .unwrap_or_else(|error| panic!("{error}\n{}", service.log()));
}

/// End the service; its files are left.
fn end(service: Service) -> tempfile::TempDir {
    let running = serving(&service).expect("it answers");
    kill(process(running), Signal::SIGTERM).expect("it runs");
    wait_until("it ends", 30, || has_ended(running).then_some(())).expect("it drains");
    { service }.take_dir()
}

#[test]
fn a_flood_while_the_key_is_locked_closes_no_point_until_hsdirs_have_its_successor() {
    let (lab, client) = crate::lab();
    let mut spec = Spec { backends: vec![echo()], ..spec("file:passphrase", 0) };
    spec.service_lines += &format!("\n{}", pow::table(2));
    let service = Service::start_in(lab, &spec, place());
    let holder = lab.client("locked-flood").expect("a client starts");
    assert!(reaches(&holder, &service.onion), "{}", service.log());
    assert_eq!(vault(&service, None, &["lock", "--all"]).0, 0);
    let silent = std::net::TcpListener::bind("127.0.0.1:0").expect("loopback has ports");
    let nowhere = Meeting::Nowhere(silent.local_addr().expect("it is bound"));
    let flood = Introducer::start(lab, client, &service.onion, nowhere, pow::PACE);
    pow::wait_for(&service, "expired_total", |expired| expired > 0);
    drop(flood);
    pow::wait_for(&service, "queue", |queue| queue == 0);
    assert!(
        reaches(&holder, &service.onion) && !service.log().contains(RENEWAL),
        "{}",
        service.log()
    );

    assert_eq!(vault(&service, Some(PASSPHRASE), &["unlock"]).0, 0);
    let _flood = Introducer::following(lab, client, &service.onion, nowhere, pow::PACE);
    wait_for_renewal(&service, 1);
    let is_served = || reaches(&holder, &service.onion).then_some(());
    wait_until("the holder is served", 120, is_served).expect("it has fetched the puzzle");
}

#[test]
fn a_sealed_key_is_locked_opened_and_handed_over() {
    let (lab, client) = crate::lab();
    let service = Service::start_in(lab, &spec("file:passphrase", 0), place());
    let fetch = || client.fetch_fresh(&service.onion, 80, "/").map(drop);
    fetch().expect("it serves");
    assert_eq!(keys(&service), "open");

    // Locked, and opened as the configuration says.
    assert_eq!(vault(&service, None, &["lock"]), (0, "main: locked\n".to_owned()));
    wait_for_keys(&service, "locked");
    fetch().expect("it serves on");
    let status = service.service_status();
    assert_eq!((&status["state"], &status["vault"]["memory"]), (&"ready".into(), &"plain".into()));
    // To try a passphrase takes a core a while, and no client notices.
    std::thread::scope(|scope| {
        let tries = || [(); 3].map(|()| vault(&service, Some("wrong"), &["unlock"]).0);
        let tried = scope.spawn(tries);
        while !tried.is_finished() {
            fetch().expect("it serves on");
        }
        assert_eq!(tried.join().expect("no panic"), [1; 3]);
    });
    assert_eq!(vault(&service, None, &["unlock"]), (0, "main: open\n".to_owned()));
    wait_for_keys(&service, "open");

    // From now on a person has to open it. An upgrade does not ask.
    service.configure(lab, &spec("wait", 0));
    upgrade(lab, &service).unwrap_or_else(|error| panic!("{error}\n{}", service.log()));
    assert_eq!(keys(&service), "open");
    fetch().expect("the points have moved");

    // Locked, it cannot hand over: the new process ends, and this one goes on.
    assert_eq!(vault(&service, None, &["lock"]).0, 0);
    let running = serving(&service).expect("it answers");
    kill(process(running), Signal::SIGUSR2).expect("it runs");
    service.wait_for_log("keys of the running process are locked", 20);
    fetch().expect("the old one serves on");
    assert_eq!(serving(&service), Some(running));
    assert!(!service.log().contains(PASSPHRASE));
}

#[test]
fn a_start_without_the_passphrase_publishes_what_was_stored_or_waits() {
    let (lab, client) = crate::lab();
    let service = Service::start_in(lab, &spec("file:passphrase", 20), place());
    let stored = state_dir(&service).join("credentials-main");
    wait_until("credentials are stored", 20, || stored.exists().then_some(()))
        .unwrap_or_else(|error| panic!("{error}\n{}", service.log()));

    // With stored credentials it publishes, until the operator locks everything.
    let service = Service::start_in(lab, &spec("wait", 20), end(service));
    assert_eq!(keys(&service), "locked");
    is_served(&service, client);
    assert_eq!(vault(&service, None, &["lock", "--all"]).0, 0);
    assert!(!stored.exists());

    // Without them it waits for the operator.
    let mut service = Service::start_closed(lab, &spec("wait", 20), end(service));
    wait_until("it answers, locked", 30, || {
        (service.try_status()?["services"][0]["vault"]["state"] == "locked").then_some(())
    })
    .unwrap_or_else(|error| panic!("{error}\n{}", service.log()));
    let (code, text) = vault(&service, None, &["unlock"]);
    assert!(code == 1 && text.contains("--passphrase-fd"), "{code}: {text}");
    let (code, text) = vault(&service, Some("wrong"), &["unlock"]);
    assert!(code == 1 && text.contains("passphrase is wrong"), "{code}: {text}");
    assert_eq!(keys(&service), "locked");
    assert_eq!(vault(&service, Some(PASSPHRASE), &["unlock"]), (0, "main: open\n".to_owned()));
    service.wait_until_ready();
    is_served(&service, client);

    // Nothing is left of the key, in memory or on the disk.
    assert!(!stored_points(&service).is_empty());
    let (code, text) = vault(&service, None, &["wipe", "--yes"]);
    let warns = text.contains("SSDs, and file systems");
    assert!(code == 0 && text.contains("removed") && warns, "{code}: {text}");
    wait_for_keys(&service, "locked");
    let state = state_dir(&service);
    assert!(!state.with_file_name("sealed.key").exists() && !stored.exists());
    assert!(stored_points(&service).is_empty());
    assert!(!service.log().contains(PASSPHRASE));
}

#[test]
fn stored_points_come_back_when_the_key_is_unlocked() {
    let (lab, _) = crate::lab();
    let mut service = Service::start_in(lab, &spec("file:passphrase", 0), place());
    keeps_its_descriptor(&mut service, |service| {
        service.signal(Signal::SIGKILL);
        service.wait(30);
        *service = Service::start_closed(lab, &spec("wait", 0), service.take_dir());
        wait_until("the locked service has new points", 60, || {
            let status = service.try_status()?;
            (status["services"][0]["instances"][0]["intro_points"] == 3).then_some(())
        })
        .unwrap_or_else(|error| panic!("{error}\n{}", service.log()));
        assert_eq!(vault(service, Some(PASSPHRASE), &["unlock"]).0, 0);
        service.wait_until_ready();
    });
}

/// The private generation cannot publish without the key, so the public generation has to turn
/// private.
#[test]
fn a_service_turns_private_while_its_key_is_locked() {
    let (lab, stranger) = crate::lab();
    let public = Spec { backends: vec![echo()], ..spec("file:passphrase", 0) };
    let service = Service::start_in(lab, &public, place());
    let open = || stranger.stream(&service.onion, 80, &fresh_user()).ok();
    let mut open = wait_until("a stranger is served", 120, open).expect("the service is public");
    assert_eq!(vault(&service, None, &["lock"]).0, 0);
    let service_lines = format!("{}\n{PRIVATE}", public.service_lines);
    service.configure(lab, &Spec { service_lines, ..public });
    service.signal(Signal::SIGHUP);
    let is_private = || service.service_status()["clients"].is_object().then_some(());
    wait_until("the service is private", 30, is_private)
        .unwrap_or_else(|error| panic!("{error}\n{}", service.log()));
    let line = clients::run(&service, &["client", "add", "alice"]);
    let (alice, _keys) = clients::client(lab, "auth-locked", &line);
    wait_until_cut(&service, stranger, &mut open);
    wait_until("alice is served", 120, || reaches(&alice, &service.onion).then_some(()))
        .unwrap_or_else(|error| panic!("{error}\n{}", service.log()));
    assert!(!reaches(&stranger.clone().with_timeout(Duration::from_secs(10)), &service.onion));
    assert_eq!(keys(&service), "locked");
}

#[test]
fn sealing_a_key_with_little_memory_cuts_no_stream() {
    let (lab, client) = crate::lab();
    let top_lines = "memory_max = \"192 MiB\"".to_owned();
    let service =
        Service::start(lab, &Spec { backends: vec![echo()], top_lines, ..Spec::default() });
    let user = fresh_user();
    let open = |_| {
        let stream = || client.stream(&service.onion, 80, &user).ok();
        wait_until("a client is served", 120, stream).expect("it is")
    };
    let mut streams: Vec<_> = (0..10).map(open).collect();
    // Each command after the first opens the file, so that many checks of the memory meet a scrypt.
    for _ in 0..3 {
        let (code, said) = vault(&service, Some(PASSPHRASE), &["seal"]);
        assert_eq!(code, 0, "{said}");
    }
    assert!(streams.iter_mut().all(|stream| echoes(stream, 5)), "{}", service.log());
    assert!(!service.log().contains("MB are held"), "{}", service.log());
}
