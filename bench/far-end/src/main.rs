//! `far-end`: all that an onion service talks to, in one process on loopback: relays, a directory,
//! clients and a backend. `README.md` has the commands.
//!
//! A command is a line of JSON on standard input, and its answer one on standard output. The first
//! failure of a client ends the program, as the end of its input does.

mod backend;
mod certificates;
mod directory;
mod flood;
mod floor;
mod handshake;
mod link;
mod network;
mod onion_keys;
mod relay;
mod user;

use std::num::{NonZeroU32, NonZeroUsize};
use std::process::ExitCode;
use std::sync::mpsc::{Receiver, TryRecvError, sync_channel};
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result};
use nix::sys::resource::{Resource, getrlimit, setrlimit};
use serde::Deserialize;
use serde_json::{Value, json};

use self::backend::Content;
use self::directory::Lie;
use self::network::{FloodPlan, Network};
use self::user::{Request, SlowPath};

/// With more relays a service's requests for microdescriptors would need SENDMEs.
const RELAYS_MAX: usize = 8000;

/// What the clients shall do. Users have numbers, in the order in which they have joined.
#[derive(Deserialize)]
#[serde(rename_all = "snake_case", deny_unknown_fields)]
enum Command {
    /// New users meet the service at the first `relays` relays in turn, fetch a page, and stay.
    /// Without `relays` they choose relays by weight. At most `waiting` users wait at a time.
    Join { onion: String, users: usize, relays: Option<usize>, waiting: Option<NonZeroUsize> },
    /// The same at a set rate, whether or not the service keeps up.
    Offer { onion: String, users: usize, relays: usize, per_second: NonZeroU32 },
    /// Each of `users` users from `first` on fetches `bytes`.
    Fetch { first: usize, users: usize, bytes: u64 },
    /// The same over slow paths; `per_second` users begin in a second.
    FetchSlowly { first: usize, users: usize, bytes: u64, per_second: NonZeroU32, path: SlowPath },
    /// Each of `users` users from `first` on sends `bytes` to the backend.
    Upload { first: usize, users: usize, bytes: u64 },
    /// The first `users` users begin downloads that end only when they leave.
    Download { users: usize },
    /// Count the payload that arrives in so many seconds.
    Wait { seconds: f64 },
    /// All but the first `keep` users close their circuits.
    Leave { keep: usize },
    /// Measure the floor of a byte's cost.
    Floor { ms: u64 },
    /// Introductions that no user waits for, at a set rate.
    Flood(FloodPlan),
    /// Measure one X25519 agreement.
    Agreement { ms: u64 },
    /// Serve a consensus of this age from now on, and tell one `lie`.
    Directory { age_hours: u32, lie: Option<Lie> },
}

fn main() -> ExitCode {
    let Err(error) = serve() else { return ExitCode::SUCCESS };
    println!("{}", json!({ "error": format!("{error:#}") }));
    ExitCode::FAILURE
}

/// Serve until standard input ends.
fn serve() -> Result<()> {
    let mut arguments = std::env::args().skip(1).peekable();
    let has_cgo = arguments.next_if_eq("--cgo").is_some();
    let relays = arguments.next().and_then(|relays| relays.parse().ok());
    let relays = relays.filter(|relays| (1..=RELAYS_MAX).contains(relays)).with_context(|| {
        format!("usage: far-end [--cgo] RELAYS [PARAMETERS], with 1 to {RELAYS_MAX} relays")
    })?;
    let parameters = arguments.next().unwrap_or_else(|| "cc_alg=2".to_owned());
    let (_, files_max) = getrlimit(Resource::RLIMIT_NOFILE)?;
    setrlimit(Resource::RLIMIT_NOFILE, files_max, files_max)?;

    let content = Content::random();
    let backend = backend::start(content.clone())?;
    let mut network = Network::new(relays, has_cgo, &parameters, content)?;
    let lines = read_lines(network.waker()?);
    println!("{}", json!({ "arti": network.arti_tables(), "backend": backend }));
    loop {
        match lines.try_recv() {
            Ok(line) => println!("{}", run(&mut network, &line)?),
            Err(TryRecvError::Empty) => network.turn(None)?,
            Err(TryRecvError::Disconnected) => return Ok(()),
        }
    }
}

/// The lines of standard input; each wakes the network's loop.
fn read_lines(waker: mio::Waker) -> Receiver<String> {
    let (sender, lines) = sync_channel(1);
    std::thread::spawn(move || {
        for line in std::io::stdin().lines().map_while(Result::ok) {
            if sender.send(line).is_err() || waker.wake().is_err() {
                return;
            }
        }
    });
    lines
}

/// Carry out a command.
fn run(network: &mut Network, line: &str) -> Result<Value> {
    let mut started = Instant::now();
    let range = |first: usize, users: usize| first..first.saturating_add(users);
    let mut answer = json!({});
    match serde_json::from_str(line).context("this is no command")? {
        Command::Join { onion, users, relays, waiting } => {
            network.join(&onion, users, relays, waiting)?;
            answer["clients_per_second"] = json!(users as f64 / started.elapsed().as_secs_f64());
        }
        Command::Offer { onion, users, relays, per_second } => {
            answer = network.offer(&onion, users, relays, per_second)?;
        }
        Command::Fetch { first, users, bytes } => {
            network.transfer(range(first, users), Request::Download(bytes))?;
        }
        Command::FetchSlowly { first, users, bytes, per_second, path } => {
            let request = Request::SlowDownload(bytes, path);
            network.transfer_at_rate(range(first, users), request, per_second)?;
        }
        Command::Upload { first, users, bytes } => {
            started = network.upload(range(first, users), bytes)?;
        }
        Command::Download { users } => {
            let endless = Request::Download(u64::MAX / 2);
            (0..users).try_for_each(|user| network.users.begin(user, endless, started))?;
        }
        Command::Wait { seconds } => {
            answer["received_bytes"] = json!(network.count_bytes(seconds)?)
        }
        Command::Flood(plan) => answer = network.flood(&plan)?,
        Command::Agreement { ms } => {
            let time = flood::agreement_time(Duration::from_millis(ms));
            return Ok(json!({ "us": time.as_secs_f64() * 1e6 }));
        }
        Command::Directory { age_hours, lie } => {
            network.directory.date_consensus(age_hours)?;
            network.directory.lie = lie;
        }
        Command::Leave { keep } => network.leave(keep),
        Command::Floor { ms } => return floor::measure(Duration::from_millis(ms)),
    }
    answer["seconds"] = json!(started.elapsed().as_secs_f64());
    answer["links"] = json!(network.link_count());
    let users = &mut network.users;
    answer["bytes"] = json!(std::mem::take(&mut users.checked_bytes));
    answer["users"] = json!(users.count());
    answer["users_of_one_hop"] = json!(users.paths().filter(|path| path.len() == 1).count());
    answer["hops"] = json!(users.paths().flatten().count());
    answer["cgo_hops"] = json!(users.paths().flatten().filter(|layer| layer.is_cgo()).count());
    let mut durations = std::mem::take(&mut users.durations);
    durations.sort_unstable();
    for (name, percent) in [("served_ms_p50", 50), ("served_ms_p99", 99)] {
        let duration = durations.get(durations.len() * percent / 100);
        answer[name] = json!(duration.map(|duration| duration.as_secs_f64() * 1e3));
    }
    Ok(answer)
}
