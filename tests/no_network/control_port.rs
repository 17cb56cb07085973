//! The control port: its replies beside those of C tor, and what it does to the process.

mod other_users;

use std::io::{BufRead as _, BufReader, Write as _};
use std::net::TcpStream;
use std::os::unix::fs::PermissionsExt as _;
use std::os::unix::net::UnixStream;
use std::process::{Command, Stdio};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use rustbalance::{FullConfig, Launch};
use rustbalance_lab::free_port;
use rustbalance_vault::MasterKey;
use support::controller::{Controller, LOGIN, cookie_login, hashed_password};
use support::program::{NO_NETWORK, Place};
use support::running::Process;

const SCRIPTS: &str = include_str!("control_port/scripts.txt");

const CLIENT: &str = "QUQPACMJGCTVI5ELPXOLIPXXLIG36OQNEY4BV5HLUSUY5KU3JZVA";

const COOKIE: &str = "cookie_file = \"cookie\"\n";

/// Write a configuration with these lines in `[control]`; returns the port's address.
fn configure(place: &Place, lines: &str) -> String {
    let address = format!("unix:{}", place.path("control").display());
    configure_at(place, &address, lines);
    address
}

fn configure_at(place: &Place, address: &str, lines: &str) {
    place.configure(&format!(
        "state_dir = \"state\"\n[turbo]\ninstances = 1\n[[service]]\n[[service.port]]\n\
         virtual = 80\nhello = true\n[control]\nlisten = \"{address}\"\n{lines}\n{NO_NETWORK}"
    ));
}

fn password_line() -> String {
    format!("hashed_password = \"{}\"\n", hashed_password())
}

/// C tor without a network, with its control port and its cookie where [`configure`] has ours.
fn start_tor<'a>(place: &'a Place, lines: &str) -> Process<'a> {
    let directory = place.path("").display().to_string();
    let torrc = format!(
        "DisableNetwork 1\nSocksPort 0\nDataDirectory {directory}data\n\
         ControlSocket {directory}control\nCookieAuthFile {directory}cookie\n{lines}\n"
    );
    std::fs::write(place.path("torrc"), torrc).expect("the place is writable");
    let mut tor = Command::new("tor");
    tor.args(["--defaults-torrc", "/dev/null", "-f"]).arg(place.path("torrc")).stdin(Stdio::null());
    Process::begin(place, &mut tor)
}

/// A key as `ADD_ONION` takes it, and its address without `.onion`.
fn spelled(key: &MasterKey) -> (String, String) {
    let blob = STANDARD.encode(&key.to_tor_file_bytes()[32..]);
    (format!("ED25519-V3:{blob}"), key.onion_address().to_string().replace(".onion", ""))
}

/// All replies of the server in `place` to a line of [`SCRIPTS`]. The version is left out, and
/// of each random value the length alone is kept.
fn replies(place: &Place, script: &str, key: &MasterKey) -> String {
    let address = format!("unix:{}", place.path("control").display());
    let mut controller = Controller::connect(&address);
    if script.starts_with('>') {
        assert!(controller.ask("PROTOCOLINFO").contains("COOKIEFILE"));
        assert_eq!(controller.ask(&cookie_login(&place.path("cookie"))), "250 OK\r\n");
    }
    let (key, service) = spelled(key);
    let commands = script.trim_start_matches('>').replace('|', "\r\n").replace("{CLIENT}", CLIENT);
    controller.send(&(commands.replace("{KEY}", &key).replace("{ID}", &service) + "\r\nQUIT\r\n"));
    let text = controller.rest().replace(&service, "{ID}").replace(" (rustbalance)", "");
    let text = text.replace(&place.path("").display().to_string(), "");
    let masked = text.split_inclusive([' ', '\r', '\n']).map(|word| {
        let random =
            ["SERVERHASH=", "SERVERNONCE=", "250-ServiceID=", "250-PrivateKey=ED25519-V3:"];
        let is_address = word.len() == 57 && word.ends_with("d\r");
        match random.iter().find(|name| word.starts_with(*name) && !word.contains("{ID}")) {
            Some(name) => format!("{name}[{}]", word.len()),
            None if is_address => "[address]".to_owned(),
            None if word.contains("=0.4.") || word.contains("=\"0.4.") => "[version]".to_owned(),
            None => word.to_owned(),
        }
    });
    masked.collect()
}

