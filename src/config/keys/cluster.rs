//! What a node is told of its cluster: `[cluster]`.

use crate::config::checked::{Config, HydraMode, PACES, RouletteLevel};
use crate::config::explain::{Shown, word};
use crate::config::kinds::{Number, Switch, Text};
use crate::config::schema::{absent, number, switch, table, text, unset};
use crate::limits::{
    CLUSTER_EVICT_SECONDS_DEFAULT, CLUSTER_ISLAND_SECONDS_DEFAULT, CLUSTER_REFOUND_SECONDS_DEFAULT,
    CLUSTER_ROTATION_SECONDS_DEFAULT, HYDRA_SWAPS_PER_HOUR_DEFAULT, ROULETTE_DRAW_DEFAULT,
    ROULETTE_EPOCH_SECONDS_DEFAULT,
};

table! {
    /// Several machines with one onion address. Each has this table, and the same `[[service]]`
    /// with the same key. `rustbalance cluster init` founds the cluster on one of them, `cluster
    /// ticket` there lets another one in.
    RawCluster "[cluster]", Open, of Config {
        /// `true`: this process is a node of a cluster. One of its nodes publishes at a time, and
        /// the descriptor names the introduction points of all.
        ///
        /// Until it is in one, it publishes nothing. See [cluster](docs/cluster.md).
        enabled: Switch = switch(false), Restart, |config| config.cluster.enabled;

        /// Its name in log and status of all nodes, up to 64 letters, digits, dots, hyphens and
        /// underscores.
        name: Text = unset("the host's name", "\"node-a\""), Restart,
            |config| config.cluster.name.as_deref();

        /// `IP:port` or `[IPv6]:port`, where the other nodes reach it. They speak TLS and know each
        /// other by their keys; no other machine has to reach it.
        listen: Text = unset("needed with `enabled`", "\"192.0.2.1:7400\""), Restart,
            |config| config.cluster.listen.map(|address| address.to_string());

        /// The same address as other nodes see it, where they see another one, as behind NAT.
        advertise: Text = unset("`listen`", "\"198.51.100.7:7400\""), Restart,
            |config| config.cluster.advertise.map(|address| address.to_string());

        /// `"lan"` for nodes that answer each other within some milliseconds; `"wan"` for half a
        /// second: then a dead publisher is noticed four times later. The same for all nodes.
        profile: Text = text("lan"), Restart, |config| word(&PACES, &config.cluster.pace);

        /// How often it publishes beside the others, 0 to 100; 0: only where no other node can.
        weight: Number = number(1), Restart, |config| config.cluster.weight;

        /// Seconds after which another node publishes, 60 to 86400. Each change uploads all
        /// descriptors anew, which the HSDirs see.
        rotation_s: Number = number(CLUSTER_ROTATION_SECONDS_DEFAULT), Restart,
            |config| config.cluster.rotation;

        /// Seconds without more than half of the nodes that vote, 5 to 86400, after which this one
        /// takes the cluster for lost, and looks for the others anew.
        island_after_s: Number = number(CLUSTER_ISLAND_SECONDS_DEFAULT), Restart,
            |config| config.cluster.island_after;

        /// Seconds, 60 to 86400, for which it looks for them. Then it goes on without them, with
        /// those that it has found. It publishes only where clients find no descriptor, until the
        /// others are back or `rustbalance cluster evict` says that they are gone for good.
        refound_after_s: Number = number(CLUSTER_REFOUND_SECONDS_DEFAULT), Restart,
            |config| config.cluster.refound_after;

        /// Seconds of silence, 10 to 86400, after which a node counts no more. It comes back by
        /// itself.
        evict_s: Number = number(CLUSTER_EVICT_SECONDS_DEFAULT), Restart,
            |config| config.cluster.evict_after;

        hydra: RawClusterHydra = absent(), Restart, |_| Shown::Nothing;
        roulette: RawRoulette = absent(), Restart, |_| Shown::Nothing;
    }
}

