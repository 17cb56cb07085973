//! A node with credentials for three time periods and no master key serves clients of tor and of
//! arti over two changes of the period (8 minutes each in the lab), tells of the end, and publishes
//! at once with new credentials.

use std::collections::BTreeSet;
use std::time::Duration;

use kit::{Config, Json as _, Place, Signal, clock};
use support::arti_client::{ArtiClient, new_user};
use support::offline::{Master, put};

use crate::common::{new_client, small_lab};

/// Clients may ask for the next period so long before it begins by our clock.
const MARGIN: Duration = Duration::from_secs(45);

#[test]
fn a_window_of_three_periods_is_served_to_its_end_and_renewed() {
    let lab = small_lab();
    let client = new_client(&lab, "offline");
    let (master, place) = (Master::new(&lab), Place::new());
    let file = place.path("main.periods");
    put(&master.derive("main.periods", "3", clock::wall()), &file);
    let service = Config::new().set("service.credentials", file.display()).start_in(&lab, &place);
    let arti = ArtiClient::start(&lab);
    let until = humantime::parse_rfc3339(service.main()["vault"]["until"].text());
    let until = until.expect("credentials end at a time");
    let periods = || service.main()["descriptors"].each("period");

    let (mut seen, mut fetched) = (BTreeSet::new(), 0);
    while clock::wall() + MARGIN < until {
        fetched += 1;
        service.serves(&client);
        service.expect(arti.fetch(&service.onion, "/", new_user()));
        seen.extend(periods());
    }
    println!("{fetched} requests of each client, periods {seen:?}");
    assert!(seen.len() >= 3, "two changes: {seen:?}");
    assert!(fetched > 50, "{fetched}");

    let ended = service.wait_for_main("the end", 120, |main| main["vault"]["state"] == "expired");
    assert_eq!(ended["state"], "degraded", "{ended:#}");
    put(&master.derive("next.periods", "30", clock::wall()), &file);
    let renewed = clock::now();
    service.signal(Signal::SIGHUP);
    service.wait_until("every period is published", 5, || periods().len() == 2);
    println!("published {:?} after the reload", clock::since(renewed));
    service.serves(&client);
}
