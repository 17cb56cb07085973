//! Chooses the instance, and so the core, that serves a client. `dispatch` calls it for each
//! client, and its cost does not depend on the number of instances.
//!
//! A client's *home* is the instance on the core that owns the link (the TLS connection) which the
//! client's circuit will use. There the cells stay on one core, and no second core has to wake up.
//! So the home serves the client while it has CPU time and room to spare. Otherwise the least
//! loaded of three instances does: the home and two random ones.

use std::sync::Arc;

use rand::seq::IndexedRandom as _;

use crate::limits;
use crate::table::LocalInstance;

/// Returns the instance that runs on `core`. Its index in `locals` is usually the core's number; it
/// differs if instances were removed at run time.
pub(super) fn on_core(locals: &[Arc<LocalInstance>], core: u16) -> Option<&Arc<LocalInstance>> {
    let likely = locals.get(usize::from(core));
    likely.into_iter().chain(locals).find(|local| local.entry.core == core)
}

/// Returns the instance for a client, or `None` if the candidates are full, drain or lack guards.
/// Each instance may build `building_max` circuits at a time. `is_busy` returns whether a core is
/// short of CPU time.
pub(super) fn choose<'a>(
    locals: &'a [Arc<LocalInstance>],
    home: Option<&'a Arc<LocalInstance>>,
    building_max: usize,
    is_busy: impl Fn(u16) -> bool,
) -> Option<&'a Arc<LocalInstance>> {
    let takes_clients = |local: &&Arc<LocalInstance>| local.has_room() && !local.is_last_resort();
    let home = home.filter(takes_clients);
    if home.is_some_and(|home| !is_busy(home.entry.core) && is_far_from_full(home, building_max)) {
        return home;
    }
    let others = locals.sample(&mut rand::rng(), 2).filter(takes_clients);
    home.into_iter().chain(others).min_by_key(|local| local.load())
}

/// Whether `home` uses only a small part of its limits on circuits being built and circuits open.
///
/// The process's prebuilt circuits and memory are divided among the cores. A core keeps most of its
/// part for the clients that it already has, so it stops being preferred long before it is full.
fn is_far_from_full(home: &LocalInstance, building_max: usize) -> bool {
    let building = home.rendezvous_waiting() + home.counters.rendezvous_building() as usize;
    building * limits::HOME_SHARE_DIVISOR < building_max
        && home.load() * (limits::HOME_SHARE_DIVISOR as u64) < home.circuits.circuits_max()
}

#[cfg(test)]
mod tests {
    use super::{choose, on_core};
    use crate::limits::{HOME_SHARE_DIVISOR, RENDEZVOUS_OPEN_MAX};
    use crate::service::tests::service;

    /// Returns how many of `clients` each of four instances gets, if core 2 owns their link.
    fn shares(clients: u64, is_building: bool, is_busy: bool) -> Vec<u64> {
        let locals = service(4).local_instances();
        let serve = |_| {
            let chosen = choose(&locals, on_core(&locals, 2), 400, |_| is_busy);
            let counters = &chosen.expect("all instances have room").counters;
            (counters.open_rendezvous(), is_building.then(|| counters.building_rendezvous()))
        };
        let _open: Vec<_> = (0..clients).map(serve).collect();
        locals.iter().map(|local| local.load()).collect()
    }

    #[test]
    fn an_instance_without_guards_gets_a_client_only_if_no_other_has_guards() {
        let service = service(4);
        let mut clients = crate::service::tests::Clients::new();
        let locals = service.local_instances();
        locals[..3].iter().for_each(|local| local.set_lacks_guards(true));
        let mut dispatch = || service.dispatcher.dispatch(0, clients.next()).ok();
        assert!((0..20).all(|_| dispatch() == Some(3)));
        locals[3].set_lacks_guards(true);
        assert!(dispatch().is_some());
    }

    #[test]
    fn the_core_of_the_link_serves_until_it_lacks_time_or_room_and_then_all_share() {
        assert_eq!(shares(800, false, false), [0, 0, 800, 0]);
        for shared in [shares(800, false, true), shares(800, true, false)] {
            assert!(shared.iter().all(|share| (180..=220).contains(share)), "{shared:?}");
        }
        let kept = RENDEZVOUS_OPEN_MAX / HOME_SHARE_DIVISOR as u64;
        assert_eq!(shares(2 * kept, false, false)[2], kept);
    }
}
