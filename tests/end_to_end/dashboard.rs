//! The dashboard in a real browser, and through Tor: on an onion address of its own, and no other.

use std::io::{Read as _, Write as _};
use std::process::Command;

use nix::sys::signal::{Signal, kill};
use rustbalance_lab::client::fresh_user;
use rustbalance_lab::{Client, free_port, wait_until};
use support::upgrading::{process, serving, take_over};

use crate::losses::loses_no_request;
use crate::service::{Service, Spec, echo, state_dir};

/// What `rustbalance admin token --onion` prints: the address and the token.
pub(crate) fn place(service: &Service) -> (String, String) {
    let config = state_dir(service).with_file_name("rustbalance.toml");
    let mut command = Command::new(env!("CARGO_BIN_EXE_rustbalance"));
    let output = command.args(["admin", "token", "--onion", "--config"]).arg(config).output();
    let url = String::from_utf8(output.expect("it runs").stdout).expect("it is text");
    let parts = url.trim().strip_prefix("http://").and_then(|rest| rest.split_once("/#token="));
    let (onion, token) = parts.unwrap_or_else(|| panic!("{url:?}"));
    (onion.to_owned(), token.to_owned())
}

/// The answer to a request with the token.
pub(crate) fn ask(client: &Client, onion: &str, token: &str) -> std::io::Result<String> {
    let stream = client.stream(onion, 80, &fresh_user());
    let mut stream = stream.map_err(|error| std::io::Error::other(format!("{error:#}")))?;
    write!(
        stream,
        "GET /api/v1/status HTTP/1.0\r\nHost: {onion}\r\nAuthorization: Bearer {token}\r\n\r\n"
    )?;
    let mut answer = String::new();
    stream.read_to_string(&mut answer).map(|_| answer)
}

#[test]
fn tor_browser_reaches_the_dashboard_at_an_address_of_its_own() {
    let (lab, client) = crate::lab();
    let port = free_port().expect("loopback has room");
    let turbo_lines = format!("[admin]\nlisten = \"127.0.0.1:{port}\"\nonion = true");
    let service = Service::start(lab, &Spec { turbo_lines, ..Spec::default() });
    let (onion, token) = place(&service);
    assert_ne!(onion, service.onion);
    let status = wait_until("the dashboard is published", 60, || ask(client, &onion, &token).ok());
    let status = status.unwrap_or_else(|error| panic!("{error}\n{}", service.log()));
    assert!(status.starts_with("HTTP/1.0 200 OK") && status.contains(&service.onion), "{status}");
    let wrong = ask(client, &onion, &token.replace(char::is_numeric, "a")).expect("it answers");
    assert!(wrong.starts_with("HTTP/1.0 401 ") && !wrong.contains(&service.onion), "{wrong}");
    let login = client.fetch_fresh(&onion, 80, "/login").expect("it answers");
    assert!(String::from_utf8_lossy(&login.body).contains("type=\"password\""), "{login:?}");
    // The service's own visitors find the service, and nothing of this.
    let visited = ask(client, &service.onion, &token).expect("it answers");
    assert!(!visited.contains("instances"), "{visited}");
    assert_eq!(service.status()["services"][1]["dashboard"], true);
}

/// Proves that the steps of `tests/browser/dashboard.mjs` pass in Chromium, with JavaScript and
/// without, and across an upgrade, while a client fetches.
#[test]
fn a_browser_steers_the_service_and_clients_notice_nothing() {
    let Some(mut node) = support::browser::dashboard_steps("chromium") else { return };
    let (lab, client) = crate::lab();
    let root = tempfile::tempdir().expect("a temporary directory can be made");
    std::fs::write(root.path().join("index.html"), "Hello").expect("it is ours");
    let nginx = lab.nginx(root.path()).expect("nginx starts");
    let port = free_port().expect("loopback has room");
    let spec = Spec {
        instances: 1,
        service_lines: format!("[[service.port]]\nvirtual = 81\nbackends = [{:?}]\n", echo()),
        backends: vec![nginx.address.to_string(), format!("unix:{}", nginx.socket.display())],
        turbo_lines: format!("[admin]\nlisten = \"127.0.0.1:{port}\""),
        ..Spec::default()
    };
    let service = Service::start(lab, &spec);
    let token = std::fs::read_to_string(state_dir(&service).join("admin.token"));
    node.env("RUSTBALANCE_URL", format!("http://127.0.0.1:{port}"));
    node.env("RUSTBALANCE_TOKEN", token.expect("it was made at the start").trim());
    // The browser bans this circuit. nginx would close silent streams.
    let greedy = fresh_user();
    let open = || client.stream(&service.onion, 81, &greedy);
    let streams = [(); 3].map(|()| open().expect("the service serves"));
    let mut streams = Some(streams);
    node.args(["circuits", "script", "layouts", "plain", "upgrade"]);
    loses_no_request(&service, || {
        let steps = support::browser::run(&mut node, |action| {
            assert_eq!(action, "upgrade");
            drop(streams.take());
            take_over(lab, &service);
        });
        eprintln!("{}", steps.unwrap_or_else(|steps| panic!("{steps}\n{}", service.log())));
    });
    kill(process(serving(&service).expect("it answers")), Signal::SIGTERM).expect("it runs");
}
