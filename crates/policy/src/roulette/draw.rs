//! Draws the machines of an epoch, without replacement: a machine in [`Selection::drawn`] is drawn
//! again only when all others have had their turn. The scheduler says when; this module says which.

use std::collections::BTreeSet;

use rand::CryptoRng;
use rustbalance_types::name32::Name32;

use super::selection::{Pool, Selection, shuffled};

/// One attempt to change the `current` selection.
pub(super) struct Draw<'a> {
    current: &'a Selection,
    pool: Pool<'a>,
    /// The machines that are able to serve, and not flooded.
    healthy: BTreeSet<Name32>,
    /// The healthy machines that are not late with their points.
    on_time: BTreeSet<Name32>,
    /// The number of machines that the rules want in an epoch.
    wanted: usize,
    /// [`Selection::drawn`], with the machines that this attempt has drawn.
    drawn: Vec<Name32>,
}

impl<'a> Draw<'a> {
    pub(super) fn new(
        current: &'a Selection,
        pool: Pool<'a>,
        late: &BTreeSet<Name32>,
        wanted: usize,
    ) -> Draw<'a> {
        let healthy = pool.able - pool.flooded;
        let on_time = &healthy - late;
        let drawn = current.drawn.iter().filter(|id| pool.members.contains(id)).copied().collect();
        Draw { current, pool, healthy, on_time, wanted, drawn }
    }

    /// Whether a machine of the next epoch is only `late`, and all published machines are healthy.
    pub(super) fn is_worth_waiting_for(&self, late: &BTreeSet<Name32>) -> bool {
        self.current.published.iter().all(|id| self.healthy.contains(id))
            && self
                .current
                .next
                .iter()
                .any(|id| late.contains(id) && !self.pool.flooded.contains(id))
    }

    /// If the current epoch began with too few machines, adds ones that are ready now.
    pub(super) fn fill_up(mut self, rng: &mut dyn CryptoRng) -> Option<Selection> {
        let current = self.current;
        let mut published = current.published.clone();
        let excluded = [&current.last[..], &current.next].concat();
        self.add_missing(&mut published, &(&self.healthy & self.pool.ready), &excluded, rng);
        (published != current.published).then(|| Selection {
            published,
            drawn: self.drawn,
            ..current.clone()
        })
    }

    /// Begins the next epoch, and draws the one after it; `None` if there are too few machines.
    pub(super) fn next_epoch(mut self, rng: &mut dyn CryptoRng) -> Option<Selection> {
        let current = self.current;
        let last = self.excluded_from_next_epoch();
        // Take the machines that are on time first, then late ones. Take flooded machines only if
        // all are flooded.
        let others = if self.healthy.is_empty() { self.pool.able } else { &self.healthy };
        let mut published = Vec::new();
        for candidates in [self.on_time.clone(), others.clone()] {
            for id in current.next.iter().filter(|id| candidates.contains(id)) {
                if published.len() < self.size() && !published.contains(id) {
                    published.push(*id);
                }
            }
            self.add_missing(&mut published, &candidates, &last, rng);
        }
        if published.is_empty() {
            return None;
        }
        let free: Vec<Name32> =
            self.drawable().iter().filter(|id| !published.contains(id)).copied().collect();
        if free.len() < self.size() {
            return None;
        }
        let next = self.take(&free, self.size(), rng);
        let epoch = current.epoch + 1;
        Some(Selection { epoch, published, last, next, drawn: self.drawn, ..current.clone() })
    }

    /// Returns the machines to draw from. Late and flooded ones are avoided, unless too few others
    /// remain for two epochs, which have no machine in common.
    fn drawable(&self) -> &BTreeSet<Name32> {
        let best =
            [&self.on_time, &self.healthy].into_iter().find(|set| set.len() >= 2 * self.wanted);
        best.unwrap_or(self.pool.able)
    }

    /// Returns the number of machines that an epoch gets.
    fn size(&self) -> usize {
        self.wanted.min(self.drawable().len() / 2)
    }

    /// Returns the published machines, which may not be published in the next epoch too.
    ///
    /// After a change of the level or of the draw's size, most machines may be published. If too
    /// few others remain then, no machine is excluded.
    fn excluded_from_next_epoch(&self) -> Vec<Name32> {
        let published = &self.current.published;
        let have_rules_changed = self.current.awaits_first_draw() || published.len() > self.wanted;
        let others = self.healthy.iter().filter(|id| !published.contains(id)).count();
        if have_rules_changed && others < self.size() { Vec::new() } else { published.clone() }
    }

    /// Draws `candidates` that are not `excluded` into `published`, until an epoch has enough, or
    /// none is left.
    fn add_missing(
        &mut self,
        published: &mut Vec<Name32>,
        candidates: &BTreeSet<Name32>,
        excluded: &[Name32],
        rng: &mut dyn CryptoRng,
    ) {
        let missing = self.size().saturating_sub(published.len());
        if missing == 0 {
            return;
        }
        let free = candidates.iter().filter(|id| !excluded.contains(id) && !published.contains(id));
        let free: Vec<Name32> = free.copied().collect();
        published.extend(self.take(&free, missing.min(free.len()), rng));
    }

    /// Draws `count` of the machines in `free`, which has at least so many. When all of them have
    /// had their turn, the turns of all machines begin anew.
    fn take(&mut self, free: &[Name32], count: usize, rng: &mut dyn CryptoRng) -> Vec<Name32> {
        let mut taken = shuffled(free.iter().filter(|id| !self.drawn.contains(id)).copied(), rng);
        taken.truncate(count);
        if taken.len() == count {
            self.drawn.extend(&taken);
        } else {
            self.drawn = shuffled(free.iter().filter(|id| !taken.contains(id)).copied(), rng);
            self.drawn.truncate(count - taken.len());
            taken.extend(&self.drawn);
        }
        taken
    }
}
