//! The circuit engine's state for one stream: the data received from the client, and flow control.
//!
//! On a circuit with congestion control, a stream's flow control uses XON and XOFF (proposal 324,
//! section 4). On any other circuit it uses SENDME windows. This file calls all three messages
//! *signals*. "We" are the onion service, and "the caller" is the code that drives the engine.

use std::time::{Duration, Instant};

use crate::buffer::StreamBuffer;
use crate::event::{CircuitKey, CloseCause, StreamError};
use crate::limits;
use crate::message::{DATA_BYTES_MAX, Message, command};
use crate::parameters::VegasParameters;

/// The window of a stream without congestion control.
const WINDOW_CELLS: u16 = 500;
/// Cells that one stream-level SENDME acknowledges.
const INCREMENT_CELLS: u16 = 50;
/// Stream-level SENDMEs are withheld while at least this many bytes are unread.
const UNREAD_BYTES_MAX: usize = 10 * DATA_BYTES_MAX;
/// The consensus parameters `cc_xoff_*` count cells of this many bytes. A cell of any format holds
/// at least that much data.
const XOFF_UNIT_BYTES: u64 = 488;
/// Under the rate limit of an XON, a stream waits until it may send a number of bytes at once: one
/// *step*. This is the largest step. A step is smaller if the rate is low or the stream has less to
/// send.
const RATE_STEP_BYTES: u64 = 16 * DATA_BYTES_MAX as u64;

/// The state of a stream, from the client's BEGIN until the caller ends the stream.
pub(crate) struct StreamState {
    /// The circuit that carries the stream.
    pub(crate) circuit: CircuitKey,
    /// The stream ID in relay messages.
    pub(crate) id: u16,
    /// Received data that the caller has not read yet.
    pub(crate) unread: StreamBuffer,
    /// The state of flow control.
    pub(crate) flow: StreamFlow,
    /// The reason why the stream can no longer receive or send; `None` while it is open.
    pub(crate) end: Option<StreamError>,
    /// Whether the caller has accepted the stream, which queues our CONNECTED. Until then we send
    /// no signal, because C tor drops a SENDME or XOFF that arrives before CONNECTED. On an
    /// outgoing circuit: whether the service's CONNECTED has come.
    pub(crate) is_accepted: bool,
    /// Whether the circuit withholds its SENDMEs because this stream has too much unread data (see
    /// [`StreamState::is_overfull`]).
    pub(crate) holds_sendmes: bool,
    /// Whether the caller's last read found no data, so the caller waits for an event.
    pub(crate) reader_waits: bool,
    /// Whether the caller's last write was blocked, so the caller waits for an event.
    pub(crate) writer_waits: bool,
    /// Whether the stream is in its circuit's queue of streams that wait to write.
    pub(crate) is_queued: bool,
    /// Whether the engine has a timer for the stream's rate limit.
    pub(crate) has_timer: bool,
    /// Cells that the stream may still write before it yields to the circuit's other streams;
    /// `None` if no other stream waits.
    pub(crate) turn_cells_left: Option<usize>,
}

/// The flow control of a stream.
pub(crate) enum StreamFlow {
    /// Without congestion control.
    Windows {
        /// The package window: cells that we may send.
        package: u16,
        /// The deliver window: cells that the client may send.
        deliver: u16,
    },
    /// With congestion control.
    XonXoff(XonXoff),
}

/// The state of XON and XOFF in both directions.
#[derive(Default)]
pub(crate) struct XonXoff {
    /// We send XOFF when more than this many bytes are unread.
    unread_bytes_max: usize,
    /// Whether the client should stop sending. Set when more than `unread_bytes_max` bytes are
    /// unread, and cleared when the caller has read all of them.
    wants_xoff: bool,
    /// Whether our last signal was XOFF.
    has_sent_xoff: bool,
    /// Whether the client's last signal was XOFF, so that we must not send.
    is_stopped: bool,
    /// The rate limit from the client's last XON.
    rate: Option<ByteRate>,
    /// Bytes that we have sent.
    sent_bytes: u64,
    /// XOFFs received.
    xoffs: u64,
    /// *Advisory* XONs received. Such an XON follows no XOFF, and only changes the rate limit.
    advisory_xons: u64,
}

/// Limits the messages that the client may still send on a stream after our END. It may send as
/// many as the open stream would have accepted. Any further message could serve as a side channel
/// along the circuit.
pub(crate) struct EndedFlow {
    /// DATA cells that the client may still send.
    data_cells: u16,
    signals: EndedSignals,
}

