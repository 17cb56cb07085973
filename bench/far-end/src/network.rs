//! The loop of one thread over the relays' listeners and links.
//!
//! A turn reads several links. Cells for relays are handled one by one, and those for users in one
//! batch, so that the digests of several circuits share the vector registers.

mod flood;
mod load;

use std::collections::{BTreeSet, HashMap, VecDeque};
use std::io::ErrorKind;
use std::net::{Ipv4Addr, SocketAddrV4};
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};
use mio::net::TcpListener;
use mio::{Events, Interest, Poll, Token, Waker};
use rustbalance_circuit::cell::{self, BODY_AT, CELL_BYTES, COMMAND_AT, Cell, command};
use slab::Slab;

pub(crate) use self::flood::FloodPlan;
use crate::backend::Content;
use crate::certificates::{Identity, Tls};
use crate::directory::Directory;
use crate::handshake;
use crate::link::{Link, fixed};
use crate::relay::{Circuit, Relays, Role};
use crate::user::Users;

const CREATED_FAST: u8 = 6;

/// The longest wait of a turn.
const WAIT_MAX: Duration = Duration::from_secs(1);
/// Bytes of one read.
const READ_BYTES: usize = 64 * 1024;
/// With so many bytes a turn reads no further link: a batch stays in the processor's cache.
const BATCH_BYTES: usize = 192 * 1024;

/// The tokens of the listeners come first, and those of the links follow.
const WAKER: Token = Token(usize::MAX);

/// Relays and clients.
pub(crate) struct Network {
    poll: Poll,
    events: Events,
    /// One for each relay of the directory.
    listeners: Vec<TcpListener>,
    tls: Tls,
    pub directory: Directory,
    links: Slab<Link>,
    /// Links that may have bytes to read.
    ready: VecDeque<usize>,
    /// Links that may have bytes to write.
    unsent: BTreeSet<usize>,
    /// The link and circuit of each established introduction point, by its key.
    points: HashMap<[u8; 32], (usize, u32)>,
    pub users: Users,
    /// Room for a read, and for a turn's cells.
    room: Vec<u8>,
    arrived: Vec<u8>,
}

impl Network {
    /// Relays on addresses of loopback, in 250 subnets, with these consensus `parameters`.
    pub(crate) fn new(
        count: usize,
        has_cgo: bool,
        parameters: &str,
        content: Content,
    ) -> Result<Network> {
        let poll = Poll::new()?;
        let (mut listeners, mut relays) = (Vec::new(), Vec::new());
        for (index, identity) in Identity::generate(count)?.into_iter().enumerate() {
            let ip = Ipv4Addr::new(127, (1 + index % 250) as u8, (index / 250) as u8, 1);
            let mut listener = TcpListener::bind((ip, 0).into())
                .with_context(|| format!("relay {index} cannot listen"))?;
            poll.registry().register(&mut listener, Token(index), Interest::READABLE)?;
            let address = SocketAddrV4::new(ip, listener.local_addr()?.port());
            relays.push((identity, address));
            listeners.push(listener);
        }
        Ok(Network {
            poll,
            events: Events::with_capacity(256),
            listeners,
            tls: Tls::new()?,
            directory: Directory::new(relays, has_cgo, parameters)?,
            links: Slab::new(),
            ready: VecDeque::new(),
            unsent: BTreeSet::new(),
            points: HashMap::new(),
            users: Users::new(content),
            room: vec![0; READ_BYTES],
            arrived: Vec::new(),
        })
    }

    /// What ends the wait of [`Network::turn`].
    pub(crate) fn waker(&self) -> Result<Waker> {
        Ok(Waker::new(self.poll.registry(), WAKER)?)
    }

    pub(crate) fn arti_tables(&self) -> String {
        self.directory.arti_tables()
    }

    pub(crate) fn link_count(&self) -> usize {
        self.links.len()
    }

    /// All but the first `keep` users close their circuits, in the next turn.
    pub(crate) fn leave(&mut self, keep: usize) {
        for (link, circuit) in self.users.leave(keep) {
            self.links[link].circuits.remove(&circuit);
        }
    }

    /// Write, wait no longer than `until`, and handle what has come.
    pub(crate) fn turn(&mut self, until: Option<Instant>) -> Result<()> {
        let due = self.users.send_delayed();
        self.flush()?;
        self.wait(due.into_iter().chain(until).min())?;
        let (mut arrived, mut order) = (std::mem::take(&mut self.arrived), Vec::new());
        arrived.clear();
        for _ in 0..self.ready.len() {
            let Some(key) = self.ready.pop_front() else { break };
            let (Some(link), start) = (self.links.get_mut(key), arrived.len()) else { continue };
            match link.receive(&mut self.room, &mut arrived) {
                Ok(true) => self.ready.push_back(key),
                Ok(false) => link.is_ready = false,
                Err(error) => {
                    arrived.truncate(start);
                    self.close(key).context(error)?;
                }
            }
            self.unsent.insert(key);
            for (at, cell) in arrived.as_chunks().0.iter().enumerate().skip(start / CELL_BYTES) {
                order.extend(self.handle(key, cell)?.map(|user| (user, at)));
            }
            if arrived.len() >= BATCH_BYTES {
                break;
            }
        }
        self.users.receive(arrived.as_chunks().0, &mut order)?;
        self.arrived = arrived;
        Ok(())
    }

