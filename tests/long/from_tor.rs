//! The page `docs/tasks/from-tor.md`, word for word, as root on a machine with systemd and with
//! Debian's units of C tor.

use std::net::{TcpListener, TcpStream};
use std::os::fd::OwnedFd;
use std::process::Command;

use kit::manual::recipe;
use kit::{
    Answer, Client, Lab, Place, Program, Tally, Visitors, assert_has, eventually, fetch_page, read,
};

use crate::cluster::tutorial::container::{CONFIG, Container};
use crate::common::{full, new_client, own_lab, pattern_backend_at, stir, visitors};

const PAGE: &str = "docs/tasks/from-tor.md";
const DEFAULTS: &str = "/usr/share/tor/tor-service-defaults-torrc";

/// The least number of visitors in each direction.
const VISITORS_MIN: usize = 200;

/// The least number of visitors after a program has stopped.
const VISITORS_AFTER_STOP_MIN: usize = 60;

/// tor's service. The file lacks its last line feed, as some editors leave it.
const TORRC: &str = "HiddenServiceDir /var/lib/tor/site\nHiddenServicePort 80 127.0.0.1:8080";

/// A service that begins in RustBalance.
const NEW_SERVICE: &str = "\n[[service]]\nname = 'main'\n\
    [[service.port]]\nvirtual = 80\nbackends = ['127.0.0.1:8080']\n";

/// Installs tor's units as Debian's package and its generator do, with the lab's defaults file.
const INSTALL_TOR: &str = "echo 'u debian-tor -' | systemd-sysusers - \
    && install -d -m 2700 -o debian-tor -g debian-tor /var/lib/tor /var/log/tor \
    && systemctl add-wants tor.service tor@default.service && systemctl enable --now tor";

/// Proves that six commands move a service from tor, that its key can then be sealed, and that it
/// goes back together with a service that began here; and that no visitor is lost on either way.
#[test]
fn six_commands_move_a_service_from_tor_and_neither_way_loses_a_visitor() {
    let Some([mut machine]) = Container::in_own_network(["server"]) else { return };
    let lab = own_lab(full());
    machine.boot(&lab);
    machine.append(CONFIG, &lab.arti_toml());
    let _web_server = pattern_backend_at(&lab, 8080);
    let site = start_tor(&lab, &machine);
    let regular = new_client(&lab, "regular");
    let _stirring = stir(&lab, &regular);
    eventually("tor serves", 240, || fetch_page(&regular, &site).ok());

    move_from_tor(&lab, &machine, &regular, &site);

    machine.append(CONFIG, NEW_SERVICE);
    machine.does("rustbalance reload");
    let main = machine.does("rustbalance key show /var/lib/rustbalance/main.key | head -n 1");
    let main = main.trim();
    machine.wait_until("both are ready", 180, || machine.run("rustbalance status --ready").ok());
    machine.wait_until("the new service answers", 240, || fetch_page(&regular, main).ok());
    let screen = type_block(&machine, "tor's copy of the key", &[]).concat();
    assert_has(&screen, &["site: sealed in", "main: sealed in"]);
    assert_eq!(machine.does("find /var/lib/tor -name '*secret_key'"), "");
    assert_eq!(machine.does("find /var/lib/rustbalance ! -user rustbalance"), "");

    go_back(&lab, &machine, &regular, [&site, main]);
}

/// Proves that the page's command names an address to which both programs are connected, and no
/// address that only one of them uses.
#[test]
fn the_pages_command_finds_a_shared_guard() {
    let place = Place::new();
    let listeners = [(); 3].map(|()| TcpListener::bind("127.0.0.1:0").expect("a port is free"));
    let guards =
        listeners.each_ref().map(|guard| guard.local_addr().expect("the listener is bound"));
    let links = [("tor", 0), ("tor", 1), ("rustbalance", 1), ("rustbalance", 2), ("other", 2)];
    ["tor", "rustbalance", "other"].into_iter().for_each(|name| place.link("/bin/sleep", name));
    let _programs = links.map(|(name, guard)| {
        let link = TcpStream::connect(guards[guard]).expect("the guard listens");
        Program::start(Command::new(place.path(name)).arg("60").stdin(OwnedFd::from(link)))
    });
    let line = recipe(PAGE, "On a shared IP address", &[]);
    let listed = Answer::of(Command::new("sh").args(["-c", &line]));
    let is_listed = guards.map(|guard| listed.out.lines().any(|line| line == guard.to_string()));
    assert_eq!(is_listed, [false, true, false], "{listed:?}");
}

