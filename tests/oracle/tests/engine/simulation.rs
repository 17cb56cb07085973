//! Random visits through one engine, with delay, links that block or are lost, and slow readers and
//! writers at both ends. After a read or write that had to wait, the service acts only on its
//! event: a lost wake-up leaves a transfer unfinished. Every byte is compared.
//!
//! `RUSTBALANCE_TEST_SEEDS` is the number of runs; `RUSTBALANCE_TEST_SEED` is the first one's seed.

use std::time::{Duration, Instant};

use rand::RngExt as _;
use rand::rngs::StdRng;
use rustbalance_circuit::message::reason;
use rustbalance_circuit::{CloseCause, EngineEvent, StreamError, StreamKey, VegasParameters};

use crate::network::{HANDSHAKES, Network};

/// A run that needs more steps does not end.
const STEPS_MAX: usize = 500_000;
/// The reason with which either side gives a transfer up.
const CONNRESET: u8 = 12;

/// What happens at a time.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Action {
    Begin(usize),
    Accept(usize),
    Read(usize),
    Write(usize),
    ClientReads(usize),
    ClientResets(usize),
    ServiceResets(usize),
    Block(usize, bool),
    Lose(usize),
}

/// One stream: the service reads the upload, writes the download, and ends it.
struct Transfer {
    path: usize,
    id: u16,
    key: Option<StreamKey>,
    download: Vec<u8>,
    written: usize,
    read: Vec<u8>,
    /// Most bytes of a read or write, and most microseconds before it.
    pace: (usize, u64),
    /// Whether the service has ended it.
    is_over: bool,
    /// Whether either side has given it up.
    is_reset: bool,
}

struct Simulation {
    network: Network,
    transfers: Vec<Transfer>,
    actions: std::collections::BTreeSet<(Instant, Action)>,
    lost: Option<usize>,
}

#[test]
fn every_transfer_ends_with_the_right_bytes() {
    let variable = |name| std::env::var(name).ok().map(|text| text.parse().expect("a number"));
    let first: u64 = variable("RUSTBALANCE_TEST_SEED").unwrap_or(rand::random::<u32>().into());
    for seed in (first..).take(variable("RUSTBALANCE_TEST_SEEDS").unwrap_or(8) as usize) {
        println!("RUSTBALANCE_TEST_SEED={seed}");
        let mut simulation = Simulation::new(seed);
        let steps = (0..STEPS_MAX).position(|_| !simulation.step());
        let bytes = simulation.compare();
        println!("{} steps, {bytes} bytes", steps.expect("an end"));
        simulation.network.finish();
    }
}

fn one_of<T: Copy>(rng: &mut StdRng, values: &[T]) -> T {
    values[rng.random_range(0..values.len())]
}

impl Simulation {
    fn new(seed: u64) -> Simulation {
        let mut network = Network::new(seed);
        network.batch_cells = one_of(&mut network.rng, &[1, 7, 32, 127, 500]);
        network.add_link();
        let actions = std::collections::BTreeSet::new();
        let mut simulation = Simulation { network, transfers: Vec::new(), actions, lost: None };
        let network = &mut simulation.network;
        for link in &mut network.links {
            link.delay = Duration::from_micros(one_of(&mut network.rng, &[0, 300, 40_000]));
        }
        for _ in 0..network.rng.random_range(2..=4) {
            let rng = &mut network.rng;
            let relays = rng.random_range(1..=4);
            let handshakes: Vec<_> = (0..relays).map(|_| one_of(rng, &HANDSHAKES)).collect();
            // Low thresholds, so that short transfers have XON and XOFF too.
            let (xoff, window) = (one_of(rng, &[10, 60, 500]), one_of(rng, &[31, 124]));
            let mut vegas = VegasParameters::PUBLIC_NETWORK;
            (vegas.xoff_client, vegas.xoff_exit) = (xoff, xoff);
            (vegas.cwnd_init, vegas.cwnd_min) = (window, window);
            let (link, vegas) = (rng.random_range(0..2), rng.random_bool(0.6).then_some(vegas));
            let path = network.build(link, &handshakes);
            network.meet(path, vegas);
        }
        for path in 0..simulation.network.paths.len() {
            let streams = one_of(&mut simulation.network.rng, &[1, 2, 5, 40]);
            (1..=streams).for_each(|id| simulation.add_transfer(path, id, streams.into()));
        }
        for link in [0, 0, 0, 1, 1, 1] {
            let from = simulation.plan(Action::Block(link, true), 1_000_000);
            let length = Duration::from_millis(simulation.network.rng.random_range(1..400));
            simulation.actions.insert((from + length, Action::Block(link, false)));
        }
        if simulation.network.rng.random_bool(0.3) {
            simulation.plan(Action::Lose(1), 1_000_000);
        }
        simulation
    }

