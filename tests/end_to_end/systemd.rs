//! What the service reports to systemd: a socket of the test takes systemd's place.

use std::net::{TcpListener, TcpStream};
use std::os::fd::AsFd as _;
use std::os::unix::net::{UnixDatagram, UnixListener, UnixStream};
use std::sync::Arc;
use std::sync::mpsc::{Receiver, sync_channel};
use std::time::Duration;

use command_fds::{CommandFdExt as _, FdMapping};
use kit::{Config, Json as _, Place, Process, Signal, assert_has, echoes, send_signal};
use rustbalance_types::sync::Mutex;

use crate::scene::{Steps as _, echoing, lab, said, start};

const ALIVE: &str = "WATCHDOG=1";

/// In systemd's place: reads each message at once, as systemd does.
pub(crate) struct Manager {
    place: Place,
    /// Every line so far.
    told: Arc<Mutex<Vec<String>>>,
    /// Wakes a test at once, which can then see what was true at the message.
    news: Receiver<()>,
}

impl Manager {
    pub(crate) fn new() -> Manager {
        let (place, told) = (Place::new(), Arc::<Mutex<Vec<_>>>::default());
        let socket = UnixDatagram::bind(place.path("notify")).expect("the path is short");
        let lines = Arc::clone(&told);
        let (tell, news) = sync_channel(1);
        // Ends with the test program.
        std::thread::spawn(move || {
            let mut message = [0; 4096];
            while let Ok(length) = socket.recv(&mut message) {
                let text = String::from_utf8_lossy(&message[..length]);
                lines.lock().extend(text.lines().map(str::to_owned));
                let _ = tell.try_send(());
            }
        });
        Manager { place, told, news }
    }

    /// Has a process report to this manager.
    pub(crate) fn manage(&self, config: Config) -> Config {
        config.env("NOTIFY_SOCKET", self.place.name("notify"))
    }

    /// As [`Manager::manage`], with a watchdog of two seconds.
    fn watch(&self, config: Config) -> Config {
        self.manage(config).env("WATCHDOG_USEC", 2_000_000)
    }

    /// Returns how many lines have begun with `what`.
    fn count(&self, what: &str) -> usize {
        self.told.lock().iter().filter(|line| line.starts_with(what)).count()
    }

    /// Waits until `service` has told something so often.
    #[track_caller]
    pub(crate) fn wait_for(&self, service: &Process, what: &str, times: usize) {
        let deadline = kit::clock::now() + Duration::from_secs(120);
        while self.count(what) < times {
            let left = deadline.saturating_duration_since(kit::clock::now());
            service.expect(self.news.recv_timeout(left).map_err(|_| format!("no {what}")));
        }
    }
}

#[test]
fn systemd_is_told_of_ready_alive_and_stopping() {
    let manager = Manager::new();
    let service = manager.watch(Config::new()).start(lab());
    manager.wait_for(&service, "READY=1", 1);
    assert!(manager.count("STATUS=") > 0);
    for _ in 0..3 {
        let before = manager.count(ALIVE);
        service.wait_until(ALIVE, 20, || manager.count(ALIVE) > before);
    }
    // Messages from before the signal are counted before it: the answer may come at once.
    assert_eq!(manager.count("READY=1"), 1);
    service.signal(Signal::SIGHUP);
    manager.wait_for(&service, "READY=1", 2);
    assert_eq!(
        ["RELOADING=1", "MONOTONIC_USEC=", "STOPPING=1"].map(|it| manager.count(it)),
        [1, 1, 0]
    );
    assert!(service.stop(30).success());
    manager.wait_for(&service, "STOPPING=1", 1);
    assert_eq!(manager.count("STOPPING=1"), 1);
}

#[test]
fn a_core_that_hangs_starves_the_watchdog() {
    let manager = Manager::new();
    let fault = format!("core-hung:1:{}", manager.place.name("now"));
    let service = manager.watch(Config::new().fault(fault)).start(lab());
    manager.wait_for(&service, ALIVE, manager.count(ALIVE) + 1);
    // On a busy machine any core may have been late before.
    let before = service.err().len();
    manager.place.write("now", "");
    service.wait_until("the log names the core", 30, || {
        service.err()[before..].lines().any(|it| it.contains("not alive") && it.contains("data-1"))
    });
    let told = manager.count(ALIVE);
    kit::pause(Duration::from_secs(4));
    assert_eq!(manager.count(ALIVE), told, "a core hangs");
}

