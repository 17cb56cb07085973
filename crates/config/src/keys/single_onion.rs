//! Declares the configuration keys of `[single_onion]`, the mode in which services do not hide
//! their location.
//!
//! A declaration reads `key: type = default, effect, closure`. The effect says whether a change
//! needs a reload or a restart. The closure returns the value that `rustbalance check --explain`
//! prints. The doc comments are copied into the example configuration and the reference
//! documentation. [`crate::declaration::table`] describes the full syntax.

use crate::declaration::table;
use crate::full::FullConfig;
use crate::kinds::{Switch, Texts};
use crate::schema::{switch, toml_literal};
use crate::shown::Shown;

table! {
    /// Single onion mode: circuits to clients have one hop, so no guard limits the rate. **Any
    /// relay, and any client that runs one, learns this machine's address.** Clients stay
    /// anonymous.
    RawSingleOnion "[single_onion]", Uncommented, of FullConfig {
        /// For all services of the process and all nodes of a cluster. Needs `location_is_public`.
        ///
        /// See [Single onion mode](docs/tasks/single-onion.md).
        enabled: Switch = switch(false), Restart, |config| config.single_onion.is_some();

        /// Confirms that this machine's location may become public. Each of the two keys needs the
        /// other.
        location_is_public: Switch = switch(false), Restart,
            |config| config.single_onion.is_some();

        /// Onion addresses that were served anonymously, and whose location may become public.
        confirmed: Texts = toml_literal("[]"), Reload, |config| {
            let addresses = config.single_onion.iter().flat_map(|mode| &mode.confirmed);
            Shown::Value(format!("{:?}", addresses.map(ToString::to_string).collect::<Vec<_>>()))
        };
    }
}
