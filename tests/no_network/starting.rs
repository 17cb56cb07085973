//! The start as the system sees it: the checks before it, signals meanwhile, the parts that need no
//! Tor, and faults of the system (a hanging resolver or log, missing rights or memory).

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

use std::net::UdpSocket;
use std::os::unix::net::UnixDatagram;
use std::time::Duration;

use kit::{
    Answer, Config, Json as _, Process, Program, Signal, Value, assert_has, assert_lacks, clock,
    free_address,
};

use crate::common::{
    CHECK, DOCTOR, RUN, as_user, configured, connect, get, hello, http, listener, stop, unshared,
};

/// A user without an account.
const OTHER_USER: u32 = 61_234;

/// Starts a process, and returns it as soon as signals no longer end it. That has to come before
/// its state directory does.
fn start_up_to_handlers() -> Process {
    let place = configured(hello());
    let process = Process::of(Program::start(&mut place.command(RUN)), &place);
    let deadline = clock::now() + Duration::from_secs(90);
    loop {
        let is_late = place.has("state");
        let status = process.proc("status");
        let masks = status.lines().filter_map(|line| {
            let mask = line.strip_prefix("SigBlk:").or(line.strip_prefix("SigCgt:"))?;
            u64::from_str_radix(mask.trim(), 16).ok()
        });
        let safe = masks.fold(0, |all, mask| all | mask);
        let signals = [Signal::SIGHUP, Signal::SIGTERM, Signal::SIGUSR2];
        if signals.iter().all(|signal| safe & (1 << (*signal as u64 - 1)) != 0) {
            return process;
        }
        assert!(!is_late, "the process makes files before it has handlers");
        assert!(clock::now() < deadline, "the process never has handlers");
    }
}

#[test]
fn a_signal_in_the_first_moments_waits_until_it_is_served() {
    for delay_ms in [0, 1, 2, 5, 10, 20, 50, 100] {
        let process = start_up_to_handlers();
        kit::pause(Duration::from_millis(delay_ms));
        process.signal(Signal::SIGHUP);
        process.wait_for_log("reload: ", 90);
        drop(process.answering());
    }
    stop(&start_up_to_handlers());
}

#[test]
fn backends_are_checked_before_there_is_tor() {
    let (listener, address) = listener();
    let check = "check = { kind = 'tcp', interval_s = 1, rise = 1 }";
    let process = hello().backends([address]).port(check).start_offline();
    process.wait_until("a check comes", 90, || listener.accept().ok());
    let main = process.wait_for_main("the check is good", 90, |main| {
        main["backends"][0]["check"] == "ok" && main["backends"][0]["state"] == "up"
    });
    assert_eq!(main["state"], "starting");
}

#[test]
fn a_nameserver_that_is_silent_holds_up_no_other_name() {
    let nameserver = UdpSocket::bind("127.9.8.7:53").expect("root may listen there");
    let names = ["a.test", "b.test", "c.test", "d.test", "e.test", "good.test"];
    let config = hello().backends(names.map(|name| format!("{name}:80")));
    let place = configured(config.port(format!("allow_hostnames = {names:?}")));
    place.write("resolv.conf", "nameserver 127.9.8.7\noptions timeout:30 attempts:5\n");
    place.write("hosts", "127.0.0.1 localhost\n127.0.0.1 good.test\n");
    place.write("nsswitch.conf", "hosts: files dns\n");
    let script = "for file in resolv.conf hosts nsswitch.conf; do
        [ -e /etc/$file ] || touch /etc/$file; mount --bind $file /etc/$file; done";
    let process = Process::spawn(&place, &mut unshared(&place, "--mount", script, RUN));
    nameserver.recv(&mut [0; 512]).expect("the nameserver is asked");
    // Sooner than one attempt of the resolver is over.
    let is_found = |main: &Value| main["backends"][5]["state"] == "up";
    let main = process.wait_for_main("the name in the file is found", 30, is_found);
    assert_eq!(main["backends"][0]["state"], "down");
    process.wait_for("those that hang are counted", 90, |status| {
        status["look_ups"]["hanging"].as_u64() >= Some(5)
    });
    process.wait_for_log("no answer within 20 s", 90);
    assert_eq!(process.stop(30).code(), Some(0), "nobody waits for them at the end");
}

