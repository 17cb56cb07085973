//! The publisher's part while more than half of its cluster does not answer. The others may
//! publish, so this machine leaves their descriptor alone, as long as clients find one that lives.
//! Whether they do is for the HSDirs to say.
//!
//! ```text
//!   alone --a wait of its own--> ask two HSDirs of each period that clients ask
//!     ^                             | a descriptor that is not old: ask the relays of its points,
//!     |                             |   as far as they are not ours
//!     |                             |     | one is there, or does not answer: look again later
//!     |                             |     | all are gone
//!     |                             | none, or an old one
//!     '-- the right is withheld <---'-----'-- publish one round, above all counters that were seen
//! ```
//!
//! Two machines that have lost each other so publish in turns, and never against each other. When
//! they find each other again, one is drawn.

use std::time::{Duration, Instant};

use rand::seq::IndexedRandom as _;
use rand::{CryptoRng, RngExt as _};
use tor_hscrypto::pk::HsBlindId;
use tor_linkspec::OwnedCircTarget;
use tor_netdoc::doc::hsdesc::IntroPointDesc;

use super::Publisher;
use super::live::Live;
use super::outside::{Deed, Now, Outlook};
use super::round::Round;
use crate::limits;
use crate::onion::hash_ring::RingPosition;
use crate::onion::hsdir::Held;
use crate::onion::period::ReadKeys;
use crate::onion::right::Reason;

/// Which relays are asked, and what, for the look with this number.
#[expect(clippy::large_enum_variant, reason = "a few are made in a minute")]
pub(super) enum Inquiry {
    /// An HSDir: what clients get from it.
    Hsdir {
        /// Number of the look.
        look: u64,
        /// The relay.
        hsdir: OwnedCircTarget,
        /// The keys to ask with, and to read the answer.
        keys: ReadKeys,
    },
    /// The relays of introduction points of other machines: whether these are there.
    Points {
        /// Number of the look.
        look: u64,
        /// The points.
        points: Vec<IntroPointDesc>,
    },
}

/// What relays have answered for the look with this number.
pub(super) enum Testimony {
    /// The answer of an HSDir.
    Hsdir {
        /// Number of the look.
        look: u64,
        /// The blinded key that it was asked for.
        key: HsBlindId,
        /// What it holds.
        held: Held,
    },
    /// The answers of the relays of introduction points.
    Points {
        /// Number of the look.
        look: u64,
        /// Whether each of them has said that it has no such point.
        are_gone: bool,
    },
}

/// The looks of a machine that is alone.
#[derive(Default)]
pub(super) struct Witness {
    /// Number of the last look.
    look: u64,
    /// When the next one is due.
    due: Option<Instant>,
    /// Answers that the last one still waits for.
    waiting: usize,
    /// For each blinded key, whether an HSDir has a descriptor that lives.
    found: Vec<(HsBlindId, bool)>,
    /// The points in descriptors that live, without ours, while their relays are asked.
    others: Vec<IntroPointDesc>,
    /// How often they were asked, and when they may be asked again.
    asked: (u32, Option<Instant>),
    /// Looks that no HSDir has answered, since one has.
    unanswered: u32,
    /// When this machine began to publish because there was none.
    publishes_since: Option<Instant>,
    /// When it last did because the points of all others were gone.
    left_out_at: Option<Instant>,
}

impl Witness {
    /// When something is due.
    pub(super) fn next_due(&self) -> Option<Instant> {
        if let Some(since) = self.publishes_since {
            return Some(since + Duration::from_secs(limits::ISLAND_ROUND_SECONDS_MAX));
        }
        let (_, again) = self.asked;
        let again = again.filter(|_| !self.others.is_empty() && self.waiting == 0);
        self.due.into_iter().chain(again).min()
    }
}

/// A random time between these.
fn between(chance: &mut dyn CryptoRng, [least, most]: [u64; 2]) -> Duration {
    Duration::from_secs(chance.random_range(least..=most))
}

