//! `far-end`: all that an onion service talks to, in one process on loopback: relays, a directory,
//! clients and a backend. `README.md` has the commands.
//!
//! A command is a line of JSON on standard input, and its answer one on standard output. The first
//! failure of a client ends the program, as the end of its input does.

mod backend;
mod certificates;
mod directory;
mod floor;
mod handshake;
mod link;
mod network;
mod relay;
mod user;

use std::process::ExitCode;
use std::sync::mpsc::{Receiver, TryRecvError, sync_channel};
use std::time::Instant;

use anyhow::{Context as _, Result};
use nix::sys::resource::{Resource, getrlimit, setrlimit};
use serde::Deserialize;
use serde_json::{Value, json};

use self::backend::Content;
use self::network::Network;

/// With more relays a service's requests for microdescriptors would need SENDMEs.
const RELAYS_MAX: usize = 8000;

/// What the clients shall do. Users have numbers, in the order in which they have joined.
#[derive(Deserialize)]
#[serde(rename_all = "snake_case", deny_unknown_fields)]
enum Command {
    /// New users meet the service at the first `relays` relays in turn, fetch a page, and stay.
    Join { onion: String, users: usize, relays: usize },
    /// Each of `users` users from `first` on fetches `bytes`.
    Fetch { first: usize, users: usize, bytes: u64 },
    /// All but the first `keep` users close their circuits.
    Leave { keep: usize },
    /// Measure the floor of a byte's cost.
    Floor { ms: u64 },
}

fn main() -> ExitCode {
    let Err(error) = serve() else { return ExitCode::SUCCESS };
    println!("{}", json!({ "error": format!("{error:#}") }));
    ExitCode::FAILURE
}

/// Serve until standard input ends.
fn serve() -> Result<()> {
    let mut arguments = std::env::args().skip(1);
    let relays = arguments.next().and_then(|relays| relays.parse().ok());
    let relays = relays.filter(|relays| (1..=RELAYS_MAX).contains(relays)).with_context(|| {
        format!("usage: far-end RELAYS [PARAMETERS], with 1 to {RELAYS_MAX} relays")
    })?;
    let parameters = arguments.next().unwrap_or_else(|| "cc_alg=2".to_owned());
    let (_, files_max) = getrlimit(Resource::RLIMIT_NOFILE)?;
    setrlimit(Resource::RLIMIT_NOFILE, files_max, files_max)?;

    let content = Content::random();
    let backend = backend::start(content.clone())?;
    let mut network = Network::new(relays, &parameters, content)?;
    let lines = read_lines(network.waker()?);
    println!("{}", json!({ "arti": network.arti_tables(), "backend": backend }));
    loop {
        match lines.try_recv() {
            Ok(line) => println!("{}", run(&mut network, &line)?),
            Err(TryRecvError::Empty) => network.turn()?,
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
    let (started, before) = (Instant::now(), network.users.checked_bytes);
    match serde_json::from_str(line).context("this is no command")? {
        Command::Join { onion, users, relays } => network.join(&onion, users, relays)?,
        Command::Fetch { first, users, bytes } => {
            network.fetch(first..first.saturating_add(users), bytes)?;
        }
        Command::Leave { keep } => network.leave(keep),
        Command::Floor { ms } => return Ok(json!({ "ns_per_byte": floor::ns_per_byte(ms) })),
    }
    Ok(json!({
        "seconds": started.elapsed().as_secs_f64(),
        "bytes": network.users.checked_bytes - before,
        "users": network.users.count(),
        "users_of_one_hop": network.users.count_of_one_hop(),
        "links": network.link_count(),
    }))
}
