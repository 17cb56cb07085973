//! Shares a link between the two processes of a [hand-over](crate::handover). The *host* has the
//! TCP socket and the TLS state. The *guest* exchanges cells with the host over a unix socket,
//! without TLS, and the host treats it like one more circuit engine. The *exporter*, which has
//! offered the link, is the host at first. When the *importer* asks for the TLS state with TAKE,
//! the two swap roles:
//!
//! ```text
//!   exporter                                             importer
//!   is the host               <------- cells ------->    is the guest
//!   stops sending cells       <------- TAKE ---------    stops sending cells
//!   flushes its TLS records to the kernel
//!   stops receiving from the relay
//!   exports the TLS state     --- STATE, STATE_END ->    starts to use the TCP socket
//!   is the guest              <------- cells ------->    is the host
//! ```
//!
//! The guest's cells keep their order in the unix socket. So the host does not read ahead, and the
//! guest sizes the socket's buffer by its [budget](crate::shared::budget). Otherwise a slow link
//! would hold seconds of the guest's downloads, and serve the host only between large pieces.
//!
//! The export consumes the TLS state, so the two processes never both encrypt with it. If either
//! process fails after the exporter has stopped receiving, the link closes. It also closes if the
//! state does not arrive in time.
//!
//! TAKE, STATE and STATE_END are variable-length cells that exist only on the unix socket. A relay
//! cannot forge them, because the host forwards only the cells of the guest's circuits.

use std::io;
use std::net::{Shutdown, TcpStream};
use std::os::fd::{AsFd as _, OwnedFd};
use std::os::unix::net::UnixStream;
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use rustbalance_circuit::cell::{BODY_AT, command};
use rustbalance_runtime::ring::{Socket, pool};
use rustbalance_runtime::time::{self, Sleep};
use tor_bytes::Reader;
use zeroize::Zeroizing;

use super::LinkConnection;
use crate::limits;
use crate::multiplexer::{Framer, LinkCell, LinkParty, Multiplexer};
use crate::offer::OfferedLink;
use crate::shared::parties::GUEST_PORT;
use crate::stream::LinkStream;
use crate::tls::{RecordLayer, TlsSession};

/// The guest requests the TLS state. It sends no further cell until it is the host.
const TAKE: u8 = 0xf0;
/// A chunk of the exported state. The whole state is the TLS state, with a two-byte length prefix,
/// followed by the multiplexer's state.
const STATE: u8 = 0xf1;
/// All chunks of the state have been sent.
const STATE_END: u8 = 0xf2;

/// The guest as an owner of circuits in the host's multiplexer.
const GUEST: LinkParty = LinkParty::Engine(GUEST_PORT);

/// This process's state for sharing the link with the other process.
#[derive(Default)]
pub(super) struct Forwarding {
    /// Splits the other process's bytes into cells.
    framer: Framer,
    step: HandoverStep,
    /// In the host: the unix socket to the guest.
    guest_socket: Option<Socket>,
    /// In the host: a timer that expires if the guest's socket stays full for too long.
    stall_timer: Option<Sleep>,
    /// In the importer: a timer that expires if the state does not arrive.
    state_timer: Option<Sleep>,
    /// Whether this process has sent a file descriptor of the TCP socket to another process.
    was_fd_shared: bool,
    /// In the importer: the received file descriptor of the TCP socket, until it is adopted.
    tcp_fd: Option<OwnedFd>,
}

/// The progress of the TLS state's hand-over to the importer.
#[derive(Default)]
enum HandoverStep {
    /// Cells flow both ways.
    #[default]
    Idle,
    /// The exporter waits until it has written all its records to the kernel.
    Flushing,
    /// The exporter has stopped receiving, and decrypts the records that io_uring still holds.
    Stopped,
    /// The importer has sent TAKE. The field collects the chunks of the state.
    AwaitingState(Zeroizing<Vec<u8>>),
}

