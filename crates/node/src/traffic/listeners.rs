//! Opens and closes the listeners of the process. A *listener* is a socket on which another
//! program, such as a C tor daemon, brings clients to a service.
//!
//! A change has two steps: [`Listeners::plan`] binds the new sockets, and [`Listeners::apply`]
//! switches to them. Unchanged listeners keep serving meanwhile.

use std::sync::{Arc, Weak};

use rustbalance_proxy::config::{BackendAddress, ListenConfig};
use rustbalance_proxy::handoff::Handoff;
use rustbalance_proxy::listener::{ClientListener, FindProxy, ListenerError, Occupied, Prepared};
use rustbalance_proxy::passed::PassedSockets;
use rustbalance_types::sync::Mutex;
use tokio::sync::watch;

use crate::daemons::Daemons;
use crate::services::registry::ServiceRegistry;

/// All listeners, as all threads see them.
pub struct Listeners {
    /// The listeners that accept connections.
    current: watch::Sender<Vec<Arc<ClientListener>>>,
    /// The streams that listeners have refused at addresses where none listens any more. Locked
    /// while `current` changes.
    ended_refused_total: Mutex<u64>,
    /// Decides which core serves a connection.
    pub(crate) handoff: Arc<Handoff>,
    /// Already bound sockets that were passed in at the start.
    sockets: PassedSockets,
    registry: Arc<ServiceRegistry>,
    /// The managed C tor daemons. Each daemon has listeners of its own.
    daemons: Arc<Daemons>,
}

/// The next set of listeners, already bound while the current set still serves. Dropping a plan
/// leaves the current set as it is.
pub struct Planned(Vec<PlannedListener>);

enum PlannedListener {
    Kept(Arc<ClientListener>),
    New(Box<Prepared>),
}

impl Listeners {
    /// Create an empty set of listeners for `cores` data cores.
    pub fn new(
        cores: usize,
        sockets: PassedSockets,
        registry: &Arc<ServiceRegistry>,
        daemons: &Arc<Daemons>,
    ) -> Listeners {
        Listeners {
            current: watch::channel(Vec::new()).0,
            ended_refused_total: Mutex::default(),
            handoff: Handoff::new(cores),
            sockets,
            registry: Arc::clone(registry),
            daemons: Arc::clone(daemons),
        }
    }

    /// The already bound sockets that were passed in at the start.
    pub(crate) fn sockets(&self) -> &PassedSockets {
        &self.sockets
    }

    /// The listeners that accept connections.
    pub fn all(&self) -> Vec<Arc<ClientListener>> {
        self.current.borrow().clone()
    }

    /// The configurations of the listeners that accept connections.
    pub(crate) fn configs(&self) -> Vec<ListenConfig> {
        self.current.borrow().iter().map(|listener| listener.config().clone()).collect()
    }

    /// The streams that all listeners have refused since the start of the process.
    pub(crate) fn streams_refused_total(&self) -> u64 {
        let ended = self.ended_refused_total.lock();
        *ended + self.all().iter().map(|each| each.status().streams_refused_total).sum::<u64>()
    }

    /// Stop accepting connections.
    pub fn end(&self) {
        self.replace(Vec::new()).iter().for_each(|listener| listener.end());
    }

    /// Accept connections on the calling data core, for as long as the future is polled.
    pub async fn run(&self, core: usize) {
        rustbalance_runtime::spawn(Arc::clone(&self.handoff).run(core));
        let mut listeners = self.current.subscribe();
        let mut started: Vec<Weak<ClientListener>> = Vec::new();
        loop {
            started.retain(|listener| listener.strong_count() > 0);
            for listener in listeners.borrow_and_update().iter() {
                if !started.iter().any(|known| known.as_ptr() == Arc::as_ptr(listener)) {
                    started.push(Arc::downgrade(listener));
                    let run = Arc::clone(listener).run(Arc::clone(&self.handoff), core);
                    rustbalance_runtime::spawn(run);
                }
            }
            // Cannot fail: `self` holds the sender.
            let _ = listeners.changed().await;
        }
    }

    /// Bind the listeners of `configs`, and those of the C tor daemons. The current listeners
    /// stay as they are until [`Listeners::apply`].
    ///
    /// # Errors
    /// When a listener cannot be opened.
    pub fn plan(&self, configs: &[ListenConfig]) -> Result<Planned, ListenerError> {
        let planned = self.plan_each(configs, Occupied::Refuse);
        planned.into_iter().collect::<Result<_, _>>().map(Planned)
    }

