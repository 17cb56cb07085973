//! The start as the system sees it: the checks before it, signals meanwhile, the parts that need no
//! Tor, and faults of the system (a hanging resolver or log, missing rights or memory).
//!
//! The real binary; the only relay that it knows is a closed port of loopback.

mod addresses;
mod backends;
mod full_disk;
mod late_address;
mod name_service;
mod open_files;
mod packaging;
mod paths;
mod refusals;
mod sealed;
mod seccomp;
mod targets;
mod upgrade;

use std::io::{Read as _, Write as _};
use std::net::{TcpListener, TcpStream, UdpSocket};
use std::os::unix::fs::PermissionsExt as _;
use std::os::unix::net::UnixDatagram;
use std::os::unix::process::CommandExt as _;
use std::process::Command;
use std::time::Duration;

use nix::sys::signal::Signal;
use rustbalance_lab::wait_until;
use rustbalance_runtime::ring;
use rustbalance_types::clock;
use serde_json::Value;
use support::free_address;
use support::program::{Answer, NO_NETWORK, Place};
use support::running::Process;

/// `run`, here.
const RUN: [&str; 3] = ["run", "--config", "rustbalance.toml"];

/// A place with the configuration of a service: lines of its port, and tables after it.
fn place(port: &str, tables: &str) -> Place {
    let place = Place::new();
    configure(&place, port, tables);
    place
}

/// See [`place`].
fn configure(place: &Place, port: &str, tables: &str) {
    place.configure(&format!(
        "state_dir = \"state\"\n[[service]]\nname = \"main\"\n[[service.port]]\nvirtual = 80\n\
         {port}\n{tables}\n{NO_NETWORK}"
    ));
}

/// A command with the rights of root and mounts of its own, which `script` makes; the binary's own
/// command stands behind it.
fn with_mounts(place: &Place, script: &str, arguments: &[&str]) -> Command {
    assert!(nix::unistd::geteuid().is_root(), "mounts of one's own are for root");
    let binary = place.command(&[]).get_program().to_owned();
    let mut command = Command::new("unshare");
    command.current_dir(place.path("")).args(["--mount", "sh", "-ec"]);
    command.arg(format!("{script}; exec \"$0\" \"$@\"")).arg(binary).args(arguments);
    command.env_remove("RUSTBALANCE_LOG").env_remove("JOURNAL_STREAM");
    command
}

/// What a command says.
fn answer(command: &mut Command) -> Answer {
    let output = command.output().expect("the program is there");
    let text = |bytes| String::from_utf8(bytes).expect("it writes UTF-8");
    let (out, err) = (text(output.stdout), text(output.stderr));
    Answer { code: output.status.code().unwrap_or(-1), out, err }
}

/// Wait until signals no longer end a process that has just begun, or its state directory is there.
fn wait_for_handlers(process: &Process<'_>, signals: &[Signal]) {
    let path = format!("/proc/{}/status", process.child.id());
    let deadline = clock::now() + Duration::from_secs(30);
    loop {
        let late = process.place.path("state").exists();
        let status = std::fs::read_to_string(&path).expect("it runs");
        let mask = |key: &str| {
            let mask = status.lines().find_map(|line| line.strip_prefix(key));
            u64::from_str_radix(mask.expect("the kernel tells it").trim(), 16).expect("it is hex")
        };
        let safe = mask("SigBlk:") | mask("SigCgt:");
        if signals.iter().all(|signal| safe & (1 << (*signal as u64 - 1)) != 0) {
            return;
        }
        assert!(!late, "it makes files before it has handlers");
        assert!(clock::now() < deadline, "it never has handlers");
    }
}