#[test]
fn a_journal_that_does_not_read_stops_nothing() {
    let place = configured(hello().set("log.format", "journald"));
    let journal = UnixDatagram::bind(place.path("journal")).expect("the path is free");
    let script = "mount -t tmpfs none /run; mkdir -p /run/systemd/journal;
        touch /run/systemd/journal/socket; mount --bind journal /run/systemd/journal/socket";
    let mut command = unshared(&place, "--mount", script, RUN);
    let process = Process::spawn(&place, command.env("RUSTBALANCE_LOG", "debug,rustbalance=trace"));
    let other = UnixDatagram::unbound().expect("descriptors are left");
    other.set_nonblocking(true).expect("the socket is open");
    process.wait_for("the journal is full", 90, |_| {
        other.send_to(b"MESSAGE=?\n", place.path("journal")).is_err()
    });
    for _ in 0..20 {
        process.status();
    }
    stop(&process);
    let mut event = [0; 65_536];
    let length = journal.recv(&mut event).expect("the first events have come");
    assert_has(&String::from_utf8_lossy(&event[..length]), &["SYSLOG_IDENTIFIER\n", "rustbalance"]);
}

#[test]
fn a_core_that_hangs_for_good_ends_the_process_with_1() {
    let place = configured(Config::new());
    let mut command = place.command(RUN);
    command.env("RUSTBALANCE_FAULT", "core-hung:1:1").env_remove("WATCHDOG_USEC");
    let words = ["not alive for 60 s: data-1; the process exits"];
    Process::spawn(&place, &mut command).finish(180).fails(1, &words);
}

#[test]
fn a_panic_of_the_control_core_is_an_end_with_an_error() {
    let place = configured(Config::new());
    let ended = Answer::of(place.command(RUN).env("RUSTBALANCE_FAULT", "control-died"));
    ended.fails(1, &["the control core panicked"]);
}

#[test]
fn an_address_that_somebody_listens_on_is_not_shared_and_one_in_time_wait_is_free() {
    let address = free_address();
    let [first, second] = [(); 2].map(|()| configured(Config::new().listen(address)));
    let process = Process::start(&first);
    process.wait_until("the page is served", 90, || get(address));
    let text = format!("cannot listen on {address}: a process listens there already");
    second.run("run").fails(1, &[&text]);
    assert!(!second.has("state"), "nothing was written");
    let doctor = second.run("doctor");
    assert!(doctor.code == 1 && doctor.out.contains(&text), "{doctor:?}");
    second.run("check").warns(&[&text]);
    // Neither reports the address of the running service itself.
    assert_lacks(&first.run("doctor").out, &[&text]);
    assert_lacks(&first.run("check").warns(&[]), &[&text]);

    // The service has closed first, so its side is in TIME_WAIT.
    get(address).expect("the page is served");
    stop(&process);
    Process::start(&first).wait_until("the page is served again", 90, || get(address));
}

/// Returns the status code and the body of the dashboard's answer, once it answers.
fn ask_dashboard(address: &str, path: &str, token: &str) -> Option<String> {
    let request = format!(
        "GET {path} HTTP/1.1\r\nHost: {address}\r\nAuthorization: Bearer {token}\r\n\
         Connection: close\r\n\r\n"
    );
    http(connect(address)?, &request)
}

