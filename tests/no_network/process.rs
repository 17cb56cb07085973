//! The process as the system sees it: permissions of its files, secrets, threads, signals,
//! restarts, and its behaviour without a network.

use std::io::Read as _;
use std::os::linux::net::SocketAddrExt as _;
use std::os::unix::fs::{FileTypeExt as _, MetadataExt as _};
use std::os::unix::net::{SocketAddr, UnixDatagram};
use std::process::{Command, Stdio};
use std::time::Duration;

use kit::{
    Answer, Config, Json as _, Place, Process, Program, Signal, Value, assert_has, assert_lacks,
    json,
};
use nix::fcntl::{FcntlArg, fcntl};
use support::spellings::{gives_away, spellings};

use crate::common::{
    RUN, as_user, assert_only_says, configured, has_line, hello, listener, stop, under,
};

const TUNNEL: &str =
    "this machine has no route for IPv4: a tunnel may be down, and IPv6 would bypass it";
const IPV6_LINE: &str = "reachable_addrs = [\"[::]/0:*\"]";

#[test]
fn the_rate_of_proof_of_work_is_automatic_unless_the_file_has_a_number() {
    for (line, explained) in [("", "\"auto\""), ("pow.queue_rate = 250", "250")] {
        let place = configured(hello().service("pow.enabled = true").service(line));
        assert_has(&place.run("check --explain").ok(), &[&format!("\nqueue_rate = {explained}\n")]);
    }
}

#[test]
fn without_a_network_it_is_starting_and_says_what_for() {
    let process = Config::new().start_offline();
    let main = process.wait_for_main("it waits for the directory", 90, |main| {
        main["reason"].as_str().is_some_and(|reason| reason.contains("directory"))
    });
    assert_eq!(main["state"], "starting");
    let shown = process.place.rustbalance("key show state/main.key").ok();
    let onion = shown.lines().next().expect("the address is the first line");
    assert_eq!(main["onion"], onion);
    let summary = format!("Aggregating 0/2 Instances. Master Onion: {onion}");
    assert_eq!(main["summary"], summary);
    let states = Vec::from_iter(main["instances"].list().iter().map(|one| one["state"].text()));
    assert_eq!(states, ["starting"; 2]);
    assert_eq!(main["descriptors"], json!([]));
    assert!(process.out().lines().all(|line| line != "ready"), "it is not ready");

    // The command says the same, to programs and to people.
    assert_eq!(process.place.run("status --json").json()["services"][0]["state"], "starting");
    let for_people = process.ask("status");
    assert_eq!(for_people.lines().next(), Some(&*summary));
    assert_has(&for_people, &["main: starting ("]);
}

/// Asserts that the status, and the log once, say that no relay can be reached, and why.
fn says_what_is_in_the_way(process: &Process, why: &str) {
    let unreachable = format!("no Tor relay can be reached: {why}");
    let status = process.wait_for("it says why", 90, |status| {
        status["services"][0]["reason"].as_str().is_some_and(|text| text.contains(&unreachable))
    });
    let (main, network) = (&status["services"][0], &status["network"]);
    assert_eq!(main["state"], "starting");
    assert_has(main["reason"].text(), &["; tried again every 30 s ("]);
    assert!(network["trouble"].text().starts_with(&unreachable), "{network}");
    assert!(network["next_try_at"].text().ends_with('Z'), "{network}");
    assert!(network["connected_total"] == 0 && network["failed_total"].number() > 0, "{network}");
    process.wait_for_log(&unreachable, 90);
    assert_eq!(process.logged("no Tor relay can be reached"), 1, "{}", process.log());
    assert_lacks(&process.log(), &["exiting"]);
}

#[test]
fn a_firewall_that_refuses_is_named() {
    says_what_is_in_the_way(&hello().start_offline(), "the connection is refused");
}

/// Configures arti's own list of relays with these tables. Returns a command in a network namespace
/// that has no link, so that nothing leaves it.
fn without_routes(place: &Place, arti: &str, name: &str) -> Command {
    place.configure(hello().text(arti));
    under(place, "unshare --net", [name, "--config", "rustbalance.toml"])
}

/// Returns whether `text` warns of the tunnel, and only then names the line that allows IPv6.
fn warns_before_it_names_ipv6(text: &str) -> bool {
    let text = Vec::from_iter(text.split_whitespace()).join(" ");
    text.split_once(IPV6_LINE).is_some_and(|(before, _)| before.contains(TUNNEL))
}

