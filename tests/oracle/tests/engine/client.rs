//! A client's end of the virtual hop, with windows of its own. It panics at whatever C tor or arti
//! would drop or punish. It is honest unless a test speaks for it with [`Client::say`].

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use rustbalance_circuit::VegasParameters;
use rustbalance_circuit::cell::Cell;
use rustbalance_circuit::message::command::{BEGIN, CONNECTED, DATA, END, SENDME, XOFF, XON};
use tor_llcrypto::cipher::aes::Aes256Ctr;
use tor_llcrypto::d::Sha3_256;
use tor_proto::bench_utils::{
    ClientLayer as _, CryptInit as _, InboundClientLayer, OutboundClientLayer, tor1,
};

use crate::relay::{compose, parse, with_body};

/// Bytes of a full DATA cell.
pub(crate) const FULL: usize = 498;

/// A client that has met the service.
pub(crate) struct Client {
    sending: Box<dyn OutboundClientLayer>,
    receiving: Box<dyn InboundClientLayer>,
    vegas: Option<VegasParameters>,
    /// Its cells for the relays.
    pub outbox: Vec<Cell>,
    pub streams: BTreeMap<u16, Stream>,
    /// The streams that may have something to upload: [`Client::stream`] has returned them since
    /// they last had nothing.
    senders: BTreeSet<u16>,
    /// Whether it sends the circuit's SENDMEs.
    pub acknowledges: bool,
    /// The tag and the length of each DATA cell that has come.
    pub data_cells: Vec<([u8; 20], usize)>,
    sent_cells: usize,
    /// The tags of the SENDMEs to come.
    expected: VecDeque<[u8; 20]>,
}

/// A stream of a client.
#[derive(Default)]
pub(crate) struct Stream {
    pub is_connected: bool,
    /// The reason of the service's END.
    pub end: Option<u8>,
    /// Whether the client has sent END.
    pub has_ended: bool,
    pub received: Vec<u8>,
    /// Whether bytes wait for [`Client::read`].
    pub is_slow: bool,
    pub unread_bytes: usize,
    /// The rate of its XONs, in kB/s.
    pub rate: u32,
    /// What it sends as the windows allow.
    pub upload: Vec<u8>,
    pub sent_bytes: usize,
    /// If not 0, its cells have no more bytes than this.
    pub cell_bytes: usize,
    /// Whether the service has sent XOFF last.
    pub is_stopped: bool,
    /// Whether it has read the whole upload, as C tor may: an XOFF does not stop it then.
    pub has_read_ahead: bool,
    has_sent_xoff: bool,
    /// Cells without a stream's SENDME, of the client and of the service.
    cells_out: usize,
    cells_in: usize,
}

/// The data of a circuit's SENDME.
pub(crate) fn sendme(tag: &[u8]) -> Vec<u8> {
    [&[1, 0, 20], tag].concat()
}

/// The data of an XON.
pub(crate) fn xon(rate: u32) -> Vec<u8> {
    [&[0][..], &rate.to_be_bytes()].concat()
}

impl Client {
    pub(crate) fn new(keys: &[u8; 128], vegas: Option<VegasParameters>) -> Client {
        let seed = [&keys[..], &[0; 20]].concat();
        let pair = tor1::CryptStatePair::<Aes256Ctr, Sha3_256>::initialize(&seed);
        let (sending, receiving, _) = pair.expect("148 bytes").split_client_layer();
        Client {
            sending: Box::new(sending),
            receiving: Box::new(receiving),
            vegas,
            outbox: Vec::new(),
            streams: BTreeMap::new(),
            senders: BTreeSet::new(),
            acknowledges: true,
            data_cells: Vec::new(),
            sent_cells: 0,
            expected: VecDeque::new(),
        }
    }

    pub(crate) fn stream(&mut self, id: u16) -> &mut Stream {
        self.senders.insert(id);
        self.streams.get_mut(&id).expect("a stream that the client has begun")
    }

    /// Sends a message, whatever the windows say.
    pub(crate) fn say(&mut self, command: u8, stream: u16, data: &[u8]) {
        let tag = self.seal(compose(command, stream, data, false));
        self.sent_cells += usize::from(command == DATA);
        if command == DATA && self.sent_cells.is_multiple_of(self.increment()) {
            self.expected.push_back(tag);
        }
    }

    /// Sends any cell with a right digest; returns its tag.
    pub(crate) fn seal(&mut self, mut cell: Cell) -> [u8; 20] {
        let tag = with_body(&mut cell, |command, body| self.sending.originate_for(command, body));
        self.outbox.push(cell);
        tag.as_ref().try_into().expect("a tag of tor1")
    }