    /// As [`Listeners::plan`], but returns one result for each listener. `occupied` says what to do
    /// if another process listens at an address: fail (`Refuse`), or take the address (`Replace`).
    fn plan_each(
        &self,
        configs: &[ListenConfig],
        occupied: Occupied,
    ) -> Vec<Result<PlannedListener, ListenerError>> {
        let existing = self.all();
        let registry = Arc::clone(&self.registry);
        // Finds the proxy of the named service, for a new connection.
        let find_proxy: Arc<FindProxy> = Arc::new(move |service: &str| {
            // Memory is short: new connections are refused, as at introduction points. The
            // listener counts them.
            if registry.common().overload.is_refusing() {
                return None;
            }
            // `served` lacks a service that drains, and a C tor daemon may still use the name
            // that a service had before a reload.
            let served = registry.configured();
            let generations = registry.all_configured();
            let mut candidates = served.iter().chain(generations.iter().rev());
            candidates
                .find(|shared| shared.name() == service)
                .or_else(|| generations.iter().rfind(|shared| shared.first_name() == service))
                .map(|shared| Arc::clone(&shared.proxy))
        });
        let mut configs = configs.to_vec();
        for daemon_config in self.daemons.listener_configs() {
            // A caller that passes the current listeners back has already included the daemons'
            // listeners.
            if !configs.iter().any(|config| config.address == daemon_config.address) {
                configs.push(daemon_config);
            }
        }
        // Listeners that exist at the same time never share a number.
        let mut next_number =
            existing.iter().map(|listener| listener.number() + 1).max().unwrap_or(0);
        let plan_one = |config: &ListenConfig| -> Result<PlannedListener, ListenerError> {
            let earlier = existing.iter().find(|old| old.config().address == config.address);
            // A listener whose socket file is gone, or was replaced by another process, has to be
            // bound again.
            let mut existing = existing.iter().filter(|listener| listener.is_in_place());
            let kept = existing.clone().find(|listener| listener.config() == config);
            // With `Occupied::Replace`, even an unchanged listener is bound again.
            if let Some(listener) = kept.filter(|_| occupied == Occupied::Refuse) {
                return Ok(PlannedListener::Kept(Arc::clone(listener)));
            }
            // If this process already listens at this address, or on the same TCP port, the new
            // listener replaces the old one.
            let port = |address: &BackendAddress| match address {
                BackendAddress::Tcp(address) => Some(address.port()),
                _ => None,
            };
            let is_own_address = existing.any(|listener| {
                let bound = &listener.config().address;
                *bound == config.address
                    || port(bound).is_some() && port(bound) == port(&config.address)
            });
            let occupied = if is_own_address { Occupied::Replace } else { occupied };
            let number = next_number;
            next_number = next_number.wrapping_add(1);
            let bind_options = (occupied, &self.sockets);
            let prepared = ClientListener::prepare(
                config.clone(),
                number,
                bind_options,
                Arc::clone(&find_proxy),
            )?;
            let close_circuit = self.daemons.closer(&config.address);
            let prepared = prepared.closing_by(close_circuit).continuing(earlier.map(Arc::as_ref));
            Ok(PlannedListener::New(Box::new(prepared)))
        };
        configs.iter().map(plan_one).collect()
    }

    /// Switch to the planned listeners; returns whether anything has changed. Listeners that are no
    /// longer wanted stop accepting, and their open streams continue.
    ///
    /// # Errors
    /// When the file of a unix socket could not be moved to its path. All other listeners are
    /// applied as planned.
    pub fn apply(&self, planned: Planned) -> Result<bool, ListenerError> {
        let (changed, errors) = self.apply_each(planned);
        errors.into_iter().next().map_or(Ok(changed), Err)
    }

    /// As [`Listeners::apply`], but returns all errors.
    fn apply_each(&self, planned: Planned) -> (bool, Vec<ListenerError>) {
        let existing = self.all();
        let mut current = Vec::new();
        let mut errors = Vec::new();
        for entry in planned.0 {
            match entry {
                PlannedListener::Kept(listener) => current.push(listener),
                PlannedListener::New(prepared) => match prepared.take_place() {
                    Ok(listener) => current.push(listener),
                    Err(error) => errors.push(error),
                },
            }
        }
        let is_removed = |listener: &&Arc<ClientListener>| {
            !current.iter().any(|kept| Arc::ptr_eq(kept, listener))
        };
        let changed = existing.len() != current.len()
            || existing.iter().any(|listener| is_removed(&listener));
        existing.iter().filter(is_removed).for_each(|listener| listener.end());
        self.replace(current);
        (changed, errors)
    }

    /// Makes `listeners` the current ones, and returns those from before.
    fn replace(&self, listeners: Vec<Arc<ClientListener>>) -> Vec<Arc<ClientListener>> {
        let mut ended_refused_total = self.ended_refused_total.lock();
        let before = self.current.send_replace(listeners.clone());
        for old in &before {
            // A listener at the same address goes on with the counters.
            if listeners.iter().all(|new| new.config().address != old.config().address) {
                *ended_refused_total += old.status().streams_refused_total;
            }
        }
        before
    }

    /// Bind all listeners again, even at addresses where another process listens. If a listener
    /// cannot be opened, the current listener with the same configuration stays. The other
    /// listeners are not affected. Returns the errors.
    pub(crate) fn rebind(&self, configs: &[ListenConfig]) -> Vec<ListenerError> {
        let mut planned = Vec::new();
        let mut errors = Vec::new();
        let existing = self.all();
        for (index, entry) in self.plan_each(configs, Occupied::Replace).into_iter().enumerate() {
            match entry {
                Ok(entry) => planned.push(entry),
                Err(error) => {
                    let is_same = |listener: &&Arc<ClientListener>| {
                        configs.get(index) == Some(listener.config())
                    };
                    let kept = existing.iter().find(is_same).cloned();
                    planned.extend(kept.map(PlannedListener::Kept));
                    errors.push(error);
                }
            }
        }
        errors.extend(self.apply_each(Planned(planned)).1);
        errors
    }

    /// Open the C tor daemons' listeners for new services.
    ///
    /// # Errors
    /// As [`Listeners::set`].
    pub(crate) fn update_daemon_listeners(&self) -> Result<bool, ListenerError> {
        self.set(&self.configs())
    }

    /// Change the listeners in one call: [`Listeners::plan`], then [`Listeners::apply`].
    ///
    /// # Errors
    /// When a listener cannot be opened. Nothing has changed then, unless [`Listeners::apply`]
    /// failed.
    pub fn set(&self, configs: &[ListenConfig]) -> Result<bool, ListenerError> {
        self.plan(configs).and_then(|planned| self.apply(planned))
    }
}