#[test]
fn a_signal_in_the_first_moments_waits_until_it_is_served() {
    let signals = [Signal::SIGHUP, Signal::SIGTERM, Signal::SIGUSR2];
    for delay_ms in [0, 1, 2, 5, 10, 20, 50, 100] {
        let place = place("hello = true", "[turbo]\ninstances = 1");
        let mut process = Process::begin(&place, &mut place.command(&RUN));
        wait_for_handlers(&process, &signals);
        let (since, delay) = (clock::now(), Duration::from_millis(delay_ms));
        while clock::since(since) < delay {
            std::hint::spin_loop();
        }
        process.signal(Signal::SIGHUP);
        process.wait_for("it says what SIGHUP does", |process| {
            process.read("err").contains("reload: ").then_some(())
        });
        process.wait_for("it goes on", |process| process.status());
    }
    let place = place("hello = true", "[turbo]\ninstances = 1");
    let mut process = Process::begin(&place, &mut place.command(&RUN));
    wait_for_handlers(&process, &signals);
    process.signal(Signal::SIGTERM);
    assert_eq!(process.end().code(), Some(0), "SIGTERM drains: {}", process.read("err"));
}

#[test]
fn backends_are_checked_before_there_is_tor() {
    let listener = TcpListener::bind("127.0.0.1:0").expect("loopback is up");
    let address = listener.local_addr().expect("it is bound");
    let check = "[service.port.check]\nkind = \"tcp\"\ninterval_s = 1\nrise = 1";
    let place = place(&format!("backends = [\"{address}\"]"), check);
    let mut process = Process::start(&place);
    listener.accept().expect("somebody looks whether it is there");
    process.wait_for("the check is good", |process| {
        let backend = process.status()?["services"][0]["backends"][0].clone();
        (backend["check"] == "ok" && backend["state"] == "up").then_some(())
    });
    assert_eq!(process.status().expect("it answers")["services"][0]["state"], "starting");
}

#[test]
fn a_nameserver_that_is_silent_holds_up_no_other_name() {
    // A name server that reads no query.
    let nameserver = UdpSocket::bind("127.9.8.7:53").expect("root may listen there");
    let names = ["a.test", "b.test", "c.test", "d.test", "e.test", "good.test"];
    let backends: Vec<_> = names.iter().map(|name| format!("\"{name}:80\"")).collect();
    let port = format!("backends = [{}]\nallow_hostnames = {names:?}", backends.join(", "));
    let place = place(&port, "[turbo]\ninstances = 1");
    let write = |name: &str, text: &str| {
        std::fs::write(place.path(name), text).expect("the directory is writable");
    };
    write("resolv.conf", "nameserver 127.9.8.7\noptions timeout:30 attempts:5\n");
    write("hosts", "127.0.0.1 localhost\n127.0.0.1 good.test\n");
    write("nsswitch.conf", "hosts: files dns\n");
    let script = "for file in resolv.conf hosts nsswitch.conf; do
        [ -e /etc/$file ] || touch /etc/$file; mount --bind $file /etc/$file; done";
    let mut process = Process::spawn(&place, with_mounts(&place, script, &RUN));
    let mut question = [0; 512];
    nameserver.recv(&mut question).expect("it is asked");
    let state = |process: &Process<'_>, at: usize| {
        process.status().map(|status| status["services"][0]["backends"][at]["state"].clone())
    };
    process.wait_for("the name in the file is found", |process| {
        (state(process, 5)? == "up").then_some(())
    });
    assert_eq!(state(&process, 0), Some(Value::from("down")));
    let counts = |process: &Process<'_>| process.status().map(|it| it["look_ups"].clone());
    process.wait_for("those that hang are counted", |process| {
        (counts(process)?["hanging"].as_u64() >= Some(5)).then_some(())
    });
    process.wait_for("the log tells of them", |process| {
        process.read("err").contains("no answer within 20 s").then_some(())
    });
    process.signal(Signal::SIGTERM);
    assert_eq!(process.end().code(), Some(0), "nobody waits for them at the end");
}

#[test]
fn a_journal_that_does_not_read_stops_nothing() {
    let place = place("hello = true", "[turbo]\ninstances = 1\n[log]\nformat = \"journald\"");
    let journal = UnixDatagram::bind(place.path("journal")).expect("the path is free");
    let script = "mount -t tmpfs none /run; mkdir -p /run/systemd/journal;
        touch /run/systemd/journal/socket; mount --bind journal /run/systemd/journal/socket";
    let mut command = with_mounts(&place, script, &RUN);
    command.env("RUSTBALANCE_LOG", "debug,rustbalance=trace");
    let mut process = Process::spawn(&place, command);
    // It is full when nothing more fits.
    let other = UnixDatagram::unbound().expect("descriptors are left");
    other.set_nonblocking(true).expect("it is a socket");
    process.wait_for("the journal is full", |process| {
        process.status()?;
        other.send_to(b"MESSAGE=?\n", process.place.path("journal")).err().map(drop)
    });
    for _ in 0..20 {
        process.wait_for("it answers", |process| process.status());
    }
    process.signal(Signal::SIGTERM);
    assert_eq!(process.end().code(), Some(0));
    let mut event = [0; 65_536];
    let length = journal.recv(&mut event).expect("the first ones have come");
    let event = String::from_utf8_lossy(&event[..length]);
    assert!(event.contains("SYSLOG_IDENTIFIER\n") && event.contains("rustbalance"), "{event}");
}