/// Proves that the command returns when the main process has changed, before the old process has
/// drained; and that the old process neither stops the unit nor delays its restart.
#[test]
fn the_upgrade_command_returns_when_systemd_has_a_new_main_process() {
    let manager = Manager::new();
    let service = start(&manager.watch(echoing().with("drain_s = 600")));
    let _held = service.open();
    let upgraded = service.run("upgrade");
    let (new, version) = (service.serving().expect("a process answers"), env!("CARGO_PKG_VERSION"));
    service.adopt(new);
    assert_eq!(upgraded.code, 0, "{upgraded:?}\n{}", service.log());
    let text = said(upgraded);
    assert_has(&text, &[&format!("{new} has taken over")]);
    assert_has(&text, &[&format!("version {version}, starts the new program")]);
    assert_has(&text, &[&format!("new process: version {version} from /")]);
    manager.wait_for(&service, &format!("MAINPID={new}"), 1);

    service.signal(Signal::SIGTERM);
    service.wait_for_log("a second signal", 30);
    send_signal(new, Signal::SIGKILL);
    service.wait(60);
    assert_eq!(manager.count("STOPPING=1"), 0);
}

#[test]
fn sockets_that_systemd_has_bound_are_served_also_by_the_next_process() {
    let place = Place::new();
    let path = place.name("front.sock");
    let unix = UnixListener::bind(&path).expect("the path is free");
    let [address, unused] = [kit::free_address(), kit::free_address()];
    let [tcp, spare] = [address, unused].map(|it| TcpListener::bind(it).expect("the port is free"));
    let connect = || TcpStream::connect(address).expect("the socket listens");
    // Before there is a process: that is what such a socket is for.
    let mut early = connect();

    // systemd knows the process's number when it writes the environment; here a shell does.
    let mut shell = lab().command("sh");
    shell.args(["-c", "export LISTEN_PID=$$; exec \"$@\"", "sh", kit::binary()]);
    let copies = [unix.as_fd(), tcp.as_fd(), spare.as_fd()].map(|fd| fd.try_clone_to_owned());
    let copies = (3..).zip(copies.into_iter().flatten());
    let mappings = copies.map(|(child_fd, parent_fd)| FdMapping { parent_fd, child_fd });
    shell.fd_mappings(mappings.collect()).expect("each has a number of its own");
    let config = echoing().with("drain_s = 3").listen(format!("unix:{path}")).listen(address);
    let config = config.env("LISTEN_FDS", 3).env("LISTEN_FDNAMES", "front:port:spare");
    let mut service = config.launch_by(shell, lab(), &place);
    service.wait_until_ready();

    let assert_served = || {
        assert!(echoes(&mut connect(), 5));
        assert!(echoes(&mut UnixStream::connect(&path).expect("the socket listens"), 5));
        let listens = service.status()["listens"].take();
        assert_eq!(Vec::from_iter(listens.list().iter().map(|it| &it["passed"])), [true; 2]);
    };
    assert!(echoes(&mut early, 5));
    drop(early);
    assert_served();
    assert_has(&service.log(), &[&format!("{unused} (spare)")]);
    // No child gets one by chance.
    for fd in 3..=5 {
        let info = service.proc(&format!("fdinfo/{fd}"));
        let flags = info.lines().find_map(|line| line.strip_prefix("flags:")).expect("Linux tells");
        let flags = i32::from_str_radix(flags.trim(), 8).expect("the flags are octal");
        assert_ne!(flags & nix::libc::O_CLOEXEC, 0, "{fd}");
    }
    assert_ne!(service.upgrade(), service.pid());
    assert_served();
    service.end(30);
    // They are systemd's as before.
    connect();
    assert!(place.has("front.sock"));
}
