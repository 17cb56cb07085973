//! An arti client fetches as well, so it reads the same descriptor as tor.

use rustbalance_lab::client::sha256;
use support::arti_client::{ArtiClient, new_user};

use crate::scene::{Site, lab};

#[test]
fn an_arti_client_fetches_too() {
    let site = Site::named("site");
    let hash = site.add("page", 200_000);
    let service = site.config().start(lab());
    let client = ArtiClient::start(lab());
    for _ in 0..5 {
        let body = service.expect(client.fetch(&service.onion, "/page", new_user()));
        assert_eq!(sha256(&body), hash);
    }
}