#[test]
fn a_core_that_hangs_for_good_ends_the_process_with_1() {
    let place = place("hello = true", "[turbo]\ninstances = 2");
    let mut command = place.command(&RUN);
    command.env("RUSTBALANCE_FAULT", "core-hung:1:1").env_remove("WATCHDOG_USEC");
    let mut process = Process::spawn(&place, command);
    let ended = wait_until("it ends", 180, || process.child.try_wait().expect("it is our child"));
    let ended = ended.unwrap_or_else(|error| panic!("{error}\n{}", process.read("err")));
    assert_eq!(ended.code(), Some(1), "{}", process.read("err"));
    let err = process.read("err");
    assert!(err.contains("not alive for 60 s: data-1; the process exits"), "{err}");
}

#[test]
fn a_panic_of_the_control_core_is_an_end_with_an_error() {
    let place = place("hello = true", "[turbo]\ninstances = 2");
    let ended = answer(place.command(&RUN).env("RUSTBALANCE_FAULT", "control-died"));
    assert_eq!(ended.code, 1, "{}", ended.err);
    assert!(ended.err.contains("the control core panicked"), "{}", ended.err);
}

#[test]
fn an_address_that_somebody_listens_on_is_not_shared_and_one_in_time_wait_is_free() {
    let address = free_address();
    let listen =
        format!("[[listen]]\naddress = \"{address}\"\nvirtual = 80\n[turbo]\ninstances = 2");
    let [first, second] = [0; 2].map(|_| place("hello = true", &listen));
    let ask = || {
        let mut connection = TcpStream::connect(address).ok()?;
        connection.write_all(b"GET / HTTP/1.0\r\n\r\n").ok()?;
        let mut answer = String::new();
        connection.read_to_string(&mut answer).ok()?;
        answer.starts_with("HTTP/1.").then_some(())
    };
    let mut process = Process::start(&first);
    process.wait_for("it is served", |_| ask());
    let answer = second.rustbalance(&RUN);
    assert_eq!(answer.code, 1, "{}", answer.err);
    let text = format!("cannot listen on {address}: a process listens there already");
    assert!(answer.err.contains(&text), "{}", answer.err);
    assert!(!second.path("state").exists(), "nothing was written");
    let doctor = second.rustbalance(&["doctor", "--config", "rustbalance.toml"]);
    assert!(doctor.code == 1 && doctor.out.contains(&text), "{}", doctor.out);
    let check = second.rustbalance(&["check", "--config", "rustbalance.toml"]);
    assert!(check.code == 0 && check.err.contains(&text), "{}", check.err);
    // Neither reports the address of the running service itself.
    let doctor = first.rustbalance(&["doctor", "--config", "rustbalance.toml"]);
    assert!(!doctor.out.contains(&text), "{}", doctor.out);
    let check = first.rustbalance(&["check", "--config", "rustbalance.toml"]);
    assert!(check.code == 0 && !check.err.contains(&text), "{}", check.err);

    // The service has closed first, so its side is in TIME_WAIT.
    ask().expect("it is served");
    process.signal(Signal::SIGTERM);
    assert_eq!(process.end().code(), Some(0));
    drop(process);
    let mut again = Process::start(&first);
    again.wait_for("it is served again", |_| ask());
}

