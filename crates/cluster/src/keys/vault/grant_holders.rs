//! Reads from the vault's record which machines may get the keys that close this node's
//! introduction points.

use std::collections::BTreeSet;
use std::net::SocketAddr;

use super::ClusterVault;
use crate::command::Name32;

impl ClusterVault {
    /// Returns the onion addresses for which `machine` holds a valid grant that names `address`.
    pub(crate) fn granted_onions(&self, machine: Name32, address: SocketAddr) -> BTreeSet<String> {
        let record = &self.state().record;
        let valid = record.grants.iter().filter(|grant| {
            grant.statement.machine == machine.0
                && grant.statement.address == address
                && record.known.contains(&machine)
                && !record.is_void(&grant.statement)
        });
        valid.map(|grant| grant.onion.clone()).collect()
    }

    /// Returns the machines of the cluster that are not evicted. Before [`ClusterVault::run`],
    /// these are the machines that the previous process has known.
    pub fn known_machines(&self) -> BTreeSet<Name32> {
        self.state().record.known.clone()
    }
}
