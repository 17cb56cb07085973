//! What the tests of this program share: the lab and its client, other programs beside them, and
//! the steps that many stories have.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{BufRead as _, BufReader, ErrorKind, Read, Write as _};
use std::net::Ipv6Addr;
use std::path::{Path, PathBuf};
use std::sync::LazyLock;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use anyhow::Result;
use kit::{
    Answer, Client, Config, Json as _, Lab, LabOptions, Place, Process, Program, Request, Signal,
    Tally, Value, Visitors, assert_has, clock, echo, eventually, fresh_user, has_ended, reaches,
    send_signal,
};
use rustbalance_lab::client::{Stream, random_file};
use rustbalance_lab::{Far, Latency, Nginx, OnionService, OnionServiceSpec};
use rustbalance_types::sync::Mutex;
use support::controller::hashed_password;
use support::upgrading::{GIVEN_UP, LoggedClient, unexcused};

/// Lines that switch proof of work on.
pub(crate) const POW: &str = "service.pow.enabled = true";
/// Lines that make a service private.
pub(crate) const PRIVATE: &str = "service.clients.directory = 'clients'";
/// Lines that choose the engine of our own, whatever `RUSTBALANCE_TEST_CIRCUITS` says.
pub(crate) const NATIVE: &str = "turbo.circuits = 'native'";
/// Lines that add the service `second`, with the built-in page.
pub(crate) const SECOND: &str =
    "[[service]]\nname = 'second'\n[[service.port]]\nvirtual = 80\nhello = true";

/// So many requests are served during [`loses_no_request`], at least.
const REQUESTS_MIN: usize = 3;

static LAB: LazyLock<Lab> =
    LazyLock::new(|| Lab::shared_or(LabOptions::hourly()).expect("a lab starts"));
static CLIENT: LazyLock<LoggedClient> = LazyLock::new(|| LoggedClient::start(lab(), "test", ""));

/// An nginx with its files.
pub(crate) struct Site {
    pub(crate) nginx: Nginx,
    pub(crate) files: Place,
}

/// Steps with a running process. The visitors come through [`client`], to its first service.
pub(crate) trait Steps {
    /// Opens a stream to port 80 as a new client.
    fn open(&self) -> Stream;
    /// Opens a stream on the circuit of `user`.
    fn open_as(&self, user: &str, port: u16) -> Result<Stream>;
    /// Fetches `/` as so many new clients, all of which have to be served.
    fn visit(&self, clients: usize);
    /// Returns the body of a page on the circuit of `user`.
    fn page(&self, user: &str, port: u16, path: &str) -> String;
    /// Waits until `client` gets a stream to port 80 of `onion`, on the circuit of `user`.
    fn wait_for_stream(&self, client: &Client, onion: &str, user: &str) -> Stream;
    /// Waits until `client` gets through to an echo at `onion`.
    fn wait_until_reached(&self, client: &Client, onion: &str);
    /// Waits until a stream of `client` to an echo has ended. A slow answer is no end.
    fn wait_until_cut(&self, client: &Client, stream: &mut Stream);
    /// Returns the sum of a count over the instances.
    fn total(&self, field: &str) -> u64;
    /// Returns the revision counter of each period's descriptor.
    fn revisions(&self) -> BTreeMap<u64, u64>;
    /// Returns the highest of these counters.
    fn revision(&self) -> u64;
    /// Returns the files of its introduction points. A point keeps its file's name.
    fn stored_points(&self) -> BTreeSet<PathBuf>;
    /// Sends a signal to the process that serves, which may be a successor. Returns its id.
    fn signal_serving(&self, signal: Signal) -> u32;
    /// Runs `rustbalance upgrade`, which has to succeed, and returns the old process.
    fn upgrade_by_command(&self) -> u32;
    /// Stops the process that serves, and waits for its end.
    fn end(&self, seconds: u64);
    /// Ends the process by a signal, and starts another one on its files.
    fn restart(&mut self, signal: Signal, config: &Config);
}

impl Site {
    /// Starts an nginx whose file `who` has this text.
    pub(crate) fn named(name: &str) -> Site {
        let files = Place::new();
        files.write("who", name);
        Site { nginx: lab().nginx(&files.path("")).expect("nginx starts"), files }
    }

    /// Adds a file of random bytes, and returns its hash.
    pub(crate) fn add(&self, name: &str, bytes: usize) -> String {
        random_file(&self.files.path(""), name, bytes).expect("the directory is writable")
    }

    /// Returns its address, as a backend.
    pub(crate) fn address(&self) -> String {
        self.nginx.address.to_string()
    }

