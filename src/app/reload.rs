//! Services that come, change and go while the others are served: what SIGHUP does, and what an
//! embedding program can do.
//!
//! A service is known by its address. A new one comes. One that is no longer wanted closes its
//! introduction points and serves its clients on for as long as a drain may take. One whose ports
//! have changed serves the new ones from the next stream on. One whose name or other settings have
//! changed comes as a second form beside the old one: the new form gets points and publishes, and
//! only then the old one closes its own. The old form's open streams go on until they end.

use std::sync::Arc;

use super::changing::{ChangeError, Changing};
use super::launch::{LaunchError, Notice, from_cluster, services, unused_sockets};
use super::order::Order;
use super::preflight::{check_handlers, check_standby, existing_keys};
use super::roster::{Roster, ServiceOptions, ServiceShared};
use super::running::Running;
use super::sizing::turbo_options;
use super::vault::{ClosedKeys, VaultError};
use crate::config::{Config, Service, restart};
use crate::onion::status::Engine;
use crate::plane::front::Occupied;
use crate::vault::ServiceKeys;
use crate::vault::unlock::Found;

/// What a change of services has begun, by their names.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Changes {
    /// These come.
    pub added: Vec<String>,
    /// These go on with other settings.
    pub changed: Vec<String>,
    /// These go.
    pub removed: Vec<String>,
    /// Whether listeners come or go.
    pub listeners: bool,
}

impl Running {
    /// Serve these services from now on, see [the module](crate::app). Returns at once: clients see
    /// a change when its descriptors are published.
    ///
    /// # Errors
    /// [`ChangeError`]; nothing has changed then.
    pub fn set_services(&self, wanted: Vec<ServiceOptions>) -> Result<Changes, ChangeError> {
        set_services(&self.parts.roster, &self.parts.changing, wanted)
    }

    /// Serve what a configuration says from now on. `tell` gets the keys that were made, and the
    /// changes that a running process cannot make: all but those of services and listeners.
    ///
    /// # Errors
    /// [`LaunchError`]; nothing has changed then.
    pub fn apply(
        &self,
        config: &Config,
        mut tell: impl FnMut(Notice),
    ) -> Result<Changes, LaunchError> {
        if std::path::absolute(&config.state_dir).ok() != std::path::absolute(&self.state_path).ok()
        {
            let error = "state_dir cannot change while the service runs: start anew for that";
            return Err(LaunchError::Config(vec![error.to_owned()]));
        }
        if config.single_onion().is_some() != self.parts.roster.common().is_single_onion {
            let error = "[single_onion] cannot change while the service runs: start anew for that";
            return Err(LaunchError::Config(vec![error.to_owned()]));
        }
        check_handlers(config, &self.parts.roster.common().handlers)
            .map_err(LaunchError::Config)?;
        check_standby(config).map_err(LaunchError::Config)?;
        let has_pow = config.services.iter().any(|service| service.settings.pow.enabled);
        if has_pow && !self.parts.roster.common().daemons.borrow().is_empty() {
            let error = "[service.pow]: C tor daemons still run, and would refuse the clients that \
                         solve a puzzle; start anew for that";
            return Err(LaunchError::Config(vec![error.to_owned()]));
        }
        let locks = *self.parts.vault.locks();
        let unlocker = self.parts.vault.unlocker();
        unlocker.follow(&config.vault.unlock);
        let keys = existing_keys(config, unlocker).map_err(|problems| {
            LaunchError::Config(problems.into_iter().map(|one| one.text).collect())
        })?;
        // Its key file was removed: a new key would be another address.
        let served = self.services();
        let lost = config.services.iter().zip(&keys);
        let lost: Vec<String> = lost
            .filter(|(service, key)| key.is_none() && served.contains(&service.settings.name))
            .map(|(service, _)| {
                let file = config.key_file(service);
                format!(
                    "service {:?}: its key file {} is gone; put it back, or take the service out",
                    service.settings.name,
                    file.display()
                )
            })
            .collect();
        let lost = [lost, self.moved(config, &keys)].concat();
        if !lost.is_empty() {
            return Err(LaunchError::Config(lost));
        }
        let mut notices = Vec::new();
        let changed = self.change(config, (keys, locks), |notice| notices.push(notice));
        // Without the lock: `tell` may ask for the next change.
        notices.into_iter().for_each(&mut tell);
        let changes = changed?;
        for warning in unused_sockets(self.parts.fronts.sockets(), config) {
            tell(Notice::Warning(warning));
        }
        if let Some(before) = &self.started_with {
            for key in restart::differences(before, config) {
                let text = format!("{key}: what has changed there holds from the next start on");
                tell(Notice::Warning(text));
            }
        }
        Ok(changes)
    }

