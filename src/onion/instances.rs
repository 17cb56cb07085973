//! The in-process instances: their list, the data core of each, and how instances are added and
//! removed while the process runs.
//!
//! ```text
//!   add --> serves --drain--> drains --leave--> leaves --remove--> gone
//!              '--------------------remove------------------------^
//! ```
//!
//! | | its share of the points | clients who come to its points | its circuits |
//! |---|---|---|---|
//! | serves | has it | are served | stay |
//! | drains | goes to others, if any | are served, by others if possible | stay |
//! | leaves | is none | find no point: all of its points close | stay until they end |
//! | gone | is none | find none | close |
//!
//! [`Instances`] is the only owner of the list. Every service gets a seat for an instance before
//! any other component hears of it; data cores run the instances in the list. There may be more
//! instances than data cores.
//!
//! **Numbers.** Instances are 0, 1, 2 ... and get the smallest number that is free; a service's
//! [guests](super::guest) have the numbers behind the largest that an instance may have, so that no
//! number ever shifts. In a process without instances the guests begin at 0. When an instance is
//! gone, its number is used again. Ids of client circuits stay unique all the same: their second
//! half is used once in a process's life.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};

use tokio::sync::watch;

use super::config::ServiceSettings;
use super::guest::GuestConfig;
use super::instance_entry::{InstanceEntry, Stage};
use super::role::Role;
use super::service::Service;
use crate::base::overload::Overload;
use crate::limits;

/// Why instances could not be changed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum InstancesError {
    /// There is no such data core.
    #[error("there is no data core {0}")]
    NoCore(u16),
    /// There are as many instances as there may be.
    #[error("there are {} instances already, as many as there may be", limits::INSTANCES_MAX)]
    Full,
    /// No instance has this number.
    #[error("there is no instance {0}")]
    Unknown(u16),
}

/// See the module.
#[derive(Debug, Default)]
pub struct Instances {
    /// All instances, by number.
    now: watch::Sender<Vec<Arc<InstanceEntry>>>,
    /// The first guest's number.
    first_guest: u16,
    /// Number of data cores.
    cores: u16,
    /// Whether some instances of each service stand by: then new ones do, until they are named.
    stand_by: AtomicBool,
    /// The services, each with a seat for each instance. Locked while instances change.
    services: Mutex<Vec<Weak<Service>>>,
    /// The checks against guard discovery, which the services share.
    pub(crate) defence: Arc<super::defence::Defence>,
}

impl Instances {
    /// `at_start` instances, each on its own data core, of `cores` data cores.
    pub fn new(at_start: u16, cores: u16) -> Instances {
        let entry = |number| Arc::new(InstanceEntry::new(number, number));
        let all = (0..at_start).map(entry).collect();
        let first_guest = if at_start == 0 { 0 } else { limits::INSTANCES_MAX };
        let (now, stand_by) = (watch::channel(all).0, AtomicBool::new(false));
        Instances { now, first_guest, cores, stand_by, ..Instances::default() }
    }

    /// Set whether instances stand by until they are named: those of new services, and new ones.
    pub fn set_stand_by(&self, stand_by: bool) {
        self.stand_by.store(stand_by, Ordering::Relaxed);
    }

    /// What a new instance is to a service.
    fn new_role(&self) -> Role {
        if self.stand_by.load(Ordering::Relaxed) { Role::Standby } else { Role::Named }
    }

    /// All instances, by number.
    pub fn all(&self) -> Vec<Arc<InstanceEntry>> {
        self.now.borrow().clone()
    }

    /// Tells when instances are added or removed.
    pub fn subscribe(&self) -> watch::Receiver<Vec<Arc<InstanceEntry>>> {
        self.now.subscribe()
    }