/// Ask the dashboard at an address: the status code and the body, once it answers.
fn ask_dashboard(address: &str, path: &str, token: &str) -> Option<(u16, String)> {
    let mut connection = TcpStream::connect(address).ok()?;
    let request = format!(
        "GET {path} HTTP/1.1\r\nHost: {address}\r\nAuthorization: Bearer {token}\r\n\
         Connection: close\r\n\r\n"
    );
    connection.write_all(request.as_bytes()).ok()?;
    let mut answer = String::new();
    connection.read_to_string(&mut answer).ok()?;
    let (head, body) = answer.split_once("\r\n\r\n")?;
    Some((head.split(' ').nth(1)?.parse().ok()?, body.to_owned()))
}

#[test]
fn the_dashboard_answers_before_there_is_tor_and_its_address_is_not_shared() {
    let address = free_address().to_string();
    let admin = format!("[admin]\nlisten = \"{address}\"\n[turbo]\ninstances = 1");
    let [first, second] = [0; 2].map(|_| place("hello = true", &admin));
    let mut process = Process::start(&first);
    let alive = process.wait_for("it answers", |_| ask_dashboard(&address, "/healthz", ""));
    assert_eq!(alive, (200, "alive\n".to_owned()));
    let ask = |path, token| ask_dashboard(&address, path, token).expect("it answers");
    assert_eq!(ask("/readyz", "").0, 503, "there is no network");
    let token = first.rustbalance(&["admin", "token", "--config", "rustbalance.toml"]).out;
    let (code, status) = ask("/api/v1/status", token.trim());
    let status: Value = serde_json::from_str(&status).expect("JSON");
    assert_eq!((code, &status["pid"]), (200, &Value::from(process.child.id())));
    assert!(!process.read("err").contains(token.trim()), "the token is not in the log");

    let answer = second.rustbalance(&RUN);
    assert_eq!(answer.code, 1, "{}", answer.err);
    let text = format!("the dashboard cannot listen at {address}: ");
    assert!(answer.err.contains(&text), "{}", answer.err);
    assert!(!second.path("state").exists(), "nothing was written");
    let doctor = first.rustbalance(&["doctor", "--config", "rustbalance.toml"]);
    assert!(!doctor.out.contains(&text), "it is its own: {}", doctor.out);
    process.signal(Signal::SIGTERM);
    assert_eq!(process.end().code(), Some(0));
}

/// What `run`, `doctor` and `check` say of a state directory below mounts of their own: all the
/// same, in words.
fn all_refuse(script: &str, state_dir: &str, run_code: i32, words: &str) {
    let place = place("hello = true", "[turbo]\ninstances = 1");
    let text = std::fs::read_to_string(place.path("rustbalance.toml")).expect("it was written");
    place.configure(&text.replace("\"state\"", &format!("\"{state_dir}\"")));
    std::fs::create_dir(place.path("mount")).expect("it is ours");
    std::fs::set_permissions(place.path("mount"), std::fs::Permissions::from_mode(0o700))
        .expect("it is ours");
    let says = |command: &str| {
        let arguments = [command, "--config", "rustbalance.toml"];
        answer(&mut with_mounts(&place, script, &arguments))
    };
    let (run, doctor, check) = (says("run"), says("doctor"), says("check"));
    assert!(run.code == run_code && run.err.contains(words), "{run:?}");
    assert!(doctor.code == 1 && doctor.out.contains(words), "{doctor:?}");
    let check_code = if run_code == 78 { 78 } else { 0 };
    assert!(check.code == check_code && check.err.contains(words), "{check:?}");
    assert!(!place.path(state_dir).exists(), "nothing was made");
}

#[test]
fn doctor_and_check_say_what_run_says_of_a_directory_that_cannot_be_written() {
    let read_only = "mount -t tmpfs -o ro,mode=700 none mount";
    all_refuse(read_only, "mount/state", 78, "Read-only file system");
    let shared = "chgrp 61234 mount; chmod 770 mount";
    all_refuse(shared, "mount/state", 78, "other users must not be able to change it");
    let full = "mount -t tmpfs -o size=64k,mode=700 none mount; mkdir -m 700 mount/state;
        head -c 60000 /dev/zero > mount/fill";
    all_refuse(full, "mount/state", 1, "the disk is full");
}

