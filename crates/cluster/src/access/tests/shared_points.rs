//! The members to which a founder sends the keys of its introduction points.

use rustbalance_types::clock;
use rustbalance_types::secret::SecretText;

use super::*;
use crate::keys::vault::LocalKeys as _;
use crate::point_closing::store::SharingService;
use crate::point_closing::{ClosingRole, SharedPoint};

#[test]
fn points_go_only_to_an_open_holder_of_a_grant_at_its_address() {
    run(async {
        let (owner, [_, evicted, copy, keyless, member]) = cluster().await;
        let founder = owner.member.as_ref().expect("the owner has founded the cluster");
        let onion = owner.vault.keys.local_services().remove(0).onion;
        // The owner learns the member's grant in a call.
        assert!(member.vault.has_effect("clients", &owner.vault).await);
        let text = Arc::new(SecretText::new("key".to_owned()));
        let points = vec![SharedPoint { id: 1, text, expires: clock::now() + LONGEST }];
        let role = ClosingRole::Published;
        founder.share_points(vec![SharingService { onion: onion.clone(), role, points }]);
        let gets_points = |process: &Process, request: Option<u32>| {
            let id = process.member.as_ref().expect("the node has joined").id();
            let served = json!({
                "onion": onion, "instances": 1, "percent": 100, "congestion_control": true,
                "usual_introductions": 0, "lacks_points": false,
                "points": [], "sharing": {"report": {"request": request}},
            });
            founder.note_sharing(id, &mut [serde_json::from_value(served).expect("it is valid")]);
            founder.sharing_for(id)[&onion].for_wire().points.is_some()
        };
        assert!(gets_points(&member, Some(1)));
        assert!(!gets_points(&member, None), "the member is locked");
        assert!(!gets_points(&keyless, Some(1)) && !gets_points(&evicted, Some(1)));

        let vault = owner.host.services.vault().expect("the owner has a vault");
        let machine = member.host.identity.public();
        let elsewhere = copy.host.arrival.addresses[0].parse().expect("it is an address");
        assert!(vault.granted_onions(machine, elsewhere).is_empty());
        vault.note_evicted(machine);
        assert!(!gets_points(&member, Some(1)), "the grant is void before the log says so");
    });
}
