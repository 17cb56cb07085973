//! Observes the cells of a link to a relay, in both directions, and changes none. It records two
//! facts in the link's [`FirstHop`]: the relay's identity, and how the relay answers CREATE cells.
//! The link's pacing and its samples get the round trips of those cells.
//!
//! Neither fact is available otherwise. arti does not report when a relay refuses one of arti's own
//! circuits. If the link goes through an `outbound_proxy`, the socket's address does not identify
//! the relay. The formats are those of tor-spec, "Cell format", and of cert-spec.
//!
//! The identity is taken from the first CERTS cell, which is the cell that arti verifies. It is
//! recorded only after arti has accepted the handshake by sending NETINFO.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime};

use rustbalance_circuit::cell::BODY_AT;
use rustbalance_circuit::cell::command::{
    CERTS, CREATE_FAST, CREATE2, CREATED_FAST, CREATED2, DESTROY, NETINFO,
};
use rustbalance_runtime::time;
use tor_bytes::Reader;

use crate::first_hop::{FirstHop, RelayIdentity};
use crate::multiplexer::LinkCell;
use crate::registry::{LinkRecord, is_proxy};
use crate::samples::LinkSamples;
use crate::trusted_time;

/// The type of the certificate that a relay's identity key has signed.
const IDENTITY_V_SIGNING: u8 = 4;
/// The type of the certificate extension that contains the identity key.
const SIGNED_WITH_KEY: u8 = 4;

/// The shortest time between two updates of `FirstHop::heard_at`, each of which takes a lock.
const HEARD_INTERVAL: Duration = Duration::from_secs(1);

/// The circuits whose CREATE has no answer yet, each with the time at which it was sent.
#[derive(Default)]
struct UnansweredCreates {
    /// The number of each circuit's CREATE, in the order of sending.
    by_circuit: HashMap<u32, u64>,
    by_age: BTreeMap<u64, Instant>,
    last_number: u64,
}

impl UnansweredCreates {
    fn insert(&mut self, circuit: u32, now: Instant) {
        self.remove(circuit);
        self.last_number += 1;
        self.by_circuit.insert(circuit, self.last_number);
        self.by_age.insert(self.last_number, now);
    }

    /// Whether the circuit's CREATE was sent before all others.
    fn is_oldest(&self, circuit: u32) -> bool {
        self.by_circuit.get(&circuit).is_some_and(|own| self.by_age.keys().next() == Some(own))
    }

    /// Removes a circuit, and returns whether it was present.
    fn remove(&mut self, circuit: u32) -> bool {
        self.take(circuit).is_some()
    }

    /// Removes a circuit, and returns when its CREATE was sent.
    fn take(&mut self, circuit: u32) -> Option<Instant> {
        self.by_age.remove(&self.by_circuit.remove(&circuit)?)
    }
}

/// Observes the cells of one link, and keeps the link's [`FirstHop`] up to date.
#[derive(Default)]
pub(crate) struct FirstHopObserver {
    /// The unverified identity in the first CERTS cell. The outer `None` means no CERTS yet; the
    /// inner `None` means that the cell had no identity.
    claimed_identity: Option<Option<RelayIdentity>>,
    unanswered: UnansweredCreates,
    /// The shortest round trip of a CREATE2 on this link.
    shortest_round_trip: Option<Duration>,
    /// The shortest one since the last call of [`Self::take_create_delay`].
    recent_round_trip: Option<Duration>,
    first_hop: FirstHop,
    /// The shared record from which other components read `first_hop`. It is `None` if the link was
    /// not opened on one of RustBalance's main threads (a data core or the control core).
    record: Option<Arc<LinkRecord>>,
}

impl FirstHopObserver {
    pub(crate) fn new(record: Option<Arc<LinkRecord>>) -> FirstHopObserver {
        FirstHopObserver { record, ..FirstHopObserver::default() }
    }

    /// Records that bytes have arrived from the relay. This clears `silent_since`, the time of the
    /// first CREATE that was sent after the relay's last byte.
    pub(crate) fn note_alive(&mut self) {
        let now = time::cached_now();
        let is_due = self.first_hop.heard_at.is_none_or(|at| at + HEARD_INTERVAL <= now);
        if self.first_hop.silent_since.take().is_some() || is_due {
            self.first_hop.heard_at = Some(now);
            self.update_record();
        }
    }

    /// Records that the process which offered the link used the relay as a guard.
    pub(crate) fn note_guard(&mut self) {
        self.first_hop.is_guard = true;
    }

    /// Records the time that the relay has reported. Clients choose the relays of direct links, so
    /// those do not count.
    pub(crate) fn note_relay_time(&self, time: SystemTime) {
        if let Some(record) = self.record.as_ref().filter(|record| !record.is_direct()) {
            let peer = Some(record.peer).filter(|peer| !is_proxy(*peer));
            trusted_time::note_relay(record.number, peer, time);
        }
    }

