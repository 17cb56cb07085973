//! HSDirs that enter the ring late, HSDirs that fail, and nodes that publish at the same time.

use std::sync::Arc;

use test_directory::{Directory, PROTOCOLS};
use tor_netdir::MdReceiver as _;
use tor_netdoc::doc::microdesc::MicrodescAndHash;

use super::world::{Begun, DAY, HOUR, MINUTE, QUIET, Weather, World, seed};
use crate::probe::take_over::VisitVerdict;
use crate::publish::publisher::PublisherEvent;
use crate::status::ServiceState;

#[test]
fn an_hsdir_whose_microdescriptor_comes_late_gets_the_descriptor_and_is_verified() {
    let mut world = World::new(QUIET, seed());
    let directory = Directory::generate(200, world.now().wall, PROTOCOLS);
    let netdir = |microdescs: &[String]| {
        let netdir = directory.partial(microdescs).unwrap_if_sufficient();
        Arc::new(netdir.unwrap_or_else(|_| panic!("it has enough")))
    };
    let whole = netdir(&directory.microdescs);
    let key = world.processes[&0].publisher.periods.live[0].period.blinded_id();
    let period = world.processes[&0].publisher.periods.live[0].period.time_period();
    let late = whole.hs_dirs_upload(key, period).ok().and_then(|mut all| all.next());
    let late = late.expect("the period is live");
    let parse = |text: &String| MicrodescAndHash::parse(text).expect("it is one");
    let mut early = directory.microdescs.clone();
    early.retain(|text| parse(text).digest() != late.md().digest());
    let mut growing = netdir(&early);
    world.view.netdir = Some(Arc::clone(&growing));
    world.apply_all(|| PublisherEvent::Directory);
    world.pass(MINUTE * 5);
    assert!(world.holds_one());

    Arc::make_mut(&mut growing).add_microdesc(late.md().clone());
    world.view.netdir = Some(growing);
    assert!(!world.holds_one(), "the new HSDir has nothing");
    world.processes[&0].service.want_check();
    world.apply_all(|| PublisherEvent::Directory);
    world.pass(MINUTE * 5);
    assert!(world.holds_one());
    let status = world.processes[&0].publisher.status.borrow().clone();
    let asked = status.verification.expect("it was wanted").hsdirs;
    assert!(asked.iter().any(|one| one.hsdir.relay == late.rsa_id().to_string()), "{asked:?}");
}

#[test]
fn a_few_failed_uploads_do_not_degrade_a_service_and_most_do() {
    let mut world = World::new(Weather { uploads_fail: 3, ..QUIET }, seed());
    world.pass(DAY * 3);
    assert!(world.counts["failed uploads"] > 0, "{:?}", world.counts);
    assert!(!world.counts.contains_key("degraded"), "{:?}", world.counts);
    world.weather.uploads_fail = 100;
    world.set_points(0, 1, 3);
    world.pass(MINUTE * 3);
    assert_eq!(world.processes[&0].publisher.status.borrow().state, ServiceState::Degraded);
}

/// Here a question or an upload takes up to 20 s, far longer than one node waits for another.
#[test]
fn survivors_that_publish_at_the_same_time_leave_one_descriptor_and_stop() {
    let mut world = World::new(QUIET, seed());
    world.found_cluster(4);
    world.pass(HOUR * 3);
    world.lose_each_other();
    world.apart.as_mut().expect("they have").verdict = VisitVerdict::Dead;
    let before = world.begun.len();
    world.pass(MINUTE * 5);
    let settled = world.begun.len();
    assert!(settled > before && world.holds_one(), "{:?}", world.counts);
    world.pass(HOUR);
    // A period that begins meanwhile has no descriptor yet.
    let later = &world.begun[settled..];
    assert!(later.is_empty() || later.iter().any(|one| one.first), "{}", later.len());
}

#[test]
fn of_parted_nodes_the_one_that_has_published_a_descriptor_renews_it() {
    let mut world = World::new(QUIET, seed());
    world.found_cluster(4);
    world.pass(HOUR * 3);
    world.lose_each_other();
    // The dead node's descriptors have no one to renew them first.
    world.pass(HOUR * 3);
    let before = world.begun.len();
    world.pass(DAY);
    // Any node may be the first to publish a new period, and then publishes the other one too.
    let begins_period =
        |round: &Begun| world.begun.iter().any(|new| new.first && new.at == round.at);
    let mut renewals = 0;
    for (index, round) in world.begun.iter().enumerate().skip(before) {
        let earlier = world.begun[..index].iter().filter(|old| old.period == round.period);
        let Some(last) = earlier.clone().next_back() else { continue };
        if round.at - last.at > HOUR * 2 && !begins_period(round) {
            let mut publishers = earlier.filter(|old| last.at - old.at < MINUTE);
            assert!(publishers.any(|old| old.process == round.process), "at {:?}", round.at);
            renewals += 1;
        }
    }
    assert!(renewals >= 16, "{renewals}");
}
