//! Checks of HSDirs that keep a descriptor, lose it, or got another one.

use std::sync::Arc;
use std::time::{Duration, Instant};

use rustbalance_types::clock;
use rustbalance_vault::{MasterKey, ServiceKeys};
use tor_netdir::NetDir;
use tor_netdir::testnet::{construct_custom_netdir_with_params, simple_net_func};
use tor_netdoc::doc::netstatus::Lifetime;

use super::{HsdirAnswer, Question, Remedy, Scope, Verifier};
use crate::FileMask;
use crate::descriptor::Offer;
use crate::descriptor::hash_ring::live_rings;
use crate::descriptor::period::Period;
use crate::descriptor::spread::{InstancePoints, SetLayout, spread};
use crate::descriptor::tests::point;
use crate::limits;
use crate::publish::history::{DescriptorHistory, Digest};
use crate::publish::hsdir::{Held, HeldDescriptor};
use crate::publish::publisher::now::Now;
use crate::publish::publisher::round::{
    FollowUp, Round, UploadDone, UploadEnd, UploadId, next_revision,
};
use crate::publish::revision::Revisions;
use crate::status::HeldState;

/// This moment, by both clocks.
fn at(instant: Instant) -> Now {
    Now { instant, wall: clock::wall() }
}

/// A directory that is valid from now on, for as long as the public network's. Periods begin at
/// other times where consensuses follow each other as slowly as in arti's own test network.
fn netdir() -> Arc<NetDir> {
    let (now, hour) = (clock::wall(), Duration::from_secs(3600));
    let lifetime = Lifetime::new(now, now + hour, now + hour * 3).expect("its times are in order");
    let none = std::iter::empty::<(&str, i32)>();
    let netdir = construct_custom_netdir_with_params(simple_net_func, none, Some(lifetime));
    let netdir = netdir.expect("it can be built").unwrap_if_sufficient();
    Arc::new(netdir.unwrap_or_else(|_| panic!("it has all it needs")))
}

/// A service that has published, with what the next rounds need.
struct Bench {
    /// Where files lie.
    _directory: tempfile::TempDir,
    /// The network.
    netdir: Arc<NetDir>,
    /// Live periods.
    periods: Vec<Period>,
    /// Counters.
    revisions: Revisions,
    /// What was published.
    published: DescriptorHistory,
    /// The last round of each period.
    rounds: Vec<Round>,
}

impl Bench {
    /// One round of each period, taken by every HSDir.
    fn new() -> Bench {
        let directory = tempfile::tempdir().expect("a temporary directory can be made");
        let netdir = netdir();
        let keys = ServiceKeys::from(MasterKey::generate());
        let periods = live_rings(&netdir).into_iter().map(|ring| Period::derive(&keys, ring));
        let periods: Vec<Period> =
            periods.map(|one| one.expect("any key can be blinded")).collect();
        let path = directory.path().join("revisions-main.json");
        let mut revisions =
            Revisions::load(&path, FileMask::default()).expect("no file is an empty one");
        let published = DescriptorHistory::load(&revisions.published_path());
        let rounds = build(&periods, &mut revisions, &netdir);
        let mut bench =
            Bench { _directory: directory, netdir, periods, revisions, published, rounds };
        bench.upload();
        bench
    }

    /// Another round of each period, also taken by every HSDir.
    fn publish(&mut self) {
        self.rounds = build(&self.periods, &mut self.revisions, &self.netdir);
        self.upload();
    }

    /// Every HSDir takes what is due.
    fn upload(&mut self) {
        let now = clock::now();
        let rng = &mut rand::rng();
        for round in &mut self.rounds {
            self.published.record(round.digests(), 1);
            while let Some(attempt) = round.take_due(now) {
                let done = UploadDone { id: attempt.id, end: UploadEnd::Accepted, error: None };
                assert_eq!(round.note_done(done, at(now), rng), FollowUp::None);
            }
        }
    }

