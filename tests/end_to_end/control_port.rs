//! The control port with the libraries and scripts that operators use, and through an upgrade.

use std::collections::BTreeSet;
use std::path::Path;
use std::process::Stdio;
use std::time::Duration;

use kit::{Process, Program, Signal, clock, echo, echoes, fresh_user, send_signal};
use rustbalance_lab::client::Stream;
use support::controller::{Controller, LOGIN, cookie_login};

use crate::clients::master_key;
use crate::scene::{
    Steps as _, c_tor, circuit_of, client, control_table, echoing, lab, line, proxy_line, source,
};

const LIBRARIES: [&str; 2] =
    [include_str!("control_port/with_stem.py"), include_str!("control_port/with_txtorcon.py")];

/// Starts a service whose echo gets tor's PROXY line. Returns its control port too.
fn start(drain_s: u64) -> (Process, String) {
    let address = kit::free_address().to_string();
    let config = echoing().port("proxy_protocol = 'tor'").with(format!("drain_s = {drain_s}"));
    let config = config.with(control_table(&address) + "cookie_file = 'state/cookie'");
    (config.start(lab()), address)
}

/// Returns a stream on a new circuit, and the circuit's number from the PROXY line.
fn circuit(service: &Process) -> (Stream, u32) {
    let mut stream = service.wait_for_stream(client(), &service.onion, &fresh_user());
    let (_, number) = circuit_of(source(&proxy_line(&mut stream)));
    (stream, number)
}

fn has_service(service: &Process, onion: &str) -> bool {
    service.status()["services"].to_string().contains(onion)
}

#[test]
fn stem_and_txtorcon_each_publish_serve_and_remove_a_service() {
    let (service, address) = start(120);
    let port = address.trim_start_matches("127.0.0.1:");
    let scripts = LIBRARIES.map(|script| {
        // Debian's packages are for Debian's Python.
        let mut python = lab().command("/usr/bin/python3");
        Program::start(python.args(["-c", script, port, &echo()]).stdin(Stdio::piped()))
    });
    for script in scripts {
        let onion = line(&script, 0);
        service.wait_until_reached(client(), &onion);
        assert!(has_service(&service, &onion));
        script.type_line("");
        script.finish(120).ok();
        assert!(!has_service(&service, &onion));
    }
}

