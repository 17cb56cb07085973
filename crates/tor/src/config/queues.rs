//! arti's setting for the memory of its queues, made from a part of the memory budget.

use tor_memquota::{Config, ConfigBuilder};

/// The quota for `data_bytes_max` in queues, beside so many bytes of `advances`; `None` if arti
/// takes none that is so small.
pub(crate) fn quota(data_bytes_max: u64, advances: u64) -> Option<Config> {
    let low_water = (data_bytes_max / 4 * 3).saturating_add(advances);
    // arti wants the mark 2 % below the quota at least, and reads `usize::MAX` as no quota.
    let max = data_bytes_max.saturating_add(advances).max(low_water.saturating_add(low_water / 32));
    let size = |bytes: u64| usize::try_from(bytes).ok().filter(|bytes| *bytes < usize::MAX);
    ConfigBuilder::default().max(size(max)?).low_water(size(low_water)?).build().ok()
}