    /// The questions to all HSDirs.
    fn questions(&self) -> Vec<Question> {
        self.rounds.iter().flat_map(Round::questions).collect()
    }

    /// The number of the current period.
    fn current(&self) -> u64 {
        self.netdir.hs_time_period().interval_num()
    }

    /// Ask all HSDirs; `answer` returns what each holds.
    fn check(&self, verifier: &mut Verifier, answer: impl FnMut(&Question) -> Held) -> Vec<Remedy> {
        self.ask(verifier, Scope::All, clock::now(), answer)
    }

    /// Ask these HSDirs; `answer` returns what each holds.
    fn ask(
        &self,
        verifier: &mut Verifier,
        scope: Scope,
        now: Instant,
        mut answer: impl FnMut(&Question) -> Held,
    ) -> Vec<Remedy> {
        let rng = &mut rand::rng();
        verifier.begin_check(scope, self.questions(), Some(self.current()), 0, at(now), rng);
        let mut remedies = Vec::new();
        while let Some((question, id)) = verifier.take_question() {
            let held = HsdirAnswer { id, held: answer(&question) };
            remedies.extend(verifier.note_answer(held, |_| None, &self.published, at(now), rng));
        }
        remedies
    }

    /// What an HSDir holds that has kept our newest descriptor.
    fn faithful(&self, question: &Question) -> Held {
        let mine = self.rounds.iter().find(|one| one.period == question.period);
        let mine = mine.expect("it asks of what was published");
        let digest = mine.digests().next().expect("there is one");
        let revision = Some(mine.status().revision);
        Held::Descriptor(HeldDescriptor { digest, revision, points: vec![], decrypted: None })
    }
}

/// A round of each period, with two points.
fn build(periods: &[Period], revisions: &mut Revisions, netdir: &Arc<NetDir>) -> Vec<Round> {
    let entry = |instance: usize| InstancePoints {
        instance,
        points: Arc::new(vec![point(instance as u8)]),
        share: 1,
    };
    let layout = SetLayout { replicas: 2, asked: 3, points_max: 16, may_differ: true };
    let now = Now { instant: clock::now(), wall: netdir.lifetime().valid_after() };
    let offer = Offer { congestion_control: Some(31) };
    let mut round = |period| {
        let spread = spread(&[entry(0), entry(1)], layout, |_, _| false);
        let revision = next_revision(period, revisions, netdir, now, false).expect("it is kept");
        Round::build(period, spread, (&offer).into(), revision, netdir, now, &mut rand::rng())
            .expect("it can be built")
    };
    periods.iter().map(&mut round).collect()
}

/// A descriptor that another publisher has signed with the service's key.
fn foreign(revision: u64) -> Held {
    let digest = Digest::of(&format!("hs-descriptor 3\nrevision-counter {revision}\n"));
    Held::Descriptor(HeldDescriptor {
        digest,
        revision: Some(revision),
        points: vec![],
        decrypted: None,
    })
}

#[test]
fn faithful_hsdirs_are_all_good() {
    let bench = Bench::new();
    let mut verifier = Verifier::new(None, None);
    assert!(bench.check(&mut verifier, |question| bench.faithful(question)).is_empty());
    let last = verifier.last_full_check.as_ref().expect("a check was made");
    assert!(last.is_good(), "{last:?}");
    assert_eq!(last.hsdirs.len(), 16, "eight for each of two periods");
    assert_eq!(last.hsdirs.iter().filter(|one| one.hsdir.asked).count(), 12);
    assert!(verifier.alarm().is_none());
}

