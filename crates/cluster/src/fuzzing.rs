//! Entry points of the fuzz targets for a cluster's two untrusted inputs: *frames*, the messages
//! between machines, and tickets.
//!
//! Called by `fuzz/` and by the tests that replay its corpora. Each entry point panics when an
//! invariant is broken, and returns whether the input was accepted. None opens a socket or a file.

use std::pin::Pin;
use std::sync::LazyLock;
use std::task::{Context, Poll};
use std::time::{Duration, SystemTime};

use futures::{AsyncRead, FutureExt as _};
use rustbalance_vault::grant::{MasterSigned, NodeGrant};
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::command::{Command, Name32, Outcome, UsedTicket, Written};
use crate::evictions::Evictions;
use crate::keys::NotGiven;
use crate::keys::join::Sealed;
use crate::limits::{CLUSTER_MEMBERS_MAX, CLUSTER_TICKET_BYTES_MAX};
use crate::link::{Identity, LinkError, Route, frame, pkcs8, read_frame};
use crate::member::NON_MEMBER_BYTES_MAX;
use crate::protocol::vault::VaultReport;
use crate::protocol::{Committed, JoinAnswer, MeetAnswer, ReportAnswer, Request};
use crate::raft::Types;
use crate::raft::wire::{AppendAnswer, SnapshotResponse, TransferLeaderResponse, VoteResponse};
use crate::state::State;
use crate::ticket::{Grant, Ticket};

/// The cluster ID, sender and recipient of the frames that the fuzz targets build.
const ROUTE: Route = Route { cluster: [7; 16], from: 3, to: 9 };

/// The key of a machine that has been evicted in [`STATE`].
const EVICTED: Name32 = Name32([8; 32]);

/// The time at which tickets are checked, in seconds since the Unix epoch.
const NOW_SECONDS: u64 = 1_800_000_000;

/// The identity of the machine that has founded the cluster. Its key signs the tickets.
static FOUNDER: LazyLock<Identity> =
    LazyLock::new(|| Identity::from_pkcs8(&pkcs8(&[1; 32])).expect("any seed is a key"));

/// The state of a cluster whose only member is the founder, after [`EVICTED`] was evicted.
static STATE: LazyLock<State> = LazyLock::new(|| {
    let found = Command::Found {
        machine: FOUNDER.public(),
        name: "a".to_owned(),
        addresses: Vec::new(),
        weight: 1,
        known: Vec::new(),
        members_min: 0,
        lost: Vec::new(),
    };
    let admit = Command::Admit {
        machine: EVICTED,
        name: "b".to_owned(),
        addresses: Vec::new(),
        weight: 1,
        ticket: Some(UsedTicket { nonce: Name32([2; 32]), until: 2, at: 1, after: 1 }),
        replaces: Vec::new(),
    };
    let mut state = State::default();
    for (index, command) in (1..).zip([found, admit, Command::Evict { member: 2 }]) {
        state.apply(index, &Written::new(&command).expect("a command is JSON"));
    }
    assert!(state.was_evicted_after(EVICTED, 2));
    state
});

/// A stream that returns at most `piece_bytes` bytes for each read.
struct PieceStream<'a> {
    /// The unread bytes.
    rest: &'a [u8],
    piece_bytes: usize,
}

impl AsyncRead for PieceStream<'_> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        _: &mut Context<'_>,
        buffer: &mut [u8],
    ) -> Poll<std::io::Result<usize>> {
        let count = buffer.len().min(self.piece_bytes);
        Poll::Ready(std::io::Read::read(&mut self.rest, &mut buffer[..count]))
    }
}

