//! RustBalance with its defaults on a rough network, and its clients.

use std::collections::BTreeSet;

use kit::{Client, Config, Place, Process, Visitors, fetch_page};
use rustbalance_lab::rough::{Machine, Rough, RoughOptions};

/// New clients a second: the least that empties the DoS defence's bucket at two guards.
pub const RATE: u32 = 8;
/// C tor processes that the clients share. Each has its own memory of failed points.
const CLIENT_PROCESSES: usize = 3;

/// A service on a rough network. The fields are dropped in this order.
pub struct RoughService {
    /// The process.
    pub service: Process,
    /// Its machine.
    pub machine: Machine,
    /// Each has been served once, and holds the descriptor.
    pub clients: Vec<Client>,
    /// The clients' machine.
    pub clients_machine: Machine,
    /// The network.
    pub rough: Rough,
}

impl RoughService {
    /// Starts a network with delay on every hop, the service, and its clients.
    pub fn start() -> RoughService {
        RoughService::start_with(delayed(), Config::new())
    }

    /// As [`RoughService::start`]. The backend of the first port is replaced.
    pub fn start_with(options: RoughOptions, config: Config) -> RoughService {
        let rough = network(options);
        let machine = machine(&rough);
        let backend = machine.lab.pattern_backend().expect("the backend listens");
        let mut service = launch(&rough, &machine, &config.backends([backend]));
        let (clients_machine, clients) = rough.clients(CLIENT_PROCESSES).expect("clients start");
        service.wait_until_ready();
        for client in &clients {
            service.wait_until("a first page", 120, || fetch_page(client, &service.onion).ok());
        }
        let links: Vec<usize> =
            rough.all_guards().map(|guard| guard.links_from(&machine)).collect();
        assert_eq!(links[..2], [1, 1], "the service has not taken its guards: {links:?}");
        machine.forget_dialled();
        RoughService { service, machine, clients, clients_machine, rough }
    }

    /// Begins [`RATE`] new clients a second.
    pub fn load(&self) -> Visitors {
        Visitors::pages(&self.clients, &self.service.onion, RATE)
    }

    /// Returns the relays besides its two guards that the service has dialled since its start.
    pub fn relays_added(&self) -> BTreeSet<String> {
        let mut dialled = self.machine.dialled();
        dialled.retain(|name| self.rough.guards().iter().all(|guard| guard.nickname != *name));
        dialled
    }

    /// Returns the guards whose DoS defence has marked the service's address.
    pub fn marked_by(&self) -> Vec<&str> {
        let guards = self.rough.all_guards();
        let marking =
            guards.filter(|guard| guard.has_marked(&self.machine).expect("a guard has a log"));
        marking.map(|guard| guard.nickname.as_str()).collect()
    }

    /// Returns the links that each guard holds from the service's address, the spare guard last.
    pub fn links_held(&self) -> Vec<usize> {
        self.rough.all_guards().map(|guard| guard.links_from(&self.machine)).collect()
    }
}

/// Returns the options of a network with delay on every hop.
pub fn delayed() -> RoughOptions {
    RoughOptions { delay: true, ..RoughOptions::default() }
}

/// Starts a network, without showing its progress.
pub fn network(options: RoughOptions) -> Rough {
    Rough::start(RoughOptions { quiet: true, ..options }).expect("root can start a rough network")
}

/// Adds a machine to a network.
pub fn machine(rough: &Rough) -> Machine {
    rough.machine().expect("root can make a namespace")
}

/// Starts a process whose guards and vanguards are the network's, and waits for nothing.
pub fn launch(rough: &Rough, machine: &Machine, config: &Config) -> Process {
    let place = Place::new();
    rough.assign_roles(&place.path("state")).expect("the directory is writable");
    config.launch(&machine.lab, &place)
}
