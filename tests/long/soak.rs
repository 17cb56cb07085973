//! Two hours under mixed load, far from the relays: fresh circuits, bodies on circuits that are
//! kept, uploads, clients that leave in the middle, clients that ask for a port that is not served.
//! Every body arrives as it was sent, and memory, descriptors and tasks end where they were.
//! `RUSTBALANCE_SOAK_MINUTES` sets another length.

use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use rustbalance_lab::client::{fresh_user, random_file, sha256};
use rustbalance_lab::{Client, Lab, Latency, Relay, Size, backend, measure, wait_until};
use rustbalance_types::clock;
use support::over::OverAtLast;
use support::service::{Service, Spec, sum_of_instances};

/// How long, unless the environment says otherwise.
const MINUTES: u64 = 120;
/// Between the service and the relays, each way.
const LATENCY: Latency = Latency::ms(75, 25);
/// A body that is fetched on a circuit that is kept.
const BODY_BYTES: usize = 1_000_000;
/// A body that is sent.
const UPLOAD_BYTES: usize = 300_000;
/// Between two samples.
const SAMPLE_SECONDS: u64 = 15;
/// Growth of memory from the second quarter to the last that is the allocator's and no leak: 10 KB
/// for each minute of two hours would be more.
const GROWTH_BYTES_MAX: u64 = 8_000_000;
/// Growth of the number of descriptors: links, and what is open by chance.
const GROWTH_DESCRIPTORS_MAX: u64 = 8;
/// Growth of the tasks that serve no client, beside those of [`spare_circuits`]: circuits to HSDirs
/// and directories that are there by chance.
const GROWTH_TASKS_MAX: u64 = 30;
/// Tasks of a client's circuit: arti's reactor, and our session. Each stream is one more.
const TASKS_PER_CIRCUIT: u64 = 2;
/// A DESTROY cell that stays in a relay's queue for so long is held back: three rounds of stirring.
const HELD_SECONDS: u64 = 10;
/// The log level at which arti tells of the circuits that it builds in advance.
const LOG_LEVEL: &str = "warn,rustbalance=info,tor_netdir=error,tor_circmgr::hspool=debug";

/// What was sent, and what came of it.
#[derive(Default)]
struct Counts {
    /// Requests that had to be served.
    requests: AtomicU64,
    /// Those that were not.
    failed: AtomicU64,
    /// Clients that left in the middle, or asked for a port that is not served.
    rude: AtomicU64,
}

impl Counts {
    /// Count a request, and say why it failed if it did.
    fn note(&self, what: &str, result: Result<(), String>) {
        self.requests.fetch_add(1, Ordering::Relaxed);
        if let Err(error) = result {
            self.failed.fetch_add(1, Ordering::Relaxed);
            println!("{what}: {error}");
        }
    }
}

/// The figures of the process that must not grow.
#[derive(Clone, Copy, Debug)]
struct Sample {
    memory_bytes: u64,
    descriptors: u64,
    /// Circuits of clients, on all instances.
    circuits: u64,
    /// Tasks beside those of these circuits and their streams.
    other_tasks: u64,
}

impl Sample {
    /// How it is now.
    fn take(service: &Service) -> Sample {
        let descriptors = std::fs::read_dir(format!("/proc/{}/fd", service.pid()));
        let status = service.status();
        let sum = |count: &str| sum_of_instances(&status["services"][0], count);
        let circuits = sum("rendezvous_open");
        let of_clients = TASKS_PER_CIRCUIT * circuits + sum("streams_open");
        Sample {
            memory_bytes: measure::rss_bytes(service.pid()),
            descriptors: descriptors.expect("it runs").count() as u64,
            circuits,
            other_tasks: status["tasks"].as_u64().expect("a number").saturating_sub(of_clients),
        }
    }

    /// The median of each.
    fn median(samples: &[Sample]) -> Sample {
        let of = |field: fn(&Sample) -> u64| {
            let mut values: Vec<u64> = samples.iter().map(field).collect();
            values.sort_unstable();
            values[values.len() / 2]
        };
        Sample {
            memory_bytes: of(|one| one.memory_bytes),
            descriptors: of(|one| one.descriptors),
            circuits: of(|one| one.circuits),
            other_tasks: of(|one| one.other_tasks),
        }
    }
}

/// How many circuits arti keeps in advance, at most, as its log shows; each is a task. Each data
/// core has a pool. One that clients have emptied doubles, from 4 up to 512 circuits, and closes
/// none when the clients leave (`hspool/pool.rs` in tor-circmgr). The log does not name the pool.
fn spare_circuits(log: &str) -> u64 {
    let launched = |line: &str| {
        let (_, counts) = line.split_once("launching ").filter(|_| line.contains("GUARDED"))?;
        Some(counts.split(' ').filter_map(|word| word.parse::<u64>().ok()).sum::<u64>())
    };
    let largest = log.lines().filter_map(launched).max().expect("arti builds in advance");
    u64::from(Spec::default().instances) * largest.next_power_of_two()
}

