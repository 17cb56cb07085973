//! The model of Tor's network: HSDirs, and the relays of introduction points.
//!
//! * An HSDir accepts only a higher revision counter. One that clients ask is slow.
//! * The newest circuit takes a point.
//! * A relay acknowledges introductions until it learns that the circuit has closed. From a machine
//!   that is silent, it never does.
//! * A machine whose clock is days off has no timely directory.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use async_trait::async_trait;
use futures::StreamExt as _;
use futures::stream::{BoxStream, FuturesUnordered};
use rustbalance_onion::intro_point::authentication::{EstablishShared, HeldPoint};
use rustbalance_onion::publish::hsdir::UploadError;
use rustbalance_onion::simulation::{
    self, NetworkView, PointAccess, PointKey, TorAccess, VisitOutcome, VisitedService,
};
use rustbalance_tor::circuits::RequestError;
use rustbalance_types::secret::SecretText;
use tokio::sync::oneshot;
use tokio::time::{sleep, timeout};
use tor_checkable::{SelfSigned as _, Timebound as _};
use tor_hscrypto::Subcredential;
use tor_hscrypto::pk::{HsBlindId, HsClientDescEncKeypair, HsId, HsIdKey};
use tor_linkspec::{OwnedCircTarget, RelayIds};
use tor_netdir::NetDir;
use tor_netdir::testnet::construct_custom_netdir_with_params;
use tor_netdoc::doc::hsdesc::{HsDesc, IntroPointDesc};
use tor_netdoc::doc::netstatus::{Lifetime, RelayWeight, SharedRandVal};
use tor_netdoc::types::relay_flags::RelayFlag::{
    Fast, Guard, HSDir, Running, Stable, V2Dir, Valid,
};

use crate::backend::{Client, ClientKind};
use crate::orders;
use crate::random::ms;
use crate::rules::{self, Permit};
use crate::world::{self, DAY_SECONDS, Fault, World};

/// How long a circuit or a visit waits for an answer that does not come.
const TIMEOUT: Duration = Duration::from_secs(20);

/// A descriptor, as a client decrypts it.
pub(crate) struct Descriptor {
    text: Arc<str>,
    pub key: HsBlindId,
    pub revision: u64,
    pub points: Vec<PointKey>,
    /// The machines that own the points.
    pub owners: BTreeSet<usize>,
    pub has_puzzle: bool,
    pub uploader: usize,
    pub permit: Option<Permit>,
}

/// The circuit that has a point at its relay.
#[derive(Clone, Copy)]
pub(crate) struct RelayCircuit {
    id: u64,
    pub machine: usize,
    pub established_at: Duration,
}

/// A machine's arrival at a client's rendezvous point.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Rendezvous {
    pub machine: usize,
    pub at: Duration,
}

pub(crate) struct Relays {
    pub netdir: Arc<NetDir>,
    /// The keys of each live period.
    periods: Vec<(HsBlindId, Subcredential)>,
    /// The blinded key that clients use, and the HSDirs that they ask.
    pub client_key: HsBlindId,
    pub asked: Vec<RelayIds>,
    /// The key of the visitors of a private service.
    authorization: Option<HsClientDescEncKeypair>,
    held: BTreeMap<(RelayIds, [u8; 32]), Arc<Descriptor>>,
    parsed: Vec<Arc<Descriptor>>,
    /// Each descriptor for `client_key` that was the newest at an HSDir, and since when.
    pub published: Vec<(Duration, Arc<Descriptor>)>,
    pub circuits: BTreeMap<PointKey, RelayCircuit>,
    pub owners: BTreeMap<PointKey, usize>,
    /// When another node has taken a point.
    pub taken: Vec<(Duration, PointKey)>,
    /// The clients that wait at rendezvous points.
    waiting: BTreeMap<[u8; 20], Client>,
    /// The clients that a machine has joined there, and that wait for their streams.
    joined: BTreeMap<[u8; 20], Rendezvous>,
}

/// A machine's end of a [`RelayCircuit`].
pub(crate) struct PointCircuit {
    key: PointKey,
    id: u64,
}

/// The way of one machine's process to the relays.
pub(crate) struct ModelAccess(pub usize);