impl Forwarding {
    fn set_guest_socket(&mut self, socket: Socket) {
        socket.stop_reading_ahead();
        self.guest_socket = Some(socket);
    }
}

impl LinkConnection {
    /// Creates the importer's connection, as the guest, for a link that the exporter offers.
    /// The relay's recorded handshake cells are queued for arti.
    pub(crate) fn inherited(
        stream: LinkStream,
        tcp_fd: OwnedFd,
        offer: &OfferedLink,
    ) -> LinkConnection {
        let mut connection = LinkConnection::new(stream, None, offer.certificate.clone());
        connection.forwarding.framer = Framer::after_versions();
        connection.forwarding.tcp_fd = Some(tcp_fd);
        connection.multiplexer = Multiplexer::inherited();
        connection.parties.transcript.delay = offer.age;
        connection.multiplexer.receive(&offer.cells, time::cached_now(), &mut connection.parties);
        if offer.is_guard {
            connection.parties.observer.note_guard();
        }
        connection
    }

    pub(crate) fn leads_to_guard(&self) -> bool {
        // `record` holds the link's counters and state. A direct link carries the one-hop circuits
        // of single onion mode, and never counts as a link to a guard.
        let record = self.stream.record().filter(|record| !record.is_direct());
        record.is_some_and(|record| record.first_hop().guard().is_some())
    }

    /// Whether the link stays open for the guest after arti has dropped it as idle. A link to a
    /// guard never stays open: arti would dial the guard again, and the guard would see two links.
    pub(crate) fn stays_for_guest(&self) -> bool {
        self.has_guest() && self.parties.engines.ports.is_empty() && !self.leads_to_guard()
    }

    /// Whether the link can pass to another process. A TLS 1.2 link cannot: its state stays in
    /// OpenSSL.
    pub(crate) fn can_hand_over(&mut self) -> bool {
        matches!(self.session, Some(TlsSession::InPlace(_))) && self.stream.ring_socket().is_ok()
    }

    pub(crate) fn is_guest(&self) -> bool {
        self.session.is_none()
    }

    pub(crate) fn has_guest(&self) -> bool {
        self.forwarding.guest_socket.is_some()
    }

    /// Whether the TLS state is being handed over. No cell may be sent meanwhile.
    pub(crate) fn is_handing_over(&self) -> bool {
        !matches!(self.forwarding.step, HandoverStep::Idle)
    }

    /// Adds a guest, replacing any earlier guest. Returns the file descriptors for the guest: its
    /// end of the unix socket, and the TCP socket.
    pub(crate) fn add_guest(&mut self) -> io::Result<[OwnedFd; 2]> {
        self.remove_guest();
        self.send_netinfo();
        let (ours, theirs) = UnixStream::pair()?;
        let socket = self.stream.ring_socket()?;
        let tcp_fd = socket.as_fd().try_clone_to_owned()?;
        let ours = socket.adopt_beside(ours.into())?;
        self.forwarding.set_guest_socket(ours);
        self.forwarding.framer = Framer::after_versions();
        self.forwarding.was_fd_shared = true;
        Ok([theirs.into(), tcp_fd])
    }

    /// Close the guest's socket, and destroy its circuits.
    pub(crate) fn remove_guest(&mut self) {
        if self.forwarding.guest_socket.take().is_some() {
            self.forwarding.step = HandoverStep::Idle;
            self.forwarding.stall_timer = None;
            self.parties.for_guest.clear();
            self.detach(GUEST_PORT);
        }
    }

    /// In the importer: asks the host for the TLS state, by sending TAKE.
    pub(crate) fn ask_for_state(&mut self) {
        if self.forwarding.tcp_fd.is_some() && !self.is_handing_over() {
            self.send_message(TAKE, &[]);
            self.forwarding.step = HandoverStep::AwaitingState(Zeroizing::default());
        }
    }

