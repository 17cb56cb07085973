//! `scripts/demo --cluster`, with the programs of this build.

use std::path::Path;
use std::process::Command;

/// Proves that the demo plays to its end. The script itself requires each event of every node, and
/// bounds the lost pages.
#[test]
fn the_demo_survives_a_death_a_flood_and_a_draw() {
    let programs = Path::new(env!("CARGO_BIN_EXE_rustbalance")).parent().expect("it is a file");
    let output = Command::new(concat!(env!("CARGO_MANIFEST_DIR"), "/scripts/demo"))
        .args(["--cluster", "--once", "--programs"])
        .arg(programs)
        .output()
        .expect("the script is executable");
    let text = String::from_utf8_lossy(&output.stdout);
    println!("{text}");
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    for line in ["is the publisher now", "logs: Hydra swapped", "logs: Roulette drew"] {
        assert!(text.contains(line), "{line:?} is missing");
    }
}
