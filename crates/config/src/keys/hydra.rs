//! Declares the configuration keys of `[hydra]`.
//!
//! A declaration reads `key: type = default, effect, closure`. The effect says whether a change
//! needs a reload or a restart. The closure returns the value that `rustbalance check --explain`
//! prints. The doc comments are copied into the example configuration and the reference
//! documentation. [`crate::declaration::table`] describes the full syntax.

use rustbalance_status::HydraMode;

use crate::declaration::table;
use crate::full::FullConfig;
use crate::kinds::{Number, Text};
use crate::limits::{
    HYDRA_BUSY_PERCENT_DEFAULT, HYDRA_HALF_LIFE_SECONDS_DEFAULT, HYDRA_HARM_PERCENT_DEFAULT,
    HYDRA_HOLD_SECONDS_DEFAULT, HYDRA_RATE_FACTOR_DEFAULT, HYDRA_RATE_FLOOR_DEFAULT,
    HYDRA_RENDEZVOUS_FLOOR_DEFAULT, HYDRA_SWAPS_PER_HOUR_DEFAULT,
};
use crate::schema::{number, text};
use crate::shown::word;

table! {
    /// Hydra: an instance whose introduction points are flooded leaves the descriptor, and a
    /// standby takes its place. `rustbalance hydra status` shows the state.
    RawHydra "[hydra]", Uncommented, of FullConfig {
        /// `"auto"`: a flooded instance is replaced at once. `"manual"`: the log reports the flood,
        /// and `rustbalance hydra swap` replaces an instance. `"off"`: no flood detection.
        ///
        /// See [Hydra](docs/tasks/defences.md#hydra).
        mode: Text = text("manual"), Reload, |config| word(&HydraMode::ALL, &config.hydra.mode);

        /// Instances whose introduction points are ready but not published; fewer than all. They
        /// still serve clients.
        standby: Number = number(0), Reload, |config| config.hydra.standby;

        /// An instance counts as flooded when it gets more than this many times its baseline of
        /// introductions, and they do harm. 2 to 1000, and at most `half_life_s` / (2 x `hold_s`).
        rate_factor: Number = number(HYDRA_RATE_FACTOR_DEFAULT as u64), Reload,
            |config| config.hydra.rate_factor;

        /// Introductions a second that always count as normal for an instance, 1 to 100000.
        ///
        /// See the [load factor](docs/reference/instances.md#which-instances-have-points).
        rate_floor: Number = number(HYDRA_RATE_FLOOR_DEFAULT as u64), Reload,
            |config| config.hydra.rate_floor;

        /// The baseline is a moving average with this half-life in seconds, 300 to 86400.
        half_life_s: Number = number(HYDRA_HALF_LIFE_SECONDS_DEFAULT), Reload,
            |config| config.hydra.half_life;

        /// Introductions do harm when this percentage of them is invalid or left waiting, or this
        /// percentage of rendezvous fails, 1 to 100. So does a full queue or an overloaded core.
        harm_percent: Number = number(HYDRA_HARM_PERCENT_DEFAULT as u64), Reload,
            |config| config.hydra.harm_percent;

        /// Failed rendezvous count as harm only after this many attempts, 1 to 100000: a few always
        /// fail.
        rendezvous_floor: Number = number(HYDRA_RENDEZVOUS_FLOOR_DEFAULT as u64), Reload,
            |config| config.hydra.rendezvous_floor;

        /// A core is overloaded when it is busy for this percentage of the time, 1 to 100, while
        /// its queues grow.
        busy_percent: Number = number(HYDRA_BUSY_PERCENT_DEFAULT as u64), Reload,
            |config| config.hydra.busy_percent;

        /// Seconds that a flood has to last, 1 to 5.
        hold_s: Number = number(HYDRA_HOLD_SECONDS_DEFAULT), Reload, |config| config.hydra.hold;

        /// Swaps of each service in an hour, 1 to 48.
        swaps_per_hour: Number = number(HYDRA_SWAPS_PER_HOUR_DEFAULT as u64), Reload,
            |config| config.hydra.swaps_per_hour;
    }
}