    /// A sentence for each service whose new credentials are those of another address: most likely
    /// the wrong file was copied, and the clients of the old address would lose it.
    fn moved(&self, config: &Config, keys: &[Option<Found>]) -> Vec<String> {
        let served = self.parts.roster.served();
        let sentence = |(service, keys): (&Service, &Option<Found>)| {
            let Some(Found::Keys(keys)) = keys else { return None };
            if matches!(**keys, ServiceKeys::Master(_)) {
                return None;
            }
            let before = served.iter().find(|one| one.name() == service.settings.name)?;
            (before.onion != keys.onion_address().to_string()).then(|| {
                format!(
                    "service {:?}: its credentials are those of another onion address; give it the \
                     right file, or give the other address a service with another name",
                    service.settings.name
                )
            })
        };
        config.services.iter().zip(keys).filter_map(sentence).collect()
    }

    /// See [`Running::apply`]: what can be refused is refused before anything changes.
    fn change(
        &self,
        config: &Config,
        (keys, locks): (Vec<Option<Found>>, u64),
        mut tell: impl FnMut(Notice),
    ) -> Result<Changes, LaunchError> {
        let failed = |error: &dyn std::error::Error| LaunchError::Failed(error.to_string());
        let (roster, fronts) = (&self.parts.roster, &self.parts.fronts);
        let _one_at_a_time = self.parts.changing.begin().map_err(|error| failed(&error))?;
        let served = self.services();
        let mut without = config.services.iter().zip(&keys).filter(|(_, keys)| keys.is_none());
        if without.any(|(service, _)| served.contains(&service.settings.name)) {
            // They have come from another node since the files were read.
            return Err(LaunchError::Failed(
                "the keys of a service have just come: try again".into(),
            ));
        }
        let listens =
            fronts.plan(&config.listens, Occupied::Refuse).map_err(|error| failed(&error))?;
        let locks_now = self.parts.vault.locks();
        if *locks_now != locks {
            return Err(failed(&VaultError::LockedMeanwhile));
        }
        let unlocker = self.parts.vault.unlocker();
        let known = ClosedKeys { unlocker, served: roster.served(), predecessors: None };
        let wanted = services(config, keys, &known, &mut tell).map_err(LaunchError::Config)?;
        let from_cluster = from_cluster(config);
        if wanted.is_empty() && from_cluster.is_empty() {
            return Err(failed(&ChangeError::NoService));
        }
        let mut changes = change_services(roster, wanted).map_err(|error| failed(&error))?;
        self.parts.cluster.follow(from_cluster);
        self.parts.vault.follow(config);
        self.parts.hydra.configure(config.hydra);
        drop(locks_now);
        super::clients::read_all(roster);
        let turbo = &self.parts.turbo;
        let options = turbo_options(config);
        if turbo.engine() != options.map(|options| options.engine) {
            let text = "[turbo] instances: a change from or to 0 holds from the next start on";
            tell(Notice::Warning(text.to_owned()));
        } else if let Some(options) = options {
            turbo.configure(options);
        }
        let are_beside = turbo.engine() != Some(Engine::Ctor);
        if are_beside && !self.parts.daemons.want(config.ctor.instances) {
            let text = "[ctor] instances: a change from 0 holds from the next start on";
            tell(Notice::Warning(text.to_owned()));
        }
        // After the services, to which listeners lead.
        changes.listeners = fronts.apply(listens).map_err(|error| failed(&error))?;
        fronts.follow_services().map_err(|error| failed(&error))?;
        Ok(changes)
    }
}

/// See [`Running::set_services`].
fn set_services(
    roster: &Roster,
    changing: &Changing,
    wanted: Vec<ServiceOptions>,
) -> Result<Changes, ChangeError> {
    let _one_at_a_time = changing.begin()?;
    if wanted.is_empty() {
        return Err(ChangeError::NoService);
    }
    change_services(roster, wanted)
}