/// Send the scripts for which `is_meant` holds to C tor and to RustBalance.
fn compare(torrc: &str, lines: &str, is_meant: impl Fn(&str) -> bool) {
    let places = [Place::new(), Place::new()];
    let _tor = start_tor(&places[0], torrc);
    configure(&places[1], lines);
    let _ours = Process::start(&places[1]);
    let scripts = SCRIPTS.lines().filter(|line| !line.is_empty() && !line.starts_with('#'));
    let scripts = scripts.filter(|script| cfg!(feature = "pow") || !script.contains("Enabled=1"));
    let scripts: Vec<&str> = scripts.filter(|script| is_meant(script)).collect();
    assert!(scripts.len() > 10, "{scripts:?}");
    let differences = scripts.iter().filter_map(|script| {
        let key = MasterKey::generate();
        let [theirs, ours] = places.each_ref().map(|place| replies(place, script, &key));
        assert!(!theirs.is_empty(), "{script}");
        (theirs != ours).then(|| format!("{script}\n  tor:  {theirs:?}\n  ours: {ours:?}\n"))
    });
    let differences: String = differences.collect();
    assert!(differences.is_empty(), "{differences}");
}

#[test]
fn the_same_scripts_get_the_same_replies_from_c_tor() {
    let cookie = "CookieAuthentication 1\n";
    let password = format!("HashedControlPassword {}\n", hashed_password());
    compare(&format!("{cookie}{password}"), &format!("{COOKIE}{}", password_line()), |_| true);
    compare(cookie, COOKIE, |script| !script.starts_with('>'));
    compare(&password, &password_line(), |script| !script.starts_with('>'));
    compare(
        &format!("{cookie}HiddenServiceSingleHopMode 1\nHiddenServiceNonAnonymousMode 1\n"),
        &format!("{COOKIE}[single_onion]\nenabled = true\nlocation_is_public = true\n"),
        |script| script.starts_with('>'),
    );
}

/// Core Lightning's static address takes a hash for the scalar, which is neither clamped nor
/// reduced.
#[test]
fn any_scalar_gives_tors_address_and_a_key_that_anyone_has_is_refused_with_the_reason() {
    let places = [Place::new(), Place::new()];
    let _tor = start_tor(&places[0], "CookieAuthentication 1");
    configure(&places[1], COOKIE);
    let _ours = Process::start(&places[1]);
    let [mut tor, mut ours] = places.each_ref().map(|place| {
        let mut controller =
            Controller::connect(&format!("unix:{}", place.path("control").display()));
        assert!(controller.ask("PROTOCOLINFO").contains("COOKIEFILE"));
        assert_eq!(controller.ask(&cookie_login(&place.path("cookie"))), "250 OK\r\n");
        controller
    });
    let command = |key: [u8; 64]| format!("ED25519-V3:{} Port=80", STANDARD.encode(key));
    for last_byte in (0..=255).step_by(15) {
        let mut key: [u8; 64] = std::array::from_fn(|at| (at as u8).wrapping_mul(37) ^ last_byte);
        key[31] = last_byte;
        assert_eq!(ours.add(&command(key)), tor.add(&command(key)), "{key:?}");
    }
    let zero_scalar = std::array::from_fn(|at| at.saturating_sub(31) as u8);
    for (key, reason) in [(zero_scalar, "a scalar of zero"), ([7; 64], "nonce prefix")] {
        let refusal = ours.ask(&format!("ADD_ONION {}", command(key)));
        assert!(refusal.starts_with("512 ") && refusal.contains(reason), "{refusal}");
    }
}

