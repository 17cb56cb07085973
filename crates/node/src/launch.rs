//! Starts the services of a checked configuration. The binary and an embedding program share this
//! code.
//!
//! [`Launch::spawn`] first runs the checks of [`crate::preflight`], before anything is written and
//! before a thread runs. It then chooses the `Resources` of this machine, and has the module
//! `lifecycle::start` open the state directory and make the components.

use std::collections::BTreeMap;
use std::sync::Arc;

use rustbalance_config::{FullConfig, workload};
use rustbalance_host::sizing;
use rustbalance_proxy::handler::Handlers;
use rustbalance_proxy::passed::PassedSockets;
use rustbalance_runtime::IoChoice;
use rustbalance_types::log_book::LogBook;
use rustbalance_vault::MasterKey;
use rustbalance_vault::unlock::Unlocker;
use tokio::sync::mpsc;

use crate::commands::reload_queue::{ReloadQueue, ReloadRequest};
use crate::error::{Error, ErrorKind};
use crate::keys::provided_keys::provide_keys;
use crate::keys::vault::SealedKeysContext;
use crate::lifecycle::start::{self, ProgramInputs, start_error};
use crate::lifecycle::wanted_services::wanted_services;
use crate::notice::Notice;
use crate::preflight::state_files::full_disk_warning;
use crate::preflight::{self, CheckedInputs, StartKind};
use crate::resources::Resources;
use crate::resources::capacity;
use crate::running::Running;
use crate::running::test_client::TestClient;

/// Starts the services of a configuration.
///
/// Call [`Launch::new_full`], then any of the optional setters, then [`Launch::spawn`]. The
/// services run on threads of their own, so the caller needs no async runtime.
#[derive(Debug)]
pub struct Launch {
    config: FullConfig,
    program: ProgramInputs,
    io: IoChoice,
    take_over: bool,
    /// The keys from the program, by service.
    keys: BTreeMap<String, MasterKey>,
    reloads: ReloadQueue,
}

/// What the `rustbalance` binary gives to a start, and an embedding program cannot.
#[derive(Debug)]
pub struct BinaryOptions {
    /// io_uring or epoll, for the data cores.
    pub io: IoChoice,
    /// Sockets that are already bound. A listener with the address of such a socket accepts on that
    /// socket instead of binding its own.
    pub sockets: PassedSockets,
    /// Opens sealed (encrypted) key files, and may prompt the operator.
    pub unlocker: Unlocker,
    /// Gets each `rustbalance reload`, and each `SIGNAL RELOAD` of the control port. Without such a
    /// queue, they are refused.
    pub reloads: Option<mpsc::Sender<ReloadRequest>>,
}

impl BinaryOptions {
    /// Prepare to serve `config` with these options.
    pub fn launch(self, config: FullConfig) -> Launch {
        let BinaryOptions { io, sockets, unlocker, reloads } = self;
        let program = ProgramInputs {
            handlers: Handlers::default(),
            sockets,
            unlocker,
            trim: None,
            log_book: None,
            uses_tor: true,
        };
        Launch { config, program, io, take_over: false, keys: BTreeMap::new(), reloads }
    }
}

impl Launch {
    /// Prepare to serve `config`. Nothing is read, written or started before [`Launch::spawn`].
    pub fn new_full(config: FullConfig) -> Launch {
        let options = BinaryOptions {
            io: IoChoice::default(),
            sockets: PassedSockets::default(),
            unlocker: Unlocker::new(config.vault.unlock.clone()),
            reloads: None,
        };
        options.launch(config)
    }

    /// Provide handlers: backends inside the program, which the configuration refers to as
    /// `handler:NAME`. The start fails if the configuration names a handler that is not among them.
    #[must_use]
    pub fn handlers(mut self, handlers: Handlers) -> Launch {
        self.program.handlers = handlers;
        self
    }

    /// Serve the configured `service` with a master key from the program's memory.
    ///
    /// No node of the cluster stores this key, or credentials that are derived from it. So the
    /// program has to keep it: when all nodes have stopped, the service stays locked until one of
    /// them gets the key again, here or by [`Running::provide_key`].
    ///
    /// After [`Running::lock_cluster_keys`], only `provide_key` opens the cluster again.
    ///
    /// The start fails if the service has a key file, or has had another key from memory.
    #[must_use]
    pub fn key(mut self, service: &str, key: MasterKey) -> Launch {
        self.keys.insert(service.to_owned(), key);
        self
    }