    fn flush(&mut self) -> Result<()> {
        for cells in self.users.outgoing.chunk_by(|cell, next| cell.0 == next.0) {
            let key = cells[0].0;
            let outgoing = &mut self.links[key].outgoing;
            cells.iter().for_each(|(_, cell)| outgoing.extend_from_slice(cell));
            self.unsent.insert(key);
        }
        self.users.outgoing.clear();
        while let Some(key) = self.unsent.pop_first() {
            if let Some(Err(error)) = self.links.get_mut(key).map(Link::flush) {
                self.close(key).context(error)?;
            }
        }
        Ok(())
    }

    /// Accept new links, and note those that are ready.
    fn wait(&mut self, until: Option<Instant>) -> Result<()> {
        let timeout = match until {
            _ if !self.ready.is_empty() => Duration::ZERO,
            Some(until) => until.saturating_duration_since(Instant::now()).min(WAIT_MAX),
            None => WAIT_MAX,
        };
        match self.poll.poll(&mut self.events, Some(timeout)) {
            Err(error) if error.kind() == ErrorKind::Interrupted => return Ok(()),
            polled => polled?,
        }
        for Token(token) in self.events.iter().map(mio::event::Event::token) {
            if let Some(key) = token.checked_sub(self.listeners.len()) {
                let link = self.links.get_mut(key);
                if link.is_some_and(|link| !std::mem::replace(&mut link.is_ready, true)) {
                    self.ready.push_back(key);
                }
                continue;
            }
            loop {
                let (mut socket, _) = match self.listeners[token].accept() {
                    Err(error) if error.kind() == ErrorKind::WouldBlock => break,
                    accepted => accepted.context("a relay cannot accept a link")?,
                };
                let own = Token(self.listeners.len() + self.links.vacant_key());
                let both = Interest::READABLE | Interest::WRITABLE;
                self.poll.registry().register(&mut socket, own, both)?;
                self.links.insert(Link::new(socket, &self.directory.relays[token], &self.tls)?);
            }
        }
        Ok(())
    }

    /// Handle a cell, or return the user that it is for.
    fn handle(&mut self, key: usize, cell: &Cell) -> Result<Option<usize>> {
        let (link, id, body) = (&mut self.links[key], cell::circuit_id(cell), &cell[BODY_AT..]);
        match (cell[COMMAND_AT], link.circuits.get_mut(&id)) {
            (command::RELAY, Some(Circuit::User(user))) => return Ok(Some(*user)),
            (other, Some(Circuit::User(user))) => {
                anyhow::bail!("user {user}: the service ends the circuit, with the command {other}")
            }
            (command::RELAY | command::RELAY_EARLY, Some(Circuit::Relays(relays))) => {
                match relays.receive(*cell, &mut self.directory, &mut link.outgoing)? {
                    Some(Role::IntroductionPoint { auth_key }) => {
                        self.points.insert(auth_key, (key, id));
                    }
                    Some(Role::RendezvousPoint { cookie, .. })
                        if self.users.has_given_up(&cookie) =>
                    {
                        link.circuits.remove(&id);
                        link.outgoing.extend_from_slice(&cell::empty(id, command::DESTROY));
                    }
                    Some(Role::RendezvousPoint { cookie, handshake }) => {
                        let layers = std::mem::take(&mut relays.layers);
                        let user = self.users.join((cookie, &handshake), (key, id), layers)?;
                        link.circuits.insert(id, Circuit::User(user));
                    }
                    None => {}
                }
            }
            (create @ (command::CREATE_FAST | command::CREATE2), _) => {
                let (created, (reply, layer)) = match create {
                    command::CREATE2 => {
                        (command::CREATED2, handshake::answer(body, &self.directory.onion_keys)?)
                    }
                    _ => (CREATED_FAST, handshake::answer_fast(&body[..20])),
                };
                link.outgoing.extend_from_slice(&fixed(id, created, &reply));
                link.circuits.insert(id, Circuit::Relays(Box::new(Relays::new(id, layer))));
            }
            (command::DESTROY, _) => {
                link.circuits.remove(&id);
                self.points.retain(|_, place| *place != (key, id));
            }
            // NETINFO, padding, and cells for users that have left.
            _ => {}
        }
        Ok(None)
    }

    /// Forget a link that has ended; an error if it had a user.
    fn close(&mut self, key: usize) -> Result<()> {
        let link = self.links.remove(key);
        self.points.retain(|_, place| place.0 != key);
        let has_user = link.circuits.values().any(|one| matches!(one, Circuit::User(_)));
        ensure!(!has_user, "a link with users has closed");
        Ok(())
    }
}
