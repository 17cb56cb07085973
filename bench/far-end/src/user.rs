//! The clients: the handshake with the service (rend-spec, "Introduction protocol"), and transfers
//! with congestion control. Each cell's digest and each byte is checked.

mod upload;

use std::collections::{BTreeSet, HashMap, HashSet, VecDeque};
use std::num::NonZeroU32;
use std::ops::Range;
use std::slice;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, bail, ensure};
use rustbalance_circuit::cell::{self, Cell};
use rustbalance_circuit::crypto::{CipherBackend, Run, Tag, VirtualHop, open, seal};
use rustbalance_circuit::message::{DATA_BYTES_MAX, Message, command};
use rustbalance_fake_relay::{SENDME_CELLS, add_all};
use serde::Deserialize;
use tor_proto::client::circuit::handshake::KeyGenerator as _;
use tor_proto::client::circuit::handshake::hs_ntor::HsNtorClientState;

use self::upload::{Burst, Window};
use crate::backend::Content;
use crate::directory::{Point, Relay};
use crate::flood::COOKIE_PREFIX;
use crate::handshake::{Layer, mirrored};

/// What a new user fetches.
const PAGE_BYTES: u64 = 1000;
/// The backend's answer to a right upload.
const RECEIPT_BYTES: u64 = 16;
/// Version 1, and the length of the tag.
const SENDME_HEADER: [u8; 3] = [1, 0, 20];

/// All clients.
pub(crate) struct Users {
    content: Content,
    /// The users that wait for RENDEZVOUS1 and the instants when they began, by their cookies.
    introduced: HashMap<[u8; 20], (HsNtorClientState, Instant)>,
    /// The cookies of the users that no longer wait.
    given_up: HashSet<[u8; 20]>,
    joined: Vec<User>,
    /// Transfers that have not ended.
    transfers: usize,
    /// SENDMEs on slow paths: the time of arrival, the user and the tag.
    delayed: BTreeSet<(Instant, usize, Tag)>,
    /// Payload of this command that has arrived and is right.
    pub checked_bytes: u64,
    /// All payload that has arrived and is right, also that of transfers which have not ended.
    pub received_bytes: u64,
    /// The duration of each transfer of this command; a new user's includes its rendezvous.
    pub durations: Vec<Duration>,
    /// The last time that a user got a cell, or that a slow path delivered one.
    pub active_at: Instant,
    /// Cells for the service, each with its link.
    pub outgoing: Vec<(usize, Cell)>,
    /// Room for a batch.
    cells: Vec<Cell>,
    tags: Vec<Tag>,
}

/// A new user's INTRODUCE2, which asks for congestion control.
pub(crate) struct Introduction {
    /// The key of its introduction point.
    pub auth_key: [u8; 32],
    pub body: Vec<u8>,
    cookie: [u8; 20],
    state: HsNtorClientState,
}

/// The use of one stream, with its bytes.
#[derive(Clone, Copy)]
pub(crate) enum Request {
    Download(u64),
    SlowDownload(u64, SlowPath),
    Upload(u64),
}

/// A path with a bottleneck and a delay. The service sees both in the times of the SENDMEs.
#[derive(Clone, Copy, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct SlowPath {
    round_trip_ms: u16,
    bytes_per_second: NonZeroU32,
}

struct User {
    link: usize,
    circuit: u32,
    layers: Vec<Layer>,
    /// `None` while a batch has it.
    hop: Option<Box<VirtualHop>>,
    /// The service's DATA cells since the last SENDME.
    unacknowledged_cells: u8,
    window: Window,
    /// The last stream.
    stream: u16,
    transfer: Option<Transfer>,
}

/// An open stream.
struct Transfer {
    request: Request,
    began: Instant,
    /// The part of the content that is to be uploaded, until it is sealed.
    unsealed: Range<u64>,
    sealed: VecDeque<Burst>,
    /// The part of the content that has not come yet.
    missing: Range<u64>,
    /// Before CONNECTED, and from XOFF to XON.
    is_stopped: bool,
    /// When a slow path's bottleneck has passed all cells so far.
    drained_at: Instant,
}

