//! Declares the configuration keys of `[cluster]`, `[cluster.hydra]` and `[cluster.roulette]`.
//!
//! A node's *turn* is the time in which Roulette has selected it.
//!
//! A declaration reads `key: type = default, effect, closure`. The effect says whether a change
//! needs a reload or a restart. The closure returns the value that `rustbalance check --explain`
//! prints. The doc comments are copied into the example configuration and the reference
//! documentation. [`crate::declaration::table`] describes the full syntax.

use rustbalance_status::{HydraMode, RouletteLevel};

use crate::declaration::table;
use crate::full::FullConfig;
use crate::kinds::{Number, NumberOrAuto, Switch, Text};
use crate::limits::{
    CLUSTER_EVICT_SECONDS_DEFAULT, CLUSTER_ISLAND_SECONDS_DEFAULT, CLUSTER_REFOUND_SECONDS_DEFAULT,
    CLUSTER_ROTATION_SECONDS_DEFAULT, HYDRA_SWAPS_PER_HOUR_DEFAULT, ROULETTE_DRAW_DEFAULT,
    ROULETTE_EPOCH_SECONDS_DEFAULT,
};
use crate::schema::{number, subtable, switch, text, unset};
use crate::settings::PROFILES;
use crate::shown::{Shown, word};

table! {
    /// Several machines with one onion address. Each has this table, and the same `[[service]]`
    /// with the same key. `rustbalance cluster init` founds the cluster on one of them; `cluster
    /// ticket` there admits another.
    RawCluster "[cluster]", Uncommented, of FullConfig {
        /// `true`: this process is a cluster node. It publishes nothing until it has founded or
        /// joined a cluster.
        ///
        /// See [cluster](docs/tutorials/cluster.md).
        enabled: Switch = switch(false), Restart, |config| config.cluster.enabled;

        /// This node's name, up to 64 letters, digits, dots, hyphens and underscores.
        name: Text = unset("the host's name", "\"node-a\""), Restart,
            |config| config.cluster.name.as_deref();

        /// `IP:port` or `[IPv6]:port` for the other nodes, which authenticate by key over TLS. No
        /// other machine needs access.
        listen: Text = unset("needed with `enabled`", "\"192.0.2.1:7400\""), Restart,
            |config| config.cluster.listen.map(|address| address.to_string());

        /// The address that other nodes dial, if it differs from `listen`, as behind NAT.
        advertise: Text = unset("`listen`", "\"198.51.100.7:7400\""), Restart,
            |config| config.cluster.advertise.map(|address| address.to_string());

        /// `"lan"` for round trips of up to 250 ms between nodes; `"wan"` for up to a second,
        /// which detects a dead publisher four times later. The same on all nodes.
        profile: Text = text("lan"), Restart, |config| word(&PROFILES, &config.cluster.pace);

        /// This node's weight in the draw for the publisher, 0 to 100; 0: it publishes only if no
        /// other node can.
        weight: Number = number(1), Restart, |config| config.cluster.weight;

        /// Seconds after which another node publishes, 60 to 86400. HSDirs see each change.
        rotation_s: Number = number(CLUSTER_ROTATION_SECONDS_DEFAULT), Restart,
            |config| config.cluster.rotation;

        /// Seconds without a majority of the voting nodes, 5 to 86400, after which this node starts
        /// to rediscover the others.
        island_after_s: Number = number(CLUSTER_ISLAND_SECONDS_DEFAULT), Restart,
            |config| config.cluster.island_after;

        /// Seconds that rediscovery lasts, 60 to 86400, before the node continues with those it has
        /// found. Once it has found more than half, 15 s suffice.
        refound_after_s: Number = number(CLUSTER_REFOUND_SECONDS_DEFAULT), Restart,
            |config| config.cluster.refound_after;

        /// Seconds of silence after which a node is `away`, 10 to 86400. It can rejoin by itself;
        /// only `cluster evict` ends its rights.
        evict_s: Number = number(CLUSTER_EVICT_SECONDS_DEFAULT), Restart,
            |config| config.cluster.evict_after;

        hydra: RawClusterHydra = subtable(), Restart, |_| Shown::Nothing;
        roulette: RawRoulette = subtable(), Restart, |_| Shown::Nothing;
    }
}