#[test]
fn the_dashboard_answers_before_there_is_tor_and_its_address_is_not_shared() {
    let address = free_address().to_string();
    let [first, second] = [(); 2].map(|()| configured(hello().set("admin.listen", &address)));
    let process = Process::start(&first);
    let alive = process.wait_until("an answer", 90, || ask_dashboard(&address, "/healthz", ""));
    assert_eq!(alive, "200 alive\n");
    let ask = |path, token| ask_dashboard(&address, path, token).expect("the dashboard answers");
    assert!(ask("/readyz", "").starts_with("503 "), "there is no network");
    let token = first.run("admin token").ok();
    let status = ask("/api/v1/status", token.trim());
    let status = status.strip_prefix("200 ").expect("the token is taken").parse::<Value>();
    assert_eq!(process.expect(status)["pid"], process.pid());
    assert_lacks(&process.log(), &[token.trim()]);

    let text = format!("the dashboard cannot listen at {address}: ");
    second.run("run").fails(1, &[&text]);
    assert!(!second.has("state"), "nothing was written");
    assert_lacks(&first.run("doctor").out, &[&text]);
    stop(&process);
}

#[test]
fn doctor_and_check_say_what_run_says_of_a_directory_that_cannot_be_written() {
    let shared = "chgrp 61234 mount; chmod 770 mount";
    let full = "mount -t tmpfs -o size=64k,mode=700 none mount; mkdir -m 700 mount/state;
        head -c 60000 /dev/zero > mount/fill";
    for (script, run_code, check_code, words) in [
        ("mount -t tmpfs -o ro,mode=700 none mount", 78, 78, "Read-only file system"),
        (shared, 78, 78, "other users must not be able to change it"),
        (full, 1, 0, "the disk is full"),
    ] {
        let place = configured(hello().set("state_dir", "mount/state"));
        place.directory("mount");
        let says = |command| Answer::of(&mut unshared(&place, "--mount", script, command));
        says(RUN).fails(run_code, &[words]);
        let doctor = says(DOCTOR);
        assert!(doctor.code == 1 && doctor.out.contains(words), "{doctor:?}");
        says(CHECK).fails(check_code, &[words]);
        assert!(!place.has("mount/state"), "nothing was made");
    }
}

#[test]
fn a_directory_that_belongs_to_others_is_refused_by_all() {
    let place = configured(hello().set("state_dir", "/var/lib/nobodys-rustbalance"));
    for (command, code) in [(RUN, 78), (DOCTOR, 1), (CHECK, 78)] {
        // Root may write everywhere.
        let said = Answer::of(&mut as_user(&place, OTHER_USER, command));
        assert_eq!(said.code, code, "{said:?}");
        assert_has(&(said.out + &said.err), &["Permission denied"]);
    }
}

/// Waits until all cores have begun, and returns what each instance runs on.
fn instances_io(process: &Process) -> Vec<String> {
    process.wait_until("all cores have begun", 90, || {
        let instances = process.main()["instances"].take();
        instances
            .list()
            .iter()
            .map(|one| Some(one["io"].as_str()?.to_owned()))
            .collect::<Option<_>>()
    })
}

/// Returns whether the test has to be skipped because io_uring is forbidden, and reports that.
fn lacks_rings(doctor: &Answer) -> bool {
    let lacks = doctor.out.contains("io_uring is forbidden");
    if lacks {
        kit::skipped("io_uring is forbidden here");
    }
    lacks
}

#[test]
fn a_core_without_a_ring_runs_on_epoll_and_says_so_once() {
    let place = configured(Config::new());
    if lacks_rings(&place.run("doctor")) {
        return;
    }
    let mut command = place.command(RUN);
    let process = Process::spawn(&place, command.env("RUSTBALANCE_FAULT", "no-ring:data-1"));
    assert_eq!(instances_io(&process), ["uring", "epoll"]);
    assert_eq!(process.status()["io"], "mixed");
    process.wait_for_log("LimitMEMLOCK", 90);
    assert_eq!(process.logged("no io_uring: Cannot allocate memory"), 1, "{}", process.log());
}

