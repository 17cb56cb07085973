//! The services that run, as all threads see them, and how one comes, changes and goes while the
//! others are served.
//!
//! Each service gets an [`Order`], as the whole process does: it serves; once a form that takes its
//! place has published, it serves clients that still come; it drains; it stops, and leaves the
//! roster. A service that changes is two forms of one address for a while.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, PoisonError};

use tokio::sync::watch;

use super::each::for_each;
use super::elsewhere::Elsewhere;
use super::order::Order;
use super::visits::Visits;
use crate::base::overload::Overload;
use crate::base::stream::OpenOnion;
use crate::onion::config::RemoteConfig;
pub(super) use crate::onion::revision::revisions_file;
use crate::onion::revision::{RevisionError, Revisions};
use crate::onion::right::Reason;
use crate::onion::status::{Engine, PublisherStatus};
use crate::onion::{Guest, GuestConfig, Instances, Service, ServiceSettings};
use crate::plane::Plane;
use crate::plane::config::{CircuitLimits, PortConfig};
use crate::plane::handler::Handlers;
use crate::plane::reach::Reach;
use crate::vault::ServiceKeys;

/// One service, as a start or a change asks for it.
pub struct ServiceOptions {
    /// Introduction points and limits.
    pub settings: ServiceSettings,
    /// Virtual ports and what is behind them.
    pub ports: Vec<PortConfig>,
    /// What a client's circuit may do.
    pub circuit_limits: CircuitLimits,
    /// The service's identity: its master key, or credentials for a window of time periods.
    pub keys: Arc<ServiceKeys>,
}

/// What every service is made with.
#[derive(Clone, Default)]
pub(super) struct Common {
    /// Where state lies.
    pub(super) state_dir: PathBuf,
    /// The numbers, from 1, of the C tor daemons that this process runs.
    pub(super) daemons: Arc<watch::Sender<BTreeSet<u16>>>,
    /// The in-process instances.
    pub(super) instances: Arc<Instances>,
    /// Whether memory is short.
    pub(super) overload: Arc<Overload>,
    /// Whether the process has started in single onion mode.
    pub(super) is_single_onion: bool,
    /// Backends inside this process.
    pub(super) handlers: Handlers,
    /// Backends that are onion services.
    pub(super) visits: Arc<Visits>,
}

impl Common {
    /// What backends may be that are no sockets.
    fn reach(&self) -> Reach {
        let onions: Arc<dyn OpenOnion> = Arc::clone(&self.visits) as _;
        Reach { handlers: self.handlers.clone(), onions: Some(onions) }
    }
}

/// What the control core alone uses of a service.
pub(super) struct Own {
    /// Its revision counters.
    pub(super) revisions: Revisions,
    /// Earlier forms of it, in whose place it comes.
    pub(super) replaces: Vec<Arc<ServiceShared>>,
}

/// One service, as all threads see it.
pub(super) struct ServiceShared {
    /// Points, queues, counters.
    pub(super) service: Arc<Service>,
    /// Ports and backends, the same for all forms of one address.
    pub(super) plane: Arc<Plane>,
    /// The address, `<56 characters>.onion`.
    pub(super) onion: String,
    /// What there is of its keys. Written when others are configured, read by the publisher.
    pub(super) keys: watch::Sender<Arc<ServiceKeys>>,
    /// What the publisher says.
    pub(super) publisher: watch::Sender<PublisherStatus>,
    /// What other nodes of the cluster say.
    pub(super) elsewhere: Elsewhere,
    /// What the service is told.
    order: watch::Sender<Order>,
    /// Until the control core takes it.
    own: Mutex<Option<Own>>,
}

impl ServiceShared {
    /// See [`Roster::make`].
    fn new(
        options: ServiceOptions,
        common: &Common,
        replaces: Vec<Arc<ServiceShared>>,
    ) -> Result<Arc<ServiceShared>, RevisionError> {
        let ServiceOptions { mut settings, ports, circuit_limits, keys } = options;
        let revisions = Revisions::load(&revisions_file(&common.state_dir, &settings.name))?;
        let onion = keys.onion_address().to_string();
        // The mode is that of the process, which has no vanguards in single onion mode.
        let own = settings.single_onion.take();
        settings.single_onion = common.is_single_onion.then(|| own.unwrap_or_default());
        super::single_onion::begin(&common.state_dir, &settings, &onion).map_err(|source| {
            RevisionError::Write { path: revisions_file(&common.state_dir, &settings.name), source }
        })?;
        let plane = match replaces.last() {
            // What is known of backends and circuits, and what they hold, goes on. The caller gives
            // the plane the ports of this form, once nothing can fail any more.
            Some(older) => Arc::clone(&older.plane),
            None => {
                let plane = Plane::with_reach(ports, common.reach());
                plane.set_circuit_limits(circuit_limits);
                plane
            }
        };
        let guests = guests(&settings, &common.daemons.borrow());
        let overload = Arc::clone(&common.overload);
        let service = common.instances.seat(settings, guests, overload);
        if let Err(error) = service.read_clients(&common.state_dir) {
            tracing::error!(service = service.settings.name, "{error}");
        }
        Ok(Arc::new(ServiceShared {
            service,
            plane,
            onion,
            keys: watch::channel(keys).0,
            publisher: watch::channel(PublisherStatus::default()).0,
            elsewhere: Elsewhere::default(),
            order: watch::channel(Order::Serve).0,
            own: Mutex::new(Some(Own { revisions, replaces })),
        }))
    }

