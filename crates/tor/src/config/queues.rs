//! arti's setting for the memory of its queues, made from a part of the memory budget.

use tor_memquota::{Config, ConfigBuilder};

/// Returns a quota for `data_bytes_max` of queued data plus `advances`, the bytes that arti
/// reserves for queues in advance (see `crate::quota`). `None` if arti rejects so small a quota.
pub(crate) fn quota(data_bytes_max: u64, advances: u64) -> Option<Config> {
    let low_water = (data_bytes_max / 4 * 3).saturating_add(advances);
    // arti needs the low-water mark at least 2 % below the quota, and reads `usize::MAX` as no
    // quota.
    let max = data_bytes_max.saturating_add(advances).max(low_water.saturating_add(low_water / 32));
    let size = |bytes: u64| usize::try_from(bytes).ok().filter(|bytes| *bytes < usize::MAX);
    ConfigBuilder::default().max(size(max)?).low_water(size(low_water)?).build().ok()
}