#[test]
fn an_hsdir_that_lost_the_descriptor_gets_it_again() {
    let mut bench = Bench::new();
    let mut verifier = Verifier::new(None, None);
    let mut first = true;
    let remedies = bench.check(&mut verifier, |question| {
        if std::mem::take(&mut first) { Held::Nothing } else { bench.faithful(question) }
    });
    let [Remedy::Upload(name)] = remedies[..] else { panic!("{remedies:?}") };
    assert!(!verifier.last_full_check.as_ref().expect("a check was made").is_good());
    let now = clock::now();
    let lose = |bench: &mut Bench| {
        bench.rounds.iter_mut().for_each(|round| round.note_lost(name, now));
        let due = bench.rounds.iter_mut().filter_map(|round| round.take_due(now));
        due.map(|attempt| attempt.id).collect::<Vec<UploadId>>()
    };
    assert_eq!(lose(&mut bench), [name], "one upload is due");
    // When there is a newer round, the loss of the old one needs no remedy.
    bench.publish();
    assert_eq!(lose(&mut bench), []);
}

#[test]
fn what_a_predecessor_published_is_older_and_no_alarm() {
    let mut bench = Bench::new();
    let before = bench.rounds[0].digests().next().expect("there is one");
    bench.publish();
    let mut verifier = Verifier::new(None, None);
    let old =
        || HeldDescriptor { digest: before, revision: Some(1), points: vec![], decrypted: None };
    bench.check(&mut verifier, |_| Held::Descriptor(old()));
    assert_eq!(
        verifier.last_full_check.as_ref().expect("a check was made").count(HeldState::Older),
        16
    );
    assert!(verifier.alarm().is_none());
}

#[test]
fn a_foreign_descriptor_is_an_alarm_and_is_exceeded_until_checks_are_clean() {
    let bench = Bench::new();
    let mut verifier = Verifier::new(None, None);
    let high = u64::from(u32::MAX) << 8;
    let mut first = true;
    let remedies = bench.check(&mut verifier, |question| {
        if std::mem::take(&mut first) { foreign(high) } else { bench.faithful(question) }
    });
    assert!(
        matches!(remedies[..], [Remedy::ExceedCounter(_, counter)] if counter == high),
        "{remedies:?}"
    );
    assert!(verifier.alarm().is_some_and(|text| text.contains("another publisher holds")));
    assert_eq!(verifier.foreign_total, 1);
    for check in 0..limits::ALARM_CLEAN_CHECKS {
        assert!(verifier.alarm().is_some(), "{check}");
        // A check without any answer says nothing.
        bench.check(&mut verifier, |_| Held::Unreachable("no answer in time".to_owned()));
        assert!(verifier.alarm().is_some(), "{check}");
        bench.check(&mut verifier, |question| bench.faithful(question));
    }
    assert!(verifier.alarm().is_none());
    assert_eq!(verifier.foreign_total, 1);
}

#[test]
fn without_a_history_only_a_newer_foreign_descriptor_is_an_alarm() {
    let bench = Bench::new();
    let mut verifier = Verifier { has_unknown_history: true, ..Verifier::new(None, None) };
    bench.check(&mut verifier, |question| foreign(question.revision - 1));
    assert!(verifier.alarm().is_none());
    bench.check(&mut verifier, |question| foreign(question.revision));
    assert!(verifier.alarm().is_some());
}

