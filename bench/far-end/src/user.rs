//! The clients: the handshake with the service (rend-spec, "Introduction protocol"), and downloads
//! with congestion control. Each cell's digest and each byte is checked.

use std::collections::HashMap;
use std::slice;

use anyhow::{Context as _, Result, bail, ensure};
use rustbalance_circuit::cell::{self, Cell};
use rustbalance_circuit::crypto::{Backend, RelayLayer, Run, Tag, VirtualHop, open, seal};
use rustbalance_circuit::message::{Message, command};
use tor_proto::client::circuit::handshake::KeyGenerator as _;
use tor_proto::client::circuit::handshake::hs_ntor::HsNtorClientState;

use crate::backend::Content;
use crate::directory::{Point, Relay};
use crate::handshake::{SENDME_CELLS, mirrored};

/// What a new user fetches.
const PAGE_BYTES: u64 = 1000;

/// All clients.
pub struct Users {
    content: Content,
    /// Those that wait for RENDEZVOUS1, by their cookies.
    introduced: HashMap<[u8; 20], HsNtorClientState>,
    joined: Vec<User>,
    /// Downloads that have not ended.
    downloads: usize,
    /// Payload that has arrived and is right.
    pub checked_bytes: u64,
    /// Cells for the service, each with its link.
    pub outgoing: Vec<(usize, Cell)>,
    /// Room for a batch.
    cells: Vec<Cell>,
    tags: Vec<Tag>,
}

struct User {
    link: usize,
    circuit: u32,
    layers: Vec<RelayLayer>,
    /// `None` while a batch has it.
    hop: Option<Box<VirtualHop>>,
    /// DATA cells since the last SENDME.
    unacknowledged_cells: u8,
    /// The last stream.
    stream: u16,
    /// The part of the content that has not come yet.
    download: Option<std::ops::Range<u64>>,
}

impl Users {
    pub fn new(content: Content) -> Users {
        let (introduced, joined, outgoing, cells, tags) = Default::default();
        Users { content, introduced, joined, downloads: 0, checked_bytes: 0, outgoing, cells, tags }
    }

    pub fn count(&self) -> usize {
        self.joined.len()
    }

    pub fn count_of_one_hop(&self) -> usize {
        self.joined.iter().filter(|user| user.layers.len() == 1).count()
    }

    /// How many wait for the service: for RENDEZVOUS1, and for bytes.
    pub fn waiting(&self) -> (usize, usize) {
        (self.introduced.len(), self.downloads)
    }

    /// The body of a new user's INTRODUCE2, which asks for congestion control.
    pub fn introduce(&mut self, point: &Point, relay: &Relay, key: &[u8; 32]) -> Result<Vec<u8>> {
        let header = [&[0; 20][..], &[2, 0, 32], &point.auth_key, &[0]].concat();
        let cookie: [u8; 20] = rand::random();
        let (ip, port) = (relay.address.ip().octets(), relay.address.port().to_be_bytes());
        let (rsa, ed25519) = (&relay.identity.rsa_id, &relay.identity.ed25519_id);
        let specifiers = [&[3, 0, 6][..], &ip, &port, &[2, 20], rsa, &[3, 32], ed25519].concat();
        let (extensions, key_header) = ([1, 1, 0], [1, 0, 32]);
        let plaintext = [&cookie[..], &extensions, &key_header, key, &specifiers].concat();
        let state = HsNtorClientState::new(&mut rand::rng(), point.service.clone());
        let encrypted = state.client_send_intro(&header, &plaintext)?;
        self.introduced.insert(cookie, state);
        Ok([header, encrypted].concat())
    }

    /// RENDEZVOUS1 has come: the user takes the circuit and fetches a page. Returns its number.
    pub fn join(
        &mut self,
        (cookie, handshake): ([u8; 20], &[u8]),
        (link, circuit): (usize, u32),
        layers: Vec<RelayLayer>,
    ) -> Result<usize> {
        let state = self.introduced.remove(&cookie).context("no user has this cookie")?;
        let keys = state.client_receive_rend(handshake)?.expand(128)?;
        let hop = Some(Box::new(VirtualHop::new(Backend::detect(), &mirrored(&keys, 32))));
        let (unacknowledged_cells, stream, download) = (0, 0, None);
        let number = self.joined.len();
        self.joined.push(User {
            link,
            circuit,
            layers,
            hop,
            unacknowledged_cells,
            stream,
            download,
        });
        self.fetch(number, PAGE_BYTES)?;
        Ok(number)
    }

