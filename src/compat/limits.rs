//! Constants of `limits` that bound nothing any more, with the values that they were released with.

#[doc(hidden)]
#[deprecated = "`onion::eviction` closes circuits by the bytes that they hold"]
pub const MEMORY_CLOSE_ONE_OF: usize = 16;

#[doc(hidden)]
#[deprecated = "use `MEMORY_QUEUES_PERCENT`"]
pub const MEMORY_QUEUES_ONE_OF: u64 = 2;

#[doc(hidden)]
#[deprecated = "use `LOSS_ROUNDS_BURST`"]
pub const PUBLISH_ROUNDS_RESERVED: u32 = 3;

#[doc(hidden)]
#[deprecated = "use `verify_interval` of `onion::ServiceSettings::new`"]
pub const VERIFY_SECONDS_DEFAULT: u64 = 3600;
