//! The streams that stay with the old process after an upgrade, and the commands that end them.

use std::io::{ErrorKind, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::thread::JoinHandle;
use std::time::Duration;

use kit::{
    Config, Json as _, Process, Signal, assert_has, backend, echo, echoes, fresh_user, has_ended,
};
use support::daemon;
use support::upgrading::OTHER_LINKS;

use crate::scene::{Steps as _, client, echoing, lab, rest, start};
use crate::sealed::{PASSPHRASE, vault};

const CUT_BY_THE_END: &str = "the process ends, and cuts its open streams";

/// Moves bytes on a stream to an echo. The thread is finished once the stream is cut.
fn keep_moving(mut stream: impl Read + Write + Send + 'static) -> JoinHandle<()> {
    assert!(echoes(&mut stream, 1), "the stream is open");
    std::thread::spawn(move || {
        while echoes(&mut stream, 1000) {
            kit::pause(Duration::from_millis(50));
        }
    })
}

/// Returns a service in front of an echo, and the address of its listener.
fn config(drain_s: u64) -> (Config, SocketAddr) {
    let address = kit::free_address();
    let lines = format!("drain_s = {drain_s}\nlisten.service = 'main'");
    (echoing().instances(1).listen(address).with(lines), address)
}

/// Opens a stream through the listener.
fn connect(address: SocketAddr) -> TcpStream {
    let mut stream = TcpStream::connect(address).expect("the listener is open");
    stream.set_read_timeout(Some(Duration::from_secs(120))).expect("the timeout is not zero");
    assert!(echoes(&mut stream, 1), "the listener serves");
    stream
}

#[track_caller]
fn wait_for_end(service: &Process, old: u32, moving: &JoinHandle<()>) {
    // The stream's end may arrive after the last process has gone.
    let is_over = || (has_ended(old) && moving.is_finished()).then_some(());
    service.expect(kit::wait_until("the old process ends", 90, is_over));
}

/// The cut of the idle streams shows that `drain_s` has passed.
#[test]
fn moving_streams_outlast_drain_s_and_obey_a_reload_a_removal_and_a_stop() {
    let (config, address) = config(8);
    let second = "[[service]]\nname = 'second'\n[[service.port]]\nvirtual = 80";
    let service = start(&config.clone().with(format!("{second}\nbackends = ['{}']", echo())));
    // The streams of one user share a circuit.
    let user = fresh_user();
    let open = |onion: &str| service.expect(client().stream(onion, 80, &user));
    let moving = [keep_moving(open(&service.onion)), keep_moving(connect(address))];
    let of_second = keep_moving(open(service.status()["services"][1]["onion"].text()));
    let (mut idle_onion, mut idle_listener) = (open(&service.onion), connect(address));
    let old = service.upgrade_by_command();

    let reset = idle_listener.read(&mut [0]).map_err(|error| error.kind());
    assert_eq!(reset, Err(ErrorKind::ConnectionReset), "{}", service.log());
    assert_eq!(idle_onion.read(&mut [0]).ok(), Some(0), "C tor shows every END as the end of file");
    service.wait_for_log("cut streams that moved no bytes", 90);
    assert!(!of_second.is_finished(), "{}", service.log());

    service.configure(&config.backends([backend(|mut stream| drop(stream.write_all(b"new")))]));
    service.ask("reload");
    service.wait_until("the removed service's stream is cut", 90, || of_second.is_finished());
    assert_has(&service.log(), &["cutting a removed service's streams"]);
    assert_eq!(rest(open(&service.onion)), "new");
    assert_eq!(service.total("rendezvous_total"), 0, "the old process has served that stream");
    assert!(!moving.iter().any(JoinHandle::is_finished) && !has_ended(old), "{}", service.log());

    service.end(90);
    wait_for_end(&service, old, &moving[1]);
    assert_has(&service.log(), &[CUT_BY_THE_END]);
}

/// Asserts that the old process with this stream ends for `cause`, as the `count`th one.
#[track_caller]
fn is_ended(service: &Process, (mut stream, old): (TcpStream, u32), cause: &str, count: usize) {
    assert!(!echoes(&mut stream, 1), "{cause}: the command has returned before the cut");
    service.wait_until(cause, 90, || has_ended(old));
    assert_has(&service.log(), &[&format!("ends at once: {cause}")]);
    assert_eq!(service.logged(CUT_BY_THE_END), count, "{}", service.log());
}

#[test]
fn the_next_upgrade_and_a_wipe_end_the_old_process_and_a_lock_does_if_that_has_the_key() {
    // Longer than the test, so an idle stream keeps each old process.
    let (config, address) = config(600);
    let service = config.start(lab());
    let upgrade_with_stream = || (connect(address), service.upgrade_by_command());
    let unlock = || vault(&service, PASSPHRASE, "unlock").ok();

    let with_plain_key = upgrade_with_stream();
    vault(&service, PASSPHRASE, "seal").ok();
    service.ask("vault lock");
    is_ended(&service, with_plain_key, "its keys are locked", 1);
    unlock();

    let mut without_key = upgrade_with_stream();
    service.ask("vault lock");
    assert_ne!(service.run("upgrade").code, 0, "the keys are locked");
    assert!(echoes(&mut without_key.0, 1000), "{}", service.log());
    unlock();

    let with_credentials = upgrade_with_stream();
    is_ended(&service, without_key, "the next upgrade begins", 2);
    service.ask("vault lock --all");
    is_ended(&service, with_credentials, "its keys are locked", 3);
    unlock();

    let last = upgrade_with_stream();
    service.ask("vault wipe --yes");
    is_ended(&service, last, "the keys are wiped", 4);
    service.end(90);
}

#[test]
fn an_upgrade_cuts_moving_streams_with_drain_s_0_and_where_it_is_rationed() {
    let (config, address) = config(0);
    let service = config.start(lab());
    for (count, lines) in [(1, ""), (2, OTHER_LINKS)] {
        let moving = keep_moving(connect(address));
        service.configure(&config.clone().with("drain_s = 2").with(lines));
        wait_for_end(&service, service.upgrade_by_command(), &moving);
        assert_eq!(service.logged(CUT_BY_THE_END), count, "{}", service.log());
        assert_eq!(service.logged("circuits are rationed") > 0, count == 2, "{}", service.log());
    }
    service.end(90);
}

#[test]
fn an_old_process_gives_its_daemon_up_and_ends_when_the_new_one_is_killed() {
    let (config, address) = config(5);
    let service = config.daemons(lab(), 1).start(lab());
    let daemon = || daemon::process(&daemon::directory(&service, 1));
    let old_daemon = service.wait_until("a daemon runs", 90, daemon);
    let moving = keep_moving(connect(address));
    let old = service.upgrade_by_command();
    service.wait_until("a new daemon runs", 90, || daemon().filter(|new| *new != old_daemon));
    assert!(!moving.is_finished() && !has_ended(old), "{}", service.log());
    service.signal_serving(Signal::SIGKILL);
    wait_for_end(&service, old, &moving);
}
