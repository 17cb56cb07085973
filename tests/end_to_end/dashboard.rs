//! The dashboard in a real browser, and through Tor: on an onion address of its own, and no other.

use std::io::Write as _;

use kit::{Config, Process, echo, free_address, fresh_user};

use crate::scene::{Site, Steps as _, client, loses_no_request, start};

/// Returns the dashboard's address and the token, as `admin token --onion` prints them.
pub(crate) fn onion_and_token(service: &Process) -> (String, String) {
    let url = service.place.run("admin token --onion").ok();
    let parts = url.trim().strip_prefix("http://").and_then(|rest| rest.split_once("/#token="));
    let (onion, token) = parts.expect(&url);
    (onion.to_owned(), token.to_owned())
}

/// Returns the answer to a request with the token.
pub(crate) fn ask(onion: &str, token: &str) -> anyhow::Result<String> {
    let mut stream = client().stream(onion, 80, &fresh_user())?;
    let head = format!("Host: {onion}\r\nAuthorization: Bearer {token}");
    write!(stream, "GET /api/v1/status HTTP/1.0\r\n{head}\r\n\r\n")?;
    Ok(std::io::read_to_string(stream)?)
}

#[test]
fn tor_browser_reaches_the_dashboard_at_an_address_of_its_own() {
    let service =
        start(&Config::new().set("admin.listen", free_address()).with("admin.onion = true"));
    let (onion, token) = onion_and_token(&service);
    assert_ne!(onion, service.onion);
    let status = service.wait_until("the dashboard is published", 60, || ask(&onion, &token).ok());
    assert!(status.starts_with("HTTP/1.0 200 OK") && status.contains(&service.onion), "{status}");
    let wrong = service.expect(ask(&onion, &token.replace(char::is_numeric, "a")));
    assert!(wrong.starts_with("HTTP/1.0 401 ") && !wrong.contains(&service.onion), "{wrong}");
    let login = service.expect(client().fetch_fresh(&onion, 80, "/login"));
    assert!(String::from_utf8_lossy(&login.body).contains("type=\"password\""), "{login:?}");
    // The service's own visitors find the service, and nothing of this.
    kit::assert_lacks(&service.expect(ask(&service.onion, &token)), &["instances"]);
    assert_eq!(service.status()["services"][1]["dashboard"], true);
}

/// Proves that the steps of `tests/browser/dashboard.mjs` pass in Chromium, with JavaScript and
/// without, and across an upgrade, while a client fetches.
#[test]
fn a_browser_steers_the_service_and_clients_notice_nothing() {
    let Some(mut node) = support::browser::dashboard_steps("chromium") else { return };
    let (site, address) = (Site::named("site"), free_address());
    site.files.write("index.html", "Hello");
    let web =
        format!("[[service.port]]\nvirtual = 80\nbackends = {:?}", [site.address(), site.socket()]);
    let config = Config::new().instances(1).port("virtual = 81").backends([echo()]).with(web);
    let service = start(&config.set("admin.listen", address));
    node.env("RUSTBALANCE_URL", format!("http://{address}"));
    node.env("RUSTBALANCE_TOKEN", kit::read(service.state("admin.token")).trim());
    // The browser bans this circuit. nginx would close silent streams.
    let greedy = fresh_user();
    let mut streams = Vec::from([(); 3].map(|()| service.expect(service.open_as(&greedy, 81))));
    node.args(["circuits", "script", "layouts", "plain", "upgrade"]);
    loses_no_request(&service, || {
        let steps = support::browser::run(&mut node, |action| {
            assert_eq!(action, "upgrade");
            streams.clear();
            service.take_over();
        });
        eprintln!("{}", service.expect(steps));
    });
}