#[test]
fn little_locked_memory_leaves_cores_on_epoll_and_doctor_counts_their_rings() {
    use nix::sys::resource::{Resource, setrlimit};

    let place = configured(hello().instances(4));
    if lacks_rings(&place.run("doctor")) {
        return;
    }
    // The kernel counts for each user, so no other test may have this one.
    let command = |arguments: &str| as_user(&place, OTHER_USER + 1, arguments);
    setrlimit(Resource::RLIMIT_MEMLOCK, 256 << 10, 256 << 10).expect("a limit can be lowered");
    let doctor = Answer::of(&mut command(DOCTOR)).out;
    let rings = doctor.lines().find(|line| line.contains(" rings ")).expect("doctor counts rings");
    // Kernels from 5.12 to 6.13 do not count rings as locked memory.
    let is_short = rings.starts_with("warn") && !rings.contains("in an upgrade");
    let io = instances_io(&Process::spawn(&place, &mut command(RUN)));
    println!("{io:?}; doctor: {rings}");
    assert_eq!(is_short, io.iter().any(|io| io == "epoll"));
    if is_short {
        let strict = Answer::of(&mut command(&format!("{RUN} --io uring")));
        strict.fails(78, &["limit of locked memory is 256 kB"]);
    }
}

#[test]
fn daemons_that_would_bypass_the_outbound_proxy_are_refused() {
    let (_listener, proxy) = listener();
    let config = hello().with("ctor = { instances = 1, extra_torrc = 'more.torrc' }");
    let place = configured(config.set("arti.channel.outbound_proxy", format!("socks5://{proxy}")));
    place.write("more.torrc", format!("# Socks5Proxy {proxy}\n"));
    place.run("check").fails(78, &["outbound_proxy"]);
    place.run("ctor generate out").fails(78, &["outbound_proxy"]);
    place.write("more.torrc", format!("socks5proxy {proxy}\n"));
    place.run("check").ok();
}

#[test]
fn a_circuit_timeout_of_the_operators_is_warned_of() {
    let place = configured(hello().with("arti.override_net_params.cbtinitialtimeout = 2000"));
    place.run("check").warns(&["give up guards"]);
}

/// Returns the line of `doctor` about a rate of 700 Mbit/s, with these tables.
fn capacity(tables: &str) -> String {
    let config = Config::bare().with(crate::common::service("main", "")).with(tables);
    let said = configured(config).run("doctor --rate 700");
    let line = said.out.lines().find(|line| line.contains(" capacity "));
    line.unwrap_or_else(|| panic!("{said:?}")).to_owned()
}

#[test]
fn doctor_is_content_with_the_configuration_that_it_has_advised() {
    // Without instances there is no stack, and the rate is that of one daemon.
    let advice = capacity("turbo.instances = 0\nctor.instances = 1");
    assert_has(&advice, &["about 195 Mbit/s"]);
    let (_, keys) = advice.split_once("need [turbo] ").expect(&advice);
    let (keys, price) = keys.split_once("; then ").expect(&advice);
    let followed = capacity(&format!("turbo = {{ {keys} }}"));
    assert!(followed.starts_with("ok") && followed.contains("700 Mbit/s"), "{followed}");
    assert!(price.starts_with("4 guards see") && followed.ends_with(price), "{followed}");
}

#[test]
fn check_names_the_guards_that_a_bandwidth_takes() {
    let checked =
        configured(hello().instances(16).with("turbo.bandwidth_mbit = 1000")).run("check");
    let price = "# bandwidth_mbit = 1000, stacks = 4: 8 guards see this machine's address, as \
                 with 4 tor daemons (a daemon for each of the 16 instances would have 32)\n";
    assert!(checked.out.ends_with(price), "{checked:?}");
    assert_lacks(&checked.warns(&[]), &["guards"]);
}

#[test]
fn parameters_that_add_guards_or_lift_the_cap_on_cells_are_warned_of() {
    let check =
        |line| configured(hello().with(format!("arti.override_net_params.{line}"))).run("check");
    let table = "override_net_params";
    check("guard-n-primary-guards-to-use = 4").warns(&[table, "up to 4 guards in place of 2"]);
    assert_lacks(&check("guard-n-primary-guards-to-use = 1").warns(&[]), &[table]);
    check("cc_cwnd_max = 4000").warns(&[table, "cap on a circuit's cells in flight"]);
}
