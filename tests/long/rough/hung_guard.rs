//! One guard hangs while the other is healthy. Its kernel acknowledges everything, so only the
//! missing cells tell of it.

use kit::pause;
use support::rough::RoughService;

use crate::common::{loses_at_most, outcomes, secs};

/// No client comes at first, so no CREATE goes unanswered. A link is closed after 60 s of silence
/// at the earliest, and only then may the spare guard be dialled.
#[test]
fn a_hung_guard_is_noticed_without_clients_and_all_are_served_after_45_seconds() {
    let site = RoughService::start();
    site.rough.guards()[0].freeze().expect("the guard runs");
    pause(secs(45));
    let load = site.load();
    pause(secs(13));
    let added_early = site.relays_added();
    pause(secs(17));
    let clients = outcomes(&load.finish(), ..);
    let mut added = site.relays_added();
    println!("45 s after a guard hung: {clients}; added in 58 s: {added_early:?}, later {added:?}");
    assert!(loses_at_most(&clients, 1), "{clients}\n{}", site.service.log());
    assert_eq!(added_early, [].into(), "{}", site.service.log());
    added.remove(&site.rough.spare_guard().nickname);
    assert_eq!(added, [].into(), "{}", site.service.log());
}
