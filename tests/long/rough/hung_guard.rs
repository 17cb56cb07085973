//! One guard hangs while the other is healthy. Its kernel acknowledges everything, so only the
//! missing cells tell of it.

use support::rough::{Outcomes, RoughService, last_for};

/// No client comes at first, so no CREATE goes unanswered. A link is closed after 60 s of silence
/// at the earliest, and only then may the spare guard be dialled.
#[test]
fn a_hung_guard_is_noticed_without_clients_and_all_are_served_after_45_seconds() {
    let site = RoughService::start();
    site.rough.guards()[0].freeze().expect("the guard runs");
    last_for(45);
    let load = site.load();
    last_for(13);
    let added_early = site.relays_added();
    last_for(17);
    let outcomes = Outcomes::of(&load.finish(), ..);
    let mut added = site.relays_added();
    println!(
        "45 s after a guard hung: {outcomes}; added in 58 s: {added_early:?}, later {added:?}"
    );
    assert!(outcomes.is_full_service(), "{outcomes}\n{}", site.service.log());
    assert_eq!(added_early, [].into(), "{}", site.service.log());
    added.remove(&site.rough.spare_guard().nickname);
    assert_eq!(added, [].into(), "{}", site.service.log());
}
