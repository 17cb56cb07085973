//! A sealed master key: locked and opened while the service runs, handed over in an upgrade, and
//! closed at a start until the operator comes.

use std::process::{Command, Stdio};

use kit::{
    Answer, Config, Place, Process, Program, Signal, Visitors, assert_lacks, echo, echoes,
    fresh_user, reaches,
};
use support::descriptors::{RENEWAL, wait_for_renewal};
use support::introducer::{Introducer, Meeting};

use crate::clients::authorized;
use crate::points::keeps_its_descriptor;
use crate::pow;
use crate::scene::{
    PRIVATE, Steps as _, assert_all_served, client, client_within, echoing, lab, newcomer, start,
    start_in, told,
};

/// Opens the keys of these tests.
pub(crate) const PASSPHRASE: &str = "correct horse battery staple";

/// The value of `unlock` for the file that [`sealed_key`] writes.
const FROM_FILE: &str = "file:passphrase";

fn with_passphrase(command: &mut Command, passphrase: &str) -> Answer {
    let program = Program::start(command.args(["--passphrase-fd", "0"]).stdin(Stdio::piped()));
    program.type_line(passphrase);
    program.finish(300)
}

/// Runs a command of `rustbalance vault` with a passphrase.
pub(crate) fn vault(service: &Process, passphrase: &str, command: &str) -> Answer {
    with_passphrase(&mut service.command(["vault", command]), passphrase)
}

/// Runs `rustbalance vault unlock` without a passphrase, and without a terminal to ask at.
pub(crate) fn unlock_unattended(service: &Process) -> Answer {
    let mut command = Command::new("setsid");
    command.args(["--wait", kit::binary(), "vault", "unlock", "--socket"]).arg(service.socket());
    Answer::of(service.place.enter(&mut command))
}

/// Opens the keys with the passphrase.
#[track_caller]
pub(crate) fn unlock(service: &Process) {
    assert_eq!(vault(service, PASSPHRASE, "unlock").ok(), "main: open\n");
}

/// Returns a place with `sealed.key` and the file `passphrase`, and the secret bytes of the key.
pub(crate) fn sealed_key() -> (Place, Vec<u8>) {
    let place = Place::new();
    place.new_key("plain.key");
    with_passphrase(&mut place.command("key seal plain.key sealed.key"), PASSPHRASE).ok();
    let secret = place.bytes("plain.key").split_off(32);
    place.remove("plain.key");
    place.write_private("passphrase", format!("{PASSPHRASE}\n"));
    (place, secret)
}

/// Returns a service with that key, which is opened like this.
fn config(unlock: &str, stored_periods: u8) -> Config {
    let lines = format!("drain_s = 3\nvault.stored_periods = {stored_periods}");
    Config::new().with(lines).set("vault.unlock", unlock).set("service.key", "sealed.key")
}

#[track_caller]
fn assert_keys(service: &Process, state: &str) {
    assert_eq!(service.main()["vault"]["state"], state);
}

#[track_caller]
fn wait_for_keys(service: &Process, state: &str) {
    service.wait_for_main(state, 5, |main| main["vault"]["state"] == state);
}

/// A client that knows the points of an earlier process finds the new ones after a while.
#[track_caller]
fn wait_until_served(service: &Process) {
    service.wait_until("it serves", 120, || client().fetch_fresh(&service.onion, 80, "/").ok());
}

#[test]
fn a_flood_while_the_key_is_locked_closes_no_point_until_hsdirs_have_its_successor() {
    let config = config(FROM_FILE, 0).backends([echo()]).with(pow::table(pow::RATE));
    let service = start_in(&config, &sealed_key().0);
    let (holder, onion) = (newcomer("locked-flood"), &service.onion);
    assert!(reaches(&holder, onion), "{}", service.log());
    service.ask("vault lock --all");
    let flood = Introducer::start(lab(), client(), onion, Meeting::Nowhere, pow::PACE);
    pow::wait_for(&service, "expired_total", |expired| expired > 0);
    drop(flood);
    pow::wait_for(&service, "queue", |queue| queue == 0);
    assert!(reaches(&holder, onion) && service.logged(RENEWAL) == 0, "{}", service.log());

    unlock(&service);
    let _flood = Introducer::following(lab(), client(), onion, Meeting::Nowhere, pow::PACE);
    wait_for_renewal(&service, 1);
    service.wait_until_reached(&holder, onion);
}

