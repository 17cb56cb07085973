//! Keeps a process's introduction points established in the model, by the rules of
//! `onion::point_manager`.

use std::time::Duration;

use rustbalance_onion::intro_point::authentication::HeldPoint as _;
use rustbalance_onion::simulation::{self, PointKey, SimulatedPoint};
use rustbalance_onion::{Role, Service, limits};

use crate::random::ms;
use crate::tor::PointCircuit;
use crate::world;

const SLOTS: u8 = 3;

struct KeptPoint {
    point: SimulatedPoint,
    /// `None` for a lingering point.
    slot: Option<u8>,
    circuit: Option<PointCircuit>,
    /// When the next circuit is built.
    due: Duration,
    /// Whether the point is offered for descriptors.
    is_reported: bool,
    losses: u32,
}

#[derive(Default)]
pub(crate) struct Points {
    kept: Vec<KeptPoint>,
    reported: Vec<PointKey>,
    is_in_outage: bool,
}

impl KeptPoint {
    fn new(point: SimulatedPoint, slot: Option<u8>) -> KeptPoint {
        // In an upgrade, the new process has prepared its circuits.
        let is_served = world::with(|world| world.relays.circuits.contains_key(&point.key()));
        let due = world::now() + if is_served { Duration::ZERO } else { ms(1000..=3000) };
        KeptPoint { point, slot, circuit: None, due, is_reported: false, losses: 0 }
    }

    /// Returns whether the point is still kept.
    fn poll(&mut self, machine: usize, is_offline: bool) -> bool {
        if self.circuit.take_if(|circuit| is_offline || circuit.is_closed()).is_some() {
            self.due = world::now() + ms(1500..=3500);
            self.losses += u32::from(!is_offline);
            if self.slot.is_none() || self.losses >= limits::POINT_RETRIES_SAME_RELAY {
                self.point.end();
            }
        }
        self.is_reported &= !is_offline;
        if self.slot.is_some() && !self.point.is_wanted_in(self.slot) {
            self.point.linger();
            self.slot = None;
            self.is_reported = false;
        }
        let is_wanted = self.point.is_wanted_in(self.slot);
        if self.circuit.is_none() && is_wanted && !is_offline && world::now() >= self.due {
            self.circuit = world::with(|world| {
                let reaches_tor = world.machines[machine].reaches_tor();
                reaches_tor.then(|| world.relays.establish(self.point.key(), machine))
            });
            self.is_reported |= self.slot.is_some() && self.circuit.is_some();
        }
        self.point.set_open(self.circuit.is_some());
        (is_wanted || self.circuit.is_some()) && !self.point.has_ended()
    }
}

impl Drop for KeptPoint {
    fn drop(&mut self) {
        self.point.set_open(false);
    }
}

impl Points {
    /// `is_offline` is whether the process has noticed that it reaches no guard.
    pub(crate) fn poll(&mut self, service: &Service, machine: usize, is_offline: bool) {
        if is_offline && !self.is_in_outage {
            simulation::note_outage(service);
        }
        self.is_in_outage = is_offline;
        if service.table.local_instances()[0].role() == Role::Closed {
            self.kept.clear();
        } else if service.owns_points() {
            self.fill_slots(service, machine);
        }
        self.kept.retain_mut(|kept| kept.poll(machine, is_offline));
        let reported = self.kept.iter().filter(|kept| kept.is_reported).map(|kept| &kept.point);
        let reported = Vec::from_iter(reported);
        let keys = Vec::from_iter(reported.iter().map(|point| point.key()));
        if keys != self.reported {
            simulation::report_points(service, &reported);
            self.reported = keys;
        }
    }

    fn fill_slots(&mut self, service: &Service, machine: usize) {
        let netdir = world::with(|world| world.relays.netdir.clone());
        let lingering = SimulatedPoint::inherit(service, None, &netdir);
        self.kept.extend(lingering.map(|point| KeptPoint::new(point, None)));
        for slot in 0..SLOTS {
            if self.kept.iter().all(|kept| kept.slot != Some(slot)) {
                let number = machine * usize::from(SLOTS) + usize::from(slot);
                let relay = world::with(|world| world.relays.relay(number));
                let point = SimulatedPoint::inherit(service, Some(slot), &netdir)
                    .unwrap_or_else(|| SimulatedPoint::new(service, slot, &relay));
                self.kept.push(KeptPoint::new(point, Some(slot)));
            }
        }
    }
}
