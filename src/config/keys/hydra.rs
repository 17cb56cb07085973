//! What becomes of an instance that is flooded: `[hydra]`.

use crate::config::checked::{Config, HydraMode};
use crate::config::explain::word;
use crate::config::kinds::{Number, Text};
use crate::config::schema::{number, table, text};
use crate::limits::{
    HYDRA_BUSY_PERCENT_DEFAULT, HYDRA_HALF_LIFE_SECONDS_DEFAULT, HYDRA_HARM_PERCENT_DEFAULT,
    HYDRA_HOLD_SECONDS_DEFAULT, HYDRA_RATE_FACTOR_DEFAULT, HYDRA_RATE_FLOOR_DEFAULT,
    HYDRA_RENDEZVOUS_FLOOR_DEFAULT, HYDRA_SWAPS_PER_HOUR_DEFAULT,
};

table! {
    /// Hydra: an instance whose introduction points are flooded leaves the descriptor, and a
    /// standby takes its place. `rustbalance hydra status` shows how it is.
    RawHydra "[hydra]", Open, of Config {
        /// `"auto"`: a flooded instance is replaced at once. `"manual"`: the log tells of the
        /// flood, and `rustbalance hydra swap` replaces an instance. `"off"`: nothing is looked
        /// for.
        ///
        /// See [Hydra](docs/defences.md#hydra).
        mode: Text = text("manual"), Reload, |config| word(&HydraMode::ALL, &config.hydra.mode);

        /// In-process instances that stand by, fewer than there are: they have introduction points
        /// that no descriptor names. They serve clients that come to the others' points, so only
        /// the number of published points is smaller.
        standby: Number = number(0), Reload, |config| config.hydra.standby;

        /// An instance may be flooded when it gets more introductions than so many times what is
        /// usual for it, and they do harm. 2 to 1000, and at most `half_life_s` / (2 x `hold_s`).
        rate_factor: Number = number(HYDRA_RATE_FACTOR_DEFAULT as u64), Reload,
            |config| config.hydra.rate_factor;

        /// So many introductions a second are always usual, 1 to 100000.
        rate_floor: Number = number(HYDRA_RATE_FLOOR_DEFAULT as u64), Reload,
            |config| config.hydra.rate_floor;

        /// What is usual is a mean of the past with this half-life in seconds, 300 to 86400.
        half_life_s: Number = number(HYDRA_HALF_LIFE_SECONDS_DEFAULT), Reload,
            |config| config.hydra.half_life;

        /// Harm is that so many percent of the introductions make no sense, 1 to 100, or of the
        /// rendezvous fail. A full queue is harm as well, and so is a core that cannot keep up.
        harm_percent: Number = number(HYDRA_HARM_PERCENT_DEFAULT as u64), Reload,
            |config| config.hydra.harm_percent;

        /// Rendezvous that fail are harm only where so many were tried, 1 to 100000: a few fail by
        /// chance.
        rendezvous_floor: Number = number(HYDRA_RENDEZVOUS_FLOOR_DEFAULT as u64), Reload,
            |config| config.hydra.rendezvous_floor;

        /// A core cannot keep up when it is busy for so many percent of the time, 1 to 100, while
        /// its queues grow.
        busy_percent: Number = number(HYDRA_BUSY_PERCENT_DEFAULT as u64), Reload,
            |config| config.hydra.busy_percent;

        /// Seconds that a flood has to last, 1 to 5.
        hold_s: Number = number(HYDRA_HOLD_SECONDS_DEFAULT), Reload, |config| config.hydra.hold;

        /// Swaps of each service in an hour, 1 to 48. An attacker who fetches the new descriptor
        /// can follow, so that more swaps would help less and less.
        swaps_per_hour: Number = number(HYDRA_SWAPS_PER_HOUR_DEFAULT as u64), Reload,
            |config| config.hydra.swaps_per_hour;
    }
}