    /// Forgets the unanswered CREATEs. Called when another process has taken over the socket,
    /// because the answers may now reach that process.
    pub(crate) fn forget_unanswered(&mut self) {
        self.unanswered = UnansweredCreates::default();
        self.first_hop.silent_since = None;
        self.update_record();
    }

    /// Records a cell from the relay.
    #[inline]
    pub(crate) fn received(&mut self, LinkCell { circuit, command, bytes }: LinkCell<'_>) {
        #[cfg(debug_assertions)]
        tracing::trace!(circuit, command, "a cell has come");
        match command {
            CERTS if self.claimed_identity.is_none() => {
                // The body of a variable-length cell follows a two-byte length.
                self.claimed_identity = Some(parse_identity(&bytes[BODY_AT + 2..]).ok().flatten())
            }
            CREATED2 => {
                let Some(asked_at) = self.unanswered.take(circuit) else { return };
                self.note_round_trip(time::cached_now().saturating_duration_since(asked_at));
                self.first_hop.created_at = Some(time::cached_now());
                self.first_hop.refused_in_a_row = 0;
            }
            DESTROY => {
                let is_oldest = self.unanswered.is_oldest(circuit);
                if !self.unanswered.remove(circuit) {
                    return;
                }
                self.first_hop.refused_at = Some(time::cached_now());
                self.first_hop.refused_in_a_row =
                    self.first_hop.refused_in_a_row.saturating_add(is_oldest.into());
            }
            CREATED_FAST if self.unanswered.remove(circuit) => {}
            _ => return,
        }
        self.update_record();
    }

    /// Records a cell that is sent to the relay.
    #[inline]
    pub(crate) fn sent(&mut self, LinkCell { circuit, command, .. }: LinkCell<'_>) {
        #[cfg(debug_assertions)]
        tracing::trace!(circuit, command, "a cell has left");
        match command {
            NETINFO => self.first_hop.relay = self.claimed_identity.flatten(),
            CREATE2 | CREATE_FAST => {
                // Multi-hop circuits begin with CREATE2, directory requests with CREATE_FAST.
                self.first_hop.is_guard |= command == CREATE2;
                self.first_hop.is_dir_cache |= command == CREATE_FAST;
                self.first_hop.silent_since.get_or_insert_with(time::cached_now);
                self.unanswered.insert(circuit, time::cached_now());
            }
            DESTROY if self.unanswered.remove(circuit) => {}
            _ => return,
        }
        self.update_record();
    }

    /// Returns how much longer than the link's shortest round trip of a CREATE2 the shortest one
    /// since the last call was; `None` if there was none.
    pub(crate) fn take_create_delay(&mut self) -> Option<Duration> {
        Some(self.recent_round_trip.take()? - self.shortest_round_trip?)
    }

    fn note_round_trip(&mut self, round_trip: Duration) {
        for shortest in [&mut self.shortest_round_trip, &mut self.recent_round_trip] {
            *shortest = Some(shortest.map_or(round_trip, |earlier| earlier.min(round_trip)));
        }
        if let Some((record, shortest)) = self.record.as_ref().zip(self.shortest_round_trip) {
            *record.samples.lock() += LinkSamples::of_create(round_trip - shortest);
        }
    }

    /// Updates two times in `first_hop`, and copies `first_hop` to the shared record.
    ///
    /// `asked_at` is when the oldest unanswered CREATE was sent. `late_at` is when a CREATE was
    /// last found to be overdue. That check uses the previous `asked_at`, so it also covers a
    /// CREATE whose late answer has just arrived.
    fn update_record(&mut self) {
        let now = time::cached_now();
        if self.first_hop.is_late(now) {
            self.first_hop.late_at = Some(now);
        }
        self.first_hop.asked_at = self.unanswered.by_age.values().next().copied();
        if let Some(record) = &self.record {
            record.set_first_hop(self.first_hop);
        }
    }
}

/// Parses the relay's Ed25519 identity from the body of a CERTS cell.
fn parse_identity(certs: &[u8]) -> tor_bytes::Result<Option<RelayIdentity>> {
    let mut certs = Reader::from_slice(certs);
    for _ in 0..certs.take_u8()? {
        let kind = certs.take_u8()?;
        let length = certs.take_u16()?;
        let mut certificate = Reader::from_slice(certs.take(length.into())?);
        if kind != IDENTITY_V_SIGNING {
            continue;
        }
        // Version, type, expiry, type of the certified key, and that key.
        certificate.advance(1 + 1 + 4 + 1 + 32)?;
        for _ in 0..certificate.take_u8()? {
            let length = certificate.take_u16()?;
            let kind = certificate.take_u8()?;
            let _flags = certificate.take_u8()?;
            let data = certificate.take(length.into())?;
            if kind == SIGNED_WITH_KEY {
                return Ok(data.try_into().ok());
            }
        }
    }
    Ok(None)
}

#[cfg(test)]
pub(crate) mod tests {
    use std::time::Duration;

