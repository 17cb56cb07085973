//! The one record of how the guards and vanguards of a Tor stack do. The rate limit, the probe,
//! stems, introduction points and requests to HSDirs all ask it, through [`StackHealth`].
//!
//! ```text
//!   links: refusals, silence, second links --> guards --.          .--> choice of a path
//!                                                       +- Verdicts +--> points that move
//!   builds: failed hops, build times --------> hops ----'   Pace    '--> turns
//!                 ^                                         trials
//!                 '-------------------------------------------'
//! ```
//!
//! A relay with a verdict gets no circuit while its layer has a better one. Only *trials* lead
//! through it: stems that no client gets, whose outcome keeps or ends the verdict.
//!
//! An attacker who slows or floods relays must not steer us. So a verdict only ranks relays that
//! are in use anyway, and the record never names another; it judges no hop that a client has named;
//! it calls one vanguard of a layer slow at most; and it closes no link.
//!
//! Except for [`StackHealth`], nothing here does I/O or reads a clock.

mod build_timeout;
mod guards;
mod hops;
mod record;
mod shared;
#[cfg(test)]
mod tests;
mod verdict;

pub(crate) use self::shared::StackHealth;
pub(crate) use self::verdict::{HopPosition, RelayVerdict, Verdicts};
