//! Keeps the names and signatures of earlier releases working, by forwarding them to the current
//! functions. The forwards are in this crate because Rust allows inherent methods only in the crate
//! of their type.
//!
//! In the old names, a *seat* is an instance in this process, and a *guest* is an external
//! instance: a C tor daemon, a remote service or another node. *Named* means selected for the
//! descriptors. The forwarded methods are documented at their targets.

use std::num::NonZeroU8;
use std::path::Path;
use std::sync::Arc;
use std::time::{Instant, SystemTime};

use rand::CryptoRng;
use rustbalance_types::overload::Overload;
use rustbalance_types::role::Role;
use rustbalance_types::stream::CircuitId;
use rustbalance_vault::ServiceKeys;
use tor_netdir::params::NetParameters;
use tor_netdoc::doc::hsdesc::IntroPointDesc;

use crate::descriptor::period::PeriodKeys;
use crate::descriptor::{self, Descriptor, DescriptorError, Offer};
use crate::instance_table::{LocalInstance, OwnPoints};
use crate::service::clients::{ClientsError, ExportedClients};
use crate::service::permit::Reason;
use crate::status::ExternalState;
use crate::{
    ExternalConfig, ExternalInstance, ExternalReport, InstanceEntry, Instances, Service,
    ServiceSettings,
};

/// Builds the descriptor of a public, anonymous service. Forwards to [`descriptor::build`].
pub fn build_descriptor(
    period: &PeriodKeys,
    points: &[(usize, IntroPointDesc)],
    revision: u64,
    offer: &Offer,
    params: &NetParameters,
    now: SystemTime,
    rng: &mut dyn CryptoRng,
) -> Result<Descriptor, DescriptorError> {
    descriptor::build(period, points, revision, offer, params, now, rng)
}

#[doc(hidden)]
impl Instances {
    /// Create a service that has introduction points on every instance.
    pub fn add_service(
        &self,
        settings: ServiceSettings,
        externals: Vec<ExternalConfig>,
        overload: Arc<Overload>,
    ) -> Arc<Service> {
        self.create_service(settings, externals, overload, None)
    }
}

#[doc(hidden)]
impl Service {
    /// Create a service that shares its instances with no other service. `instances` is the number
    /// of in-process instances. This crate's tests use this constructor too.
    pub fn new(
        settings: ServiceSettings,
        instances: usize,
        externals: Vec<ExternalConfig>,
        overload: Arc<Overload>,
    ) -> Arc<Service> {
        let count = u16::try_from(instances).expect("an instance's number has 16 bits");
        Instances::new(count, count).add_service(settings, externals, overload)
    }

    #[deprecated = "use `publish_right.is_withheld(Reason::HandedOver)`"]
    pub fn is_handed_over(&self) -> bool {
        self.publish_right.is_withheld(Reason::HandedOver)
    }

    #[deprecated = "use `withhold` and `give_back` of `publish_right`"]
    pub fn set_handed_over(&self, handed_over: bool) {
        if handed_over {
            self.publish_right.withhold(Reason::HandedOver);
        } else {
            self.publish_right.give_back(Reason::HandedOver);
        }
    }

    #[deprecated = "use `note_core_down`"]
    pub fn note_instance_down(&self, instance: usize) {
        if let Some(local) = self.local_instances().iter().find(|local| local.number() == instance)
        {
            local.set_alive(false);
            self.set_points(local, Vec::new());
        }
    }

    pub fn is_named_here(&self) -> bool {
        self.is_selected_here()
    }

    pub fn set_named_here(&self, named: bool) {
        self.set_selected_here(named);
    }

    pub fn names_machine_of(&self, instance: usize) -> bool {
        self.is_machine_selected(instance)
    }

    pub fn names_external(&self, external: &ExternalInstance) -> bool {
        self.is_external_selected(external)
    }

    pub fn set_external_named(&self, external: &ExternalInstance, named: bool) {
        self.set_external_selected(external, named);
    }
}

#[doc(hidden)]
impl ExternalInstance {
    pub fn is_named(&self) -> bool {
        self.is_selected()
    }

    pub fn now(&self) -> ExternalReport {
        self.last_report()
    }
}

/// Defines methods of `Service` that forward to the methods of the same name on its field `table`.
/// `Service` dereferences to that table, but `Deref` does not apply to calls of the form
/// `Service::name(..)`.
macro_rules! forward_to_table {
    ($($method:ident($($name:ident: $argument:ty),*) $(-> $result:ty)?;)*) => {
        #[doc(hidden)]
        impl Service {
            $(
                pub fn $method(&self, $($name: $argument),*) $(-> $result)? {
                    self.table.$method($($name),*)
                }
            )*
        }
    };
}

forward_to_table! {
    close_circuit(circuit: CircuitId) -> bool;
    close_circuits();
    has_circuit(circuit: CircuitId) -> bool;
    has_points() -> bool;
    has_points_everywhere() -> bool;
    is_found_here() -> bool;
    is_in_grace(now: Instant) -> bool;
    local_percent() -> u8;
    note_core_down(core: u16);
    open_circuits() -> usize;
    own_points() -> OwnPoints;
    relays_today() -> usize;
    retire_points(grace_ends: Instant);
    set_given_up(local: &LocalInstance, why: Option<&'static str>) -> bool;
    set_local_percent(percent: u8);
    set_roles(roles: &[(Arc<LocalInstance>, Role)]);
}

#[doc(hidden)]
impl Service {
    pub fn inherit_points(&self, older: Option<&Service>, state_dir: &Path, keys: &ServiceKeys) {
        self.inherit_masked_points(older, state_dir, crate::FileMask::default(), keys);
    }
}

/// Defines deprecated methods that forward to their new names: `old = new(arguments) -> result;`.
macro_rules! renamed {
    ($type:ty: $($old:ident = $new:ident($($name:ident: $argument:ty),*) $(-> $result:ty)?;)*) => {
        #[doc(hidden)]
        impl $type {
            $(
                #[deprecated = concat!("use `", stringify!($new), "`")]
                pub fn $old(&self, $($name: $argument),*) $(-> $result)? {
                    self.$new($($name),*)
                }
            )*
        }
    };
}

renamed! { Instances:
    seat = add_service(
        settings: ServiceSettings, externals: Vec<ExternalConfig>, overload: Arc<Overload>
    ) -> Arc<Service>;
}

renamed! { Service:
    clients_update = export_clients() -> Option<ExportedClients>;
    follow_clients = import_clients(update: &ExportedClients);
    follow_client_book = import_stored_clients() -> Result<(), ClientsError>;
    seats = local_instances() -> Arc<[Arc<LocalInstance>]>;
    seat_of = local_instance_of(entry: &Arc<InstanceEntry>) -> Option<Arc<LocalInstance>>;
    guests = external_instances() -> Arc<[Arc<ExternalInstance>]>;
    add_guest = add_external(config: ExternalConfig) -> Arc<ExternalInstance>;
    remove_guest = remove_external(external: &Arc<ExternalInstance>);
    names_guest = is_external_selected(external: &ExternalInstance) -> bool;
    set_guest_leaves = set_external_leaves(external: &ExternalInstance, leaves: bool);
    set_guest_named = set_external_selected(external: &ExternalInstance, named: bool);
    set_guest_percent = set_external_percent(external: &ExternalInstance, percent: u8);
    set_guest_points = set_external_points(
        external: &ExternalInstance, points: Vec<IntroPointDesc>, increment: Option<NonZeroU8>
    );
    set_guest_state = set_external_state(
        external: &ExternalInstance, state: ExternalState, reason: Option<String>
    );
}
