//! The order of requests for circuits while they have to be made slowly: a relay refuses circuits,
//! or another process has a link to the same guard.
//!
//! ```text
//!   points       --.
//!   uploads      ---+--> one at a time: the first that waits in the first row that has one,
//!   rendezvous   ---+    and a poll after several others (a full row: refused at once)
//!   polls        --'
//! ```
//!
//! The first rendezvous is that of the newest client, and a full row of them drops the oldest: a
//! client waits for some seconds only, so in the order of arrival each turn would come too late.
//! During an upgrade every second turn may be a client's: an HSDir sends clients to the new process
//! as soon as it has taken an upload, and they cannot wait for all other uploads.
//!
//! [`crate::load`] uses it, and does the waiting. Nothing here waits or reads a clock.

use std::collections::VecDeque;
use std::time::{Duration, Instant};

use tokio::sync::oneshot;

use crate::limits;

/// What a circuit is for, in the order in which they have their turns.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Purpose {
    /// An introduction point: without one no client can come.
    Point,
    /// An upload to an HSDir.
    Upload,
    /// A client's rendezvous.
    Rendezvous,
    /// A poll: to see what an HSDir holds, or whether another instance's point is there; or an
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

    /// Until when a request that has waited `since` then is of use. Points, uploads and polls wait
    /// for as long as it takes: their own deadlines begin with their turns.
    pub(crate) fn deadline(self, since: Instant) -> Option<Instant> {
        let longest = Duration::from_millis(limits::REFUSED_WAIT_MS_MAX);
        (self == Purpose::Rendezvous).then_some(since + longest)
    }
}

/// What this process may take of what a guard allows one address, while two processes have links
/// from that address.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum GuardShare {
    /// Clients come to this process, and another takes over from it: so many circuits at once.
    Old(u64),
    /// This process takes over: so many circuits at once.
    New(u64),
    /// All new clients come to this process.
    Serving,
    /// No new client comes to this process, which ends soon.
    Leaving,
}

impl GuardShare {
    /// Between two circuits.
    fn pause(self) -> Duration {
        Duration::from_millis(match self {
            GuardShare::Old(_) => limits::SHARE_PAUSE_MS_OLD,
            GuardShare::New(_) => limits::SHARE_PAUSE_MS_NEW,
            GuardShare::Serving => limits::SHARE_PAUSE_MS_SERVING,
            GuardShare::Leaving => limits::SHARE_PAUSE_MS_LEAVING,
        })
    }
}

#[derive(Debug)]
pub(crate) enum Turn {
    Now,
    /// The receiver is told when the turn has come.
    Later(oneshot::Receiver<()>),
    /// Too many requests wait, or the client has left.
    Never,
}

#[derive(Debug)]
struct TurnRequest {
    /// When it was made; for a rendezvous, when the client's introduction arrived.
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
    /// Turns of other purposes since the last poll.
    since_poll: u32,
    /// Whether the last request that had to wait was a client's.
    is_after_client: bool,
}

impl Turns {
    /// Ask for a turn, for what has waited `since` then.
    pub(crate) fn ask(&mut self, purpose: Purpose, since: Instant, now: Instant) -> Turn {
        self.advance(now);
        if self.is_slow(now) && purpose.deadline(since).is_some_and(|until| until <= now) {
            return Turn::Never;
        }
        if self.next(now) <= now {
            // `advance` has served all waiting requests.
            self.take(now);
            return Turn::Now;
        }
        let row = &mut self.waiting[purpose as usize];
        row.retain(|waiting| !waiting.grant.is_closed());
        let place = match purpose {
            Purpose::Rendezvous => row.partition_point(|waiting| waiting.since > since),
            Purpose::Point | Purpose::Upload | Purpose::Look => row.len(),
        };
        if place >= purpose.waiting_max() {
            return Turn::Never;
        }
        let (grant, granted) = oneshot::channel();
        row.insert(place, TurnRequest { since, grant });
        row.truncate(purpose.waiting_max());
        Turn::Later(granted)
    }

    /// Give the turns that are due to the waiting requests.
    pub(crate) fn advance(&mut self, now: Instant) {
        let clients = &mut self.waiting[Purpose::Rendezvous as usize];
        let is_in_time = |one: &TurnRequest| Purpose::Rendezvous.deadline(one.since) > Some(now);
        clients.truncate(clients.partition_point(is_in_time));
        while self.next(now) <= now {
            let Some(first) = self.first() else { return };
            // A request whose receiver is gone passes its turn on.
            if first.grant.send(()).is_ok() {
                self.take(now);
            }
        }
    }