#[test]
fn a_controller_is_told_of_the_socks_port_the_start_and_the_log() {
    let place = Place::new();
    let address = configure(&place, &format!("{}socks_address = \"[::1]:9050\"", password_line()));
    let process = Process::start(&place);
    let mut controller = Controller::logged_in(&address, LOGIN);
    assert_eq!(
        controller.ask("GETINFO version net/listeners/socks status/circuit-established"),
        "250-version=0.4.9.11 (rustbalance)\r\n250-net/listeners/socks=\"[::1]:9050\"\r\n\
         250-status/circuit-established=0\r\n250 OK\r\n"
    );
    assert!(!controller.ask("GETINFO status/bootstrap-phase").contains("PROGRESS=100"));
    assert_eq!(controller.ask("SETEVENTS NOTICE WARN ERR"), "250 OK\r\n");
    process.signal(nix::sys::signal::Signal::SIGHUP);
    assert!((0..100).any(|_| controller.reply().contains("reload: ")));
}

/// The addresses in the status, without `.onion`.
fn served(process: &Process<'_>) -> Vec<String> {
    let status = process.status().expect("the process answers");
    let services = status["services"].as_array().expect("a list").iter();
    services.filter_map(|service| Some(service["onion"].as_str()?.replace(".onion", ""))).collect()
}

#[test]
fn a_controller_ends_only_its_own_and_detached_services_and_reloads_the_file() {
    let place = Place::new();
    let lines = format!("{COOKIE}{}", password_line());
    let address = configure(&place, &lines);
    let mut command = place.command(&["run", "--config", "rustbalance.toml"]);
    command.env("RUSTBALANCE_LOG", "warn,rustbalance=trace");
    let mut process = Process::spawn(&place, command);
    let mut first = Controller::logged_in(&address, LOGIN);
    let login = cookie_login(&place.path("cookie"));
    let mut second = Controller::logged_in(&address, &login);
    for name in ["control", "cookie"] {
        let mode = place.path(name).metadata().expect("the file is made").permissions().mode();
        assert_eq!(mode & 0o777, 0o600, "{name}");
    }

    let key = MasterKey::load(&place.path("state/main.key")).expect("the start has made a key");
    let (configured_key, configured) = spelled(&key);
    let collision = first.ask(&format!("ADD_ONION {configured_key} Port=80"));
    assert_eq!(collision, "550 Onion address collision\r\n");
    let to_admin = format!("Port=80,unix:{}", place.path("state/admin.sock").display());
    for controller in [&mut first, &mut second] {
        assert!(controller.ask(&format!("ADD_ONION NEW:BEST {to_admin}")).starts_with("512 "));
    }
    let bound = first.add("NEW:BEST Port=80");
    let reply = first.ask("ADD_ONION NEW:BEST Port=80 Flags=Detach");
    let value = |name| reply.lines().find_map(|line| line.strip_prefix(name)).expect(name);
    let [detached, new_key] = ["250-ServiceID=", "250-PrivateKey="].map(value);
    for other in [&configured, &bound] {
        assert_eq!(second.ask(&format!("DEL_ONION {other}")), "552 Unknown Onion Service id\r\n");
    }

    place.configure("wrong");
    assert!(second.ask("SIGNAL RELOAD").starts_with("551 "));
    configure(
        &place,
        &format!("{lines}[[service]]\nname = \"b\"\n[[service.port]]\nvirtual = 1\nhello = true"),
    );
    assert_eq!(second.ask("SIGNAL RELOAD"), "250 OK\r\n");
    assert_eq!(served(&process).len(), 4);

    drop(first);
    process
        .wait_for("the service ends", |process| (!served(process).contains(&bound)).then_some(()));
    let mut third = Controller::logged_in(&address, &login);
    let listed = third.ask("GETINFO onions/detached");
    assert_eq!(listed, format!("250-onions/detached={detached}\r\n250 OK\r\n"));
    assert_eq!(third.ask(&format!("DEL_ONION {detached}")), "250 OK\r\n");
    assert_eq!(third.add(&format!("{new_key} Port=80")), detached);
    assert!(served(&process).contains(&configured));

    let log = process.read("err") + &process.read("out");
    for secret in [&configured_key[11..], &new_key[11..], &login[13..], "\"pw\""] {
        assert!(!log.contains(secret), "{log}");
    }
}

