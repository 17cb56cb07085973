//! A real tor without a network: started, killed, started again, given other services, ended.

use std::path::Path;
use std::time::Duration;

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use tokio::sync::{mpsc, oneshot, watch};

use super::{Carried, Close, DaemonReport, DaemonSettings, run};
use crate::torrc::{HiddenPort, HiddenService};

/// An address with a valid checksum, which tor verifies.
const MASTER: &str = "4a2zwxetkje5lwvahfv75arzrctn6bznkwmosvfyobmyv2fc3idbpwyd.onion";

/// Longest wait for anything.
const PATIENCE: Duration = Duration::from_secs(60);

/// The first daemon, below this directory.
fn settings(root: &Path, extra: &str) -> DaemonSettings {
    DaemonSettings {
        number: 1,
        binary: crate::find_program(Path::new("tor")).expect("scripts/setup installs tor"),
        directory: root.join("1"),
        cpu: None,
        extra: format!("DisableNetwork 1\n{extra}"),
    }
}

/// A service of this name.
fn carried(settings: &DaemonSettings, name: &str) -> Carried {
    let socket = settings.directory.join("front.sock");
    let service = HiddenService {
        directory: settings.service_dir(name),
        ports: vec![HiddenPort { first: 80, last: 80, socket }],
        intro_points: 3,
        intro_dos: None,
        streams_max: None,
    };
    Carried { name: name.to_owned(), master: MASTER.to_owned(), service }
}

/// A report as text.
fn told(heard: &DaemonReport<'_>) -> String {
    match heard {
        DaemonReport::Descriptor { name, .. } => format!("descriptor {name}"),
        DaemonReport::NoDescriptor { name } => format!("none {name}"),
        DaemonReport::Guards { guards } => format!("{} guards", guards.len()),
        DaemonReport::Down { reason } => format!("down {reason}"),
    }
}

/// Wait until a report that begins with `what` arrives.
async fn wait_for(heard: &mut mpsc::Receiver<String>, what: &str) -> String {
    let found = async {
        loop {
            let one = heard.recv().await.expect("it runs");
            if one.starts_with(what) {
                return one;
            }
        }
    };
    let found = tokio::time::timeout(PATIENCE, found).await;
    found.unwrap_or_else(|_| panic!("{what} was not heard"))
}

/// The process that has this torrc.
fn process_of(torrc: &Path) -> Option<Pid> {
    let is = |pid: &i32| {
        let command = std::fs::read(format!("/proc/{pid}/cmdline")).unwrap_or_default();
        command.split(|byte| *byte == 0).any(|word| word == torrc.as_os_str().as_encoded_bytes())
    };
    let entries = std::fs::read_dir("/proc").expect("there is /proc").flatten();
    let mut pids = entries.filter_map(|entry| entry.file_name().to_str()?.parse().ok());
    pids.find(is).map(Pid::from_raw)
}

#[tokio::test]
async fn a_daemon_that_is_killed_comes_back_and_one_that_is_told_to_stop_ends() {
    let root = tempfile::tempdir().expect("a temporary directory");
    let settings = settings(root.path(), "");
    let torrc = settings.directory.join("torrc");
    let (services, seen) = watch::channel(vec![carried(&settings, "a")]);
    let (hear, mut heard) = mpsc::channel(1000);
    let (close, closes) = mpsc::channel(10);
    let (stop, mut stopped) = watch::channel(false);
    let hear = move |one: DaemonReport<'_>| {
        // The receiver is gone when the test has failed.
        let _ = hear.try_send(told(&one));
    };
    let stopping = async move {
        let _ = stopped.wait_for(|stop| *stop).await;
    };
    let running = run(&settings, seen, closes, hear, stopping);
    let test = async {
        // Without a network there are no guards.
        wait_for(&mut heard, "0 guards").await;
        wait_for(&mut heard, "none a").await;
        let (closed, told) = oneshot::channel();
        close.send(Close { circuit: 4_242, closed }).await.expect("it runs");
        assert_eq!(told.await, Ok(false), "it has no such circuit");
        let first = process_of(&torrc).expect("it runs");
        kill(first, Signal::SIGKILL).expect("it runs");
        // The control port may close before the process ends.
        let down = wait_for(&mut heard, "down the daemon ended").await;
        assert!(down.contains("signal: 9"), "{down}");
        wait_for(&mut heard, "none a").await;
        let second = process_of(&torrc).expect("it runs again");
        assert_ne!(first, second);
        services.send_modify(|all| all.push(carried(&settings, "b")));
        wait_for(&mut heard, "none b").await;
        // tor has read the torrc when it has made the keys.
        let made = settings.service_dir("b").join("hostname");
        let reload = async {
            while !made.exists() {
                wait_for(&mut heard, "none b").await;
            }
        };
        tokio::time::timeout(PATIENCE, reload).await.expect("tor reads its torrc again");
        assert_eq!(process_of(&torrc), Some(second), "and goes on");
        stop.send_replace(true);
    };
    tokio::join!(running, test);
    assert_eq!(process_of(&torrc), None);
}

#[tokio::test]
async fn a_daemon_that_refuses_its_configuration_says_why() {
    let root = tempfile::tempdir().expect("a temporary directory");
    let settings = settings(root.path(), "NoSuchOption 1");
    let (_services, seen) = watch::channel(vec![carried(&settings, "a")]);
    let (hear, mut heard) = mpsc::channel(1000);
    let (_close, closes) = mpsc::channel(10);
    let hear = move |one: DaemonReport<'_>| {
        let _ = hear.try_send(told(&one));
    };
    let running = run(&settings, seen, closes, hear, std::future::pending());
    tokio::select! {
        () = running => panic!("it is started again and again"),
        down = wait_for(&mut heard, "down") => {
            assert!(down.contains("the daemon ended (exit status: 1)"), "{down}");
            assert!(down.contains("NoSuchOption"), "{down}");
        }
    }
}

#[tokio::test]
async fn a_daemon_waits_until_the_one_before_it_has_left_its_directory() {
    let root = tempfile::tempdir().expect("a temporary directory");
    let settings = settings(root.path(), "");
    let (_services, seen) = watch::channel(vec![carried(&settings, "a")]);
    let start = || {
        let ((hear, heard), (stop, stopped)) = (mpsc::channel(1000), oneshot::channel::<()>());
        let (settings, seen) = (settings.clone(), seen.clone());
        let hear = move |one: DaemonReport<'_>| drop(hear.try_send(told(&one)));
        tokio::spawn(async move {
            run(&settings, seen, mpsc::channel(1).1, hear, async { drop(stopped.await) }).await;
        });
        (stop, heard)
    };
    let (old, mut of_old) = start();
    wait_for(&mut of_old, "none a").await;
    let (_new, mut of_new) = start();
    assert_eq!(wait_for(&mut of_new, "").await, told(&DaemonReport::WITH_PREDECESSOR));
    drop(old);
    wait_for(&mut of_new, "none a").await;
}
