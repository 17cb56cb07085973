//! The control port: its replies beside those of C tor, and what it does to the process.

mod other_users;

use std::io::{BufRead as _, BufReader, Write as _};
use std::os::unix::net::UnixStream;
use std::process::Command;

use data_encoding::{BASE32_NOPAD, BASE64};
use digest::Digest as _;
use kit::{Config, Json as _, Place, Process, Program, Signal, assert_has, assert_lacks};
use support::controller::{Controller, LOGIN, cookie_login, hashed_password};
use tor_llcrypto::d::Sha3_256;
use tor_llcrypto::pk::ed25519::{ExpandedKeypair, Keypair};

use crate::common::{connect, hello, listener, service};

const SCRIPTS: &str = include_str!("control_port/scripts.txt");

const CLIENT: &str = "QUQPACMJGCTVI5ELPXOLIPXXLIG36OQNEY4BV5HLUSUY5KU3JZVA";

const COOKIE: &str = "cookie_file = 'cookie'\n";

/// Returns a service with these lines in `[control]`, which listens at the socket `control`.
fn config(lines: &str) -> Config {
    hello().with(format!("[control]\nlisten = 'unix:control'\n{lines}"))
}

fn address(place: &Place) -> String {
    format!("unix:{}", place.name("control"))
}

fn password_line() -> String {
    format!("hashed_password = '{}'\n", hashed_password())
}

/// Logs in with the place's cookie, which is written once the server answers.
fn with_cookie(address: &str, place: &Place) -> Controller {
    let mut controller = Controller::connect(address);
    assert_has(&controller.ask("PROTOCOLINFO"), &["COOKIEFILE"]);
    assert_eq!(controller.ask(&cookie_login(&place.path("cookie"))), "250 OK\r\n");
    controller
}

/// Starts C tor without a network, with its control port and its cookie where [`config`] has ours.
fn start_tor(lines: &str) -> Process {
    let place = Place::new();
    let here = place.name("");
    let torrc = format!(
        "DisableNetwork 1\nSocksPort 0\nDataDirectory {here}data\n\
         ControlSocket {here}control\nCookieAuthFile {here}cookie\n{lines}\n"
    );
    let mut tor = Command::new("tor");
    tor.args(["--defaults-torrc", "/dev/null", "-f"]).arg(place.write("torrc", torrc));
    Process::of(Program::start(place.enter(&mut tor)), &place)
}

/// Returns a new key as `ADD_ONION` takes it, and its address without `.onion`.
fn new_key() -> (String, String) {
    let key = ExpandedKeypair::from(&Keypair::from_bytes(&rand::random()));
    let public = key.public().to_bytes();
    let checksum = Sha3_256::digest([&b".onion checksum"[..], &public, &[3]].concat());
    let address = BASE32_NOPAD.encode(&[&public, &checksum[..2], &[3]].concat());
    (format!("ED25519-V3:{}", BASE64.encode(&key.to_secret_key_bytes())), address.to_lowercase())
}

/// Returns all replies of the server in `place` to a line of [`SCRIPTS`], as [`masked`] has them.
fn replies(place: &Place, script: &str, (key, service): &(String, String)) -> String {
    let (mut controller, script) = match script.strip_prefix('>') {
        Some(rest) => (with_cookie(&address(place), place), rest),
        None => (Controller::connect(&address(place)), script),
    };
    let commands = script.replace('|', "\r\n").replace("{CLIENT}", CLIENT);
    controller.send(&(commands.replace("{KEY}", key).replace("{ID}", service) + "\r\nQUIT\r\n"));
    let text = controller.rest().replace(service, "{ID}").replace(" (rustbalance)", "");
    text.replace(&place.name(""), "").split_inclusive([' ', '\r', '\n']).map(masked).collect()
}

/// Leaves the version out, and keeps of a random value the length alone.
fn masked(word: &str) -> String {
    let random = ["SERVERHASH=", "SERVERNONCE=", "250-ServiceID=", "250-PrivateKey=ED25519-V3:"];
    match random.iter().find(|name| word.starts_with(*name) && !word.contains("{ID}")) {
        Some(name) => format!("{name}[{}]", word.len()),
        None if word.len() == 57 && word.ends_with("d\r") => "[address]".to_owned(),
        None if word.contains("=0.4.") || word.contains("=\"0.4.") => "[version]".to_owned(),
        None => word.to_owned(),
    }
}