/// The test plays a new process that takes the state directory and dies.
#[test]
fn a_failed_upgrade_costs_no_connection_and_the_port_returns() {
    let place = Place::new();
    let address = format!("127.0.0.1:{}", free_port().expect("loopback has room"));
    configure_at(&place, &address, &format!("{COOKIE}{}", password_line()));
    let mut process = Process::start(&place);
    let mut controller = Controller::logged_in(&address, LOGIN);
    let login = cookie_login(&place.path("cookie"));
    let service = controller.add("NEW:BEST Port=80");
    let socket = UnixStream::connect(place.path("state/admin.sock")).expect("the process listens");
    for (line, word) in
        [(r#"{"command":"handover"}"#, "offered"), (r#"{"handover":"take"}"#, "yours")]
    {
        writeln!(&socket, "{line}").expect("the connection is open");
        let mut answer = String::new();
        BufReader::new(&socket).read_line(&mut answer).expect("the process answers");
        assert!(answer.contains(word), "{answer}");
    }
    controller.send("ADD_ONION NEW:BEST Port=80 Flags=Detach\r\n");
    process.wait_for("the port is free", |_| TcpStream::connect(&address).err());
    drop(socket);
    let reply = controller.reply();
    assert!(reply.starts_with("250-ServiceID="), "the command has waited: {reply}");
    Controller::logged_in(&address, &login).add("NEW:BEST Port=80");
    let listed = controller.ask("GETINFO onions/current");
    assert_eq!(listed, format!("250-onions/current={service}\r\n250 OK\r\n"));
}

#[test]
fn an_embedding_program_refuses_a_reload_and_closes_a_connection_without_a_login() {
    let place = Place::new();
    let address = format!("127.0.0.1:{}", free_port().expect("loopback has room"));
    configure_at(&place, &address, &password_line());
    let config = FullConfig::load(&place.path("rustbalance.toml")).expect("the file is right");
    let _running = Launch::new_full(config).spawn(drop).expect("no network is needed");
    let mut controller = Controller::logged_in(&address, LOGIN);
    assert_eq!(Controller::connect(&address).rest(), "");
    assert_eq!(controller.ask("SIGNAL RELOAD"), "552 Unrecognized signal code \"RELOAD\"\r\n");
    assert_eq!(controller.ask("GETINFO signal/names"), "250-signal/names=\r\n250 OK\r\n");
}

#[test]
fn a_start_takes_no_address_in_use_and_replaces_no_other_file() {
    let place = Place::new();
    let taken = std::net::TcpListener::bind("127.0.0.1:0").expect("loopback has room");
    let taken_address = taken.local_addr().expect("it is bound").to_string();
    std::fs::write(place.path("kept"), "a key").expect("the place is writable");
    for (address, cookie, code, words) in [
        (&*taken_address, "cookie", 1, "[control] listen: cannot listen at 127.0.0.1"),
        ("unix:kept", "cookie", 78, "the file is no socket"),
        ("unix:control", "kept", 78, "the file is no cookie"),
        ("unix:control", "missing/cookie", 1, "[control] cookie_file: cannot write"),
    ] {
        configure_at(&place, address, &format!("cookie_file = \"{cookie}\""));
        let [check, run] =
            ["check", "run"].map(|name| place.rustbalance(&[name, "--config", "rustbalance.toml"]));
        assert!(check.err.contains(words), "{check:?}");
        assert!(run.code == code && run.err.contains(words), "{run:?}");
    }
    assert_eq!(std::fs::read(place.path("kept")).expect("the file stays"), b"a key");
    assert!(!place.path("cookie").exists());
}