/// Fuzzes the input in three ways: as an unknown peer's bytes on a link, as the body of each type
/// of request and answer, and as Raft log commands, one per line.
pub fn cluster_frame(data: &[u8]) -> bool {
    // Read the input as a frame twice: all at once, and in small pieces.
    let [whole, split] = [usize::MAX, 1 + data.len() % 7].map(|piece_bytes| {
        let mut stream = PieceStream { rest: data, piece_bytes };
        let parsed = read::<Request>(&mut stream, NON_MEMBER_BYTES_MAX);
        let encoded = parsed.and_then(|(route, request)| frame(route, &request));
        (encoded.map_err(|error| error.to_string()), stream.rest.len())
    });
    assert_eq!(whole, split, "the answer depends on how the bytes are split");

    // Make the input the body of a frame. Take the header of a frame with a one-byte body, and
    // replace the header's last field, which is the body's length.
    let sample = frame(ROUTE, &0).expect("the frame is short");
    let length = u32::try_from(data.len()).expect("an input is short").to_be_bytes();
    let framed = [&sample[..sample.len() - 1 - length.len()], &length, data].concat();
    let grant = round_trip::<MasterSigned<NodeGrant>>(&framed);
    assert!(!grant.as_ref().is_some_and(MasterSigned::is_authentic), "a grant is forged");
    let snapshot = round_trip::<State>(&framed);
    snapshot.iter().for_each(|state| Evictions::default().add_logged(ROUTE.cluster, state));
    let accepted = [
        whole.0.is_ok(),
        grant.is_some(),
        snapshot.is_some(),
        round_trip::<Request>(&framed).is_some(),
        round_trip::<JoinAnswer>(&framed).is_some(),
        round_trip::<ReportAnswer>(&framed).is_some(),
        round_trip::<MeetAnswer>(&framed).is_some(),
        round_trip::<Vec<bool>>(&framed).is_some(),
        round_trip::<Option<Committed>>(&framed).is_some(),
        round_trip::<Option<VaultReport>>(&framed).is_some(),
        round_trip::<Result<Vec<Result<Sealed, NotGiven>>, NotGiven>>(&framed).is_some(),
        round_trip::<AppendAnswer>(&framed).is_some(),
        round_trip::<VoteResponse<Types>>(&framed).is_some(),
        round_trip::<SnapshotResponse<Types>>(&framed).is_some(),
        round_trip::<TransferLeaderResponse<Types>>(&framed).is_some(),
        apply_commands(&String::from_utf8_lossy(data)),
    ];
    accepted.contains(&true)
}

/// Fuzzes the input in three ways: as a pasted ticket, as ticket contents that a member has signed,
/// and as that signed ticket with one byte changed.
pub fn ticket(data: &[u8]) -> bool {
    let pasted = String::from_utf8_lossy(data);
    assert_eq!(Ticket::read(&pasted), Ticket::read(&Ticket::unwrapped(&pasted)));

    let text = Ticket::signed_text(data, &FOUNDER).expect("the key can sign");
    let expected = serde_json::from_slice::<Ticket>(data).ok();
    let expected = expected.filter(|ticket| {
        ticket.signer == FOUNDER.public() && text.len() <= CLUSTER_TICKET_BYTES_MAX
    });
    assert_eq!(Ticket::read(&text).ok(), expected);
    let Some(ticket) = expected else { return false };

    // Change one byte. Its position and value come from the input, so that the fuzzer varies them.
    let mut changed = text.clone().into_bytes();
    let at = usize::from(ticket.until as u16) % changed.len();
    changed[at] = ticket.nonce.0[0];
    let changed = String::from_utf8_lossy(&changed);
    assert!(changed == text || Ticket::read(&changed).is_err(), "a change is not noticed");

    let now = SystemTime::UNIX_EPOCH + Duration::from_secs(NOW_SECONDS);
    // Compare `Ticket::check` with the rules stated here, for a new and for an evicted machine:
    // * A ticket that names a machine (`holder`) admits only that machine.
    // * A ticket that names no machine must grant no keys.
    // * An evicted machine needs a ticket that was made after the eviction. `after` is the log
    //   index at which the ticket was made, and the eviction is the last entry of `STATE`.
    for machine in [Name32([9; 32]), EVICTED] {
        let is_valid = ticket.cluster == ROUTE.cluster
            && ticket.until > NOW_SECONDS
            && ticket.holder.map_or(ticket.grant == Grant::None, |holder| holder == machine)
            && (machine != EVICTED || ticket.after >= STATE.last());
        let used = ticket.check(ROUTE.cluster, &STATE, machine, now);
        assert_eq!(used.is_ok(), is_valid, "{used:?}");
        assert!(used.iter().all(|used| used.nonce == ticket.nonce && used.until >= ticket.until));
    }
    true
}

/// Reads a frame. Asserts that the text of any error has no control characters, because such errors
/// are logged.
fn read<T: DeserializeOwned>(
    stream: &mut (impl AsyncRead + Unpin),
    bytes_max: u32,
) -> Result<(Route, T), LinkError> {
    let read = read_frame(stream, bytes_max).now_or_never().expect("the stream never waits");
    read.inspect_err(|error| assert!(!error.to_string().contains(char::is_control), "{error:?}"))
}

/// Returns the message in a frame, if it has type `T`. Asserts that the message survives being
/// written and read again.
fn round_trip<T: Serialize + DeserializeOwned>(mut framed: &[u8]) -> Option<T> {
    let (route, message) = read::<T>(&mut framed, u32::MAX).ok()?;
    assert!(route == ROUTE && framed.is_empty());
    let written = frame(route, &message).expect("a parsed message can be written");
    let (route, again) = read::<T>(&mut &written[..], u32::MAX).expect("the frame is valid");
    assert_eq!(frame(route, &again).expect("the message was written before"), written);
    Some(message)
}

