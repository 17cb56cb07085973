//! Single onion mode, with C tor's client.

use kit::{Json as _, Value, assert_has, reaches};

use crate::scene::{Steps as _, client, echoing, lab, start, start_in, told};

/// Returns the circuits that the data cores have begun through guards.
fn through_guards(status: &Value) -> u64 {
    let cores = status["cores"].list().iter().skip(1);
    cores.filter_map(|core| core["circuits_started_total"].as_u64()).sum()
}

#[test]
fn clients_are_served_without_a_guard_once_the_address_is_confirmed() {
    let anonymous = echoing();
    let single = anonymous.clone().single_onion();
    let service = start(&anonymous.clone().vanguards("lite"));
    let place = service.place.clone();
    assert_eq!(service.status()["single_onion"], false);
    service.reload(&single);
    service.wait_for_log("[single_onion] cannot change", 30);
    service.stop(90);
    for command in ["check", "run"] {
        told(place.run(command), 78, &["was served anonymously"]);
    }

    let confirmed = single.with(format!("single_onion.confirmed = ['{}']", service.onion));
    let service = start_in(&confirmed, &place);
    assert_has(&service.log(), &["single onion mode"]);
    service.wait_until_reached(client(), &service.onion);
    let before = through_guards(&service.status());
    let served = (0..30).filter(|_| reaches(client(), &service.onion)).count();
    assert!(served >= 28, "{served}: {}", service.report());
    let status = service.status();
    // arti builds a few ahead.
    assert!(through_guards(&status) - before < 15, "{before}: {status:#}");
    assert_eq!(status["single_onion"], true);
    let (direct, links) = (status["direct_links"].number() as usize, status["links"].list().len());
    assert!(direct >= 3 && direct + links <= lab().relays().len(), "{status:#}");
    assert!(status["network"]["guards_last_day"].as_u64() <= Some(3), "{status:#}");

    // The way back is open, and says what it is worth.
    drop(service);
    let service = anonymous.launch(lab(), &place).answering();
    assert_has(service.main()["reason"].text(), &["not anonymous"]);
    assert_has(&service.log(), &["not anonymous"]);
}