    /// Publish with these keys from now on; they are of the same address.
    pub(super) fn set_keys(&self, keys: Arc<ServiceKeys>) {
        self.keys.send_if_modified(|now| {
            let others = !now.is_same(&keys);
            // Also where the publisher gets nothing new: these may be from a file that is sealed.
            *now = keys;
            others
        });
    }

    /// What the control core alone uses; `None` from the second time on.
    pub(super) fn take_own(&self) -> Option<Own> {
        self.own.lock().unwrap_or_else(PoisonError::into_inner).take()
    }

    /// Its name in configuration, log and status.
    pub(super) fn name(&self) -> &str {
        &self.service.settings.name
    }

    /// The guest that C tor daemon `number` is to it.
    pub(super) fn daemon_guest(&self, number: u16) -> Option<Arc<Guest>> {
        let config = daemon_config(number);
        self.service.guests().iter().find(|one| one.config == config).cloned()
    }

    /// Tell it what to do: what it was told before holds if that goes further.
    pub(super) fn tell(&self, order: Order) {
        self.order.send_if_modified(|now| {
            let before = *now;
            *now = before.max(order);
            *now != before
        });
    }

    /// What it was told last.
    pub(super) fn order(&self) -> Order {
        *self.order.borrow()
    }

    /// Whether another form of it publishes in its place.
    fn is_replaced(&self) -> bool {
        self.service.publish_right.is_withheld(Reason::Replaced)
    }

    /// Wait until it is told this or more.
    pub(super) async fn told(&self, at_least: Order) {
        // The sender is ours, so this ends for no other reason.
        let _ = self.order.subscribe().wait_for(|order| *order >= at_least).await;
    }
}

/// The instances of a service that are not in this process.
fn guests(settings: &ServiceSettings, daemons: &BTreeSet<u16>) -> Vec<GuestConfig> {
    let remote = |remote: &RemoteConfig| GuestConfig {
        engine: Engine::Remote,
        label: remote.name.clone(),
        address: Some(remote.address.to_string()),
        weight: remote.weight,
    };
    let daemons = daemons.iter().copied().map(daemon_config);
    daemons.chain(settings.remotes.iter().map(remote)).collect()
}

/// C tor daemon `number`, as an instance of a service.
pub(super) fn daemon_config(number: u16) -> GuestConfig {
    let label = format!("ctor-{number}");
    GuestConfig { engine: Engine::Ctor, label, address: None, weight: 1 }
}

/// The services that run, in the order in which they came.
pub(super) struct Roster {
    /// All of them.
    now: watch::Sender<Vec<Arc<ServiceShared>>>,
    /// What each is made with.
    common: Common,
}

impl Roster {
    /// No service yet; each that comes is made with this.
    pub(super) fn new(common: Common) -> Roster {
        Roster { now: watch::channel(Vec::new()).0, common }
    }

    /// What services are made with.
    pub(super) fn common(&self) -> &Common {
        &self.common
    }

    /// Make a service that takes the place of `replaces`. It is not served until it is
    /// [added](Self::add).
    ///
    /// # Errors
    /// When its revision counters cannot be read.
    pub(super) fn make(
        &self,
        options: ServiceOptions,
        replaces: Vec<Arc<ServiceShared>>,
    ) -> Result<Arc<ServiceShared>, RevisionError> {
        ServiceShared::new(options, &self.common, replaces)
    }

    /// All of them: also those that go.
    pub(super) fn all(&self) -> Vec<Arc<ServiceShared>> {
        self.now.borrow().clone()
    }

    /// One form of each address that is served: the one that publishes.
    pub(super) fn served(&self) -> Vec<Arc<ServiceShared>> {
        let mut served: Vec<Arc<ServiceShared>> = Vec::new();
        for one in self.all().into_iter().filter(|one| one.order() == Order::Serve) {
            match served.iter_mut().find(|other| other.onion == one.onion) {
                Some(older) if older.is_replaced() => *older = one,
                Some(_) => {}
                None => served.push(one),
            }
        }
        served
    }

    /// The services for which `meant` holds; of those with the same plane, one alone.
    pub(super) fn with_planes(
        &self,
        meant: impl Fn(&ServiceShared) -> bool,
    ) -> Vec<Arc<ServiceShared>> {
        let mut found: Vec<Arc<ServiceShared>> = Vec::new();
        for one in self.all().into_iter().filter(|one| meant(one)) {
            if !found.iter().any(|other| Arc::ptr_eq(&other.plane, &one.plane)) {
                found.push(one);
            }
        }
        found
    }

    /// To see when services come and go.
    pub(super) fn subscribe(&self) -> watch::Receiver<Vec<Arc<ServiceShared>>> {
        self.now.subscribe()
    }