#[test]
fn a_directory_that_belongs_to_others_is_refused_by_all() {
    // The process must not be root's, who may write everywhere.
    let place = place("hello = true", "[turbo]\ninstances = 1");
    let text = std::fs::read_to_string(place.path("rustbalance.toml")).expect("it was written");
    place.configure(&text.replace("\"state\"", "\"/var/lib/nobodys-rustbalance\""));
    let binary = as_another_user(&place);
    for (command, code) in [("run", 78), ("doctor", 1), ("check", 78)] {
        let arguments = [command, "--config", "rustbalance.toml"];
        let mut command = Command::new(&binary);
        let said = answer(command.args(arguments).current_dir(place.path("")).uid(OTHER_USER));
        let text = format!("{}{}", said.out, said.err);
        assert!(said.code == code && text.contains("Permission denied"), "{said:?}");
    }
}

/// A user who has no process.
const OTHER_USER: u32 = 61_234;

/// Give the place to another user, with a copy of the binary, whose path is returned.
fn as_another_user(place: &Place) -> std::path::PathBuf {
    let copy = place.path("rustbalance");
    std::fs::copy(place.command(&[]).get_program(), &copy).expect("there is room for a copy");
    for name in ["", "rustbalance.toml"] {
        std::os::unix::fs::chown(place.path(name), Some(OTHER_USER), None).expect("root may");
    }
    copy
}

/// What each instance runs on.
fn instances_io(status: &Value) -> Vec<String> {
    let instances = status["services"][0]["instances"].as_array().expect("the contract");
    instances.iter().map(|one| one["io"].as_str().unwrap_or("?").to_owned()).collect()
}

/// Whether the calling test is skipped, since io_uring is forbidden here.
fn is_skipped_without_rings() -> bool {
    match ring::probe() {
        Ok(()) => false,
        Err(error @ ring::ProbeError::Forbidden) => {
            rustbalance_lab::skipped(error);
            true
        }
        Err(error) => panic!("{error}"),
    }
}

#[test]
fn a_core_without_a_ring_runs_on_epoll_and_says_so_once() {
    if is_skipped_without_rings() {
        return;
    }
    let place = place("hello = true", "[turbo]\ninstances = 2");
    let mut command = place.command(&RUN);
    command.env("RUSTBALANCE_FAULT", "no-ring:data-1");
    let mut process = Process::spawn(&place, command);
    let status = process.wait_for("both cores have begun", |process| {
        process.status().filter(|status| !instances_io(status).contains(&"?".to_owned()))
    });
    assert_eq!(instances_io(&status), ["uring", "epoll"]);
    assert_eq!(status["io"], "mixed");
    let err = process.read("err");
    assert_eq!(err.matches("no io_uring: Cannot allocate memory").count(), 1, "{err}");
    assert!(err.contains("LimitMEMLOCK"), "{err}");
}

#[test]
fn little_locked_memory_leaves_cores_on_epoll_and_doctor_counts_their_rings() {
    if is_skipped_without_rings() {
        return;
    }
    let place = place("hello = true", "[turbo]\ninstances = 4");
    let binary = as_another_user(&place);
    let limited = |arguments: &[&str]| {
        let mut command = Command::new("sh");
        command.args(["-c", "ulimit -l 256 && exec \"$0\" \"$@\""]).arg(&binary).args(arguments);
        command.current_dir(place.path("")).uid(OTHER_USER);
        command
    };
    let doctor = answer(&mut limited(&["doctor", "--config", "rustbalance.toml"]));
    let rings = doctor.out.lines().find(|line| line.contains(" rings ")).expect("it looks");
    // Kernels from 5.12 to 6.13 do not count rings as locked memory.
    let counted = rings.starts_with("warn");
    let mut process = Process::spawn(&place, limited(&RUN));
    let status = process.wait_for("all cores have begun", |process| {
        process.status().filter(|status| !instances_io(status).contains(&"?".to_owned()))
    });
    let on_epoll = instances_io(&status).iter().filter(|io| *io == "epoll").count();
    assert_eq!(counted && !rings.contains("in an upgrade"), on_epoll > 0, "{rings}\n{status:#}");
    println!("on epoll: {on_epoll} of 4; doctor: {rings}");
    drop(process);
    if on_epoll > 0 {
        let strict =
            answer(&mut limited(&["run", "--config", "rustbalance.toml", "--io", "uring"]));
        assert_eq!(strict.code, 78, "{strict:?}");
        assert!(strict.err.contains("limit of locked memory is 256 kB"), "{}", strict.err);
    }
}

