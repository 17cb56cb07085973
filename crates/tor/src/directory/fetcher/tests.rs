//! The fetcher with honest and with lying directory caches, and with a real cache on the disk.

mod world;

use std::collections::HashSet;

use rand::rngs::StdRng;
use rand::seq::IndexedRandom as _;
use rand::{RngExt as _, SeedableRng as _};
use rustbalance_link::CoreRuntime;
use rustbalance_types::clock;
use test_directory::lies::{mutate, seed};
use test_directory::{Authority, Directory as Documents, PROTOCOLS, database, folder_of_2019};
use tor_netdir::MdReceiver as _;

use self::world::{AUTHORITIES, HOUR, World, diff};
use super::{DirRequest, FalseAnswer, RoundEnd};

const SIGNATURE: &str = "directory-signature ";

/// Returns a false answer to `request`, of a size that tor-dirclient lets through.
fn lie(world: &World, request: &DirRequest, rng: &mut StdRng) -> Vec<u8> {
    let newest = world.newest();
    match (request, rng.random_range(0..12)) {
        (_, 0) => {
            let earlier = world.published.choose(rng).expect("there is one");
            let texts = [&earlier.consensus, &earlier.certificates[0], &earlier.microdescs[0]];
            texts.choose(rng).expect("there are three").as_bytes().to_vec()
        }
        (DirRequest::Consensus { .. }, 1) => {
            with_other_signing_keys(&newest.consensus).into_bytes()
        }
        (DirRequest::Consensus { .. }, 2..6) => mutate(&newest.consensus, 1 << 20, rng),
        // A diff that applies, and yields a false consensus.
        (DirRequest::Consensus { base: Some(base), .. }, 6..9) => {
            let target = mutate(&newest.consensus, 1 << 16, rng);
            diff(base, &String::from_utf8_lossy(&target)).into_bytes()
        }
        (DirRequest::Consensus { .. }, _) => mutate(&world.honest(request), 1 << 20, rng),
        (DirRequest::Certificates(_), _) => mutate(&world.honest(request), 48 << 10, rng),
        (DirRequest::Microdescs(_), _) => mutate(&world.honest(request), 1 << 20, rng),
    }
}

/// Names signing keys that do not exist.
fn with_other_signing_keys(consensus: &str) -> String {
    let lines = consensus.split_inclusive('\n').map(|line| match line.rsplit_once(' ') {
        Some((start, _)) if line.starts_with(SIGNATURE) => format!("{start} {}\n", "AB".repeat(20)),
        _ => line.to_owned(),
    });
    lines.collect()
}

/// Asserts that the cache holds only what the authorities have published.
fn assert_authentic(world: &World) {
    let published = &world.published;
    for stored in world.stored_consensuses() {
        let parts = HashSet::<&str>::from_iter(stored.split(SIGNATURE));
        let is_part_of = |documents: &Documents| {
            parts.is_subset(&documents.consensus.split(SIGNATURE).collect())
        };
        // The signed part, and two of three signatures.
        assert!(parts.len() >= 3 && published.iter().any(is_part_of), "{stored:.2000}");
    }
    assert!(world.stored("SELECT digest FROM Consensuses WHERE pending").is_empty());
    for stored in world.stored("SELECT contents FROM Authcerts") {
        assert!(published.iter().any(|it| it.certificates.contains(&stored)), "{stored:.2000}");
    }
    for stored in world.stored("SELECT contents FROM Microdescs") {
        assert!(world.newest().microdescs.contains(&stored), "{stored:.2000}");
    }
}

/// Each world begins without a cache. A panic anywhere fails the test, since nothing catches one.
#[test]
fn a_lying_cache_leaves_nothing_behind_and_the_next_honest_answers_are_taken() {
    let mut rng = StdRng::seed_from_u64(seed());
    let mut refused = Vec::new();
    for _ in 0..10 {
        let mut world = World::new();
        for _ in 0..6 {
            for _ in 0..25 {
                let is_honest = rng.random_ratio(1, 8);
                let (refusal, end) = world.round(|world, request| {
                    if is_honest {
                        world.honest(request).into_bytes()
                    } else {
                        lie(world, request, &mut rng)
                    }
                });
                refused.extend(refusal);
                refused.extend(if let RoundEnd::Refuse(it) = end { Some(it) } else { None });
                assert_authentic(&world);
            }
            // Three for the keys of a false consensus, and one for each kind of document.
            assert!(world.catch_up() <= 6);
            assert_authentic(&world);
            if rng.random_ratio(1, 4) {
                world.restart();
                assert!(world.is_current(), "the cache suffices");
            }
            world.publish();
        }
    }
    let kinds = HashSet::<_>::from_iter(&refused);
    println!("{} of 1,500 rounds were refused: {kinds:?}", refused.len());
    assert_eq!(kinds.len(), 7, "every kind of refusal occurs");
}

