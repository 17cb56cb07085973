//! Checks the table `[cluster]` of the configuration file, with its subtables `[cluster.hydra]`
//! (standby nodes that replace a flooded node) and `[cluster.roulette]` (rotation of the published
//! nodes). Called by `check`.
//!
//! An `At<T>` is one *entry* of the file: a value with its key and line number.

use std::time::Duration;

use rustbalance_status::RouletteLevel;

use super::checker::Checker;
use super::hydra::{check_mode, check_swaps};
use crate::keys::{RawCluster, RawRoulette};
use crate::kinds::Scalar;
use crate::limits::{
    CLUSTER_MEMBERS_MAX, CLUSTER_ROTATION_SECONDS_MAX, CLUSTER_ROTATION_SECONDS_MIN,
    CLUSTER_WAIT_SECONDS_MAX, CLUSTER_WEIGHT_MAX, ROULETTE_DRAW_DEFAULT, ROULETTE_DRAW_MAX,
    ROULETTE_EPOCH_SECONDS_MAX, ROULETTE_EPOCH_SECONDS_MIN,
};
use crate::reader::At;
use crate::settings::{ClusterConfig, ClusterHydraConfig, PROFILES, RouletteConfig};

/// The maximum length of a node's name.
const NAME_CHARS_MAX: usize = 64;

/// The maximum number of standby nodes. A standby's introduction points are not published, so at
/// least one node must not be a standby.
const STANDBY_MAX: u16 = CLUSTER_MEMBERS_MAX as u16 - 1;

/// The address that the advice for an invalid `listen` or `advertise` shows.
const EXAMPLE_ADDRESS: &str = "192.0.2.1:7400";

pub(super) fn check_cluster(raw: &RawCluster, checker: &mut Checker<'_>) -> ClusterConfig {
    let rotation_range = CLUSTER_ROTATION_SECONDS_MIN..=CLUSTER_ROTATION_SECONDS_MAX;
    let rotation = checker.seconds(raw.rotation_s(), rotation_range);
    // A node that has had no majority for this long starts to rediscover the other nodes.
    let island_after = checker.seconds(raw.island_after_s(), 5..=CLUSTER_WAIT_SECONDS_MAX);
    // After rediscovering for this long, the node continues with the nodes that it has found.
    let refound_after = checker.seconds(raw.refound_after_s(), 60..=CLUSTER_WAIT_SECONDS_MAX);
    // A node that is silent for this long is no longer a member, but may rejoin by itself.
    let evict_after = checker.seconds(raw.evict_s(), 10..=CLUSTER_WAIT_SECONDS_MAX);
    ClusterConfig {
        enabled: raw.enabled().value(),
        name: raw.name.as_ref().map(|entry| check_name(entry, checker)),
        listen: checker.socket_address(raw.listen.as_ref(), EXAMPLE_ADDRESS),
        advertise: checker.socket_address(raw.advertise.as_ref(), EXAMPLE_ADDRESS),
        pace: checker.word(&raw.profile().at, "profile", &PROFILES).unwrap_or_default(),
        weight: checker.within(raw.weight(), 0..=CLUSTER_WEIGHT_MAX),
        rotation,
        island_after,
        refound_after,
        evict_after,
        hydra: ClusterHydraConfig {
            mode: check_mode(&raw.hydra.mode().at, checker),
            standby: checker.within(raw.hydra.standby(), 0..=STANDBY_MAX),
            swaps_per_hour: check_swaps(raw.hydra.swaps_per_hour(), checker),
        },
        roulette: check_roulette(&raw.roulette, checker),
    }
}

/// Checks `[cluster.roulette]`. `draw` is the number of nodes that are published at a time, and
/// `epoch` is the time until other nodes are selected. `grace` is how long introduction points
/// still answer after they have left the descriptors.
fn check_roulette(raw: &RawRoulette, checker: &mut Checker<'_>) -> RouletteConfig {
    let level = checker.word(&raw.level().at, "level", &RouletteLevel::ALL);
    let level = level.unwrap_or_default();
    let epoch_range = ROULETTE_EPOCH_SECONDS_MIN..=ROULETTE_EPOCH_SECONDS_MAX;
    let epoch = checker.within(raw.epoch_s(), epoch_range);
    let draw = check_draw(&raw.draw().at, checker);
    let reuse_points = raw.reuse_points().value();
    let grace = raw.grace_s.as_ref().map(|entry| {
        Duration::from_secs(checker.number(Some(entry), 1..=ROULETTE_EPOCH_SECONDS_MAX, epoch))
    });
    RouletteConfig { level, draw, epoch: Duration::from_secs(epoch), reuse_points, grace }
}

/// Checks `draw`. Returns `None` for `"auto"`.
fn check_draw(entry: &At<Scalar>, checker: &mut Checker<'_>) -> Option<u16> {
    match &entry.value {
        Scalar::Integer(draw) => {
            let range = 1..=ROULETTE_DRAW_MAX;
            Some(checker.number(Some(&entry.with(*draw)), range, ROULETTE_DRAW_DEFAULT))
        }
        Scalar::Text(text) if text == "auto" => None,
        Scalar::Text(text) => {
            let fix = format!("write \"auto\" or a number from 1 to {ROULETTE_DRAW_MAX}");
            checker.problems.push(entry.problem(format!("{text:?} is not a number"), fix));
            Some(ROULETTE_DRAW_DEFAULT)
        }
    }
}

fn check_name(entry: &At<String>, checker: &mut Checker<'_>) -> String {
    let is_allowed = |c: char| c.is_ascii_alphanumeric() || "-_.".contains(c);
    let name = &entry.value;
    if name.is_empty() || name.len() > NAME_CHARS_MAX || !name.chars().all(is_allowed) {
        let reason = format!("\"{}\" is not a valid node name", name.escape_debug());
        let fix = format!("use 1 to {NAME_CHARS_MAX} letters, digits, dots, hyphens, underscores");
        checker.problems.push(entry.problem(reason, fix));
    }
    name.clone()
}