    fn add_transfer(&mut self, path: usize, id: u16, streams: usize) {
        let rng = &mut self.network.rng;
        let pace = (one_of(rng, &[300, 5000, 100_000]), one_of(rng, &[0, 1000, 30_000]));
        let length = rng.random_range(0..=600_000 / streams);
        let download = self.network.random_bytes(length);
        self.plan(Action::Begin(self.transfers.len()), 300_000);
        let (key, read, is_over, is_reset) = (None, Vec::new(), false, false);
        let transfer =
            Transfer { path, id, key, download, written: 0, read, pace, is_over, is_reset };
        self.transfers.push(transfer);
    }

    /// The action happens within so many microseconds; returns when.
    fn plan(&mut self, action: Action, within_us: u64) -> Instant {
        let delay = Duration::from_micros(self.network.rng.random_range(0..=within_us));
        self.actions.insert((self.network.now + delay, action));
        self.network.now + delay
    }

    /// Whether anything was left to happen.
    fn step(&mut self) -> bool {
        let mut has_acted = false;
        while let Some(&(at, action)) = self.actions.first()
            && at <= self.network.now
        {
            self.actions.pop_first();
            self.act(action);
            has_acted = true;
            // The link gets its turn between some actions, and after many others.
            if self.network.rng.random_bool(0.2) {
                break;
            }
        }
        let has_moved = self.network.step();
        std::mem::take(&mut self.network.events).into_iter().for_each(|event| self.note(event));
        let next = self.actions.first().map(|(at, _)| *at).into_iter();
        let next = next.chain(self.network.next_time()).min();
        has_acted || has_moved || next.map(|next| self.network.now = next).is_some()
    }

    fn note(&mut self, event: EngineEvent) {
        let (stream, action): (_, fn(usize) -> Action) = match event {
            EngineEvent::Begin { stream, port, .. } => {
                self.transfers[usize::from(port)].key = Some(stream);
                (stream, Action::Accept)
            }
            EngineEvent::Readable(stream) => (stream, Action::Read),
            EngineEvent::Writable(stream) => (stream, Action::Write),
            EngineEvent::Closed(_, CloseCause::LinkLost) if self.lost.is_some() => return,
            _ => panic!("{event:?} among honest peers"),
        };
        let number = self.transfers.iter().position(|transfer| transfer.key == Some(stream));
        let number = number.expect("a stream that has begun");
        self.plan(action(number), self.transfers[number].pace.1);
    }

    fn act(&mut self, action: Action) {
        let network = &mut self.network;
        match action {
            Action::Begin(number) => self.begin(number),
            Action::Accept(number) | Action::Read(number) | Action::Write(number) => {
                self.serve(number, action);
            }
            Action::ClientReads(number) => {
                let Transfer { path, id, is_over, .. } = self.transfers[number];
                network.client(path).read(id, 20_000);
                if !is_over && self.lost != Some(network.paths[path].link) {
                    self.plan(action, 100_000);
                }
            }
            Action::ClientResets(number) => {
                let transfer = &mut self.transfers[number];
                if network.client(transfer.path).stream(transfer.id).end.is_none() {
                    network.client(transfer.path).end(transfer.id, CONNRESET);
                    transfer.is_reset = true;
                }
            }
            Action::ServiceResets(number) => {
                let transfer = &mut self.transfers[number];
                if let (Some(key), false) = (transfer.key, transfer.is_over) {
                    network.engine.end(key, CONNRESET, network.now);
                    (transfer.is_over, transfer.is_reset) = (true, true);
                }
            }
            Action::Block(link, is_blocked) => network.links[link].is_blocked = is_blocked,
            Action::Lose(link) => {
                network.engine.remove_link(network.links[link].key);
                self.lost = Some(link);
            }
        }
    }

