//! New processes take over while a client fetches on fresh circuits: no request fails.

use std::time::Duration;

use rustbalance_lab::{Lab, Size, wait_until};

use support::introducer::{Introducer, Meeting};
use support::service::Spec;
use support::upgrading;

#[test]
fn ten_upgrades_in_a_row_lose_no_request() {
    let lab = Lab::shared(Size::Small).expect("a lab can be had");
    upgrading::upgrade_under_requests(&lab, 10);
}

/// Proves that clients lose nothing where a new process takes over while a flooded instance is out
/// of the descriptors, and the flood goes on.
#[test]
fn an_upgrade_while_a_flooded_instance_is_out_loses_no_request() {
    let lab = Lab::shared(Size::Full).expect("a lab can be had");
    let spec = Spec {
        instances: 3,
        turbo_lines: "[hydra]\nstandby = 1\nmode = \"auto\"\nrate_floor = 1".to_owned(),
        top_lines: "drain_s = 5".to_owned(),
        ..Spec::default()
    };
    upgrading::upgrade_during(&lab, 1, &spec, |service, client| {
        let pace = Duration::from_millis(300);
        let flood = Introducer::start(&lab, client, &service.onion, Meeting::Nonsense, pace);
        wait_until("a flooded instance is out", 90, || {
            let hydra = service.service_status()["hydra"].clone();
            let is_out = hydra["out"].as_array().is_some_and(|out| !out.is_empty());
            (is_out && hydra["state"] != "swapping").then_some(())
        })
        .unwrap_or_else(|error| panic!("{error}: {}\n{}", flood.failure(), service.log()));
        flood
    });
}
