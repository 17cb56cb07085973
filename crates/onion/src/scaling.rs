//! Keeps the list of in-process instances, and adds and removes instances while the process runs.
//! An instance serves a part of every service's clients, on one data core. It passes through these
//! stages; the arrows are methods of [`Instances`]:
//!
//! ```text
//!   add --> serves --drain--> drains --leave--> leaves --remove--> gone
//!              '--------------------remove------------------------^
//! ```
//!
//! | stage | share of the published points | introductions at its points | client circuits |
//! |---|---|---|---|
//! | serves | the instance has its share | are served | stay open |
//! | drains | moves to other instances, if any | are served, by others if possible | stay open |
//! | leaves | none | none: its points close | stay open until they end |
//! | gone | none | none | close |
//!
//! [`Instances`] is the only owner of the list. Each service has its own table of instances, and a
//! new instance is added to all these tables before any other component learns of it. The data
//! cores run the instances in the list. There may be more instances than data cores.
//!
//! **Numbers.** A new instance gets the smallest free number, from 0. A service's [external
//! instances](crate::external) are numbered after the largest number that an in-process instance
//! can have, so no number ever shifts. If the process starts without in-process instances, the
//! external instances come first, from 0. The number of a removed instance is reused. A client
//! circuit's id still stays unique: it consists of the instance's number and a serial number, and a
//! process never reuses a serial number.

use std::sync::atomic::{AtomicU16, Ordering};
use std::sync::{Arc, Weak};

use rustbalance_types::overload::Overload;
use rustbalance_types::role::Role;
use rustbalance_types::sync::Mutex;
use tokio::sync::watch;

use crate::config::ServiceSettings;
use crate::defence::Defence;
use crate::instance_table::external_instance::ExternalConfig;
use crate::instance_table::{InstanceEntry, InstanceTable, IntroInstances, Stage};
use crate::limits;
use crate::service::Service;

/// Why instances could not be changed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum InstancesError {
    /// There is no such data core.
    #[error("there is no data core {0}")]
    NoCore(u16),
    /// The number of instances has reached its limit.
    #[error("the limit of {} instances is reached", limits::INSTANCES_MAX)]
    Full,
    /// No instance has this number.
    #[error("there is no instance {0}")]
    Unknown(u16),
}

/// The process's list of in-process instances, which is the same for all its services.
#[derive(Debug, Default)]
pub struct Instances {
    /// All instances, sorted by number.
    list: watch::Sender<Vec<Arc<InstanceEntry>>>,
    /// The number of the first external instance.
    first_external: u16,
    /// The number of data cores.
    cores: u16,
    /// The number of standbys that Hydra wants of each service. The tables read it.
    standbys: Arc<AtomicU16>,
    /// The table of each service. Locked while instances change.
    tables: Mutex<Vec<Weak<InstanceTable>>>,
    /// The checks against guard discovery, which the services share.
    pub defence: Arc<Defence>,
}

impl Instances {
    /// Create `initial_count` instances, each on its own data core. `cores` is the number of data
    /// cores.
    pub fn new(initial_count: u16, cores: u16) -> Instances {
        let entry = |number| Arc::new(InstanceEntry::new(number, number));
        let entries = (0..initial_count).map(entry).collect();
        let first_external = if initial_count == 0 { 0 } else { limits::INSTANCES_MAX };
        let list = watch::channel(entries).0;
        Instances { list, first_external, cores, ..Instances::default() }
    }

    /// Sets the number of standbys, which each service's next choice of holders follows. With any,
    /// a new holder begins as a standby: no descriptor lists its points until it is selected.
    pub fn set_standbys(&self, count: u16) {
        self.standbys.store(count, Ordering::Relaxed);
    }

    /// Returns all instances, sorted by number.
    pub fn all(&self) -> Vec<Arc<InstanceEntry>> {
        self.list.borrow().clone()
    }

    /// Returns a receiver that is notified when instances are added or removed.
    pub fn subscribe(&self) -> watch::Receiver<Vec<Arc<InstanceEntry>>> {
        self.list.subscribe()
    }

    /// Create a service that runs on every instance, including instances that are added later.
    /// Without `intro_instances`, all of them keep introduction points for it. `externals` are
    /// the service's instances outside this process.
    pub fn create_service(
        &self,
        settings: ServiceSettings,
        externals: Vec<ExternalConfig>,
        overload: Arc<Overload>,
        intro_instances: Option<IntroInstances>,
    ) -> Arc<Service> {
        let mut tables = self.tables.lock();
        tables.retain(|table| table.strong_count() > 0);
        let first_external = usize::from(self.first_external);
        let standbys = Arc::clone(&self.standbys);
        let table =
            InstanceTable::new(&settings, first_external, externals, intro_instances, standbys);
        let table = Arc::new(table);
        table.set_local_instances(&self.all());
        tables.push(Arc::downgrade(&table));
        Arc::new(Service::new(settings, table, overload, Arc::clone(&self.defence)))
    }

