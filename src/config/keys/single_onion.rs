//! Services that do not hide where they run: `[single_onion]`.

use crate::config::checked::Config;
use crate::config::explain::Shown;
use crate::config::kinds::{Switch, Texts};
use crate::config::schema::{switch, table, written};

table! {
    /// Single onion mode: circuits to clients have one hop, so no guard limits the rate. **Any
    /// relay, and any client that runs one, learns this machine's address.** Clients stay
    /// anonymous.
    RawSingleOnion "[single_onion]", Open, of Config {
        /// For all services of the process and all nodes of a cluster. Needs `location_is_public`.
        ///
        /// See [Single onion mode](docs/single-onion.md).
        enabled: Switch = switch(false), Restart, |config| config.single_onion().is_some();

        /// Says that you know the price. One of the two keys without the other is refused.
        location_is_public: Switch = switch(false), Restart,
            |config| config.single_onion().is_some();

        /// Onion addresses that were served anonymously, and whose location may become public.
        confirmed: Texts = written("[]"), Reload, |config| {
            let all = config.single_onion().into_iter().flat_map(|mode| &mode.confirmed);
            Shown::Value(format!("{:?}", all.map(ToString::to_string).collect::<Vec<_>>()))
        };
    }
}
