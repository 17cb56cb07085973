//! Makes and starts arti's link, guard and circuit managers for one `TorStack`.

use std::path::PathBuf;
use std::sync::Arc;

use rustbalance_link::CoreRuntime;
use rustbalance_link::group::restrict_links;
use rustbalance_link::rtcompat::without_spawning;
use rustbalance_types::sync::RwLock;
use tor_chanmgr::{ChanMgr, ChanMgrConfig, Dormancy};
use tor_circmgr::CircMgr;
use tor_guardmgr::{GuardMgr, VanguardConfig, VanguardMode};
use tor_netdir::NetDirProvider;
use tor_netdir::params::NetParameters;
use tor_persist::{FsStateMgr, StateMgr as _};
use tor_rtcompat::scheduler::TaskHandle;

use super::inherited_links::{self, VerifiedLinks};
use crate::advance_builds::AdvanceBuilds;
use crate::config::{ArtiSettings, report};
use crate::create_limit::CreateLimit;
use crate::engine::StackPaths;
use crate::error::{StackError, cannot};
use crate::guards::GuardSupervisor;
use crate::health::StackHealth;
use crate::load::Load;
use crate::partition::GuardPlan;
use crate::partition::kept_guards::KeptGuards;
use crate::quota::QueueQuota;
use crate::state::{GUARDS, StateFiles};
use crate::turns::GuardShare;

pub(super) struct Managers {
    /// The guard manager, which also has the persistent guard state and the clock skew.
    pub(super) guards: Arc<GuardSupervisor>,
    /// The circuit manager, on which every pool is built.
    pub(super) circmgr: Arc<CircMgr<CoreRuntime>>,
    pub(super) chanmgr: Arc<ChanMgr<CoreRuntime>>,
    /// Where guards and vanguards are kept.
    pub(super) state: StateFiles,
    /// The links that this process has inherited from another one.
    pub(super) inherited: VerifiedLinks,
}

impl Managers {
    /// Makes the managers of stack `number`, which keep their guards and vanguards in `state`.
    pub(super) fn new(
        settings: &ArtiSettings,
        state: StateFiles,
        number: u16,
        queue_quota: &QueueQuota,
        create_limit: Arc<RwLock<CreateLimit>>,
    ) -> Result<Managers, StackError> {
        let runtime = CoreRuntime;
        let config = settings.config();
        restrict_links(settings.reachable_addrs());
        let proxy = settings.proxy.as_ref().filter(|_| number == 0);
        if proxy.is_some_and(|proxy| !proxy.address.ip().is_loopback()) {
            tracing::warn!("outbound_proxy is not on loopback: the way to it shows the guards");
        }
        let params = NetParameters::from_map(&settings.override_net_params);
        let chanmgr = ChanMgr::new(
            runtime,
            ChanMgrConfig::new(settings.channel.clone()),
            Dormancy::Active,
            &params,
            Arc::clone(&queue_quota.tracker),
        )
        .map_err(cannot("start the link manager"))?;
        let inherited = inherited_links::verify(number, &chanmgr);
        let chanmgr = Arc::new(chanmgr);
        let (guardmgr, tasks) = without_spawning(|| {
            GuardMgr::new(runtime, state.clone(), config).map_err(cannot("start the guard manager"))
        });
        let vanguard_layers = match AsRef::<VanguardConfig>::as_ref(config).mode() {
            VanguardMode::Disabled => 0,
            VanguardMode::Lite => 1,
            _ => 2,
        };
        let health =
            StackHealth::new(number, vanguard_layers, settings.has_native_circuits(), create_limit);
        let guards = GuardSupervisor::start(guardmgr?, tasks, Arc::clone(&chanmgr), number, health);
        let circmgr =
            CircMgr::new(config, state.clone(), &runtime, Arc::clone(&chanmgr), &guards.manager)
                .map_err(cannot("start the circuit manager"))?;
        Ok(Managers { guards, circmgr: Arc::new(circmgr), chanmgr, state, inherited })
    }

