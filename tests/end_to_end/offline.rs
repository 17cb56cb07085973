//! A node that has credentials for some time periods, and no master key: HSDirs take its
//! descriptors, clients of tor and of arti read them, and other credentials come at SIGHUP.

use std::path::Path;

use kit::{Config, Json as _, Place, Signal, assert_has, clock};
use support::arti_client::{ArtiClient, new_user};
use support::offline::{MANY, Master, put};

use crate::scene::{Steps as _, lab, start_in, timed};

#[test]
fn a_node_with_credentials_alone_is_found_by_both_clients() {
    let (master, place) = (Master::new(lab()), Place::new());
    let derived = master.derive("main.periods", MANY, clock::wall());
    let file = place.path("main.periods");
    put(&derived, &file);
    let service = start_in(&Config::new().set("service.credentials", file.display()), &place);
    assert!(place.rustbalance("key show main.periods").ok().starts_with(&service.onion));
    assert!(!service.state("main.key").exists(), "no master key was made");
    let give = |credentials: &Path| {
        put(credentials, &file);
        service.signal(Signal::SIGHUP);
    };

    service.visit(5);
    let arti = ArtiClient::start(lab());
    for _ in 0..5 {
        service.expect(arti.fetch(&service.onion, "/", new_user()));
    }
    let main = service.main();
    let states = [&main["vault"]["kind"], &main["vault"]["state"], &main["state"]];
    assert_eq!(states, ["credentials", "open", "ready"], "{main:#}");
    assert!(matches!(main["descriptors"].each("hsdirs_ok")[..], [(1..), (1..)]), "{main:#}");

    // Credentials that have ended: the service is as it was for who has its descriptor.
    give(&master.derive("ended.periods", "2", clock::wall() - 7 * lab().period()));
    let ended = service.wait_for_main("the end", 10, |main| main["vault"]["state"] == "expired");
    assert_eq!(ended["state"], "degraded", "{ended:#}");
    assert_has(ended["reason"].text(), &["ended at", "key derive"]);
    service.visit(1);

    // What cannot be read changes nothing.
    let whole = master.offline.bytes("main.periods");
    give(&master.offline.write_private("half.periods", &whole[..whole.len() / 2]));
    service.wait_for_log("is cut off", 10);
    give(&Master::new(lab()).derive("main.periods", MANY, clock::wall()));
    service.wait_for_log("another onion address", 10);
    assert_eq!(service.main()["onion"], service.onion);

    // New ones are published at once.
    let before = service.revision();
    give(&master.derive("next.periods", MANY, clock::wall()));
    let is_published = || service.main()["state"] == "ready" && service.revision() > before;
    timed("until they are published", || service.wait_until("new descriptors", 5, is_published));
    service.visit(1);
}
