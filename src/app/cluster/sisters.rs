//! The other nodes as instances of a service: its descriptors name their introduction points.

use std::collections::BTreeMap;
use std::num::NonZeroU8;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Instant;

use super::{LocalNode, naming};
use crate::app::roster::ServiceShared;
use crate::cluster::command::MemberId;
use crate::cluster::member::Serves;
use crate::cluster::node::Node;
use crate::cluster::protocol::Served;
use crate::onion::status::Engine;
use crate::onion::{Guest, GuestConfig, point_text};

/// The other nodes as instances of a service.
pub(super) type Sisters = BTreeMap<MemberId, Sister>;

/// Another node as an instance of a service.
pub(super) struct Sister {
    /// The instance.
    guest: Arc<Guest>,
    /// How many it stands for.
    instances: u16,
    /// What that node serves, as far as `guest` knows.
    told: Serves,
}

impl LocalNode {
    /// Have the points of the other nodes among a service's.
    pub(super) fn bring(&self, service: &ServiceShared, node: Option<&Node>, guests: &mut Sisters) {
        naming::follow(&service.service, node, None);
        let sisters = node.map(Node::sisters).unwrap_or_default();
        let names = node.map(|node| Arc::clone(&node.member().state().borrow()));
        let keys = service.publisher.borrow().live_keys.clone();
        if let Some((node, state)) = node.zip(names.as_ref())
            && node.member().is_in(state)
            && !keys.is_empty()
        {
            service.elsewhere.note_round(state.published().last_round(&keys), Instant::now());
        }
        let mut all = sisters.values().flat_map(|all| all.iter()).peekable();
        if all.peek().is_some()
            && all.all(|one| one.onion != service.onion)
            && !self.warned.swap(true, Ordering::Relaxed)
        {
            tracing::warn!(
                service = service.name(),
                "no other node of the cluster serves this address: do they have the same key?"
            );
        }
        let is_meant = |one: &&Served| one.onion == service.onion && !one.points.is_empty();
        let now: BTreeMap<MemberId, (&Serves, &Served)> = sisters
            .iter()
            .filter_map(|(id, all)| Some((*id, (all, all.iter().find(is_meant)?))))
            .collect();
        guests.retain(|id, sister| {
            let stays = now.get(id).is_some_and(|(_, served)| served.instances == sister.instances);
            if !stays {
                service.service.remove_guest(&sister.guest);
            }
            stays
        });
        let usual = now.values().map(|(_, served)| served.usual_introductions).max();
        if let Some(usual) = usual {
            service.elsewhere.note_usual(usual, Instant::now());
        }
        if let Some(pow) = &service.service.pow {
            let efforts = now.values().filter_map(|(_, served)| served.pow_effort);
            pow.set_others_effort(efforts.max().unwrap_or(0));
        }
        service.service.referrals.open(now.values().any(|(_, served)| served.percent > 0));
        for (id, (all, served)) in now {
            let name = names.as_ref().and_then(|state| state.members().get(&id));
            let sister = guests.entry(id).or_insert_with(|| {
                let label = name.map_or_else(|| id.to_string(), |member| member.name.clone());
                let weight = served.instances.max(1);
                let config = GuestConfig { engine: Engine::Node, label, address: None, weight };
                let guest = service.service.add_guest(config);
                Sister { guest, instances: served.instances, told: Serves::default() }
            });
            let guest = &sister.guest;
            // First: what clients do not find wakes no publisher.
            naming::follow(&service.service, node, Some((id, guest)));
            if Arc::ptr_eq(&sister.told, all) {
                continue;
            }
            let points = served.points.iter().filter_map(|text| point_text::read(text)).collect();
            // Which increment it is, both take from the consensus.
            let congestion_control = served.congestion_control.then_some(NonZeroU8::MIN);
            service.service.set_guest_points(guest, points, congestion_control);
            service.service.set_guest_percent(guest, served.percent);
            sister.told = Arc::clone(all);
        }
    }
}
