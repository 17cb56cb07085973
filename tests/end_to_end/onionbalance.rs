//! RustBalance in OnionBalance's place: SIGHUP reads OnionBalance's `config.yaml` again, and
//! refuses a broken one.

use kit::{Json as _, Place, Process, Signal};
use support::descriptors::named;
use support::onionbalance::{drop_in, told};

use crate::scene::{Site, Steps as _, client, lab};

/// How long it may take until HSDirs have what an instance has published: C tor waits half a minute
/// with its first descriptor, and we look each minute.
const PUBLISHED_SECONDS_MAX: u64 = 180;

/// Waits until every HSDir has descriptors with the points of exactly these instances, and fetches
/// the page. Returns the highest revision counter.
#[track_caller]
fn serves_with(process: &Process, instances: &[&str]) -> u64 {
    process.wait_until("descriptors with every instance's points", PUBLISHED_SECONDS_MAX, || {
        process.aggregates(instances.len()) && named(process) == Some(instances.len())
    });
    let main = process.main();
    let addresses = main["instances"].list().iter().map(|one| one["address"].text());
    assert_eq!(Vec::from_iter(addresses), instances);
    let page = process.expect(client().fetch_fresh(main["onion"].text(), 80, "/who"));
    assert_eq!(page.body, b"site");
    process.revision()
}

#[test]
fn sighup_reads_onionbalances_file_again_and_refuses_a_broken_one() {
    let site = Site::named("site");
    let (frontends, instances) = lab().balanced(1, 2, &[(80, site.address())]).expect("tor starts");
    let [frontend] = &frontends[..] else { panic!("{frontends:?}") };
    let [first, second] = [0, 1].map(|number| instances[number].hostname.as_str());
    let both = kit::read(&frontend.config);
    let without = |gone: &str| both.replace(&format!("  - address: {gone}\n"), "");

    kit::write(&frontend.config, without(second));
    let process = drop_in(lab(), frontend, &Place::new());
    let reload = |yaml: &str| {
        kit::write(&frontend.config, yaml);
        process.signal(Signal::SIGHUP);
    };
    let with_first = serves_with(&process, &[first]);
    assert_eq!(process.main()["onion"], frontend.hostname);

    // A broken file changes nothing: the second instance's address has a typing error.
    reload(&both.replace(second, "nobody.onion"));
    process.wait_for_log("nothing has changed", 30);
    let place = format!("{}:5: services[0].instances[1].address: ", frontend.config.display());
    process.wait_for_log(&place, 10);
    assert!(matches!(process.main()["instances"].list(), [one] if one["address"] == *first));
    serves_with(&process, &[first]);

    reload(&both);
    let with_both = serves_with(&process, &[first, second]);
    assert!(with_both > with_first);
    let tells = told(&frontend.status_socket).expect("the socket is there as well");
    assert_eq!(tells["services"][0]["instances"].list().len(), 2, "{tells:#}");

    reload(&without(first));
    assert!(serves_with(&process, &[second]) > with_both);
}
