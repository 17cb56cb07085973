//! Gives our circuit engine access to the vanguard sets that arti chooses (vanguards-spec).
//!
//! arti has no call that returns its vanguard sets. They can be seen only when its vanguard manager
//! writes them to storage, and it does so only in the mode `full`. In that mode the engine copies
//! the sets at each write, so the engine and arti use the same vanguards. In the mode `lite` this
//! module starts a second vanguard manager, in the mode `full`, whose storage is in memory. The
//! engine then has other vanguards than arti.

use std::sync::Arc;
use std::time::SystemTime;

use rustbalance_link::CoreRuntime;
use rustbalance_types::sync::RwLock;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use tor_config::ExplicitOrAuto;
use tor_guardmgr::vanguards::VanguardMgr;
use tor_guardmgr::{VanguardConfigBuilder, VanguardMode};
use tor_linkspec::RelayIds;
use tor_netdir::NetDirProvider;
use tor_persist::{Error, LockStatus, StateMgr};

use crate::error::{StackError, cannot};

/// The vanguard sets, in the format in which arti stores them.
#[derive(Debug, Default, Deserialize)]
pub(crate) struct VanguardSets {
    /// The vanguards of the second layer.
    pub(crate) l2_vanguards: Vec<StoredVanguard>,
    /// The vanguards of the third layer.
    pub(crate) l3_vanguards: Vec<StoredVanguard>,
}

#[derive(Debug, Deserialize)]
pub(crate) struct StoredVanguard {
    pub(crate) id: RelayIds,
    /// When the vanguard expires. This time is random, exact to the nanosecond, and known only to
    /// this machine, so it can serve as a secret.
    pub(crate) when: SystemTime,
}

/// The sets that a vanguard manager has stored most recently. Clones share them.
#[derive(Clone, Debug, Default)]
pub(crate) struct StoredVanguards(Arc<RwLock<Arc<VanguardSets>>>);

impl StoredVanguards {
    /// Record the sets that a vanguard manager stores. If they cannot be parsed the sets become
    /// empty, so no circuit is built.
    pub(crate) fn note(&self, sets: &impl Serialize) {
        let sets = serde_json::to_value(sets).and_then(serde_json::from_value);
        let sets = sets.inspect_err(|_| tracing::error!("arti's vanguards cannot be read"));
        *self.0.write() = Arc::new(sets.unwrap_or_default());
    }

    pub(crate) fn sets(&self) -> Arc<VanguardSets> {
        Arc::clone(&self.0.read())
    }

    /// Start a vanguard manager that stores its sets in `self`, and not on disk. The manager runs
    /// until it is dropped.
    pub(crate) fn start_manager(
        &self,
        directory: &Arc<dyn NetDirProvider>,
    ) -> Result<Arc<VanguardMgr<CoreRuntime>>, StackError> {
        let mut config = VanguardConfigBuilder::default();
        config.mode(ExplicitOrAuto::Explicit(VanguardMode::Full));
        let config = config.build().map_err(cannot("configure the engine's vanguards"))?;
        let vanguards = VanguardMgr::new(&config, CoreRuntime, self.clone(), true);
        let vanguards = Arc::new(vanguards.map_err(cannot("choose the engine's vanguards"))?);
        vanguards.launch_background_tasks(directory).map_err(cannot("rotate vanguards"))?;
        Ok(vanguards)
    }
}

impl StateMgr for StoredVanguards {
    fn load<D: DeserializeOwned>(&self, _: &str) -> Result<Option<D>, Error> {
        Ok(None)
    }

    fn store<S: Serialize>(&self, _: &str, sets: &S) -> Result<(), Error> {
        self.note(sets);
        Ok(())
    }

    fn can_store(&self) -> bool {
        true
    }

    fn try_lock(&self) -> Result<LockStatus, Error> {
        Ok(LockStatus::AlreadyHeld)
    }

    fn unlock(&self) -> Result<(), Error> {
        Ok(())
    }
}
