//! The lines of the list that a running process answers. The line `process` has its
//! configuration. A `SHAPE` is JSON of which only keys and types count.
//!
//! | line | what holds |
//! |---|---|
//! | `line REQUEST SHAPE` | the admin socket answers this line in this shape |
//! | `output ARGUMENTS SHAPE` | the command prints JSON of this shape |
//! | `exit CODE ARGUMENTS` | the command ends with this code |
//! | `series NAME LABELS` | `/metrics` has this series |
//! | `route METHOD PATH STATUS` | a request with the token and without a body gets this status |
//! | `schema NAME WORD` | this schema of the API has this property, or this word |
//! | `control [SCRIPT,REPLY]` | the control port's replies have these words, in this order |
//!
//! A `SCRIPT` is one connection, as in `tests/no_network/control_port/scripts.txt`. A word of a
//! `REPLY` that ends with `*` has any ending.

use std::io::{BufRead, BufReader, Read, Write as _};
use std::net::TcpStream;
use std::os::unix::net::UnixStream;
use std::time::Duration;

use kit::{Process, Value};
use support::controller::{Controller, cookie_login};

use super::{configure, first_word, holds, lines, parsed, place};

/// Longest wait for an answer.
const PATIENCE: Option<Duration> = Some(Duration::from_secs(60));

/// A running process, as its clients reach it.
struct Served {
    process: Process,
    /// The port of its API.
    port: u16,
}

impl Served {
    /// Starts a process with the list's configuration.
    fn start() -> Served {
        let (place, port) = (place(), kit::free_address().port());
        let config = lines("process")[0].replace("$PORT", &port.to_string());
        configure(&place, parsed(&config.replace("$PLACE/", &place.name(""))));
        let process = Process::start(&place);
        // By then the series of each core and of the bottleneck are there.
        process.wait_for("it has started", 90, |status| {
            status["cores"].as_array().is_some_and(|cores| {
                cores.len() == 2 && cores.iter().all(|core| core["cpu_ms"].is_u64())
            }) && status["bottleneck"].is_object()
                && status["capacity"]["cores_used_percent"].is_u64()
                && status["memory"]["held_bytes"].is_u64()
                && TcpStream::connect(("127.0.0.1", port)).is_ok()
        });
        Served { process, port }
    }

    /// Returns the answer to a line on the admin socket.
    fn ask(&self, line: &str) -> Value {
        let mut stream = UnixStream::connect(self.process.socket()).expect("the process listens");
        stream.set_read_timeout(PATIENCE).expect("the socket is open");
        writeln!(stream, "{line}").expect("the process reads");
        parsed(&first_line(stream))
    }

    /// Sends a request of HTTP.
    fn request(&self, method: &str, path: &str) -> TcpStream {
        let (token, port) = (self.process.place.read("state/admin.token"), self.port);
        let mut stream = TcpStream::connect(("127.0.0.1", port)).expect("the process listens");
        stream.set_read_timeout(PATIENCE).expect("the socket is open");
        let head = format!(
            "{method} {path} HTTP/1.1\r\nHost: 127.0.0.1:{port}\r\nConnection: close\r\n\
             Authorization: Bearer {}\r\nContent-Length: 0\r\n\r\n",
            token.trim()
        );
        stream.write_all(head.as_bytes()).expect("the process reads");
        stream
    }

    /// Returns all replies of the control port to a script.
    fn control(&self, script: &str) -> String {
        let place = &self.process.place;
        let mut controller = Controller::connect(&format!("unix:{}", place.name("control.sock")));
        let mut commands = format!("{script}|QUIT|");
        if let Some(rest) = commands.strip_prefix('>') {
            commands = format!("{}|{rest}", cookie_login(&place.path("cookie")));
        }
        controller.send(&commands.replace('|', "\r\n"));
        controller.rest()
    }

    /// Returns the body of a page.
    fn get(&self, path: &str) -> String {
        let answer = self.process.expect(std::io::read_to_string(self.request("GET", path)));
        answer.split_once("\r\n\r\n").expect("the answer has a head").1.to_owned()
    }
}

fn first_line(stream: impl Read) -> String {
    let mut line = String::new();
    BufReader::new(stream).read_line(&mut line).expect("the process answers");
    line
}

/// Returns where `found` lacks a key of `shape` or has another type. `null` stands for a value
/// that is not known, of any type.
fn difference(shape: &Value, found: &Value) -> Option<String> {
    let below = |step: &str, shape, inner: Option<&Value>| match inner {
        Some(inner) => difference(shape, inner).map(|wrong| format!("/{step}{wrong}")),
        None => Some(format!("/{step} is missing in {found}")),
    };
    match (shape, found) {
        (Value::Null, _) | (_, Value::Null) => None,
        (Value::Object(keys), Value::Object(_)) => {
            keys.iter().find_map(|(key, shape)| below(key, shape, found.get(key)))
        }
        (Value::Array(shapes), Value::Array(list)) => below("0", shapes.first()?, list.first()),
        _ if std::mem::discriminant(shape) == std::mem::discriminant(found) => None,
        _ => Some(format!(" is {found}")),
    }
}

#[test]
fn the_admin_socket_answers_its_lines() {
    let served = Served::start();
    holds("line", |line| {
        let (request, shape) = first_word(line);
        difference(&parsed(shape), &served.ask(request))
    });
}

#[test]
fn the_control_port_keeps_its_replies() {
    let served = Served::start();
    holds("control", |line| {
        let [script, released]: [String; 2] = serde_json::from_str(line).expect("two texts");
        let reply = served.control(&script);
        let mut words = reply.split_whitespace();
        let has_all = released.split_whitespace().all(|wanted| match wanted.strip_suffix('*') {
            Some(start) => words.any(|word| word.starts_with(start)),
            None => words.any(|word| word == wanted),
        });
        (!has_all).then(|| format!("{reply:?}"))
    });
}

#[test]
fn commands_print_their_json() {
    let served = Served::start();
    holds("output", |line| {
        let (arguments, shape) = line.rsplit_once(' ').expect("a command and a shape");
        difference(&parsed(shape), &parsed(&served.process.place.rustbalance(arguments).out))
    });
}

#[test]
fn commands_end_with_their_codes() {
    let served = Served::start();
    holds("exit", |line| {
        let (code, arguments) = first_word(line);
        let ended = served.process.place.rustbalance(arguments);
        (ended.code.to_string() != code).then(|| format!("{}: {}", ended.code, ended.err))
    });
}

#[test]
fn a_scrape_has_its_series() {
    let scrape = Served::start().get("/metrics");
    holds("series", |line| {
        let (name, labels) = first_word(line);
        let is_meant = |series: &str| {
            let has_labels = labels.split_whitespace().all(|label| series.contains(label));
            series.split(['{', ' ']).next() == Some(name) && has_labels
        };
        (!scrape.lines().any(is_meant)).then(|| "it is missing".to_owned())
    });
}

#[test]
fn routes_answer() {
    let served = Served::start();
    holds("route", |line| {
        let (method, rest) = first_word(line);
        let (path, status) = first_word(rest);
        let answer = first_line(served.request(method, path));
        (!answer.starts_with(&format!("HTTP/1.1 {status} "))).then_some(answer)
    });
}

#[test]
fn the_apis_schemas_keep_their_words() {
    let api = parsed(&Served::start().get("/api/v1/openapi.json"));
    holds("schema", |line| {
        let (name, word) = first_word(line);
        let schema = &api["components"]["schemas"][name];
        (!schema.to_string().contains(&format!("\"{word}\""))).then(|| "it is missing".to_owned())
    });
}
