//! Keeps an instance's *lingering* introduction points: points that were replaced, but stay open
//! for clients that have an older descriptor. The parent module adds the points, and decides when
//! to close them.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Instant;

use rustbalance_types::sync::Mutex;
use tor_hscrypto::pk::HsIntroPtSessionIdKey;

use crate::intro_point::PointKeys;
use crate::limits;

/// A lingering point; `C` is its circuit, which closes when it is dropped.
struct Lingering<C> {
    circuit: C,
    keys: Arc<PointKeys>,
    /// The time from which no descriptor lists the point.
    until: Instant,
}

/// The lingering points of one instance, oldest first. When there are
/// [`limits::POINTS_LINGERING_MAX`], adding another point closes the oldest.
pub(super) struct LingeringPoints<C> {
    /// Whether a circuit has closed, or a reload has taken it over.
    is_closed: fn(&C) -> bool,
    /// Closes a point permanently, so that it is not established again.
    close_for_good: fn(C),
    points: Mutex<VecDeque<Lingering<C>>>,
}

impl<C> LingeringPoints<C> {
    pub(super) fn new(is_closed: fn(&C) -> bool, close_for_good: fn(C)) -> LingeringPoints<C> {
        LingeringPoints { is_closed, close_for_good, points: Mutex::default() }
    }

    /// Whether clients can still use the point: its circuit is open, its time has not run out, and
    /// its replay cache has room beyond its reserve.
    fn is_usable(&self, point: &Lingering<C>, now: Instant) -> bool {
        !(self.is_closed)(&point.circuit)
            && now < point.until
            && !point.keys.replay_cache.is_nearly_full()
            && !point.keys.has_ended(now)
    }

    /// Keep a replaced point open while clients may still have it in a descriptor.
    pub(super) fn push(&self, circuit: C, keys: Arc<PointKeys>, until: Instant, now: Instant) {
        self.close_one_unusable(now);
        let mut points = self.points.lock();
        if points.len() >= limits::POINTS_LINGERING_MAX
            && let Some(oldest) = points.pop_front()
        {
            (self.close_for_good)(oldest.circuit);
        }
        points.push_back(Lingering { circuit, keys, until });
    }

    /// Whether a lingering point with the authentication key `key` is still usable.
    pub(super) fn has_usable(&self, key: &HsIntroPtSessionIdKey, now: Instant) -> bool {
        let points = self.points.lock();
        let mut usable = points.iter().filter(|point| self.is_usable(point, now));
        usable.any(|point| point.keys.session_id() == *key)
    }

    /// Drops the points whose circuits are closed, without calling `close_for_good`. Used when a
    /// newer generation of the service or another process has taken these points over.
    pub(super) fn forget_closed(&self) {
        self.points.lock().retain(|point| !(self.is_closed)(&point.circuit));
    }

    /// Returns the number of points that no client can use any more.
    pub(super) fn unusable_count(&self, now: Instant) -> usize {
        self.points.lock().iter().filter(|point| !self.is_usable(point, now)).count()
    }

    /// Close the oldest point that no client can use any more, if there is such a point.
    pub(super) fn close_one_unusable(&self, now: Instant) {
        let mut points = self.points.lock();
        if let Some(index) = points.iter().position(|point| !self.is_usable(point, now))
            && let Some(unusable) = points.remove(index)
        {
            (self.close_for_good)(unusable.circuit);
        }
    }

