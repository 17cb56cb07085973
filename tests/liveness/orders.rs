//! Checks that an eviction, a lock and a client's removal are never undone.
//!
//! A machine has to obey an order from the moment at which it has *heard* of it, whatever happens
//! later. The model decides when that is, at the earliest of these:
//!
//! * The operator's command has named the machine as one that has stored the order.
//! * The machine has obeyed for long enough to store that.
//! * The machine has been linked for [`hearing_time`] to an acquaintance that has heard.

use std::collections::BTreeMap;
use std::time::Duration;

use tor_hscrypto::pk::HsClientDescEncKeypair;
use tor_llcrypto::pk::curve25519::StaticSecret;

use crate::world::{self, Fault, Machine, Standing, World};

/// The number of the client whose key the visitors have. The operator never removes it.
pub(crate) const VISITORS: u8 = 0;

/// A process has written what it knows within this time.
const STORING_TIME: Duration = Duration::from_secs(5);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Order {
    Evict(usize),
    /// `vault lock --cluster`.
    Lock,
    RemoveClient(u8),
}

pub(crate) struct GivenOrder {
    pub order: Order,
    given_at: Duration,
    /// When each machine has heard of the order.
    pub heard_at: BTreeMap<usize, Duration>,
    /// Since when each machine has obeyed, with a disk that works.
    obeys_since: BTreeMap<usize, Duration>,
}

pub(crate) fn client_name(client: u8) -> String {
    format!("client-{client}")
}

pub(crate) fn client_keys(client: u8) -> HsClientDescEncKeypair {
    HsClientDescEncKeypair::from_secret_key(StaticSecret::from([client + 1; 32]).into())
}

/// Returns the time in which news passes from one machine to another.
pub(crate) fn hearing_time(world: &World) -> Duration {
    Duration::from_secs(if world.is_wan() { 60 } else { 30 })
}

/// Records an order that `machines` have stored.
pub(crate) fn give(world: &mut World, order: Order, machines: impl IntoIterator<Item = usize>) {
    let given_at = world::now();
    let heard_at = machines.into_iter().map(|machine| (machine, given_at)).collect();
    world.orders.push(GivenOrder { order, given_at, heard_at, obeys_since: BTreeMap::new() });
}

/// `machine` is about to join or to leave, and need not keep what it knows.
pub(crate) fn excuse(world: &mut World, machine: usize) {
    world.machines[machine].standing = Standing::Uncertain;
    world.orders.retain(|given| given.order != Order::Evict(machine));
    for given in &mut world.orders {
        given.heard_at.remove(&machine);
        given.obeys_since.remove(&machine);
    }
}

pub(crate) fn poll(world: &mut World) {
    if world::now().subsec_millis() == 0 {
        follow_links(world);
    }
    let mut orders = std::mem::take(&mut world.orders);
    for given in &mut orders {
        for machine in 0..world.machines.len() {
            if given.concerns(machine, &world.machines[machine]) {
                given.check(world, machine);
            }
        }
    }
    world.orders = orders;
}

/// `machine` begins an upload.
pub(crate) fn check_upload(world: &mut World, machine: usize) {
    let knows_eviction = world
        .orders
        .iter()
        .any(|given| given.order == Order::Evict(machine) && given.heard_at.contains_key(&machine));
    world.demand(!knows_eviction, format_args!("the evicted node-{machine} uploads"));
}

/// `uploader` sends a new descriptor. No client may read it whose removal the uploader has known
/// since before it can have begun the round.
pub(crate) fn check_readers(world: &mut World, uploader: usize, text: &str) {
    let reader = world.orders.iter().find_map(|given| {
        let Order::RemoveClient(client) = given.order else { return None };
        let is_due = *given.heard_at.get(&uploader)? + hearing_time(world) < world::now();
        let can_read = is_due && world.relays.decrypt(text, Some(&client_keys(client))).is_some();
        can_read.then(|| client_name(client))
    });
    if let Some(name) = reader {
        world.demand(false, format_args!("node-{uploader} publishes to the removed {name}"));
    }
}

