//! What `[control]` gives to an added service and to its own files, through an upgrade.

use kit::{Config, Json as _, echo, echoes, fresh_user};
use support::controller::{Controller, LOGIN, cookie_login};

use crate::scene::{Steps as _, client, control_table, start};

/// A name that the resolver turns into 127.0.0.1 without a query.
const HOST: &str = "0x7f.1";

#[test]
fn the_group_holds_after_an_upgrade_and_a_service_keeps_its_defaults_and_its_host_name() {
    let table = control_table("unix:control") + "cookie_file = 'cookie'\ngroup = 'auto'";
    let config = Config::new().with("drain_s = 3").with(table);
    let service = start(&config.clone().with(format!(
        "[control]\nallow_hostnames = ['{HOST}']\ndefault_streams_per_circuit_max = 1\n\
         default_pow = true\ndefault_pow_queue_rate = 77"
    )));
    let address = format!("unix:{}", service.place.name("control"));
    let target = echo().replace("127.0.0.1", HOST);
    let command = format!("NEW:BEST Port=80,{target} Flags=Detach");
    let onion = format!("{}.onion", Controller::logged_in(&address, LOGIN).add(&command));
    let login = cookie_login(&service.place.path("cookie"));

    service.configure(&config);
    service.expect(service.try_replace());
    let refusal = Controller::logged_in(&address, &login).ask(&format!("ADD_ONION {command}"));
    assert!(refusal.starts_with("512 ") && refusal.contains("allow_hostnames"), "{refusal}");
    assert_eq!(["control", "cookie"].map(|name| service.place.mode(name)), [0o660, 0o640]);
    let all = service.status()["services"].take();
    let added = all.list().iter().find(|one| one["onion"] == *onion);
    let added = added.expect("the service is handed over");
    assert!(added["pow_queue_rate"] == 77 && added["backends"][0]["address"] == *target, "{added}");

    let user = fresh_user();
    let mut first = service.wait_for_stream(client(), &onion, &user);
    assert!(client().stream(&onion, 80, &user).is_err(), "a circuit has one stream at most");
    assert!(echoes(&mut first, 5));
}
