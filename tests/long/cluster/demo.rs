//! `scripts/demo --cluster`, with the programs of this build.

use std::process::Command;

use crate::common::run;

/// Proves that the demo plays to its end. The script itself requires each event of every node, and
/// bounds the lost pages.
#[test]
fn the_demo_survives_a_death_a_flood_and_a_draw() {
    let programs = ["rustbalance", "lab", "introducer"].map(kit::built);
    let mut demo = Command::new(kit::repository().join("scripts/demo"));
    let text = run(demo.args(["--cluster", "--once", "--programs"]).args(programs[0].parent()));
    println!("{text}");
    kit::assert_has(&text, &["is the publisher now", "logs: Hydra swapped", "logs: Roulette drew"]);
}