    /// Returns its unix socket, as a backend.
    pub(crate) fn socket(&self) -> String {
        format!("unix:{}", self.nginx.socket.display())
    }

    /// Returns the configuration of a service in front of it.
    pub(crate) fn config(&self) -> Config {
        Config::new().backends([self.address()])
    }
}

impl Steps for Process {
    #[track_caller]
    fn open(&self) -> Stream {
        self.expect(self.open_as(&fresh_user(), 80))
    }

    fn open_as(&self, user: &str, port: u16) -> Result<Stream> {
        client().stream(&self.onion, port, user)
    }

    #[track_caller]
    fn visit(&self, clients: usize) {
        for _ in 0..clients {
            self.serves(client());
        }
    }

    #[track_caller]
    fn page(&self, user: &str, port: u16, path: &str) -> String {
        let answer = self.expect(client().fetch(&self.onion, port, path, user));
        assert_eq!(answer.status, 200, "{path}");
        String::from_utf8(answer.body).expect("the page is text")
    }

    #[track_caller]
    fn wait_for_stream(&self, client: &Client, onion: &str, user: &str) -> Stream {
        self.wait_until("a stream opens", 120, || client.stream(onion, 80, user).ok())
    }

    #[track_caller]
    fn wait_until_reached(&self, client: &Client, onion: &str) {
        self.wait_until("a client is served", 120, || reaches(client, onion));
    }

    // When circuits close together, a C tor relay may hold a DESTROY until it has another cell for
    // that link, and the stream is only silent. After each silence, `client` therefore builds
    // circuits over all links between relays, and over its own link to its guard.
    #[track_caller]
    fn wait_until_cut(&self, client: &Client, stream: &mut Stream) {
        stream.set_timeout(Duration::from_secs(10)).expect("the timeout is not zero");
        let mut _stirring = None;
        self.wait_until("the circuit closes", 60, || {
            match stream.write_all(b"x").and_then(|()| stream.read_exact(&mut [0])) {
                Err(error) if error.kind() == ErrorKind::WouldBlock => {
                    _stirring = Some(stir(client));
                    false
                }
                result => result.is_err(),
            }
        });
    }

    #[track_caller]
    fn total(&self, field: &str) -> u64 {
        self.main()["instances"].sum(field)
    }

    fn revisions(&self) -> BTreeMap<u64, u64> {
        let descriptors = self.main()["descriptors"].take();
        descriptors.each("period").into_iter().zip(descriptors.each("revision")).collect()
    }

    #[track_caller]
    fn revision(&self) -> u64 {
        self.revisions().into_values().max().expect("the service is published")
    }

    fn stored_points(&self) -> BTreeSet<PathBuf> {
        let files = files(&self.state("points")).into_iter();
        files.filter(|path| !path.ends_with("synced") && !path.ends_with("CACHEDIR.TAG")).collect()
    }

    #[track_caller]
    fn signal_serving(&self, signal: Signal) -> u32 {
        let pid = self.serving().expect("a process answers");
        send_signal(pid, signal);
        pid
    }

    #[track_caller]
    fn upgrade_by_command(&self) -> u32 {
        let old = self.serving().expect("a process answers");
        self.ask("upgrade");
        self.adopt(self.serving().expect("the new process answers"));
        old
    }

    #[track_caller]
    fn end(&self, seconds: u64) {
        let pid = self.signal_serving(Signal::SIGTERM);
        self.wait_until("the process ends", seconds, || has_ended(pid));
    }

    #[track_caller]
    fn restart(&mut self, signal: Signal, config: &Config) {
        self.signal(signal);
        self.wait(60);
        *self = config.start_in(lab(), &self.place);
    }
}

/// Returns the lab of all tests of this process.
pub(crate) fn lab() -> &'static Lab {
    &LAB
}

/// Returns their client, which starts at the first call.
pub(crate) fn client() -> &'static Client {
    &CLIENT.client
}

/// Starts a client that has no descriptor yet.
pub(crate) fn newcomer(name: &str) -> Client {
    lab().client(name).expect("a client starts")
}

/// Returns [`client`] with another time-out.
pub(crate) fn client_within(seconds: u64) -> Client {
    client().clone().with_timeout(Duration::from_secs(seconds))
}

/// Keeps relays from acknowledging introductions for a point that has closed.
pub(crate) fn stir(client: &Client) -> rustbalance_lab::client::Stirring {
    client.stirring(lab().relays()).expect("tor answers")
}

