//! The recipes of `docs/tasks/deploys.md`, with nginx as the application. The streams come from a
//! listener, which needs no Tor.

use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::net::{SocketAddr, TcpStream};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Duration;

use serde_json::Value;
use support::free_address;
use support::manual::{recipe, recipe_in};
use support::nginx::Nginx;
use support::program::{NO_NETWORK, Place};
use support::running::Process;

const PAGE: &str = "docs/tasks/deploys.md";

/// Starts a process whose listener at `front` leads to `port`, a `[[service.port]]`.
fn start<'a>(place: &'a Place, front: SocketAddr, port: &str) -> Process<'a> {
    place.configure(&format!(
        "state_dir = 'state'\n[turbo]\ninstances = 1\n[[listen]]\naddress = '{front}'\n\
         virtual = 80\n[[service]]\n{port}{NO_NETWORK}"
    ));
    Process::start(place)
}

/// Starts an application that answers with `version`, or with 502 while it is [`cold`].
fn application(place: &Place, address: &str, version: &str) -> Nginx {
    let cold = cold(place, address).display().to_string();
    let server = format!(
        "server {{ listen {address}; if (-f {cold}) {{ return 502; }} return 200 {version}; }}"
    );
    Nginx::start(&place.path(&address.replace(':', "-")), &server, address)
}

/// Returns the file whose existence makes the application at `address` fail.
fn cold(place: &Place, address: &str) -> PathBuf {
    place.path(&format!("{address}.cold"))
}

/// Returns a shell that runs `script`, with the tested binary on its path.
fn shell(place: &Place, script: &str) -> Command {
    let binary = Path::new(support::binary()).parent().expect("the binary is in a directory");
    let path = format!("{}:{}", binary.display(), std::env::var("PATH").expect("there is a PATH"));
    let mut command = Command::new("sh");
    command.args(["-c", script]).current_dir(place.path("")).env("PATH", path);
    command
}

/// Sends all of a request but its last line.
fn begin_request(front: SocketAddr) -> TcpStream {
    let mut stream = TcpStream::connect(front).expect("it listens");
    stream.set_read_timeout(Some(Duration::from_secs(30))).expect("it is a socket");
    stream.write_all(b"GET /shop HTTP/1.0\r\n").expect("it reads");
    stream
}

/// Completes a request, and returns the status and the body of the answer.
fn answer(mut stream: TcpStream) -> String {
    let mut text = String::new();
    stream.write_all(b"\r\n").and_then(|()| stream.read_to_string(&mut text)).expect("it answers");
    let (head, body) = text.split_once("\r\n\r\n").expect("the answer is HTTP");
    format!("{} {body}", &head[9..12])
}

fn visit(front: SocketAddr) -> String {
    answer(begin_request(front))
}

fn wait_for_backend(process: &mut Process<'_>, at: usize, field: &str, value: impl Into<Value>) {
    let value = value.into();
    process.wait_for(&format!("{field} of backend {at} is {value}"), |process| {
        (process.status()?["services"][0]["backends"][at][field] == value).then_some(())
    });
}