    /// A service with a seat for each instance, also for those added later; see [`Service`].
    pub fn seat(
        &self,
        settings: ServiceSettings,
        guests: Vec<GuestConfig>,
        overload: Arc<Overload>,
    ) -> Arc<Service> {
        let mut services = self.lock();
        services.retain(|one| one.strong_count() > 0);
        let first_guest = usize::from(self.first_guest);
        let (guests, now) = ((first_guest, guests), (self.new_role(), overload));
        let service = Service::with_seats(settings, self, guests, now);
        services.push(Arc::downgrade(&service));
        service
    }

    /// Add an instance on this data core; returns its number.
    ///
    /// # Errors
    /// When there is no such core, or when there are too many; nothing has changed then.
    pub fn add(&self, core: u16) -> Result<u16, InstancesError> {
        let services = self.lock();
        if core >= self.cores {
            return Err(InstancesError::NoCore(core));
        }
        let mut all = self.all();
        let is_free = |number: &u16| all.iter().all(|one| one.number != *number);
        let number = self.numbers().find(is_free).ok_or(InstancesError::Full)?;
        all.push(Arc::new(InstanceEntry::new(number, core)));
        all.sort_by_key(|one| one.number);
        self.change(&services, all);
        Ok(number)
    }

    /// Drain an instance: the others take over its share of the points. Its own points stay, for
    /// descriptors that still name them.
    ///
    /// # Errors
    /// When no instance has this number.
    pub fn drain(&self, number: u16) -> Result<(), InstancesError> {
        let services = self.lock();
        let one = self.find(number)?;
        one.go_on(Stage::Drains);
        let names = |service: &Arc<Service>| {
            service.seat_of(&one).is_some_and(|seat| seat.role() == Role::Named)
        };
        live(&services).filter(names).for_each(|service| service.note_share());
        Ok(())
    }

    /// Have an instance that drains close its points, which no published descriptor names any more.
    ///
    /// # Errors
    /// When no instance has this number.
    pub fn leave(&self, number: u16) -> Result<(), InstancesError> {
        let services = self.lock();
        let one = self.find(number)?;
        one.go_on(Stage::Leaves);
        let seats = live(&services).filter_map(|service| service.seat_of(&one));
        seats.for_each(|seat| seat.forget_points());
        Ok(())
    }

    /// Remove an instance: its circuits close. To let them end, [drain](Self::drain) it before.
    ///
    /// # Errors
    /// When no instance has this number.
    pub fn remove(&self, number: u16) -> Result<(), InstancesError> {
        let services = self.lock();
        let gone = self.find(number)?;
        gone.go_on(Stage::Gone);
        let mut all = self.all();
        all.retain(|one| !Arc::ptr_eq(one, &gone));
        self.change(&services, all);
        Ok(())
    }

    /// Locked while instances change.
    fn lock(&self) -> MutexGuard<'_, Vec<Weak<Service>>> {
        self.services.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The instance with this number.
    fn find(&self, number: u16) -> Result<Arc<InstanceEntry>, InstancesError> {
        let all = self.now.borrow();
        let found = all.iter().find(|one| one.number == number).cloned();
        found.ok_or(InstancesError::Unknown(number))
    }

    /// The numbers that instances may have, in the order in which they are given.
    fn numbers(&self) -> impl Iterator<Item = u16> + use<> {
        let guests = u16::try_from(limits::GUESTS_MAX).unwrap_or(u16::MAX);
        let first = if self.first_guest == 0 { guests } else { 0 };
        first..first.saturating_add(limits::INSTANCES_MAX)
    }

    /// Replace the list: services have seats for the instances before cores run them.
    fn change(&self, services: &[Weak<Service>], all: Vec<Arc<InstanceEntry>>) {
        live(services).for_each(|service| service.follow(&all, self.new_role()));
        self.now.send_replace(all);
    }
}

/// The services that still exist.
fn live(services: &[Weak<Service>]) -> impl Iterator<Item = Arc<Service>> {
    services.iter().filter_map(Weak::upgrade)
}

#[cfg(test)]
mod tests;