#[test]
fn closecircuit_closes_one_circuit_and_the_port_passes_to_a_new_process_with_its_connections() {
    let (service, address) = start(120);
    let login = cookie_login(&service.state("cookie"));
    let mut before = Controller::logged_in(&address, &login);
    let detached = before.add(&format!("NEW:BEST Port=80,{} Flags=Detach", echo()));
    let bound = before.add(&format!("NEW:BEST Port=80,{}", echo()));
    let [mut waiting, mut leaving] = [(); 2].map(|()| Controller::logged_in(&address, LOGIN));
    let left = leaving.add(&format!("NEW:BEST Port=80,{}", echo()));
    let [mut first, mut second, mut third] = [(); 3].map(|()| circuit(&service));

    // As front ends do: lower case, bare LF, both commands at once, and no reply is read.
    Controller::connect(&address).send(&format!("authenticate \"pw\"\nclosecircuit {}\n", first.1));
    service.wait_until_cut(client(), &mut first.0);
    assert!(echoes(&mut second.0, 5) && echoes(&mut third.0, 5));
    let unknown = format!("552 Unknown circuit \"{}\"\r\n", first.1);
    assert_eq!(before.ask(&format!("CLOSECIRCUIT {}", first.1)), unknown);

    let new = std::thread::scope(|scope| {
        let upgrade = scope.spawn(|| service.take_over());
        service.wait_for_log("a new process starts", 60);
        waiting.send(&format!("ADD_ONION NEW:BEST Port=80,{}\r\nGETINFO process/pid\r\n", echo()));
        drop(leaving);
        upgrade.join().expect("the upgrade succeeds")
    });
    assert!(waiting.reply().starts_with("250-ServiceID="), "{}", service.log());
    let new_pid = format!("250-process/pid={new}\r\n250 OK\r\n");
    assert_eq!(waiting.reply(), new_pid);
    service
        .wait_until("the connection passes", 60, || before.ask("GETINFO process/pid") == new_pid);
    let listed = before.ask("GETINFO onions/current");
    assert_eq!(listed, format!("250-onions/current={bound}\r\n250 OK\r\n"));
    service.wait_until_reached(client(), &format!("{bound}.onion"));
    drop(before);
    let mut after = Controller::logged_in(&address, &login);
    let listed = after.ask("GETINFO onions/detached");
    assert_eq!(listed, format!("250-onions/detached={detached}\r\n250 OK\r\n"));
    for id in [bound, left] {
        service
            .wait_until("a service ends with its connection", 60, || !has_service(&service, &id));
    }
    // The old process still has this circuit.
    assert_eq!(after.ask(&format!("CLOSECIRCUIT {}", second.1)), "250 OK\r\n");
    service.wait_until_cut(client(), &mut second.0);
    assert!(echoes(&mut third.0, 5));
    service.wait_until_reached(client(), &format!("{detached}.onion"));
    assert_eq!(Controller::logged_in(&address, LOGIN).ask("SIGNAL RELOAD"), "250 OK\r\n");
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
    let (service, address) = start(1);
    let mut controller = Controller::logged_in(&address, LOGIN);
    let arguments = format!("{} Port=80,{} PoWDefensesEnabled=1", master_key(), echo());
    let id = controller.add(&arguments);
    let (onion, user) = (format!("{id}.onion"), fresh_user());
    let mut stream = service.wait_for_stream(client(), &onion, &user);
    let directories = || {
        let entries = service.state("added").read_dir().expect("a service has its directory there");
        Vec::from_iter(entries.flatten().map(|entry| entry.path()))
    };
    let first_words = long_words(&directories()[0]);

    assert_eq!(controller.ask(&format!("DEL_ONION {id}")), "250 OK\r\n");
    client().stream(&onion, 80, &user).expect_err("the open circuit takes no new stream");
    let removed_at = clock::now();
    // Four times `drain_s`.
    while clock::since(removed_at) < Duration::from_secs(4) {
        assert!(echoes(&mut stream, 5000), "{}", service.log());
    }
    drop(stream);
    service.wait_until("the service ends with its stream", 60, || directories().is_empty());

    assert_eq!(controller.ask("SETEVENTS HS_DESC"), "250 OK\r\n");
    controller.add(&arguments);
    while !controller.reply().starts_with(&format!("650 HS_DESC UPLOADED {id}")) {}
    let words = long_words(&directories()[0]);
    assert!(words.len() > 5 && words.is_disjoint(&first_words), "{words:?}\n{first_words:?}");

    // A new process without a control port cannot take the service.
    service.configure(&echoing().with("drain_s = 1"));
    let upgraded = service.run("upgrade");
    service.adopt(service.serving().expect("a process answers"));
    upgraded.fails(0, &["the added service \"added-"]);
    // Events still arrive, and their fingerprints can have any digits.
    let rest = controller.rest();
    let has_success = rest.lines().any(|line| line.starts_with("250"));
    assert!(!has_success, "the old process closes the connection without a reply: {rest}");
}

/// Counts the events `HS_DESC` with this action.
fn count_action(lines: &BTreeSet<String>, action: &str) -> usize {
    lines.iter().filter(|line| line.split(' ').nth(2) == Some(action)).count()
}

/// Adds a service with this key. Returns its owner, and its events on another connection.
fn publish(
    address: &str,
    login: &str,
    key: &str,
) -> (Controller, impl Iterator<Item = String> + use<>) {
    let [mut listener, mut owner] = [(); 2].map(|()| Controller::logged_in(address, login));
    assert_eq!(listener.ask("SETEVENTS HS_DESC"), "250 OK\r\n");
    let id = owner.add(&format!("{key} Port=80,{}", echo()));
    let events = std::iter::repeat_with(move || listener.reply());
    (owner, events.filter(move |event| event.contains(&id)))
}

/// tor and RustBalance publish the same key in turn. So their events have to be the same, byte for
/// byte: the same HSDirs with the same nicknames and indices, and the same descriptor IDs.
#[test]
fn the_events_of_a_descriptor_are_those_of_tor() {
    let (_service, address) = start(120);
    let (tor, key) = (c_tor(80, &echo(), ""), master_key());
    let login = cookie_login(&tor.hs_dir.with_file_name("control_auth_cookie"));
    let (mut owner, mut events) = publish(&format!("127.0.0.1:{}", tor.control_port), &login, &key);
    let phase = owner.ask("GETINFO status/bootstrap-phase");
    let mut of_tor = BTreeSet::new();
    while count_action(&of_tor, "UPLOADED") < 3 {
        of_tor.extend(events.next().filter(|event| !event.contains(" FAILED ")));
    }
    send_signal(tor.pid, Signal::SIGKILL);
    assert!(count_action(&of_tor, "CREATED") == 2 && count_action(&of_tor, "UPLOAD") >= 3);

    let (mut owner, mut events) = publish(&address, LOGIN, &key);
    let mut ours = BTreeSet::new();
    eprintln!("tor: {of_tor:#?}");
    while !of_tor.is_subset(&ours) {
        ours.extend(events.next().inspect(|event| eprint!("ours: {event}")));
    }
    assert_eq!(owner.ask("GETINFO status/bootstrap-phase"), phase);
}