/// The visitors come through a client that knows tor's descriptor, and through one that is new.
fn move_from_tor(lab: &Lab, machine: &Container, regular: &Client, onion: &str) {
    let newcomer = new_client(lab, "newcomer");
    let mut loads = vec![visitors(regular, onion, 1)];
    let mut commands = type_block(machine, "The move", &[]).len();
    loads.push(visitors(&newcomer, onion, 1));

    let fetch_held = || {
        let command = format!("GETINFO hs/client/desc/id/{}", onion.trim_end_matches(".onion"));
        regular.control().and_then(|mut tor| tor.command(&command)).ok()
    };
    let of_tor = eventually("the client has a descriptor", 60, fetch_held);
    eventually("the client learns of the next time period", 2 * lab.period().as_secs(), || {
        fetch_held().filter(|held| *held != of_tor)
    });
    // The page's three hours.
    wait_for_visitors(&loads, offered(&loads) + 20);
    commands += type_block(machine, "Stop tor", &[]).len();
    assert!(commands <= 6, "{commands} commands");
    eventually("tor ends", 60, || machine.run("pidof tor").err());
    assert_none_lost("to RustBalance", loads);
    kit::assert_lacks(&read(machine.path("var/log/rustbalance")), &["another publisher"]);
    machine.does("curl --fail --silent http://127.0.0.1:9180/readyz");
}

/// Both `onions` have a sealed key, and the second has never been tor's.
fn go_back(lab: &Lab, machine: &Container, regular: &Client, onions: [&str; 2]) {
    let newcomer = new_client(lab, "latecomer");
    let mut loads = Vec::from(onions.map(|onion| visitors(regular, onion, 1)));
    type_block(machine, "Give tor the keys", &[]);
    let paths = [("keys/site/master.key", "main.key"), ("tor/site", "tor/main")];
    type_block(machine, "Give tor the keys", &paths);
    type_block(machine, "A service that began in RustBalance", &[]);
    type_block(machine, "Start tor", &[]);
    for onion in onions {
        let block = recipe(PAGE, "Wait for tor's descriptor", &[("ADDRESS.onion", onion)]);
        eventually("the HSDirs have tor's descriptor", 300, || {
            let outputs: Vec<_> =
                block.lines().map(|line| machine.run(line).ok()).collect::<Option<_>>()?;
            let [ours, found] = [0, 1].map(|index| revisions(&outputs[index]));
            (!found.is_empty() && found.iter().all(|revision| !ours.contains(revision)))
                .then(|| println!("{}", outputs.concat()))
        });
    }
    type_block(machine, "Stop RustBalance", &[]);
    assert!(machine.run("pidof rustbalance").is_err(), "RustBalance still runs");
    loads.extend(onions.map(|onion| visitors(&newcomer, onion, 1)));
    assert_none_lost("back to tor", loads);
}

/// Starts tor, and returns the onion address.
fn start_tor(lab: &Lab, machine: &Container) -> String {
    machine.does("mkdir --parents /etc/tor /etc/systemd/system");
    for unit in ["tor.service", "tor@default.service"] {
        let text = read(format!("/lib/systemd/system/{unit}"));
        let text = text.replace(DEFAULTS, "/etc/tor/defaults");
        machine.append(&format!("etc/systemd/system/{unit}"), &text);
    }
    let log = "Log notice file /var/log/tor/log\n";
    machine.append("etc/tor/defaults", &format!("{}{log}{}", read(DEFAULTS), lab.torrc_lines()));
    machine.append("etc/tor/torrc", TORRC);
    machine.does(INSTALL_TOR);
    let hostname = || std::fs::read_to_string(machine.path("var/lib/tor/site/hostname")).ok();
    eventually("tor has made its key", 60, hostname).trim().to_owned()
}

/// Types the block below `heading`, and returns the output of each command.
fn type_block(machine: &Container, heading: &str, changes: &[(&str, &str)]) -> Vec<String> {
    recipe(PAGE, heading, changes).lines().map(|line| machine.does(line)).collect()
}

/// Returns the revision counters in a command's output.
fn revisions(output: &str) -> Vec<u64> {
    let numbers = output.split("revision ").skip(1);
    numbers.filter_map(|rest| rest.split(',').next()?.parse().ok()).collect()
}

fn offered(loads: &[Visitors]) -> usize {
    loads.iter().map(Visitors::offered).sum()
}

fn wait_for_visitors(loads: &[Visitors], count: usize) {
    eventually("more visitors come", 300, || offered(loads) >= count);
}

/// Lets further visitors come after a program's stop, and asserts that all were served.
fn assert_none_lost(direction: &str, loads: Vec<Visitors>) {
    wait_for_visitors(&loads, VISITORS_MIN.max(offered(&loads) + VISITORS_AFTER_STOP_MIN));
    let visits = Tally(loads.into_iter().flat_map(|load| load.finish().0).collect());
    println!("{direction}: longest wait {:.1?}; {visits}", visits.times().iter().max());
    assert_eq!(visits.lost(), 0);
}