    /// These services come.
    pub(super) fn add(&self, services: Vec<Arc<ServiceShared>>) {
        if !services.is_empty() {
            self.now.send_modify(|now| now.extend(services));
        }
    }

    /// This one is gone.
    pub(super) fn remove(&self, gone: &Arc<ServiceShared>) {
        self.now.send_modify(|now| now.retain(|one| !Arc::ptr_eq(one, gone)));
    }

    /// Run the future that `make` makes of each service, from its arrival on. Does not end.
    pub(super) async fn for_each<F: Future<Output = ()>>(
        &self,
        make: impl FnMut(Arc<ServiceShared>) -> F,
    ) {
        for_each(self.subscribe(), make).await;
    }
}

#[cfg(test)]
pub(super) mod tests {
    use std::sync::atomic::{AtomicUsize, Ordering as Atomic};
    use std::sync::{Arc, Mutex};

    use futures::FutureExt as _;

    use super::{CircuitLimits, Common, Order, Roster, ServiceOptions, ServiceShared};
    use crate::onion::ServiceSettings;
    use crate::onion::right::Reason;
    use crate::vault::MasterKey;

    /// A service with the key in this directory, of this name, and so many points.
    pub(in crate::app) fn options(
        directory: &std::path::Path,
        key: &str,
        name: &str,
        points: u8,
    ) -> ServiceOptions {
        let (master, _) =
            MasterKey::load_or_create(&directory.join(key)).expect("the directory is private");
        let keys = Arc::new(master.into());
        let settings = ServiceSettings {
            intro_points_per_instance: points,
            ..ServiceSettings::for_tests(name)
        };
        let circuit_limits = CircuitLimits::default();
        ServiceOptions { settings, ports: Vec::new(), circuit_limits, keys }
    }

    /// No service yet, of a process with one core and its state in this directory.
    pub(in crate::app) fn roster(directory: &std::path::Path) -> Roster {
        let state_dir = directory.to_owned();
        let instances = std::sync::Arc::new(crate::onion::Instances::new(1, 1));
        Roster::new(Common { state_dir, instances, ..Common::default() })
    }

    /// A service that may come, with the key in this file, of this name.
    pub(in crate::app) fn service(roster: &Roster, key: &str, name: &str) -> Arc<ServiceShared> {
        let options = options(&roster.common.state_dir, key, name, 3);
        roster.make(options, Vec::new()).expect("no counters yet")
    }

    /// Names of those that are served.
    fn served(roster: &Roster) -> Vec<String> {
        roster.served().iter().map(|one| one.name().to_owned()).collect()
    }

    #[test]
    fn of_an_address_the_form_that_publishes_is_served() {
        let directory = tempfile::tempdir().expect("a temporary directory");
        let roster = roster(directory.path());
        let [old, other, new] = [("a", "old"), ("b", "other"), ("a", "new")]
            .map(|(key, name)| service(&roster, key, name));
        roster.add(vec![Arc::clone(&old), other]);
        roster.add(vec![new]);
        assert_eq!(served(&roster), ["old", "other"]);
        old.service.publish_right.withhold(Reason::Replaced);
        assert_eq!(served(&roster), ["new", "other"]);
        old.tell(Order::HandedOver);
        assert_eq!((served(&roster).len(), roster.all().len()), (2, 3));
        roster.remove(&old);
        assert_eq!(roster.all().len(), 2);
    }

    #[test]
    fn what_a_service_was_told_is_not_taken_back() {
        let directory = tempfile::tempdir().expect("a temporary directory");
        let one = service(&roster(directory.path()), "a", "one");
        assert!(one.told(Order::Drain).now_or_never().is_none());
        one.tell(Order::Drain);
        one.tell(Order::HandedOver);
        assert_eq!(one.order(), Order::Drain);
        assert!(one.told(Order::HandedOver).now_or_never().is_some());
        assert!(one.take_own().is_some() && one.take_own().is_none());
    }

    #[test]
    fn each_service_is_begun_once_and_one_that_has_ended_is_not_begun_again() {
        let directory = tempfile::tempdir().expect("a temporary directory");
        let roster = roster(directory.path());
        let [first, second] = ["a", "b"].map(|key| service(&roster, key, key));
        roster.add(vec![Arc::clone(&first)]);
        let (begun, ended) = (Mutex::new(Vec::new()), AtomicUsize::new(0));
        let mut all = Box::pin(roster.for_each(|one| {
            begun.lock().expect("no panic").push(one.name().to_owned());
            async {
                let one = one;
                one.told(Order::Stop).await;
                ended.fetch_add(1, Atomic::Relaxed);
            }
        }));
        let mut turn = |expected: &[&str], done: usize| {
            assert!((&mut all).now_or_never().is_none(), "it does not end");
            assert_eq!(*begun.lock().expect("no panic"), expected);
            assert_eq!(ended.load(Atomic::Relaxed), done);
        };
        turn(&["a"], 0);
        roster.add(vec![second]);
        turn(&["a", "b"], 0);
        first.tell(Order::Stop);
        turn(&["a", "b"], 1);
        roster.remove(&first);
        turn(&["a", "b"], 1);
    }
}
