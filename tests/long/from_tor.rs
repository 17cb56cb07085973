//! The page `docs/tasks/from-tor.md`, word for word, as root on a machine with systemd and with
//! Debian's units of C tor.

use std::io::Write as _;
use std::net::{TcpListener, TcpStream};
use std::os::fd::OwnedFd;
use std::process::Command;

use nix::sched::{CloneFlags, unshare};
use rustbalance_lab::open_loop::{OpenLoop, fetch_page};
use rustbalance_lab::{Client, Lab, LabOptions, Size, skipped, wait_until};
use support::manual::recipe;

use crate::cluster::tutorial::container::Container;

const PAGE: &str = "docs/tasks/from-tor.md";
const CONFIG: &str = "etc/rustbalance/rustbalance.toml";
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
    let prepare = || -> std::io::Result<Container> {
        unshare(CloneFlags::CLONE_NEWNET)?;
        Container::new("server")
    };
    let mut machine = match prepare() {
        Ok(machine) => machine,
        Err(refused) => return skipped(format!("no namespaces or no cgroup: {refused}")),
    };
    let loopback = Command::new("ip").args(["link", "set", "lo", "up"]).status();
    assert!(loopback.expect("iproute2 is installed").success());
    let options = LabOptions { size: Size::Full, quiet: true, ..LabOptions::default() };
    let lab = Lab::start(options).expect("loopback is up");
    machine.boot(&lab);
    append(&machine, CONFIG, &lab.arti_toml());
    let site = start_tor(&lab, &machine);
    let regular = lab.client("regular").expect("a client starts");
    // On idle links, relays hold DESTROY cells back, and an ended service's points seem to live.
    let _stirring = regular.stirring(lab.relays()).expect("tor answers");
    wait_until_served(&regular, &site);

    move_from_tor(&lab, &machine, &regular, &site);

    append(&machine, CONFIG, NEW_SERVICE);
    machine.does("rustbalance reload");
    let main = machine.does("rustbalance key show /var/lib/rustbalance/main.key | head -n 1");
    let main = main.trim();
    wait_until("both services are ready", 180, || machine.run("rustbalance status --ready").ok())
        .expect("the new service publishes");
    wait_until_served(&regular, main);
    let screen = type_block(&machine, "tor's copy of the key", &[]).concat();
    assert!(screen.contains("site: sealed in") && screen.contains("main: sealed in"), "{screen}");
    assert_eq!(machine.does("find /var/lib/tor -name '*secret_key'"), "");
    assert_eq!(machine.does("find /var/lib/rustbalance ! -user rustbalance"), "");

    go_back(&lab, &machine, &regular, [&site, main]);
}

/// Proves that the page's command names an address to which both programs are connected, and no
/// address that only one of them uses.
#[test]
fn the_pages_command_finds_a_shared_guard() {
    let directory = tempfile::tempdir().expect("a temporary directory can be made");
    let listeners = [(); 3].map(|()| TcpListener::bind("127.0.0.1:0").expect("a port is free"));
    let guards = listeners.each_ref().map(|guard| guard.local_addr().expect("it is bound"));
    let links = [("tor", 0), ("tor", 1), ("rustbalance", 1), ("rustbalance", 2), ("other", 2)];
    let programs = links.map(|(name, guard)| {
        let program = directory.path().join(name);
        if !program.exists() {
            std::os::unix::fs::symlink("/bin/sleep", &program).expect("the name is free");
        }
        let link = TcpStream::connect(guards[guard]).expect("the guard listens");
        Command::new(program).arg("60").stdin(OwnedFd::from(link)).spawn().expect("sleep runs")
    });
    let line = recipe(PAGE, "On a shared IP address", &[]);
    let output = Command::new("sh").args(["-c", &line]).output().expect("sh runs");
    for mut program in programs {
        program.kill().and_then(|()| program.wait()).expect("it is our child");
    }
    let listed = String::from_utf8_lossy(&output.stdout);
    let is_listed = guards.map(|guard| listed.lines().any(|line| line == guard.to_string()));
    assert_eq!(is_listed, [false, true, false], "{output:?}");
}

/// The visitors come through a client that knows tor's descriptor, and through one that is new.
fn move_from_tor(lab: &Lab, machine: &Container, regular: &Client, onion: &str) {
    let newcomer = lab.client("newcomer").expect("a client starts");
    let mut loads = vec![visit(regular, onion)];
    let mut commands = type_block(machine, "The move", &[]).len();
    loads.push(visit(&newcomer, onion));

    let fetch_held = || {
        let command = format!("GETINFO hs/client/desc/id/{}", onion.trim_end_matches(".onion"));
        regular.control().and_then(|mut tor| tor.command(&command)).ok()
    };
    let of_tor = wait_until("the client has a descriptor", 60, fetch_held).expect("it visits");
    wait_until("the client learns of the next time period", 2 * lab.period().as_secs(), || {
        fetch_held().filter(|held| *held != of_tor)
    })
    .expect("a descriptor expires with its period");
    // The page's three hours.
    wait_for_visitors(&loads, offered(&loads) + 20);
    commands += type_block(machine, "Stop tor", &[]).len();
    assert!(commands <= 6, "{commands} commands");
    wait_until("tor ends", 60, || machine.run("pidof tor").err()).expect("its unit is stopped");
    assert_none_lost("to RustBalance", loads);
    let log = std::fs::read_to_string(machine.path("var/log/rustbalance")).expect("it has run");
    assert!(!log.contains("another publisher"), "{log}");
    machine.does("curl --fail --silent http://127.0.0.1:9180/readyz");
}