/// Applies each line as an entry of the Raft log. Returns whether any command was carried out.
fn apply_commands(text: &str) -> bool {
    let to_entry = |line: &str| -> Written {
        serde_json::from_value(line.into()).expect("any text is an entry")
    };
    let mut state = STATE.clone();
    let mut is_changed = false;
    for (index, line) in (STATE.last() + 1..).zip(text.lines()) {
        // An empty entry only advances the log index. A refused command must do no more than that.
        let mut unchanged = state.clone();
        unchanged.apply(index, &to_entry(""));
        // `without_leap` caps the revision counter, as the leader does for a member's command.
        match state.apply(index, &state.with_capped_counter(to_entry(line))) {
            Outcome::Refused(_) | Outcome::Unknown => assert_eq!(state, unchanged),
            _ => is_changed = true,
        }
        assert!(state.members().len() <= CLUSTER_MEMBERS_MAX);
        assert!(state.publisher().is_none_or(|lease| state.members().contains_key(&lease.holder)));
    }
    if is_changed {
        let snapshot = serde_json::to_vec(&state).expect("a state is JSON");
        assert_eq!(serde_json::from_slice::<State>(&snapshot).ok(), Some(state));
    }
    is_changed
}

#[cfg(test)]
mod tests {
    use rand::rngs::SmallRng;
    use rand::{RngExt as _, SeedableRng as _};
    use rustbalance_types::testing::replay_corpus;

    use super::{FOUNDER, Grant, Name32, PieceStream, ROUTE, Request, Route, Ticket, frame, read};
    use crate::ticket::PeerEndpoint;

    #[test]
    fn the_corpus_of_frames_breaks_no_invariant() {
        replay_corpus("cluster_frame", super::cluster_frame);
    }

    #[test]
    fn the_corpus_of_tickets_breaks_no_invariant() {
        replay_corpus("ticket", super::ticket);
    }

    #[test]
    fn a_strangers_text_is_escaped_in_the_error() {
        let sent = frame(ROUTE, &"\u{1b}[2J\nforged line").expect("the frame is short");
        let error = read::<Request>(&mut &sent[..], u32::MAX).err().expect("not a request");
        assert!(error.to_string().contains(r"\u{1b}[2J\nforged line"), "{error}");
    }

    /// A generator whose seed is printed.
    fn seeded() -> SmallRng {
        let seed = rand::random();
        println!("seed {seed}");
        SmallRng::seed_from_u64(seed)
    }

    /// A few texts, with characters that JSON escapes and with any others.
    fn texts(random: &mut SmallRng) -> Vec<String> {
        let mut texts = vec![String::new(); random.random_range(0..4)];
        for text in &mut texts {
            for _ in 0..random.random_range(0..10) {
                text.extend([char::from(random.random::<u8>()), random.random()]);
            }
        }
        texts
    }

    #[test]
    fn any_frame_is_read_as_it_was_written_and_takes_no_later_byte() {
        let mut random = seeded();
        for _ in 0..500 {
            let route =
                Route { cluster: random.random(), from: random.random(), to: random.random() };
            let addresses = texts(&mut random);
            let mut sent = frame(route, &Request::Moved(addresses.clone())).expect("a short frame");
            sent.extend(b"next");
            let mut stream = PieceStream { rest: &sent, piece_bytes: random.random_range(1..64) };
            let (found, request) = read(&mut stream, u32::MAX).expect("the frame is valid");
            assert!(matches!(request, Request::Moved(found) if found == addresses));
            assert_eq!((found, stream.rest), (route, &b"next"[..]));
        }
    }

    #[test]
    fn any_ticket_is_read_as_it_was_signed() {
        let mut random = seeded();
        for _ in 0..200 {
            let endpoint =
                PeerEndpoint { machine: Name32(random.random()), addresses: texts(&mut random) };
            let ticket = Ticket {
                cluster: random.random(),
                lifts: random.random_bool(0.5).then(|| random.random()).into_iter().collect(),
                commands_ms: random.random_bool(0.5).then(|| random.random()),
                settings: None,
                nonce: Name32(random.random()),
                until: random.random(),
                grant: [Grant::None, Grant::Credentials, Grant::Master][random.random_range(0..3)],
                holder: random.random_bool(0.5).then(|| Name32(random.random())),
                endpoints: vec![endpoint; random.random_range(0..4)],
                signer: FOUNDER.public(),
                after: random.random(),
            };
            assert_eq!(Ticket::read(&ticket.sign(&FOUNDER).expect("the key can sign")), Ok(ticket));
        }
    }
}