impl Introduction {
    /// Names `relay` as the rendezvous point. `solution` is the extension of proof of work.
    pub(crate) fn new(
        point: &Point,
        relay: &Relay,
        solution: Option<&[u8]>,
    ) -> Result<Introduction> {
        let header = introduction_header(point);
        let cookie: [u8; 20] = rand::random();
        let plaintext = introduction_plaintext(&cookie, relay, solution);
        let state = HsNtorClientState::new(&mut rand::rng(), point.service.clone());
        let encrypted = state.client_send_intro(&header, &plaintext)?;
        let body = [header, encrypted].concat();
        Ok(Introduction { auth_key: point.auth_key, body, cookie, state })
    }
}

/// Returns the part of an INTRODUCE2 that is not encrypted.
pub(crate) fn introduction_header(point: &Point) -> Vec<u8> {
    [&[0; 20][..], &[2, 0, 32], &point.auth_key, &[0]].concat()
}

/// Returns the part that is encrypted, which asks for congestion control.
pub(crate) fn introduction_plaintext(
    cookie: &[u8; 20],
    relay: &Relay,
    solution: Option<&[u8]>,
) -> Vec<u8> {
    let (ip, port) = (relay.address.ip().octets(), relay.address.port().to_be_bytes());
    let (rsa, ed25519) = (&relay.identity.rsa_id, &relay.identity.ed25519_id);
    let specifiers = [&[3, 0, 6][..], &ip, &port, &[2, 20], rsa, &[3, 32], ed25519].concat();
    let extensions =
        [&[1 + u8::from(solution.is_some()), 1, 0], solution.unwrap_or_default()].concat();
    [&cookie[..], &extensions, &[1, 0, 32], &relay.onion_key, &specifiers].concat()
}

impl Users {
    pub(crate) fn new(content: Content) -> Users {
        Users {
            content,
            introduced: HashMap::new(),
            given_up: HashSet::new(),
            joined: Vec::new(),
            transfers: 0,
            delayed: BTreeSet::new(),
            checked_bytes: 0,
            received_bytes: 0,
            durations: Vec::new(),
            active_at: Instant::now(),
            outgoing: Vec::new(),
            cells: Vec::new(),
            tags: Vec::new(),
        }
    }

    pub(crate) fn count(&self) -> usize {
        self.joined.len()
    }

    /// Returns the relay hops of each user's circuit.
    pub(crate) fn paths(&self) -> impl Iterator<Item = &[Layer]> {
        self.joined.iter().map(|user| &user.layers[..])
    }

    /// How many wait for the service: for RENDEZVOUS1, and for bytes.
    pub(crate) fn waiting(&self) -> (usize, usize) {
        (self.introduced.len(), self.transfers)
    }

    pub(crate) fn is_idle(&self) -> bool {
        self.waiting() == (0, 0) && self.delayed.is_empty()
    }

    pub(crate) fn await_rendezvous(&mut self, introduction: Introduction, began: Instant) {
        self.introduced.insert(introduction.cookie, (introduction.state, began));
    }

    /// Ends every wait for RENDEZVOUS1, and returns their number.
    pub(crate) fn give_up(&mut self) -> usize {
        let count = self.introduced.len();
        self.given_up.extend(self.introduced.drain().map(|(cookie, _)| cookie));
        count
    }

    pub(crate) fn has_given_up(&self, cookie: &[u8; 20]) -> bool {
        cookie.starts_with(COOKIE_PREFIX) || self.given_up.contains(cookie)
    }

