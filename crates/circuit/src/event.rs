//! What an engine tells its caller, and the keys by which both name links, circuits and streams.

/// How far the cells that a circuit sends to its client have come.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Delivery {
    /// Cells that the client has acknowledged since the first; wraps.
    pub acknowledged_cells: u32,
    /// Cells that wait for the link or for a SENDME. The last ones, which are too few for a SENDME,
    /// do not count.
    pub unacknowledged_cells: usize,
}

impl Delivery {
    /// Whether all cells that were unacknowledged `earlier` have arrived.
    pub fn has_caught_up_with(self, earlier: Delivery) -> bool {
        let acknowledged = self.acknowledged_cells.wrapping_sub(earlier.acknowledged_cells);
        self.unacknowledged_cells == 0 || acknowledged as usize >= earlier.unacknowledged_cells
    }
}

/// A link of one engine.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct LinkKey(pub(crate) Key);

/// A circuit of one engine. After [`Event::Closed`] the key names nothing.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct CircuitKey(pub(crate) Key);

/// A stream of one engine. It outlives its circuit, until the caller ends it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct StreamKey(pub(crate) Key);

/// A place in a table, and which of the values that have had the place.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Key {
    /// The place.
    pub(crate) index: u32,
    /// Counts the values of the table.
    pub(crate) serial: u32,
}

impl CircuitKey {
    /// A small number that no other open circuit has, for the caller's tables.
    pub fn index(self) -> usize {
        self.0.index as usize
    }
}

impl StreamKey {
    /// A small number that no other stream has, for the caller's tables.
    pub fn index(self) -> usize {
        self.0.index as usize
    }
}

/// Something has happened in an engine.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Event {
    /// The circuit has the hop that was asked for.
    Extended(CircuitKey),
    /// The last relay has become an introduction point.
    Established(CircuitKey),
    /// The circuit is gone.
    Closed(CircuitKey, CloseCause),
    /// The client has begun a stream, which the caller accepts or ends.
    Begin {
        /// Its circuit.
        circuit: CircuitKey,
        /// The stream.
        stream: StreamKey,
        /// The port that the client asks for.
        port: u16,
    },
    /// A BEGIN was refused, since the circuit has as many streams as it may.
    Refused(CircuitKey),
    /// A read that had to wait can be tried again.
    Readable(StreamKey),
    /// A write that had to wait can be tried again.
    Writable(StreamKey),
}

/// Why a circuit has closed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum CloseCause {
    /// The caller has closed it.
    #[error("closed by the service")]
    Local,
    /// Its link has closed.
    #[error("the link has closed")]
    LinkLost,
    /// The first hop has answered CREATE2 with DESTROY.
    #[error("the guard has refused the circuit")]
    Refused,
    /// A DESTROY.
    #[error("destroyed by a relay or the client")]
    Destroyed,
    /// A TRUNCATED.
    #[error("truncated by a relay")]
    Truncated,
    /// A relay's answer does not prove its keys, or is not what was asked for.
    #[error("a relay's handshake is wrong")]
    Handshake,
    /// No hop has sent the cell.
    #[error("a cell has a wrong digest")]
    Digest,
    /// A cell or message that is malformed, or has no place there: RELAY_EARLY and DROP too.
    #[error("an unexpected cell")]
    Unexpected,
    /// A message for a stream that is not open.
    #[error("a message for no stream")]
    NoStream,
    /// A SENDME too early, or for another cell.
    #[error("a wrong SENDME")]
    Sendme,
    /// An XON or XOFF that what was sent cannot have caused.
    #[error("a wrong XON or XOFF")]
    XonXoff,
    /// More data than the window allows, or than can have been in flight.
    #[error("data beyond the window")]
    Window,
    /// More answers wait for the link than [`crate::limits::QUEUED_CELLS_MAX`].
    #[error("too many cells wait for the link")]
    Queue,
    /// The engine was above its memory limit.
    #[error("memory is short")]
    Memory,
}

impl CloseCause {
    /// All causes, each at its number, with a word for it.
    pub const ALL: [(CloseCause, &str); 14] = [
        (CloseCause::Local, "local"),
        (CloseCause::LinkLost, "link_lost"),
        (CloseCause::Refused, "refused"),
        (CloseCause::Destroyed, "destroyed"),
        (CloseCause::Truncated, "truncated"),
        (CloseCause::Handshake, "handshake"),
        (CloseCause::Digest, "digest"),
        (CloseCause::Unexpected, "unexpected"),
        (CloseCause::NoStream, "no_stream"),
        (CloseCause::Sendme, "sendme"),
        (CloseCause::XonXoff, "xon_xoff"),
        (CloseCause::Window, "window"),
        (CloseCause::Queue, "queue"),
        (CloseCause::Memory, "memory"),
    ];

    /// Whether the circuit has ended at the far side, and needs no DESTROY of ours.
    pub(crate) fn is_remote(self) -> bool {
        matches!(self, CloseCause::LinkLost | CloseCause::Refused | CloseCause::Destroyed)
    }
}

/// Why a stream gives or takes no bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum StreamError {
    /// Not now: [`Event::Readable`] or [`Event::Writable`] follows.
    #[error("the stream has to wait")]
    Blocked,
    /// The client has sent END, with this reason.
    #[error("the client has ended the stream, with reason {0}")]
    Ended(u8),
    /// The circuit has closed, or the caller has ended the stream.
    #[error(transparent)]
    Closed(CloseCause),
}
