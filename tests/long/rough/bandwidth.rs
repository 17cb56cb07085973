//! The shares of guards and vanguards with `[turbo] bandwidth_mbit`, as the relays count them.

use kit::{Config, json, pause};
use rustbalance_lab::rough::RoughOptions;
use support::rough::RoughService;

use super::{assert_full_service, count_creates};
use crate::common::{outcomes, secs};

/// The classes of the two guards, and of the second layer.
const GUARDS: [u32; 2] = [16, 4];
const SECOND: [u32; 4] = [16, 8, 4, 1];

/// All these relays have the lowest weight in the consensus, so the stored classes have to hold
/// against it too.
#[test]
fn relays_get_clients_by_their_stored_classes_with_the_setting_and_evenly_without() {
    let mut site = RoughService::start_with(RoughOptions::default(), Config::new().instances(4));
    let (config, place) = (site.service.config.clone(), site.service.place.clone());
    for (setting, is_weighted) in [("turbo.bandwidth_mbit = 400", true), ("", false)] {
        site.service.stop(60);
        let relays = site.rough.guards().iter().chain(site.rough.vanguards(2));
        let classes = relays.clone().zip(GUARDS.iter().chain(&SECOND)).enumerate();
        let classes = Vec::from_iter(classes.map(|(at, (relay, class))| {
            json!({ "relay": relay.ed25519, "is_guard": at < GUARDS.len(), "sixteenths": class })
        }));
        let stored = json!({ "median_kb": 41_000, "relays": classes });
        place.write("state/arti/state/state/classes.json", stored.to_string());
        site.service = config.clone().with(setting).start_in(&site.machine.lab, &place);

        let load = site.load();
        pause(secs(5));
        let counts = count_creates(relays, 50);
        assert_full_service(&site, &outcomes(&load.finish(), ..));
        let (of_guards, of_second) = counts.split_at(GUARDS.len());
        for (counts, classes) in [(of_guards, &GUARDS[..]), (of_second, &SECOND[..])] {
            println!("{setting:?}: classes {classes:?} got {counts:?} circuits");
            let weights = classes.iter().map(|class| if is_weighted { *class } else { 1 });
            let per_weight =
                f64::from(counts.iter().sum::<u32>()) / f64::from(weights.clone().sum::<u32>());
            for (count, weight) in counts.iter().zip(weights) {
                // At least four standard deviations.
                let expected = per_weight * f64::from(weight);
                let deviation = (f64::from(*count) - expected).abs();
                assert!(deviation <= 4.0 * expected.sqrt(), "{counts:?}");
            }
        }
    }
}