    /// Close the point that was replaced longest ago, without calling `close_for_good`. Returns
    /// whether there was one.
    pub(super) fn close_oldest(&self) -> bool {
        self.points.lock().pop_front().is_some()
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;
    use std::rc::Rc;
    use std::sync::Arc;
    use std::time::{Duration, Instant};

    use rustbalance_types::clock;

    use super::LingeringPoints;
    use crate::intro_point::PointKeys;
    use crate::limits;

    /// A circuit that closes when the other handle says so, and is open while both exist.
    type Circuit = Rc<Cell<bool>>;

    /// Returns an empty list.
    fn none() -> LingeringPoints<Circuit> {
        LingeringPoints::new(|closed| closed.get(), drop)
    }

    /// Add a replaced point; returns its circuit and its keys.
    fn replace(points: &LingeringPoints<Circuit>, now: Instant) -> (Circuit, Arc<PointKeys>) {
        let (circuit, keys) = (Circuit::default(), PointKeys::generate());
        let until = now + Duration::from_secs(limits::POINT_LINGER_SECONDS);
        points.push(Rc::clone(&circuit), Arc::clone(&keys), until, now);
        (circuit, keys)
    }

    /// Whether the list still holds a circuit open.
    fn is_held(circuit: &Circuit) -> bool {
        Rc::strong_count(circuit) > 1
    }

    #[test]
    fn a_point_answers_until_no_descriptor_names_it() {
        let (points, start) = (none(), clock::now());
        let (circuit, keys) = replace(&points, start);
        let end = start + Duration::from_secs(limits::POINT_LINGER_SECONDS);
        let before = end - Duration::from_millis(1);
        points.close_one_unusable(before);
        assert!(points.has_usable(&keys.session_id(), before));
        assert!(!points.has_usable(&PointKeys::generate().session_id(), before), "it is another");
        assert!(!points.has_usable(&keys.session_id(), end));
        points.close_one_unusable(end);
        assert!(!is_held(&circuit));
    }

    #[test]
    fn one_that_is_closed_or_can_soon_tell_no_replay_is_of_no_use() {
        let (points, now) = (none(), clock::now());
        let (closed, of_closed) = replace(&points, now);
        let (full, of_full) = replace(&points, now);
        let (other, of_other) = replace(&points, now);
        closed.set(true);
        let reserve = limits::INTRODUCTIONS_SEEN_MAX / limits::SEEN_RESERVE_DIVISOR;
        for number in 0..(limits::INTRODUCTIONS_SEEN_MAX - reserve) as u64 {
            let mut body = [0; 40];
            body[8..16].copy_from_slice(&number.to_le_bytes());
            assert!(of_full.replay_cache.accepts(&body));
        }
        assert!(of_full.replay_cache.accepts(&[0xff; 40]), "it serves until it has closed");
        let answers = |keys: &PointKeys| points.has_usable(&keys.session_id(), now);
        assert_eq!(
            [&of_closed, &of_full, &of_other].map(|keys| answers(keys)),
            [false, false, true]
        );
        points.close_one_unusable(now);
        assert_eq!(points.unusable_count(now), 1);
        points.close_one_unusable(now);
        assert_eq!(points.unusable_count(now), 0);
        assert_eq!([&closed, &full, &other].map(is_held), [false, false, true]);
    }

    #[test]
    fn a_grace_shortens_the_time_of_all_that_linger_and_never_lengthens_it() {
        let (points, now) = (none(), clock::now());
        let retired = [replace(&points, now), replace(&points, now)];
        let end = now + Duration::from_secs(60);
        retired.iter().for_each(|(_, keys)| keys.end_by(end));
        let (_circuit, later) = replace(&points, now);
        retired.iter().for_each(|(_, keys)| keys.end_by(end + Duration::from_secs(60)));
        assert_eq!(points.unusable_count(end - Duration::from_millis(1)), 0);
        assert!(retired.iter().all(|(_, keys)| !points.has_usable(&keys.session_id(), end)));
        assert!(points.has_usable(&later.session_id(), end));
    }

    #[test]
    fn the_oldest_makes_room_when_there_are_too_many() {
        let (points, now) = (none(), clock::now());
        let all: Vec<_> =
            (0..limits::POINTS_LINGERING_MAX).map(|_| replace(&points, now)).collect();
        assert!(all.iter().all(|(circuit, _)| is_held(circuit)));
        // A useless point closes before a useful one.
        all[5].0.set(true);
        let _newer = replace(&points, now);
        assert!(is_held(&all[0].0) && !is_held(&all[5].0));
        let _newest = replace(&points, now);
        assert!(!is_held(&all[0].0) && is_held(&all[1].0));
    }

    #[test]
    fn they_close_one_after_another_the_oldest_first() {
        let (points, now) = (none(), clock::now());
        let all: Vec<_> = (0..3).map(|_| replace(&points, now)).collect();
        for closed in 1..=3 {
            assert!(points.close_oldest());
            let held: Vec<bool> = all.iter().map(|(circuit, _)| is_held(circuit)).collect();
            assert_eq!(held, (0..3).map(|number| number >= closed).collect::<Vec<_>>());
        }
        assert!(!points.close_oldest());
    }
}