    /// Begin a download, at a random place of the content.
    pub fn fetch(&mut self, number: usize, bytes: u64) -> Result<()> {
        let user = self.joined.get_mut(number).with_context(|| format!("no user {number}"))?;
        let offset = u64::from(rand::random::<u32>());
        user.download = Some(offset..offset.checked_add(bytes).context("too many bytes")?);
        user.stream = user.stream % u16::MAX + 1;
        let request = [offset.to_be_bytes(), bytes.to_be_bytes()].concat();
        self.outgoing.push(user.seal(command::BEGIN, user.stream, b":80\0"));
        self.outgoing.push(user.seal(command::DATA, user.stream, &request));
        self.downloads += 1;
        Ok(())
    }

    /// Close the circuits of all but the first `keep`; returns their links and IDs.
    pub fn leave(&mut self, keep: usize) -> Vec<(usize, u32)> {
        let leaving = self.joined.drain(keep.min(self.joined.len())..);
        let circuits: Vec<_> = leaving.map(|user| (user.link, user.circuit)).collect();
        let destroy = |&(link, id): &(usize, u32)| (link, cell::empty(id, cell::command::DESTROY));
        self.outgoing.extend(circuits.iter().map(destroy));
        circuits
    }

    /// Handle cells of many users in one batch. `order` has a user and an index into `arrived`.
    pub fn receive(&mut self, arrived: &[Cell], order: &mut [(usize, usize)]) -> Result<()> {
        order.sort_unstable();
        self.cells.clear();
        self.cells.extend(order.iter().map(|(_, at)| arrived[*at]));
        self.tags.resize(self.cells.len(), Tag::default());
        let (mut runs, mut start) = (Vec::new(), 0);
        for same in order.chunk_by(|one, next| one.0 == next.0) {
            let (user, cells) = (&mut self.joined[same[0].0], start..start + same.len());
            for layer in &mut user.layers {
                let is_own = layer.decrypt(&mut self.cells[cells.clone()]).is_some();
                ensure!(!is_own, "a relay has got a message after RENDEZVOUS1");
            }
            start = cells.end;
            runs.push(Run { hop: user.hop.take().expect("it is back"), cells, recognized: 0 });
        }
        open(&mut runs, &mut self.cells, &mut self.tags);
        for Run { hop, cells, recognized } in runs {
            let number = order[cells.start].0;
            ensure!(recognized == cells.len(), "user {number}: a cell has a wrong digest");
            self.joined[number].hop = Some(hop);
            for at in cells {
                self.handle(number, at).with_context(|| format!("user {number}"))?;
            }
        }
        Ok(())
    }

    /// Handle the decrypted cell at this place of the batch.
    fn handle(&mut self, number: usize, at: usize) -> Result<()> {
        let user = &mut self.joined[number];
        let message = Message::of_tor1(&self.cells[at]).context("a message is too long")?;
        if (message.command, message.stream) == (command::SENDME, 0) {
            return Ok(());
        }
        let download = user.download.as_mut().filter(|_| message.stream == user.stream);
        let left = download.context("a message is for no stream")?;
        match message.command {
            command::CONNECTED => {}
            command::DATA => {
                let length = (message.data.len() as u64).min(left.end - left.start);
                ensure!(message.data == self.content.at(left.start, length), "a byte is wrong");
                left.start += length;
                self.checked_bytes += length;
                user.unacknowledged_cells = (user.unacknowledged_cells + 1) % SENDME_CELLS;
                if user.unacknowledged_cells == 0 {
                    let data = [&[1, 0, 20][..], &self.tags[at]].concat();
                    self.outgoing.push(user.seal(command::SENDME, 0, &data));
                }
            }
            command::END => {
                let (missing, reason) = (left.end - left.start, message.data);
                ensure!(missing == 0, "END {reason:?} comes {missing} bytes early");
                user.download = None;
                self.downloads -= 1;
            }
            other => bail!("a message has the command {other}"),
        }
        Ok(())
    }
}

impl User {
    /// A message as it reaches the service, with its link.
    fn seal(&mut self, command: u8, stream: u16, data: &[u8]) -> (usize, Cell) {
        let mut cell =
            Message { command, stream, data }.cell(self.circuit, false, &mut rand::rng());
        let cells = slice::from_mut(&mut cell);
        let hop = self.hop.take().expect("no batch has it");
        let mut run = Run { hop, cells: 0..1, recognized: 0 };
        seal(slice::from_mut(&mut run), cells, &mut [Tag::default()]);
        self.hop = Some(run.hop);
        self.layers.iter_mut().for_each(|layer| layer.encrypt(cells));
        (self.link, cell)
    }
}
