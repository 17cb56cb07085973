//! The control port with the libraries and scripts that operators use, and through an upgrade.

use std::io::{BufRead as _, BufReader, Write as _};
use std::process::{Child, Stdio};

use rustbalance_lab::client::{Stream, fresh_user};
use rustbalance_lab::{Client, Lab, free_port, wait_until};
use support::controller::{Controller, LOGIN, cookie_login, hashed_password};

use crate::clients::wait_until_cut;
use crate::service::{Service, Spec, echo, echoes, reaches, state_dir};
use crate::upgrading::{process, take_over};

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
    let spec = Spec {
        backends: vec![echo()],
        top_lines: "drain_s = 120".to_owned(),
        port_lines: format!(
            "proxy_protocol = \"tor\"\n[control]\nlisten = \"127.0.0.1:{port}\"\n\
             cookie_file = \"state/cookie\"\nhashed_password = \"{}\"",
            hashed_password()
        ),
        ..Spec::default()
    };
    Service::start(lab, &spec)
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
fn closecircuit_closes_one_circuit_and_the_port_passes_to_a_new_process() {
    let (lab, client) = crate::lab();
    let port = free_port().expect("loopback has room");
    let address = format!("127.0.0.1:{port}");
    let service = start(lab, port);
    let login = cookie_login(&state_dir(&service).join("cookie"));
    let mut before = Controller::logged_in(&address, &login);
    let detached = before.add(&format!("NEW:BEST Port=80,{} Flags=Detach", echo()));
    let bound = before.add("NEW:BEST Port=80");
    let [mut first, mut second, mut third] = [(); 3].map(|()| circuit(client, &service));

    // As front ends do: lower case, bare LF, both commands at once, and no reply is read.
    Controller::connect(&address).send(&format!("authenticate \"pw\"\nclosecircuit {}\n", first.1));
    wait_until_cut(&service, client, &mut first.0);
    assert!(echoes(&mut second.0, 5) && echoes(&mut third.0, 5));
    let unknown = format!("552 Unknown circuit \"{}\"\r\n", first.1);
    assert_eq!(before.ask(&format!("CLOSECIRCUIT {}", first.1)), unknown);

    let new = take_over(lab, &service);
    assert_eq!(before.rest(), "", "the old process closes its connections");
    let mut after = Controller::logged_in(&address, &login);
    let listed = after.ask("GETINFO onions/detached");
    assert_eq!(listed, format!("250-onions/detached={detached}\r\n250 OK\r\n"));
    assert!(!service.status()["services"].to_string().contains(&bound));
    // The old process still has this circuit.
    assert_eq!(after.ask(&format!("CLOSECIRCUIT {}", second.1)), "250 OK\r\n");
    wait_until_cut(&service, client, &mut second.0);
    assert!(echoes(&mut third.0, 5));
    wait_until_reached(client, &service, &format!("{detached}.onion"));
    assert_eq!(Controller::logged_in(&address, LOGIN).ask("SIGNAL RELOAD"), "250 OK\r\n");
    nix::sys::signal::kill(process(new), nix::sys::signal::Signal::SIGKILL).expect("it runs");
}
