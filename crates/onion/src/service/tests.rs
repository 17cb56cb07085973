//! Which core gets a client.

use std::sync::Arc;

use rustbalance_types::clock;
use tor_linkspec::{CircTarget as _, OwnedCircTarget};
use tor_netdir::testnet::construct_netdir;

use super::Service;
use crate::rendezvous::dispatch::NoInstance;
use crate::rendezvous_request::RendezvousRequest;
use crate::rendezvous_request::handshake::tests::handshake;
use crate::rendezvous_request::point::RendezvousPoint;
use crate::{ServiceSettings, limits};

/// A service with so many instances, all of which run.
pub(crate) fn service(instances: usize) -> Arc<Service> {
    let settings = ServiceSettings::for_tests("main");
    let service = Service::for_tests(settings, instances, Vec::new(), Arc::default());
    service.table.local_instances().iter().for_each(|local| local.set_alive(true));
    service
}

/// Makes client requests.
pub(crate) struct Clients {
    /// The rendezvous point of all of them.
    relay: OwnedCircTarget,
    /// How many were made.
    count: u32,
}

impl Clients {
    /// No request yet.
    pub(crate) fn new() -> Clients {
        let netdir = construct_netdir().unwrap_if_sufficient();
        let netdir = netdir.unwrap_or_else(|_| panic!("it has all it needs"));
        let relay = netdir.relays().next().expect("it has relays");
        Clients { relay: OwnedCircTarget::from_circ_target(&relay), count: 0 }
    }

    /// The next request.
    pub(crate) fn next(&mut self) -> RendezvousRequest {
        self.count += 1;
        let mut cookie = [0; 20];
        cookie[..4].copy_from_slice(&self.count.to_le_bytes());
        let specifiers = self.relay.linkspecs().expect("it has an address");
        RendezvousRequest {
            point: Box::new(RendezvousPoint { specifiers, ntor_key: *self.relay.ntor_onion_key() }),
            client: handshake(),
            cookie: cookie.into(),
            congestion_control: true,
            effort: 0,
            received: clock::now(),
            tag_write: Default::default(),
        }
    }
}

/// Which core gets a client.
fn dispatch(
    service: &Service,
    from: usize,
    client: RendezvousRequest,
) -> Result<usize, NoInstance> {
    service.dispatcher.dispatch(from, client).map_err(|(why, _)| why)
}

/// Requests that wait, by core.
fn waiting(service: &Service) -> Vec<usize> {
    service.table.local_instances().iter().map(|local| local.rendezvous_waiting()).collect()
}

/// Requests that each core has handed to others.
fn handed_off(service: &Service) -> Vec<u64> {
    service.table.local_instances().iter().map(|local| local.counters.handed_off_total()).collect()
}

#[test]
fn without_a_link_the_core_with_less_work_serves() {
    let (service, mut clients) = (service(2), Clients::new());
    let second = &service.table.local_instances()[1].counters;
    let open = (second.open_rendezvous(), second.open_stream(), second.open_stream());
    for from in [0, 1, 1] {
        assert_eq!(dispatch(&service, from, clients.next()), Ok(0));
    }
    drop(open);
    assert_eq!(dispatch(&service, 1, clients.next()), Ok(1));
    assert_eq!((waiting(&service), handed_off(&service)), (vec![3, 1], vec![0, 2]));
}

#[test]
fn what_comes_through_the_points_of_one_core_is_shared_by_all() {
    let (service, mut clients) = (service(4), Clients::new());
    for _ in 0..400 {
        assert!(dispatch(&service, 2, clients.next()).is_ok());
    }
    let shares = waiting(&service);
    assert!(shares.iter().all(|share| (85..=115).contains(share)), "{shares:?}");
    assert_eq!(handed_off(&service), [0, 0, 400 - shares[2] as u64, 0]);
}

#[test]
fn a_core_that_has_ended_gets_no_work() {
    let (service, mut clients) = (service(2), Clients::new());
    service.table.note_core_down(0);
    for _ in 0..5 {
        assert_eq!(dispatch(&service, 0, clients.next()), Ok(1));
    }
    service.table.note_core_down(1);
    assert_eq!(dispatch(&service, 0, clients.next()), Err(NoInstance::CoresFull));
    service.table.local_instances()[0].set_alive(true);
    assert_eq!(dispatch(&service, 1, clients.next()), Ok(0));
}

#[test]
fn a_core_takes_so_many_circuits_and_those_that_wait_for_it_count() {
    let (service, mut clients) = (service(2), Clients::new());
    let fill = |number: usize, count: u64| -> Vec<_> {
        let counters = &service.table.local_instances()[number].counters;
        (0..count).map(|_| counters.open_rendezvous()).collect()
    };
    let _first = fill(0, limits::RENDEZVOUS_OPEN_MAX - 2);
    let mut second = fill(1, limits::RENDEZVOUS_OPEN_MAX);
    assert_eq!(dispatch(&service, 1, clients.next()), Ok(0));
    assert_eq!(dispatch(&service, 1, clients.next()), Ok(0));
    assert_eq!(dispatch(&service, 1, clients.next()), Err(NoInstance::CoresFull));
    assert_eq!(waiting(&service), [2, 0]);
    second.pop();
    assert_eq!(dispatch(&service, 0, clients.next()), Ok(1));
}

#[test]
fn a_full_queue_sends_clients_to_the_next_core_until_all_are_full() {
    let (service, mut clients) = (service(2), Clients::new());
    let busy = &service.table.local_instances()[1].counters;
    // The first core always has the least work.
    let streams = limits::RENDEZVOUS_WAITING_MAX + 1;
    let _streams: Vec<_> = (0..streams).map(|_| busy.open_stream()).collect();
    for _ in 0..limits::RENDEZVOUS_WAITING_MAX {
        assert_eq!(dispatch(&service, 0, clients.next()), Ok(0));
    }
    assert_eq!(handed_off(&service), [0, 0]);
    for _ in 0..limits::RENDEZVOUS_WAITING_MAX {
        assert_eq!(dispatch(&service, 0, clients.next()), Ok(1));
    }
    assert_eq!(dispatch(&service, 0, clients.next()), Err(NoInstance::QueuesFull));
    assert_eq!(waiting(&service), [limits::RENDEZVOUS_WAITING_MAX; 2]);
    assert_eq!(handed_off(&service), [limits::RENDEZVOUS_WAITING_MAX as u64, 0]);
    let taken =
        service.table.local_instances()[1].rendezvous.try_recv().map(|request| request.cookie);
    assert!(taken.is_some());
    assert_eq!(dispatch(&service, 0, clients.next()), Ok(1));
}
