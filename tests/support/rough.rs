//! RustBalance with its defaults on a rough network, its clients, and what became of them.

use std::collections::BTreeSet;
use std::fmt;
use std::ops::RangeBounds;
use std::time::{Duration, Instant};

use rustbalance_lab::open_loop::{OpenLoop, Request, fetch_page};
use rustbalance_lab::rough::{Machine, PATIENCE, Rough, RoughOptions, is_slow};
use rustbalance_lab::{Client, wait_until};
use rustbalance_types::clock;

use crate::service::{Service, Spec};

/// New clients a second: the least that empties the DoS defence's bucket at two guards.
pub const RATE: u32 = 8;
/// C tor processes that the clients share. Each has its own memory of failed points.
const CLIENT_PROCESSES: usize = 3;

/// A service on a rough network. The fields are dropped in this order.
pub struct RoughService {
    /// The process.
    pub service: Service,
    /// Its configuration.
    pub spec: Spec,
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
        RoughService::start_with(
            RoughOptions { delay: true, quiet: true, ..RoughOptions::default() },
            Spec::default(),
        )
    }

    /// As [`RoughService::start`]. The backend of `spec` is replaced.
    pub fn start_with(options: RoughOptions, spec: Spec) -> RoughService {
        let rough = Rough::start(options).expect("root can start a rough network");
        let machine = rough.machine().expect("root can make a namespace");
        let backends = vec![machine.lab.pattern_backend().expect("the backend listens")];
        let spec = Spec { backends, ..spec };
        let dir = tempfile::tempdir().expect("a temporary directory can be made");
        rough.assign_roles(&dir.path().join("state")).expect("the directory is writable");
        let mut service = Service::start_closed(&machine.lab, &spec, dir);
        let (clients_machine, clients) = rough.clients(CLIENT_PROCESSES).expect("clients start");
        service.wait_until_ready();
        for client in &clients {
            wait_until("a first page", 120, || fetch_page(client, &service.onion).ok())
                .unwrap_or_else(|error| panic!("{error}\n{}", service.log()));
        }
        let links: Vec<usize> =
            rough.all_guards().map(|guard| guard.links_from(&machine)).collect();
        assert_eq!(links[..2], [1, 1], "the service has not taken its guards: {links:?}");
        machine.forget_dialled();
        RoughService { service, spec, machine, clients, clients_machine, rough }
    }

    /// Begins [`RATE`] new clients a second.
    pub fn load(&self) -> OpenLoop {
        OpenLoop::start(&self.clients, &self.service.onion, RATE)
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
        let marking = guards.filter(|guard| guard.has_marked(&self.machine).expect("it has a log"));
        marking.map(|guard| guard.nickname.as_str()).collect()
    }

    /// Returns the links that each guard holds from the service's address, the spare guard last.
    pub fn links_held(&self) -> Vec<usize> {
        self.rough.all_guards().map(|guard| guard.links_from(&self.machine)).collect()
    }
}

/// Lets a fault or a load last. Returns the instant of the end.
pub fn last_for(seconds: u64) -> Instant {
    pause(Duration::from_secs(seconds));
    clock::now()
}

/// Paces a load, or makes a backend slow.
pub fn pause(time: Duration) {
    std::thread::sleep(time);
}

/// The outcomes of some clients.
#[derive(Clone, Copy, Debug)]
pub struct Outcomes {
    /// All of them.
    pub offered: usize,
    /// Those without a page within [`PATIENCE`].
    pub lost: usize,
    /// Those that were served over a slow circuit.
    pub slow: usize,
    /// The median time to a page.
    pub median: Duration,
}

impl Outcomes {
    /// Counts the clients that began within `span`, of which there has to be one.
    pub fn of(requests: &[Request], span: impl RangeBounds<Instant>) -> Outcomes {
        let within: Vec<_> = requests.iter().filter(|one| span.contains(&one.begun)).collect();
        assert!(!within.is_empty(), "no client began in that time");
        let served = within.iter().filter(|one| one.result.is_ok());
        let mut times: Vec<Duration> = served.map(|one| one.ended - one.begun).collect();
        times.retain(|time| *time <= PATIENCE);
        times.sort();
        Outcomes {
            offered: within.len(),
            lost: within.len() - times.len(),
            slow: within.iter().filter(|one| is_slow(one)).count(),
            median: times.get(times.len() / 2).copied().unwrap_or_default(),
        }
    }

    /// Returns whether at most 1 % of the clients were lost.
    pub fn is_full_service(&self) -> bool {
        100 * self.lost <= self.offered
    }
}

impl fmt::Display for Outcomes {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Outcomes { offered, lost, slow, median } = self;
        write!(formatter, "{offered} clients, {lost} lost, {slow} slow, median {median:.1?}")
    }
}
