//! Pairs each entry of a list in [`ProcessStatus`] with the entry at the same position in
//! [`StatusExtension`]. No other code relies on those positions.
//!
//! The status of an earlier release has no extension. Its entries are paired with empty ones.

use std::iter::repeat;
use std::sync::LazyLock;

use super::{
    BackendStatus, BackendStatusExtension, ClusterStatus, FullStatus, LinkStatus,
    LinkStatusExtension, NodeStatus, NodeStatusExtension, ProcessStatus, ServiceStatus,
    ServiceStatusExtension, StatusExtension,
};

/// A backend with the fields that were added after the type's release.
pub type FullBackend<'a> = (&'a BackendStatus, &'a BackendStatusExtension);

/// Returns each service with its extension.
pub fn services_of<'a>(
    status: &'a ProcessStatus,
    extension: &'a StatusExtension,
) -> impl Iterator<Item = (&'a ServiceStatus, &'a ServiceStatusExtension)> {
    static EMPTY: LazyLock<ServiceStatusExtension> = LazyLock::new(Default::default);
    pair(&status.services, &extension.services, &EMPTY)
}

/// Returns each backend of a service with its extension.
pub fn backends_of<'a>(
    service: &'a ServiceStatus,
    extension: &'a ServiceStatusExtension,
) -> impl Iterator<Item = FullBackend<'a>> {
    static EMPTY: LazyLock<BackendStatusExtension> = LazyLock::new(Default::default);
    pair(&service.backends, &extension.backends, &EMPTY)
}

/// Returns each link with its extension.
pub fn links_of<'a>(
    status: &'a ProcessStatus,
    extension: &'a StatusExtension,
) -> impl Iterator<Item = (&'a LinkStatus, &'a LinkStatusExtension)> {
    static EMPTY: LazyLock<LinkStatusExtension> = LazyLock::new(Default::default);
    pair(&status.links, &extension.links, &EMPTY)
}

/// Returns each member of a cluster with its extension.
pub fn members_of<'a>(
    cluster: &'a ClusterStatus,
    extension: &'a StatusExtension,
) -> impl Iterator<Item = (&'a NodeStatus, &'a NodeStatusExtension)> {
    static EMPTY: LazyLock<NodeStatusExtension> = LazyLock::new(Default::default);
    let members = extension.cluster.as_ref().map_or(&[][..], |cluster| &cluster.members);
    pair(&cluster.members, members, &EMPTY)
}

/// Calls `change` for each backend that has an extension, with the backend's service.
pub fn change_backends(
    status: &mut FullStatus,
    mut change: impl FnMut(&ServiceStatus, &BackendStatus, &mut BackendStatusExtension),
) {
    for (service, extension) in status.process.services.iter().zip(&mut status.extension.services) {
        for (backend, extension) in service.backends.iter().zip(&mut extension.backends) {
            change(service, backend, extension);
        }
    }
}

fn pair<'a, Entry, Extension>(
    entries: &'a [Entry],
    extensions: &'a [Extension],
    empty: &'a Extension,
) -> impl Iterator<Item = (&'a Entry, &'a Extension)> {
    entries.iter().zip(extensions.iter().chain(repeat(empty)))
}

#[cfg(test)]
mod tests {
    #[test]
    fn an_entry_without_an_extension_gets_the_empty_one() {
        assert_eq!(Vec::from_iter(super::pair(&['a', 'b'], &[1], &0)), [(&'a', &1), (&'b', &0)]);
    }
}
