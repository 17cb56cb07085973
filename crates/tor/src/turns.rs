//! Decides in which order, and how fast, requests for circuits may start while circuits are
//! rate-limited. They are rate-limited while every guard refuses circuits, is silent or limits our
//! rate, and while another process has links to the same guards. A *turn* is the permission to
//! start one circuit.
//!
//! Each [`Purpose`] has a queue. In order of priority, the queues hold introduction points,
//! descriptor uploads, clients' rendezvous, and polls ([`Purpose::Poll`]). A turn goes to the head
//! of the first queue that is not empty. So that polls do not starve, one poll is served after
//! every few other requests. A request that finds its queue full is refused at once.
//!
//! The rendezvous queue is different: it serves the newest client first, and drops the oldest when
//! it is full. A client waits only a few seconds. If the oldest were served first, every client
//! would have left before its turn.
//!
//! While the guards are shared with another process, clients and uploads may get turns alternately,
//! although uploads have the higher priority. An HSDir sends clients to this process as soon as it
//! has accepted one upload, and those clients cannot wait for the remaining uploads.
//!
//! [`crate::load`] uses this module, and does the waiting. Nothing here waits or reads a clock.

use std::collections::VecDeque;
use std::time::{Duration, Instant};

use rustbalance_types::token_bucket::{TokenBucket, TokenRate};
use tokio::sync::oneshot;

use crate::create_limit::CreateLimit;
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
    Poll,
}

impl Purpose {
    fn waiting_max(self) -> usize {
        match self {
            Purpose::Point => limits::POINT_TURNS_MAX,
            Purpose::Upload | Purpose::Poll => limits::DESCRIPTOR_TURNS_MAX,
            Purpose::Rendezvous => limits::RENDEZVOUS_TURNS_MAX,
        }
    }

    /// Returns when a request made at `requested_at` expires. Only a rendezvous expires. The other
    /// requests wait as long as necessary, and their timeouts start when they get their turn.
    pub(crate) fn deadline(self, requested_at: Instant) -> Option<Instant> {
        let longest = Duration::from_millis(limits::REFUSED_WAIT_MS_MAX);
        (self == Purpose::Rendezvous).then_some(requested_at + longest)
    }
}

/// The role of this process while two processes have links to the same guards from the same
/// address. A guard limits the rate of circuits for each address, and the role decides this
/// process's share of that rate.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum GuardShare {
    /// This process gets the new clients, while the other one starts. The number is its burst: the
    /// circuits that it may start without a pause.
    Old(u64),
    /// This process starts, and builds circuits for its introduction points, its uploads and its
    /// first clients. The number is its burst.
    New(u64),
    /// This process gets all new clients, and the other one drains.
    Serving,
    /// This process gets no new clients, and exits soon.
    Leaving,
}

