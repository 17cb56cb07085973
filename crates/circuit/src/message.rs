//! Parses and builds the relay message in the body of a cell (tor-spec, "Relay cells").
//!
//! The format depends on the hop's encryption: tor1, Tor's original one, or Counter Galois Onion
//! (CGO, proposal 359). The virtual hop, between service and client, has the format of tor1.
//!
//! ```text
//!   tor1, and the virtual hop:  command | recognized: 2 | stream: 2 | digest: 4 | length: 2 | data
//!   CGO, without a stream:      tag: 16 | command | length: 2 | data
//! ```
//!
//! The numbers are sizes in bytes. Four zero bytes follow the data, and random bytes fill the cell.

use rand::Rng;

use crate::cell::{self, BODY_AT, CELL_BYTES, Cell};

/// Offset of the data in a tor1 cell.
pub const DATA_AT: usize = BODY_AT + 11;
/// Most bytes of data in a tor1 cell.
pub const DATA_BYTES_MAX: usize = CELL_BYTES - DATA_AT;
/// Offset of the command in a CGO cell.
const CGO_COMMAND_AT: usize = BODY_AT + 16;
/// Offset of the data in a CGO cell.
const CGO_DATA_AT: usize = CGO_COMMAND_AT + 3;
/// Most bytes of data in a message to any relay.
pub(crate) const RELAY_DATA_BYTES_MAX: usize = CELL_BYTES - CGO_DATA_AT;
/// Zero bytes between data and random padding.
pub(crate) const PADDING_GAP_BYTES: usize = 4;

/// The commands of relay messages.
pub mod command {
    /// Opens a stream.
    pub const BEGIN: u8 = 1;
    /// Bytes of a stream.
    pub const DATA: u8 = 2;
    /// Ends a stream, both ways.
    pub const END: u8 = 3;
    /// Accepts a stream.
    pub const CONNECTED: u8 = 4;
    /// Acknowledges DATA of a circuit or a stream.
    pub const SENDME: u8 = 5;
    /// Reports that the hops after the sender were removed.
    pub const TRUNCATED: u8 = 9;
    /// Adds a hop.
    pub const EXTEND2: u8 = 14;
    /// The answer to `EXTEND2`.
    pub const EXTENDED2: u8 = 15;
    /// Asks a relay to be an introduction point.
    pub const ESTABLISH_INTRO: u8 = 32;
    /// Asks a relay to be a rendezvous point.
    pub const ESTABLISH_RENDEZVOUS: u8 = 33;
    /// Asks an introduction point to pass an introduction on.
    pub const INTRODUCE1: u8 = 34;
    /// Carries a client's introduction.
    pub const INTRODUCE2: u8 = 35;
    /// Joins the circuit with the client's circuit.
    pub const RENDEZVOUS1: u8 = 36;
    /// Brings the service's RENDEZVOUS1 to the client.
    pub const RENDEZVOUS2: u8 = 37;
    /// The answer to ESTABLISH_INTRO.
    pub const INTRO_ESTABLISHED: u8 = 38;
    /// The answer to ESTABLISH_RENDEZVOUS.
    pub const RENDEZVOUS_ESTABLISHED: u8 = 39;
    /// The answer to INTRODUCE1.
    pub const INTRODUCE_ACK: u8 = 40;
    /// Stops a stream's DATA.
    pub const XOFF: u8 = 43;
    /// Resumes a stream's DATA, at a given rate.
    pub const XON: u8 = 44;
}

/// Reasons of an END (tor-spec, "Closing streams").
pub mod reason {
    /// No other reason applies; also an END without a reason.
    pub const MISC: u8 = 1;
    /// The stream has ended normally.
    pub const DONE: u8 = 6;
    /// A limit was reached.
    pub const RESOURCELIMIT: u8 = 11;
}

/// A relay message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Message<'a> {
    /// One of [`command`].
    pub command: u8,
    /// The stream ID; 0 for a message about the whole circuit.
    pub stream: u16,
    /// The payload.
    pub data: &'a [u8],
}