/// Both `onions` have a sealed key, and the second has never been tor's.
fn go_back(lab: &Lab, machine: &Container, regular: &Client, onions: [&str; 2]) {
    let newcomer = lab.client("latecomer").expect("a client starts");
    let mut loads = Vec::from(onions.map(|onion| visit(regular, onion)));
    type_block(machine, "Give tor the keys", &[]);
    let paths = [("keys/site/master.key", "main.key"), ("tor/site", "tor/main")];
    type_block(machine, "Give tor the keys", &paths);
    type_block(machine, "A service that began in RustBalance", &[]);
    type_block(machine, "Start tor", &[]);
    for onion in onions {
        let block = recipe(PAGE, "Wait for tor's descriptor", &[("ADDRESS.onion", onion)]);
        wait_until("the HSDirs have tor's descriptor", 300, || {
            let outputs: Vec<_> =
                block.lines().map(|line| machine.run(line).ok()).collect::<Option<_>>()?;
            let [ours, found] = [0, 1].map(|index| revisions(&outputs[index]));
            (!found.is_empty() && found.iter().all(|revision| !ours.contains(revision)))
                .then(|| println!("{}", outputs.concat()))
        })
        .expect("tor publishes");
    }
    type_block(machine, "Stop RustBalance", &[]);
    assert!(machine.run("pidof rustbalance").is_err(), "RustBalance still runs");
    loads.extend(onions.map(|onion| visit(&newcomer, onion)));
    assert_none_lost("back to tor", loads);
}

/// Starts the web server and tor, and returns the onion address.
fn start_tor(lab: &Lab, machine: &Container) -> String {
    let backend = lab.pattern_backend().expect("the lab has room for its socket");
    let mut forward = lab.command("socat");
    forward.args(["TCP-LISTEN:8080,bind=127.0.0.1,fork,backlog=128", &backend]);
    lab.spawn_logged(&mut forward).expect("socat is installed");

    machine.does("mkdir --parents /etc/tor /etc/systemd/system");
    let read = |path: &str| std::fs::read_to_string(path).expect("Debian's tor is installed");
    for unit in ["tor.service", "tor@default.service"] {
        let text = read(&format!("/lib/systemd/system/{unit}"));
        let text = text.replace(DEFAULTS, "/etc/tor/defaults");
        append(machine, &format!("etc/systemd/system/{unit}"), &text);
    }
    let log = "Log notice file /var/log/tor/log\n";
    append(machine, "etc/tor/defaults", &format!("{}{log}{}", read(DEFAULTS), lab.torrc_lines()));
    append(machine, "etc/tor/torrc", TORRC);
    machine.does(INSTALL_TOR);
    let hostname = || std::fs::read_to_string(machine.path("var/lib/tor/site/hostname")).ok();
    wait_until("tor has made its key", 60, hostname).expect("tor starts").trim().to_owned()
}

/// Types the block below `heading`, and returns the output of each command.
fn type_block(machine: &Container, heading: &str, changes: &[(&str, &str)]) -> Vec<String> {
    recipe(PAGE, heading, changes).lines().map(|line| machine.does(line)).collect()
}

fn append(machine: &Container, file: &str, text: &str) {
    let file = std::fs::File::options().create(true).append(true).open(machine.path(file));
    file.and_then(|mut file| file.write_all(text.as_bytes())).expect("there is room");
}

/// Returns the revision counters in a command's output.
fn revisions(output: &str) -> Vec<u64> {
    let numbers = output.split("revision ").skip(1);
    numbers.filter_map(|rest| rest.split(',').next()?.parse().ok()).collect()
}

fn wait_until_served(client: &Client, onion: &str) {
    wait_until("the service answers", 240, || fetch_page(client, onion).ok()).expect("it runs");
}

/// Sends a visitor each second. Each builds new circuits, and tries once.
fn visit(client: &Client, onion: &str) -> OpenLoop {
    OpenLoop::start(std::slice::from_ref(client), onion, 1)
}

fn offered(loads: &[OpenLoop]) -> usize {
    loads.iter().map(OpenLoop::offered).sum()
}

fn wait_for_visitors(loads: &[OpenLoop], count: usize) {
    wait_until("more visitors come", 300, || (offered(loads) >= count).then_some(()))
        .expect("some come each second");
}

/// Lets further visitors come after a program's stop, and asserts that all were served.
fn assert_none_lost(direction: &str, loads: Vec<OpenLoop>) {
    wait_for_visitors(&loads, VISITORS_MIN.max(offered(&loads) + VISITORS_AFTER_STOP_MIN));
    let requests: Vec<_> = loads.into_iter().flat_map(OpenLoop::finish).collect();
    let lost: Vec<_> = requests.iter().filter(|request| request.result.is_err()).collect();
    let longest = requests.iter().map(|request| request.ended - request.begun).max();
    let longest = longest.unwrap_or_default();
    let count = requests.len();
    println!("{direction}: {} of {count} visitors lost; longest wait {longest:.1?}", lost.len());
    assert!(lost.is_empty(), "{lost:?}");
}