impl Relays {
    pub(crate) fn new(onion: &str, authorization: Option<HsClientDescEncKeypair>) -> Relays {
        let hour = Duration::from_secs(3600);
        let valid_after = SystemTime::UNIX_EPOCH + world::START - hour / 6;
        let lifetime = Lifetime::new(valid_after, valid_after + hour, valid_after + hour * 3);
        let netdir = construct_custom_netdir_with_params(
            |number, node, consensus| {
                consensus.shared_rand_prev(9, SharedRandVal::from([1; 32]), None);
                consensus.shared_rand_cur(9, SharedRandVal::from([2; 32]), None);
                // arti's test relays share five addresses, and a descriptor lists each only once.
                let number = u8::try_from(number).expect("the test network has 40 relays");
                node.rs = consensus.rs();
                node.rs
                    .identity([number; 20].into())
                    .add_or_port(SocketAddr::from(([10, number, 0, 1], 9001)))
                    .protos("DirCache=2".parse().expect("arti knows DirCache"))
                    .set_flags(Running | Valid | V2Dir | Fast | Stable | Guard | HSDir)
                    .weight(RelayWeight::Measured(1000));
            },
            std::iter::empty::<(&str, i32)>(),
            Some(lifetime.expect("the times are in order")),
        );
        let netdir = netdir.expect("the test network is valid").unwrap_if_sufficient();
        let netdir = Arc::new(netdir.unwrap_or_else(|_| panic!("the test network is complete")));
        let identity = HsIdKey::try_from(onion.parse::<HsId>().expect("the address is valid"));
        let identity = identity.expect("the address has a key");
        let keys_of = |period| {
            let blinded = identity.compute_blinded_key(period).expect("any key can be blinded");
            (blinded.0.id(), blinded.1)
        };
        let all = netdir.hs_all_time_periods();
        let periods = all.iter().map(|ring| keys_of(ring.time_period())).collect();
        let (client_key, _) = keys_of(netdir.hs_time_period());
        let asked = netdir.hs_dirs_download(client_key, netdir.hs_time_period(), &mut rand::rng());
        let asked =
            asked.expect("the period is live").iter().map(RelayIds::from_relay_ids).collect();
        Relays {
            netdir,
            periods,
            client_key,
            asked,
            authorization,
            held: BTreeMap::new(),
            parsed: Vec::new(),
            published: Vec::new(),
            circuits: BTreeMap::new(),
            owners: BTreeMap::new(),
            taken: Vec::new(),
            waiting: BTreeMap::new(),
            joined: BTreeMap::new(),
        }
    }

    /// Returns the relay with this number.
    pub(crate) fn relay(&self, number: usize) -> OwnedCircTarget {
        let relay = self.netdir.relays().nth(number).expect("the test network has 40 relays");
        OwnedCircTarget::from_circ_target(&relay)
    }

    pub(crate) fn held(&self, hsdir: &RelayIds, key: HsBlindId) -> Option<Arc<Descriptor>> {
        self.held.get(&(hsdir.clone(), *key.as_ref())).cloned()
    }

    /// Returns the machines that the newest round lists. It may have several descriptors.
    pub(crate) fn listed(&self) -> BTreeSet<usize> {
        let newest = self.published.last().map(|(_, newest)| newest.revision);
        let round = self.published.iter().rev().take_while(|(_, one)| Some(one.revision) == newest);
        round.flat_map(|(_, one)| one.owners.iter().copied()).collect()
    }

    /// Returns a descriptor and its blinded key, if this client can read it.
    pub(crate) fn decrypt(
        &self,
        text: &str,
        client: Option<&HsClientDescEncKeypair>,
    ) -> Option<(HsBlindId, HsDesc)> {
        self.periods.iter().find_map(|(key, subcredential)| {
            let outer = HsDesc::parse(text, key).ok()?.dangerously_assume_wellsigned();
            let inner = outer.dangerously_assume_timely().decrypt(subcredential, client).ok()?;
            Some((*key, inner.dangerously_assume_timely().dangerously_assume_wellsigned()))
        })
    }

    /// Gives a point to a new circuit of `machine`.
    pub(crate) fn establish(&mut self, key: PointKey, machine: usize) -> PointCircuit {
        let id = rand::random();
        self.owners.entry(key).or_insert(machine);
        self.circuits.insert(key, RelayCircuit { id, machine, established_at: world::now() });
        PointCircuit { key, id }
    }

    /// The relays learn that the circuits which `machine` has built `before` a time are gone.
    pub(crate) fn close_circuits(&mut self, machine: usize, before: Duration) {
        self.circuits.retain(|_, open| open.machine != machine || open.established_at >= before);
    }
}

fn key_of(point: &IntroPointDesc) -> PointKey {
    *point.ipt_sid_key().as_bytes()
}

