//! The dashboard behind the real nginx, as the manual has it, and checked by the real HAProxy.

use std::io::{Read as _, Write as _};
use std::os::unix::net::UnixStream;
use std::process::Command;

use kit::manual::recipe;
use kit::{NginxConfig, Place, Process, Program, Signal, free_address};

use crate::common::{connect, hello};

/// A name that browsers lead to loopback, and that the dashboard knows only from `[admin] hosts`.
const NAME: &str = "proxy.localhost";

/// Starts a process with a dashboard at `address`, and with the clocks that [`set_clocks`] sets.
fn start(place: &Place, address: &str) -> Process {
    let process = hello()
        .backends(["unix:backend.sock"])
        .with(format!("[admin]\nlisten = '{address}'\nhosts = ['{NAME}']"))
        .env("LD_PRELOAD", "/usr/$LIB/faketime/libfaketime.so.1")
        .env("FAKETIME_TIMESTAMP_FILE", place.name("clocks"))
        .env("FAKETIME_CACHE_DURATION", 1)
        .env("FAKETIME_DISABLE_SHM", 1)
        .start_offline_in(place);
    process.wait_until("the dashboard listens", 90, || connect(address));
    process
}

/// Shifts the wall clock and the monotonic clock, in faketime(1)'s words.
fn set_clocks(place: &Place, offset: &str) {
    place.shell(&format!("printf {offset} > clocks.new; mv clocks.new clocks"));
}

/// Starts nginx with the manual's `server`, a new certificate, and the user `alice`.
fn nginx(place: &Place, address: &str, dashboard: &str) -> Program {
    place.shell(
        "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=test \
         -keyout dashboard.key -out dashboard.crt",
    );
    place.write("dashboard.users", "alice:{PLAIN}a1\n");
    let changes = [
        ("listen 443", &*format!("listen {address}")),
        ("127.0.0.1:9180", dashboard),
        ("tor.example.org", NAME),
        ("/etc/nginx/", ""),
    ];
    let server = recipe("docs/tasks/dashboard.md", "Behind a reverse proxy", &changes);
    NginxConfig::http(&server).start(&place.path(""), address)
}

#[test]
fn a_browser_behind_nginx_acts_and_shows_each_outage_in_chromium() {
    browse_behind_nginx("chromium", &["proxy", "tabs", "outages"]);
}

/// Tor Browser is a Firefox. The end-to-end test runs the further steps in Chromium.
#[test]
fn a_browser_behind_nginx_acts_and_shows_each_outage_in_firefox() {
    browse_behind_nginx("firefox-esr", &["plain", "proxy", "script", "tabs", "outages"]);
}

/// Runs these groups of the browser's steps, with TLS and a password.
fn browse_behind_nginx(browser: &str, groups: &[&str]) {
    let Some(mut node) = support::browser::dashboard_steps(browser) else { return };
    let (place, address, front) = (Place::new(), free_address().to_string(), free_address());
    set_clocks(&place, "+0");
    let mut process = start(&place, &address);
    let nginx = nginx(&place, &front.to_string(), &address);
    node.env("RUSTBALANCE_URL", format!("https://{NAME}:{}", front.port()));
    node.env("RUSTBALANCE_TOKEN", place.read("state/admin.token").trim());
    node.env("RUSTBALANCE_PROXY_LOGIN", "alice:a1").args(groups);
    let steps = support::browser::run(&mut node, |action| match action {
        "hang" => process.signal(Signal::SIGSTOP),
        "continue" => process.signal(Signal::SIGCONT),
        "die" => process.kill(),
        "start" => process = start(&place, &address),
        "age by a day" => set_clocks(&place, "+25h"),
        _ => panic!("the steps ask for {action:?}"),
    });
    eprintln!("{}", process.expect(steps.map_err(|steps| steps + &nginx.log())));
}

/// Returns the status code of HAProxy's last check of the server `name`, once there is one.
fn check_code(place: &Place, name: &str) -> Option<u16> {
    let mut socket = UnixStream::connect(place.path("stats.sock")).ok()?;
    let mut table = String::new();
    socket.write_all(b"show stat\n").and_then(|()| socket.read_to_string(&mut table)).ok()?;
    let column = table.split(',').position(|name| name == "check_code")?;
    let row = table.lines().find(|row| row.starts_with(&format!("{name},{name},")))?;
    row.split(',').nth(column)?.parse().ok().filter(|code| *code > 0)
}

#[test]
fn haproxy_tells_alive_from_ready_without_naming_a_host() {
    let (place, address) = (Place::new(), free_address().to_string());
    set_clocks(&place, "+0");
    let process = start(&place, &address);
    let paths = ["healthz", "readyz", "login"];
    let sections = paths.map(|path| {
        format!(
            "listen {path}\n  bind unix@{path}.sock\n  option httpchk GET /{path}\n  \
             server {path} {address} check\n"
        )
    });
    place.write(
        "haproxy.cfg",
        format!("global\n  stats socket unix@stats.sock\n{}", sections.concat()),
    );
    let _haproxy = Program::start(place.enter(&mut Command::new("haproxy")).args([
        "-db",
        "-f",
        "haproxy.cfg",
    ]));
    let codes = paths.map(|path| process.wait_until(path, 90, || check_code(&place, path)));
    assert_eq!(codes, [200, 503, 421]);
}