/// Proves that nodes that have lost each other do not take each other for thieves, and that a thief
/// is noticed all the same.
#[test]
fn while_a_node_is_silent_a_foreign_descriptor_may_be_its_own_for_an_hour() {
    let bench = Bench::new();
    let high = u64::from(u32::MAX) << 8;
    let count = |verifier: &Verifier, state| {
        verifier.last_full_check.as_ref().expect("it ended").count(state)
    };
    for comes_back in [true, false] {
        let mut verifier = Verifier::new(None, None);
        let begun = clock::now();
        verifier.set_all_nodes_answer(false);
        let remedies = bench.ask(&mut verifier, Scope::All, begun, |_| foreign(high));
        assert!(matches!(remedies[0], Remedy::ExceedCounter(_, counter) if counter == high));
        assert_eq!(count(&verifier, HeldState::Unclaimed), 16);
        assert!(verifier.alarm().is_none() && verifier.foreign_total == 0);
        let next = verifier.next_check().expect("it checks again");
        assert!(next <= begun + Duration::from_secs(limits::ALARM_CHECK_SECONDS) * 5 / 4);
        let hour = Duration::from_secs(limits::UNCLAIMED_SECONDS_MAX);
        let late = if comes_back { next } else { begun + hour + Duration::from_secs(1) };
        if !comes_back {
            // What was found is replaced, and comes again: the time counts on.
            bench.ask(&mut verifier, Scope::All, next, |question| bench.faithful(question));
        }
        verifier.set_all_nodes_answer(comes_back);
        bench.ask(&mut verifier, Scope::All, late, |_| foreign(high));
        assert_eq!(count(&verifier, HeldState::Foreign), 16);
        assert!(verifier.alarm().is_some());
    }
}

#[test]
fn a_descriptor_left_by_a_node_that_was_missing_is_no_alarm_but_one_that_displaces_ours_is() {
    let bench = Bench::new();
    let mut verifier = Verifier::new(None, None);
    verifier.set_all_nodes_answer(false);
    // The node is evicted.
    verifier.set_all_nodes_answer(true);
    bench.check(&mut verifier, |question| foreign(question.revision - 1));
    assert!(verifier.alarm().is_none());
    bench.check(&mut verifier, |question| foreign(question.revision + 1));
    assert!(verifier.alarm().is_some());
}

#[test]
fn what_the_key_did_not_sign_is_the_hsdirs_own_and_no_alarm() {
    let bench = Bench::new();
    let mut verifier = Verifier::new(None, None);
    let remedies = bench.check(&mut verifier, |_| Held::Unreadable("a wrong signature".to_owned()));
    assert_eq!(remedies.len(), 16);
    assert!(verifier.alarm().is_none());
}

#[test]
fn checks_of_all_come_where_it_is_configured_sooner_during_an_alarm_and_at_once_when_asked() {
    let bench = Bench::new();
    let now = clock::now();
    let hour = Duration::from_secs(3600);
    let mut verifier = Verifier::new(Some(hour), None);
    assert!(verifier.next_check().is_none() && verifier.due_scope(0, now + hour * 2).is_none());
    verifier.note_published(now, &mut rand::rng());
    let next = verifier.next_check().expect("it is due some time");
    assert!((hour * 3 / 4..=hour * 5 / 4).contains(&(next - now)));
    assert_eq!((verifier.due_scope(0, now), verifier.due_scope(0, next)), (None, Some(Scope::All)));
    let rng = &mut rand::rng();
    // Requested: due at once, until a check that began later has answered.
    assert_eq!(verifier.due_scope(1, now), Some(Scope::All));
    verifier.begin_check(Scope::All, bench.questions(), None, 1, at(now), rng);
    assert_eq!(verifier.due_scope(1, now), None, "it is under way");
    while let Some((_, id)) = verifier.take_question() {
        let answer = HsdirAnswer { id, held: foreign(1) };
        let _ = verifier.note_answer(answer, |_| None, &bench.published, at(now), rng);
    }
    assert_eq!((verifier.due_scope(1, now), verifier.due_scope(2, now)), (None, Some(Scope::All)));
    let alarmed = Duration::from_secs(limits::ALARM_CHECK_SECONDS) * 5 / 4;
    let next = verifier.next_check().expect("it is due some time");
    assert!(next - now <= alarmed, "the alarm brings the check forward that was planned before");
    verifier.begin_check(Scope::All, bench.questions(), None, 2, at(now), rng);
    verifier.stop_checks(now, false);
    assert!(verifier.next_check().is_none(), "another process publishes");
    verifier.note_published(now, &mut rand::rng());
    let next = verifier.next_check().expect("it is due some time");
    assert!(next - now <= alarmed);
}

