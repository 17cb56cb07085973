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

use anyhow::{Context as _, Result};
use kit::{Client, Config, Json as _, Lab, Place};
use rustbalance_lab::client::SocksAddress;
use rustbalance_lab::control::ControlAddress;
use support::controller::{Controller, cookie_login};

use crate::common::{new_client, run, small_lab};

/// Longest wait for a program, or for its service.
const SECONDS_MAX: u64 = 180;

/// A program that is connected to a control port.
trait Application {
    /// Waits until the program does its work. The process `server` has the control port now.
    fn check(&self, server: u32) -> Result<()>;

    /// Ends the program as its user would.
    fn quit(self) -> Result<()>;
}

/// What a program is started with.
struct Setting<'a> {
    lab: &'a Lab,
    /// An empty directory.
    home: Place,
    /// The control port, on 127.0.0.1. It takes a login with the cookie.
    port: u16,
}

impl Setting<'_> {
    /// Returns a command that has all of its files in `home`.
    fn command(&self, program: impl AsRef<Path>) -> Command {
        let mut command = self.lab.command(&program.as_ref().to_string_lossy());
        let home = self.home.path("");
        command.current_dir(&home).env_clear().env("PATH", "/usr/bin:/usr/sbin");
        command.env("HOME", &home).env("TMPDIR", &home);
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

/// Proves that the program works with C tor, and then with RustBalance.
fn prove<A: Application>(start: impl Fn(&Setting<'_>) -> A) {
    let lab = small_lab();
    let tor = new_client(&lab, "beside");
    with_c_tor(&lab, &tor, &start).expect("the program works with C tor");
    with_rustbalance(&lab, &tor, &start);
}

fn with_c_tor<A: Application>(
    lab: &Lab,
    tor: &Client,
    start: impl Fn(&Setting<'_>) -> A,
) -> Result<()> {
    let ControlAddress::Tcp(address) = tor.control_address() else { panic!("no TCP port") };
    let setting = Setting { lab, home: Place::new(), port: address.port() };
    let program = start(&setting);
    program.check(tor.pid()).context("at the start")?;
    let mut control = tor.control()?;
    control.command("SIGNAL RELOAD")?;
    // tor replies before it reloads, and reads the next command after that.
    control.command("GETINFO version")?;
    program.check(tor.pid()).context("after a reload")?;
    program.quit().context("at the end")
}

fn with_rustbalance<A: Application>(lab: &Lab, tor: &Client, start: impl Fn(&Setting<'_>) -> A) {
    let SocksAddress::Tcp(socks) = tor.socks() else { panic!("no TCP port") };
    let setting = Setting { lab, home: Place::new(), port: kit::free_address().port() };
    let config = Config::new()
        .with("drain_s = 5\ncontrol.cookie_file = 'state/cookie'")
        .set("control.listen", setting.address())
        .set("control.socks_address", socks);
    let service = config.start(lab);
    let program = start(&setting);
    service.expect(program.check(service.pid()));
    // A program that connects again would hide that its connection was closed.
    let connections = setting.connections();
    assert!(!connections.is_empty());

    service.configure(&config.service("port = [{ virtual = 81, hello = true }]"));
    let login = cookie_login(&service.state("cookie"));
    let reply = Controller::logged_in(&setting.address(), &login).ask("SIGNAL RELOAD");
    assert_eq!(reply, "250 OK\r\n", "{}", service.log());
    service.expect(program.check(service.pid()));
    assert_eq!(setting.connections(), connections, "after a reload\n{}", service.log());

    let second = service.expect(service.try_replace());
    assert_eq!(setting.connections(), connections, "after an upgrade\n{}", service.log());
    service.expect(program.check(second));

    service.expect(program.quit());
    service.wait_for("only the configured service is left", SECONDS_MAX, |status| {
        status["services"].list().len() == 1
    });
}