#[test]
fn daemons_that_would_bypass_the_outbound_proxy_are_refused() {
    let tables = "[ctor]\ninstances = 1\nextra_torrc = \"more.torrc\"\n\
                  [arti.channel]\noutbound_proxy = \"socks5://127.0.0.1:9\"\n";
    let place = place("hello = true", tables);
    let check = |torrc: &str| {
        std::fs::write(place.path("more.torrc"), torrc).expect("the directory is writable");
        place.rustbalance(&["check", "--config", "rustbalance.toml"])
    };
    let refused = check("# Socks5Proxy 127.0.0.1:9\n");
    assert!(refused.code == 78 && refused.err.contains("outbound_proxy"), "{}", refused.err);
    let generated = place.rustbalance(&["ctor", "generate", "--config", "rustbalance.toml", "out"]);
    assert!(generated.code == 78 && generated.err.contains("outbound_proxy"), "{}", generated.err);
    let accepted = check("socks5proxy 127.0.0.1:9\n");
    assert_eq!(accepted.code, 0, "{}", accepted.err);
}

#[test]
fn a_circuit_timeout_of_the_operators_is_warned_of() {
    let place = place("hello = true", "[arti.override_net_params]\ncbtinitialtimeout = 2000\n");
    let checked = place.rustbalance(&["check", "--config", "rustbalance.toml"]);
    assert!(checked.code == 0 && checked.err.contains("give up guards"), "{}", checked.err);
}

#[test]
fn doctor_is_content_with_the_configuration_that_it_has_advised() {
    let capacity = |tables: &str| {
        let place = place("hello = true", tables);
        let said = place.rustbalance(&["doctor", "--rate", "700", "--config", "rustbalance.toml"]);
        let line = said.out.lines().find(|line| line.contains(" capacity "));
        line.unwrap_or_else(|| panic!("{said:?}")).to_owned()
    };
    // Without instances there is no stack, and the rate is that of one daemon.
    let advice = capacity("[turbo]\ninstances = 0\n[ctor]\ninstances = 1");
    assert!(advice.contains("about 195 Mbit/s"), "{advice}");
    let (_, keys) = advice.split_once("need [turbo] ").unwrap_or_else(|| panic!("{advice}"));
    let (keys, price) = keys.split_once("; then ").unwrap_or_else(|| panic!("{advice}"));
    let followed = capacity(&format!("[turbo]\n{}", keys.replace(", ", "\n")));
    assert!(followed.starts_with("ok") && followed.contains("700 Mbit/s"), "{followed}");
    assert!(price.starts_with("4 guards see") && followed.ends_with(price), "{followed}");
}

#[test]
fn check_names_the_guards_that_a_bandwidth_takes() {
    let place = place("hello = true", "[turbo]\ninstances = 16\nbandwidth_mbit = 1000");
    let checked = place.rustbalance(&["check", "--config", "rustbalance.toml"]);
    let price = "# bandwidth_mbit = 1000, stacks = 4: 8 guards see this machine's address, as \
                 with 4 tor daemons (a daemon for each of the 16 instances would have 32)\n";
    assert!(checked.code == 0 && checked.out.ends_with(price), "{checked:?}");
    assert!(!checked.err.contains("guards"), "{}", checked.err);
}

#[test]
fn parameters_that_add_guards_or_lift_the_cap_on_cells_are_warned_of() {
    for (line, words) in [
        ("guard-n-primary-guards-to-use = 4", Some("up to 4 guards in place of 2")),
        ("guard-n-primary-guards-to-use = 1", None),
        ("cc_cwnd_max = 4000", Some("cap on a circuit's cells in flight")),
    ] {
        let place = place("hello = true", &format!("[arti.override_net_params]\n{line}\n"));
        let checked = place.rustbalance(&["check", "--config", "rustbalance.toml"]);
        let warning = checked.err.lines().find(|line| line.contains("override_net_params"));
        assert_eq!((checked.code, warning.is_some()), (0, words.is_some()), "{checked:?}");
        assert!(words.is_none_or(|words| checked.err.contains(words)), "{checked:?}");
    }
}