#[test]
fn check_and_doctor_warn_of_a_tunnel_only_where_a_route_for_ipv4_is_needed_and_missing() {
    for name in ["check", "doctor"] {
        for (arti, warns) in [
            ("", true),
            ("[arti.path_rules]\nreachable_addrs = ['*:443']", true),
            (&format!("[arti.path_rules]\n{IPV6_LINE}"), false),
            ("[arti.channel]\noutbound_proxy = 'socks5://[::1]:1'", false),
        ] {
            let said = Answer::of(&mut without_routes(&Place::new(), arti, name));
            assert!(name == "doctor" || said.code == 0, "{said:?}");
            let text = said.out + &said.err;
            assert_eq!(warns_before_it_names_ipv6(&text), warns, "{name} {arti}: {text}");
        }
        assert_lacks(&format!("{:?}", configured(hello()).run(name)), &["tunnel"]);
    }
}

#[test]
fn a_machine_that_may_use_ipv6_is_not_warned_of_it() {
    let (place, arti) = (Place::new(), format!("[arti.path_rules]\n{IPV6_LINE}"));
    let process = Process::spawn(&place, &mut without_routes(&place, &arti, "run"));
    says_what_is_in_the_way(&process, "this machine has no route to them");
}

#[test]
fn a_machine_without_a_route_is_told_so() {
    let place = Place::new();
    let process = Process::spawn(&place, &mut without_routes(&place, "", "run"));
    says_what_is_in_the_way(&process, TUNNEL);
    for text in [process.ask("status"), process.err().replace("\\\"", "\"")] {
        assert!(warns_before_it_names_ipv6(&text), "{text}");
    }
    let failed = |status: &Value| status["network"]["failed_total"].number();
    let so_far = failed(&process.status());
    process.wait_for("it tries others", 90, |status| failed(status) > so_far);
}

#[test]
fn whatever_the_umask_nobody_else_can_use_its_files() {
    let place = configured(hello());
    let shell = ["sh", "-c", "umask 0 && exec \"$0\" \"$@\""];
    let _process = Process::spawn(&place, &mut under(&place, shell, RUN));
    assert_eq!([place.mode("state"), place.mode("state/arti")], [0o700; 2]);
    for file in ["admin.sock", "main.key", "lock", "format"] {
        assert_eq!(place.mode(&format!("state/{file}")), 0o600, "{file}");
    }
}

#[test]
fn it_leaves_no_core_dump_and_nobody_may_look_into_its_memory() {
    let place = configured(hello());
    // The system gives what belongs to a process that cannot be dumped to root. To see it, the
    // process must not be root's.
    let is_root = nix::unistd::geteuid().is_root();
    let mut command = if is_root { as_user(&place, 65534, RUN) } else { place.command(RUN) };
    let process = Process::spawn(&place, &mut command);
    let limits = process.proc("limits");
    let core = limits.lines().find_map(|line| line.strip_prefix("Max core file size"));
    let core = Vec::from_iter(core.expect("the kernel has this limit").split_whitespace());
    assert_eq!(core[..2], ["0", "0"], "{limits}");
    assert_ne!(place.metadata("state").uid(), 0, "the process is not root's");
    assert_eq!(place.metadata(&format!("/proc/{}/environ", process.pid())).uid(), 0);
}

#[test]
fn the_search_for_a_key_finds_it_in_every_spelling() {
    let key: Vec<u8> = (0..64_u8).map(|byte| byte.wrapping_mul(167).wrapping_add(91)).collect();
    for spelling in spellings(&key[20..40]) {
        let text = [b"INFO: the key is <", spelling.as_slice(), b">\n"].concat();
        assert!(gives_away(&text, &key), "{}", String::from_utf8_lossy(&spelling));
    }
    assert!(!gives_away(&[b'a'; 4096], &key));
}

#[test]
fn the_master_key_is_neither_in_its_log_nor_on_its_command_line() {
    let process = Config::new().env("RUSTBALANCE_LOG", "trace").start_offline();
    process.wait_for_log("127.0.0.1:1", 90);
    let key = process.place.bytes("state/main.key");
    let key = key.strip_prefix(b"== ed25519v1-secret: type0 ==\0\0\0").expect("tor's form");
    assert_eq!(key.len(), 64);
    assert!(!gives_away(process.proc("cmdline").as_bytes(), key), "it is on the command line");
    stop(&process);
    assert!(!gives_away(process.log().as_bytes(), key), "it is in the log");
}

/// Returns the number behind `name` in one of the kernel's tables.
pub(crate) fn number_of(table: &str, name: &str) -> u64 {
    let rest = table.lines().find_map(|line| line.strip_prefix(name));
    let number = rest.and_then(|rest| rest.split_whitespace().next()?.parse().ok());
    number.unwrap_or_else(|| panic!("no {name} in {table}"))
}

