//! [`Resources`]: what a configuration comes to on this machine. A start chooses them once.

pub mod capacity;

use rustbalance_config::{FullConfig, workload};
use rustbalance_host::cpus::Plan;
use rustbalance_host::sizing::{self, TurboOptions};
use rustbalance_runtime::{Io, IoChoice, driver, memory, pinning};
use rustbalance_status::Engine;
use rustbalance_tor::ArtiSettings;

use crate::daemons::DaemonOptions;
use crate::error::Error;
use crate::limits;

/// The CPUs, the I/O driver, the memory and the Tor stacks with which a process has started.
pub(crate) struct Resources {
    /// The assignment of the data cores and the control core to CPUs.
    pub(crate) cpus: Plan,
    /// The I/O driver of the data cores.
    pub(crate) io: Io,
    /// Whether a data core falls back to epoll if it cannot create an io_uring.
    pub(crate) io_falls_back: bool,
    /// Whether each data core runs an instance of every service. If not, data cores only serve the
    /// clients of listeners.
    pub(crate) in_process: bool,
    /// The configured number of instances, and the operator's choice from `rustbalance turbo`;
    /// `None` if the number cannot be changed at run time.
    pub(crate) turbo: Option<TurboOptions>,
    /// The C tor daemons that this process runs.
    pub(crate) daemons: DaemonOptions,
    /// The number of Tor stacks, at most one for each instance.
    pub(crate) stacks: u16,
    /// `memory_max` in bytes, if that is known.
    pub(crate) memory_bytes_max: Option<u64>,
    /// arti's configuration, with its queues bounded to their part of the memory.
    pub(crate) arti: ArtiSettings,
}

impl Resources {
    /// Applies `config` to this machine, whose CPUs are assigned as `cpus` says. Writes nothing.
    pub(crate) fn choose(
        config: &FullConfig,
        cpus: Plan,
        arti: ArtiSettings,
        io: IoChoice,
    ) -> Result<Resources, Error> {
        let turbo = sizing::turbo_options(&workload(config));
        let mut daemons = DaemonOptions::of(config, &cpus).map_err(Error::config)?;
        // Without an in-process instance, `rustbalance turbo` sets the number of daemons.
        if let Some(turbo) = turbo.filter(|turbo| turbo.engine == Engine::Ctor) {
            daemons.instances = turbo.setting().count();
        }
        let io_falls_back = io != IoChoice::Uring;
        let io = driver::choose(io, cpus.data.len()).map_err(|error| {
            Error::config(vec![format!("--io uring: {error}; or write auto or epoll")])
        })?;
        let memory_bytes_max = config.memory_max.bytes(memory::available_bytes());
        let arti = match memory_bytes_max {
            Some(max) => arti.bounded(max / 100 * limits::MEMORY_QUEUES_PERCENT),
            None => arti,
        };
        let in_process = config.turbo.instance_count(pinning::available_cores().len()) > 0;
        let instances = if in_process { u16::try_from(cpus.data.len()).unwrap_or(1) } else { 0 };
        let stacks = capacity::stack_count(config, instances);
        Ok(Resources {
            cpus,
            io,
            io_falls_back,
            in_process,
            turbo,
            daemons,
            stacks,
            memory_bytes_max,
            arti,
        })
    }
}