    /// The request with the next turn. Polls come last, but one goes after
    /// [`limits::TURNS_PER_POLL`] others.
    fn first(&mut self) -> Option<TurnRequest> {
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

    /// Whether circuits have to be asked for slowly.
    pub(crate) fn is_slow(&self, now: Instant) -> bool {
        self.pace.is_some() || self.back_off.is_on(now)
    }

    /// Returns for how many further clients there is a turn soon. While circuits are rationed that
    /// is one at most, since this row knows no effort of proof of work.
    pub(crate) fn client_turns_free(&self, now: Instant) -> usize {
        let mut clients = self.waiting[Purpose::Rendezvous as usize].iter();
        match self.is_slow(now) {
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
    pub(crate) fn next(&self, now: Instant) -> Instant {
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

    /// Set our share of what guards allow; `None`: all of it.
    pub(crate) fn share(&mut self, share: Option<GuardShare>, now: Instant) {
        self.pace = share.map(|share| match (self.pace.take(), share) {
            (Some(pace), GuardShare::Serving | GuardShare::Leaving) => pace.slowed(share, now),
            (_, GuardShare::Old(creates) | GuardShare::New(creates)) => {
                CircuitRate::new(creates, share, now)
            }
            (None, _) => CircuitRate::new(0, share, now),
        });
        self.advance(now);
    }
}

/// So many circuits at once, and then one after each pause.
#[derive(Debug)]
struct CircuitRate {
    /// Circuits that may be asked for now.
    left: u64,
    left_max: u64,
    /// When a circuit was last added to `left`.
    since: Instant,
    /// Time after which one is added.
    pause: Duration,
}

impl CircuitRate {
    /// With so many circuits at once.
    fn new(creates: u64, share: GuardShare, now: Instant) -> CircuitRate {
        CircuitRate { left: creates, left_max: creates.max(1), since: now, pause: share.pause() }
    }

    fn slowed(mut self, share: GuardShare, now: Instant) -> CircuitRate {
        self.fill(now);
        CircuitRate { pause: share.pause(), ..self }
    }

    /// When the next may be asked for.
    fn next(&self, now: Instant) -> Instant {
        if self.left > 0 { now } else { self.since + self.pause }
    }

    /// Add the circuits that time has brought.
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

/// An estimate of what is left of what a guard allows this address: every circuit that was started
/// counts, whether arti or we asked for it, and at whichever guard.
#[derive(Debug)]
pub(crate) struct GuardAllowance {
    /// Thousandths of a circuit.
    left_milli: u64,
    /// The time of this value.
    at: Instant,
    /// Circuits that were started until then.
    started: u64,
}

/// The most that a guard allows at once.
const ALLOWANCE_MILLI: u64 = limits::GUARD_CREATES_BURST * 1_000;

impl GuardAllowance {
    pub(crate) fn new(now: Instant) -> GuardAllowance {
        GuardAllowance { left_milli: ALLOWANCE_MILLI, at: now, started: 0 }
    }

    /// So many circuits were started by now.
    pub(crate) fn note(&mut self, started: u64, now: Instant) {
        let elapsed = now.saturating_duration_since(self.at).as_millis();
        let elapsed = u64::try_from(elapsed).unwrap_or(u64::MAX);
        let more = elapsed.saturating_mul(limits::GUARD_CREATES_PER_SECOND);
        let spent = started.saturating_sub(self.started).saturating_mul(1_000);
        let left = self.left_milli.saturating_add(more).min(ALLOWANCE_MILLI);
        (self.left_milli, self.at, self.started) = (left.saturating_sub(spent), now, started);
    }

    /// Another process has used a part of it: only the reserve is certain.
    pub(crate) fn was_shared(&mut self) {
        self.left_milli = self.left_milli.min(limits::GUARD_CREATES_RESERVE * 1_000);
    }

    pub(crate) fn left(&self) -> u64 {
        self.left_milli / 1_000
    }
}

/// Slows requests down: switched on when a relay has refused several circuits in a short time, off
/// when none was refused for a while. While on there is a pause between two circuits, which doubles
/// with each refusal and halves with each circuit that was built.
#[derive(Debug, Default)]
pub(crate) struct BackOff {
    refused: VecDeque<Instant>,
    /// On until then.
    until: Option<Instant>,
    /// Between two circuits.
    pause: Duration,
    /// When the next may be asked for.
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

    /// A circuit was refused; returns whether that has switched the back-off on.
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