    fn begin(&mut self, number: usize) {
        let Transfer { path, id, ref download, .. } = self.transfers[number];
        let rng = &mut self.network.rng;
        let cell_bytes = one_of(rng, &[0, 0, 3, 200]);
        let length = rng.random_range(0..=download.len()) * one_of(rng, &[0, 1]);
        let length = if cell_bytes == 0 { length } else { length * cell_bytes / 498 };
        let (is_slow, rate, fate) =
            (rng.random_bool(0.4), one_of(rng, &[0, 20, 3000]), rng.random_range(0..12));
        let upload = self.network.random_bytes(length);
        let client = self.network.client(path);
        // The port tells the service which transfer this is.
        client.begin_at(id, number as u16);
        let stream = client.stream(id);
        (stream.upload, stream.cell_bytes) = (upload, cell_bytes);
        (stream.is_slow, stream.rate) = (is_slow, rate);
        if is_slow {
            self.plan(Action::ClientReads(number), 300_000);
        }
        match fate {
            0 => _ = self.plan(Action::ClientResets(number), 500_000),
            1 => _ = self.plan(Action::ServiceResets(number), 500_000),
            _ => {}
        }
    }

    /// One call of the service, which plans the next unless it has to wait.
    fn serve(&mut self, number: usize, action: Action) {
        let (network, transfer) = (&mut self.network, &mut self.transfers[number]);
        let (Some(key), false) = (transfer.key, transfer.is_over) else { return };
        let (length, now) = (network.rng.random_range(1..=transfer.pace.0), network.now);
        let rest = &transfer.download[transfer.written..];
        let (result, next) = match action {
            Action::Read(_) if length % 2 == 0 => {
                transfer.read.extend(network.engine.take_unread(key, now).unwrap_or_default());
                (Ok(()), vec![action])
            }
            Action::Read(_) => {
                let mut room = vec![0; length];
                let read = network.engine.read(key, &mut room, now);
                (read.map(|length| transfer.read.extend(&room[..length])), vec![action])
            }
            Action::Write(_) if rest.is_empty() => (Ok(()), Vec::new()),
            Action::Write(_) => {
                let bytes = &rest[..length.min(rest.len())];
                let written = match length % 2 {
                    0 => network.engine.write_shared(key, &bytes.to_vec().into(), now),
                    _ => network.engine.write(key, bytes, now),
                };
                (written.map(|length| transfer.written += length), vec![action])
            }
            _ => {
                (network.engine.accept(key, now), vec![Action::Read(number), Action::Write(number)])
            }
        };
        let is_complete = transfer.written == transfer.download.len()
            && transfer.read.len()
                == network.client(transfer.path).stream(transfer.id).upload.len();
        match result {
            Err(StreamError::Blocked) => return,
            Ok(()) if !is_complete => {
                let within_us = transfer.pace.1;
                return next.into_iter().for_each(|action| _ = self.plan(action, within_us));
            }
            Ok(()) | Err(StreamError::Closed(CloseCause::LinkLost)) => {}
            Err(error) => assert!(error == StreamError::Ended(CONNRESET) && transfer.is_reset),
        }
        network.engine.end(key, reason::DONE, now);
        transfer.is_over = true;
    }

    /// What has arrived is right, and complete unless it was given up; returns its length.
    fn compare(&mut self) -> usize {
        let mut bytes = 0;
        for (number, transfer) in self.transfers.iter().enumerate() {
            let is_lost = self.lost == Some(self.network.paths[transfer.path].link);
            let far = self.network.client(transfer.path).stream(transfer.id);
            assert!(transfer.download.starts_with(&far.received), "download {number}");
            assert!(far.upload.starts_with(&transfer.read), "upload {number}");
            let lengths = (far.received.len(), transfer.read.len());
            assert!(transfer.is_over || transfer.key.is_none() && is_lost, "{number} has stalled");
            if !is_lost && !transfer.is_reset {
                assert_eq!(lengths, (transfer.download.len(), far.upload.len()), "{number}");
                assert_eq!(far.end, Some(reason::DONE), "{number}");
            }
            bytes += lengths.0 + lengths.1;
        }
        bytes
    }
}
