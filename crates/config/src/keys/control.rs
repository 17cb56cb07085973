//! Declares the configuration keys of `[control]`. They configure RustBalance's control port, which
//! speaks a part of tor's control protocol.
//!
//! A declaration reads `key: type = default, effect, closure`. The effect says whether a change
//! needs a reload or a restart. The closure returns the value that `rustbalance check --explain`
//! prints. The doc comments are copied into the example configuration and the reference
//! documentation. [`crate::declaration::table`] describes the full syntax.

use rustbalance_types::redact::REDACTED;

use crate::declaration::table;
use crate::full::FullConfig;
use crate::kinds::Text;
use crate::schema::{text, unset};

table! {
    /// The part of tor's control protocol that adds services and closes circuits.
    RawControl "[control]", Uncommented, of FullConfig {
        /// A loopback address, as in `"127.0.0.1:9051"`, or `unix:/path`, a file that is made with
        /// mode 0600. Empty: off. Needs `cookie_file`, `hashed_password`, or both.
        ///
        /// A file with a control port needs no `[[service]]`. See
        /// [Control port](docs/reference/control-port.md).
        listen: Text = text(""), Restart, |config| {
            config.extension.control.listen.as_ref().map(ToString::to_string).unwrap_or_default()
        };

        /// Gets a new cookie at each start, with mode 0600. An upgrade keeps the cookie.
        cookie_file: Text = unset("none", "\"/run/rustbalance/control.authcookie\""), Restart,
            |config| config.extension.control.cookie_file.as_deref();

        /// What `tor --hash-password PASSWORD` prints, for programs of other users.
        hashed_password: Text = unset(
            "none",
            "\"16:E600ADC1B52C80BB6022A0E999A7734571A451EB6AE50FED489B72E3DF\"",
        ), Restart, |config| config.extension.control.password.as_ref().map(|_| REDACTED);

        /// The SOCKS port of a tor beside RustBalance, as `IP:PORT`. It is only reported, to
        /// programs that ask the control port where to make their own connections.
        socks_address: Text = unset("none", "\"127.0.0.1:9050\""), Restart, |config| {
            config.extension.control.socks_address.as_ref().map(ToString::to_string)
        };
    }
}