    /// Provide a function that returns the allocator's cached memory of the calling thread to the
    /// kernel, as mimalloc's `mi_collect` does.
    ///
    /// While memory is short, the cores call `trim` one after another. `trim` must be quick, since
    /// the core serves no client meanwhile. Without such a function, the memory of closed circuits
    /// and streams counts against `memory_max` until other clients reuse it.
    #[must_use]
    pub fn trim(mut self, trim: fn()) -> Launch {
        self.program.trim = Some(trim);
        self
    }

    /// Share the program's log with `rustbalance events`, `rustbalance log` and the dashboard.
    /// Without it, they answer that there is no log.
    #[must_use]
    pub fn log_book(mut self, log_book: Arc<dyn LogBook>) -> Launch {
        self.program.log_book = Some(log_book);
        self
    }

    /// Replace the process that runs with this configuration's state directory, without
    /// interrupting the service: this process publishes first, and then the old one drains and
    /// ends.
    ///
    /// A key from memory has to be given to [`Launch::key`] again. If no such process runs, or
    /// without the feature `admin`, the start is an ordinary one.
    #[must_use]
    pub fn take_over(self, take_over: bool) -> Launch {
        Launch { take_over, ..self }
    }

    /// Check the configuration against this machine, and start the threads.
    ///
    /// Returns before anything is published: await [`Running::ready`] for that. A service
    /// without a key gets a new one, unless the configuration names the key's file or the machine
    /// is a member of a cluster. A service that would lose its address or a protection is withheld
    /// with a warning, unless no other is left. `notify` receives each [`Notice`] before this
    /// returns.
    ///
    /// Blocks while it reads files, and for about a second for each sealed key. In async code, call
    /// it through `tokio::task::spawn_blocking`.
    ///
    /// # Errors
    /// [`Error`]; no service runs then. The checks of the configuration come before the first
    /// write.
    pub fn spawn(self, mut notify: impl FnMut(Notice)) -> Result<Running, Error> {
        let Launch { config, program, io, take_over, keys, reloads } = self;
        let ProgramInputs { handlers, sockets, unlocker, .. } = &program;
        let start_kind = if take_over { StartKind::Upgrade } else { StartKind::Normal };
        provide_keys(keys, &config, unlocker, &mut notify)?;
        // Existing keys are read now, so that a refused start writes nothing.
        let CheckedInputs { arti, keys } =
            preflight::check(&config, handlers, sockets, start_kind, unlocker)?;
        let cpus = sizing::plan(&workload(&config));
        let mut warnings = capacity::warnings(&config);
        warnings.extend_from_slice(&cpus.warnings);
        warnings.extend(preflight::unused_socket_warnings(sockets, &config));
        warnings.extend(preflight::address_warnings(&config));
        warnings.extend(full_disk_warning(&config.state_dir));
        warnings.into_iter().map(Notice::Warning).for_each(&mut notify);
        let resources = Resources::choose(&config, cpus, arti, io)?;
        let predecessor = start::find_predecessor(&config, &resources, take_over, &mut notify)?;
        let old = predecessor.as_ref();
        let (state_dir, resources) = start::open_state_dir(&config, resources, old)?;
        unlocker.store_placeholders().map_err(|error| Error::from_cause(ErrorKind::Key, error))?;
        let sealed_keys = SealedKeysContext { unlocker, served: Vec::new() };
        let wanted = wanted_services(&config, keys, &sealed_keys, old.is_some(), &mut notify)?;
        let withheld = wanted.comparison.withheld.iter().map(ToString::to_string);
        withheld.map(Notice::Warning).for_each(&mut notify);
        let process = start::prepare(config, resources, state_dir, program, wanted, old)?;
        Running::spawn(process, predecessor, reloads).map_err(start_error)
    }

    /// As [`Launch::spawn`], for a program's own tests: nothing connects to the Tor network, and
    /// the [`TestClient`] opens streams in place of real clients.
    ///
    /// Every service counts as published at once, and no running process is taken over. The state
    /// directory is used as always, so give the test a temporary one. Blocks as `spawn` does.
    ///
    /// # Errors
    /// As [`Launch::spawn`].
    pub fn spawn_without_tor(
        mut self,
        notify: impl FnMut(Notice),
    ) -> Result<(Running, TestClient), Error> {
        self.program.uses_tor = false;
        let running = self.take_over(false).spawn(notify)?;
        let client = TestClient::new(&running.components, &running.calls);
        Ok((running, client))
    }
}