/// Returns a place far from the lab's relays; `None` where the test has to be skipped.
pub(crate) fn far(latency: Latency) -> Option<(Lab, Far)> {
    let is_possible = !kit::lacks_root("a network namespace");
    is_possible.then(|| lab().far(latency).expect("root can make a namespace"))
}

/// Returns the configuration of a service in front of a new echo.
pub(crate) fn echoing() -> Config {
    Config::new().backends([echo()])
}

/// Returns the table of a control port with a password.
pub(crate) fn control_table(address: &str) -> String {
    format!("[control]\nlisten = '{address}'\nhashed_password = '{}'\n", hashed_password())
}

/// Starts a service, and [`client`] meanwhile. Returns when both are ready.
#[track_caller]
pub(crate) fn start(config: &Config) -> Process {
    start_in(config, &Place::new())
}

/// As [`start`], on the files of `place`.
#[track_caller]
pub(crate) fn start_in(config: &Config, place: &Place) -> Process {
    let mut service = config.launch(lab(), place);
    client();
    service.wait_until_ready();
    service
}

/// Starts a C tor service with one port, and with further lines in its torrc.
pub(crate) fn c_tor(port: u16, target: &str, extra: &str) -> OnionService {
    let (ports, extra) = (vec![(port, target.to_owned())], extra.to_owned());
    let spec = OnionServiceSpec { ports, vanguards_lite: true, extra };
    lab().onion_service(&spec).expect("C tor takes the configuration")
}

/// Starts a HAProxy with these rules, which expects a PROXY header. Returns its address.
pub(crate) fn haproxy(rules: &str) -> String {
    let address = kit::free_address();
    let config = format!(
        "defaults\n  mode http\n  timeout connect 5s\n  timeout client 60s\n  \
         timeout server 60s\nfrontend onion\n  bind {address} accept-proxy\n  {rules}\n"
    );
    lab().haproxy(&config).expect("HAProxy takes the configuration");
    address.to_string()
}

/// As [`haproxy`], for one that answers with what `format` says of the header.
pub(crate) fn haproxy_that_says(format: &str) -> String {
    haproxy(&format!(
        "http-request return status 200 content-type text/plain lf-string \"{format}\""
    ))
}

/// Has `client` fetch a descriptor anew. C tor asks each HSDir once for each identity.
pub(crate) fn newest_descriptor(client: &Client, onion: &str) -> Option<String> {
    let mut control = client.control().ok()?;
    control.new_identity().ok()?;
    Some(control.fetch_descriptor(onion).ok()? + "\n")
}

/// Returns the PROXY line that an echo has got for this stream.
pub(crate) fn proxy_line(stream: &mut Stream) -> String {
    let mut line = String::new();
    BufReader::new(stream).read_line(&mut line).expect("the backend echoes the line");
    line
}

/// Returns the source address of a PROXY line.
pub(crate) fn source(line: &str) -> &str {
    line.split(' ').nth(2).expect("a PROXY line has a source")
}

/// Returns the instance and the number of the circuit that has this source address.
pub(crate) fn circuit_of(source: &str) -> (u16, u32) {
    let parts = source.parse::<Ipv6Addr>().expect("the source is an address").segments();
    assert_eq!(parts[..5], [0xfc00, 0xdead, 0xbeef, 0x4dad, 0], "{source}");
    (parts[5], u32::from(parts[6]) << 16 | u32::from(parts[7]))
}

/// Returns the links of a status that have circuits.
pub(crate) fn links_in_use(status: &Value) -> impl Iterator<Item = &Value> {
    status["links"].list().iter().filter(|link| link["circuits"].as_u64() > Some(0))
}

/// Returns whether every HSDir has this descriptor of a status.
pub(crate) fn is_uploaded(descriptor: &Value) -> bool {
    descriptor["hsdirs_ok"] == descriptor["hsdirs_total"]
}

/// Returns whether every HSDir has descriptors of a service with so many points.
pub(crate) fn has_published(service: &Value, points: u64) -> bool {
    let is_whole = |one: &Value| one["intro_points"] == points && is_uploaded(one);
    service["descriptors"].as_array().is_some_and(|all| !all.is_empty() && all.iter().all(is_whole))
}

/// Returns whether a value is a string with `text` in it.
pub(crate) fn says(value: &Value, text: &str) -> bool {
    value.as_str().is_some_and(|all| all.contains(text))
}

/// Returns both outputs of a command.
pub(crate) fn said(answer: Answer) -> String {
    answer.out + &answer.err
}

/// Asserts the exit code, and that one output or the other has each of these words.
#[track_caller]
pub(crate) fn told(answer: Answer, code: i32, words: &[&str]) {
    assert_eq!(answer.code, code, "{answer:?}");
    assert_has(&said(answer), words);
}

