//! Keys of services between nodes: gives them to a machine whose ticket grants them, and brings the
//! services whose keys have come from another node (`key = "cluster"`).
//!
//! ```text
//!   cluster join TICKET --> member --Asked--> the node that has made the ticket: `Keeper`
//!          services of this node <-- files in the state directory <-- keys --'
//! ```
//!
//! Keys that have come are kept like keys that were copied by hand: a start, a reload and an
//! upgrade read them from their files.

use std::path::PathBuf;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use zeroize::Zeroizing;

use super::super::changing::{ChangeError, Changing};
use super::super::fronts::Fronts;
use super::super::options::FromCluster;
use super::super::roster::{Roster, ServiceOptions, ServiceShared};
use super::{LocalNode, is_shared, lock, referring};
use crate::admin::ClusterGrant;
use crate::base::whole_file;
use crate::cluster::command::Rejection;
use crate::cluster::keys::{Handed, Keeper, NotGiven};
use crate::cluster::life::OrderError;
use crate::cluster::member::MemberError;
use crate::cluster::services::Configured;
use crate::cluster::ticket::{Grant, Ticket};
use crate::limits::CLUSTER_CREDENTIALS_PERIODS;
use crate::onion::ServiceSettings;
use crate::onion::revision::RevisionError;
use crate::plane::front::FrontError;
use crate::vault::unlock::{Found, KeySource, Unlocker};
use crate::vault::{
    Credentials, CredentialsError, KeyError, KeyFormatError, KeysKind, MasterKey, ServiceKeys,
    Window, file,
};

/// How long another node waits for keys because there is no directory here yet.
const DIRECTORY_WAIT: Duration = Duration::from_secs(15);