#[test]
fn it_takes_no_huge_page_from_its_first_moment_on() {
    let setting = std::fs::read_to_string("/sys/kernel/mm/transparent_hugepage/enabled");
    let own = kit::read("/proc/self/status");
    if setting.is_ok_and(|setting| setting.contains("[never]")) || own.contains("THP_enabled:\t0") {
        return kit::skipped("the kernel gives no huge pages here");
    }
    let process = Config::new().start_offline();
    assert_eq!(number_of(&process.proc("status"), "THP_enabled:"), 0);
    let pages = process.wait_until("it holds more memory than one huge page", 90, || {
        Some(process.proc("smaps_rollup")).filter(|pages| number_of(pages, "Anonymous:") > 2_048)
    });
    assert_eq!(number_of(&pages, "AnonHugePages:"), 0, "{pages}");
}

fn cpus() -> usize {
    std::thread::available_parallelism().expect("Linux counts its CPUs").get()
}

fn data_threads(process: &Process) -> usize {
    process.threads().keys().filter(|name| name.starts_with("data-")).count()
}

#[test]
fn threads_have_names_and_each_data_core_has_a_cpu() {
    let process = Config::new().start_offline();
    let threads = process.wait_until("every thread is up", 90, || {
        let threads = process.threads();
        let pinned = |name: &str| threads.get(name).is_some_and(|cpus| cpus.parse::<u16>().is_ok());
        ["control", "data-0", "data-1"].into_iter().all(pinned).then_some(threads)
    });
    assert_eq!(data_threads(&process), 2, "{threads:?}");
    assert!(cpus() == 1 || threads["data-0"] != threads["data-1"], "each has a CPU of its own");
    assert_eq!(process.counts("core"), [0, 1]);
}

#[test]
fn more_instances_than_cores_and_a_cpu_that_is_refused_are_warned_of_and_it_serves() {
    let wait_for_warning = |process: &Process, words: &str| {
        process.wait_until(words, 90, || has_line(&process.err(), &["WARN", words]));
    };
    let more = cpus() + 1;
    let process = hello().instances(more).start_offline();
    wait_for_warning(&process, &format!("{more} instances"));
    process.wait_until("every instance is there", 90, || data_threads(&process) == more);
    drop(process);

    let process = hello().with("turbo.cores = [1023]").start_offline();
    wait_for_warning(&process, "CPU 1023 may not be used by this process");
    process.wait_for_log("cannot pin to CPU 1023", 90);
    assert_eq!(process.main()["state"], "starting");
}

#[test]
fn sigterm_ends_it_with_0_and_leaves_neither_socket_nor_lock() {
    let process = Config::new().start_offline();
    stop(&process);
    assert!(!process.socket().exists(), "the socket is still there");
    let lock = std::fs::File::open(process.state("lock")).expect("the file stays");
    lock.try_lock().expect("nobody holds the lock any more");
    drop(lock);
    let again = Process::start(&process.place);
    again.signal(Signal::SIGINT);
    again.finish(30).ok();
}

#[test]
fn sighup_sigusr1_and_sigxfsz_do_not_end_it() {
    let process = hello().start_offline();
    for signal in [Signal::SIGUSR1, Signal::SIGXFSZ, Signal::SIGHUP] {
        process.signal(signal);
    }
    process.wait_for_log("reload: ", 90);
    process.status();
}

/// Starts a process that logs everything, with these outputs.
fn with_output(out: impl Into<Stdio>, err: impl Into<Stdio>) -> Process {
    let place = configured(hello());
    let program = Program::start_with(place.command(RUN).env("RUSTBALANCE_LOG", "trace"), |run| {
        run.stdout(out).stderr(err);
    });
    Process::of(program, &place)
}

#[test]
fn it_ends_in_good_order_when_nobody_reads_its_output_any_more() {
    let (reader, writer) = std::io::pipe().expect("descriptors are left");
    let process = with_output(writer.try_clone().expect("descriptors are left"), writer);
    drop(reader);
    stop(&process.answering());
}

#[test]
fn it_goes_on_while_whoever_reads_its_log_has_stopped() {
    let (mut reader, writer) = std::io::pipe().expect("descriptors are left");
    let room = fcntl(&writer, FcntlArg::F_SETPIPE_SZ(4096)).expect("a pipe may be small") as usize;
    let process = with_output(Stdio::null(), writer).answering();
    for _ in 0..20 {
        process.status();
    }
    stop(&process);
    // The bytes in the pipe are all that has left the process: the pipe was full.
    let length = reader.read_to_end(&mut Vec::new()).expect("the pipe is open");
    assert!((room / 2..=room).contains(&length), "{length} of {room}");
}

#[test]
fn a_second_one_on_the_same_state_is_refused_and_the_first_goes_on() {
    let process = hello().start_offline();
    assert_only_says(process.place.run("run"), 78, &["in use by another RustBalance"]);
    process.status();
}

