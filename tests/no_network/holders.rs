//! Which instances keep introduction points: by default as many as fill one descriptor.

use kit::{Json as _, Process};

use crate::common::hello;

/// Returns how many of its eight instances have a role in the descriptors.
pub(crate) fn holders(process: &Process) -> usize {
    let main =
        process.wait_for_main("all are there", 90, |main| main["instances"].list().len() == 8);
    main["instances"].list().iter().filter(|instance| !instance["role"].is_null()).count()
}

#[test]
fn five_of_eight_instances_keep_points_by_default_and_the_summary_counts_all() {
    for (config, expected) in [
        (hello(), 5),
        (hello().service("intro_points_max = 20"), 6),
        (hello().service("intro_instances = 7"), 7),
        (hello().single_onion(), 8),
    ] {
        let process = config.instances(8).start_offline();
        assert_eq!(holders(&process), expected, "{}", process.config);
        let main = process.main();
        assert!(main["summary"].text().starts_with("Aggregating 0/8 "), "{main:#}");
    }
}

#[test]
fn there_are_enough_instances_with_points_for_the_standbys() {
    for (key, expected) in [("", 7), ("intro_instances = 1", 3), ("intro_instances = 4", 4)] {
        let config = hello().instances(8).service(key).with("hydra.standby = 2");
        assert_eq!(holders(&config.start_offline()), expected, "{key}");
    }
}