/// A backend that answers with the hash of what it was sent, once that is all there: a stream of
/// Tor's has no end in one direction alone.
fn hashing_backend() -> String {
    let serve = |mut stream: TcpStream| {
        let mut body = vec![0; UPLOAD_BYTES];
        if stream.read_exact(&mut body).is_ok() {
            let _ = stream.write_all(sha256(&body).as_bytes());
        }
    };
    backend(serve).expect("a port can be had")
}

/// Send a body, and read what hash arrived.
fn upload(client: &Client, onion: &str, body: &[u8]) -> Result<(), String> {
    let text = |error: std::io::Error| error.to_string();
    let mut stream =
        client.stream(onion, 81, &fresh_user()).map_err(|error| format!("{error:#}"))?;
    stream.write_all(body).map_err(text)?;
    let mut answer = String::new();
    stream.read_to_string(&mut answer).map_err(text)?;
    if answer == sha256(body) { Ok(()) } else { Err(format!("another hash: {answer}")) }
}

/// Read a little of a body and leave.
fn leave_in_the_middle(client: &Client, onion: &str) {
    let Ok(mut stream) = client.stream(onion, 80, &fresh_user()) else { return };
    let _ = stream.write_all(b"GET /body HTTP/1.0\r\n\r\n");
    let _ = stream.read(&mut [0; 20_000]);
}

/// Fetch, and compare.
fn fetch(client: &Client, onion: &str, path: &str, user: &str, hash: &str) -> Result<(), String> {
    let answer = client.fetch(onion, 80, path, user).map_err(|error| format!("{error:#}"))?;
    if answer.sha256() == hash { Ok(()) } else { Err("another body".to_owned()) }
}

/// Call `turn` again and again until `over`, at least `pause` apart.
fn repeat(over: &AtomicBool, pause: Duration, mut turn: impl FnMut()) {
    let (_never, wait) = std::sync::mpsc::sync_channel::<()>(1);
    while !over.load(Ordering::Relaxed) {
        let due = clock::now() + pause;
        turn();
        let _ = wait.recv_timeout(due.saturating_duration_since(clock::now()));
    }
}

/// Load until `over`, each kind on a thread of its own.
fn load<'s>(
    scope: &'s std::thread::Scope<'s, '_>,
    (client, onion): (&'s Client, &'s str),
    (page, body): (&'s str, &'s str),
    (counts, over): (&'s Counts, &'s AtomicBool),
) {
    let ms = Duration::from_millis;
    for _ in 0..2 {
        scope.spawn(move || {
            repeat(over, ms(400), || {
                counts.note("fresh", fetch(client, onion, "/page", &fresh_user(), page));
            });
        });
    }
    scope.spawn(move || {
        let mut turn = 0_u64;
        let mut user = fresh_user();
        repeat(over, ms(1_000), || {
            turn += 1;
            if turn.is_multiple_of(60) {
                user = fresh_user();
            }
            counts.note("kept", fetch(client, onion, "/body", &user, body));
        });
    });
    scope.spawn(move || {
        let sent: Vec<u8> = (0..UPLOAD_BYTES).map(|at| (at.wrapping_mul(at) >> 7) as u8).collect();
        repeat(over, ms(2_000), || counts.note("upload", upload(client, onion, &sent)));
    });
    scope.spawn(move || {
        repeat(over, ms(1_500), || {
            leave_in_the_middle(client, onion);
            drop(client.stream(onion, 4_242, &fresh_user()));
            counts.rude.fetch_add(2, Ordering::Relaxed);
        });
    });
}

