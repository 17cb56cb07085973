//! Which instances clients can find.

use std::collections::BTreeSet;
use std::path::Path;

use rustbalance_admin::client;
use rustbalance_status::hsdirs::PublishedDescriptor;

/// Of how many instances each descriptor of the first service has points, as the process with this
/// admin socket says; `None` while that differs, or some HSDir has an older descriptor. A
/// descriptor names a relay once, so of two instances' points at one relay it has one.
pub fn named(admin_socket: &Path) -> Option<usize> {
    let services = client::descriptors(admin_socket).ok()?;
    let instances = |one: &PublishedDescriptor| {
        let shares = one.documents.iter().flat_map(|document| &document.points);
        let instances: BTreeSet<_> = shares.map(|share| share.instance).collect();
        let is_whole = one.descriptor.hsdirs_ok == one.descriptor.hsdirs_total;
        is_whole.then_some(instances.len())
    };
    let counts: BTreeSet<_> = services.first()?.descriptors.iter().map(instances).collect();
    counts.first().copied().flatten().filter(|_| counts.len() == 1)
}