    use super::{
        CERTS, CREATE_FAST, CREATE2, CREATED_FAST, CREATED2, DESTROY, FirstHopObserver, LinkCell,
        NETINFO,
    };

    /// The relay's identity.
    const IDENTITY: [u8; 32] = [9; 32];

    /// A cell of fixed length.
    fn cell(circuit: u32, command: u8) -> Vec<u8> {
        [&circuit.to_be_bytes()[..], &[command], &[0; 509]].concat()
    }

    /// CERTS with a certificate of another type, and the one that names the identity.
    pub(crate) fn certs(identity: [u8; 32]) -> Vec<u8> {
        let signing = [&[1, 4][..], &[0; 37], &[1, 0, 32, 4, 0], &identity, &[0; 64]].concat();
        let body = [&[2, 1, 0, 3, 7, 7, 7, 4, 0, 140][..], &signing].concat();
        [&[0, 0, 0, 0, CERTS, 0, 150][..], &body].concat()
    }

    #[test]
    fn relay_and_answers_are_known() {
        let mut link = FirstHopObserver::new(None);
        let mut exchange = |sent: &[Vec<u8>], received: &[Vec<u8>]| {
            sent.iter().for_each(|bytes| link.sent(LinkCell::new(bytes)));
            for bytes in received {
                link.note_alive();
                link.received(LinkCell::new(bytes));
            }
            link.first_hop
        };
        let handshake = [certs(IDENTITY), cell(0, NETINFO)];
        let opened = exchange(&[], &handshake);
        assert_eq!(opened.relay, None, "arti has not accepted it yet");
        let cache = exchange(&[cell(0, NETINFO), cell(1, CREATE_FAST)], &[cell(1, CREATED_FAST)]);
        assert_eq!((cache.relay, cache.guard()), (Some(IDENTITY), None));
        let asked = exchange(&[2, 3, 4].map(|id| cell(id, CREATE2)), &[]);
        assert_eq!(asked.guard(), Some(IDENTITY));
        assert!(asked.asked_at.is_some() && asked.silent_since.is_some());
        // A DESTROY is not a refusal if the circuit was created, or if we destroyed it first.
        let ends = [cell(2, CREATED2), cell(2, DESTROY), cell(3, DESTROY)];
        let ended = exchange(&[cell(3, DESTROY)], &ends);
        assert!(ended.created_at.is_some() && ended.refused_at.is_none());
        assert!(ended.asked_at.is_some() && ended.silent_since.is_none());
        let refused = exchange(&[], &[cell(4, DESTROY)]);
        assert!(refused.refused_at.is_some() && refused.asked_at.is_none());
        assert_eq!(refused.refused_in_a_row, 1);
        assert_eq!(exchange(&[cell(5, CREATE2)], &[cell(5, CREATED2)]).refused_in_a_row, 0);
    }

    #[test]
    fn a_refusal_that_overtakes_an_accepted_create_is_not_in_a_row() {
        let in_a_row = |refused: &[u32]| {
            let mut link = FirstHopObserver::new(None);
            (1..=5).rev().for_each(|id| link.sent(LinkCell::new(&cell(id, CREATE2))));
            refused.iter().for_each(|id| link.received(LinkCell::new(&cell(*id, DESTROY))));
            link.first_hop.refused_in_a_row
        };
        assert_eq!([&[5, 4, 3, 2][..], &[5, 3, 2, 1], &[4, 3, 2, 1]].map(in_a_row), [4, 1, 0]);
    }

    #[test]
    fn the_delay_of_creates_is_their_shortest_recent_round_trip_above_the_shortest_of_all() {
        let mut link = FirstHopObserver::new(None);
        let mut delay_after = |round_trips_ms: &[u64]| {
            round_trips_ms.iter().for_each(|ms| link.note_round_trip(Duration::from_millis(*ms)));
            link.take_create_delay().map(|delay| delay.as_millis())
        };
        let delays = [&[][..], &[90, 40], &[900, 540, 700], &[], &[30]].map(&mut delay_after);
        assert_eq!(delays, [None, Some(0), Some(500), None, Some(0)]);
        link.sent(LinkCell::new(&cell(1, CREATE2)));
        for is_first_answer in [true, false] {
            link.received(LinkCell::new(&cell(1, CREATED2)));
            assert_eq!(link.take_create_delay().is_some(), is_first_answer);
        }
    }

    /// arti reads no cell after the relay's NETINFO until it has sent its own NETINFO.
    #[test]
    fn a_second_certs_does_not_change_the_identity() {
        let mut link = FirstHopObserver::new(None);
        for bytes in [certs(IDENTITY), cell(0, NETINFO), certs([1; 32])] {
            link.received(LinkCell::new(&bytes));
        }
        link.sent(LinkCell::new(&cell(0, NETINFO)));
        assert_eq!(link.first_hop.relay, Some(IDENTITY));
    }
}
