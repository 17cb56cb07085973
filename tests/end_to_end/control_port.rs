//! The control port with the libraries and scripts that operators use, and through an upgrade.

use std::collections::BTreeSet;
use std::io::{BufRead as _, BufReader, Write as _};
use std::path::Path;
use std::process::{Child, Stdio};
use std::time::Duration;

use rustbalance_lab::client::{Stream, fresh_user};
use rustbalance_lab::{Client, Lab, OnionServiceSpec, free_port, wait_until};
use rustbalance_types::clock;
use support::controller::{Controller, LOGIN, cookie_login, hashed_password};

use crate::clients::{try_run, wait_until_cut};
use crate::service::{Service, Spec, echo, echoes, reaches, state_dir};
use crate::upgrading::{process, serving, take_over};

const LIBRARIES: [&str; 2] =
    [include_str!("control_port/with_stem.py"), include_str!("control_port/with_txtorcon.py")];

/// A script of [`LIBRARIES`]. Killed when dropped.
struct Script(Child);

impl Drop for Script {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

/// A service whose echo gets tor's PROXY line, with a control port.
fn start(lab: &Lab, port: u16) -> Service {
    Service::start(lab, &spec(port))
}

fn spec(port: u16) -> Spec {
    Spec {
        backends: vec![echo()],
        top_lines: "drain_s = 120".to_owned(),
        port_lines: format!(
            "proxy_protocol = \"tor\"\n[control]\nlisten = \"127.0.0.1:{port}\"\n\
             cookie_file = \"state/cookie\"\nhashed_password = \"{}\"",
            hashed_password()
        ),
        ..Spec::default()
    }
}

fn wait_until_reached(client: &Client, service: &Service, onion: &str) {
    wait_until("a client is served", 90, || reaches(client, onion).then_some(()))
        .unwrap_or_else(|error| panic!("{error}\n{}", service.log()));
}

/// A stream on a new circuit, and the circuit's number as scripts read it from the PROXY line.
fn circuit(client: &Client, service: &Service) -> (Stream, u32) {
    let open = || client.stream(&service.onion, 80, &fresh_user()).ok();
    let mut stream = wait_until("a stream opens", 90, open).expect("the service is published");
    let mut line = String::new();
    BufReader::new(&mut stream).read_line(&mut line).expect("the backend echoes the line");
    let fields: Vec<&str> = line.split([' ', ':']).collect();
    let half = |at: usize| u32::from_str_radix(fields[at], 16).expect("a half is hexadecimal");
    (stream, half(7) << 16 | half(8))
}

#[test]
fn stem_and_txtorcon_each_publish_serve_and_remove_a_service() {
    let (lab, client) = crate::lab();
    let port = free_port().expect("loopback has room");
    let service = start(lab, port);
    let scripts = LIBRARIES.map(|script| {
        // Debian's packages are for Debian's Python.
        let mut python = lab.command("/usr/bin/python3");
        python.args(["-c", script, &port.to_string(), &echo()]);
        let python = python.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn();
        Script(python.expect("scripts/setup installs Python"))
    });
    for mut script in scripts {
        let mut lines = BufReader::new(script.0.stdout.take().expect("a pipe")).lines();
        let onion = lines.next().and_then(Result::ok);
        let onion = onion.unwrap_or_else(|| panic!("the script has failed\n{}", service.log()));
        let is_served = || service.status()["services"].to_string().contains(&onion);
        wait_until_reached(client, &service, &onion);
        assert!(is_served());
        writeln!(script.0.stdin.as_ref().expect("a pipe")).expect("the script waits");
        assert!(script.0.wait().expect("it is our child").success());
        assert!(!is_served());
    }
}

#[test]
fn closecircuit_closes_one_circuit_and_the_port_passes_to_a_new_process_with_its_connections() {
    let (lab, client) = crate::lab();
    let port = free_port().expect("loopback has room");
    let address = format!("127.0.0.1:{port}");
    let service = start(lab, port);
    let login = cookie_login(&state_dir(&service).join("cookie"));
    let mut before = Controller::logged_in(&address, &login);
    let detached = before.add(&format!("NEW:BEST Port=80,{} Flags=Detach", echo()));
    let bound = before.add(&format!("NEW:BEST Port=80,{}", echo()));
    let [mut waiting, mut leaving] = [(); 2].map(|()| Controller::logged_in(&address, LOGIN));
    let left = leaving.add("NEW:BEST Port=80");
    let [mut first, mut second, mut third] = [(); 3].map(|()| circuit(client, &service));

    // As front ends do: lower case, bare LF, both commands at once, and no reply is read.
    Controller::connect(&address).send(&format!("authenticate \"pw\"\nclosecircuit {}\n", first.1));
    wait_until_cut(&service, client, &mut first.0);
    assert!(echoes(&mut second.0, 5) && echoes(&mut third.0, 5));
    let unknown = format!("552 Unknown circuit \"{}\"\r\n", first.1);
    assert_eq!(before.ask(&format!("CLOSECIRCUIT {}", first.1)), unknown);

    let new = std::thread::scope(|scope| {
        let upgrade = scope.spawn(|| take_over(lab, &service));
        service.wait_for_log("a new process starts", 60);
        waiting.send("ADD_ONION NEW:BEST Port=80\r\nGETINFO process/pid\r\n");
        drop(leaving);
        upgrade.join().expect("the upgrade succeeds")
    });
    assert!(waiting.reply().starts_with("250-ServiceID="), "{}", service.log());
    let new_pid = format!("250-process/pid={new}\r\n250 OK\r\n");
    assert_eq!(waiting.reply(), new_pid);
    let has_passed = || (before.ask("GETINFO process/pid") == new_pid).then_some(());
    wait_until("the connection passes", 60, has_passed).expect("the old process passes it");
    let listed = before.ask("GETINFO onions/current");
    assert_eq!(listed, format!("250-onions/current={bound}\r\n250 OK\r\n"));
    wait_until_reached(client, &service, &format!("{bound}.onion"));
    drop(before);
    let mut after = Controller::logged_in(&address, &login);
    let listed = after.ask("GETINFO onions/detached");
    assert_eq!(listed, format!("250-onions/detached={detached}\r\n250 OK\r\n"));
    for ended in [bound, left] {
        let has_ended =
            || (!service.status()["services"].to_string().contains(&ended)).then_some(());
        wait_until("a service ends with its connection", 60, has_ended).expect("it is removed");
    }
    // The old process still has this circuit.
    assert_eq!(after.ask(&format!("CLOSECIRCUIT {}", second.1)), "250 OK\r\n");
    wait_until_cut(&service, client, &mut second.0);
    assert!(echoes(&mut third.0, 5));
    wait_until_reached(client, &service, &format!("{detached}.onion"));
    assert_eq!(Controller::logged_in(&address, LOGIN).ask("SIGNAL RELOAD"), "250 OK\r\n");
    nix::sys::signal::kill(process(new), nix::sys::signal::Signal::SIGKILL).expect("it runs");
}

/// Returns the hexadecimal words of at least 16 digits in the names and texts of all files.
fn long_words(path: &Path) -> BTreeSet<String> {
    let text = format!("{} {}", path.display(), std::fs::read_to_string(path).unwrap_or_default());
    let words = text.split(|letter: char| !letter.is_ascii_hexdigit());
    let words = words.filter(|word| word.len() >= 16).map(str::to_owned);
    let entries = std::fs::read_dir(path).into_iter().flatten().flatten();
    let entries = entries.filter(|entry| entry.file_name() != "CACHEDIR.TAG");
    words.chain(entries.flat_map(|entry| long_words(&entry.path()))).collect()
}

/// The same key is added twice. A value that follows from the address would be in both directories.
#[test]
fn a_stream_outlives_its_service_whose_files_do_not_show_the_address() {
    let (lab, client) = crate::lab();
    let port = free_port().expect("loopback has room");
    let spec = Spec { top_lines: "drain_s = 1".to_owned(), ..spec(port) };
    let service = Service::start(lab, &spec);
    let mut controller = Controller::logged_in(&format!("127.0.0.1:{port}"), LOGIN);
    let key = rustbalance_vault::control_port::print(&rustbalance_vault::MasterKey::generate());
    let arguments = format!("{} Port=80,{} PoWDefensesEnabled=1", key.expose(), echo());
    let id = controller.add(&arguments);
    let (onion, user) = (format!("{id}.onion"), fresh_user());
    let open = || client.stream(&onion, 80, &user).ok();
    let mut stream = wait_until("a stream opens", 90, open).expect("the service is published");
    let added = state_dir(&service).join("added");
    let directories = || {
        let entries = std::fs::read_dir(&added).expect("a service has its directory there");
        Vec::from_iter(entries.flatten().map(|entry| entry.path()))
    };
    let first_words = long_words(&directories()[0]);

    assert_eq!(controller.ask(&format!("DEL_ONION {id}")), "250 OK\r\n");
    assert!(open().is_none(), "the open circuit takes no new stream");
    let removed_at = clock::now();
    // Four times `drain_s`.
    while clock::since(removed_at) < Duration::from_secs(4) {
        assert!(echoes(&mut stream, 5000), "{}", service.log());
    }
    drop(stream);
    let is_erased = || directories().is_empty().then_some(());
    wait_until("the service ends with its stream", 60, is_erased).expect("it has drained");

    assert_eq!(controller.ask("SETEVENTS HS_DESC"), "250 OK\r\n");
    controller.add(&arguments);
    while !controller.reply().starts_with(&format!("650 HS_DESC UPLOADED {id}")) {}
    let words = long_words(&directories()[0]);
    assert!(words.len() > 5 && words.is_disjoint(&first_words), "{words:?}\n{first_words:?}");

    // A new process without a control port cannot take the service.
    service.configure(lab, &Spec { port_lines: String::new(), ..spec });
    let upgraded = try_run(&service, &["upgrade"]);
    let new = serving(&service).expect("a process answers");
    lab.keep(new.try_into().expect("pids are small")).expect("it runs");
    let complaint = String::from_utf8_lossy(&upgraded.stderr);
    assert!(upgraded.status.success(), "{upgraded:?}");
    assert!(complaint.contains("the added service \"added-"), "{upgraded:?}");
    // Events still arrive, and their fingerprints can have any digits.
    let rest = controller.rest();
    let has_success = rest.lines().any(|line| line.starts_with("250"));
    assert!(!has_success, "the old process closes the connection without a reply: {rest}");
    nix::sys::signal::kill(process(new), nix::sys::signal::Signal::SIGKILL).expect("it runs");
}

/// Counts the events `HS_DESC` with this action.
fn count_action(lines: &BTreeSet<String>, action: &str) -> usize {
    lines.iter().filter(|line| line.split(' ').nth(2) == Some(action)).count()
}

/// tor and RustBalance publish the same key in turn. So their events have to be the same, byte for
/// byte: the same HSDirs with the same nicknames and indices, and the same descriptor IDs.
#[test]
fn the_events_of_a_descriptor_are_those_of_tor() {
    let (lab, _) = crate::lab();
    let port = free_port().expect("loopback has room");
    let _service = start(lab, port);
    let spec =
        OnionServiceSpec { ports: vec![(80, echo())], vanguards_lite: true, extra: String::new() };
    let tor = lab.onion_service(&spec).expect("tor starts");
    let key = rustbalance_vault::control_port::print(&rustbalance_vault::MasterKey::generate());
    let publish = |port: u16, login: &str| {
        let address = format!("127.0.0.1:{port}");
        let [mut listener, mut owner] = [(); 2].map(|()| Controller::logged_in(&address, login));
        assert_eq!(listener.ask("SETEVENTS HS_DESC"), "250 OK\r\n");
        let id = owner.add(&format!("{} Port=80,{}", key.expose(), echo()));
        let events = std::iter::repeat_with(move || listener.reply());
        (owner, events.filter(move |event| event.contains(&id)))
    };

    let login = cookie_login(&tor.hs_dir.with_file_name("control_auth_cookie"));
    let (mut owner, mut events) = publish(tor.control_port, &login);
    let phase = owner.ask("GETINFO status/bootstrap-phase");
    let mut of_tor = BTreeSet::new();
    while count_action(&of_tor, "UPLOADED") < 3 {
        of_tor.extend(events.next().filter(|event| !event.contains(" FAILED ")));
    }
    nix::sys::signal::kill(process(tor.pid.into()), nix::sys::signal::Signal::SIGKILL)
        .expect("it runs");
    assert!(count_action(&of_tor, "CREATED") == 2 && count_action(&of_tor, "UPLOAD") >= 3);

    let (mut owner, mut events) = publish(port, LOGIN);
    let mut ours = BTreeSet::new();
    eprintln!("tor: {of_tor:#?}");
    while !of_tor.is_subset(&ours) {
        ours.extend(events.next().inspect(|event| eprint!("ours: {event}")));
    }
    assert_eq!(owner.ask("GETINFO status/bootstrap-phase"), phase);
}
