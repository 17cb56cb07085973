//! Small troubles on a rough network, none of which may become an outage. The service has its
//! defaults, every hop has a delay, and eight new clients come each second. The tests need root.

mod age;
mod bandwidth;
mod bottleneck;
mod dead_node;
mod far_backend;
mod frozen_disk;
mod full_link;
mod hung_guard;
mod refusals;
mod slow_guards;
mod stall;
mod take_overs;
mod uplink;
mod vanguards;
mod waits;

use std::time::{Duration, Instant};

use kit::{Tally, pause};
use rustbalance_lab::rough::RoughRelay;
use support::rough::RoughService;

use crate::common::{loses_at_most, secs};

/// Returns the CREATEs that each of `relays` gets in so many seconds from now.
fn count_creates<'a>(relays: impl IntoIterator<Item = &'a RoughRelay>, seconds: u64) -> Vec<u32> {
    let before = Vec::from_iter(relays.into_iter().map(|relay| (relay, relay.creates().received)));
    pause(secs(seconds));
    before.into_iter().map(|(relay, before)| relay.creates().received - before).collect()
}

/// Returns the time from `ended` to the next page.
fn first_page_after(visits: &Tally, ended: Instant) -> Option<Duration> {
    let served = visits.iter().filter(|one| one.result.is_ok() && one.ended > ended);
    served.map(|one| one.ended - ended).min()
}

/// Asserts that at most 1 % of the clients were lost, and that the service has dialled no relay
/// besides its guards.
#[track_caller]
fn assert_full_service(site: &RoughService, clients: &Tally) {
    assert!(loses_at_most(clients, 1), "{clients}\n{}", site.service.log());
    assert_eq!(site.relays_added(), [].into());
}