/// How many signals of each kind the client may still send in response to the data that we sent
/// before our END. The variants correspond to those of [`StreamFlow`].
enum EndedSignals {
    Windows { sendmes: u8 },
    XonXoff { xoffs: u16, advisory_xons: u16, is_stopped: bool },
}

/// A stream-level flow control message from the client.
#[derive(Clone, Copy)]
pub(crate) enum Signal {
    Sendme,
    Xoff,
    /// Carries a rate limit in kB/s; 0 means no limit.
    Xon(u32),
}

/// A token bucket whose capacity is one second's worth of bytes.
struct ByteRate {
    /// The refill rate.
    bytes_per_second: u64,
    /// Encodes the fill level: the bucket holds the tokens that have accrued since this time.
    empty_at: Instant,
}

/// How much a stream may send.
pub(crate) enum SendAllowance {
    /// At most this many cells (first field) and bytes (second field).
    Now(usize, usize),
    /// Nothing until the client sends XON.
    Stopped,
    /// Nothing until this time.
    At(Instant),
}

impl StreamState {
    /// Creates the stream for a client's BEGIN.
    pub(crate) fn new(
        circuit: CircuitKey,
        id: u16,
        vegas: Option<&VegasParameters>,
    ) -> StreamState {
        let flow = match vegas {
            None => StreamFlow::Windows { package: WINDOW_CELLS, deliver: WINDOW_CELLS },
            Some(vegas) => {
                let cells = vegas.xoff_client.max(vegas.xoff_exit) as usize;
                let unread_bytes_max = cells * XOFF_UNIT_BYTES as usize;
                StreamFlow::XonXoff(XonXoff { unread_bytes_max, ..XonXoff::default() })
            }
        };
        StreamState {
            circuit,
            id,
            unread: StreamBuffer::default(),
            flow,
            end: None,
            is_accepted: false,
            holds_sendmes: false,
            reader_waits: false,
            writer_waits: false,
            is_queued: false,
            has_timer: false,
            turn_cells_left: None,
        }
    }

    /// Whether an open stream's unread bytes exceed our threshold for XOFF by more than
    /// [`limits::AFTER_XOFF_BYTES_MAX`]. The client has then kept sending in spite of the XOFF.
    pub(crate) fn is_overfull(&self) -> bool {
        let StreamFlow::XonXoff(flow) = &self.flow else { return false };
        let bytes_max = flow.unread_bytes_max + limits::AFTER_XOFF_BYTES_MAX;
        self.end.is_none() && self.unread.as_slice().len() > bytes_max
    }

    /// Returns the command and data of the SENDME, XON or XOFF that is due for the amount of unread
    /// data, and records that message as sent.
    pub(crate) fn next_signal(&mut self) -> Option<(u8, &'static [u8])> {
        let unread = self.unread.as_slice().len();
        if let StreamFlow::XonXoff(flow) = &mut self.flow {
            flow.wants_xoff = unread > if flow.wants_xoff { 0 } else { flow.unread_bytes_max };
        }
        match &mut self.flow {
            _ if self.end.is_some() || !self.is_accepted => None,
            StreamFlow::Windows { deliver, .. } => {
                let is_due =
                    *deliver <= WINDOW_CELLS - INCREMENT_CELLS && unread < UNREAD_BYTES_MAX;
                *deliver += if is_due { INCREMENT_CELLS } else { 0 };
                is_due.then_some((command::SENDME, &[]))
            }
            StreamFlow::XonXoff(flow) if flow.has_sent_xoff == flow.wants_xoff => None,
            StreamFlow::XonXoff(flow) => {
                flow.has_sent_xoff = !flow.has_sent_xoff;
                // Version 0, and no limit on the rate.
                let xon = (command::XON, &[0; 5][..]);
                Some(if flow.has_sent_xoff { (command::XOFF, &[0]) } else { xon })
            }
        }
    }
}

impl StreamFlow {
    /// Counts a received DATA cell against the window.
    pub(crate) fn note_received(&mut self) -> Result<(), CloseCause> {
        if let StreamFlow::Windows { deliver, .. } = self {
            *deliver = deliver.checked_sub(1).ok_or(CloseCause::Window)?;
        }
        Ok(())
    }

