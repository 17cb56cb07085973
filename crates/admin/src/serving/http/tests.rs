//! The dashboard's server, asked over real connections.

mod access;
mod api;
mod bounds;
mod failures;
mod upgrades;

use std::io::{Read as _, Write as _};
use std::net::{SocketAddr, TcpStream};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use tokio::net::TcpListener;

use super::connections::HttpListener;
use super::site::Site;
use super::token::Token;
use super::{Dashboard, listen_for_onion, serve_on};
use crate::serving::tests::SampleProcess;

/// The token of `metrics_token_file`.
const SHARED_TOKEN: &str = "shared-by-all-nodes-AAAAAAAAAAAAAAAAAAAAAAA";

/// The server as a test sees it.
struct Served {
    /// Where it listens.
    address: SocketAddr,
    /// What opens everything.
    token: String,
    /// What opens the metrics.
    metrics_token: String,
    /// Where its onion service leads.
    onion_socket: PathBuf,
    /// What is behind it.
    source: Arc<SampleProcess>,
}

/// What came back.
#[derive(Debug)]
struct Answered {
    /// The status code.
    status: u16,
    /// The head, in small letters but for values.
    head: String,
    /// The body.
    body: String,
}

impl Answered {
    /// The value of a header.
    fn header(&self, name: &str) -> Option<&str> {
        let mut lines = self.head.lines().filter_map(|line| line.split_once(": "));
        lines.find(|(this, _)| this.eq_ignore_ascii_case(name)).map(|(_, value)| value)
    }

    /// The cookie that it sets, as a browser sends it back.
    fn cookie(&self) -> String {
        let cookie = self.header("set-cookie").expect("it sets a cookie");
        cookie.split(';').next().unwrap_or_default().to_owned()
    }

    /// The page's CSRF token.
    fn csrf(&self) -> String {
        let (_, rest) = self.body.split_once("name=\"csrf\" content=\"").expect("it is a page");
        rest.split('"').next().unwrap_or_default().to_owned()
    }
}

/// Read an answer to its end.
fn answer(mut stream: &TcpStream) -> Answered {
    let mut text = Vec::new();
    stream.read_to_end(&mut text).expect("an answer");
    let text = String::from_utf8_lossy(&text);
    let (head, body) = text.split_once("\r\n\r\n").unwrap_or_else(|| panic!("no head: {text:?}"));
    let status = head.split(' ').nth(1).and_then(|code| code.parse().ok());
    Answered {
        status: status.unwrap_or_else(|| panic!("no status: {head}")),
        head: head.to_owned(),
        body: body.to_owned(),
    }
}

impl Served {
    /// A connection, on which nothing takes for ever.
    fn connect(&self) -> TcpStream {
        let stream = TcpStream::connect(self.address).expect("it listens");
        stream.set_read_timeout(Some(Duration::from_secs(60))).expect("a socket");
        stream.set_write_timeout(Some(Duration::from_secs(60))).expect("a socket");
        stream
    }

    /// Send a request with these lines in its head, and read the answer.
    fn ask(&self, what: &str, lines: &[&str], body: &str) -> Answered {
        let host = format!("Host: {}", self.address);
        self.ask_as(what, &[&[host.as_str()], lines].concat(), body)
    }

    /// As [`Self::ask`], also without the correct `Host`.
    fn ask_as(&self, what: &str, lines: &[&str], body: &str) -> Answered {
        let mut stream = self.connect();
        let lines: String = lines.iter().map(|line| format!("{line}\r\n")).collect();
        let length = body.len();
        let request = format!(
            "{what} HTTP/1.1\r\n{lines}Content-Length: {length}\r\nConnection: close\r\n\r\n{body}"
        );
        stream.write_all(request.as_bytes()).expect("it reads");
        answer(&stream)
    }

    /// The line that shows the token.
    fn bearer(&self) -> String {
        format!("Authorization: Bearer {}", self.token)
    }

    /// Log a browser in: its cookie's line, and its CSRF token.
    fn log_in(&self) -> (String, String) {
        let answered = self.form("/login", "", &format!("token={}", self.token));
        assert_eq!(answered.status, 303, "{answered:?}");
        let cookie = format!("Cookie: {}", answered.cookie());
        let csrf = self.ask("GET /", &[&cookie], "").csrf();
        (cookie, csrf)
    }

    /// Send a form with one more line in its head.
    fn form(&self, path: &str, line: &str, fields: &str) -> Answered {
        let media_type = "Content-Type: application/x-www-form-urlencoded";
        let lines: Vec<&str> =
            [media_type, line].into_iter().filter(|line| !line.is_empty()).collect();
        self.ask(&format!("POST {path}"), &lines, fields)
    }
}

/// Run `asking` on a thread of its own while the server runs.
fn while_served<T: Send + 'static>(asking: impl FnOnce(&Served) -> T + Send + 'static) -> T {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let driver = tokio::runtime::Builder::new_current_thread().enable_all().build();
    driver.expect("a driver").block_on(async {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("loopback is there");
        let address = listener.local_addr().expect("it is bound");
        let source = Arc::new(SampleProcess::default());
        let site = Site::new(address, &Dashboard::new(Arc::clone(&source) as _, directory.path()));
        let site = Arc::new(Site {
            hosts: vec!["proxy.example".to_owned()],
            shared_metrics_token: Token::parse(SHARED_TOKEN).map(Arc::new),
            ..site.expect("the directory is ours")
        });
        let served = Served {
            address,
            token: site.admin_token.text().to_string(),
            metrics_token: site.metrics_token.text().to_string(),
            onion_socket: directory.path().join("dashboard.sock"),
            source,
        };
        let network = HttpListener::Network(listener);
        let onion = listen_for_onion(&served.onion_socket).expect("the directory is ours");
        let asked = tokio::task::spawn_blocking(move || asking(&served));
        tokio::select! {
            () = serve_on(&network, &onion, &site) => panic!("it has ended"),
            answer = asked => answer.expect("no panic"),
        }
    })
}
