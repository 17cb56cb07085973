//! The vanguards of the engine's circuits (vanguards-spec).
//!
//! arti exposes its vanguard sets only by storing them, and stores them only in the mode `full`. In
//! that mode the engine and arti use the same sets. In the mode `lite` a second vanguard manager
//! keeps a separate set for the engine, in memory.

use std::sync::{Arc, PoisonError, RwLock};
use std::time::SystemTime;

use rustbalance_link::CoreRuntime;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use tor_config::ExplicitOrAuto;
use tor_guardmgr::vanguards::VanguardMgr;
use tor_guardmgr::{VanguardConfigBuilder, VanguardMode};
use tor_linkspec::RelayIds;
use tor_netdir::NetDirProvider;
use tor_persist::{Error, LockStatus, StateMgr};

use crate::error::{StackError, cannot};

#[derive(Debug, Default, Deserialize)]
pub(super) struct VanguardSets {
    /// The second hops.
    pub(super) l2_vanguards: Vec<StoredVanguard>,
    /// The third hops.
    pub(super) l3_vanguards: Vec<StoredVanguard>,
}

#[derive(Debug, Deserialize)]
pub(super) struct StoredVanguard {
    pub(super) id: RelayIds,
    /// When the vanguard expires, to the nanosecond: drawn at random, and known only to this
    /// machine.
    pub(super) when: SystemTime,
}

/// The sets that a manager has stored last. Clones share them.
#[derive(Clone, Debug, Default)]
pub(crate) struct StoredVanguards(Arc<RwLock<Arc<VanguardSets>>>);

impl StoredVanguards {
    /// Record the sets that a vanguard manager stores. If they cannot be parsed the sets become
    /// empty, so no circuit is built.
    pub(crate) fn note(&self, sets: &impl Serialize) {
        let sets = serde_json::to_value(sets).and_then(serde_json::from_value);
        let sets = sets.inspect_err(|_| tracing::error!("arti's vanguards cannot be read"));
        *self.0.write().unwrap_or_else(PoisonError::into_inner) =
            Arc::new(sets.unwrap_or_default());
    }

    pub(super) fn sets(&self) -> Arc<VanguardSets> {
        Arc::clone(&self.0.read().unwrap_or_else(PoisonError::into_inner))
    }

    /// Start a manager that stores its sets only in `self`. It runs until it is dropped.
    pub(super) fn manage(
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