/// Sends the scripts for which `is_meant` holds to C tor and to RustBalance.
fn compare(torrc: &str, config: &Config, is_meant: impl Fn(&str) -> bool) {
    let servers = [start_tor(torrc), config.start_offline()];
    let scripts = SCRIPTS.lines().filter(|line| !line.is_empty() && !line.starts_with('#'));
    let scripts = Vec::from_iter(scripts.filter(|script| is_meant(script)));
    assert!(scripts.len() > 10, "{scripts:?}");
    let differences = String::from_iter(scripts.iter().filter_map(|script| {
        let key = new_key();
        let [theirs, ours] = servers.each_ref().map(|server| replies(&server.place, script, &key));
        assert!(!theirs.is_empty(), "{script}");
        (theirs != ours).then(|| format!("{script}\n  tor:  {theirs:?}\n  ours: {ours:?}\n"))
    }));
    assert!(differences.is_empty(), "{differences}");
}

#[test]
fn the_same_scripts_get_the_same_replies_from_c_tor() {
    let cookie = "CookieAuthentication 1\n";
    let password = format!("HashedControlPassword {}\n", hashed_password());
    compare(&format!("{cookie}{password}"), &config(&(password_line() + COOKIE)), |_| true);
    compare(cookie, &config(COOKIE), |script| !script.starts_with('>'));
    compare(&password, &config(&password_line()), |script| !script.starts_with('>'));
    let single = format!("{cookie}HiddenServiceSingleHopMode 1\nHiddenServiceNonAnonymousMode 1\n");
    compare(&single, &config(COOKIE).single_onion(), |script| script.starts_with('>'));
}

/// Core Lightning's static address takes a hash for the scalar, which is neither clamped nor
/// reduced.
#[test]
fn any_scalar_gives_tors_address_and_a_key_that_anyone_has_is_refused_with_the_reason() {
    let servers = [start_tor("CookieAuthentication 1"), config(COOKIE).start_offline()];
    let [mut tor, mut ours] =
        servers.each_ref().map(|it| with_cookie(&address(&it.place), &it.place));
    let command = |key: [u8; 64]| format!("ED25519-V3:{} Port=80", BASE64.encode(&key));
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
    let process =
        config(&password_line()).set("control.socks_address", "[::1]:9050").start_offline();
    let mut controller = Controller::logged_in(&address(&process.place), LOGIN);
    assert_eq!(
        controller.ask("GETINFO version net/listeners/socks status/circuit-established"),
        "250-version=0.4.9.11 (rustbalance)\r\n250-net/listeners/socks=\"[::1]:9050\"\r\n\
         250-status/circuit-established=0\r\n250 OK\r\n"
    );
    assert_lacks(&controller.ask("GETINFO status/bootstrap-phase"), &["PROGRESS=100"]);
    assert_eq!(controller.ask("SETEVENTS NOTICE WARN ERR"), "250 OK\r\n");
    process.signal(Signal::SIGHUP);
    assert!((0..100).any(|_| controller.reply().contains("reload: ")));
}

/// Returns the addresses in the status, without `.onion`.
fn served(process: &Process) -> Vec<String> {
    let services = process.status()["services"].take();
    services.list().iter().map(|service| service["onion"].text().replace(".onion", "")).collect()
}