/// After so many looks that no HSDir has answered: twice as long each time, up to the time between
/// two looks.
fn pause_after(unanswered: u32) -> Duration {
    let doubled = 1_u64.checked_shl(unanswered).unwrap_or(u64::MAX).saturating_sub(1);
    let seconds = doubled.saturating_mul(limits::ISLAND_PROBE_SECONDS);
    Duration::from_secs(seconds.min(limits::ISLAND_LOOK_SECONDS))
}

impl Publisher {
    /// Look at the HSDirs when that is due, and stop publishing once the round is out.
    pub(super) fn watch_alone(
        &mut self,
        outlook: &Outlook,
        now: Now,
        chance: &mut dyn CryptoRng,
    ) -> Vec<Deed> {
        let right = &self.service.publish_right;
        if right.is_unpublished() {
            let since = *self.witness.publishes_since.get_or_insert(now.instant);
            if self.is_out(since) || self.witness.next_due().is_some_and(|at| at <= now.instant) {
                right.note_unpublished(false);
                self.witness.publishes_since = None;
            }
            return Vec::new();
        }
        let netdir = outlook.netdir.as_ref().filter(|_| right.is_withheld(Reason::Alone));
        let Some(netdir) = netdir else {
            let Witness { look, left_out_at, .. } = self.witness;
            self.witness = Witness { look, left_out_at, ..Witness::default() };
            return Vec::new();
        };
        let (times, again) = self.witness.asked;
        if self.witness.waiting == 0
            && !self.witness.others.is_empty()
            && again.is_none_or(|at| at <= now.instant)
        {
            self.witness.asked = (times + 1, None);
            self.witness.waiting = 1;
            let (look, points) = (self.witness.look, self.witness.others.clone());
            return vec![Deed::Inquire(Inquiry::Points { look, points })];
        }
        let (fence, unanswered) = (&self.fence, self.witness.unanswered);
        let due = *self.witness.due.get_or_insert_with(|| {
            let rank = fence.as_ref().map_or(0, |fence| fence.rank());
            let wait = [rank, rank + 1].map(|rank| rank * limits::ISLAND_RANK_SECONDS);
            now.instant + between(chance, wait) + pause_after(unanswered)
        });
        if due > now.instant {
            return Vec::new();
        }
        let pause = [limits::ISLAND_LOOK_SECONDS, limits::ISLAND_LOOK_SECONDS * 3 / 2];
        self.witness.due = Some(now.instant + between(chance, pause));
        self.witness.look += 1;
        self.witness.found.clear();
        self.witness.others.clear();
        self.witness.asked = (0, None);
        let look = self.witness.look;
        let mut deeds = Vec::new();
        let able = self.periods.live.iter().filter(|live| live.period.keys.credentials.is_ok());
        for live in able {
            let Ok(all) = live.period.hsdirs(netdir) else { continue };
            let asked = all.into_iter().enumerate();
            let asked = asked.filter(|(index, _)| RingPosition::of(*index, netdir).asked);
            let asked: Vec<OwnedCircTarget> = asked.map(|(_, hsdir)| hsdir).collect();
            let keys = live.period.keys.read_keys();
            let chosen = asked.sample(chance, limits::ISLAND_HSDIRS_ASKED).cloned();
            deeds.extend(chosen.map(|hsdir| Deed::Inquire(Inquiry::Hsdir { look, hsdir, keys })));
        }
        self.witness.waiting = deeds.len();
        deeds
    }

    /// Whether every live period has a round that began then or later, and that all HSDirs have.
    fn is_out(&self, since: Instant) -> bool {
        let is_out = |live: &Live| {
            let round = live.round.as_ref();
            round.is_some_and(|round: &Round| round.began_at() >= since && round.is_done())
        };
        let able = self.periods.live.iter().filter(|live| live.period.keys.credentials.is_ok());
        able.into_iter().all(is_out)
    }

