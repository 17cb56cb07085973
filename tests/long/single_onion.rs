//! Single onion mode without any client, for longer than relays keep an idle circuit of one hop.

use std::collections::BTreeMap;
use std::time::Duration;

use rustbalance_lab::{Lab, LabOptions, Size, wait_until};
use rustbalance_types::clock;
use support::service::{Service, Spec, echo, reaches, sum_of_instances};

use crate::padding::{UNPADDED_MS, silences};

/// Five times as long as a relay waits, and longer than arti keeps a link without a circuit.
const IDLE: Duration = Duration::from_secs(300);
/// Three points for each of two published instances and one standby.
const POINTS: u64 = 9;

#[test]
fn points_outlast_five_minutes_without_a_client_on_links_without_padding() {
    let options = LabOptions { size: Size::Full, quiet: true, ..LabOptions::default() };
    let lab = Lab::start(options).expect("a lab can be had");
    let turbo_lines = "[single_onion]\nenabled = true\nlocation_is_public = true\n\
        [hydra]\nstandby = 1\n[log]\nlevel = \"info,rustbalance_onion::point_manager=debug\"";
    let spec = Spec {
        instances: 3,
        backends: vec![echo()],
        turbo_lines: turbo_lines.to_owned(),
        ..Spec::default()
    };
    let service = Service::start(&lab, &spec);
    let points = || sum_of_instances(&service.service_status(), "intro_points");
    wait_until("all points are up", 60, || (points() == POINTS).then_some(())).expect("they are");

    let relays = || service.service_status()["roulette"]["relays_today"].as_u64();
    let relays_before = relays().expect("the status counts the relays of points");

    let (_never, clock) = std::sync::mpsc::sync_channel::<()>(1);
    let begun = clock::now();
    let mut samples = 0;
    let mut silent_samples: BTreeMap<String, u32> = BTreeMap::new();
    while clock::since(begun) < IDLE {
        samples += 1;
        for (link, ms) in silences(&service) {
            *silent_samples.entry(link).or_default() += u32::from(ms > UNPADDED_MS);
        }
        let log = service.log();
        assert!(!log.contains("has lost its circuit"), "after {:?}\n{log}", clock::since(begun));
        let _ = clock.recv_timeout(Duration::from_secs(2));
    }
    let status = service.status();
    assert_eq!((points(), relays()), (POINTS, Some(relays_before)), "{status}");
    assert_eq!(sum_of_instances(&service.service_status(), "introductions_total"), 0);

    let open = silences(&service);
    // A link with keepalives alone counts as silent at two in five moments.
    let is_padded = |link: &&String| silent_samples.get(*link) < Some(&(samples / 5));
    let padded = open.keys().filter(is_padded).count();
    println!("points at {relays_before} relays; {padded} of {} links are padded", open.len());
    assert!(open.len() as u64 >= relays_before, "each point has a link: {open:?}");
    // In a network of 16 relays, some points share the link of a guard or a directory cache.
    assert!((1..open.len()).contains(&padded), "{silent_samples:?} of {samples}");

    let client = lab.client("late").expect("a client starts");
    let is_served = || reaches(&client, &service.onion).then_some(());
    wait_until("a client is served", 120, is_served).expect("the points answer");
}
