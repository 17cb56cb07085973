//! The dashboard behind the real nginx, as the manual has it, and checked by the real HAProxy.

use std::fs::File;
use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::os::unix::net::UnixStream;
use std::process::{Child, Command};

use nix::sys::signal::Signal;
use rustbalance_lab::{free_port, require, wait_until};
use support::manual::recipe;
use support::program::{NO_NETWORK, Place};
use support::running::Process;

/// A name that browsers lead to loopback, and that the dashboard knows only from `[admin] hosts`.
const NAME: &str = "proxy.localhost";

/// A proxy's process; killed when dropped.
struct Proxy(Child);

impl Proxy {
    /// Run a program in the place, with its errors in the file `proxy.log`.
    fn start(place: &Place, program: &str, arguments: &[&str]) -> Proxy {
        require(&[program]).expect("scripts/setup installs the proxies");
        let log = File::create(place.path("proxy.log")).expect("the place is writable");
        let mut command = Command::new(program);
        command.args(arguments).current_dir(place.path("")).stderr(log);
        Proxy(command.spawn().expect("the program is installed"))
    }
}

impl Drop for Proxy {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

/// A process with a dashboard, and the dashboard's address.
fn dashboard(place: &Place) -> (Process<'_>, String) {
    let address = format!("127.0.0.1:{}", free_port().expect("loopback has room"));
    place.configure(&format!(
        "state_dir = \"state\"\n[turbo]\ninstances = 1\n[admin]\nlisten = \"{address}\"\n\
         hosts = [\"{NAME}\"]\n[[service]]\n[[service.port]]\nvirtual = 80\n\
         backends = [\"unix:backend.sock\"]\n{NO_NETWORK}"
    ));
    set_clocks(place, "+0");
    (start(place, &address), address)
}

/// Starts the configured process, with the clocks that [`set_clocks`] sets.
fn start<'a>(place: &'a Place, address: &str) -> Process<'a> {
    let mut command = place.command(&["run", "--config", "rustbalance.toml"]);
    command.env("LD_PRELOAD", "/usr/$LIB/faketime/libfaketime.so.1");
    command.env("FAKETIME_TIMESTAMP_FILE", place.path("clocks"));
    command.envs([("FAKETIME_CACHE_DURATION", "1"), ("FAKETIME_DISABLE_SHM", "1")]);
    let mut process = Process::spawn(place, command);
    process.wait_for("the dashboard listens", |_| TcpStream::connect(address).ok());
    process
}

/// Shifts the wall clock and the monotonic clock, in faketime(1)'s words.
fn set_clocks(place: &Place, offset: &str) {
    let written = rustbalance_types::whole_file::replace(&place.path("clocks"), offset.as_bytes());
    written.expect("the place is writable");
}

/// nginx with the manual's `server`, a new certificate, and the user `alice`.
fn nginx(place: &Place, port: u16, dashboard: &str) -> Proxy {
    let arguments = "req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=test \
                     -keyout dashboard.key -out dashboard.crt";
    let mut openssl = Command::new("openssl");
    let made = openssl.args(arguments.split(' ')).current_dir(place.path("")).output();
    assert!(made.as_ref().is_ok_and(|made| made.status.success()), "{made:?}");
    let listen = format!("listen 127.0.0.1:{port}");
    let changes = [
        ("listen 443", listen.as_str()),
        ("127.0.0.1:9180", dashboard),
        ("tor.example.org", NAME),
        ("/etc/nginx/", ""),
    ];
    let server = recipe("docs/tasks/dashboard.md", "Behind a reverse proxy", &changes);
    let temporary = ["client_body", "proxy", "fastcgi", "uwsgi", "scgi"]
        .map(|kind| format!("{kind}_temp_path {kind};\n"))
        .concat();
    let config = format!(
        "daemon off;\nmaster_process off;\npid nginx.pid;\nevents {{}}\n\
         http {{\naccess_log off;\n{temporary}{server}}}\n"
    );
    for (file, text) in [("nginx.conf", config.as_str()), ("dashboard.users", "alice:{PLAIN}a1\n")]
    {
        std::fs::write(place.path(file), text).expect("the place is writable");
    }
    let prefix = place.path("").display().to_string();
    Proxy::start(place, "nginx", &["-e", "stderr", "-p", &prefix, "-c", "nginx.conf"])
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
    let place = Place::new();
    let (mut process, address) = dashboard(&place);
    let port = free_port().expect("loopback has room");
    let _nginx = nginx(&place, port, &address);
    wait_until("nginx listens", 30, || TcpStream::connect(("127.0.0.1", port)).ok())
        .unwrap_or_else(|error| panic!("{error}\n{}", process.read("proxy.log")));
    node.env("RUSTBALANCE_URL", format!("https://{NAME}:{port}"));
    node.env("RUSTBALANCE_TOKEN", process.read("state/admin.token").trim());
    node.env("RUSTBALANCE_PROXY_LOGIN", "alice:a1").args(groups);
    let steps = support::browser::run(&mut node, |action| match action {
        "hang" => process.signal(Signal::SIGSTOP),
        "continue" => process.signal(Signal::SIGCONT),
        "die" => process.child.kill().and_then(|()| process.child.wait()).map(drop).expect("ours"),
        "start" => process = start(&place, &address),
        "age by a day" => set_clocks(&place, "+25h"),
        _ => panic!("the steps ask for {action:?}"),
    });
    let logs = || process.read("proxy.log") + &process.read("err");
    eprintln!("{}", steps.unwrap_or_else(|steps| panic!("{steps}\n{}", logs())));
}

#[test]
fn haproxy_tells_alive_from_ready_without_naming_a_host() {
    let place = Place::new();
    let (mut process, address) = dashboard(&place);
    let paths = ["healthz", "readyz", "login"];
    let sections = paths.map(|path| {
        format!(
            "listen {path}\n  bind unix@{path}.sock\n  option httpchk GET /{path}\n  \
             server {path} {address} check\n"
        )
    });
    let config = format!("global\n  stats socket unix@stats.sock\n{}", sections.concat());
    std::fs::write(place.path("haproxy.cfg"), config).expect("the place is writable");
    let _haproxy = Proxy::start(&place, "haproxy", &["-db", "-f", "haproxy.cfg"]);
    let codes = process.wait_for("HAProxy has checked each path", |_| {
        let mut socket = UnixStream::connect(place.path("stats.sock")).ok()?;
        let mut table = String::new();
        socket.write_all(b"show stat\n").and_then(|()| socket.read_to_string(&mut table)).ok()?;
        let column = table.split(',').position(|name| name == "check_code")?;
        let code = |path: &str| {
            let row = table.lines().find(|row| row.starts_with(&format!("{path},{path},")))?;
            row.split(',').nth(column)?.parse::<u16>().ok().filter(|code| *code > 0)
        };
        paths.into_iter().map(code).collect::<Option<Vec<_>>>()
    });
    assert_eq!(codes, [200, 503, 421]);
}
