//! Single onion mode without any client, for longer than relays keep an idle circuit of one hop.

use std::collections::BTreeMap;
use std::time::Duration;

use kit::{Config, Json as _, assert_lacks, clock, echo, pause, reaches};

use crate::common::{full, new_client, own_lab, secs};
use crate::padding::{UNPADDED_MS, silences};

/// Five times as long as a relay waits, and longer than arti keeps a link without a circuit.
const IDLE: Duration = Duration::from_secs(300);
/// Three points for each of two published instances and one standby.
const POINTS: u64 = 9;

#[test]
fn points_outlast_five_minutes_without_a_client_on_links_without_padding() {
    let lab = own_lab(full());
    let config = Config::new().instances(3).backends([echo()]).single_onion();
    let config = config.set("log.level", "info,rustbalance_onion::point_manager=debug");
    let service = config.with("hydra.standby = 1").start(&lab);
    let points = || service.main()["instances"].sum("intro_points");
    service.wait_until("all points are up", 60, || points() == POINTS);
    let relays = || service.main()["roulette"]["relays_today"].number();
    let relays_before = relays();

    let begun = clock::now();
    let mut samples = 0;
    let mut silent_samples: BTreeMap<String, u32> = BTreeMap::new();
    while clock::since(begun) < IDLE {
        samples += 1;
        for (link, ms) in silences(&service) {
            *silent_samples.entry(link).or_default() += u32::from(ms > UNPADDED_MS);
        }
        assert_lacks(&service.log(), &["has lost its circuit"]);
        pause(secs(2));
    }
    assert_eq!((points(), relays()), (POINTS, relays_before), "{}", service.status());
    assert_eq!(service.main()["instances"].sum("introductions_total"), 0);

    let open = silences(&service);
    // A link with keepalives alone counts as silent at two in five moments.
    let is_padded = |link: &&String| silent_samples.get(*link) < Some(&(samples / 5));
    let padded = open.keys().filter(is_padded).count();
    println!("points at {relays_before} relays; {padded} of {} links are padded", open.len());
    assert!(open.len() as u64 >= relays_before, "each point has a link: {open:?}");
    // In a network of 16 relays, some points share the link of a guard or a directory cache.
    assert!((1..open.len()).contains(&padded), "{silent_samples:?} of {samples}");

    let client = new_client(&lab, "late");
    service.wait_until("a client is served", 120, || reaches(&client, &service.onion));
}