    pub(crate) fn begin(&mut self, id: u16) {
        self.begin_at(id, 80);
    }

    pub(crate) fn begin_at(&mut self, id: u16, port: u16) {
        self.streams.insert(id, Stream::default());
        self.say(BEGIN, id, format!(":{port}\0").as_bytes());
    }

    pub(crate) fn end(&mut self, id: u16, reason: u8) {
        self.stream(id).has_ended = true;
        self.say(END, id, &[reason]);
    }

    /// Sends of the uploads what the windows allow, a cell of each stream in turn.
    pub(crate) fn upload(&mut self) {
        let sendmes_max = if self.vegas.is_some() { 8 } else { 10 };
        loop {
            self.senders.retain(|id| self.streams[id].can_send());
            let ready = self.senders.clone();
            for id in &ready {
                if self.expected.len() >= sendmes_max {
                    return;
                }
                let has_window = self.vegas.is_none();
                let stream = self.stream(*id);
                let length = if stream.cell_bytes == 0 { FULL } else { stream.cell_bytes };
                let rest = &stream.upload[stream.sent_bytes..];
                let data = rest[..length.min(rest.len())].to_vec();
                stream.sent_bytes += data.len();
                stream.cells_out += usize::from(has_window);
                self.say(DATA, *id, &data);
            }
            if ready.is_empty() {
                return;
            }
        }
    }

    /// Its application takes so many bytes; SENDMEs, XOFF and XON follow from the rest.
    pub(crate) fn read(&mut self, id: u16, bytes: usize) {
        let xoff_bytes = self.vegas.map(|vegas| vegas.xoff_client as usize * 488);
        let stream = self.stream(id);
        stream.unread_bytes = stream.unread_bytes.saturating_sub(bytes);
        match xoff_bytes {
            _ if stream.has_ended || stream.end.is_some() => {}
            None if stream.unread_bytes < 10 * FULL => {
                let sendmes = stream.cells_in / 50;
                stream.cells_in %= 50;
                (0..sendmes).for_each(|_| self.say(SENDME, id, &[]));
            }
            Some(most) if stream.unread_bytes > most && !stream.has_sent_xoff => {
                stream.has_sent_xoff = true;
                self.say(XOFF, id, &[0]);
            }
            Some(_) if stream.unread_bytes == 0 && stream.has_sent_xoff => {
                stream.has_sent_xoff = false;
                let data = xon(stream.rate);
                self.say(XON, id, &data);
            }
            _ => {}
        }
    }

    /// A cell has come through all relays.
    pub(crate) fn receive(&mut self, mut cell: Cell) {
        let tag = with_body(&mut cell, |cmd, body| self.receiving.decrypt_inbound(cmd, body));
        let tag = tag.expect("a right digest").as_ref().try_into().expect("a tag of tor1");
        let (command, id, data) = parse(&cell, false);
        if (command, id) == (SENDME, 0) {
            return assert_eq!(data, sendme(&self.expected.pop_front().expect("cells to confirm")));
        }
        let has_window = self.vegas.is_none();
        let stream = self.stream(id);
        assert_eq!(stream.end, None, "command {command} after the END");
        assert!(command == END || stream.is_connected != (command == CONNECTED), "{command} early");
        match (command, has_window) {
            (CONNECTED, _) => stream.is_connected = true,
            (END, _) => stream.end = Some(data[0]),
            (SENDME, true) => stream.cells_out = stream.cells_out.saturating_sub(50),
            (XON | XOFF, false) => {
                assert_eq!(stream.is_stopped, command == XON, "XOFF and XON alternate");
                stream.is_stopped = command == XOFF;
            }
            (DATA, _) => {
                stream.cells_in += usize::from(has_window);
                assert!(stream.cells_in <= 500, "data beyond the stream's window");
                stream.received.extend_from_slice(data);
                stream.unread_bytes += data.len();
                let taken = if stream.is_slow { 0 } else { usize::MAX };
                self.data_cells.push((tag, data.len()));
                if self.acknowledges && self.data_cells.len().is_multiple_of(self.increment()) {
                    self.say(SENDME, 0, &sendme(&tag));
                }
                self.read(id, taken);
            }
            _ => panic!("command {command} has no place here"),
        }
    }

    /// DATA cells for each of the circuit's SENDMEs.
    pub(crate) fn increment(&self) -> usize {
        self.vegas.map_or(100, |vegas| vegas.sendme_inc as usize)
    }
}

impl Stream {
    fn can_send(&self) -> bool {
        let is_open = !self.has_ended && self.end.is_none();
        let is_stopped = self.is_stopped && !self.has_read_ahead;
        self.sent_bytes < self.upload.len() && is_open && !is_stopped && self.cells_out < 500
    }
}