/// Returns the contents of a JSON file.
#[track_caller]
pub(crate) fn read_json(path: impl AsRef<Path>) -> Value {
    kit::read(path).parse().expect("the file is JSON")
}

/// Returns every plain file below a directory.
pub(crate) fn files(below: &Path) -> Vec<PathBuf> {
    let paths = below.read_dir().into_iter().flatten().flatten().map(|entry| entry.path());
    paths.flat_map(|path| if path.is_file() { vec![path] } else { files(&path) }).collect()
}

/// Returns the number of files below a directory that have these bytes.
pub(crate) fn files_with(below: &Path, bytes: &[u8]) -> usize {
    let contents = files(below).into_iter().filter_map(|file| std::fs::read(file).ok());
    contents.filter(|all| memchr::memmem::find(all, bytes).is_some()).count()
}

/// Returns so many random bytes.
pub(crate) fn random(length: usize) -> Vec<u8> {
    let mut bytes = vec![0; length];
    rand::fill(&mut bytes[..]);
    bytes
}

/// Returns all that a stream still brings, as text.
#[track_caller]
pub(crate) fn rest(stream: impl Read) -> String {
    std::io::read_to_string(stream).expect("the stream ends in good order")
}

/// Waits for a line of a program's standard output, counted from 0.
#[track_caller]
pub(crate) fn line(program: &Program, number: usize) -> String {
    eventually("the program prints a line", 240, || {
        let (has_ended, out) = (program.ended().is_some(), program.out());
        let line = out.split_inclusive('\n').nth(number).and_then(|line| line.strip_suffix('\n'));
        assert!(line.is_some() || !has_ended, "{}", program.log());
        line.map(str::to_owned)
    })
}

/// Does the same work for all items at once, and returns the results in their order.
pub(crate) fn side_by_side<I: Send, T: Send, const N: usize>(
    items: [I; N],
    work: impl Fn(I) -> T + Sync,
) -> [T; N] {
    let work = &work;
    std::thread::scope(|scope| {
        let threads = items.map(|item| scope.spawn(move || work(item)));
        threads.map(|one| one.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic)))
    })
}

/// Makes so many visits, `at_once` at a time.
pub(crate) fn at_once(
    count: usize,
    at_once: usize,
    visit: impl Fn() -> Result<()> + Sync,
) -> Tally {
    let (begun, ended) = (AtomicUsize::new(0), Mutex::new(Vec::new()));
    std::thread::scope(|scope| {
        for _ in 0..at_once {
            scope.spawn(|| {
                while begun.fetch_add(1, Ordering::Relaxed) < count {
                    let request = Request::timed(clock::now(), &visit);
                    ended.lock().push(request);
                }
            });
        }
    });
    Tally(std::mem::take(&mut ended.lock()))
}

/// Asserts that visitors have come, and that all were served.
#[track_caller]
pub(crate) fn assert_all_served(visitors: Visitors, service: &Process) {
    let tally = visitors.finish();
    assert!(!tally.is_empty() && tally.lost() == 0, "{tally}\n{}", service.log());
}

/// Waits until so many further visits have begun.
#[track_caller]
pub(crate) fn let_come(visitors: &Visitors, count: usize) {
    let enough = visitors.offered() + count;
    eventually("visits begin", 120, || visitors.offered() >= enough);
}

/// Proves that no request to a service fails while `change` has it change its points, but for one
/// that C tor's client gives up by itself: docs/reference/failures.md. One whose introduction is
/// lost, since its point closes just then, takes half a minute: the client makes another one after
/// three times its circuit build time-out.
#[track_caller]
pub(crate) fn loses_no_request(service: &Process, change: impl FnOnce()) {
    let _stirring = stir(client());
    let before = CLIENT.log().len();
    let visitors = Visitors::with_backoff(client(), &service.onion, 1);
    change();
    let tally = visitors.finish();
    let said = CLIENT.log().split_off(before);
    let lost = unexcused(&tally, said.matches(GIVEN_UP).count());
    let is_good = lost == 0 && tally.len() - tally.lost() >= REQUESTS_MIN;
    assert!(is_good, "{tally}\n{}\nthe client says:\n{said}", service.log());
}

/// Does something, and prints how long it took.
pub(crate) fn timed<T>(what: &str, work: impl FnOnce() -> T) -> T {
    let begun = clock::now();
    let result = work();
    println!("{what}: {:.1?}", clock::since(begun));
    result
}