#[test]
fn the_rolling_deploy_waits_for_open_requests_and_for_a_cold_start_and_loses_no_request() {
    let (place, front) = (Place::new(), free_address());
    let addresses = [(); 2].map(|()| free_address().to_string());
    let mut servers = Vec::from_iter(addresses.iter().map(|at| application(&place, at, "old")));
    let port = format!(
        "[[service.port]]\nvirtual = 80\nbackends = {addresses:?}\n\
         [service.port.check]\npath = '/healthz'\n"
    );
    let mut process = start(&place, front, &port);
    (0..2).for_each(|at| wait_for_backend(&mut process, at, "check", "ok"));
    let held = [(); 2].map(|()| begin_request(front));
    (0..2).for_each(|at| wait_for_backend(&mut process, at, "open", 1));

    let changes = [
        ("127.0.0.1:8080 127.0.0.1:8081", &*addresses.join(" ")),
        ("--wait", "--wait --config rustbalance.toml"),
    ];
    // The test stands in for systemd.
    let systemctl = "systemctl() { echo \"systemctl $*\"; read -r restarted; }\n";
    let script = systemctl.to_owned() + &recipe(PAGE, "A rolling deploy", &changes);
    let mut command = shell(&place, &format!("exec 2>&1\n{script}"));
    let mut deploy = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().expect("sh runs");
    let mut input = deploy.stdin.take().expect("it is piped");
    let output = BufReader::new(deploy.stdout.take().expect("it is piped"));
    let mut held = Some(held);
    let mut restarts = 0;
    for line in output.lines().map_while(Result::ok) {
        if line == "waiting: it has open streams" {
            held.take().into_iter().flatten().for_each(|held| assert_eq!(answer(held), "200 old"));
        } else if line.starts_with("systemctl restart app@") {
            assert!(held.is_none(), "the drain has not waited");
            drop(servers.remove(0));
            std::fs::write(cold(&place, &addresses[restarts]), "").expect("the place is writable");
            servers.push(application(&place, &addresses[restarts], "new"));
            restarts += 1;
            writeln!(input).expect("the script reads");
        } else if line == "waiting: it is down: status 502" {
            std::fs::remove_file(cold(&place, &addresses[restarts - 1])).expect("it is cold");
        }
        for page in [(); 4].map(|()| visit(front)) {
            assert!(page.starts_with("200 "), "{page}, after: {line}");
        }
    }
    assert!(deploy.wait().expect("it is our child").success());
    assert_eq!(restarts, 2);
    assert_eq!([(); 4].map(|()| visit(front)), ["200 new"; 4]);
}

#[test]
fn the_maintenance_page_is_served_from_the_first_command_to_the_second() {
    let (place, front) = (Place::new(), free_address());
    let [app, page] = [(); 2].map(|()| free_address().to_string());
    let block = |language, changes: &[_]| recipe_in(PAGE, "A maintenance page", language, changes);
    let root = place.path("").display().to_string();
    std::fs::write(place.path("maintenance.html"), "soon").expect("the place is writable");
    let server = block("nginx", &[("127.0.0.1:8090", &*page), ("/var/www", &*root)]);
    let _page = Nginx::start(&place.path("page"), &server, &page);
    let old = application(&place, &app, "old");
    let port = block("toml", &[("127.0.0.1:8080", &*app), ("127.0.0.1:8090", &*page)]);
    let mut process = start(&place, front, &port);
    wait_for_backend(&mut process, 0, "check", "ok");
    let backend = format!("{app} --config rustbalance.toml");
    let commands = block("sh", &[("127.0.0.1:8080", &*backend)]);
    let mut commands = commands.lines().map(|line| shell(&place, line).status().expect("sh runs"));
    assert_eq!(visit(front), "200 old");

    assert!(commands.next().is_some_and(|status| status.success()));
    drop(old);
    assert_eq!(visit(front), "503 soon");
    let _new = application(&place, &app, "new");
    assert_eq!(visit(front), "503 soon");
    assert!(commands.next().is_some_and(|status| status.success()));
    assert_eq!(visit(front), "200 new");
    let backup = process.status().expect("it runs")["services"][0]["backends"][1].take();
    assert!(backup["state"] == "up" && backup["unchecked"] == true, "{backup}");
}

#[test]
fn without_a_check_ready_waits_until_the_backend_accepts_a_connection() {
    let (place, front, app) = (Place::new(), free_address(), free_address().to_string());
    let old = application(&place, &app, "old");
    let port = format!("[[service.port]]\nvirtual = 80\nbackends = ['{app}']\n");
    let mut process = start(&place, front, &port);
    let command = |word| ["backend", word, "--wait", &app, "--config", "rustbalance.toml"];
    assert_eq!(place.rustbalance(&command("drain")).code, 0);
    drop(old);
    let mut ready = place.command(&command("ready")).spawn().expect("the binary was built");
    wait_for_backend(&mut process, 0, "last_error", "refused: Connection refused (os error 111)");
    assert!(ready.try_wait().expect("it is our child").is_none(), "it has not waited");
    let _new = application(&place, &app, "new");
    assert!(ready.wait().expect("it is our child").success());
    assert_eq!(visit(front), "200 new");
    let listed = place.rustbalance(&["backend", "list", "--config", "rustbalance.toml"]);
    assert!(listed.out.contains("not checked, last reached "), "{listed:?}");
}