    /// Returns the messages that the client may still send after our END.
    pub(crate) fn ended(&self, vegas: Option<&VegasParameters>) -> EndedFlow {
        match self {
            StreamFlow::Windows { package, deliver } => {
                let sendmes = ((WINDOW_CELLS - package) / INCREMENT_CELLS) as u8;
                EndedFlow { data_cells: *deliver, signals: EndedSignals::Windows { sendmes } }
            }
            StreamFlow::XonXoff(flow) => {
                let bounded = |count: u64| u16::try_from(count).unwrap_or(u16::MAX);
                let signals = EndedSignals::XonXoff {
                    xoffs: vegas.map_or(0, |vegas| bounded(flow.xoffs_left(vegas))),
                    advisory_xons: vegas.map_or(0, |vegas| bounded(flow.advisory_xons_left(vegas))),
                    is_stopped: flow.is_stopped,
                };
                EndedFlow { data_cells: limits::IN_FLIGHT_CELLS_MAX, signals }
            }
        }
    }

    /// Applies a SENDME, XON or XOFF that was received for this stream.
    pub(crate) fn signal(
        &mut self,
        signal: Signal,
        vegas: Option<&VegasParameters>,
        now: Instant,
    ) -> Result<(), CloseCause> {
        match (self, vegas, signal) {
            (StreamFlow::Windows { package, .. }, _, Signal::Sendme)
                if *package + INCREMENT_CELLS <= WINDOW_CELLS =>
            {
                *package += INCREMENT_CELLS;
                Ok(())
            }
            (StreamFlow::XonXoff(flow), Some(vegas), Signal::Xoff) => flow.stop(vegas),
            (StreamFlow::XonXoff(flow), Some(vegas), Signal::Xon(rate)) => {
                flow.resume(rate, vegas, now)
            }
            _ => Err(signal.violation()),
        }
    }

    /// Returns how many of `wanted_bytes` may be sent now.
    pub(crate) fn allowance(&mut self, wanted_bytes: usize, now: Instant) -> SendAllowance {
        match self {
            StreamFlow::Windows { package, .. } => {
                SendAllowance::Now(usize::from(*package), wanted_bytes)
            }
            StreamFlow::XonXoff(flow) if flow.is_stopped => SendAllowance::Stopped,
            StreamFlow::XonXoff(XonXoff { rate: Some(rate), .. }) => {
                rate.allowance(wanted_bytes, now)
            }
            StreamFlow::XonXoff(_) => SendAllowance::Now(usize::MAX, wanted_bytes),
        }
    }

    /// Records that a write has queued `bytes` bytes. `cells` counts only the new cells: some of
    /// the bytes may have gone into a cell that was already queued.
    pub(crate) fn note_sent(&mut self, cells: usize, bytes: usize) {
        match self {
            StreamFlow::Windows { package, .. } => *package -= cells as u16,
            StreamFlow::XonXoff(flow) => {
                flow.sent_bytes += bytes as u64;
                if let Some(rate) = &mut flow.rate {
                    rate.empty_at += rate.time_for(bytes as u64);
                }
            }
        }
    }
}

impl EndedFlow {
    /// Whether the client still owes a SENDME, or the XON after its XOFF. It sends these when its
    /// application reads, which may be at any time.
    pub(crate) fn awaits_reader(&self) -> bool {
        match self.signals {
            EndedSignals::Windows { sendmes } => sendmes > 0,
            EndedSignals::XonXoff { is_stopped, .. } => is_stopped,
        }
    }

    /// Counts a received DATA cell against the remaining allowance.
    pub(crate) fn note_received(&mut self) -> Result<(), CloseCause> {
        self.data_cells = self.data_cells.checked_sub(1).ok_or(CloseCause::Window)?;
        Ok(())
    }

    /// Counts a received SENDME, XON or XOFF against the remaining allowance.
    pub(crate) fn signal(&mut self, signal: Signal) -> Result<(), CloseCause> {
        use EndedSignals::{Windows, XonXoff};
        match (&mut self.signals, signal) {
            (Windows { sendmes: left @ 1.. }, Signal::Sendme) => *left -= 1,
            (XonXoff { xoffs: left @ 1.., is_stopped: stopped @ false, .. }, Signal::Xoff) => {
                *left -= 1;
                *stopped = true;
            }
            (XonXoff { is_stopped: stopped @ true, .. }, Signal::Xon(_)) => *stopped = false,
            (XonXoff { advisory_xons: left @ 1.., .. }, Signal::Xon(_)) => *left -= 1,
            _ => return Err(signal.violation()),
        }
        Ok(())
    }
}