/// Proves that the nodes of a cluster, of which one publishes at a time, check for a thief about as
/// often as a single machine.
#[test]
fn the_time_to_the_next_theft_check_is_counted_while_this_node_publishes() {
    let (start, hour) = (clock::now(), Duration::from_secs(3600));
    let mut verifier = Verifier::new(None, Some(hour * 4));
    verifier.note_published(start, &mut rand::rng());
    let left = verifier.next_check().expect("it is due some time") - start;
    verifier.stop_checks(start + hour, true);
    // Also where it is told again and again.
    verifier.stop_checks(start + hour * 2, true);
    assert!(verifier.next_check().is_none());
    verifier.note_published(start + hour * 9, &mut rand::rng());
    assert_eq!(verifier.next_check(), Some(start + hour * 8 + left));
}

/// Two days of a service with the default configuration: the only HSDirs asked are single ones of
/// the current period, now and then.
#[test]
fn by_default_one_hsdir_of_the_current_period_is_asked_every_few_hours() {
    let bench = Bench::new();
    let start = clock::now();
    let every = Duration::from_secs(limits::THEFT_CHECK_SECONDS_DEFAULT);
    let mut verifier = Verifier::new(None, Some(every));
    verifier.note_published(start, &mut rand::rng());
    let (mut now, mut checks, mut asked) = (start, 0, std::collections::BTreeSet::new());
    while now - start < Duration::from_secs(48 * 3600) {
        let next = verifier.next_check().expect("it is due some time");
        assert!((every / 2..=every * 3 / 2).contains(&(next - now)), "{:?}", next - now);
        now = next;
        assert_eq!(verifier.due_scope(0, now), Some(Scope::OneHsDir));
        let mut questions = 0;
        let remedies = bench.ask(&mut verifier, Scope::OneHsDir, now, |question| {
            assert_eq!(question.period, bench.current());
            asked.insert(question.position.relay.clone());
            questions += 1;
            bench.faithful(question)
        });
        assert!(questions == 1 && remedies.is_empty(), "{questions} {remedies:?}");
        checks += 1;
    }
    assert!((8..=24).contains(&checks), "{checks}");
    assert!(asked.len() > 1, "they are chosen at random: {asked:?} of {checks}");
    assert_eq!(verifier.partial_checks, checks);
    assert!(verifier.last_full_check.is_none() && verifier.alarm().is_none());
}

#[test]
fn one_foreign_answer_is_an_alarm_and_all_are_asked_until_it_is_over() {
    let bench = Bench::new();
    let start = clock::now();
    let mut verifier = Verifier::new(None, Some(Duration::from_secs(4 * 3600)));
    verifier.note_published(start, &mut rand::rng());
    let mut now = verifier.next_check().expect("it is due some time");
    let remedies =
        bench.ask(&mut verifier, Scope::OneHsDir, now, |_| foreign(u64::from(u32::MAX) << 8));
    assert!(matches!(remedies[..], [Remedy::ExceedCounter(..)]), "{remedies:?}");
    assert!(verifier.alarm().is_some() && verifier.foreign_total == 1);
    for _ in 0..limits::ALARM_CLEAN_CHECKS {
        let next = verifier.next_check().expect("it is due some time");
        assert!(next - now <= Duration::from_secs(limits::ALARM_CHECK_SECONDS) * 5 / 4);
        now = next;
        assert_eq!(verifier.due_scope(0, now), Some(Scope::All));
        assert!(verifier.alarm().is_some());
        bench.ask(&mut verifier, Scope::All, now, |question| bench.faithful(question));
    }
    assert!(verifier.alarm().is_none());
    let next = verifier.next_check().expect("it is due some time");
    assert!(next - now >= Duration::from_secs(2 * 3600), "as few as before are asked");
    assert_eq!(verifier.due_scope(0, next), Some(Scope::OneHsDir));
}

