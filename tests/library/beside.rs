//! An embedding program beside tor's files, a controller and the binary's commands.

use kit::{Config, Place, eventually};
use support::controller::{Controller, LOGIN, hashed_password};

use crate::launch;

#[test]
fn the_library_refuses_the_key_of_a_private_service() {
    let place = Place::new();
    let client = "descriptor:x25519:N2NU7BSRL6YODZCYPN4CREB54TYLKGIE2KYOQWLFYC23ZJVCE5DQ\n";
    place.write_private("hs/authorized_clients/one.auth", client);
    place.new_key("hs/hs_ed25519_secret_key");
    place.directory("state");
    place.link("hs/hs_ed25519_secret_key", "link");
    place.link("../link", "state/main.key");
    let error = launch(&place, Config::new()).expect_err("the service would become public");
    assert!(error.problems()[0].contains("one.auth"), "{error}");
}

#[test]
fn an_embedding_program_refuses_a_reload_and_closes_a_connection_without_a_login() {
    let (place, address) = (Place::new(), kit::free_address().to_string());
    let config = Config::new().set("control.hashed_password", hashed_password());
    let _running =
        launch(&place, config.set("control.listen", &address)).expect("no network is needed");
    let mut controller = Controller::logged_in(&address, LOGIN);
    assert_eq!(Controller::connect(&address).rest(), "");
    assert_eq!(controller.ask("SIGNAL RELOAD"), "552 Unrecognized signal code \"RELOAD\"\r\n");
    assert_eq!(controller.ask("GETINFO signal/names"), "250-signal/names=\r\n250 OK\r\n");
}

/// The embedding program is this test, which SIGUSR2 would end.
#[test]
fn an_embedding_program_gets_no_signal() {
    let place = Place::new();
    let _running = launch(&place, Config::new()).expect("no network is needed");
    eventually("the program answers", 90, || place.run("status").code == 0);
    place.rustbalance("upgrade --socket state/admin.sock").fails(1, &["Launch::take_over"]);
}
