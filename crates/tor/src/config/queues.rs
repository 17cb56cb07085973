//! Converts a limit on the data in arti's queues into the configuration of arti's memory quota.

use tor_memquota::{Config, ConfigBuilder};

/// Returns a quota that allows `data_bytes_max` of queued data, or `None` if arti rejects so small
/// a quota. `reserved_bytes` is added, because arti counts some bytes even for each empty queue
/// (see `crate::quota`). Above the quota, arti closes queues until it reaches the low-water mark.
pub(crate) fn quota(data_bytes_max: u64, reserved_bytes: u64) -> Option<Config> {
    let low_water = (data_bytes_max / 4 * 3).saturating_add(reserved_bytes);
    // arti needs the low-water mark at least 2 % below the quota, and reads `usize::MAX` as no
    // quota.
    let max =
        data_bytes_max.saturating_add(reserved_bytes).max(low_water.saturating_add(low_water / 32));
    let to_usize = |bytes: u64| usize::try_from(bytes).ok().filter(|bytes| *bytes < usize::MAX);
    ConfigBuilder::default().max(to_usize(max)?).low_water(to_usize(low_water)?).build().ok()
}
