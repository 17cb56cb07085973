//! Survivors that exchange their reports each second, and an owner of three points.

use rustbalance_types::clock;

use super::*;

const OWNER: Name32 = Name32([9; 32]);
const SECOND: Duration = Duration::from_secs(1);
const LIFETIME_SECONDS: u32 = 3600;

struct Survivor {
    closing: PointClosing,
    role: ClosingRole,
    hears_owner: bool,
    /// The time since this survivor has heard the owner.
    silence: Duration,
    reaches_relays: bool,
    /// The ID of the point of each attempt.
    attempts: Vec<u32>,
}

struct Survivors {
    all: Vec<Survivor>,
    now: Instant,
    accepted: BTreeSet<u32>,
    is_owner_member: bool,
    is_owner_leaving: bool,
    is_owner_offline: bool,
}

fn machine(number: usize) -> Name32 {
    Name32([u8::try_from(number).expect("the survivors are few"); 32])
}

fn point(id: u32, text_bytes: usize, now: Instant) -> SharedPoint {
    let text = Arc::new(SecretText::new("k".repeat(text_bytes)));
    SharedPoint { id, text, expires: now + SECOND * LIFETIME_SECONDS }
}

impl Survivors {
    /// Returns published survivors at the moment at which the owner falls silent.
    fn new(count: usize) -> Survivors {
        let survivor = |_| Survivor {
            closing: PointClosing::default(),
            role: ClosingRole::Published,
            hears_owner: false,
            silence: Duration::ZERO,
            reaches_relays: true,
            attempts: Vec::new(),
        };
        let mut survivors = Survivors {
            all: (0..count).map(survivor).collect(),
            now: clock::now(),
            accepted: [100].into(),
            is_owner_member: true,
            is_owner_leaving: false,
            is_owner_offline: false,
        };
        survivors.hear_owner();
        survivors
    }

    /// Lets the owner answer for a second, and send its points.
    fn hear_owner(&mut self) {
        self.all.iter_mut().for_each(|survivor| survivor.hears_owner = true);
        self.run(1);
        for survivor in &mut self.all {
            survivor.hears_owner = false;
            let points = [1, 2, 3].map(|id| point(id, 88, self.now));
            survivor.closing.set_points(OWNER, points.into(), self.now);
        }
    }

    fn view(&self, me: usize) -> ClosingView {
        let mut peers = BTreeMap::new();
        for (number, other) in self.all.iter().enumerate().filter(|(number, _)| *number != me) {
            let report = Some(other.closing.report().clone());
            let silence = Some(Duration::ZERO);
            peers.insert(
                machine(number),
                PeerPresence { silence, report, ..PeerPresence::default() },
            );
        }
        if self.is_owner_member {
            let silence = Some(self.all[me].silence);
            let (is_leaving, is_offline) = (self.is_owner_leaving, self.is_owner_offline);
            peers.insert(OWNER, PeerPresence { silence, is_leaving, is_offline, report: None });
        }
        let accepted = self.accepted.clone();
        ClosingView {
            me: machine(me),
            role: self.all[me].role,
            machines: Some(self.all.len() + 1),
            peers,
            accepted,
        }
    }

    /// Lets time pass. Returns each survivor's number of attempts since the start.
    fn run(&mut self, seconds: u32) -> Vec<usize> {
        for _ in 0..seconds {
            self.now += SECOND;
            for survivor in &mut self.all {
                survivor.silence =
                    if survivor.hears_owner { Duration::ZERO } else { survivor.silence + SECOND };
            }
            let views = Vec::from_iter((0..self.all.len()).map(|me| self.view(me)));
            for (survivor, view) in self.all.iter_mut().zip(views) {
                survivor.closing.poll(&view, self.now);
                if let Some((owner, point)) = survivor.closing.begin(self.now) {
                    survivor.attempts.push(point.id);
                    survivor.closing.finish(owner, point.id, survivor.reaches_relays, self.now);
                }
            }
        }
        self.all.iter().map(|survivor| survivor.attempts.len()).collect()
    }
}

#[test]
fn after_ten_seconds_one_survivor_closes_each_point_once_however_long_the_absence() {
    let mut survivors = Survivors::new(2);
    assert_eq!(survivors.run(10), [0, 0]);
    assert_eq!(survivors.run(3), [3, 0]);
    assert_eq!(survivors.run(3000), [3, 0]);
    assert_eq!(survivors.all[0].attempts, [1, 2, 3]);
}

