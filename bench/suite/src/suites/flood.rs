//! `flood`: far more introductions than a service can serve. [`far`] has floods at full size, and
//! [`small`] one that C tor can be given too. Bounded in count and time.

pub mod far;
pub mod small;

/// The suite's name.
pub const NAME: &str = "flood";