/// Records which machines can pass news, and which have come to know each other.
fn follow_links(world: &mut World) {
    let now = world::now();
    for machine in &mut world.machines {
        let node = machine.node().filter(|node| node.has_quorum());
        let before = machine.quorum;
        machine.quorum = node.map(|node| node.member().cluster_id()).map(|cluster| {
            before.filter(|(earlier, _)| *earlier == cluster).unwrap_or((cluster, now))
        });
    }
    let all = 0..world.machines.len();
    for (from, to) in all.clone().flat_map(|from| all.clone().map(move |to| (from, to))) {
        let pair = [&world.machines[from], &world.machines[to]];
        if from == to || !world.are_in_contact(from, to) || !pair.into_iter().all(can_pass_news) {
            world.linked_since.remove(&(from, to));
            continue;
        }
        let since = world.linked_since.entry((from, to)).or_insert(now);
        *since = pair.iter().map(|machine| machine.started_at).fold(*since, Duration::max);
        let have_met = pair[0].quorum.zip(pair[1].quorum).is_some_and(|(first, second)| {
            first.0 == second.0 && first.1.max(second.1).max(*since) + STORING_TIME <= now
        });
        if have_met {
            world.machines[to].acquaintances.insert(from);
        }
    }
}

/// On a full link, a handshake can take longer than its time limit.
fn can_pass_news(machine: &Machine) -> bool {
    machine.stays() && !machine.has(Fault::Disk) && !machine.has(Fault::FullLink)
}

impl GivenOrder {
    /// A lock does not apply to a machine that joins later.
    fn concerns(&self, number: usize, machine: &Machine) -> bool {
        let is_exempt = self.order == Order::Lock && machine.admitted_at > self.given_at;
        self.order == Order::Evict(number) || (machine.standing == Standing::Admitted && !is_exempt)
    }

    fn check(&mut self, world: &mut World, me: usize) {
        let now = world::now();
        let order = self.order;
        let obeys = obeys(order, me, &world.machines[me]);
        // Keys are locked after any restart, so that is no sign of the order.
        if obeys == Some(true) && order != Order::Lock && !world.machines[me].has(Fault::Disk) {
            self.obeys_since.entry(me).or_insert(now);
        } else {
            self.obeys_since.remove(&me);
        }
        let has_stored = self.obeys_since.get(&me).is_some_and(|at| *at + STORING_TIME <= now);
        if !self.heard_at.contains_key(&me) && (has_stored || self.was_told(world, me)) {
            self.heard_at.insert(me, now);
            world.tell(format_args!("node-{me} knows of {order:?}, or has had the time to"));
        }
        let disobeys = obeys == Some(false) && self.heard_at.contains_key(&me);
        world.demand(!disobeys, format_args!("node-{me} does not obey {order:?}"));
    }

    fn was_told(&self, world: &World, me: usize) -> bool {
        self.heard_at.iter().any(|(teller, heard_at)| {
            let linked_since = world.linked_since.get(&(*teller, me));
            world.machines[*teller].standing == Standing::Admitted
                && world.machines[*teller].acquaintances.contains(&me)
                && world.machines[me].acquaintances.contains(teller)
                && linked_since
                    .is_some_and(|since| *since.max(heard_at) + hearing_time(world) <= world::now())
        })
    }
}

/// Whether the process of machine `number` obeys `order`; `None` if it shows neither.
fn obeys(order: Order, number: usize, machine: &Machine) -> Option<bool> {
    let process = machine.process.as_ref()?;
    match order {
        Order::Evict(evicted) => {
            let shows = evicted == number && (machine.is_outside() || machine.node().is_some());
            shows.then(|| machine.is_outside())
        }
        Order::Lock => process.is_locked(),
        Order::RemoveClient(client) => {
            let clients = process.service()?.service.clients.entries()?;
            clients.get(&client_name(client)).map(|entry| entry.key.is_none())
        }
    }
}
