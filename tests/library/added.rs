//! Services that a program adds at run time.

use kit::{NO_NETWORK, Place};
use rustbalance::{
    ConfigBuilder, ErrorKind, Launch, MasterKey, NewService, PortBuilder, Running, ServiceBuilder,
};

/// Starts the library with one instance, and without a service.
fn launch(place: &Place) -> Running {
    let mut tables: toml::Table = NO_NETWORK.parse().expect("the text is TOML");
    let arti = tables.remove("arti").expect("the text has this table");
    let config = ConfigBuilder::new(place.path("state")).instances(1).set("arti", arti);
    let launch = Launch::new_full(config.build_full().expect("no service is needed"));
    launch.spawn(drop).expect("no network is needed")
}

#[test]
fn the_client_key_of_an_onion_backend_is_checked_when_its_service_is_added() {
    let place = Place::new();
    let running = launch(&place);
    let onion = MasterKey::generate().onion_address().to_string();
    let backend = toml::Table::from_iter([
        ("address".to_owned(), format!("{onion}:80").into()),
        ("client_key".to_owned(), place.name("backend.auth_private").into()),
    ]);
    let add = || {
        let port = PortBuilder::new(80).set("backends", vec![backend.clone()]);
        running.add_service(NewService::new(ServiceBuilder::new("mirror").port(port)))
    };
    let line = format!("{}:descriptor:x25519:{}\n", &onion[..56], "A".repeat(52));
    for (reason, next_text) in [("correct `client_key`", "nonsense"), ("no private key", &line)] {
        let error = add().expect_err("the key cannot be read");
        assert!(error.kind() == ErrorKind::Config && error.to_string().contains(reason), "{error}");
        place.write_private("backend.auth_private", next_text);
    }
    add().expect("the key is right");
}

#[tokio::test]
async fn the_library_starts_without_a_service_and_returns_a_new_key_once() {
    let place = Place::new();
    let running = launch(&place);
    let new = |port: PortBuilder| NewService::new(ServiceBuilder::new("mirror").port(port));
    let hello = || new(PortBuilder::new(80).set("hello", true));

    let unknown = running.add_service(new(PortBuilder::new(80).handler("app")));
    let error = unknown.expect_err("the program has no handler");
    assert!(
        error.kind() == ErrorKind::Config && error.to_string().contains("no handler"),
        "{error}"
    );
    let mut added = running.add_service(hello().client([7; 32])).expect("the service is right");
    let key = added.take_key().expect("a new key is returned");
    assert_eq!(key.onion_address().to_string(), added.onion());
    assert!(added.take_key().is_none() && running.added_services()[0].take_key().is_none());
    let status = running.full_status();
    assert_eq!(status.services[0].clients.as_ref().map(|clients| clients.count), Some(1));
    assert!(status.services[0].added && running.services().is_empty());

    running.remove_service(added.onion()).expect("the service was added");
    assert!(!added.reachable().await);
    let mut again = running.add_service(hello().key(key)).expect("the address is free");
    assert!(again.onion() == added.onion() && again.take_key().is_none());
    let status = running.full_status();
    assert!(status.services[0].clients.is_none(), "it shares nothing with the removed service");
    running.drain();
    let error = running.add_service(hello()).expect_err("it drains");
    assert_eq!((error.kind(), &*error.to_string()), (ErrorKind::Busy, "the process is ending"));
}
