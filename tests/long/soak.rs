//! Two hours under mixed load, far from the relays: fresh circuits, bodies on circuits that are
//! kept, uploads, clients that leave in the middle, clients that ask for a port that is not served.
//! Every body arrives as it was sent, and memory, descriptors and tasks end where they were.
//! `RUSTBALANCE_SOAK_MINUTES` sets another length.

use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::time::Duration;

use anyhow::{Result, ensure};
use kit::{
    Client, Config, Json as _, Lab, Process, Tally, Visitors, clock, eventually, fresh_user, pause,
};
use rustbalance_lab::client::sha256;
use rustbalance_lab::{Latency, measure};

use crate::common::{at_once, random_bytes, secs, small_lab, stir, variable_or, website};

/// How long, unless the environment says otherwise.
const MINUTES: u64 = 120;
const INSTANCES: usize = 2;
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
    fn take(service: &Process) -> Sample {
        let descriptors = std::fs::read_dir(format!("/proc/{}/fd", service.pid()));
        let status = service.status();
        let sum = |count: &str| status["services"][0]["instances"].sum(count);
        let circuits = sum("rendezvous_open");
        let of_clients = TASKS_PER_CIRCUIT * circuits + sum("streams_open");
        Sample {
            memory_bytes: measure::rss_bytes(service.pid()),
            descriptors: descriptors.expect("the process runs").count() as u64,
            circuits,
            other_tasks: status["tasks"].number().saturating_sub(of_clients),
        }
    }

    /// The median of each.
    fn median(samples: &[Sample]) -> Sample {
        let of = |field: fn(&Sample) -> u64| kit::median(samples.iter().map(field)).expect("some");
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
    INSTANCES as u64 * largest.next_power_of_two()
}

/// Answers with the hash of what it was sent, once that is all there: a stream of Tor's has no end
/// in one direction alone.
fn answer_with_hash(mut stream: TcpStream) {
    let mut body = vec![0; UPLOAD_BYTES];
    if stream.read_exact(&mut body).is_ok() {
        let _ = stream.write_all(sha256(&body).as_bytes());
    }
}

fn upload(client: &Client, onion: &str, body: &[u8]) -> Result<()> {
    let mut stream = client.stream(onion, 81, &fresh_user())?;
    stream.write_all(body)?;
    let mut answer = String::new();
    stream.read_to_string(&mut answer)?;
    ensure!(answer == sha256(body), "another hash: {answer}");
    Ok(())
}

/// Leaves in the middle of a body, and asks for a port that is not served.
fn be_rude(client: &Client, onion: &str) -> Result<()> {
    if let Ok(mut stream) = client.stream(onion, 80, &fresh_user()) {
        let _ = stream.write_all(b"GET /body HTTP/1.0\r\n\r\n");
        let _ = stream.read(&mut [0; 20_000]);
    }
    drop(client.stream(onion, 4_242, &fresh_user()));
    Ok(())
}

fn fetch(client: &Client, onion: &str, path: &str, user: &str, expected: &[u8]) -> Result<()> {
    ensure!(client.fetch(onion, 80, path, user)?.body == expected, "another body at {path}");
    Ok(())
}

/// Begins a visit every `ms` milliseconds, unless the one before still lasts.
fn repeat(
    (client, onion): (&Client, &str),
    ms: u64,
    mut visit: impl FnMut(&Client, &str) -> Result<()> + Send + 'static,
) -> Visitors {
    let (client, onion) = (client.clone(), onion.to_owned());
    Visitors::paced(Duration::from_millis(ms), move || visit(&client, &onion))
}

/// Begins the requests that have to be served.
fn load(to: (&Client, &str), page: &[u8], body: Vec<u8>) -> [Visitors; 4] {
    let fresh = |page: Vec<u8>| {
        repeat(to, 400, move |client, onion| fetch(client, onion, "/page", &fresh_user(), &page))
    };
    let mut count = 0_u64;
    let kept = repeat(to, 1_000, move |client, onion| {
        count += 1;
        fetch(client, onion, "/body", &format!("kept-{}", count / 60), &body)
    });
    let sent = random_bytes(UPLOAD_BYTES);
    let uploads = repeat(to, 2_000, move |client, onion| upload(client, onion, &sent));
    [fresh(page.into()), fresh(page.into()), kept, uploads]
}

