//! Real programs, unchanged, on the control port. Each runs with C tor first, which shows that the
//! test uses it correctly. Then it has to work with RustBalance: at its start, after a reload and
//! after an upgrade. The programs are given no address outside of loopback and the lab.

mod bine;
mod litecoind;
mod nyx;
mod onionshare;
mod publisher;
mod tahoe;

use std::path::Path;
use std::process::Command;

use nix::sys::signal::{Signal, kill};
use rustbalance_lab::client::SocksAddress;
use rustbalance_lab::control::ControlAddress;
use rustbalance_lab::{Client, Lab, Size, free_port, wait_until};
use support::controller::{Controller, cookie_login};
use support::service::{Service, Spec, state_dir};
use support::upgrading::{process, replace};

/// Longest wait for a program, or for its service.
const SECONDS_MAX: u64 = 180;

/// A program that is connected to a control port.
trait Program {
    /// Waits until the program does its work. The process `server` has the control port now.
    fn check(&self, server: u64) -> Result<(), String>;

    /// Ends the program as its user would.
    fn quit(self) -> Result<(), String>;
}

/// What a program is started with.
struct Setting<'a> {
    lab: &'a Lab,
    /// An empty directory.
    home: &'a Path,
    /// The control port, on 127.0.0.1. It takes a login with the cookie.
    port: u16,
}

impl Setting<'_> {
    /// Returns a command that has all of its files in `home`.
    fn command(&self, program: impl AsRef<Path>) -> Command {
        let mut command = self.lab.command(&program.as_ref().to_string_lossy());
        command.current_dir(self.home).env_clear().env("PATH", "/usr/bin:/usr/sbin");
        command.env("HOME", self.home).env("TMPDIR", self.home);
        command.env("LANG", "C.UTF-8").env("PYTHONUNBUFFERED", "1");
        command
    }

    /// Returns the control port as `IP:PORT`.
    fn address(&self) -> String {
        format!("127.0.0.1:{}", self.port)
    }

    /// Returns the client's address of each open connection to the control port.
    fn connections(&self) -> Vec<String> {
        let arguments = ["-Htn", "state", "established", "dst", &self.address()];
        let sockets = run(self.command("ss").args(arguments));
        let clients = sockets.lines().filter_map(|line| line.split_whitespace().nth(2));
        let mut clients = Vec::from_iter(clients.map(str::to_owned));
        clients.sort();
        clients
    }
}

/// Runs a command that has to succeed, and returns its output.
fn run(command: &mut Command) -> String {
    let output = command.output().expect("`scripts/setup --long` installs the program");
    let [out, err] = [&output.stdout, &output.stderr].map(|text| String::from_utf8_lossy(text));
    assert!(output.status.success(), "{command:?}: {}\n{out}{err}", output.status);
    out.into_owned()
}

/// Proves that the program works with C tor, and then with RustBalance.
fn prove<P: Program>(start: impl Fn(&Setting<'_>) -> P) {
    let lab = Lab::shared(Size::Small).expect("a lab can be had");
    let tor = lab.client("beside").expect("a tor starts");
    with_c_tor(&lab, &tor, &start);
    with_rustbalance(&lab, &tor, &start);
}

fn with_c_tor<P: Program>(lab: &Lab, tor: &Client, start: impl Fn(&Setting<'_>) -> P) {
    let ControlAddress::Tcp(address) = tor.control_address() else { panic!("no TCP port") };
    let home = tempfile::tempdir().expect("a temporary directory can be made");
    let program = start(&Setting { lab, home: home.path(), port: address.port() });
    let check = |stage: &str| {
        let checked = program.check(tor.pid().into());
        checked.unwrap_or_else(|error| panic!("with C tor, {stage}: {error}"));
    };
    check("at the start");
    let mut control = tor.control().expect("tor has a control port");
    control.command("SIGNAL RELOAD").expect("tor takes the signal");
    // tor replies before it reloads, and reads the next command after that.
    control.command("GETINFO version").expect("tor has reloaded");
    check("after a reload");
    program.quit().unwrap_or_else(|error| panic!("with C tor, at the end: {error}"));
}

fn with_rustbalance<P: Program>(lab: &Lab, tor: &Client, start: impl Fn(&Setting<'_>) -> P) {
    let port = free_port().expect("loopback has room");
    let spec = spec(port, tor);
    let service = Service::start(lab, &spec);
    let home = tempfile::tempdir().expect("a temporary directory can be made");
    let setting = Setting { lab, home: home.path(), port };
    let program = start(&setting);
    let fail = |stage: &str, error: String| -> ! { panic!("{stage}: {error}\n{}", service.log()) };
    let first = u64::from(service.pid());
    program.check(first).unwrap_or_else(|error| fail("at the start", error));
    // A program that connects again would hide that its connection was closed.
    let connections = setting.connections();
    assert!(!connections.is_empty());

    let service_lines = "[[service.port]]\nvirtual = 81\nhello = true".to_owned();
    service.configure(lab, &Spec { service_lines, ..spec });
    let login = cookie_login(&state_dir(&service).join("cookie"));
    let reply = Controller::logged_in(&setting.address(), &login).ask("SIGNAL RELOAD");
    assert_eq!(reply, "250 OK\r\n", "{}", service.log());
    program.check(first).unwrap_or_else(|error| fail("after a reload", error));
    assert_eq!(setting.connections(), connections, "after a reload\n{}", service.log());

    let second = replace(lab, &service).unwrap_or_else(|error| fail("in the upgrade", error));
    assert_eq!(setting.connections(), connections, "after an upgrade\n{}", service.log());
    program.check(second).unwrap_or_else(|error| fail("after an upgrade", error));

    program.quit().unwrap_or_else(|error| fail("at the end", error));
    wait_until("only the configured service is left", SECONDS_MAX, || {
        (service.status()["services"].as_array()?.len() == 1).then_some(())
    })
    .unwrap_or_else(|error| fail("at the end", error.to_string()));
    kill(process(second), Signal::SIGKILL).expect("it runs");
}

/// Returns a configuration with a control port, which reports the SOCKS port of `tor`.
fn spec(port: u16, tor: &Client) -> Spec {
    let SocksAddress::Tcp(socks) = tor.socks() else { panic!("no TCP port") };
    let port_lines = format!(
        "[control]\nlisten = \"127.0.0.1:{port}\"\ncookie_file = \"state/cookie\"\n\
         socks_address = \"{socks}\""
    );
    Spec { top_lines: "drain_s = 5".to_owned(), port_lines, ..Spec::default() }
}
