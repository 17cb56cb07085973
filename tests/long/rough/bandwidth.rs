//! The shares of guards and vanguards with `[turbo] bandwidth_mbit`, as the relays count them.

use nix::sys::signal::Signal;
use rustbalance_lab::rough::{RoughOptions, RoughRelay};
use serde_json::json;
use support::rough::{Outcomes, RoughService, last_for};
use support::service::{Service, Spec, state_dir};

/// The classes of the two guards, and of the second layer.
const GUARDS: [u32; 2] = [16, 4];
const SECOND: [u32; 4] = [16, 8, 4, 1];

/// All these relays have the lowest weight in the consensus, so the stored classes have to hold
/// against it too.
#[test]
fn relays_get_clients_by_their_stored_classes_with_the_setting_and_evenly_without() {
    let options = RoughOptions { quiet: true, ..RoughOptions::default() };
    let mut site = RoughService::start_with(options, Spec { instances: 4, ..Spec::default() });
    for (turbo_lines, is_weighted) in [("bandwidth_mbit = 400", true), ("", false)] {
        site.service.signal(Signal::SIGTERM);
        site.service.wait(60);
        let [guards, second] = [site.rough.guards(), site.rough.vanguards(2)];
        let relays = guards.iter().zip(GUARDS).chain(second.iter().zip(SECOND)).enumerate();
        let relays = Vec::from_iter(relays.map(|(at, (relay, class))| {
            json!({ "relay": relay.ed25519, "is_guard": at < GUARDS.len(), "sixteenths": class })
        }));
        let file = state_dir(&site.service).join("arti/state/state/classes.json");
        let classes = json!({ "median_kb": 41_000, "relays": relays });
        std::fs::write(file, classes.to_string()).expect("the file is ours");
        let spec = Spec { turbo_lines: turbo_lines.to_owned(), ..site.spec.clone() };
        site.service = Service::start_in(&site.machine.lab, &spec, site.service.take_dir());

        let received = |layer: &[RoughRelay]| {
            Vec::from_iter(layer.iter().map(|relay| relay.creates().received))
        };
        let load = site.load();
        last_for(5);
        let before = [guards, second].map(received);
        last_for(50);
        let after = [guards, second].map(received);
        let outcomes = Outcomes::of(&load.finish(), ..);
        assert!(outcomes.is_full_service(), "{outcomes}\n{}", site.service.log());
        for ((after, before), classes) in after.iter().zip(&before).zip([&GUARDS[..], &SECOND[..]])
        {
            let counts = Vec::from_iter(after.iter().zip(before).map(|(now, then)| now - then));
            println!("{turbo_lines:?}: classes {classes:?} got {counts:?} circuits");
            let weights = classes.iter().map(|class| if is_weighted { *class } else { 1 });
            let per_weight =
                f64::from(counts.iter().sum::<u32>()) / f64::from(weights.clone().sum::<u32>());
            for (count, weight) in counts.iter().zip(weights) {
                // At least four standard deviations.
                let expected = per_weight * f64::from(weight);
                assert!(
                    (f64::from(*count) - expected).abs() <= 4.0 * expected.sqrt(),
                    "{counts:?}"
                );
            }
        }
        assert_eq!(site.relays_added(), [].into());
    }
}