    /// Add an instance on this data core; returns its number.
    ///
    /// # Errors
    /// When there is no such core, or when there are too many instances; nothing has changed then.
    pub fn add(&self, core: u16) -> Result<u16, InstancesError> {
        let tables = self.tables.lock();
        if core >= self.cores {
            return Err(InstancesError::NoCore(core));
        }
        let mut entries = self.all();
        let is_free = |number: &u16| entries.iter().all(|entry| entry.number != *number);
        let number = self.possible_numbers().find(is_free).ok_or(InstancesError::Full)?;
        entries.push(Arc::new(InstanceEntry::new(number, core)));
        entries.sort_by_key(|entry| entry.number);
        self.replace_list(&tables, entries);
        Ok(number)
    }

    /// Drains an instance: the other instances take over its share of the published points. Its own
    /// points stay open, for clients whose descriptors still list them.
    ///
    /// # Errors
    /// When no instance has this number.
    pub fn drain(&self, number: u16) -> Result<(), InstancesError> {
        let tables = self.tables.lock();
        let entry = self.find(number)?;
        entry.advance_to(Stage::Drains);
        let is_published = |table: &Arc<InstanceTable>| {
            table.local_instance_of(&entry).is_some_and(|local| local.role() == Role::Published)
        };
        live_tables(&tables).filter(is_published).for_each(|table| table.wake_publisher());
        Ok(())
    }

    /// A service may keep introduction points on only some instances, its *holders*. This chooses
    /// new holders in place of the draining ones. When several instances are to drain, call it
    /// after the last [drain](Self::drain), so that it chooses no instance that is about to drain.
    pub fn replace_holders(&self) {
        live_tables(&self.tables.lock()).for_each(|table| table.choose_holders());
    }

    /// Make a draining instance close its points. Call it once no descriptor lists them.
    ///
    /// # Errors
    /// When no instance has this number.
    pub fn leave(&self, number: u16) -> Result<(), InstancesError> {
        let tables = self.tables.lock();
        let entry = self.find(number)?;
        entry.advance_to(Stage::Leaves);
        let locals = live_tables(&tables).filter_map(|table| table.local_instance_of(&entry));
        locals.for_each(|local| local.forget_points());
        Ok(())
    }

    /// Removes an instance, which closes its client circuits. To let the clients finish,
    /// [drain](Self::drain) the instance first.
    ///
    /// # Errors
    /// When no instance has this number.
    pub fn remove(&self, number: u16) -> Result<(), InstancesError> {
        let tables = self.tables.lock();
        let gone = self.find(number)?;
        gone.advance_to(Stage::Gone);
        let mut entries = self.all();
        entries.retain(|entry| !Arc::ptr_eq(entry, &gone));
        self.replace_list(&tables, entries);
        Ok(())
    }

    fn find(&self, number: u16) -> Result<Arc<InstanceEntry>, InstancesError> {
        let entries = self.list.borrow();
        let found = entries.iter().find(|entry| entry.number == number).cloned();
        found.ok_or(InstancesError::Unknown(number))
    }

    /// The numbers that instances may have, in the order in which they are assigned.
    fn possible_numbers(&self) -> impl Iterator<Item = u16> + use<> {
        let externals_max = u16::try_from(limits::EXTERNAL_INSTANCES_MAX).unwrap_or(u16::MAX);
        // If the external instances are numbered from 0, skip the numbers that they may have.
        let first = if self.first_external == 0 { externals_max } else { 0 };
        first..first.saturating_add(limits::INSTANCES_MAX)
    }

    /// Replace the list. The services' tables are updated first, before the data cores see the
    /// change.
    fn replace_list(&self, tables: &[Weak<InstanceTable>], entries: Vec<Arc<InstanceEntry>>) {
        live_tables(tables).for_each(|table| table.set_local_instances(&entries));
        self.list.send_replace(entries);
    }
}

/// The tables of the services that still exist.
fn live_tables(tables: &[Weak<InstanceTable>]) -> impl Iterator<Item = Arc<InstanceTable>> {
    tables.iter().filter_map(Weak::upgrade)
}

#[cfg(test)]
mod tests;
