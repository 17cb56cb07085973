//! The listeners of the process. Single listeners can be opened and closed while the rest keep
//! serving.

use std::sync::{Arc, Weak};

use rustbalance_proxy::config::{BackendAddress, ListenConfig};
use rustbalance_proxy::handoff::Handoff;
use rustbalance_proxy::listener::{ClientListener, FindPlane, ListenerError, Occupied, Prepared};
use rustbalance_proxy::passed::PassedSockets;
use rustbalance_types::overload::Overload;
use tokio::sync::watch;

use crate::daemons::Daemons;
use crate::registry::ServiceRegistry;

/// All listeners, as all threads see them.
pub struct Listeners {
    /// The listeners that accept connections.
    current: watch::Sender<Vec<Arc<ClientListener>>>,
    /// Decides which core serves a connection.
    pub handoff: Arc<Handoff>,
    /// Already bound sockets that were passed in at the start.
    sockets: PassedSockets,
    registry: Arc<ServiceRegistry>,
    /// Each daemon has listeners of its own.
    daemons: Arc<Daemons>,
    overload: Arc<Overload>,
}

/// The next set of listeners, already bound while the current set still serves. Dropping it changes
/// nothing.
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
        overload: &Arc<Overload>,
    ) -> Listeners {
        Listeners {
            current: watch::channel(Vec::new()).0,
            handoff: Handoff::new(cores),
            sockets,
            registry: Arc::clone(registry),
            daemons: Arc::clone(daemons),
            overload: Arc::clone(overload),
        }
    }

    /// The already bound sockets that were passed in at the start.
    pub fn sockets(&self) -> &PassedSockets {
        &self.sockets
    }

    /// The listeners that accept connections.
    pub fn all(&self) -> Vec<Arc<ClientListener>> {
        self.current.borrow().clone()
    }

    /// The configurations of the listeners that accept connections.
    pub fn configs(&self) -> Vec<ListenConfig> {
        self.current.borrow().iter().map(|listener| listener.config().clone()).collect()
    }

    /// Stop accepting connections.
    pub fn end(&self) {
        self.current.send_replace(Vec::new()).iter().for_each(|listener| listener.end());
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

    /// Bind the `wanted` listeners. Nothing changes before [`Listeners::apply`].
    ///
    /// # Errors
    /// When a listener cannot be opened.
    pub fn plan(
        &self,
        wanted: &[ListenConfig],
        occupied: Occupied,
    ) -> Result<Planned, ListenerError> {
        self.plan_each(wanted, occupied).into_iter().collect::<Result<_, _>>().map(Planned)
    }

    fn plan_each(
        &self,
        wanted: &[ListenConfig],
        occupied: Occupied,
    ) -> Vec<Result<PlannedListener, ListenerError>> {
        let before = self.all();
        let registry = Arc::clone(&self.registry);
        let overload = Arc::clone(&self.overload);
        let find: Arc<FindPlane> = Arc::new(move |service: &str| {
            // Memory is short: new connections are refused, as at introduction points.
            if overload.refuses() {
                return None;
            }
            // Fall back to all forms, because a renamed or draining service is not in `served`.
            let served = registry.configured();
            let forms = registry.all_configured();
            let mut candidates = served.iter().chain(forms.iter().rev());
            candidates.find(|form| form.name() == service).map(|form| Arc::clone(&form.plane))
        });
        let mut wanted = wanted.to_vec();
        for own in self.daemons.listens() {
            // After a failed hand-over, `wanted` already has the daemons' listeners.
            if !wanted.iter().any(|config| config.address == own.address) {
                wanted.push(own);
            }
        }
        // Listeners that exist at the same time never share a number.
        let mut next = before.iter().map(|listener| listener.number() + 1).max().unwrap_or(0);
        let plan_one = |config: &ListenConfig| -> Result<PlannedListener, ListenerError> {
            // A listener whose socket file is gone, or replaced by another process, has to be made
            // again.
            let mut before = before.iter().filter(|listener| listener.is_in_place());
            let kept = before.clone().find(|listener| listener.config() == config);
            if let Some(listener) = kept.filter(|_| occupied == Occupied::Refuse) {
                return Ok(PlannedListener::Kept(Arc::clone(listener)));
            }
            // If this process already listens at this address, or on the same TCP port, the new
            // listener replaces the old one.
            let port = |address: &BackendAddress| match address {
                BackendAddress::Tcp(address) => Some(address.port()),
                _ => None,
            };
            let is_own_address = before.any(|listener| {
                let own = &listener.config().address;
                *own == config.address || port(own).is_some() && port(own) == port(&config.address)
            });
            let occupied = if is_own_address { Occupied::Replace } else { occupied };
            let number = next;
            next = next.wrapping_add(1);
            let place = (occupied, &self.sockets);
            let prepared =
                ClientListener::prepare(config.clone(), number, place, Arc::clone(&find))?;
            let closer = self.daemons.closer(&config.address);
            Ok(PlannedListener::New(Box::new(prepared.closing_by(closer))))
        };
        wanted.iter().map(plan_one).collect()
    }

    /// Switch to the planned listeners; returns whether anything has changed. Listeners that are no
    /// longer wanted stop accepting, and their open streams continue.
    ///
    /// # Errors
    /// When the file of a unix socket could not be moved to its path. All other listeners are
    /// applied as planned.
    pub fn apply(&self, planned: Planned) -> Result<bool, ListenerError> {
        let (changed, failed) = self.apply_each(planned);
        failed.into_iter().next().map_or(Ok(changed), Err)
    }

    /// As [`Listeners::apply`], but returns all errors.
    fn apply_each(&self, planned: Planned) -> (bool, Vec<ListenerError>) {
        let before = self.all();
        let mut current = Vec::new();
        let mut failed = Vec::new();
        for entry in planned.0 {
            match entry {
                PlannedListener::Kept(listener) => current.push(listener),
                PlannedListener::New(prepared) => match prepared.take_place() {
                    Ok(listener) => current.push(listener),
                    Err(error) => failed.push(error),
                },
            }
        }
        let is_removed = |listener: &&Arc<ClientListener>| {
            !current.iter().any(|kept| Arc::ptr_eq(kept, listener))
        };
        let changed =
            before.len() != current.len() || before.iter().any(|listener| is_removed(&listener));
        before.iter().filter(is_removed).for_each(|listener| listener.end());
        self.current.send_replace(current);
        (changed, failed)
    }

    /// Take over the addresses from another process: the old process of an upgrade, or a new
    /// process that has failed. If a listener cannot be opened, the current listener with that
    /// configuration stays, and the other listeners are not affected. Returns the errors.
    pub fn take_over(&self, wanted: &[ListenConfig]) -> Vec<ListenerError> {
        let mut planned = Vec::new();
        let mut failed = Vec::new();
        let before = self.all();
        for (index, entry) in self.plan_each(wanted, Occupied::Replace).into_iter().enumerate() {
            match entry {
                Ok(entry) => planned.push(entry),
                Err(error) => {
                    let is_same = |listener: &&Arc<ClientListener>| {
                        wanted.get(index) == Some(listener.config())
                    };
                    planned.extend(before.iter().find(is_same).cloned().map(PlannedListener::Kept));
                    failed.push(error);
                }
            }
        }
        failed.extend(self.apply_each(Planned(planned)).1);
        failed
    }

    /// Open the C tor daemons' listeners for new services.
    ///
    /// # Errors
    /// As [`Listeners::set`].
    pub fn follow_services(&self) -> Result<bool, ListenerError> {
        self.set(&self.configs(), Occupied::Refuse)
    }

    /// [`Listeners::plan`], then [`Listeners::apply`].
    ///
    /// # Errors
    /// When a listener cannot be opened. Nothing has changed then, unless [`Listeners::apply`]
    /// failed.
    pub fn set(&self, wanted: &[ListenConfig], occupied: Occupied) -> Result<bool, ListenerError> {
        self.plan(wanted, occupied).and_then(|planned| self.apply(planned))
    }
}
