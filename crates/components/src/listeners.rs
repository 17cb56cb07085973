//! The listeners of the process. Opens and closes some while the others keep serving.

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
    now: watch::Sender<Vec<Arc<ClientListener>>>,
    /// Which core serves a connection.
    pub handoff: Arc<Handoff>,
    /// Bound sockets that the caller has passed.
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
    /// None yet, for so many data cores.
    pub fn new(
        cores: usize,
        sockets: PassedSockets,
        registry: &Arc<ServiceRegistry>,
        daemons: &Arc<Daemons>,
        overload: &Arc<Overload>,
    ) -> Listeners {
        Listeners {
            now: watch::channel(Vec::new()).0,
            handoff: Handoff::new(cores),
            sockets,
            registry: Arc::clone(registry),
            daemons: Arc::clone(daemons),
            overload: Arc::clone(overload),
        }
    }

    /// The bound sockets that the caller has passed.
    pub fn sockets(&self) -> &PassedSockets {
        &self.sockets
    }

    /// The listeners that accept connections.
    pub fn all(&self) -> Vec<Arc<ClientListener>> {
        self.now.borrow().clone()
    }

    /// Their configurations.
    pub fn configs(&self) -> Vec<ListenConfig> {
        self.now.borrow().iter().map(|listener| listener.config().clone()).collect()
    }

    /// Take no more connections.
    pub fn end(&self) {
        self.now.send_replace(Vec::new()).iter().for_each(|listener| listener.end());
    }

    /// Take connections on the calling data core, for as long as the future is polled.
    pub async fn run(&self, core: usize) {
        rustbalance_runtime::spawn(Arc::clone(&self.handoff).run(core));
        let mut listeners = self.now.subscribe();
        let mut begun: Vec<Weak<ClientListener>> = Vec::new();
        loop {
            begun.retain(|listener| listener.strong_count() > 0);
            for listener in listeners.borrow_and_update().iter() {
                if !begun.iter().any(|known| known.as_ptr() == Arc::as_ptr(listener)) {
                    begun.push(Arc::downgrade(listener));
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
    /// When one cannot be opened.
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
        let (registry, overload) = (Arc::clone(&self.registry), Arc::clone(&self.overload));
        let find: Arc<FindPlane> = Arc::new(move |service: &str| {
            // Memory is short: new connections are refused, as at introduction points.
            if overload.refuses() {
                return None;
            }
            // A renamed or draining service is not in `served`.
            let (served, all) = (registry.configured(), registry.all_configured());
            let mut named = served.iter().chain(all.iter().rev());
            named.find(|one| one.name() == service).map(|one| Arc::clone(&one.plane))
        });
        let mut wanted = wanted.to_vec();
        for own in self.daemons.listens() {
            // The daemons' listeners are in `wanted` after a hand-over that failed.
            if !wanted.iter().any(|one| one.address == own.address) {
                wanted.push(own);
            }
        }
        // Listeners that exist at the same time never share a number.
        let mut next = before.iter().map(|listener| listener.number() + 1).max().unwrap_or(0);
        let one = |config: &ListenConfig| -> Result<PlannedListener, ListenerError> {
            // A listener whose socket file is gone, or replaced by another process, has to be made
            // again.
            let mut before = before.iter().filter(|listener| listener.is_in_place());
            let kept = before.clone().find(|listener| listener.config() == config);
            if let Some(listener) = kept.filter(|_| occupied == Occupied::Refuse) {
                return Ok(PlannedListener::Kept(Arc::clone(listener)));
            }
            // Replace this process's own listener at that address, or at any address with that
            // port.
            let port = |address: &BackendAddress| match address {
                BackendAddress::Tcp(address) => Some(address.port()),
                _ => None,
            };
            let ours = before.any(|listener| {
                let own = &listener.config().address;
                *own == config.address || port(own).is_some() && port(own) == port(&config.address)
            });
            let occupied = if ours { Occupied::Replace } else { occupied };
            let number = next;
            next = next.wrapping_add(1);
            let place = (occupied, &self.sockets);
            let prepared =
                ClientListener::prepare(config.clone(), number, place, Arc::clone(&find))?;
            let closer = self.daemons.closer(&config.address);
            Ok(PlannedListener::New(Box::new(prepared.closing_by(closer))))
        };
        wanted.iter().map(one).collect()
    }

    /// Switch to the planned listeners; returns whether anything has changed. Listeners that are no
    /// longer wanted stop accepting, and their open streams continue.
    ///
    /// # Errors
    /// When the file of a unix socket could not be put in its place; all others are as planned.
    pub fn apply(&self, planned: Planned) -> Result<bool, ListenerError> {
        let (changed, failed) = self.apply_each(planned);
        failed.into_iter().next().map_or(Ok(changed), Err)
    }

    /// As [`Listeners::apply`], with every error.
    fn apply_each(&self, planned: Planned) -> (bool, Vec<ListenerError>) {
        let before = self.all();
        let (mut now, mut failed) = (Vec::new(), Vec::new());
        for place in planned.0 {
            match place {
                PlannedListener::Kept(listener) => now.push(listener),
                PlannedListener::New(prepared) => match prepared.take_place() {
                    Ok(listener) => now.push(listener),
                    Err(error) => failed.push(error),
                },
            }
        }
        let gone =
            |listener: &&Arc<ClientListener>| !now.iter().any(|other| Arc::ptr_eq(other, listener));
        let changed = before.len() != now.len() || before.iter().any(|listener| gone(&listener));
        before.iter().filter(gone).for_each(|listener| listener.end());
        self.now.send_replace(now);
        (changed, failed)
    }

    /// Take the addresses from another process: the old one of an upgrade, or a new one that has
    /// failed. A listener that fails leaves its predecessor in place, and does not affect the
    /// others. Returns the errors.
    pub fn take_over(&self, wanted: &[ListenConfig]) -> Vec<ListenerError> {
        let (mut planned, mut failed) = (Vec::new(), Vec::new());
        let before = self.all();
        for (index, place) in self.plan_each(wanted, Occupied::Replace).into_iter().enumerate() {
            match place {
                Ok(place) => planned.push(place),
                Err(error) => {
                    let is_it = |listener: &&Arc<ClientListener>| {
                        wanted.get(index) == Some(listener.config())
                    };
                    planned.extend(before.iter().find(is_it).cloned().map(PlannedListener::Kept));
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
    /// When one cannot be opened; nothing has changed then, unless it is the last step that failed.
    pub fn set(&self, wanted: &[ListenConfig], occupied: Occupied) -> Result<bool, ListenerError> {
        self.plan(wanted, occupied).and_then(|planned| self.apply(planned))
    }
}
