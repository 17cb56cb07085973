//! Orders requests for circuits while they are rate-limited, because a relay refuses circuits or
//! another process has a link to the same guard. A *turn* is the permission to start one circuit.
//!
//! Each [`Purpose`] has a queue. In order of priority they hold introduction points, uploads,
//! rendezvous, and polls ([`Purpose::Look`]). A turn goes to the head of the first queue that is
//! not empty, but a poll gets one after several other requests. A full queue refuses at once.
//!
//! Only the rendezvous queue differs. It serves the newest client first, and drops the oldest when
//! full: a client waits only a few seconds, so in arrival order every turn would be too late.
//! During an upgrade every second turn may go to a client: an HSDir sends clients to the new
//! process as soon as it has accepted an upload, and those clients cannot wait for the remaining
//! uploads.
//!
//! [`crate::load`] uses this module, and does the waiting. Nothing here waits or reads a clock.

use std::collections::VecDeque;
use std::time::{Duration, Instant};

use tokio::sync::oneshot;

use crate::limits;

/// The purpose of a circuit, in order of priority.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Purpose {
    /// An introduction point: without one no client can connect.
    Point,
    /// An upload to an HSDir.
    Upload,
    /// A client's rendezvous.
    Rendezvous,
    /// The lowest priority: a poll of an HSDir's descriptor or of another instance's point, or an
    /// introduction point that the service can do without.
    Look,
}

impl Purpose {
    fn waiting_max(self) -> usize {
        match self {
            Purpose::Point => limits::POINT_TURNS_MAX,
            Purpose::Upload | Purpose::Look => limits::DESCRIPTOR_TURNS_MAX,
            Purpose::Rendezvous => limits::RENDEZVOUS_TURNS_MAX,
        }
    }

    /// Returns when a request made at `since` expires. Points, uploads and polls never expire:
    /// their own timeouts start with their turns.
    pub(crate) fn deadline(self, since: Instant) -> Option<Instant> {
        let longest = Duration::from_millis(limits::REFUSED_WAIT_MS_MAX);
        (self == Purpose::Rendezvous).then_some(since + longest)
    }
}

/// This process's share of a guard's rate limit for one address, while two processes have links
/// from that address.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum GuardShare {
    /// The old process of an upgrade, which still gets new clients. The number is its burst: the
    /// circuits that it may start without a pause.
    Old(u64),
    /// The new process of an upgrade, with its burst.
    New(u64),
    /// This process gets all new clients.
    Serving,
    /// This process gets no new clients, and exits soon.
    Leaving,
}

impl GuardShare {
    /// Returns the pause between two circuits.
    fn pause(self) -> Duration {
        Duration::from_millis(match self {
            GuardShare::Old(_) => limits::SHARE_PAUSE_MS_OLD,
            GuardShare::New(_) => limits::SHARE_PAUSE_MS_NEW,
            GuardShare::Serving => limits::SHARE_PAUSE_MS_SERVING,
            GuardShare::Leaving => limits::SHARE_PAUSE_MS_LEAVING,
        })
    }
}

/// The answer to a request for a turn.
#[derive(Debug)]
pub(crate) enum Turn {
    Now,
    /// The receiver is signalled when the request has its turn.
    Later(oneshot::Receiver<()>),
    /// Too many requests wait, or the client has left.
    Never,
}

#[derive(Debug)]
struct TurnRequest {
    /// When the request was made; for a rendezvous, when the client's introduction arrived.
    since: Instant,
    /// Signalled when the request has its turn.
    grant: oneshot::Sender<()>,
}

/// The requests that wait for a circuit, and the two limits on their rate.
#[derive(Debug, Default)]
pub(crate) struct Turns {
    /// Slows requests down after refusals.
    pub(crate) back_off: BackOff,
    /// Slows requests down while another process has links to our guards.
    pace: Option<CircuitRate>,
    /// The waiting requests, by [`Purpose`].
    waiting: [VecDeque<TurnRequest>; 4],
    /// Turns given to other purposes since the last poll's turn.
    since_poll: u32,
    /// Whether the last request taken from the queues was a client's.
    is_after_client: bool,
}

impl Turns {
    /// Ask for a turn for a request that was made at `since`.
    pub(crate) fn ask(&mut self, purpose: Purpose, since: Instant, now: Instant) -> Turn {
        self.advance(now);
        if self.is_rate_limited(now) && purpose.deadline(since).is_some_and(|until| until <= now) {
            return Turn::Never;
        }
        if self.next_turn_at(now) <= now {
            // `advance` has served all waiting requests.
            self.take(now);
            return Turn::Now;
        }
        let queue = &mut self.waiting[purpose as usize];
        queue.retain(|waiting| !waiting.grant.is_closed());
        let place = match purpose {
            Purpose::Rendezvous => queue.partition_point(|waiting| waiting.since > since),
            Purpose::Point | Purpose::Upload | Purpose::Look => queue.len(),
        };
        if place >= purpose.waiting_max() {
            return Turn::Never;
        }
        let (grant, granted) = oneshot::channel();
        queue.insert(place, TurnRequest { since, grant });
        queue.truncate(purpose.waiting_max());
        Turn::Later(granted)
    }

