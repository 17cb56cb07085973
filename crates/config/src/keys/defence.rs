//! Declares the configuration keys of `[defence]`. They configure the checks that detect guard
//! discovery attacks, as C tor's vanguards add-on does.
//!
//! A declaration reads `key: type = default, effect, closure`. The effect says whether a change
//! needs a reload or a restart. The closure returns the value that `rustbalance check --explain`
//! prints. The doc comments are copied into the example configuration and the reference
//! documentation. [`crate::declaration::table`] describes the full syntax.

use crate::declaration::table;
use crate::full::FullConfig;
use crate::kinds::{Number, Switch};
use crate::limits::{
    CIRCUITS_FAILING_SECONDS_DEFAULT, HSDIR_ANSWER_BYTES_DEFAULT, NO_LINK_SECONDS_DEFAULT,
    RENDEZVOUS_USE_RATIO_DEFAULT,
};
use crate::schema::{number, switch, unset};

table! {
    /// The checks of the vanguards add-on, for every service. A value of 0 switches a check off.
    RawDefence "[defence]", Uncommented, of FullConfig {
        /// A rendezvous point is overused when clients choose it more than this many times as often
        /// as its share of the consensus weight predicts, 0 to 1000.
        ///
        /// See [guard discovery](docs/reference/guards.md#checks-against-guard-discovery).
        rendezvous_use_ratio: Number = number(RENDEZVOUS_USE_RATIO_DEFAULT as u64), Reload,
            |config| config.defence.rendezvous_use_ratio;

        /// Build no circuit to an overused rendezvous point. An attacker can use this to shut out
        /// the clients of a popular relay, so by default the log only warns.
        close_overused: Switch = switch(false), Reload, |config| config.defence.closes_overused;

        /// Bytes that an HSDir may answer with, unless the answer is the signed descriptor.
        hsdir_bytes_max: Number = number(HSDIR_ANSWER_BYTES_DEFAULT), Reload,
            |config| config.defence.hsdir_bytes_max;

        /// A client's circuit closes when its streams have carried this many bytes. The add-on
        /// suggests 100000000 for a service without large downloads.
        circuit_bytes_max: Number = number(0), Reload, |config| config.defence.circuit_bytes_max;

        /// A client's circuit closes at this age in seconds, also with open streams.
        circuit_age_max_s: Number = unset("after 24 hours, once it has no stream", "86400"), Reload,
            |config| config.defence.age_cuts_streams.then_some(config.defence.circuit_age_max);

        /// Warn after this many seconds without a link to any relay.
        no_link_s: Number = number(NO_LINK_SECONDS_DEFAULT), Reload,
            |config| config.defence.no_link;

        /// Warn when every client's circuit has failed for this many seconds.
        circuits_failing_s: Number = number(CIRCUITS_FAILING_SECONDS_DEFAULT), Reload,
            |config| config.defence.circuits_failing;
    }
}