table! {
    /// Nodes that stand by. The same on all nodes.
    RawClusterHydra "[cluster.hydra]", Open, of Config {
        /// Nodes that stand by, 0 to 63: the descriptors name the introduction points of the
        /// others. One of them takes the place of a node that dies, or at `rustbalance cluster
        /// swap`.
        ///
        /// See [Hydra](docs/defences.md#standby-nodes).
        standby: Number = number(0), Restart, |config| config.cluster.hydra.standby;

        /// `"auto"`: one of them takes the place of a node whose introduction points are flooded,
        /// where that node cannot help itself. `"manual"`: only at an order.
        ///
        /// A node is flooded when one of its instances is.
        mode: Text = text("manual"), Restart,
            |config| word(&HydraMode::ALL, &config.cluster.hydra.mode);

        /// How often a node may take another one's place in an hour, 1 to 48, by itself and at
        /// `rustbalance cluster swap`. Two may follow each other, then one a minute. A node that
        /// has just begun counts anew.
        swaps_per_hour: Number = number(HYDRA_SWAPS_PER_HOUR_DEFAULT as u64), Restart,
            |config| config.cluster.hydra.swaps_per_hour;

        /// `rate_factor` of `[hydra]`, which may be written here instead.
        rate_factor: Number = unset("that of `[hydra]`", "8"), Reload, |_| Shown::Nothing;

        /// `rate_floor` of `[hydra]`, which may be written here instead.
        rate_floor: Number = unset("that of `[hydra]`", "5"), Reload, |_| Shown::Nothing;

        /// `half_life_s` of `[hydra]`, which may be written here instead.
        half_life_s: Number = unset("that of `[hydra]`", "1800"), Reload, |_| Shown::Nothing;

        /// `harm_percent` of `[hydra]`, which may be written here instead.
        harm_percent: Number = unset("that of `[hydra]`", "50"), Reload, |_| Shown::Nothing;

        /// `rendezvous_floor` of `[hydra]`, which may be written here instead.
        rendezvous_floor: Number = unset("that of `[hydra]`", "50"), Reload, |_| Shown::Nothing;

        /// `busy_percent` of `[hydra]`, which may be written here instead.
        busy_percent: Number = unset("that of `[hydra]`", "90"), Reload, |_| Shown::Nothing;

        /// `hold_s` of `[hydra]`, which may be written here instead.
        hold_s: Number = unset("that of `[hydra]`", "5"), Reload, |_| Shown::Nothing;
    }
}

table! {
    /// Roulette: the descriptors name other nodes every few minutes. The same on all nodes.
    RawRoulette "[cluster.roulette]", Open, of Config {
        /// `"off"`, `"calm"`: other nodes after each epoch, or `"panic"`: every five minutes. It
        /// holds until `rustbalance cluster roulette` says something else.
        ///
        /// See [Roulette](docs/defences.md#roulette).
        level: Text = text("off"), Restart,
            |config| word(&RouletteLevel::ALL, &config.cluster.roulette.level);

        /// Nodes that are named at a time, 1 to 32. There have to be twice as many, or all are.
        draw: Number = number(ROULETTE_DRAW_DEFAULT as u64), Restart,
            |config| config.cluster.roulette.draw;

        /// Seconds for which they are named at the level `calm`, 300 to 86400, and up to a tenth
        /// more by chance. Clients could not follow more often.
        epoch_s: Number = number(ROULETTE_EPOCH_SECONDS_DEFAULT), Restart,
            |config| config.cluster.roulette.epoch;

        /// `true`: a node keeps its introduction points for its next turn. `false`: it has fresh
        /// ones in each turn, and the old ones close after `grace_s`.
        ///
        /// Each fresh point is one more relay that sees circuits of the service: see
        /// [Roulette](docs/defences.md#fresh-points).
        reuse_points: Switch = switch(true), Restart,
            |config| config.cluster.roulette.reuse_points;

        /// Seconds, 1 to 86400, for which introduction points that are not used again still answer
        /// after HSDirs have descriptors without them. They answer for one epoch and for three
        /// hours at most.
        grace_s: Number = unset("one epoch; 60 at the level `panic`", "120"), Restart,
            |config| config.cluster.roulette.grace;
    }
}