#[test]
fn a_controller_ends_only_its_own_and_detached_services_and_reloads_the_file() {
    let config = config(&(password_line() + COOKIE));
    let process = config.env("RUSTBALANCE_LOG", "warn,rustbalance=trace").start_offline();
    let (place, address) = (&process.place, address(&process.place));
    let mut first = Controller::logged_in(&address, LOGIN);
    let login = cookie_login(&place.path("cookie"));
    let mut second = Controller::logged_in(&address, &login);
    assert_eq!([place.mode("control"), place.mode("cookie")], [0o600; 2]);

    let configured = served(&process).remove(0);
    let configured_key = BASE64.encode(&place.bytes("state/main.key")[32..]);
    let collision = first.ask(&format!("ADD_ONION ED25519-V3:{configured_key} Port=80"));
    assert_eq!(collision, "550 Onion address collision\r\n");
    let to_admin = format!("ADD_ONION NEW:BEST Port=80,unix:{}", process.socket().display());
    assert!(first.ask(&to_admin).starts_with("512 ") && second.ask(&to_admin).starts_with("512 "));
    let bound = first.add("NEW:BEST Port=80");
    let reply = first.ask("ADD_ONION NEW:BEST Port=80 Flags=Detach");
    let value = |name| reply.lines().find_map(|line| line.strip_prefix(name)).expect(name);
    let [detached, new_key] = ["250-ServiceID=", "250-PrivateKey="].map(value);
    for other in [&configured, &bound] {
        assert_eq!(second.ask(&format!("DEL_ONION {other}")), "552 Unknown Onion Service id\r\n");
    }

    place.configure("wrong");
    assert!(second.ask("SIGNAL RELOAD").starts_with("551 "));
    process.configure(&process.config.clone().with(service("b", "")));
    assert_eq!(second.ask("SIGNAL RELOAD"), "250 OK\r\n");
    assert_eq!(served(&process).len(), 4);

    drop(first);
    process.wait_until("the service ends", 90, || !served(&process).contains(&bound));
    let mut third = Controller::logged_in(&address, &login);
    let listed = third.ask("GETINFO onions/detached");
    assert_eq!(listed, format!("250-onions/detached={detached}\r\n250 OK\r\n"));
    assert_eq!(third.ask(&format!("DEL_ONION {detached}")), "250 OK\r\n");
    assert_eq!(third.add(&format!("{new_key} Port=80")), detached);
    assert!(served(&process).contains(&configured));
    assert_lacks(&process.log(), &[&configured_key, &new_key[11..], &login[13..], "\"pw\""]);
}

/// The test plays a new process that takes the state directory and dies.
#[test]
fn a_failed_upgrade_costs_no_connection_and_the_port_returns() {
    let address = kit::free_address().to_string();
    let process =
        config(&(password_line() + COOKIE)).set("control.listen", &address).start_offline();
    let mut controller = Controller::logged_in(&address, LOGIN);
    let login = cookie_login(&process.place.path("cookie"));
    let service = controller.add("NEW:BEST Port=80");
    let socket = UnixStream::connect(process.socket()).expect("the process listens");
    for (line, word) in
        [(r#"{"command":"handover"}"#, "offered"), (r#"{"handover":"take"}"#, "yours")]
    {
        writeln!(&socket, "{line}").expect("the connection is open");
        let mut answer = String::new();
        BufReader::new(&socket).read_line(&mut answer).expect("the process answers");
        assert_has(&answer, &[word]);
    }
    controller.send("ADD_ONION NEW:BEST Port=80 Flags=Detach\r\n");
    process.wait_until("the port is free", 90, || connect(&address).is_none());
    drop(socket);
    let reply = controller.reply();
    assert!(reply.starts_with("250-ServiceID="), "the command has waited: {reply}");
    Controller::logged_in(&address, &login).add("NEW:BEST Port=80");
    let listed = controller.ask("GETINFO onions/current");
    assert_eq!(listed, format!("250-onions/current={service}\r\n250 OK\r\n"));
}

#[test]
fn a_start_takes_no_address_in_use_and_replaces_no_other_file() {
    let (place, (_listener, taken)) = (Place::new(), listener());
    place.write("kept", "a key");
    for (address, cookie, code, words) in [
        (&*taken, "cookie", 1, "[control] listen: cannot listen at 127.0.0.1"),
        ("unix:kept", "cookie", 78, "the file is no socket"),
        ("unix:control", "kept", 78, "the file is no cookie"),
        ("unix:control", "missing/cookie", 1, "[control] cookie_file: cannot write"),
    ] {
        place.configure(hello().set("control.listen", address).set("control.cookie_file", cookie));
        assert_has(&place.run("check").err, &[words]);
        place.run("run").fails(code, &[words]);
    }
    assert!(place.read("kept") == "a key" && !place.has("cookie"));
}
