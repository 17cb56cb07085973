//! The events and errors that an engine reports, and the keys that identify its links (connections
//! to relays), circuits and streams. A *key* here is a handle into one of the engine's tables, not
//! a cryptographic key.

/// How many of a circuit's cells its client has acknowledged with SENDMEs, and how many are
/// outstanding. Also has the number of its open streams.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Delivery {
    /// The total of cells that the client has acknowledged; wraps around.
    pub acknowledged_cells: u32,
    /// Cells that are queued for sending, or were sent and wait for a SENDME. The last sent cells
    /// do not count if they are too few to trigger a SENDME.
    pub unacknowledged_cells: usize,
    /// The streams that neither side has ended.
    pub open_streams: u32,
}

impl Delivery {
    /// Whether the client has acknowledged all cells that were unacknowledged in the snapshot
    /// `earlier`.
    pub fn has_caught_up_with(self, earlier: Delivery) -> bool {
        let acknowledged = self.acknowledged_cells.wrapping_sub(earlier.acknowledged_cells);
        self.unacknowledged_cells == 0 || acknowledged as usize >= earlier.unacknowledged_cells
    }
}

/// Identifies a link within one engine.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct LinkKey(pub(crate) TableKey);

/// Identifies a circuit within one engine. After [`EngineEvent::Closed`] the key is invalid.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct CircuitKey(pub(crate) TableKey);

/// Identifies a stream within one engine. The key stays valid until the caller ends the stream,
/// even after the circuit has closed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct StreamKey(pub(crate) TableKey);

/// A generational index into a table.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct TableKey {
    /// The index in the table.
    pub(crate) index: u32,
    /// Distinguishes the values that have had this index; the table increments it at each
    /// insertion.
    pub(crate) serial: u32,
}

impl CircuitKey {
    /// Returns a small number that no other open circuit has, for the caller's tables.
    pub fn index(self) -> usize {
        self.0.index as usize
    }
}

impl StreamKey {
    /// Returns a small number that no other stream has, for the caller's tables.
    pub fn index(self) -> usize {
        self.0.index as usize
    }
}

/// An event that an engine reports to its caller.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum EngineEvent {
    /// The circuit was extended by the requested hop.
    Extended(CircuitKey),
    /// The last relay has become an introduction point, or a rendezvous point.
    Established(CircuitKey),
    /// The circuit has closed.
    Closed(CircuitKey, CloseCause),
    /// The client has begun a stream, which the caller accepts or ends.
    Begin {
        /// The stream's circuit.
        circuit: CircuitKey,
        /// The stream.
        stream: StreamKey,
        /// The port that the client asks for.
        port: u16,
    },
    /// A BEGIN was refused, since the circuit has reached its limit of streams.
    StreamRefused(CircuitKey),
    /// A client has left while its cells waited for a congested link, or was turned away.
    Abandoned,
    /// A read that was blocked can be tried again.
    Readable(StreamKey),
    /// A write that was blocked can be tried again.
    Writable(StreamKey),
}

/// Why a circuit has closed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum CloseCause {
    /// The caller has closed the circuit.
    #[error("closed by the service")]
    Local,
    /// The circuit's link has closed.
    #[error("the link has closed")]
    LinkLost,
    /// The first hop has answered CREATE2 with DESTROY.
    #[error("the guard has refused the circuit")]
    Refused,
    /// A DESTROY was received.
    #[error("destroyed by a relay or the client")]
    Destroyed,
    /// A TRUNCATED was received.
    #[error("truncated by a relay")]
    Truncated,
    /// A relay's answer does not prove its keys or does not match the request, or the relay's
    /// key is unusable.
    #[error("a relay's handshake is wrong")]
    Handshake,
    /// A cell is not authentic for any hop.
    #[error("a cell has a wrong digest")]
    Digest,
    /// A cell or message is malformed or not allowed in this state. This includes RELAY_EARLY and
    /// DROP.
    #[error("an unexpected cell")]
    Unexpected,
    /// A message for a stream that is not open.
    #[error("a message for no stream")]
    NoStream,
    /// A SENDME arrived too early, or acknowledges the wrong cell.
    #[error("a wrong SENDME")]
    Sendme,
    /// An XON or XOFF arrived although we have not sent enough data to cause it.
    #[error("a wrong XON or XOFF")]
    XonXoff,
    /// The client has sent more DATA than its window allows. Or it has sent more than
    /// [`crate::limits::IN_FLIGHT_CELLS_MAX`] cells after our END, or while we held back SENDMEs.
    #[error("data beyond the window")]
    Window,
    /// More cells of the circuit wait for the link than [`crate::limits::QUEUED_CELLS_MAX`].
    #[error("too many cells wait for the link")]
    Queue,
    /// The engine was above its memory limit.
    #[error("memory is short")]
    Memory,
    /// The first relay has destroyed an open circuit with the reason RESOURCELIMIT, as it does
    /// when too many of the circuit's cells wait in its queue.
    #[error("destroyed by the first relay, for lack of resources")]
    ResourceLimit,
}

impl CloseCause {
    /// All causes in the order of their discriminants, each with its name.
    pub const ALL: [(CloseCause, &str); 15] = [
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
        (CloseCause::ResourceLimit, "resource_limit"),
    ];

    /// Whether the remote side has ended the circuit, so that we need not send a DESTROY.
    pub(crate) fn is_remote(self) -> bool {
        use CloseCause::{Destroyed, LinkLost, Refused, ResourceLimit};
        matches!(self, LinkLost | Refused | Destroyed | ResourceLimit)
    }
}

/// Why a read or a write on a stream failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum StreamError {
    /// The call would block: [`EngineEvent::Readable`] or [`EngineEvent::Writable`] follows.
    #[error("the stream has to wait")]
    Blocked,
    /// The client has sent END, with this reason.
    #[error("the client has ended the stream, with reason {0}")]
    Ended(u8),
    /// The circuit has closed, or the caller has ended the stream.
    #[error(transparent)]
    Closed(CloseCause),
}