#[test]
fn only_a_majority_of_all_machines_closes_points() {
    for (count, hearing, closed) in [(1, 0, 0), (2, 1, 0), (3, 1, 0), (4, 2, 0), (4, 1, 3)] {
        let mut survivors = Survivors::new(count);
        survivors.all[count - hearing..].iter_mut().for_each(|other| other.hears_owner = true);
        assert_eq!(survivors.run(60).iter().sum::<usize>(), closed, "{hearing} of {count} hear");
    }
}

#[test]
fn closing_waits_for_the_hsdirs_and_a_later_upload_does_not_interrupt_it() {
    let mut survivors = Survivors::new(2);
    for accepted in [BTreeSet::new(), [3, 100].into()] {
        survivors.accepted = accepted;
        assert_eq!(survivors.run(60), [0, 0]);
    }
    survivors.accepted = [100].into();
    assert_eq!(survivors.run(1), [1, 0]);
    survivors.accepted.clear();
    assert_eq!(survivors.run(2), [3, 0]);
}

#[test]
fn an_owner_that_returns_stops_the_closing_and_loses_no_point_twice_in_ten_minutes() {
    let mut survivors = Survivors::new(2);
    assert_eq!(survivors.run(11), [1, 0]);
    survivors.hear_owner();
    assert!(!survivors.all[0].closing.is_closing(OWNER));
    assert_eq!(survivors.run(590), [3, 0]);
    assert_eq!(survivors.run(3000), [4, 0]);
    assert_eq!(survivors.all[0].attempts, [1, 2, 3, 1]);
}

#[test]
fn an_owner_that_announces_an_upgrade_or_leaves_keeps_its_points_unless_it_dies_meanwhile() {
    let mut announced = Survivors { is_owner_leaving: true, ..Survivors::new(2) };
    assert_eq!(announced.run(25), [0, 0]);
    assert_eq!(announced.run(5), [3, 0]);
    let mut left = Survivors { is_owner_member: false, ..Survivors::new(2) };
    assert_eq!(left.run(60), [0, 0]);
}

#[test]
fn the_points_that_an_owners_next_process_gives_up_are_closed_only_if_it_has_no_tor() {
    for (is_owner_offline, closed) in [(false, 0), (true, 3)] {
        let mut survivors = Survivors { is_owner_member: false, ..Survivors::new(2) };
        assert_eq!(survivors.run(20), [0, 0]);
        survivors = Survivors { is_owner_member: true, is_owner_offline, ..survivors };
        for survivor in &mut survivors.all {
            survivor.hears_owner = true;
            survivor.closing.set_points(OWNER, Vec::new(), survivors.now);
        }
        assert_eq!(survivors.run(60), [closed, 0]);
    }
}

#[test]
fn a_dead_owner_that_is_evicted_early_loses_its_points_and_is_then_forgotten() {
    let mut survivors = Survivors::new(2);
    survivors.run(5);
    survivors.is_owner_member = false;
    assert_eq!(survivors.run(600), [3, 0]);
    assert!(!survivors.all[0].closing.owners.contains_key(&OWNER));
}

#[test]
fn a_survivor_that_has_restarted_since_the_owner_was_a_member_counts_for_the_majority() {
    let mut survivors = Survivors::new(2);
    survivors.run(5);
    survivors.is_owner_member = false;
    survivors.all[1].closing = PointClosing::default();
    assert_eq!(survivors.run(60), [3, 0]);
}

#[test]
fn only_a_published_survivor_closes_and_the_next_draw_closes_only_the_rest() {
    let mut survivors = Survivors::new(2);
    survivors.all[0].role = ClosingRole::Unpublished;
    assert_eq!(survivors.run(11), [0, 1]);
    survivors.all[1].role = ClosingRole::Unpublished;
    assert_eq!(survivors.run(5), [0, 1]);
    survivors.all[0].role = ClosingRole::Published;
    survivors.run(60);
    assert_eq!(survivors.all[0].attempts, [2, 3]);
}