#[test]
fn a_consensus_needs_valid_signatures_of_most_authorities() {
    let mut world = World::new();
    world.catch_up();
    world.publish();
    let consensus = world.newest().consensus.clone();
    let parts = Vec::from_iter(consensus.split(SIGNATURE));
    let others = [7, 8].map(Authority::new);
    let by_others = Documents::signed_by(&others, 22, clock::wall(), PROTOCOLS).consensus;
    let (before, after) = consensus.split_once("valid-until ").expect("it has the line");
    for forged in [
        format!("{before}valid-until 9999-12-31{}", &after[10..]),
        format!("{before}valid-until 2099-12-31{}", &after[10..]),
        format!("opt {consensus}"),
        parts[..2].join(SIGNATURE),
        [parts[0], parts[1], parts[1], parts[1]].join(SIGNATURE),
        by_others,
        // As large as an answer may be. arti's parser would keep a record of each line.
        format!("{before}{}{after}", "a\n".repeat(8_000_000)),
    ] {
        let (refusal, _) = world.round(|_, _| forged.clone().into_bytes());
        assert_eq!(refusal, Some(FalseAnswer::Unsigned), "{forged:.300}");
    }
    assert_eq!(world.round(|_, _| parts[..3].join(SIGNATURE).into_bytes()).0, None);
    assert_eq!(world.catch_up(), 1, "only microdescriptors are missing");
}

#[test]
fn a_signed_consensus_is_refused_if_it_is_older_than_ours_or_not_timely() {
    let mut world = World::new();
    world.publish();
    world.catch_up();
    let of = |time| Documents::signed_by(&*AUTHORITIES, 30, time, PROTOCOLS).consensus;
    for replayed in [world.published[0].consensus.clone(), of(clock::wall() + 48 * HOUR)] {
        assert_eq!(
            world.round(|_, _| replayed.clone().into_bytes()).0,
            Some(FalseAnswer::Untimely)
        );
    }
    // Our own consensus is no lie, but a cache that has no other one is left.
    let ours = world.round(|world, _| world.newest().consensus.clone().into_bytes());
    assert_eq!(ours, (None, RoundEnd::Leave));
    assert!(world.is_current());
}

#[test]
fn a_consensus_whose_keys_no_cache_has_is_given_up_after_three_requests() {
    let mut world = World::new();
    world.round(|world, _| with_other_signing_keys(&world.newest().consensus).into_bytes());
    let ends = [(); 3].map(|()| world.round(|_, _| Vec::new()).1);
    assert_eq!(ends, [RoundEnd::Stay, RoundEnd::Stay, RoundEnd::Refuse(FalseAnswer::UnknownKeys)]);
    assert!(world.stored_consensuses().is_empty());
    assert_eq!(world.catch_up(), 3);
}

#[test]
fn after_a_diff_that_does_not_apply_the_whole_consensus_is_asked_for_once() {
    let mut world = World::new();
    world.catch_up();
    let mut asks_for_diff = Vec::new();
    for is_honest in [false, true, true] {
        world.publish();
        world.round(|world, request| {
            asks_for_diff.push(matches!(request, DirRequest::Consensus { base: Some(_), .. }));
            let honest = world.honest(request);
            if is_honest { honest } else { honest.replace("2,$d", "3,$d") }.into_bytes()
        });
        assert_eq!(is_honest.then(|| world.catch_up()), is_honest.then_some(1));
    }
    assert_eq!(asks_for_diff, [true, false, true]);
}

/// tor-netdoc's reader takes time for each of these lines that grows with the line's position.
#[test]
fn four_million_empty_lines_are_refused_unparsed() {
    let mut world = World::new();
    for _ in 0..2 {
        world.round(|world, request| world.honest(request).into_bytes());
    }
    assert_eq!(world.round(|_, _| vec![b'\n'; 4_000_000]).0, Some(FalseAnswer::Microdescs));
    assert_eq!(world.catch_up(), 1);
}

#[test]
fn nothing_of_the_public_directory_of_2019_is_refused() {
    let Some(folder) = folder_of_2019() else { return };
    let tolerant = "[arti.directory_tolerance]\npost_valid_tolerance = \"100 years\"\n";
    let mut world = World::of(Documents::read(&folder), tolerant);
    for _ in 0..3 {
        assert_eq!(world.round(|world, request| world.honest(request).into_bytes()).0, None);
    }
    assert!(world.directory.is_complete());
    world.restart();
    assert!(world.directory.is_complete());
    assert_eq!(world.stored_consensuses(), [world.newest().consensus.clone()]);
}

/// Release 0.6.0 reads the cache with arti's directory manager.
#[test]
fn arti_loads_the_cache() {
    let mut world = World::new();
    world.catch_up();
    let netdir = tor_dirmgr::DirMgr::load_once(CoreRuntime, world.config.clone());
    let netdir = netdir.expect("it has a directory");
    assert_eq!((netdir.all_relays().count(), netdir.n_missing()), (20, 0));
    assert_eq!(world.stored_consensuses(), [world.newest().consensus.clone()]);
}