/// Why keys that have come are of no use.
#[derive(Debug, thiserror::Error)]
pub(super) enum NotTaken {
    /// What has come is no key.
    #[error("what the other node has sent is no key: {0}")]
    Master(#[from] KeyFormatError),
    /// What has come are no credentials.
    #[error("what the other node has sent are no credentials: {0}")]
    Credentials(#[from] CredentialsError),
    /// There are others.
    #[error("{file} has the keys of another onion address", file = .0.display())]
    OtherKey(PathBuf),
    /// It is served with others.
    #[error("it is served here with another onion address")]
    OtherAddress,
    /// The address is there.
    #[error("service {0:?} has this onion address already")]
    SameAddress(String),
    /// Nothing is won.
    #[error("the credentials of the other node end no later than those that are here")]
    NotLonger,
    /// A file.
    #[error(transparent)]
    Key(#[from] KeyError),
    /// The file of credentials.
    #[error("cannot keep the credentials: {0}")]
    Io(#[from] std::io::Error),
    /// Services cannot change now.
    #[error(transparent)]
    Change(#[from] ChangeError),
    /// The revision counters.
    #[error(transparent)]
    Revisions(#[from] RevisionError),
    /// Listeners for C tor daemons.
    #[error(transparent)]
    Front(#[from] FrontError),
}

/// See the module.
pub(super) struct Keys {
    /// The services that run.
    roster: Arc<Roster>,
    /// Whether they may change.
    changing: Arc<Changing>,
    /// Listeners: C tor daemons bring clients to those of each service.
    fronts: Arc<Fronts>,
    /// Those whose keys come from another node, also where they have come.
    wanted: Mutex<Vec<FromCluster>>,
}

impl std::fmt::Debug for Keys {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.write_str("Keys")
    }
}

/// The live time periods of a service. A process that has just begun has a directory some seconds
/// later: the other node waits for its answer for longer than this thread does for that.
fn wait_for_periods(service: &ServiceShared) -> Option<Window> {
    let begun = Instant::now();
    loop {
        let live = service.publisher.borrow().live;
        if live.is_some() || begun.elapsed() > DIRECTORY_WAIT {
            return live;
        }
        std::thread::sleep(DIRECTORY_WAIT / 100);
    }
}

/// A service as all nodes have to have it.
fn configured(settings: &ServiceSettings, onion: Option<&str>) -> Configured {
    let all = [
        ("intro_points_per_instance", settings.intro_points_per_instance.to_string()),
        ("intro_points_max", settings.intro_points_max.to_string()),
        ("distinct_descriptors", settings.distinct_descriptors.to_string()),
    ];
    Configured {
        name: settings.name.clone(),
        onion: onion.map(str::to_owned),
        settings: all.into_iter().map(|(key, value)| (key.to_owned(), value)).collect(),
    }
}

impl Keeper for Keys {
    fn serve(&self, onion: &str, client: &str) -> bool {
        referring::serve((&self.roster, &self.changing), onion, client)
    }

    fn services(&self) -> Vec<Configured> {
        let served = self.roster.served();
        let served = served.iter().filter(|one| is_shared(one));
        let mut all: Vec<Configured> =
            served.map(|one| configured(&one.service.settings, Some(&one.onion))).collect();
        for wanted in lock(&self.wanted).iter() {
            if !all.iter().any(|one| one.name == wanted.settings.name) {
                all.push(configured(&wanted.settings, None));
            }
        }
        all
    }

    fn give(&self, service: &str, grant: Grant) -> Result<Handed, NotGiven> {
        let served = self.roster.served();
        let found = served.iter().find(|one| one.name() == service && is_shared(one));
        let found =
            found.ok_or_else(|| NotGiven(format!("the other node has no service {service:?}")))?;
        let keys = Arc::clone(&found.keys.borrow());
        let refused = |why: &str| NotGiven(format!("service {service:?}: {why}"));
        let (kind, contents) = match (grant, &*keys) {
            (_, ServiceKeys::Locked(_)) => {
                return Err(refused(
                    "its keys are locked on the other node: open them there (`rustbalance vault \
                     unlock`), and give this one the same ticket again",
                ));
            }
            (Grant::None, _) => return Err(refused("the ticket grants no keys")),
            (Grant::Master, ServiceKeys::Master(master)) => {
                (KeysKind::Master, master.to_tor_file_bytes())
            }
            (Grant::Master, ServiceKeys::Credentials(_)) => {
                return Err(refused("the other node has credentials, and no master key"));
            }
            (Grant::Credentials, keys) => {
                let live = wait_for_periods(found);
                let window = live.and_then(|live| live.lasting(CLUSTER_CREDENTIALS_PERIODS));
                let window = window.ok_or_else(|| {
                    refused("the other node has no Tor directory yet: try again in a minute")
                })?;
                let excerpt = keys.excerpt(window).map_err(|error| refused(&error.to_string()))?;
                let excerpt = excerpt
                    .ok_or_else(|| refused("the credentials of the other node end too soon"))?;
                (KeysKind::Credentials, Zeroizing::new(excerpt.as_bytes().to_vec()))
            }
        };
        Ok(Handed { service: service.to_owned(), kind, contents })
    }
}

impl Keys {
    /// The services of `roster`, and those that are to come.
    pub(super) fn new(
        (roster, changing, fronts): (&Arc<Roster>, &Arc<Changing>, &Arc<Fronts>),
        wanted: Vec<FromCluster>,
    ) -> Keys {
        let (roster, changing) = (Arc::clone(roster), Arc::clone(changing));
        Keys { roster, changing, fronts: Arc::clone(fronts), wanted: Mutex::new(wanted) }
    }

    /// These are to come from now on.
    pub(super) fn follow(&self, wanted: Vec<FromCluster>) {
        *lock(&self.wanted) = wanted;
    }

    /// The onion address of each service, and the blinded keys under which it is published now.
    pub(super) fn live_keys(&self) -> Vec<(String, Vec<[u8; 32]>)> {
        let served = self.roster.served();
        let served = served.iter().filter(|one| is_shared(one));
        served.map(|one| (one.onion.clone(), one.publisher.borrow().live_keys.clone())).collect()
    }

    /// What a ticket is to grant.
    ///
    /// # Errors
    /// Where this node does not have it.
    pub(super) fn grant(&self, wanted: ClusterGrant) -> Result<Grant, OrderError> {
        let has_master = |one: &Arc<ServiceShared>| {
            is_shared(one) && one.keys.borrow().kind() == KeysKind::Master
        };
        match wanted {
            ClusterGrant::None => Ok(Grant::None),
            ClusterGrant::Credentials => Ok(Grant::Credentials),
            ClusterGrant::Master if self.roster.served().iter().any(has_master) => {
                Ok(Grant::Master)
            }
            ClusterGrant::Master => {
                let why = "this node has no master key; make the ticket on one that has it";
                Err(OrderError::Member(MemberError::NoKeys(why.to_owned())))
            }
        }
    }

    /// Whether the keys of a service have not come yet, so that it is not `served`.
    pub(super) fn lacks_some(&self, served: &[Arc<ServiceShared>]) -> bool {
        let is_there = |one: &FromCluster| served.iter().any(|it| it.name() == one.settings.name);
        !lock(&self.wanted).iter().all(is_there)
    }

    /// The names of the services whose keys another node can give: not of those that have their
    /// master key.
    pub(super) fn names(&self) -> Vec<String> {
        let served = self.roster.served();
        let has_master = |one: &&FromCluster| {
            let there = served.iter().find(|it| it.name() == one.settings.name);
            there.is_some_and(|there| there.keys.borrow().kind() == KeysKind::Master)
        };
        let wanted = lock(&self.wanted);
        let lacking = wanted.iter().filter(|one| !has_master(one));
        lacking.map(|one| one.settings.name.clone()).collect()
    }

    /// Keep the keys of a service, and serve with them. Blocks.
    ///
    /// # Errors
    /// [`NotTaken`].
    pub(super) fn take(&self, handed: &Handed) -> Result<(), NotTaken> {
        // A new process that takes over has looked for files already: nothing is written then.
        let _one_at_a_time = self.changing.begin()?;
        let is_it = |wanted: &&FromCluster| wanted.settings.name == handed.service;
        // It may have been taken out of the configuration meanwhile.
        let Some(wanted) = lock(&self.wanted).iter().find(is_it).cloned() else { return Ok(()) };
        let sent: ServiceKeys = match handed.kind {
            KeysKind::Master => MasterKey::from_tor_file_bytes(&handed.contents)?.into(),
            KeysKind::Credentials => {
                ServiceKeys::Credentials(Credentials::from_bytes(handed.contents.clone())?)
            }
        };
        let onion = sent.onion_address().to_string();
        let served = self.roster.served();
        let there = served.iter().find(|one| one.name() == wanted.settings.name);
        match served.iter().find(|one| one.onion == onion) {
            Some(same) if same.name() != wanted.settings.name => {
                return Err(NotTaken::SameAddress(same.name().to_owned()));
            }
            None if there.is_some() => return Err(NotTaken::OtherAddress),
            _ => {}
        }
        // Nothing is better than the master key, which may have come a moment ago.
        if there.is_some_and(|there| there.keys.borrow().kind() == KeysKind::Master) {
            return Ok(());
        }
        let before = there.and_then(|there| there.keys.borrow().until());
        if before.zip(sent.until()).is_some_and(|(before, until)| until <= before) {
            return Err(NotTaken::NotLonger);
        }
        let keys = keep(&wanted, handed, &sent)?;
        match there {
            Some(there) => there.set_keys(keys),
            None => {
                let FromCluster { settings, ports, circuit_limits, .. } = wanted;
                tracing::info!(service = settings.name, "its keys have come: it is served now");
                let options = ServiceOptions { settings, ports, circuit_limits, keys };
                self.roster.add(vec![self.roster.make(options, Vec::new())?]);
                self.fronts.follow_services()?;
            }
        }
        Ok(())
    }
}

impl LocalNode {
    /// Enter the cluster of a ticket, and get the keys that it grants. A node that is inside
    /// already comes for the keys alone.
    pub(super) async fn join(&self, ticket: &str) -> Result<(), OrderError> {
        let read = Ticket::read(ticket)?;
        let grants = read.grant != Grant::None;
        let mut was_used = false;
        match self.life.join_cluster(ticket).await {
            Err(OrderError::Inside) if grants => was_used = self.life.check_ticket(&read)?,
            joined => joined?,
        }
        let services = self.keys.names();
        if !grants || services.is_empty() {
            let used = || OrderError::Member(Rejection::TicketUsed.into());
            return if was_used { Err(used()) } else { Ok(()) };
        }
        let handed = self.life.ask_for_keys(ticket, services).await?;
        let keys = Arc::clone(&self.keys);
        let taken = tokio::task::spawn_blocking(move || {
            let take = |one: Result<Handed, NotGiven>| {
                let one = one.map_err(|why| why.0)?;
                let taken = keys.take(&one);
                taken.map_err(|error| format!("service {:?}: {error}", one.service))
            };
            handed.into_iter().filter_map(|one| take(one).err()).collect::<Vec<_>>()
        });
        let failed = taken.await.unwrap_or_else(|error| vec![error.to_string()]);
        match failed.is_empty() {
            true => Ok(()),
            false => Err(OrderError::Member(MemberError::NoKeys(failed.join("; ")))),
        }
    }
}

/// Write keys to their file, and read them from there as a start does. `sent` is what they are.
fn keep(
    wanted: &FromCluster,
    handed: &Handed,
    sent: &ServiceKeys,
) -> Result<Arc<ServiceKeys>, NotTaken> {
    let source = match handed.kind {
        KeysKind::Master => {
            let path = wanted.key_file.clone();
            match file::create_new(&path, &handed.contents) {
                // From an earlier ticket.
                Ok(()) | Err(KeyError::Exists { .. }) => {}
                Err(error) => return Err(error.into()),
            }
            KeySource::Master(path)
        }
        KeysKind::Credentials => {
            let path = wanted.credentials_file.clone();
            whole_file::replace(&path, &handed.contents)?;
            KeySource::Credentials(path, wanted.warn_before)
        }
    };
    match Unlocker::closed().load(&source)? {
        Found::Keys(keys) if keys.onion_address() == sent.onion_address() => Ok(keys),
        _ => Err(NotTaken::OtherKey(source.path().to_owned())),
    }
}

#[cfg(test)]
mod tests {
    use std::path::Path;
    use std::sync::Arc;
    use std::sync::atomic::Ordering;
    use std::time::{Duration, SystemTime};

    use tokio::sync::watch;
    use zeroize::Zeroizing;

    use super::{FromCluster, Keys, NotTaken};
    use crate::app::changing::Changing;
    use crate::app::daemons::{DaemonOptions, Daemons};
    use crate::app::fronts::Fronts;
    use crate::app::order::Order;
    use crate::app::roster::tests::roster;
    use crate::cluster::keys::Handed;
    use crate::onion::ServiceSettings;
    use crate::plane::config::CircuitLimits;
    use crate::plane::passed::PassedSockets;
    use crate::vault::{Credentials, KeysKind, MasterKey, Window};

    /// The keys of a process whose service `shop` is to come; it changes services while the sender
    /// lives.
    fn keys(directory: &Path) -> (Keys, watch::Sender<Order>) {
        let roster = Arc::new(roster(directory));
        let (order, reader) = watch::channel(Order::Serve);
        let changing = Arc::new(Changing::new(reader));
        let daemons = Arc::new(Daemons::new(DaemonOptions::default(), directory, &roster));
        let overload = &roster.common().overload;
        let fronts = Fronts::new(1, PassedSockets::default(), &roster, &daemons, overload);
        let shop = FromCluster {
            settings: ServiceSettings::for_tests("shop"),
            ports: Vec::new(),
            circuit_limits: CircuitLimits::default(),
            key_file: directory.join("shop.key"),
            credentials_file: directory.join("shop.periods"),
            warn_before: Duration::ZERO,
        };
        (Keys::new((&roster, &changing, &Arc::new(fronts)), vec![shop]), order)
    }

    /// The master key, as it comes.
    fn master(key: &MasterKey) -> Handed {
        let contents = key.to_tor_file_bytes();
        Handed { service: "shop".to_owned(), kind: KeysKind::Master, contents }
    }

    /// Credentials for so many time periods, as they come.
    fn credentials(key: &MasterKey, periods: u32) -> Handed {
        let window = Window::new(SystemTime::now(), periods, 1440, 720).expect("it is in range");
        let credentials = Credentials::derive(key, window).expect("they can be derived");
        let contents = Zeroizing::new(credentials.as_bytes().to_vec());
        Handed { service: "shop".to_owned(), kind: KeysKind::Credentials, contents }
    }

    #[test]
    fn a_service_is_served_once_its_keys_have_come_and_keeps_its_address() {
        let directory = tempfile::tempdir().expect("a temporary directory");
        let at = directory.path();
        let (keys, _order) = keys(at);
        let (own, other) = (MasterKey::generate(), MasterKey::generate());
        assert!(keys.lacks_some(&keys.roster.served()));
        keys.take(&credentials(&own, 3)).expect("they are right");
        assert!(!keys.lacks_some(&keys.roster.served()) && keys.names() == ["shop"]);
        let served = || keys.roster.served();
        assert_eq!(served()[0].onion, own.onion_address().to_string());

        let file = at.join("shop.periods");
        let before = std::fs::read(&file).expect("it is kept");
        for wrong in [master(&other), credentials(&other, 9)] {
            assert!(matches!(keys.take(&wrong), Err(NotTaken::OtherAddress)));
        }
        assert!(matches!(keys.take(&credentials(&own, 2)), Err(NotTaken::NotLonger)));
        assert!(
            std::fs::read(&file).expect("it is there") == before && !at.join("shop.key").exists()
        );
        keys.take(&credentials(&own, 5)).expect("they end later");
        assert!(std::fs::read(&file).expect("it is there") != before);

        keys.take(&master(&own)).expect("it has the same address");
        assert!(at.join("shop.key").exists() && served().len() == 1);
        assert!(keys.names().is_empty(), "nothing is better than the master key");
    }

    #[test]
    fn while_a_new_process_takes_over_nothing_is_kept() {
        let directory = tempfile::tempdir().expect("a temporary directory");
        let (keys, _order) = keys(directory.path());
        keys.changing.handing_over.store(true, Ordering::Relaxed);
        let taken = keys.take(&master(&MasterKey::generate()));
        assert!(matches!(taken, Err(NotTaken::Change(_))), "{taken:?}");
        assert!(!directory.path().join("shop.key").exists());
    }
}