impl Signal {
    /// Parses a stream-level SENDME, XON or XOFF.
    pub(crate) fn parse(message: &Message<'_>) -> Result<Signal, CloseCause> {
        match (message.command, message.data) {
            (command::SENDME, _) => Ok(Signal::Sendme),
            (command::XOFF, [0, ..]) => Ok(Signal::Xoff),
            (command::XON, &[0, a, b, c, d, ..]) => {
                Ok(Signal::Xon(u32::from_be_bytes([a, b, c, d])))
            }
            _ => Err(CloseCause::XonXoff),
        }
    }

    /// Returns the cause with which the circuit is closed when this signal is not allowed.
    fn violation(self) -> CloseCause {
        match self {
            Signal::Sendme => CloseCause::Sendme,
            Signal::Xoff | Signal::Xon(_) => CloseCause::XonXoff,
        }
    }
}

impl XonXoff {
    /// Returns how many further XOFFs the client may send. A client sends XOFF when its unread data
    /// passes a threshold. `bytes_per_xoff` is half of the lowest threshold that a client may use.
    /// We allow one XOFF for every `bytes_per_xoff` bytes that we have sent.
    fn xoffs_left(&self, vegas: &VegasParameters) -> u64 {
        let bytes_per_xoff =
            u64::from(vegas.xoff_client.min(vegas.xoff_exit)) * XOFF_UNIT_BYTES / 2;
        (self.sent_bytes / bytes_per_xoff.max(1)).saturating_sub(self.xoffs)
    }

    /// Returns how many further XONs without a preceding XOFF the client may send. That number
    /// grows with the bytes that we have sent.
    fn advisory_xons_left(&self, vegas: &VegasParameters) -> u64 {
        let bytes_per_xon = u64::from(vegas.xon_rate) * DATA_BYTES_MAX as u64 / 2;
        (self.sent_bytes / bytes_per_xon.max(1)).saturating_sub(self.advisory_xons)
    }

    /// Applies an XOFF. Refuses a repeated or excess XOFF, because it could serve as a side channel
    /// along the circuit.
    fn stop(&mut self, vegas: &VegasParameters) -> Result<(), CloseCause> {
        if self.is_stopped || self.xoffs_left(vegas) == 0 {
            return Err(CloseCause::XonXoff);
        }
        self.xoffs += 1;
        self.is_stopped = true;
        Ok(())
    }

    /// Applies an XON, whose rate is in kB/s, or 0 for no limit.
    fn resume(
        &mut self,
        kilobytes_per_second: u32,
        vegas: &VegasParameters,
        now: Instant,
    ) -> Result<(), CloseCause> {
        if !std::mem::take(&mut self.is_stopped) {
            if self.advisory_xons_left(vegas) == 0 {
                return Err(CloseCause::XonXoff);
            }
            self.advisory_xons += 1;
        }
        let empty_at = self.rate.as_ref().map_or(a_second_before(now), |rate| rate.empty_at);
        let bytes_per_second = u64::from(kilobytes_per_second) * 1000;
        self.rate = (kilobytes_per_second > 0).then_some(ByteRate { bytes_per_second, empty_at });
        Ok(())
    }
}

/// Returns the `empty_at` of a token bucket that is full at `now`.
fn a_second_before(now: Instant) -> Instant {
    now.checked_sub(Duration::from_secs(1)).unwrap_or(now)
}

impl ByteRate {
    /// Returns the time in which the bucket gains `bytes` tokens, rounded up.
    fn time_for(&self, bytes: u64) -> Duration {
        Duration::from_nanos((bytes * 1_000_000_000).div_ceil(self.bytes_per_second))
    }

    /// Returns how many of `wanted_bytes` may be sent now: all of them if the tokens suffice, else
    /// as many whole cells as the tokens cover. If the bucket holds less than one step
    /// ([`RATE_STEP_BYTES`]), returns the time at which it will hold one.
    fn allowance(&mut self, wanted_bytes: usize, now: Instant) -> SendAllowance {
        self.empty_at = self.empty_at.max(a_second_before(now));
        let refill_nanos = now.saturating_duration_since(self.empty_at).as_nanos();
        let tokens = (refill_nanos * u128::from(self.bytes_per_second) / 1_000_000_000) as u64;
        let step = RATE_STEP_BYTES.min(self.bytes_per_second / 2).min(wanted_bytes as u64);
        match usize::try_from(tokens).unwrap_or(usize::MAX) {
            _ if tokens < step => SendAllowance::At(self.empty_at + self.time_for(step)),
            tokens if tokens >= wanted_bytes => SendAllowance::Now(usize::MAX, wanted_bytes),
            tokens => SendAllowance::Now(usize::MAX, tokens - tokens % DATA_BYTES_MAX),
        }
    }
}