    /// Start the managers' background tasks on the calling core. `share` is this process's part of
    /// the guards' rate limit, if another process uses the same guards. Returns the handles of the
    /// circuit manager's tasks, wrapped in [`AdvanceBuilds`], and those of the link manager's
    /// tasks.
    pub(super) fn launch(
        &self,
        directory: &Arc<dyn NetDirProvider>,
        share: Option<GuardShare>,
    ) -> Result<(AdvanceBuilds, Vec<TaskHandle>), StackError> {
        let _ = self.guards.directory.set(Arc::downgrade(directory));
        self.state.spawn_refresh();
        let circuits = self
            .circmgr
            .launch_background_tasks(&CoreRuntime, directory, self.state.clone())
            .map_err(cannot("start the circuit manager's tasks"))?;
        let links = self
            .chanmgr
            .launch_background_tasks(&CoreRuntime, Arc::clone(directory))
            .map_err(cannot("start the link manager's tasks"))?;
        Ok((AdvanceBuilds::new(circuits, share), links))
    }

    /// Create the state that the circuit engines of the stack share. Returns `None` if
    /// clients' circuits run on arti instead of on our own engine.
    pub(super) fn paths(
        &self,
        settings: &ArtiSettings,
        load: &Arc<Load>,
        directory: &Arc<dyn NetDirProvider>,
        queue_quota: &QueueQuota,
    ) -> Result<Option<Arc<StackPaths>>, StackError> {
        let guards = Arc::clone(&self.guards);
        let links = Arc::clone(&self.chanmgr);
        let load = Arc::clone(load);
        let directory = Arc::clone(directory);
        let state = self.state.clone();
        let memory = Arc::clone(&queue_quota.engines);
        let paths = || StackPaths::new(settings, guards, links, load, directory, state, memory);
        let paths = settings.has_native_circuits().then(paths).transpose()?;
        if let Some(direct) = paths.as_ref().and_then(|paths| paths.direct.as_ref()) {
            direct.count_inherited(&self.inherited.direct);
        }
        Ok(paths.map(Arc::new))
    }
}

/// Returns the directory of each stack's storage: `state`, or `state-N` for stack N above 0, next
/// to the cache of the Tor directory.
fn state_dirs(settings: &ArtiSettings) -> Result<impl Fn(u16) -> PathBuf + use<>, StackError> {
    let directory = settings.config().dir_mgr_config();
    let cache_dir = directory.map_err(cannot("read arti's configuration"))?.cache_dir;
    Ok(move |stack| match stack {
        0 => cache_dir.with_file_name("state"),
        _ => cache_dir.with_file_name(format!("state-{stack}")),
    })
}

/// Reads which guards the stacks of `plan` have had. A file that cannot be read is skipped here,
/// and ends the start of its stack. Blocks.
pub(super) fn read_kept_guards(
    settings: &ArtiSettings,
    plan: GuardPlan,
) -> Result<KeptGuards, StackError> {
    let state_dir = state_dirs(settings)?;
    let stored = |leader| {
        let dir = Some(state_dir(leader)).filter(|dir| dir.exists())?;
        let files = FsStateMgr::from_path_and_mistrust(dir, settings.config().fs_mistrust());
        files.ok()?.load(GUARDS).ok()?
    };
    Ok(KeptGuards::new(&Vec::from_iter(
        plan.leaders().map(|leader| stored(leader).unwrap_or_default()),
    )))
}

/// Opens the storage of stack `number`. Blocks.
pub(super) fn open_state(
    settings: &ArtiSettings,
    plan: GuardPlan,
    number: u16,
) -> Result<StateFiles, StackError> {
    let config = settings.config();
    let state_dir = state_dirs(settings)?;
    let state_error = |error: tor_persist::Error| StackError::State {
        path: state_dir(number),
        problem: report(&error),
    };
    let files = |stack| {
        let files = FsStateMgr::from_path_and_mistrust(state_dir(stack), config.fs_mistrust());
        files.map_err(state_error)
    };
    // If another stack chooses this stack's guards, they are read from that stack's files.
    let leader = Some(plan.leader(number)).filter(|leader| *leader != number);
    let leader = leader.map(files).transpose()?;
    let had_several_stacks = plan.stacks() > 1 || state_dir(1).exists();
    let state = StateFiles::open(files(number)?, leader, had_several_stacks);
    let state = state.map_err(|error| state_error(*error))?;
    // With `shares_state` another process may hold the lock, which is no error. This process takes
    // the lock once the other one has ended.
    if !state.holds_own_lock() && !settings.shares_state {
        return Err(StackError::Locked { path: state_dir(number) });
    }
    Ok(state)
}
