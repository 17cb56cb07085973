//! A service as one instance of a *frontend*: OnionBalance, or a program like it, which holds the
//! key of a *master address*. The frontend fetches the service's own descriptor, and publishes some
//! of its introduction points under the master address (`ServiceSettings::master_addresses`).
//!
//! Two things follow. The clients of the master address encrypt their introductions with that
//! address's subcredential, which the publisher derives here. And the frontend's list of points may
//! be an hour old, so no point may close merely because our own descriptors have dropped it.

use rustbalance_vault::OnionAddress;
use tor_hscrypto::Subcredential;
use tor_hscrypto::time::TimePeriod;

use crate::external::foreign::ForeignKeys;

/// Why such a service has no proof of work.
pub const NO_PUZZLE: &str =
    "OnionBalance does not publish an instance's puzzle, so no client would solve it";

/// Why such a service has no authorized clients.
pub const NO_CLIENTS: &str = "OnionBalance cannot read the descriptor of a private instance";

/// Why Hydra does not swap the instances of such a service.
pub const NO_SWAP: &str = "a swap closes introduction points that OnionBalance still publishes";

/// Why such a service does not run on a node of a cluster.
pub const NO_CLUSTER: &str =
    "a cluster closes introduction points that OnionBalance still publishes";

/// Why such a service has no managed daemons and no remote instances.
pub const NO_EXTERNALS: &str = "OnionBalance would publish the points of other tor daemons too, \
                                and those do not answer for the master address";

/// Returns the subcredentials of `masters` for the time period `current` and its two neighbours.
/// The frontend and its clients may be a period ahead or behind, so C tor accepts the same three.
pub(crate) fn subcredentials(masters: &[OnionAddress], current: TimePeriod) -> Vec<Subcredential> {
    let mut subcredentials = Vec::new();
    for period in [current.prev(), Some(current), current.next()].into_iter().flatten() {
        for master in masters {
            match ForeignKeys::derive(*master, period) {
                Ok(keys) => subcredentials.push(keys.subcredential),
                Err(error) => tracing::warn!("master_onion_addresses: {error}"),
            }
        }
    }
    subcredentials
}