    /// An HSDir has answered, or the relays of the introduction points have.
    pub(super) fn note_testimony(&mut self, testimony: &Testimony, now: Now) {
        let (Testimony::Hsdir { look, .. } | Testimony::Points { look, .. }) = testimony;
        if *look != self.witness.look || !self.service.publish_right.is_withheld(Reason::Alone) {
            return;
        }
        self.witness.waiting = self.witness.waiting.saturating_sub(1);
        let reason = match testimony {
            Testimony::Hsdir { key, held, .. } => {
                self.note_held(*key, held, now);
                match (self.witness.waiting, self.witness.found.is_empty()) {
                    // Others may answer.
                    (0, true) => {
                        self.witness.unanswered = self.witness.unanswered.saturating_add(1);
                        self.witness.due = None;
                    }
                    (_, false) => self.witness.unanswered = 0,
                    _ => {}
                }
                let found = &self.witness.found;
                let lives =
                    |key: &HsBlindId| found.iter().any(|(other, lives)| other == key && *lives);
                let is_lost = found.iter().any(|(key, _)| !lives(key));
                (is_lost && self.witness.waiting == 0).then_some("clients find no descriptor")
            }
            Testimony::Points { are_gone, .. } => {
                let (times, _) = self.witness.asked;
                let pause = Duration::from_secs(limits::ISLAND_PROBE_SECONDS) * times;
                self.witness.asked = (times, Some(now.instant + pause));
                self.witness.left_out_at = are_gone.then_some(now.instant);
                are_gone.then_some("their introduction points are gone")
            }
        };
        if let Some(reason) = reason {
            tracing::warn!(
                service = self.service.settings.name,
                "the other nodes do not answer, and {reason}: this one publishes"
            );
            self.witness.others.clear();
            self.service.publish_right.note_unpublished(true);
        }
    }

    /// An HSDir has said what clients get from it.
    fn note_held(&mut self, key: HsBlindId, held: &Held, now: Now) {
        let lives = match held {
            Held::Unreachable(_) => None,
            Held::Nothing | Held::Unreadable(_) => Some(false),
            Held::Descriptor(descriptor) => {
                let revision = descriptor.revision.unwrap_or_default();
                self.revisions.note_seen(key, revision, now.seconds());
                self.note_others(&descriptor.points, now.instant);
                Some(!self.is_old(key, revision, now))
            }
        };
        self.witness.found.extend(lives.map(|lives| (key, lives)));
    }

    /// Clients know these points. Those of other machines are asked for; where this one has just
    /// published because such points were gone, only if clients find none of ours.
    fn note_others(&mut self, points: &[IntroPointDesc], now: Instant) {
        let is_among = |point: &IntroPointDesc, all: &[IntroPointDesc]| {
            all.iter().any(|other| other.ipt_sid_key() == point.ipt_sid_key())
        };
        // Of all nodes that are heard.
        let hands = self.service.hands();
        let is_ours =
            |point: &IntroPointDesc| hands.iter().any(|hand| is_among(point, &hand.points));
        let pause = Duration::from_secs(limits::ISLAND_LEFT_OUT_SECONDS);
        let is_recent = self.witness.left_out_at.is_some_and(|at| now - at < pause);
        if is_recent && points.iter().any(is_ours) {
            return;
        }
        for point in points {
            if !is_ours(point) && !is_among(point, &self.witness.others) {
                self.witness.others.push(point.clone());
            }
        }
    }

    /// Whether a descriptor with this counter was published so long ago that it is about to expire.
    pub(super) fn is_old(&self, key: HsBlindId, revision: u64, now: Now) -> bool {
        let age = Duration::from_secs(limits::ISLAND_DESCRIPTOR_AGE_SECONDS);
        let live = self.periods.live.iter().find(|live| live.period.blinded_id() == key);
        live.is_some_and(|live| {
            let credentials = live.period.keys.credentials.as_ref();
            let then =
                credentials.ok().and_then(|keys| live.period.counter_at(now.wall - age, keys));
            then.is_some_and(|then| revision < then)
        })
    }
}