    /// In the importer: fails once the state is overdue. The TCP connection is shut down then,
    /// because a host that hangs would keep it open beside the next link to the relay.
    pub(crate) fn check_state_timer(&mut self, cx: &mut Context<'_>) -> io::Result<()> {
        let Forwarding { step: HandoverStep::AwaitingState(_), state_timer, tcp_fd, .. } =
            &mut self.forwarding
        else {
            return Ok(());
        };
        let wait_max = Duration::from_secs(limits::LINK_STATE_SECONDS_MAX);
        if Pin::new(state_timer.get_or_insert_with(|| time::sleep(wait_max))).poll(cx).is_pending()
        {
            return Ok(());
        }
        tracing::warn!("the old process does not hand a link over: closing the link");
        if let Some(tcp_fd) = tcp_fd.take() {
            // Fails only for a connection that has ended.
            let _ = TcpStream::from(tcp_fd).shutdown(Shutdown::Both);
        }
        Err(io::ErrorKind::TimedOut.into())
    }

    /// Forwards the guest's next cells to the relay, or removes a guest that has disconnected.
    /// Returns `Ready` in both cases.
    pub(crate) fn poll_guest(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let Some(guest) = &self.forwarding.guest_socket else { return Poll::Pending };
        match ready!(guest.poll_take(cx)) {
            Ok(bytes) if !bytes.is_empty() => self.receive_forwarded(bytes)?,
            _ => self.remove_guest(),
        }
        Poll::Ready(Ok(()))
    }

    /// Forwards to the guest the cells that the relay has sent for it. Returns `Ready` if the
    /// guest's socket has room for more, or if there is no guest. Removes a guest whose socket
    /// stays full for too long.
    pub(crate) fn poll_guest_room(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        let Forwarding { guest_socket: Some(guest), stall_timer, .. } = &mut self.forwarding else {
            return Poll::Ready(());
        };
        let range = 0..self.parties.for_guest.len();
        if !range.is_empty() {
            guest.send_parts(std::mem::take(&mut self.parties.for_guest), &[range]);
        }
        // A guest that has exited is not removed here, but by `poll_guest` after its last cells.
        if guest.poll_room(cx).is_ready() {
            *stall_timer = None;
            return Poll::Ready(());
        }
        let stall_max = Duration::from_millis(limits::GUEST_STALL_MS_MAX);
        ready!(Pin::new(stall_timer.get_or_insert_with(|| time::sleep(stall_max))).poll(cx));
        tracing::warn!("the other process of the upgrade reads no cell: closing its circuits");
        self.remove_guest();
        cx.waker().wake_by_ref();
        Poll::Ready(())
    }

    /// Stops receiving from the relay, once the guest has sent TAKE and all records are flushed.
    pub(crate) fn stop_when_flushed(&mut self, cx: &mut Context<'_>) -> io::Result<()> {
        if let HandoverStep::Flushing = self.forwarding.step {
            let socket = self.stream.ring_socket()?;
            if socket.poll_sent(cx)?.is_ready() {
                socket.stop_receiving();
                self.forwarding.step = HandoverStep::Stopped;
            }
        }
        Ok(())
    }

    /// Called when the stream yields no more bytes. If receiving was stopped for a hand-over, sends
    /// the TLS and multiplexer state to the importer, and continues as the guest. Returns `None`
    /// if the link has ended instead.
    pub(crate) fn send_state(&mut self) -> Option<()> {
        let HandoverStep::Stopped = std::mem::take(&mut self.forwarding.step) else { return None };
        let TlsSession::InPlace(layer) = self.session.take()? else { return None };
        let tls_state = layer.export()?;
        // The limit would stay with the socket, and the importer does not know of it.
        self.stream.set_pacing_rate(None);
        *self.stream.ring_socket().ok()? = self.forwarding.guest_socket.take()?;
        let length = u16::try_from(tls_state.len()).ok()?.to_be_bytes();
        let multiplexer_state = self.multiplexer.export(GUEST);
        let state = Zeroizing::new([&length[..], &tls_state, &multiplexer_state].concat());
        state.chunks(u16::MAX.into()).for_each(|part| self.send_message(STATE, part));
        self.send_message(STATE_END, &[]);
        // The relay's answers to pending CREATE cells may now reach the other process instead.
        self.parties.observer.forget_unanswered();
        Some(())
    }