#[test]
fn an_hsdir_that_held_a_higher_counter_is_checked_once_later_and_no_other_is() {
    let mut bench = Bench::new();
    let mut verifier = Verifier::new(None, None);
    bench.rounds = build(&bench.periods, &mut bench.revisions, &bench.netdir);
    let mut now = clock::now();
    let attempt = bench.rounds[0].take_due(now).expect("uploads are due");
    let Held::Descriptor(other) = foreign(u64::from(u32::MAX)) else { panic!("it is one") };
    let end = UploadEnd::Refused(Some((attempt.keys.blinded, other)));
    let done = UploadDone { id: attempt.id, end, error: Some("refused".to_owned()) };
    let follow_up = bench.rounds[0].note_done(done, at(now), &mut rand::rng());
    let FollowUp::HigherCounter { is_first_refusal: true, relay } = follow_up else {
        panic!("{follow_up:?}")
    };
    verifier.note_suspect(bench.rounds[0].period, relay.clone(), now, &mut rand::rng());
    assert_eq!(verifier.due_scope(0, now), None, "the next round has to come there first");
    let next = verifier.next_check().expect("it is due some time");
    assert!(next - now >= Duration::from_secs(limits::SUSPECT_POLL_SECONDS_MIN));
    // It has not taken the newest descriptor yet: it is asked later.
    now = next;
    assert_eq!(verifier.due_scope(0, now), Some(Scope::SuspectHsDirs));
    bench.ask(&mut verifier, Scope::SuspectHsDirs, now, |_| panic!("there is nothing to ask"));
    assert_eq!(verifier.due_scope(0, now), None);
    bench.publish();
    now = verifier.next_check().expect("it is due some time");
    let mut asked = Vec::new();
    let remedies = bench.ask(&mut verifier, Scope::SuspectHsDirs, now, |question| {
        asked.push(question.position.relay.clone());
        foreign(u64::from(u32::MAX) << 8)
    });
    assert_eq!(asked, [relay]);
    assert!(matches!(remedies[..], [Remedy::ExceedCounter(..)]), "{remedies:?}");
    assert!(verifier.alarm().is_some(), "the other publisher goes on");
    // Nothing more is due but the check of the alarm.
    assert_eq!(verifier.due_scope(0, now + Duration::from_secs(300)), None);
}

#[test]
fn a_lost_receipt_is_made_up_for_by_what_the_hsdir_holds() {
    let mut bench = Bench::new();
    bench.rounds = build(&bench.periods, &mut bench.revisions, &bench.netdir);
    let now = clock::now();
    let round = &mut bench.rounds[0];
    let digest = round.digests().next().expect("there is one");
    let ours = HeldDescriptor {
        digest,
        revision: Some(round.status().revision),
        points: vec![],
        decrypted: None,
    };
    // A lost receipt, and a refusal: C tor's HSDirs refuse what they already hold.
    for end in [UploadEnd::NoReceipt as fn(_) -> _, UploadEnd::Refused] {
        let attempt = round.take_due(now).expect("uploads are due");
        let end = end(Some((attempt.keys.blinded, ours.clone())));
        let done = UploadDone { id: attempt.id, end, error: Some("no receipt".to_owned()) };
        assert_eq!(round.note_done(done, at(now), &mut rand::rng()), FollowUp::None);
    }
    assert_eq!(round.status().hsdirs_ok, 2, "{:#?}", round.status());
    // When the HSDir holds nothing, the upload is repeated, and no new round is needed.
    let attempt = round.take_due(now).expect("uploads are due");
    let end = UploadEnd::NoReceipt(None);
    let done = UploadDone { id: attempt.id, end, error: Some("no receipt".to_owned()) };
    assert_eq!(round.note_done(done, at(now), &mut rand::rng()), FollowUp::None);
    assert_eq!(round.status().hsdirs_ok, 2);
    assert!(round.next_attempt().is_some() && !round.was_refused);
}
