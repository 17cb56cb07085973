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
//! A `SCRIPT` is one connection, as in `control_port/scripts.txt`. A word of a `REPLY` that ends
//! with `*` has any ending.

use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::net::TcpStream;
use std::os::unix::net::UnixStream;
use std::time::Duration;

use serde_json::Value;
use support::controller::{Controller, cookie_login};
use support::program::Place;
use support::running::Process;

use super::{configure, first_word, holds, lines, parsed, place, run};

/// Longest wait for an answer.
const PATIENCE: Option<Duration> = Some(Duration::from_secs(60));

/// A running process, as its clients reach it.
struct Served<'place> {
    /// Its directory.
    place: &'place Place,
    /// The port of its API.
    port: u16,
}

impl Served<'_> {
    /// The answer to a line on the admin socket.
    fn ask(&self, line: &str) -> Value {
        let mut stream = UnixStream::connect(self.place.path("state/admin.sock")).expect("it runs");
        stream.set_read_timeout(PATIENCE).expect("a socket");
        writeln!(stream, "{line}").expect("it reads");
        let mut answer = String::new();
        BufReader::new(stream).read_line(&mut answer).expect("it answers");
        parsed(&answer)
    }

    /// The answer to a request of HTTP, from its first line on.
    fn request(&self, method: &str, path: &str) -> BufReader<TcpStream> {
        let token = std::fs::read_to_string(self.place.path("state/admin.token"));
        let (token, port) = (token.expect("the process has made it"), self.port);
        let mut stream = TcpStream::connect(("127.0.0.1", port)).expect("it listens");
        stream.set_read_timeout(PATIENCE).expect("a socket");
        let head = format!(
            "{method} {path} HTTP/1.1\r\nHost: 127.0.0.1:{port}\r\nConnection: close\r\n\
             Authorization: Bearer {}\r\nContent-Length: 0\r\n\r\n",
            token.trim()
        );
        stream.write_all(head.as_bytes()).expect("it reads");
        BufReader::new(stream)
    }

    /// All replies of the control port to a script.
    fn control(&self, script: &str) -> String {
        let address = format!("unix:{}", self.place.path("control.sock").display());
        let mut controller = Controller::connect(&address);
        let mut commands = format!("{script}|QUIT|");
        if let Some(rest) = commands.strip_prefix('>') {
            commands = format!("{}|{rest}", cookie_login(&self.place.path("cookie")));
        }
        controller.send(&commands.replace('|', "\r\n"));
        controller.rest()
    }

    /// The body of a page.
    fn get(&self, path: &str) -> String {
        let mut answer = String::new();
        self.request("GET", path).read_to_string(&mut answer).expect("it answers and closes");
        answer.split_once("\r\n\r\n").expect("it has a head").1.to_owned()
    }
}

/// Check each line of this kind against a process with the list's configuration.
fn holds_in_a_process(kind: &str, problem: impl Fn(&Served<'_>, &str) -> Option<String>) {
    let place = place();
    let port = support::free_address().port();
    let config = lines("process")[0].replace("$PORT", &port.to_string());
    configure(&place, parsed(&config.replace("$PLACE/", &place.path("").to_string_lossy())));
    let mut process = Process::start(&place);
    // By then each core has reported and there is a verdict, so that their series are there.
    process.wait_for("it has started", |process| {
        let status = process.status()?;
        let cores = status["cores"].as_array()?;
        let has_cores = cores.len() == 2 && cores.iter().all(|core| core["cpu_ms"].is_u64());
        let listens = TcpStream::connect(("127.0.0.1", port)).is_ok();
        let has_figures = status["bottleneck"].is_object()
            && status["capacity"]["cores_used_percent"].is_u64()
            && status["memory"]["held_bytes"].is_u64();
        (has_cores && listens && has_figures).then_some(())
    });
    holds(kind, |line| problem(&Served { place: &place, port }, line));
}

/// Where `found` lacks a key of `shape` or has another type, if it does. `null` stands for a value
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
    holds_in_a_process("line", |served, line| {
        let (request, shape) = first_word(line);
        difference(&parsed(shape), &served.ask(request))
    });
}

#[test]
fn the_control_port_keeps_its_replies() {
    holds_in_a_process("control", |served, line| {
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
    holds_in_a_process("output", |served, line| {
        let (arguments, shape) = line.rsplit_once(' ').expect("a command and a shape");
        difference(&parsed(shape), &parsed(&run(served.place, arguments).out))
    });
}

#[test]
fn commands_end_with_their_codes() {
    holds_in_a_process("exit", |served, line| {
        let (code, arguments) = first_word(line);
        let ended = run(served.place, arguments);
        (ended.code.to_string() != code).then(|| format!("{}: {}", ended.code, ended.err))
    });
}

#[test]
fn a_scrape_has_its_series() {
    holds_in_a_process("series", |served, line| {
        let (name, labels) = first_word(line);
        let is_meant = |series: &str| {
            let has_labels = labels.split_whitespace().all(|label| series.contains(label));
            series.split(['{', ' ']).next() == Some(name) && has_labels
        };
        (!served.get("/metrics").lines().any(is_meant)).then(|| "it is missing".to_owned())
    });
}

#[test]
fn routes_answer() {
    holds_in_a_process("route", |served, line| {
        let (method, rest) = first_word(line);
        let (path, status) = first_word(rest);
        let mut answer = String::new();
        served.request(method, path).read_line(&mut answer).expect("it answers");
        (!answer.starts_with(&format!("HTTP/1.1 {status} "))).then_some(answer)
    });
}

#[test]
fn the_apis_schemas_keep_their_words() {
    holds_in_a_process("schema", |served, line| {
        let (name, word) = first_word(line);
        let schema = &parsed(&served.get("/api/v1/openapi.json"))["components"]["schemas"][name];
        (!schema.to_string().contains(&format!("\"{word}\""))).then(|| "it is missing".to_owned())
    });
}
