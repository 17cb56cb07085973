//! The relay's side of a link: TCP, TLS and the link's handshake (tor-spec, "Negotiating and
//! initializing channels"). After VERSIONS a client sends only cells of fixed length.

use std::collections::HashMap;
use std::io::{self, BufRead as _, ErrorKind, Read as _, Write as _};
use std::sync::Arc;
use std::time::SystemTime;

use anyhow::Result;
use mio::net::TcpStream;
use rustbalance_circuit::cell::{self, BODY_AT, CELL_BYTES, command};
use rustls::ServerConnection;

use crate::certificates::Tls;
use crate::directory::Relay;
use crate::relay::Circuit;

const CERTS: u8 = 129;
const AUTH_CHALLENGE: u8 = 130;

/// A connection from the service to one relay.
pub(crate) struct Link {
    socket: TcpStream,
    tls: ServerConnection,
    /// The answer to VERSIONS, until that has come.
    greeting: Option<Vec<u8>>,
    /// The start of a cell.
    partial: Vec<u8>,
    /// Cells for the next [`Link::flush`]. The service's windows bound them.
    pub outgoing: Vec<u8>,
    pub circuits: HashMap<u32, Circuit>,
    /// Whether it is among the links that will be read.
    pub is_ready: bool,
}

impl Link {
    pub(crate) fn new(socket: TcpStream, relay: &Relay, keys: &Tls) -> Result<Link> {
        socket.set_nodelay(true)?;
        let mut tls = ServerConnection::new(Arc::clone(&keys.config))?;
        tls.set_buffer_limit(None);
        let mut greeting = vec![0, 0, command::VERSIONS, 0, 4, 0, 4, 0, 5];
        let challenge = [&[0; 32][..], &[0, 1, 0, 3]].concat();
        for (command, body) in [(CERTS, relay.identity.certs(keys)?), (AUTH_CHALLENGE, challenge)] {
            greeting.extend([0, 0, 0, 0, command]);
            greeting.extend((body.len() as u16).to_be_bytes());
            greeting.extend(body);
        }
        let now = (SystemTime::UNIX_EPOCH.elapsed()?.as_secs() as u32).to_be_bytes();
        let (other, own) = ([4, 4, 127, 0, 0, 1], relay.address.ip().octets());
        greeting.extend(fixed(0, command::NETINFO, &[&now[..], &other, &[1, 4, 4], &own].concat()));
        let (partial, outgoing, circuits) = Default::default();
        let greeting = Some(greeting);
        Ok(Link { socket, tls, greeting, partial, outgoing, circuits, is_ready: false })
    }

    /// Read once through `room`, and append whole cells to `cells`; `false` if nothing has come.
    /// After an error the link is closed, and what was appended is garbage.
    pub(crate) fn receive(&mut self, room: &mut [u8], cells: &mut Vec<u8>) -> io::Result<bool> {
        let mut records = match self.socket.read(room) {
            Err(error) if error.kind() == ErrorKind::WouldBlock => return Ok(false),
            read => &room[..read?],
        };
        let start = cells.len();
        cells.append(&mut self.partial);
        loop {
            if self.tls.read_tls(&mut records)? == 0 {
                return Err(ErrorKind::UnexpectedEof.into());
            }
            self.tls.process_new_packets().map_err(io::Error::other)?;
            let mut reader = self.tls.reader();
            while let Ok(plaintext @ [_, ..]) = reader.fill_buf() {
                cells.extend_from_slice(plaintext);
                let length = plaintext.len();
                reader.consume(length);
            }
            if records.is_empty() {
                break;
            }
        }
        if let [0, 0, command::VERSIONS, 0, length, ref rest @ ..] = cells[start..]
            && rest.len() >= length.into()
            && let Some(greeting) = self.greeting.take()
        {
            self.outgoing.extend(greeting);
            cells.drain(start..start + 5 + usize::from(length));
        }
        let whole = cells.len() - (cells.len() - start) % CELL_BYTES;
        self.partial.extend(cells.drain(whole..));
        Ok(true)
    }

    /// Whether the socket has taken all cells of the last [`Link::flush`].
    pub(crate) fn is_flushed(&self) -> bool {
        !self.tls.wants_write()
    }

    /// Send as much as the socket takes.
    pub(crate) fn flush(&mut self) -> io::Result<()> {
        self.tls.writer().write_all(&self.outgoing)?;
        self.outgoing.clear();
        while self.tls.wants_write() {
            match self.tls.write_tls(&mut self.socket) {
                Err(error) if error.kind() == ErrorKind::WouldBlock => break,
                written => written?,
            };
        }
        Ok(())
    }
}

/// A cell whose body begins with `body`.
pub(crate) fn fixed(circuit: u32, command: u8, body: &[u8]) -> cell::Cell {
    let mut cell = cell::empty(circuit, command);
    cell[BODY_AT..][..body.len()].copy_from_slice(body);
    cell
}