    /// Give the turns that are due to the waiting requests.
    pub(crate) fn advance(&mut self, now: Instant) {
        let clients = &mut self.waiting[Purpose::Rendezvous as usize];
        let is_in_time =
            |request: &TurnRequest| Purpose::Rendezvous.deadline(request.since) > Some(now);
        clients.truncate(clients.partition_point(is_in_time));
        while self.next_turn_at(now) <= now {
            let Some(first) = self.pop_next() else { return };
            // A request whose receiver is gone passes its turn on.
            if first.grant.send(()).is_ok() {
                self.take(now);
            }
        }
    }

    /// Remove and return the request with the next turn. Polls are last, but one is served after
    /// [`limits::TURNS_PER_POLL`] other requests.
    fn pop_next(&mut self) -> Option<TurnRequest> {
        use Purpose::{Look, Point, Rendezvous, Upload};
        let is_poll_due = self.since_poll >= limits::TURNS_PER_POLL;
        let [points, uploads, ..] = &self.waiting;
        let is_client_due = self.pace.is_some()
            && !self.is_after_client
            && points.is_empty()
            && uploads.len() <= limits::UPLOADS_BESIDE_CLIENTS_MAX;
        let due = [is_client_due.then_some(Rendezvous), is_poll_due.then_some(Look)];
        let mut order = due.into_iter().flatten().chain([Point, Upload, Rendezvous, Look]);
        let (purpose, first) = order
            .find_map(|purpose| Some((purpose, self.waiting[purpose as usize].pop_front()?)))?;
        self.is_after_client = purpose == Rendezvous;
        self.since_poll = if purpose == Look { 0 } else { self.since_poll.saturating_add(1) };
        Some(first)
    }

    /// Whether circuits are rate-limited now.
    pub(crate) fn is_rate_limited(&self, now: Instant) -> bool {
        self.pace.is_some() || self.back_off.is_on(now)
    }

    /// Returns how many more clients would soon get a turn. While circuits are rate-limited that is
    /// at most one, because this queue does not sort by proof-of-work effort.
    pub(crate) fn client_turns_free(&self, now: Instant) -> usize {
        let mut clients = self.waiting[Purpose::Rendezvous as usize].iter();
        match self.is_rate_limited(now) {
            true => usize::from(clients.all(|waiting| waiting.grant.is_closed())),
            false => usize::MAX,
        }
    }

    /// Whether a point or an upload waits.
    pub(crate) fn is_behind(&self) -> bool {
        let [points, uploads, ..] = &self.waiting;
        points.iter().chain(uploads).any(|waiting| !waiting.grant.is_closed())
    }

    /// When the next circuit may be asked for.
    pub(crate) fn next_turn_at(&self, now: Instant) -> Instant {
        let paced = self.pace.as_ref().map_or(now, |pace| pace.next(now));
        self.back_off.next(now).max(paced)
    }

    /// Note that a circuit is asked for.
    fn take(&mut self, now: Instant) {
        self.back_off.take(now);
        if let Some(pace) = &mut self.pace {
            pace.take(now);
        }
    }

    /// Set this process's share of the guards' rate limit; `None` gives it the whole limit.
    pub(crate) fn set_share(&mut self, share: Option<GuardShare>, now: Instant) {
        self.pace = share.map(|share| match (self.pace.take(), share) {
            (Some(pace), GuardShare::Serving | GuardShare::Leaving) => pace.with_share(share, now),
            (_, GuardShare::Old(creates) | GuardShare::New(creates)) => {
                CircuitRate::new(creates, share, now)
            }
            (None, _) => CircuitRate::new(0, share, now),
        });
        self.advance(now);
    }
}

/// A token bucket: a burst of circuits, and then one after each pause.
#[derive(Debug)]
struct CircuitRate {
    /// Circuits that may be asked for now.
    left: u64,
    left_max: u64,
    /// When a circuit was last added to `left`.
    since: Instant,
    /// The time after which one circuit is added to `left`.
    pause: Duration,
}

impl CircuitRate {
    /// Create a bucket with a burst of `creates` circuits.
    fn new(creates: u64, share: GuardShare, now: Instant) -> CircuitRate {
        CircuitRate { left: creates, left_max: creates.max(1), since: now, pause: share.pause() }
    }

    fn with_share(mut self, share: GuardShare, now: Instant) -> CircuitRate {
        self.fill(now);
        CircuitRate { pause: share.pause(), ..self }
    }