    /// Handles a buffer of bytes from the other process.
    pub(super) fn receive_forwarded(&mut self, bytes: Vec<u8>) -> io::Result<()> {
        let mut framer = std::mem::take(&mut self.forwarding.framer);
        let mut for_relay = Vec::new();
        let mut is_valid = true;
        framer.read(&bytes, |cell| {
            is_valid = is_valid && self.handle_cell(cell, &mut for_relay).is_some();
        });
        self.forwarding.framer = framer;
        pool::recycle(bytes);
        self.send_for_engine(GUEST_PORT, for_relay);
        is_valid.then_some(()).ok_or_else(|| io::ErrorKind::InvalidData.into())
    }

    /// Handles a cell from the other process. In the host, a cell for the relay is appended to
    /// `for_relay`. Returns `None` if the link has to close.
    fn handle_cell(&mut self, cell: LinkCell<'_>, for_relay: &mut Vec<u8>) -> Option<()> {
        let is_guest = self.is_guest();
        match (cell.command, &mut self.forwarding.step) {
            (TAKE, step @ HandoverStep::Idle) if !is_guest => *step = HandoverStep::Flushing,
            (STATE, HandoverStep::AwaitingState(state))
                if state.len() < limits::LINK_STATE_BYTES_MAX =>
            {
                state.extend_from_slice(&cell.bytes[BODY_AT + 2..]);
            }
            (STATE_END, HandoverStep::AwaitingState(state)) => {
                let state = std::mem::take(state);
                self.become_host(&state)?;
            }
            (TAKE | STATE | STATE_END, _) => return None,
            // Not forwarded: the host does the padding of the link itself.
            (command::PADDING | command::VERSIONS | command::VARIABLE.., _) => {}
            _ if is_guest => {
                self.parties.observer.note_alive();
                self.multiplexer.receive(cell.bytes, time::cached_now(), &mut self.parties);
            }
            (_, HandoverStep::Idle) => for_relay.extend_from_slice(cell.bytes),
            _ => return None,
        }
        Some(())
    }

    /// Imports the received state, and switches from the unix socket to the TCP socket. The unix
    /// socket then leads to the new guest. Returns `None` if the link has to close.
    fn become_host(&mut self, state: &[u8]) -> Option<()> {
        let mut state = Reader::from_slice(state);
        let length = state.take_u16().ok()?;
        let layer = RecordLayer::import(state.take(length.into()).ok()?)?;
        self.multiplexer.import(state, GUEST, time::cached_now(), &mut self.parties).ok()?;
        let socket = self.stream.ring_socket().ok()?;
        let adopted = socket.adopt_beside(self.forwarding.tcp_fd.take()?).ok()?;
        self.forwarding.set_guest_socket(std::mem::replace(socket, adopted));
        self.stream.note_connected();
        self.forwarding.step = HandoverStep::Idle;
        self.forwarding.state_timer = None;
        self.session = Some(TlsSession::InPlace(Box::new(layer)));
        Some(())
    }

    /// Sends TAKE, STATE or STATE_END to the other process. `body` has at most 65,535 bytes.
    fn send_message(&mut self, command: u8, body: &[u8]) {
        let [high, low] = (body.len() as u16).to_be_bytes();
        self.send([&[0, 0, 0, 0, command, high, low], body].concat());
    }
}

/// Shuts the TCP connection down if another process may have a file descriptor for it. Closing is
/// not enough: if that process hangs, its descriptor keeps the connection open. The guard would
/// then see two links from this address as soon as the next link opens.
impl Drop for LinkConnection {
    fn drop(&mut self) {
        if self.forwarding.was_fd_shared && !self.is_guest() {
            // Fails only for a connection that has ended.
            let _ = self.stream.shut_down();
        }
    }
}
