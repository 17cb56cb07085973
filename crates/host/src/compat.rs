//! Functions that remain only because they are part of the released library API. The program no
//! longer calls them; `src/compat/` re-exports them.

use std::path::Path;

use crate::cpus::{self, Plan};
use crate::topology::Topology;

/// Plans the pinning of threads as [`cpus::plan`] does, but for the given `cpus` and without a
/// cgroup CPU quota. `explicit` lists the CPUs that the operator has chosen for the data cores.
pub fn plan_on(cpus: &[usize], instances: Option<usize>, explicit: Option<&[usize]>) -> Plan {
    cpus::plan_for_topology(&Topology::read(Path::new("/"), cpus), None, instances, explicit)
}