/// Reads an uploaded descriptor as a visitor does.
fn parse(
    world: &mut World,
    text: Arc<str>,
    uploader: usize,
    permit: Option<Permit>,
) -> Option<Arc<Descriptor>> {
    if let Some(known) = world.relays.parsed.iter().rfind(|known| known.text == text) {
        return Some(Arc::clone(known));
    }
    orders::check_readers(world, uploader, &text);
    let decrypted = world.relays.decrypt(&text, world.relays.authorization.as_ref());
    world.demand(decrypted.is_some(), format_args!("no visitor can read node-{uploader}'s upload"));
    let (key, inner) = decrypted?;
    let points = Vec::from_iter(inner.intro_points().iter().map(key_of));
    let descriptor = Arc::new(Descriptor {
        key,
        revision: inner.revision().into(),
        owners: points.iter().map(|point| world.relays.owners[point]).collect(),
        points,
        has_puzzle: !inner.pow_params().is_empty(),
        uploader,
        permit,
        text,
    });
    world.relays.parsed.push(Arc::clone(&descriptor));
    Some(descriptor)
}

/// An upload arrives. Returns whether the HSDir accepts it.
fn store(world: &mut World, hsdir: RelayIds, new: &Arc<Descriptor>) -> bool {
    let old = world.relays.held(&hsdir, new.key);
    if old.as_ref().is_some_and(|old| old.revision >= new.revision) {
        return false;
    }
    rules::check_replacement(world, old.as_deref(), new);
    world.relays.held.insert((hsdir, *new.key.as_ref()), Arc::clone(new));
    let is_newest = |(_, other): &(_, Arc<Descriptor>)| {
        other.revision <= new.revision && !Arc::ptr_eq(other, new)
    };
    if new.key == world.relays.client_key && world.relays.published.iter().all(is_newest) {
        world.tell(format_args!("node-{} publishes {:?}", new.uploader, new.owners));
        rules::check_newest(world, new);
        world.relays.published.push((world::now(), Arc::clone(new)));
    }
    true
}

/// Sends a client's introduction to a point, and waits for the client's stream.
pub(crate) async fn introduce(
    point: PointKey,
    kind: ClientKind,
) -> (VisitOutcome, Option<Rendezvous>) {
    sleep(ms(500..=1500)).await;
    let cookie = rand::random();
    let (sender, answer) = oneshot::channel();
    let is_acknowledged = world::with(|world| {
        let Some(circuit) = world.relays.circuits.get(&point) else { return false };
        let machine = &mut world.machines[circuit.machine];
        let is_owner = world.relays.owners[&point] == circuit.machine;
        if is_owner && machine.reaches_tor() && !machine.has(Fault::Flood) {
            machine.introductions.push(cookie);
            machine.has_introductions.notify_one();
        }
        world.relays.waiting.insert(cookie, Client { kind, outcome: sender });
        true
    });
    if !is_acknowledged {
        return (VisitOutcome::Gone, None);
    }
    let outcome = timeout(TIMEOUT, answer).await;
    let rendezvous = world::with(|world| {
        world.relays.waiting.remove(&cookie);
        world.relays.joined.remove(&cookie)
    });
    match outcome {
        Ok(Ok(outcome)) => {
            sleep(ms(1000..=2000)).await;
            (outcome, rendezvous)
        }
        _ => (rendezvous.map_or(VisitOutcome::Silent, |_| VisitOutcome::Refused), rendezvous),
    }
}

/// `machine` builds the circuit to the client with this `cookie`. Returns that client, if the
/// circuit reaches it.
pub(crate) fn join_client(world: &mut World, machine: usize, cookie: [u8; 20]) -> Option<Client> {
    if !world.machines[machine].reaches_tor() {
        return None;
    }
    let client = world.relays.waiting.remove(&cookie)?;
    world.relays.joined.insert(cookie, Rendezvous { machine, at: world::now() });
    let machine = &mut world.machines[machine];
    if client.kind == ClientKind::Visitor && machine.backend_fault().is_some() {
        machine.failed_streams.push(world::now());
    }
    Some(client)
}

/// Whether a machine's clock is within arti's tolerance for the consensus.
fn has_directory(machine: usize) -> bool {
    (-DAY_SECONDS..3 * DAY_SECONDS).contains(&world::clock_ahead_seconds(machine))
}

impl PointCircuit {
    fn machine(&self, world: &World) -> Option<usize> {
        let circuit = world.relays.circuits.get(&self.key);
        circuit.filter(|circuit| circuit.id == self.id).map(|circuit| circuit.machine)
    }
}

impl HeldPoint for PointCircuit {
    fn is_closed(&self) -> bool {
        world::with(|world| self.machine(world).is_none())
    }
}

impl Drop for PointCircuit {
    fn drop(&mut self) {
        world::with(|world| {
            let Some(machine) = self.machine(world) else { return };
            // In an upgrade, the old process serves a point until the new one has taken it.
            let stays = world.machines[machine].has_made_room;
            if world.machines[machine].reaches_tor() && !stays {
                world.relays.circuits.remove(&self.key);
            }
        });
    }
}

