//! All relays of one circuit: later hops are layers in this process, without a link between them.
//! The last one is a directory cache, an HSDir, an introduction point or a rendezvous point.

use std::collections::HashMap;
use std::slice;

use anyhow::{Context as _, Result, bail};
use rustbalance_circuit::cell::Cell;
use rustbalance_circuit::message::{Message, command, reason};
use rustbalance_fake_relay::{BEGIN_DIR, STREAM_DATA_BYTES_MAX, add_all};

use crate::directory::Directory;
use crate::handshake::{self, Layer};

const DROP: u8 = 10;

/// The window of a stream without congestion control, and what a SENDME adds to it.
const STREAM_WINDOW_CELLS: usize = 500;
const STREAM_SENDME_CELLS: usize = 50;

/// A circuit of a link.
pub(crate) enum Circuit {
    /// It ends at a relay.
    Relays(Box<Relays>),
    /// It ends at the user of this number.
    User(usize),
}

/// The hops of a circuit. They send no SENDME: no request is as long as a window.
pub(crate) struct Relays {
    id: u32,
    pub layers: Vec<Layer>,
    streams: HashMap<u16, DirectoryStream>,
}

/// What the service has made of a circuit's last hop.
pub(crate) enum Role {
    IntroductionPoint { auth_key: [u8; 32] },
    RendezvousPoint { cookie: [u8; 20], handshake: Vec<u8> },
}

#[derive(Default)]
struct DirectoryStream {
    request: Vec<u8>,
    answer: Vec<u8>,
    sent_cells: usize,
    acknowledged_cells: usize,
}

impl Relays {
    pub(crate) fn new(id: u32, first: Layer) -> Relays {
        Relays { id, layers: vec![first], streams: HashMap::new() }
    }

    /// Handle a relay cell, and append the answers to `out`.
    pub(crate) fn receive(
        &mut self,
        mut cell: Cell,
        directory: &mut Directory,
        out: &mut Vec<u8>,
    ) -> Result<Option<Role>> {
        let is_for = |layer: &mut Layer| layer.remove(slice::from_mut(&mut cell));
        let hop = self.layers.iter_mut().position(is_for).context("no relay recognizes a cell")?;
        let Message { command, stream, data } =
            self.layers[hop].message(&cell).context("a message is longer than its cell")?;
        match command {
            command::EXTEND2 => {
                let (reply, layer) = handshake::answer(
                    after_specifiers(data).unwrap_or_default(),
                    &directory.onion_keys,
                )?;
                self.send(command::EXTENDED2, 0, &reply, out);
                self.layers.push(layer);
            }
            command::ESTABLISH_INTRO => {
                let auth_key = data.get(3..35).unwrap_or_default().try_into()?;
                self.send(command::INTRO_ESTABLISHED, 0, &[0], out);
                return Ok(Some(Role::IntroductionPoint { auth_key }));
            }
            command::RENDEZVOUS1 => {
                let (&cookie, handshake) = data.split_first_chunk().context("no cookie")?;
                return Ok(Some(Role::RendezvousPoint { cookie, handshake: handshake.to_vec() }));
            }
            BEGIN_DIR => {
                self.streams.insert(stream, DirectoryStream::default());
                self.send(command::CONNECTED, stream, &[], out);
            }
            command::DATA | command::SENDME => {
                let Some(mut state) = self.streams.remove(&stream) else { return Ok(None) };
                if command == command::SENDME {
                    state.acknowledged_cells += STREAM_SENDME_CELLS;
                } else {
                    state.request.extend(data);
                    state.answer = directory.answer(&state.request).unwrap_or_default();
                }
                self.send_answer(stream, state, out);
            }
            command::END => drop(self.streams.remove(&stream)),
            DROP => {}
            other => bail!("a relay has got a message with the command {other}"),
        }
        Ok(None)
    }

    /// Append a message of the last hop to `out`.
    pub(crate) fn send(&mut self, command: u8, stream: u16, data: &[u8], out: &mut Vec<u8>) {
        let (last, others) = self.layers.split_last_mut().expect("a circuit has a hop");
        let mut cell = last.originate(self.id, Message { command, stream, data });
        add_all(others, slice::from_mut(&mut cell));
        out.extend_from_slice(&cell);
    }

    /// Send what the stream's window allows, and keep the stream unless that was all.
    fn send_answer(&mut self, stream: u16, mut state: DirectoryStream, out: &mut Vec<u8>) {
        let cells = state.answer.chunks(STREAM_DATA_BYTES_MAX);
        let (count, allowed) = (cells.len(), state.acknowledged_cells + STREAM_WINDOW_CELLS);
        for data in cells.take(allowed).skip(state.sent_cells) {
            self.send(command::DATA, stream, data, out);
            state.sent_cells += 1;
        }
        if count > 0 && state.sent_cells == count {
            self.send(command::END, stream, &[reason::DONE], out);
        } else {
            self.streams.insert(stream, state);
        }
    }
}

/// The handshake of an EXTEND2.
fn after_specifiers(data: &[u8]) -> Option<&[u8]> {
    let (count, rest) = data.split_first()?;
    (0..*count).try_fold(rest, |rest, _| rest.get(2 + usize::from(*rest.get(1)?)..))
}