#[test]
fn a_locked_survivor_drops_and_refuses_points_but_still_counts_for_the_majority() {
    let mut survivors = Survivors::new(2);
    let request = survivors.all[0].closing.report().request;
    survivors.all[0].role = ClosingRole::Locked;
    survivors.hear_owner();
    assert!(survivors.all[0].closing.owners[&OWNER].points.is_empty());
    assert_eq!(survivors.run(60), [0, 3]);
    survivors.all[0].role = ClosingRole::Published;
    survivors.run(1);
    assert!(![None, request].contains(&survivors.all[0].closing.report().request));
}

#[test]
fn a_survivor_whose_attempts_fail_backs_off_and_leaves_the_points_to_the_next() {
    let mut survivors = Survivors::new(2);
    survivors.all[0].reaches_relays = false;
    assert_eq!(survivors.run(30)[1], 0);
    assert_eq!(survivors.run(600), [3 * limits::CLOSING_ATTEMPTS_MAX, 3]);
}

#[test]
fn expired_points_are_not_closed() {
    let mut survivors = Survivors { accepted: BTreeSet::new(), ..Survivors::new(2) };
    survivors.run(LIFETIME_SECONDS);
    survivors.accepted = [100].into();
    assert_eq!(survivors.run(60), [0, 0]);
}

#[test]
fn a_list_of_points_is_bounded_and_a_point_has_one_attempt_at_a_time() {
    let mut survivors = Survivors::new(2);
    survivors.run(11);
    let now = survivors.now;
    let closing = &mut survivors.all[0].closing;
    let points = (1000..2000).map(|id| point(id, if id == 1000 { 4096 } else { 88 }, now));
    closing.set_points(OWNER, points.collect(), now);
    let begun = std::iter::from_fn(|| closing.begin(now)).map(|(_, point)| point.id);
    assert!(begun.eq((1001..2000).take(limits::SHARED_POINTS_PER_SERVICE_MAX)));
}

#[test]
fn a_lone_machine_keeps_the_points_and_closes_them_only_once_its_visits_confirm_the_absence() {
    let start = clock::now();
    let (role, peers, accepted) = (ClosingRole::Published, BTreeMap::new(), BTreeSet::new());
    let alone = ClosingView { me: machine(1), role, machines: None, peers, accepted };
    let mut closing = PointClosing::default();
    closing.poll(&alone, start);
    closing.set_points(OWNER, vec![point(7, 1, start)], start);
    let later = start + 2 * REPEAT;
    closing.poll(&alone, later);
    assert!(closing.text(7).is_some() && closing.begin(later).is_none());
    closing.confirm_absences();
    closing.poll(&alone, later);
    assert_eq!(closing.begin(later).map(|(owner, point)| (owner, point.id)), Some((OWNER, 7)));
    closing.poll(&ClosingView { role: ClosingRole::Locked, ..alone }, later);
    assert!(closing.text(7).is_none());
}

#[test]
fn a_side_that_becomes_unable_stops_closing_and_needs_a_new_confirmation() {
    let mut survivors = Survivors::new(1);
    survivors.run(10);
    survivors.all[0].closing.confirm_absences();
    assert_eq!(survivors.run(1), [1]);
    survivors.all[0].role = ClosingRole::Unable;
    assert_eq!(survivors.run(60), [1]);
    survivors.all[0].role = ClosingRole::Published;
    assert_eq!(survivors.run(60), [1]);
    survivors.all[0].closing.confirm_absences();
    assert_eq!(survivors.run(60), [3]);
}

#[test]
fn a_point_that_its_owner_has_given_up_just_before_it_lost_tor_is_closed_too() {
    for (seconds_between, closed) in [(5, 3), (40, 1)] {
        let mut survivors = Survivors::new(1);
        survivors.all[0].hears_owner = true;
        let now = survivors.now;
        survivors.all[0].closing.set_points(OWNER, vec![point(1, 88, now)], now);
        survivors.run(seconds_between);
        survivors.is_owner_offline = true;
        assert_eq!(survivors.run(60), [closed], "after {seconds_between} s");
    }
}

#[test]
fn the_points_of_an_owner_that_reaches_no_relay_are_closed_on_its_own_word() {
    let mut survivors = Survivors { is_owner_offline: true, ..Survivors::new(1) };
    survivors.all[0].hears_owner = true;
    assert_eq!(survivors.run(10), [0]);
    assert_eq!(survivors.run(10), [3]);
}