    /// RENDEZVOUS1 has come: the user takes the circuit and fetches a page. Returns its number.
    pub(crate) fn join(
        &mut self,
        (cookie, handshake): ([u8; 20], &[u8]),
        (link, circuit): (usize, u32),
        layers: Vec<Layer>,
    ) -> Result<usize> {
        let (state, began) = self.introduced.remove(&cookie).context("no user has this cookie")?;
        let keys = state.client_receive_rend(handshake)?.expand(128)?;
        let hop = Some(Box::new(VirtualHop::new(CipherBackend::detect(), &mirrored(&keys, 32))));
        let number = self.joined.len();
        self.joined.push(User {
            link,
            circuit,
            layers,
            hop,
            unacknowledged_cells: 0,
            window: Window::default(),
            stream: 0,
            transfer: None,
        });
        self.begin(number, Request::Download(PAGE_BYTES), began)?;
        Ok(number)
    }

    /// Begins a transfer, at a random place of the content.
    pub(crate) fn begin(&mut self, number: usize, request: Request, began: Instant) -> Result<()> {
        let user = self.joined.get_mut(number).with_context(|| format!("no user {number}"))?;
        let (up, down) = match request {
            Request::Download(bytes) | Request::SlowDownload(bytes, _) => (0, bytes),
            Request::Upload(bytes) => (bytes, RECEIPT_BYTES),
        };
        let offset = u64::from(rand::random::<u32>());
        let end = offset.checked_add(up).and_then(|middle| middle.checked_add(down));
        let end = end.context("too many bytes")?;
        user.transfer = Some(Transfer {
            request,
            began,
            unsealed: offset..offset + up,
            sealed: VecDeque::new(),
            missing: offset + up..end,
            is_stopped: true,
            drained_at: began,
        });
        user.stream = user.stream % u16::MAX + 1;
        let header = [offset, up, down].map(u64::to_be_bytes);
        self.outgoing.push(user.seal(command::BEGIN, user.stream, b":80\0"));
        self.outgoing.push(user.seal(command::DATA, user.stream, header.as_flattened()));
        self.transfers += 1;
        Ok(())
    }

    /// Seals the delayed SENDMEs that are due. Returns when to call again.
    pub(crate) fn send_delayed(&mut self) -> Option<Instant> {
        let now = Instant::now();
        let again = self.delayed.first().map(|(due, ..)| *due);
        while let Some(&(due, number, tag)) = self.delayed.first()
            && due <= now
        {
            self.delayed.pop_first();
            self.outgoing.push(self.joined[number].sendme(&tag));
            self.active_at = now;
        }
        again
    }

    /// Close the circuits of all but the first `keep`; returns their links and IDs.
    pub(crate) fn leave(&mut self, keep: usize) -> Vec<(usize, u32)> {
        let leaving = self.joined.drain(keep.min(self.joined.len())..);
        let leaving =
            leaving.inspect(|user| self.transfers -= usize::from(user.transfer.is_some()));
        let circuits: Vec<_> = leaving.map(|user| (user.link, user.circuit)).collect();
        let destroy = |&(link, id): &(usize, u32)| (link, cell::empty(id, cell::command::DESTROY));
        self.outgoing.extend(circuits.iter().map(destroy));
        circuits
    }

    /// Handle cells of many users in one batch. `order` has a user and an index into `arrived`.
    pub(crate) fn receive(&mut self, arrived: &[Cell], order: &mut [(usize, usize)]) -> Result<()> {
        if order.is_empty() {
            return Ok(());
        }
        self.active_at = Instant::now();
        order.sort_unstable();
        self.cells.clear();
        self.cells.extend(order.iter().map(|(_, at)| arrived[*at]));
        self.tags.resize(self.cells.len(), Tag::default());
        let (mut runs, mut start) = (Vec::new(), 0);
        for same in order.chunk_by(|one, next| one.0 == next.0) {
            let (user, cells) = (&mut self.joined[same[0].0], start..start + same.len());
            for layer in &mut user.layers {
                let is_own = layer.remove(&mut self.cells[cells.clone()]);
                ensure!(!is_own, "a relay has got a message after RENDEZVOUS1");
            }
            start = cells.end;
            runs.push(user.lend_hop(cells));
        }
        open(&mut runs, &mut self.cells, &mut self.tags);
        for Run { hop, cells, recognized } in runs {
            let number = order[cells.start].0;
            ensure!(recognized == cells.len(), "user {number}: a cell has a wrong digest");
            self.joined[number].hop = Some(hop);
            for at in cells {
                self.handle(number, at).with_context(|| format!("user {number}"))?;
            }
            self.send_bursts(number);
        }
        Ok(())
    }