#[test]
fn what_comes_while_another_process_owns_the_cache_is_written_afterwards() {
    let mut world = World::new();
    world.catch_up();
    world.owns_cache = false;
    world.restart();
    world.publish();
    assert_eq!(world.catch_up(), 2);
    assert_eq!(world.stored_consensuses(), [world.published[0].consensus.clone()]);
    assert_eq!(world.stored("SELECT contents FROM Microdescs").len(), 20);
    world.owns_cache = true;
    world.refresh();
    world.restart();
    assert!(world.is_current());
}

#[test]
fn a_cache_that_is_removed_is_filled_again_with_the_next_consensus() {
    let mut world = World::new();
    world.catch_up();
    std::fs::remove_dir_all(&world.config.cache_dir).expect("it is ours");
    world.publish();
    // The consensus, its new microdescriptors, and those that only the memory has.
    for _ in 0..3 {
        world.round(|world, request| world.honest(request).into_bytes());
    }
    world.restart();
    assert!(world.is_current());
}

#[test]
fn only_a_few_microdescriptors_are_ever_given_up() {
    for (withheld, requests) in [(2, 9), (3, 30)] {
        let valid_after = clock::wall() - 60 * HOUR;
        let mut documents = Documents::signed_by(&*AUTHORITIES, 200, valid_after, PROTOCOLS);
        documents.microdescs.truncate(200 - withheld);
        let mut world = World::of(documents, "");
        let mut asked = 0;
        for _ in 0..32 {
            world.round(|world, request| {
                asked += usize::from(matches!(request, DirRequest::Microdescs(_)));
                world.honest(request).into_bytes()
            });
        }
        assert_eq!(asked, requests);
    }
}

#[test]
fn a_guard_without_a_microdescriptor_holds_a_consensus_back_only_for_nine_requests() {
    let mut world = World::new();
    world.catch_up();
    world.publish();
    let [old, new] = &mut world.published[..] else { panic!("there are two") };
    let guard = new.microdescs.iter().position(|text| !old.microdescs.contains(text));
    new.microdescs.remove(guard.expect("two relays are new"));
    world.has_guards = false;
    let (mut asked, mut rounds) = (0, 0..20);
    while world.directory.current().is_some_and(|netdir| netdir.all_relays().count() == 20) {
        assert!(rounds.next().is_some(), "the old consensus stays in use after {asked} requests");
        world.round(|world, request| {
            asked += usize::from(matches!(request, DirRequest::Microdescs(_)));
            world.honest(request).into_bytes()
        });
    }
    assert_eq!(asked, 9);
}

#[test]
fn a_diff_is_asked_for_again_if_no_whole_consensus_arrives() {
    let mut world = World::new();
    world.catch_up();
    world.publish();
    world.round(|world, request| world.honest(request).replace("2,$d", "3,$d").into_bytes());
    let mut asks_for_diff = Vec::new();
    for _ in 0..3 {
        world.round(|_, request| {
            asks_for_diff.push(matches!(request, DirRequest::Consensus { base: Some(_), .. }));
            Vec::new()
        });
    }
    assert_eq!(asks_for_diff, [false, false, true]);
}

#[test]
fn missing_microdescriptors_do_not_delay_the_next_consensus() {
    let mut world = World::new();
    for _ in 0..2 {
        world.round(|world, request| world.honest(request).into_bytes());
    }
    let now = world.refresh();
    assert!(matches!(world.fetcher.begin_round(now)[..], [DirRequest::Microdescs(_)]));
    world.fetcher.end_round(now);
    assert!(matches!(world.fetcher.begin_round(now)[..], [DirRequest::Consensus { .. }]));
    world.fetcher.end_round(now);
    assert!(world.fetcher.begin_round(now).is_empty());
}

#[test]
fn a_microdescriptor_stays_while_it_is_listed_and_for_a_week_afterwards() {
    let mut world = World::new();
    world.catch_up();
    let rows = "UPDATE Microdescs SET last_listed = '2020-01-01';
        INSERT INTO Microdescs VALUES ('just dropped', '9999-01-01', ''),
            ('six days', datetime('now', '-6 days'), ''), ('old', datetime('now', '-8 days'), '')";
    database(world.place.path()).execute_batch(rows).expect("these are arti's tables");
    world.publish();
    world.catch_up();
    let with = |date| world.stored(&format!("SELECT sha256_digest FROM Microdescs WHERE {date}"));
    assert_eq!(with("last_listed > '9000-01-01'").len(), 22);
    assert_eq!(with("last_listed < '9000-01-01' ORDER BY 1"), ["just dropped", "six days"]);
}