/// See [`Running::set_services`]; the caller has begun a change.
fn change_services(roster: &Roster, wanted: Vec<ServiceOptions>) -> Result<Changes, ChangeError> {
    let mut changes = Changes::default();
    let mut all = roster.all();
    all.retain(|one| one.order() < Order::Drain);
    let (mut come, mut ports, mut kept) = (Vec::new(), Vec::new(), Vec::new());
    let mut keys = Vec::new();
    for options in wanted {
        let name = options.settings.name.clone();
        let onion = options.keys.onion_address().to_string();
        let forms: Vec<Arc<ServiceShared>> =
            all.iter().filter(|one| one.onion == onion).cloned().collect();
        kept.push(onion);
        // All forms of an address have one plane: streams that circuits of an older one still
        // begin go where the new one's go.
        let served = (options.ports.clone(), options.circuit_limits.clone());
        ports.extend(forms.last().map(|form| (Arc::clone(&form.plane), served)));
        let same = |form: &&Arc<ServiceShared>| form.service.settings == options.settings;
        match forms.last() {
            Some(newest) if same(&newest) => keys.push((Arc::clone(newest), options.keys)),
            Some(_) => {
                changes.changed.push(name);
                come.push(roster.make(options, forms)?);
            }
            None => {
                changes.added.push(name);
                come.push(roster.make(options, forms)?);
            }
        }
    }
    // From here on nothing fails.
    keys.into_iter().for_each(|(service, keys)| service.set_keys(keys));
    for (plane, (ports, circuit_limits)) in ports {
        plane.set_ports(ports);
        plane.set_circuit_limits(circuit_limits);
    }
    for gone in all.iter().filter(|one| !kept.contains(&one.onion)) {
        if gone.order() == Order::Serve {
            changes.removed.push(gone.name().to_owned());
        }
        gone.tell(Order::Drain);
    }
    roster.add(come);
    changes.removed.dedup();
    Ok(changes)
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::MetadataExt as _;
    use std::path::Path;
    use std::sync::Arc;
    use std::sync::atomic::Ordering;

    use tokio::sync::watch;

    use super::{ChangeError, Changes, Changing, Order, Roster, ServiceOptions, set_services};
    use crate::app::daemons::{DaemonOptions, Daemons};
    use crate::app::fronts::Fronts;
    use crate::app::roster::tests::{options, roster, service};
    use crate::plane::config::{BackendAddress, ListenConfig, PortConfig, PortTarget};
    use crate::plane::front::Occupied;
    use crate::plane::passed::PassedSockets;
    use crate::plane::status::{BackendOrder, BackendState};

    /// A process that serves `a` and `b`.
    struct Process {
        /// Its services.
        roster: Arc<Roster>,
        /// Whether they may change.
        changing: Changing,
        /// What it is told.
        order: watch::Sender<Order>,
    }

    /// See [`Process`].
    fn process(directory: &Path) -> Process {
        let roster = Arc::new(roster(directory));
        roster.add(["a", "b"].map(|key| service(&roster, key, key)).to_vec());
        let (order, reader) = watch::channel(Order::Serve);
        Process { roster, changing: Changing::new(reader), order }
    }

    impl Process {
        /// Serve these from now on.
        fn set_services(&self, wanted: Vec<ServiceOptions>) -> Result<Changes, ChangeError> {
            set_services(&self.roster, &self.changing, wanted)
        }

        /// Its listeners: none yet.
        fn fronts(&self, directory: &Path) -> Fronts {
            let daemons = Daemons::new(DaemonOptions::default(), directory, &self.roster);
            let overload = &self.roster.common().overload;
            Fronts::new(1, PassedSockets::default(), &self.roster, &Arc::new(daemons), overload)
        }
    }

    /// The names of `services`.
    fn names(services: &[&str]) -> Vec<String> {
        services.iter().map(|&name| name.to_owned()).collect()
    }

    #[test]
    fn a_service_is_known_by_its_address() {
        let directory = tempfile::tempdir().expect("a temporary directory");
        let at = directory.path();
        let process = process(at);
        let change = |wanted: Vec<ServiceOptions>| process.set_services(wanted);
        let as_before = change(vec![options(at, "a", "a", 3), options(at, "b", "b", 3)]);
        assert_eq!(as_before.expect("it serves"), Changes::default());
        assert_eq!(process.roster.all().len(), 2);

        // Another key under an old name, and an old key under another name.
        let changes = change(vec![options(at, "c", "a", 3), options(at, "b", "new", 3)]);
        let expected = Changes {
            added: names(&["a"]),
            changed: names(&["new"]),
            removed: names(&["a"]),
            ..Changes::default()
        };
        assert_eq!(changes.expect("it serves"), expected);
        let all = process.roster.all();
        let told: Vec<_> = all.iter().map(|one| (one.name(), one.order())).collect();
        let serve = Order::Serve;
        let expected = [("a", Order::Drain), ("b", serve), ("a", serve), ("new", serve)];
        assert_eq!(told, expected);
        let replaced = all[3].take_own().expect("nobody took it").replaces;
        assert!(replaced.len() == 1 && Arc::ptr_eq(&replaced[0], &all[1]));
        // What is known of backends and circuits goes on, and is told once.
        assert!(Arc::ptr_eq(&all[3].plane, &all[1].plane));
        assert_eq!(process.roster.with_planes(|_| true).len(), 3);
        assert_eq!(process.roster.with_planes(|one| one.name() == "new").len(), 1);
        assert!(all[2].take_own().expect("nobody took it").replaces.is_empty());

        // Again before the first change has been published: both older forms are replaced.
        let changes = change(vec![options(at, "b", "new", 2)]);
        let expected =
            Changes { changed: names(&["new"]), removed: names(&["a"]), ..Changes::default() };
        assert_eq!(changes.expect("it serves"), expected);
        let newest = process.roster.all().last().cloned().expect("there is one");
        assert_eq!(newest.take_own().expect("nobody took it").replaces.len(), 2);
    }

    #[test]
    fn backends_keep_their_orders_when_a_service_gets_other_settings() {
        let directory = tempfile::tempdir().expect("a temporary directory");
        let at = directory.path();
        let process = process(at);
        let address = BackendAddress::Unix(at.join("app.sock"));
        let with = |points| {
            let target = PortTarget::backends([address.clone()]);
            let ports = vec![PortConfig::new(80, target)];
            let [a, b] = ["a", "b"].map(|key| options(at, key, key, points));
            vec![ServiceOptions { ports, ..a }, b]
        };
        process.set_services(with(3)).expect("it serves");
        let plane = Arc::clone(&process.roster.all()[0].plane);
        assert_eq!(plane.set_order(&address.to_string(), None, BackendOrder::Maintenance), 1);
        process.set_services(with(4)).expect("it serves");
        let forms = process.roster.all();
        let forms: Vec<_> = forms.iter().filter(|one| one.name() == "a").collect();
        assert_eq!(forms.len(), 2);
        assert_eq!(forms[1].plane.status()[0].state, BackendState::Maintenance);
    }

    /// A listener of the service `a`.
    fn listen(address: BackendAddress, backlog: u32) -> ListenConfig {
        ListenConfig {
            address,
            service: "a".to_owned(),
            virtual_port: Some(80),
            proxy_protocol: false,
            backlog,
        }
    }

    #[test]
    fn a_listener_that_cannot_be_opened_costs_no_other_at_a_take_over() {
        let directory = tempfile::tempdir().expect("a temporary directory");
        let fronts = process(directory.path()).fronts(directory.path());
        let taken = std::net::TcpListener::bind("127.0.0.1:0").expect("loopback is up");
        let address = taken.local_addr().expect("it is bound");
        let ours = listen(BackendAddress::Unix(directory.path().join("front.sock")), 10);
        let wanted = [listen(BackendAddress::Tcp(address), 10), ours.clone()];
        let failed = fronts.take_over(&wanted);
        assert_eq!(failed.len(), 1);
        assert!(failed[0].to_string().contains(&address.to_string()), "{}", failed[0]);
        let serving = fronts.all();
        assert_eq!(serving.iter().map(|front| front.config()).collect::<Vec<_>>(), [&ours]);
        fronts.end();
    }

    #[test]
    fn a_listener_that_cannot_be_opened_changes_no_other() {
        let directory = tempfile::tempdir().expect("a temporary directory");
        let fronts = process(directory.path()).fronts(directory.path());
        let path = directory.path().join("front.sock");
        let ours = |backlog| listen(BackendAddress::Unix(path.clone()), backlog);
        let inode = || std::fs::metadata(&path).map(|file| file.ino()).expect("it is there");
        assert!(fronts.set(&[ours(10)], Occupied::Refuse).expect("the path is free"));
        let before = inode();
        let taken = std::net::TcpListener::bind("127.0.0.1:0").expect("loopback is up");
        let taken = BackendAddress::Tcp(taken.local_addr().expect("it is bound"));
        // The first has other settings, and could come.
        let wanted = [ours(20), listen(taken, 10)];
        fronts.set(&wanted, Occupied::Refuse).expect_err("one is taken");
        assert_eq!(inode(), before);
        assert_eq!(fronts.all()[0].config(), &ours(10));
        assert!(fronts.set(&wanted[..1], Occupied::Refuse).expect("it can be ours again"));
        assert_ne!(inode(), before);
        assert!(!fronts.set(&wanted[..1], Occupied::Refuse).expect("nothing changes"));
        fronts.end();
        assert!(!path.exists());
    }

    #[test]
    fn a_process_that_ends_or_hands_over_changes_nothing() {
        let directory = tempfile::tempdir().expect("a temporary directory");
        let at = directory.path();
        let process = process(at);
        let refused = |wanted| process.set_services(wanted).expect_err("it is refused");
        assert!(matches!(refused(Vec::new()), ChangeError::NoService));
        process.changing.handing_over.store(true, Ordering::Relaxed);
        assert!(matches!(refused(vec![options(at, "a", "a", 4)]), ChangeError::HandingOver));
        process.changing.handing_over.store(false, Ordering::Relaxed);
        process.order.send_replace(Order::Drain);
        assert!(matches!(refused(vec![options(at, "a", "a", 4)]), ChangeError::Ending));
        let all = process.roster.all();
        assert_eq!(all.iter().map(|one| one.order()).collect::<Vec<_>>(), [Order::Serve; 2]);
    }
}