    /// Handle the decrypted cell at this place of the batch.
    fn handle(&mut self, number: usize, at: usize) -> Result<()> {
        let user = &mut self.joined[number];
        let message = Message::of_tor1(&self.cells[at]).context("a message is too long")?;
        if (message.command, message.stream) == (command::SENDME, 0) {
            return user.window.acknowledge(message.data);
        }
        let transfer = user.transfer.as_mut().filter(|_| message.stream == user.stream);
        let transfer = transfer.context("a message is for no stream")?;
        let missing = transfer.missing.end - transfer.missing.start;
        match message.command {
            command::CONNECTED | command::XON => transfer.is_stopped = false,
            command::XOFF => transfer.is_stopped = true,
            command::DATA => {
                let length = (message.data.len() as u64).min(missing);
                let expected = self.content.at(transfer.missing.start, length);
                ensure!(message.data == expected, "a byte is wrong");
                transfer.missing.start += length;
                self.received_bytes += length;
                let due = transfer.delay_cell(self.active_at);
                user.unacknowledged_cells = (user.unacknowledged_cells + 1) % SENDME_CELLS;
                match (user.unacknowledged_cells, due) {
                    (0, Some(due)) => drop(self.delayed.insert((due, number, self.tags[at]))),
                    (0, None) => self.outgoing.push(user.sendme(&self.tags[at])),
                    _ => {}
                }
            }
            command::END => {
                self.checked_bytes += match transfer.request {
                    Request::Download(bytes) | Request::SlowDownload(bytes, _) => {
                        ensure!(missing == 0, "END {:?} comes {missing} bytes early", message.data);
                        bytes
                    }
                    Request::Upload(bytes) => {
                        ensure!(missing == 0, "an uploaded byte is wrong or missing");
                        bytes
                    }
                };
                self.durations.push(self.active_at.saturating_duration_since(transfer.began));
                user.transfer = None;
                self.transfers -= 1;
            }
            other => bail!("a message has the command {other}"),
        }
        Ok(())
    }
}

impl Transfer {
    /// Queues a cell at a slow path's bottleneck, and returns when its SENDME would be back.
    fn delay_cell(&mut self, now: Instant) -> Option<Instant> {
        let Request::SlowDownload(_, path) = self.request else { return None };
        let passage = Duration::from_secs(DATA_BYTES_MAX as u64) / path.bytes_per_second.get();
        self.drained_at = self.drained_at.max(now) + passage;
        Some(self.drained_at + Duration::from_millis(path.round_trip_ms.into()))
    }
}

impl User {
    fn sendme(&mut self, tag: &Tag) -> (usize, Cell) {
        self.seal(command::SENDME, 0, &[&SENDME_HEADER[..], tag].concat())
    }

    /// A message as it reaches the service, with its link.
    fn seal(&mut self, command: u8, stream: u16, data: &[u8]) -> (usize, Cell) {
        let mut cell =
            Message { command, stream, data }.cell(self.circuit, false, &mut rand::rng());
        let cells = slice::from_mut(&mut cell);
        let mut run = self.lend_hop(0..1);
        let mut tag = Tag::default();
        seal(slice::from_mut(&mut run), cells, slice::from_mut(&mut tag));
        self.hop = Some(run.hop);
        if command == command::DATA {
            self.window.note_sent(1, tag);
        }
        add_all(&mut self.layers, cells);
        (self.link, cell)
    }

    /// Lends the virtual hop to a batch, for these cells of it.
    fn lend_hop(&mut self, cells: Range<usize>) -> Run {
        Run { hop: self.hop.take().expect("a user has one run in a batch"), cells, recognized: 0 }
    }
}
