//! `Running::set_ports` makes the checks of a reload.

use std::time::Duration;

use futures::executor::block_on;
use rustbalance::{BackendAddress, CircuitId, ErrorKind, Handlers, Launch, PortConfig, PortTarget};

use super::{Place, configure, load};

fn port(number: u16, backend: BackendAddress) -> PortConfig {
    PortConfig::new(number, PortTarget::backends([backend]))
}

#[test]
fn ports_that_a_reload_would_refuse_change_nothing() {
    let place = Place::new();
    let [dashboard, control] = [(); 2].map(|()| kit::free_address());
    let tables = format!(
        "[admin]\nlisten = '{dashboard}'\n[control]\nlisten = '{control}'\ncookie_file = 'cookie'\n\
         [[listen]]\naddress = 'unix:listener.sock'\nservice = 'main'\nvirtual = 80"
    );
    configure(&place, "hello = true", &tables);
    let mut handlers = Handlers::default();
    let _inbox = handlers.add("app", 8);
    let launch = Launch::new_full(load(&place)).handlers(handlers);
    let (running, client) = launch.spawn_without_tor(drop).expect("the file is right");
    let app = |number| port(number, BackendAddress::Handler("app".to_owned()));
    for (ports, expected) in [
        (vec![port(80, BackendAddress::Tcp(control))], "leads to the control port"),
        (vec![port(80, BackendAddress::Tcp(dashboard))], "leads to the dashboard"),
        (
            vec![port(80, BackendAddress::Unix(place.path("state/admin.sock")))],
            "RustBalance itself",
        ),
        (vec![port(80, BackendAddress::Handler("shop".to_owned()))], "no handler \"shop\""),
        (vec![app(80), app(80)], "port[1].virtual: port 80 is taken by port[0]"),
        (vec![PortConfig::new(80, PortTarget::backends([]))], "backends is empty"),
        (vec![PortConfig { queue_timeout: Duration::MAX, ..app(80) }], "out of range"),
        (vec![app(81)], "a [[listen]] leads to port 80"),
        (Vec::new(), "the service has no port"),
    ] {
        let error = running.set_ports("main", ports).expect_err(expected);
        assert!(
            error.kind() == ErrorKind::Config && error.to_string().contains(expected),
            "{error}"
        );
        assert_eq!(running.full_status().services[0].backends.len(), 0, "{expected}");
    }

    let quick = PortConfig { connect_timeout: Duration::from_millis(500), ..app(81) };
    running.set_ports("main", vec![app(80), quick]).expect("the ports are right");
    let circuit = CircuitId { instance: 0, serial: 1 };
    block_on(client.connect("main", 81, circuit)).expect("the port is served");
    running.drain();
    let refused = running.set_ports("main", vec![app(80)]);
    assert_eq!(refused.map_err(|error| error.kind()), Err(ErrorKind::Busy));
}
