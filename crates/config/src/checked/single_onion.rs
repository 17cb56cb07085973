//! Checks the table `[single_onion]` of the configuration file. In single onion mode, circuits have
//! one hop and the machine's location is not hidden. The caller, `check`, copies the result into
//! the settings of each service.

use rustbalance_onion::config::SingleOnion;

use super::checker::Checker;
use crate::keys::RawConfig;
use crate::settings::{CircuitEngine, TurboConfig};

/// Checks `[single_onion]`. Returns `None` if the mode is off or the table has a problem.
pub(super) fn check_single_onion(
    raw: &RawConfig,
    turbo: Option<&TurboConfig>,
    checker: &mut Checker<'_>,
) -> Option<SingleOnion> {
    let enabled = raw.single_onion.enabled();
    let is_public = raw.single_onion.location_is_public();
    // Addresses that were served anonymously, and whose location the operator agrees to reveal.
    let mut confirmed = Vec::new();
    for entry in raw.single_onion.confirmed.iter().flat_map(|list| &list.value) {
        match entry.value.parse() {
            Ok(address) => confirmed.push(address),
            Err(error) => {
                let fix = "write the address as `rustbalance status` prints it";
                checker.problems.push(entry.problem(format!("{error}"), fix));
            }
        }
    }
    let problem = match (enabled.at.value, is_public.at.value) {
        (false, false) => return None,
        (true, false) => enabled.at.problem(
            "single onion mode reveals where this machine is",
            "write location_is_public = true as well, or remove `enabled`",
        ),
        (false, true) => is_public.at.problem(
            "single onion mode is not enabled",
            "write enabled = true as well, or remove `location_is_public`",
        ),
        _ if turbo.is_some_and(|turbo| turbo.circuits == CircuitEngine::Arti) => {
            enabled.at.problem("arti builds no circuits of one hop", "remove [turbo] circuits")
        }
        _ if raw.ctor.instances().value() != 0 => enabled
            .at
            .problem("managed C tor daemons do not run in this mode", "remove [ctor] instances"),
        _ => return Some(SingleOnion { confirmed }),
    };
    checker.problems.push(problem);
    None
}
