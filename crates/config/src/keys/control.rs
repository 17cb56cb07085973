//! Declares the configuration keys of `[control]`. They configure RustBalance's control port, which
//! speaks a part of tor's control protocol.
//!
//! A declaration reads `key: type = default, effect, closure`. The effect says whether a change
//! needs a reload or a restart. The closure returns the value that `rustbalance check --explain`
//! prints. The doc comments are copied into the example configuration and the reference
//! documentation. [`crate::declaration::table`] describes the full syntax.

use rustbalance_types::redact::REDACTED;

use super::OVER_LIMIT;
use crate::declaration::table;
use crate::full::FullConfig;
use crate::kinds::{GroupOrAuto, Number, NumberOrAuto, Switch, Text, Texts};
use crate::schema::{switch, text, unset};
use crate::shown::{Shown, quoted, word};

table! {
    /// The part of tor's control protocol that adds services and closes circuits.
    RawControl "[control]", Uncommented, of FullConfig {
        /// A loopback address, as in `"127.0.0.1:9051"`, or `unix:/path`, a file that is made with
        /// mode 0600, or 0660 if `group` is set. Empty: off. Needs `cookie_file`,
        /// `hashed_password`, or both.
        ///
        /// A file with a control port needs no `[[service]]`. See
        /// [Control port](docs/reference/control-port.md).
        listen: Text = text(""), Restart, |config| {
            config.control.listen.as_ref().map(ToString::to_string).unwrap_or_default()
        };

        /// `true`: `listen` may be any IP address. The protocol carries logins and keys
        /// unencrypted, so `check` warns.
        listen_beyond_loopback: Switch = switch(false), Restart,
            |config| config.control.may_listen_beyond_loopback;

        /// Gets a new cookie at each start, with mode 0600, or 0640 if `group` is set.
        cookie_file: Text = unset("none", "\"/run/rustbalance/control.authcookie\""), Restart,
            |config| config.control.cookie_file.as_deref();

        /// What `tor --hash-password PASSWORD` prints, for programs of other users.
        hashed_password: Text = unset(
            "none",
            "\"16:E600ADC1B52C80BB6022A0E999A7734571A451EB6AE50FED489B72E3DF\"",
        ), Restart, |config| config.control.password.as_ref().map(|_| REDACTED);

        /// The group that may read the cookie and connect to the socket: a name, a number, or
        /// `"auto"` for RustBalance's own.
        ///
        /// See [Programs of other users](docs/reference/control-port.md#programs-of-other-users).
        group: GroupOrAuto = unset("only RustBalance's user has access", "\"auto\""), Restart,
            |config| config.control.group;

        /// Host names that `ADD_ONION` may give as a target. They are looked up outside Tor, at a
        /// fixed pace.
        ///
        /// See [Containers](docs/reference/control-port.md#containers).
        allow_hostnames: Texts = unset("none", "[\"app\"]"), Restart,
            |config| show_host_names(&config.control.host_names);

        /// The `IP:PORT` of another tor's SOCKS port. RustBalance only reports it to programs that
        /// ask.
        socks_address: Text = unset("none", "\"127.0.0.1:9050\""), Restart, |config| {
            config.control.socks_address.as_ref().map(ToString::to_string)
        };

        /// `true`: a service from `ADD_ONION` has proof of work, unless the command switches it
        /// off. The following keys likewise set defaults for such services.
        ///
        /// See [Defaults](docs/reference/control-port.md#defaults-of-added-services).
        default_pow: Switch = switch(false), Restart,
            |config| config.control.defaults.has_pow;

        ///
        /// `[service.pow] queue_rate`, unless the command has `PoWQueueRate`.
        default_pow_queue_rate: NumberOrAuto = text("auto"), Restart, |config| {
            config.control.defaults.pow_queue_rate.map_or("auto".into(), Shown::from)
        };

        ///
        /// `streams_per_circuit_max`, unless the command has a `MaxStreams` above 0.
        default_streams_per_circuit_max: Number = unset("as in a service", "100"), Restart,
            |config| config.control.defaults.streams_max;

        ///
        /// `streams_per_circuit_per_second`, with a burst of ten seconds' worth.
        default_streams_per_circuit_per_second: Number = unset("no limit", "20"), Restart,
            |config| config.control.defaults.streams_per_second;

        ///
        /// `bytes_per_circuit_per_second`, with a burst of ten seconds' worth.
        default_bytes_per_circuit_per_second: Number = unset("no limit", "5000000"), Restart,
            |config| config.control.defaults.bytes_per_second;

        ///
        /// `over_limit`, unless the command has the flag `MaxStreamsCloseCircuit`.
        default_over_limit: Text = text("end"), Restart,
            |config| word(&OVER_LIMIT, &config.control.defaults.over_limit);
    }
}

/// Formats `allow_hostnames` for `check --explain`.
fn show_host_names(names: &[String]) -> Shown {
    if names.is_empty() {
        return Shown::Unset;
    }
    let names = Vec::from_iter(names.iter().map(|name| quoted(name)));
    Shown::Value(format!("[{}]", names.join(", ")))
}