#[test]
fn after_sigkill_it_starts_again_on_what_was_left() {
    let process = hello().start_offline();
    let onion = process.main()["onion"].take();
    process.signal(Signal::SIGKILL);
    assert_eq!(process.wait(90).code(), None);
    assert!(process.place.metadata("state/admin.sock").file_type().is_socket());
    process.run("status").fails(1, &[]);
    assert_eq!(Process::start(&process.place).main()["onion"], onion.text());
}

#[test]
fn a_file_of_somebody_else_in_place_of_the_socket_is_left_alone() {
    let place = configured(hello());
    stop(&Process::start(&place));
    place.write("state/admin.sock", "not a socket");
    let run = place.run("run");
    assert!([1, 78].contains(&run.code), "{run:?}");
    assert_has(&run.err, &["admin.sock exists and is not a socket"]);
    assert_eq!(place.read("state/admin.sock"), "not a socket");
}

/// Returns whether the log, which has to be JSON, has a message of this level with `words`.
fn has_message(process: &Process, level: &str, words: &str) -> bool {
    let log = process.err();
    let whole_lines = log.split_inclusive('\n').filter(|line| line.ends_with('\n'));
    let lines = Vec::from_iter(whole_lines.map(|line| process.expect(line.parse::<Value>())));
    let mut of_level = lines.iter().filter(|line| line["level"] == level);
    of_level.any(|line| line["fields"]["message"].as_str().unwrap_or_default().contains(words))
}

#[test]
fn the_log_is_json_off_a_terminal_and_sighup_reads_level_and_backends_again() {
    let process = hello().start_offline();
    process.wait_until("the new key", 90, || has_message(&process, "INFO", "made a new key"));
    assert!(!has_message(&process, "DEBUG", ""), "{}", process.log());
    process.reload(&hello().set("log.level", "debug"));
    process.wait_until("more is told", 90, || has_message(&process, "DEBUG", ""));
    let (_listener, backend) = listener();
    process.reload(&hello().backends([&backend]));
    process.wait_for_main("the new backend", 90, |main| main["backends"][0]["address"] == backend);
    process.place.configure("[log]\nlevel = 3\n");
    process.signal(Signal::SIGHUP);
    process.wait_until("a warning", 90, || has_message(&process, "WARN", "nothing has changed"));
    assert_eq!(process.main()["backends"][0]["address"], backend);

    let for_people = hello().set("log.format", "human").start_offline();
    for_people.wait_for_log("rustbalance: made a new key", 90);
    for (key, value) in [("log.level", "="), ("log.format", "xml")] {
        configured(hello().set(key, value)).run("run").fails(78, &[key]);
    }
}

/// Returns the next message to a service manager.
pub(crate) fn notification(manager: &UnixDatagram) -> String {
    let mut message = [0; 4096];
    manager.set_read_timeout(Some(Duration::from_secs(90))).expect("the socket is open");
    let length = manager.recv(&mut message).expect("the manager is notified");
    String::from_utf8_lossy(&message[..length]).into_owned()
}

#[test]
fn a_reload_during_the_start_does_not_tell_systemd_that_it_is_ready() {
    let place = Place::new();
    let manager = UnixDatagram::bind(place.path("notify")).expect("the name is free");
    let reading = std::thread::spawn(move || {
        let mut told = String::new();
        while !told.contains("STOPPING=1") {
            told += &notification(&manager);
        }
        told
    });
    let process = hello().env("NOTIFY_SOCKET", place.name("notify")).start_offline_in(&place);
    process.signal(Signal::SIGHUP);
    process.wait_for_log("reload: ", 90);
    process.signal(Signal::SIGTERM);
    let told = reading.join().expect("the manager hears of the end");
    assert!(told.contains("STATUS=") && !told.contains("READY=1"), "{told}");
}

#[test]
fn a_service_manager_with_an_abstract_socket_is_notified() {
    // The place's path makes the name unique.
    let place = Place::new();
    let name = place.name("notify");
    let address = SocketAddr::from_abstract_name(&name).expect("the name is short");
    let manager = UnixDatagram::bind_addr(&address).expect("the name is free");
    let _process = hello().env("NOTIFY_SOCKET", format!("@{name}")).start_offline_in(&place);
    let message = notification(&manager);
    assert!(message.starts_with("STATUS=") && message.ends_with('\n'), "{message}");
}

#[test]
fn a_service_that_had_clients_becomes_public_only_by_the_operators_word() {
    let place = configured(hello().service("clients.directory = 'clients'"));
    drop(Process::start(&place));
    place.run("ctor generate out").fails(78, &["to everybody"]);
    place.configure(hello().with("[service.clients]"));
    place.run("check").fails(78, &["it had authorized clients"]);
    place.configure(hello().service("clients.public = true"));
    place.run("check").ok();
}