impl GuardShare {
    /// Returns the pause between two circuits.
    pub fn pause(self, limit: CreateLimit) -> Duration {
        limit.scale_pause(match self {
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
    /// The circuit may start at once.
    Now,
    /// The receiver is signalled when the request has its turn.
    Later(oneshot::Receiver<()>),
    /// Too many requests wait, or the client has left.
    Never,
}

#[derive(Debug)]
struct TurnRequest {
    /// When the request was made; for a rendezvous, when the client's introduction arrived.
    requested_at: Instant,
    /// Signalled when the request has its turn.
    grant: oneshot::Sender<()>,
}

/// The requests that wait for a turn, and the two rate limits that make them wait.
#[derive(Debug, Default)]
pub(crate) struct Turns {
    /// Slows requests down while every guard refuses circuits, is silent, or is rationed.
    guard_limit: Option<TokenBucket>,
    /// Slows requests down while another process has links to our guards.
    share_limit: Option<(GuardShare, TokenBucket)>,
    /// The guards' limit, of which the share is a part.
    create_limit: CreateLimit,
    /// The waiting requests, by [`Purpose`].
    waiting: [VecDeque<TurnRequest>; 4],
    /// The number of turns given to other purposes since a poll last had one.
    turns_since_poll: u32,
    /// Whether the last request taken from the queues was a client's.
    was_last_turn_for_client: bool,
}

impl Turns {
    /// Ask for a turn for a request that was made at `requested_at`.
    pub(crate) fn ask(&mut self, purpose: Purpose, requested_at: Instant, now: Instant) -> Turn {
        if self.is_rate_limited()
            && purpose.deadline(requested_at).is_some_and(|deadline| deadline <= now)
        {
            return Turn::Never;
        }
        if self.take_spare_turn(now) {
            return Turn::Now;
        }
        let queue = &mut self.waiting[purpose as usize];
        queue.retain(|waiting| !waiting.grant.is_closed());
        let position = match purpose {
            Purpose::Rendezvous => {
                queue.partition_point(|waiting| waiting.requested_at > requested_at)
            }
            Purpose::Point | Purpose::Upload | Purpose::Poll => queue.len(),
        };
        if position >= purpose.waiting_max() {
            return Turn::Never;
        }
        let (grant, granted) = oneshot::channel();
        queue.insert(position, TurnRequest { requested_at, grant });
        queue.truncate(purpose.waiting_max());
        Turn::Later(granted)
    }

    /// Give the turns that are due to the waiting requests.
    pub(crate) fn grant_due_turns(&mut self, now: Instant) {
        let clients = &mut self.waiting[Purpose::Rendezvous as usize];
        let is_in_time =
            |request: &TurnRequest| Purpose::Rendezvous.deadline(request.requested_at) > Some(now);
        clients.truncate(clients.partition_point(is_in_time));
        while self.next_turn_at(now) <= now {
            let Some(first) = self.pop_next() else { return };
            // A request whose receiver is gone passes its turn on.
            if first.grant.send(()).is_ok() {
                self.note_turn(now);
            }
        }
    }

    /// Remove and return the request with the next turn. The order of priority has two exceptions.
    /// While the guards are shared a client may go ahead of the uploads, if the last turn was not a
    /// client's. And a poll is served after [`limits::TURNS_PER_POLL`] other requests.
    fn pop_next(&mut self) -> Option<TurnRequest> {
        use Purpose::{Point, Poll, Rendezvous, Upload};
        let is_poll_due = self.turns_since_poll >= limits::TURNS_PER_POLL;
        let [points, uploads, ..] = &self.waiting;
        let is_client_due = self.share_limit.is_some()
            && !self.was_last_turn_for_client
            && points.is_empty()
            && uploads.len() <= limits::UPLOADS_YIELDING_TO_CLIENTS_MAX;
        let due = [is_client_due.then_some(Rendezvous), is_poll_due.then_some(Poll)];
        let mut order = due.into_iter().flatten().chain([Point, Upload, Rendezvous, Poll]);
        let (purpose, first) = order
            .find_map(|purpose| Some((purpose, self.waiting[purpose as usize].pop_front()?)))?;
        self.was_last_turn_for_client = purpose == Rendezvous;
        self.turns_since_poll =
            if purpose == Poll { 0 } else { self.turns_since_poll.saturating_add(1) };
        Some(first)
    }

    /// Whether circuits are rate-limited now.
    pub(crate) fn is_rate_limited(&self) -> bool {
        self.share_limit.is_some() || self.guard_limit.is_some()
    }

    /// Takes the next turn if it is due and no request waits for it.
    pub(crate) fn take_spare_turn(&mut self, now: Instant) -> bool {
        self.grant_due_turns(now);
        let is_spare = self.next_turn_at(now) <= now;
        if is_spare {
            self.note_turn(now);
        }
        is_spare
    }

    /// Returns how many more clients would soon get a turn. While circuits are rate-limited the
    /// result is at most one. Further clients should wait in the caller's queue, because the queue
    /// here does not sort them by proof-of-work effort.
    pub(crate) fn client_turns_free(&self) -> usize {
        let mut clients = self.waiting[Purpose::Rendezvous as usize].iter();
        if self.is_rate_limited() {
            usize::from(clients.all(|waiting| waiting.grant.is_closed()))
        } else {
            usize::MAX
        }
    }

    /// Whether an introduction point or an upload is waiting for its turn.
    pub(crate) fn has_waiting_point_or_upload(&self) -> bool {
        let [points, uploads, ..] = &self.waiting;
        points.iter().chain(uploads).any(|waiting| !waiting.grant.is_closed())
    }

    /// Returns the earliest time of the next turn.
    pub(crate) fn next_turn_at(&self, now: Instant) -> Instant {
        let limits = self.guard_limit.iter().chain(self.share_limit.iter().map(|(_, limit)| limit));
        limits.map(|limit| limit.next_token_at(now)).fold(now, Instant::max)
    }

    /// Record that a turn has been granted, which delays the next one.
    fn note_turn(&mut self, now: Instant) {
        let share_limit = self.share_limit.iter_mut().map(|(_, limit)| limit);
        for limit in self.guard_limit.iter_mut().chain(share_limit) {
            limit.take(now);
        }
    }

    /// Sets the rate limit that results from the guards' health; `None` lifts the limit.
    pub(crate) fn set_guard_pace(&mut self, pace: Option<TokenRate>, now: Instant) {
        if pace == self.guard_limit.as_ref().map(TokenBucket::pace) {
            return;
        }
        match (&mut self.guard_limit, pace) {
            (Some(limit), Some(pace)) if limit.pace().burst == pace.burst => {
                limit.set_interval(pace.interval, now)
            }
            _ => self.guard_limit = pace.map(|pace| TokenBucket::new(pace, now)),
        }
        self.grant_due_turns(now);
    }

    /// Sets the guards' limit. A share keeps its tokens, and gains further ones at the new rate.
    pub(crate) fn set_create_limit(&mut self, create_limit: CreateLimit, now: Instant) {
        if std::mem::replace(&mut self.create_limit, create_limit) != create_limit
            && let Some((share, limit)) = &mut self.share_limit
        {
            limit.set_interval(share.pause(create_limit), now);
        }
    }

    /// Set this process's share of the guards' rate limit; `None` gives it the whole limit.
    pub(crate) fn set_share(&mut self, share: Option<GuardShare>, now: Instant) {
        self.share_limit = share.map(|share| {
            let interval = share.pause(self.create_limit);
            let limit = match (self.share_limit.take(), share) {
                (Some((_, mut limit)), GuardShare::Serving | GuardShare::Leaving) => {
                    limit.set_interval(interval, now);
                    limit
                }
                (_, GuardShare::Old(burst) | GuardShare::New(burst)) => {
                    TokenBucket::new(TokenRate { burst, interval }, now)
                }
                (None, _) => TokenBucket::new(TokenRate { burst: 0, interval }, now),
            };
            (share, limit)
        });
        self.grant_due_turns(now);
    }
}

/// Estimates how many more circuits a guard would accept from this address. The estimate is
/// cautious: it counts every circuit that arti or we have started, through any guard.
#[derive(Debug)]
pub(crate) struct GuardAllowance {
    /// How many more circuits a guard would accept, in thousandths of a circuit.
    remaining_milli: u64,
    /// When `remaining_milli` was computed.
    updated_at: Instant,
    /// The total number of circuits started until `updated_at`.
    started: u64,
}

impl GuardAllowance {
    pub(crate) fn new(limit: CreateLimit, now: Instant) -> GuardAllowance {
        GuardAllowance { remaining_milli: limit.burst() * 1_000, updated_at: now, started: 0 }
    }

    /// Update the estimate. `started` is the total number of circuits started until `now`.
    pub(crate) fn update(&mut self, started: u64, limit: CreateLimit, now: Instant) {
        let elapsed = now.saturating_duration_since(self.updated_at).as_millis();
        let elapsed = u64::try_from(elapsed).unwrap_or(u64::MAX);
        let regained = elapsed.saturating_mul(limit.per_second());
        let spent = started.saturating_sub(self.started).saturating_mul(1_000);
        let remaining = self.remaining_milli.saturating_add(regained).min(limit.burst() * 1_000);
        self.remaining_milli = remaining.saturating_sub(spent);
        self.updated_at = now;
        self.started = started;
    }

    /// Record that another process has used a part of the allowance: assume that no more than
    /// [`limits::GUARD_CREATES_RESERVE`] is left.
    pub(crate) fn note_shared(&mut self) {
        self.remaining_milli = self.remaining_milli.min(limits::GUARD_CREATES_RESERVE * 1_000);
    }

    pub(crate) fn circuits_left(&self) -> u64 {
        self.remaining_milli / 1_000
    }
}

#[cfg(test)]
mod tests;