impl<'a> Message<'a> {
    /// Parses a decrypted tor1 cell; `None` if its length goes beyond the cell.
    pub fn of_tor1(cell: &'a Cell) -> Option<Message<'a>> {
        let stream = u16::from_be_bytes([cell[BODY_AT + 3], cell[BODY_AT + 4]]);
        let data = cell[DATA_AT..].get(..length_before(DATA_AT, cell))?;
        Some(Message { command: cell[BODY_AT], stream, data })
    }

    /// Parses a decrypted CGO cell. Only relays use CGO, and their messages to us have no stream
    /// ID.
    pub(crate) fn of_cgo(cell: &'a Cell) -> Option<Message<'a>> {
        let data = cell[CGO_DATA_AT..].get(..length_before(CGO_DATA_AT, cell))?;
        Some(Message { command: cell[CGO_COMMAND_AT], stream: 0, data })
    }

    /// Returns the bytes that precede the data in a tor1 RELAY cell with this message.
    pub fn header(&self, circuit_id: u32) -> [u8; DATA_AT] {
        let mut header = [0; DATA_AT];
        header[..cell::COMMAND_AT].copy_from_slice(&circuit_id.to_be_bytes());
        header[cell::COMMAND_AT] = cell::command::RELAY;
        header[BODY_AT] = self.command;
        header[BODY_AT + 3..BODY_AT + 5].copy_from_slice(&self.stream.to_be_bytes());
        set_length_before(DATA_AT, &mut header, self.data.len());
        header
    }

    /// Returns a padded RELAY cell with this message.
    ///
    /// # Panics
    /// If the data does not fit: [`RELAY_DATA_BYTES_MAX`] bytes always fit.
    pub fn cell(&self, circuit_id: u32, is_cgo: bool, rng: &mut impl Rng) -> Cell {
        let mut cell = cell::empty(circuit_id, cell::command::RELAY);
        let data_at = if is_cgo { CGO_DATA_AT } else { DATA_AT };
        if is_cgo {
            cell[CGO_COMMAND_AT] = self.command;
            set_length_before(CGO_DATA_AT, &mut cell, self.data.len());
        } else {
            cell[..DATA_AT].copy_from_slice(&self.header(circuit_id));
        }
        cell[data_at..data_at + self.data.len()].copy_from_slice(self.data);
        pad(data_at, &mut cell, rng);
        cell
    }
}

/// Reads the length field that precedes the data at `data_at`.
pub(crate) fn length_before(data_at: usize, cell: &[u8]) -> usize {
    u16::from_be_bytes([cell[data_at - 2], cell[data_at - 1]]).into()
}

/// Writes the length field that precedes the data at `data_at`. `length` is less than a cell's
/// size.
pub(crate) fn set_length_before(data_at: usize, cell: &mut [u8], length: usize) {
    cell[data_at - 2..data_at].copy_from_slice(&(length as u16).to_be_bytes());
}

/// Fill a cell with random bytes, from [`PADDING_GAP_BYTES`] after its data to its end. The bytes
/// of that gap must be zero already.
pub(crate) fn pad(data_at: usize, cell: &mut Cell, rng: &mut impl Rng) {
    let random_at = data_at + length_before(data_at, cell) + PADDING_GAP_BYTES;
    if random_at < CELL_BYTES {
        rng.fill_bytes(&mut cell[random_at..]);
    }
}

/// Returns the port of a BEGIN, whose data is `address:port`, a zero byte, and flags.
pub(crate) fn begin_port(data: &[u8]) -> Option<u16> {
    let target = &data[..data.iter().position(|byte| *byte == 0)?];
    let digits = &target[target.iter().rposition(|byte| *byte == b':')? + 1..];
    let is_number = digits.iter().all(u8::is_ascii_digit);
    str::from_utf8(digits).ok().filter(|_| is_number)?.parse().ok()
}

/// Returns the bytes that a two-byte length prefix covers: the handshake's reply in CREATED2 and
/// EXTENDED2, the tag in a SENDME.
pub(crate) fn length_prefixed(data: &[u8]) -> Option<&[u8]> {
    let (length, rest) = data.split_first_chunk()?;
    rest.get(..u16::from_be_bytes(*length).into())
}

#[cfg(test)]
mod tests {
    use super::{DATA_AT, Message, RELAY_DATA_BYTES_MAX, begin_port, command, set_length_before};

    #[test]
    fn a_message_is_read_back_and_padded_with_four_zeros_and_random_bytes() {
        for length in [0, 1, 400, RELAY_DATA_BYTES_MAX] {
            let data = vec![0xAB; length];
            let message = Message { command: command::EXTEND2, stream: 0, data: &data };
            let [tor1, cgo] = [false, true].map(|cgo| message.cell(7, cgo, &mut rand::rng()));
            assert_eq!([Message::of_tor1(&tor1), Message::of_cgo(&cgo)], [Some(message); 2]);
            let (gap, random) = tor1[DATA_AT + length..].split_at(4);
            assert!(gap == [0; 4] && random.iter().any(|byte| *byte != 0), "{length}");
        }
    }

    #[test]
    fn a_length_beyond_the_cell_is_no_message() {
        let mut cell = [0; 514];
        set_length_before(DATA_AT, &mut cell, 499);
        assert_eq!(Message::of_tor1(&cell), None);
    }

    #[test]
    fn a_begin_has_a_port_before_its_zero_byte() {
        for right in [&b":80\0"[..], b"x.onion:80\0\0\0\0\x01", b"[::1]:80\0:1"] {
            assert_eq!(begin_port(right), Some(80), "{right:?}");
        }
        for wrong in [&b""[..], b":80", b"80\0", b":\0", b":+80\0", b":65536\0", b"\0:80\0"] {
            assert_eq!(begin_port(wrong), None, "{wrong:?}");
        }
    }
}
