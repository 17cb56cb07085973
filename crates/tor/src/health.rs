//! Judges how well the guards and vanguards of a Tor stack work. Each stack has one
//! [`StackHealth`]. The rate limit, the probe of guards, the builders of circuits and the
//! introduction points all consult it.
//!
//! | module | input | result |
//! |---|---|---|
//! | `guards` | refusals, silence and second links | verdicts on guards; a rate for new circuits |
//! | `queues` | waits of CREATEs and extensions | whether a link is congested; excused waits |
//! | `hops` | failed hops and build times | verdicts on guards and vanguards |
//! | `build_timeout` | build times | the slow circuits to give up |
//!
//! A *verdict* says what is wrong with a relay, such as that it is slow or silent. New circuits
//! avoid a relay with a verdict as long as a better relay is available for the same hop. Only
//! trials then lead through the relay. The outcome of a trial keeps or ends the verdict.
//!
//! An attacker can slow or flood relays, and must not be able to steer our paths that way. So:
//!
//! * Verdicts only rank the guards and vanguards that are in use anyway. They never add a relay.
//! * A hop that a client has chosen is never judged.
//! * At most one vanguard of each layer counts as slow, however long its answers take.
//! * No verdict closes a link.
//! * The time of a build counts against no relay if our link to the guard was congested. A
//!   flood of handshakes at the guard excuses only the wait for the guard itself.
//!
//! Except for [`StackHealth`], nothing here does I/O or reads a clock.

mod build_timeout;
mod guards;
mod hops;
mod queues;
mod record;
mod shared;
#[cfg(test)]
mod tests;
mod verdict;

pub(crate) use self::queues::FirstWaits;
pub(crate) use self::shared::StackHealth;
pub(crate) use self::verdict::{HopPosition, RelayVerdict, Verdicts};