#[test]
fn memory_descriptors_and_tasks_stay_as_they_are_under_mixed_load() {
    let minutes = variable_or("RUSTBALANCE_SOAK_MINUTES", MINUTES);
    let lab = small_lab();
    // A client of C tor keeps a rendezvous circuit for 10 minutes: this one does for a minute, so
    // that circuits come and go.
    let client = lab.client_with("soak", "MaxCircuitDirtiness 60").expect("a client starts");
    let client = client.with_timeout(secs(90));
    let (page, body) = (random_bytes(1024), random_bytes(BODY_BYTES));
    let nginx = website(&lab, &[("page", &page), ("body", &body)]).address;
    let hashing = kit::backend(answer_with_hash).parse().expect("a backend has an address");
    let (far_lab, far) = lab.far(LATENCY).expect("a network namespace can be made");
    for backend in [nginx, hashing] {
        far.reach(backend).expect("the address is free");
    }
    let config = Config::new().instances(INSTANCES).backends([nginx]).add_port(81, hashing);
    let service = config.set("log.level", LOG_LEVEL).start(&far_lab);

    let to = (&client, service.onion.as_str());
    let (loads, rude) = (load(to, &page, body), repeat(to, 1_500, be_rude));
    let mut samples = vec![Sample::take(&service)];
    let until = clock::now() + secs(minutes * 60);
    while clock::now() < until {
        pause(secs(SAMPLE_SECONDS));
        samples.push(Sample::take(&service));
        if samples.len() % 20 == 1 {
            println!("{} min: {:?}", samples.len() / 4, samples[samples.len() - 1]);
        }
    }
    let rude = rude.finish().len();
    let visits =
        Tally(at_once(loads, Visitors::finish).into_iter().flat_map(|all| all.0).collect());
    let quarter = samples.len() / 4;
    let early = Sample::median(&samples[quarter..2 * quarter]);
    let late = Sample::median(&samples[samples.len() - quarter..]);
    println!("{rude} rude; {visits}\nsecond quarter {early:?}\nlast quarter {late:?}");
    assert!(visits.len() as u64 > minutes * 60, "that is no load");
    // A client of C tor gives a circuit up now and then; nearly all requests are served.
    assert!(visits.lost() * 1000 <= visits.len(), "{}", service.log());
    assert!(late.memory_bytes <= early.memory_bytes + GROWTH_BYTES_MAX, "memory");
    assert!(late.descriptors <= early.descriptors + GROWTH_DESCRIPTORS_MAX, "descriptors");
    let _stirring = stir(&lab, &client);
    wait_for_tasks_to_end(&lab, &service, &client, samples[0].other_tasks);
}

/// Returns the DESTROY cells that the relays hold back although they send cells to each other.
fn destroys_held(lab: &Lab) -> u64 {
    let held = at_once(lab.relays(), |relay| relay.destroys_held(secs(HELD_SECONDS)));
    held.into_iter().map(|held| held.expect("the relay tells")).sum()
}

/// Wait until the clients' circuits have closed, and about as many tasks are left as `at_first`.
///
/// A guard that the service used for a while and uses no more has no cell to send on its link, and
/// so keeps the last DESTROY cells. The service cannot know that those circuits have ended, and
/// closes them after `RENDEZVOUS_IDLE_SECONDS`. As many circuits may stay as such cells are held.
fn wait_for_tasks_to_end(lab: &Lab, service: &Process, client: &Client, at_first: u64) {
    let spare = spare_circuits(&service.log());
    eventually("the client closes its circuits", 300, || {
        let all = client.control().and_then(|mut tor| tor.command("GETINFO circuit-status"));
        !all.expect("tor answers").concat().contains("HSCR_JOINED")
    });
    service.wait_until("the tasks of all clients end", 120, || {
        let (held, now) = (destroys_held(lab), Sample::take(service));
        println!("{at_first} tasks at first; now {now:?}; {spare} spare; {held} DESTROYs held");
        now.circuits <= held && now.other_tasks <= at_first + spare + GROWTH_TASKS_MAX
    });
}
