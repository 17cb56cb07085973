//! Which instances keep introduction points: by default as many as fill one descriptor.

use support::program::{NO_NETWORK, Place};
use support::running::Process;

/// Starts eight instances, with further `lines` after the service's name. Returns how many have a
/// role in the descriptors, and the summary.
fn start(lines: &str) -> (usize, String) {
    let place = Place::new();
    place.configure(&format!(
        "state_dir = \"state\"\n[[service]]\nname = \"main\"\n{lines}\n[[service.port]]\n\
         virtual = 80\nhello = true\n[turbo]\ninstances = 8\n{NO_NETWORK}"
    ));
    Process::start(&place).wait_for("the service has a status", |process| {
        let service = process.status()?["services"][0].clone();
        let instances = service["instances"].as_array().filter(|all| all.len() == 8)?;
        let holders = instances.iter().filter(|instance| !instance["role"].is_null());
        Some((holders.count(), service["summary"].as_str()?.to_owned()))
    })
}

#[test]
fn five_of_eight_instances_keep_points_by_default_and_the_summary_counts_all() {
    for (lines, expected) in [
        ("", 5),
        ("intro_points_max = 20", 6),
        ("intro_instances = 7", 7),
        ("[single_onion]\nenabled = true\nlocation_is_public = true", 8),
    ] {
        let (holders, summary) = start(lines);
        assert_eq!(holders, expected, "{lines}");
        assert!(summary.starts_with("Aggregating 0/8 "), "{lines}: {summary}");
    }
}

#[test]
fn there_are_enough_instances_with_points_for_the_standbys() {
    for (key, expected) in [("", 7), ("intro_instances = 1", 3), ("intro_instances = 4", 4)] {
        assert_eq!(start(&format!("{key}\n[hydra]\nstandby = 2")).0, expected, "{key}");
    }
}