#[test]
fn a_sealed_key_is_locked_opened_and_handed_over() {
    let service = start_in(&config(FROM_FILE, 0), &sealed_key().0);
    service.visit(1);
    assert_keys(&service, "open");

    // Locked, and opened as the configuration says.
    assert_eq!(service.ask("vault lock"), "main: locked");
    wait_for_keys(&service, "locked");
    service.visit(1);
    let main = service.main();
    assert_eq!([&main["state"], &main["vault"]["memory"]], ["ready", "plain"]);
    // To try a passphrase takes a core a while, and no client notices.
    let visitors = Visitors::fetching(client(), &service.onion);
    assert_eq!([(); 3].map(|()| vault(&service, "wrong", "unlock").code), [1; 3]);
    assert_all_served(visitors, &service);
    assert_eq!(unlock_unattended(&service).ok(), "main: open\n");
    wait_for_keys(&service, "open");

    // From now on a person has to open it. An upgrade does not ask.
    service.configure(&config("wait", 0));
    service.upgrade();
    assert_keys(&service, "open");
    service.visit(1);

    // Locked, it cannot hand over: the new process ends, and this one goes on.
    service.ask("vault lock");
    let running = service.signal_serving(Signal::SIGUSR2);
    service.wait_for_log("keys of the running process are locked", 60);
    service.visit(1);
    assert_eq!(service.serving(), Some(running));
    assert_lacks(&service.log(), &[PASSPHRASE]);
}

#[test]
fn a_start_without_the_passphrase_publishes_what_was_stored_or_waits() {
    const STORED: &str = "state/credentials-main";
    let (place, _) = sealed_key();
    let mut service = start_in(&config(FROM_FILE, 20), &place);
    service.wait_until("credentials are stored", 60, || place.has(STORED));

    // With stored credentials it publishes, until the operator locks everything.
    service.restart(Signal::SIGTERM, &config("wait", 20));
    assert_keys(&service, "locked");
    wait_until_served(&service);
    service.ask("vault lock --all");
    assert!(!place.has(STORED));

    // Without them it waits for the operator.
    service.stop(30);
    let mut service = config("wait", 20).launch(lab(), &place).answering();
    wait_for_keys(&service, "locked");
    told(unlock_unattended(&service), 1, &["--passphrase-fd"]);
    told(vault(&service, "wrong", "unlock"), 1, &["passphrase is wrong"]);
    assert_keys(&service, "locked");
    unlock(&service);
    service.wait_until_ready();
    wait_until_served(&service);

    // Nothing is left of the key, in memory or on the disk.
    assert!(!service.stored_points().is_empty());
    told(service.run("vault wipe --yes"), 0, &["removed", "SSDs, and file systems"]);
    wait_for_keys(&service, "locked");
    assert!(!place.has("sealed.key") && !place.has(STORED) && service.stored_points().is_empty());
    assert_lacks(&service.log(), &[PASSPHRASE]);
}

#[test]
fn stored_points_come_back_when_the_key_is_unlocked() {
    let mut service = config(FROM_FILE, 0).start_in(lab(), &sealed_key().0);
    keeps_its_descriptor(&mut service, |service| {
        service.kill();
        *service = config("wait", 0).launch(lab(), &service.place);
        service.wait_for_main("the locked service has new points", 60, |main| {
            main["instances"][0]["intro_points"] == 3
        });
        unlock(service);
        service.wait_until_ready();
    });
}

/// The private generation cannot publish without the key, so the public generation has to turn
/// private.
#[test]
fn a_service_turns_private_while_its_key_is_locked() {
    let public = config(FROM_FILE, 0).backends([echo()]);
    let service = start_in(&public, &sealed_key().0);
    let mut strangers = service.wait_for_stream(client(), &service.onion, &fresh_user());
    service.ask("vault lock");
    service.reload(&public.with(PRIVATE));
    service.wait_for_main("the service is private", 30, |main| main["clients"].is_object());
    let alice = authorized(&service.ask("client add alice"));
    service.wait_until_cut(client(), &mut strangers);
    service.wait_until_reached(&alice, &service.onion);
    assert!(!reaches(&client_within(10), &service.onion));
    assert_keys(&service, "locked");
}

#[test]
fn sealing_a_key_with_little_memory_cuts_no_stream() {
    let service = start(&echoing().set("memory_max", "192 MiB"));
    let user = fresh_user();
    let mut streams = [(); 10].map(|()| service.wait_for_stream(client(), &service.onion, &user));
    // Each command after the first opens the file, so that many checks of the memory meet a scrypt.
    for _ in 0..3 {
        vault(&service, PASSPHRASE, "seal").ok();
    }
    assert!(streams.iter_mut().all(|stream| echoes(stream, 5)), "{}", service.log());
    assert_lacks(&service.log(), &["MB are held"]);
}
