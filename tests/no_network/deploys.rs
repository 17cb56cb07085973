//! The recipes of `docs/tasks/deploys.md`, with nginx as the application. The streams come from a
//! listener, which needs no Tor.

use std::io::{BufRead as _, BufReader, Write as _};
use std::net::SocketAddr;
use std::path::Path;
use std::process::{Command, Stdio};

use kit::manual::{recipe, recipe_in};
use kit::{Answer, Config, NginxConfig, Place, Process, Program, Value, assert_has, free_address};

use crate::common::{connect, get, hello, http};

const PAGE: &str = "docs/tasks/deploys.md";

/// Starts an application that answers with `version`, or with 502 while the place has the file
/// `ADDRESS.cold`.
fn application(place: &Place, address: &str, version: &str) -> Program {
    let cold = place.name(&format!("{address}.cold"));
    let server = format!(
        "server {{ listen {address}; if (-f {cold}) {{ return 502; }} return 200 {version}; }}"
    );
    NginxConfig::http(&server).start(&place.path(&address.replace(':', "-")), address)
}

/// Returns a shell that runs `script`, with the tested binary on its path.
fn shell(place: &Place, script: &str) -> Command {
    let binary = Path::new(kit::binary()).parent().expect("the binary is in a directory");
    let path = format!("{}:{}", binary.display(), std::env::var("PATH").expect("there is a PATH"));
    let mut command = Command::new("sh");
    place.enter(&mut command).args(["-c", script]).env("PATH", path);
    command
}

fn visit(front: SocketAddr) -> String {
    get(front).expect("the request is answered")
}

fn wait_for_backend(process: &Process, at: usize, field: &str, value: impl Into<Value>) {
    let value = value.into();
    let what = format!("{field} of backend {at} is {value}");
    process.wait_for_main(&what, 90, |main| main["backends"][at][field] == value);
}

#[test]
fn the_rolling_deploy_waits_for_open_requests_and_for_a_cold_start_and_loses_no_request() {
    let (place, front) = (Place::new(), free_address());
    let addresses = [(); 2].map(|()| free_address().to_string());
    let mut servers = Vec::from_iter(addresses.iter().map(|at| application(&place, at, "old")));
    let config = hello().backends(&addresses).port("check.path = '/healthz'").listen(front);
    let process = config.start_offline_in(&place);
    (0..2).for_each(|at| wait_for_backend(&process, at, "check", "ok"));
    let mut held = Vec::from_iter((0..2).map(|_| connect(front).expect("the process listens")));
    for stream in &mut held {
        stream.write_all(b"GET /shop HTTP/1.0\r\n").expect("the process reads");
    }
    (0..2).for_each(|at| wait_for_backend(&process, at, "open", 1));

    let changes = [
        ("127.0.0.1:8080 127.0.0.1:8081", &*addresses.join(" ")),
        ("--wait", "--wait --config rustbalance.toml"),
    ];
    // The test stands in for systemd.
    let systemctl = "exec 2>&1; systemctl() { echo \"systemctl $*\"; read -r restarted; }\n";
    let script = systemctl.to_owned() + &recipe(PAGE, "A rolling deploy", &changes);
    let (output, writer) = std::io::pipe().expect("descriptors are left");
    let deploy = Program::start_with(&mut shell(&place, &script), |shell| {
        shell.stdin(Stdio::piped()).stdout(writer);
    });
    let mut restarts = 0;
    for line in BufReader::new(output).lines().map_while(Result::ok) {
        if line == "waiting: it has open streams" {
            held.drain(..)
                .for_each(|held| assert_eq!(http(held, "\r\n").as_deref(), Some("200 old")));
        } else if line.starts_with("systemctl restart app@") {
            assert!(held.is_empty(), "the drain has not waited");
            drop(servers.remove(0));
            place.write(&format!("{}.cold", addresses[restarts]), "");
            servers.push(application(&place, &addresses[restarts], "new"));
            restarts += 1;
            deploy.type_line("");
        } else if line == "waiting: it is down: status 502" {
            place.remove(&format!("{}.cold", addresses[restarts - 1]));
        }
        for page in [(); 4].map(|()| visit(front)) {
            assert!(page.starts_with("200 "), "{page}, after: {line}");
        }
    }
    deploy.finish(90).ok();
    assert_eq!(restarts, 2);
    assert_eq!([(); 4].map(|()| visit(front)), ["200 new"; 4]);
}

#[test]
fn the_maintenance_page_is_served_from_the_first_command_to_the_second() {
    let (place, front) = (Place::new(), free_address());
    let [app, page] = [(); 2].map(|()| free_address().to_string());
    let block = |language, changes: &[_]| recipe_in(PAGE, "A maintenance page", language, changes);
    let root = place.name("");
    place.write("maintenance.html", "soon");
    let server = block("nginx", &[("127.0.0.1:8090", &*page), ("/var/www", &*root)]);
    let _page = NginxConfig::http(&server).start(&place.path("page"), &page);
    let old = application(&place, &app, "old");
    let port = block("toml", &[("127.0.0.1:8080", &*app), ("127.0.0.1:8090", &*page)]);
    let config = Config::bare().instances(1).with(format!("[[service]]\n{port}")).listen(front);
    let process = config.start_offline_in(&place);
    wait_for_backend(&process, 0, "check", "ok");
    let backend = format!("{app} --config rustbalance.toml");
    let commands = block("sh", &[("127.0.0.1:8080", &*backend)]);
    let mut commands = commands.lines().map(|line| Answer::of(&mut shell(&place, line)).ok());
    assert_eq!(visit(front), "200 old");

    commands.next().expect("the recipe has a first command");
    drop(old);
    assert_eq!(visit(front), "503 soon");
    let _new = application(&place, &app, "new");
    assert_eq!(visit(front), "503 soon");
    commands.next().expect("the recipe has a second command");
    assert_eq!(visit(front), "200 new");
    let backup = process.main()["backends"][1].take();
    assert!(backup["state"] == "up" && backup["unchecked"] == true, "{backup}");
}

#[test]
fn without_a_check_ready_waits_until_the_backend_accepts_a_connection() {
    let (place, front, app) = (Place::new(), free_address(), free_address().to_string());
    let old = application(&place, &app, "old");
    let process = hello().backends([&app]).listen(front).start_offline_in(&place);
    process.ask(["backend", "drain", "--wait", &app]);
    drop(old);
    let ready = Program::start(&mut process.command(["backend", "ready", "--wait", &app]));
    wait_for_backend(&process, 0, "last_error", "refused: Connection refused (os error 111)");
    assert_eq!(ready.ended(), None, "the command has not waited");
    let _new = application(&place, &app, "new");
    ready.finish(90).ok();
    assert_eq!(visit(front), "200 new");
    assert_has(&process.ask("backend list"), &["not checked, last reached "]);
}