impl ModelAccess {
    /// Builds a circuit, and returns whether that has worked.
    async fn build_circuit(&self) -> bool {
        let is_full = world::with(|world| world.machines[self.0].has(Fault::FullLink));
        sleep(ms(500..=2000) * if is_full { 2 } else { 1 }).await;
        let is_built = world::with(|world| world.machines[self.0].reaches_tor());
        if !is_built {
            sleep(TIMEOUT).await;
        }
        is_built
    }

    /// Returns the time from a request to `hsdir` until its answer.
    fn answer_time(hsdir: &RelayIds) -> Duration {
        let is_slow = world::with(|world| world.relays.asked[0] == *hsdir);
        if is_slow { ms(4000..=6000) } else { ms(300..=1000) }
    }
}

#[async_trait]
impl TorAccess for ModelAccess {
    fn view(&self) -> NetworkView {
        let ahead = world::clock_ahead_seconds(self.0);
        let netdir = world::with(|world| Arc::clone(&world.relays.netdir));
        NetworkView {
            netdir: has_directory(self.0).then_some(netdir),
            clock_skew_ms: (ahead != 0).then_some(-1000 * ahead),
            proof_of_fast_clock: (ahead > 0).then(|| "two guards say".to_owned()),
            ..NetworkView::default()
        }
    }

    fn directory_events(&self) -> BoxStream<'static, ()> {
        let machine = self.0;
        let changes = futures::stream::unfold(has_directory(machine), move |before| async move {
            world::until(|_| has_directory(machine) != before).await;
            Some(((), !before))
        });
        changes.boxed()
    }

    async fn upload(&self, hsdir: OwnedCircTarget, text: Arc<str>) -> Result<(), UploadError> {
        let permit = world::with(|world| rules::check_upload(world, self.0));
        if !self.build_circuit().await {
            return Err(RequestError::Timeout { sent: false }.into());
        }
        let descriptor = world::with(|world| parse(world, text, self.0, permit));
        let descriptor = descriptor.ok_or_else(|| UploadError::Refused("400".to_owned()))?;
        let hsdir = RelayIds::from_relay_ids(&hsdir);
        // What was sent arrives, even if the publisher no longer wants that.
        let sent = tokio::spawn(async move {
            sleep(ModelAccess::answer_time(&hsdir)).await;
            world::with(|world| store(world, hsdir, &descriptor))
        });
        let is_accepted = sent.await.unwrap_or(false);
        is_accepted.then_some(()).ok_or_else(|| UploadError::Refused("400".to_owned()))
    }

    async fn download(
        &self,
        hsdir: OwnedCircTarget,
        key: HsBlindId,
    ) -> Result<Option<String>, RequestError> {
        world::with(|world| world.machines[self.0].downloads += 1);
        if !self.build_circuit().await {
            return Err(RequestError::Timeout { sent: false });
        }
        let hsdir = RelayIds::from_relay_ids(&hsdir);
        sleep(ModelAccess::answer_time(&hsdir)).await;
        Ok(world::with(|world| world.relays.held(&hsdir, key)).map(|held| held.text.to_string()))
    }

    fn points(&self) -> &dyn PointAccess {
        self
    }
}

#[async_trait]
impl PointAccess for ModelAccess {
    async fn visit(&self, _: VisitedService<'_>, points: &[IntroPointDesc]) -> VisitOutcome {
        let mut best = VisitOutcome::NotAsked;
        if self.build_circuit().await {
            let visits = points.iter().map(|point| introduce(key_of(point), ClientKind::Node));
            let mut visits = FuturesUnordered::from_iter(visits);
            while best < VisitOutcome::Served
                && let Some((outcome, _)) = visits.next().await
            {
                best = best.max(outcome);
            }
        }
        world::with(|world| {
            let owners = points.iter().map(|point| world.relays.owners[&key_of(point)]);
            let owners = BTreeSet::from_iter(owners);
            world.tell(format_args!("node-{} has visited {owners:?}: {best:?}", self.0));
            if !owners.contains(&self.0) {
                rules::check_visit(world, self.0, best);
            }
        });
        best
    }
}

#[async_trait]
impl EstablishShared for ModelAccess {
    async fn establish_shared(
        &self,
        text: &SecretText,
        is_wanted: &(dyn Fn() -> bool + Sync),
    ) -> Option<Box<dyn HeldPoint>> {
        let key = simulation::key_of_shared(text).expect("nodes share valid keys");
        if !self.build_circuit().await || !is_wanted() {
            return None;
        }
        Some(Box::new(world::with(|world| {
            let owner = world.relays.owners[&key];
            world.tell(format_args!("node-{} takes a point of node-{owner}", self.0));
            rules::check_closing(world, self.0, owner);
            world.relays.taken.push((world::now(), key));
            world.relays.establish(key, self.0)
        })))
    }
}
