//! The part of a configuration that concerns the machine. The crate `config` fills it in. The crate
//! `host` reads it to plan the use of CPUs, and to tune the kernel.

use std::collections::BTreeSet;
use std::path::PathBuf;

/// The CPUs, ports and files that a configuration uses on its machine.
#[derive(Clone, Debug)]
pub struct Workload {
    /// The configuration file, if there is one.
    pub config_file: Option<PathBuf>,
    /// The state directory.
    pub state_dir: PathBuf,
    /// The number of instances in this process.
    pub turbo: TurboCount,
    /// `[turbo] cores`: the CPUs that the operator has chosen for the data cores.
    pub cores: Option<Vec<usize>>,
    /// `[turbo] pin`: whether threads and C tor daemons are pinned to CPUs.
    pub is_pinned: bool,
    /// `[ctor] instances`: the number of C tor daemons.
    pub daemons: u16,
    /// The TCP ports on which RustBalance listens, and the ports of its backends on loopback.
    pub listener_ports: BTreeSet<u16>,
}

/// The keys of `[turbo]` that decide the number of instances.
#[derive(Clone, Copy, Debug)]
pub struct TurboCount {
    /// If it is `false`, one instance runs.
    pub enabled: bool,
    /// `None` for `"auto"`.
    pub instances: Option<u16>,
}