    /// When the next circuit may be asked for.
    fn next(&self, now: Instant) -> Instant {
        if self.left > 0 { now } else { self.since + self.pause }
    }

    /// Refill `left` for the time that has passed.
    fn fill(&mut self, now: Instant) {
        while self.left < self.left_max && self.since + self.pause <= now {
            self.left += 1;
            self.since += self.pause;
        }
        if self.left >= self.left_max {
            self.since = now;
        }
    }

    fn take(&mut self, now: Instant) {
        self.fill(now);
        self.left = self.left.saturating_sub(1);
    }
}

/// Estimates how many more circuits a guard would accept from this address. Every started circuit
/// counts, whether arti or we asked for it, and at whichever guard.
#[derive(Debug)]
pub(crate) struct GuardAllowance {
    /// The remaining allowance, in thousandths of a circuit.
    left_milli: u64,
    /// When `left_milli` was computed.
    at: Instant,
    /// The total of circuits started until `at`.
    started: u64,
}

/// A guard's full burst, in thousandths of a circuit.
const ALLOWANCE_MILLI: u64 = limits::GUARD_CREATES_BURST * 1_000;

impl GuardAllowance {
    pub(crate) fn new(now: Instant) -> GuardAllowance {
        GuardAllowance { left_milli: ALLOWANCE_MILLI, at: now, started: 0 }
    }

    /// Update the estimate with the total of circuits `started` until `now`.
    pub(crate) fn note(&mut self, started: u64, now: Instant) {
        let elapsed = now.saturating_duration_since(self.at).as_millis();
        let elapsed = u64::try_from(elapsed).unwrap_or(u64::MAX);
        let more = elapsed.saturating_mul(limits::GUARD_CREATES_PER_SECOND);
        let spent = started.saturating_sub(self.started).saturating_mul(1_000);
        let left = self.left_milli.saturating_add(more).min(ALLOWANCE_MILLI);
        (self.left_milli, self.at, self.started) = (left.saturating_sub(spent), now, started);
    }

    /// Record that another process has used a part of the allowance: assume that no more than
    /// [`limits::GUARD_CREATES_RESERVE`] is left.
    pub(crate) fn note_shared(&mut self) {
        self.left_milli = self.left_milli.min(limits::GUARD_CREATES_RESERVE * 1_000);
    }

    pub(crate) fn left(&self) -> u64 {
        self.left_milli / 1_000
    }
}

/// Slows requests down. It switches on when a relay has refused several circuits in a short time,
/// and off when none was refused for a while. While it is on there is a pause between two circuits,
/// which doubles with each refusal and halves with each circuit that was built.
#[derive(Debug, Default)]
pub(crate) struct BackOff {
    refused: VecDeque<Instant>,
    /// The back-off is on until this time.
    until: Option<Instant>,
    /// The pause between two circuits.
    pause: Duration,
    /// When the next circuit may be asked for.
    next: Option<Instant>,
}

impl BackOff {
    pub(crate) fn is_on(&self, now: Instant) -> bool {
        self.until.is_some_and(|until| now < until)
    }

    /// When the next circuit may be asked for.
    fn next(&self, now: Instant) -> Instant {
        match self.next {
            Some(next) if self.is_on(now) => next.max(now),
            _ => now,
        }
    }

    /// Note that a circuit is asked for.
    fn take(&mut self, now: Instant) {
        if self.is_on(now) {
            self.next = Some(self.next(now) + self.pause);
        }
    }

    /// Record a refused circuit; returns whether that has switched the back-off on.
    pub(crate) fn note_refused(&mut self, now: Instant) -> bool {
        let window = Duration::from_millis(limits::REFUSED_WINDOW_MS);
        self.refused.retain(|at| now.saturating_duration_since(*at) < window);
        self.refused.push_back(now);
        if self.refused.len() > limits::REFUSED_MAX {
            self.refused.pop_front();
        }
        let was_on = self.is_on(now);
        if !was_on && self.refused.len() < limits::REFUSED_MAX {
            return false;
        }
        let shortest = Duration::from_millis(limits::REFUSED_PAUSE_MS_MIN);
        let longest = Duration::from_millis(limits::REFUSED_PAUSE_MS_MAX);
        self.pause = if was_on { (self.pause * 2).min(longest) } else { shortest };
        self.until = Some(now + Duration::from_secs(limits::REFUSED_SLOW_SECONDS));
        !was_on
    }

    pub(crate) fn note_built(&mut self, now: Instant) {
        if self.is_on(now) {
            let shortest = Duration::from_millis(limits::REFUSED_PAUSE_MS_MIN);
            self.pause = (self.pause / 2).max(shortest);
        }
    }
}

#[cfg(test)]
mod tests;
