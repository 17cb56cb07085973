//! The builder of the table `[cluster]`, with its Hydra and its Roulette.

use std::net::SocketAddr;
use std::time::Duration;

use rustbalance_status::{HydraMode, RouletteLevel};
use toml::{Table, Value};

use super::{set_hydra, set_nested, variant_name, whole_seconds};

/// Builds a node's `[cluster]`, for [`ConfigBuilder::cluster`](super::ConfigBuilder::cluster).
///
/// Except for the name and the addresses, all nodes need the same settings. A change takes effect
/// after a restart.
#[derive(Clone, Debug)]
pub struct ClusterBuilder {
    pub(super) table: Table,
}

impl ClusterBuilder {
    /// Start building a node that listens for the other nodes at this address.
    pub fn new(listen: SocketAddr) -> ClusterBuilder {
        let mut table = Table::new();
        set_nested(&mut table, "roulette", "draw", "auto");
        ClusterBuilder { table }.set("enabled", true).set("listen", listen.to_string())
    }

    /// Set the node's name in the status and in events. The default is the host's name.
    #[must_use]
    pub fn name(self, name: &str) -> ClusterBuilder {
        self.set("name", name)
    }

    /// Set the address at which other nodes reach this one, if it differs, as behind NAT.
    #[must_use]
    pub fn advertise(self, address: SocketAddr) -> ClusterBuilder {
        self.set("advertise", address.to_string())
    }

    /// Allow round trips of up to a second between nodes (`profile = "wan"`).
    #[must_use]
    pub fn wan(self) -> ClusterBuilder {
        self.set("profile", "wan")
    }

    /// Keep `standby` nodes out of the descriptors, to replace flooded or dead ones.
    #[must_use]
    pub fn hydra(mut self, mode: HydraMode, standby: u16) -> ClusterBuilder {
        set_hydra(&mut self.table, mode, standby);
        self
    }

    /// Set how often Roulette draws the published nodes. `Running::set_roulette` overrides this.
    #[must_use]
    pub fn roulette(mut self, level: RouletteLevel) -> ClusterBuilder {
        set_nested(&mut self.table, "roulette", "level", variant_name(level));
        self
    }

    /// Set how many nodes Roulette draws. The default is half of the nodes, but at most three.
    #[must_use]
    pub fn roulette_draw(mut self, nodes: u16) -> ClusterBuilder {
        set_nested(&mut self.table, "roulette", "draw", i64::from(nodes));
        self
    }

    /// Set how long a draw lasts at [`RouletteLevel::Calm`], from five minutes to a day.
    #[must_use]
    pub fn roulette_epoch(mut self, time: Duration) -> ClusterBuilder {
        set_nested(&mut self.table, "roulette", "epoch_s", whole_seconds(time));
        self
    }

    /// Set any key of `[cluster]`. A table replaces the earlier table of that key.
    #[must_use]
    pub fn set(mut self, key: &str, value: impl Into<Value>) -> ClusterBuilder {
        self.table.insert(key.to_owned(), value.into());
        self
    }
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::{ClusterBuilder, Duration, HydraMode, RouletteLevel};
    use crate::FullConfig;
    use crate::builder::{ConfigBuilder, PortBuilder, ServiceBuilder};
    use crate::explain::explain;

    const FILE: &str = "state_dir = '/srv'
        turbo = { instances = 4 }
        hydra = { mode = 'auto', standby = 2 }
        vault = { memory = 'require', rejoin = 'approve' }
        [cluster]
        enabled = true
        name = 'a'
        listen = '0.0.0.0:7400'
        advertise = '192.0.2.1:7401'
        profile = 'wan'
        hydra = { mode = 'auto', standby = 1 }
        roulette = { level = 'panic', draw = 2, epoch_s = 700 }
        [[service]]
        name = 'main'
        key = 'cluster'
        port = [{ virtual = 80, backends = ['handler:app'] }]";

    #[test]
    fn the_typed_settings_of_a_node_are_those_of_its_file() {
        let port = PortBuilder::new(80).handler("app");
        let builder = ConfigBuilder::new("/srv")
            .instances(4)
            .hydra(HydraMode::Auto, 2)
            .require_locked_memory()
            .require_rejoin_approval()
            .service(ServiceBuilder::new("main").key_from_cluster().port(port));
        let build = |node| builder.clone().cluster(node).build_full().expect("the keys are right");
        let node = ClusterBuilder::new(([0, 0, 0, 0], 7400).into())
            .name("a")
            .advertise(([192, 0, 2, 1], 7401).into())
            .wan()
            .hydra(HydraMode::Auto, 1)
            .roulette(RouletteLevel::Panic)
            .roulette_epoch(Duration::from_secs(700));
        assert_eq!(build(node.clone()).cluster.roulette.draw, None);
        let mut built = build(node.roulette_draw(2));
        let read = FullConfig::from_text(FILE, Path::new("/a.toml")).expect("the keys are right");
        built.file.clone_from(&read.file);
        assert_eq!(explain(&built), explain(&read));
    }
}