table! {
    /// Standby nodes. The same on all nodes.
    RawClusterHydra "[cluster.hydra]", Uncommented, of FullConfig {
        /// Nodes whose introduction points are not published until they replace a dead or swapped
        /// node, 0 to 63.
        ///
        /// See [Hydra](docs/tasks/defences.md#standby-nodes).
        standby: Number = number(0), Restart, |config| config.cluster.hydra.standby;

        /// `"auto"`: a standby replaces a node that has a flooded instance and cannot recover by
        /// itself. `"manual"`: only on command.
        mode: Text = text("manual"), Restart,
            |config| word(&HydraMode::ALL, &config.cluster.hydra.mode);

        /// Swaps in an hour, 1 to 48, automatic ones and `rustbalance cluster swap` together. Three
        /// may follow each other, or two with a `draw` below 3, then one a minute. A restarted node
        /// counts from zero.
        swaps_per_hour: Number = number(HYDRA_SWAPS_PER_HOUR_DEFAULT as u64), Restart,
            |config| config.cluster.hydra.swaps_per_hour;

        /// This key of `[hydra]` may be written here instead, as may `rate_floor`, `half_life_s`,
        /// `harm_percent`, `rendezvous_floor`, `busy_percent` and `hold_s`.
        rate_factor: Number = unset("that of `[hydra]`", "8"), Reload, |_| Shown::Nothing;

        rate_floor: Number = unset("that of `[hydra]`", "5"), Reload, |_| Shown::Nothing;

        half_life_s: Number = unset("that of `[hydra]`", "1800"), Reload, |_| Shown::Nothing;

        harm_percent: Number = unset("that of `[hydra]`", "50"), Reload, |_| Shown::Nothing;

        rendezvous_floor: Number = unset("that of `[hydra]`", "50"), Reload, |_| Shown::Nothing;

        busy_percent: Number = unset("that of `[hydra]`", "90"), Reload, |_| Shown::Nothing;

        hold_s: Number = unset("that of `[hydra]`", "5"), Reload, |_| Shown::Nothing;
    }
}

table! {
    /// Roulette: the descriptors list different nodes every few minutes. The same on all nodes.
    RawRoulette "[cluster.roulette]", Uncommented, of FullConfig {
        /// `"off"`; `"calm"`: a new selection of nodes after each epoch; `"panic"`: every five
        /// minutes. `rustbalance cluster roulette` overrides this key, until you change the key.
        ///
        /// See [Roulette](docs/tasks/defences.md#roulette).
        level: Text = text("off"), Restart,
            |config| word(&RouletteLevel::ALL, &config.cluster.roulette.level);

        /// Nodes that are published at a time, 1 to 32. With fewer than twice as many nodes, all
        /// are published. `"auto"`: half of the nodes, but at most three.
        draw: NumberOrAuto = number(ROULETTE_DRAW_DEFAULT as u64), Restart,
            |config| config.cluster.roulette.draw.map_or("auto".into(), Shown::from);

        /// Seconds that a selection lasts at the level `calm`, 300 to 86400, plus up to a tenth at
        /// random.
        epoch_s: Number = number(ROULETTE_EPOCH_SECONDS_DEFAULT), Restart,
            |config| config.cluster.roulette.epoch;

        /// `false`: a node gets fresh introduction points for each turn, and the old ones close
        /// after `grace_s`. That exposes the service to more relays.
        ///
        /// See [Roulette](docs/tasks/defences.md#fresh-points).
        reuse_points: Switch = switch(true), Restart,
            |config| config.cluster.roulette.reuse_points;

        /// Seconds, 1 to 86400, for which retired introduction points still answer after the HSDirs
        /// have descriptors without them; at most one epoch, and at most three hours.
        grace_s: Number = unset("one epoch; 60 at the level `panic`", "120"), Restart,
            |config| config.cluster.roulette.grace;
    }
}