#[test]
fn memory_descriptors_and_tasks_stay_as_they_are_under_mixed_load() {
    let minutes = std::env::var("RUSTBALANCE_SOAK_MINUTES").ok();
    let minutes = minutes.map_or(MINUTES, |text| text.parse().expect("a number of minutes"));
    let lab = Lab::shared(Size::Small).expect("a lab can be had");
    // A client of C tor keeps a rendezvous circuit for 10 minutes: this one does for a minute, so
    // that circuits come and go.
    let client = lab.client_with("soak", "MaxCircuitDirtiness 60").expect("a client starts");
    let client = client.with_timeout(Duration::from_secs(90));
    let root = tempfile::tempdir().expect("a temporary directory can be made");
    let page = random_file(root.path(), "page", 1024).expect("it can be written");
    let body = random_file(root.path(), "body", BODY_BYTES).expect("it can be written");
    let nginx = lab.nginx(root.path()).expect("nginx starts");
    let (backends, hashing) = (vec![nginx.address.to_string()], hashing_backend());
    let service_lines = format!("[[service.port]]\nvirtual = 81\nbackends = [{hashing:?}]\n");
    let (far_lab, far) = lab.far(LATENCY).expect("a network namespace can be made");
    for backend in [&backends[0], &hashing] {
        far.reach(backend.parse().expect("it is an address")).expect("the address is free");
    }
    let top_lines = format!("log.level = {LOG_LEVEL:?}");
    let spec = Spec { backends, service_lines, top_lines, ..Spec::default() };
    let service = Service::start(&far_lab, &spec);
    let (counts, over) = (Counts::default(), AtomicBool::new(false));
    let mut samples = Vec::new();
    std::thread::scope(|scope| {
        let _over = OverAtLast(&over);
        load(scope, (&client, &service.onion), (&page, &body), (&counts, &over));
        let until = clock::now() + Duration::from_secs(minutes * 60);
        let ended = AtomicBool::new(false);
        repeat(&ended, Duration::from_secs(SAMPLE_SECONDS), || {
            let sample = Sample::take(&service);
            samples.push(sample);
            let requests = counts.requests.load(Ordering::Relaxed);
            if samples.len() % 20 == 1 {
                println!("{} min: {sample:?}, {requests} requests", samples.len() / 4);
            }
            ended.store(clock::now() >= until, Ordering::Relaxed);
        });
    });
    let (requests, failed) = (counts.requests.into_inner(), counts.failed.into_inner());
    let quarter = samples.len() / 4;
    let early = Sample::median(&samples[quarter..2 * quarter]);
    let late = Sample::median(&samples[samples.len() - quarter..]);
    println!(
        "{minutes} min: {requests} requests, {failed} failed, {} rude\nsecond quarter {early:?}\n\
         last quarter {late:?}",
        counts.rude.into_inner()
    );
    assert!(requests > minutes * 60, "{requests} requests are no load");
    // A client of C tor gives a circuit up now and then; nearly all requests are served.
    assert!(failed * 1000 <= requests, "{failed} of {requests} failed\n{}", service.log());
    let grown = |late: u64, early: u64| late.saturating_sub(early);
    assert!(grown(late.memory_bytes, early.memory_bytes) <= GROWTH_BYTES_MAX, "memory");
    assert!(grown(late.descriptors, early.descriptors) <= GROWTH_DESCRIPTORS_MAX, "descriptors");
    // Relays tell of the end of a circuit only with other cells.
    let _stirring = client.stirring(lab.relays()).expect("tor answers");
    wait_for_tasks_to_end(&lab, &service, &client, samples[0].other_tasks);
}

/// The rendezvous circuits that a client has.
fn circuits_of(client: &Client) -> Vec<String> {
    let all = client.control().and_then(|mut tor| tor.command("GETINFO circuit-status"));
    let all = all.expect("tor answers");
    let lines = all.iter().flat_map(|text| text.lines());
    lines.filter(|line| line.contains("HSCR_JOINED")).map(str::to_owned).collect()
}

/// DESTROY cells that the relays hold back although they send cells to each other.
fn destroys_held(lab: &Lab) -> u64 {
    let during = Duration::from_secs(HELD_SECONDS);
    std::thread::scope(|scope| {
        let ask = |relay| scope.spawn(move || Relay::destroys_held(relay, during));
        let asked: Vec<_> = lab.relays().iter().map(ask).collect();
        let held = asked.into_iter().map(|one| one.join().expect("no panic"));
        held.map(|held| held.expect("the relay tells")).sum()
    })
}

/// Wait until the clients' circuits have closed, and about as many tasks are left as `at_first`.
///
/// A guard that the service used for a while and uses no more has no cell to send on its link, and
/// so keeps the last DESTROY cells. The service cannot know that those circuits have ended, and
/// closes them after `RENDEZVOUS_IDLE_SECONDS`. As many circuits may stay as such cells are held.
fn wait_for_tasks_to_end(lab: &Lab, service: &Service, client: &Client, at_first: u64) {
    let spare = spare_circuits(&service.log());
    wait_until("the client closes its circuits", 300, || {
        circuits_of(client).is_empty().then_some(())
    })
    .expect("it keeps one for a minute");
    let mut held = 0;
    let ended = wait_until("the tasks of all clients end", 120, || {
        held = destroys_held(lab);
        let now = Sample::take(service);
        (now.circuits <= held && now.other_tasks <= at_first + spare + GROWTH_TASKS_MAX)
            .then_some(())
    });
    println!(
        "{at_first} tasks at first; now {:?}, with up to {spare} spare circuits; relays hold \
         {held} DESTROY cells back",
        Sample::take(service)
    );
    ended.expect("no task is left of a client");
}
