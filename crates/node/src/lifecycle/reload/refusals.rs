//! The changes that a reload refuses before it changes anything, because it cannot apply them and
//! must not leave them pending.

use std::path::absolute;

use rustbalance_config::{FullConfig, restart};
use rustbalance_onion::frontend::{NO_CLUSTER, NO_EXTERNALS};

use crate::error::Error;
use crate::preflight::{check_handlers, check_standby};
use crate::wiring::Components;

impl Components {
    /// Check that this process can apply `config` without a restart. `started_with` is the
    /// configuration of its start.
    pub(super) fn check_reloadable(
        &self,
        config: &FullConfig,
        started_with: &FullConfig,
    ) -> Result<(), Error> {
        let common = self.registry.common();
        if absolute(&config.state_dir).ok() != absolute(&common.state_dir).ok() {
            let error = "state_dir cannot change while the service runs: restart to change it";
            return Err(Error::config(vec![error.to_owned()]));
        }
        if config.single_onion.is_some() != common.is_single_onion {
            let error = "[single_onion] cannot change while the service runs: restart to change it";
            return Err(Error::config(vec![error.to_owned()]));
        }
        let mut pending = restart::protections(started_with, config);
        if self.daemons.has_other_extra(config) {
            pending.push("[ctor] extra_torrc".to_owned());
        }
        if !pending.is_empty() {
            return Err(Error::config(vec![format!(
                "{}: a reload cannot apply this change, and the process would go on without the \
                 protection; run `rustbalance upgrade` or restart, or take the change back",
                pending.join(", ")
            )]));
        }
        check_handlers(config, &common.handlers).map_err(Error::config)?;
        check_standby(config).map_err(Error::config)?;
        let has_pow = config.services.iter().any(|service| service.settings.pow.enabled);
        let has_daemons = !common.daemons.borrow().is_empty();
        if has_pow && has_daemons {
            let error = "[service.pow]: C tor daemons still run, and would refuse the clients that \
                         solve a puzzle; restart to apply this change";
            return Err(Error::config(vec![error.to_owned()]));
        }
        let has_frontend = config.services.iter().any(|service| service.settings.has_frontend());
        if has_frontend && (has_daemons || started_with.cluster.enabled) {
            let reason = if has_daemons { NO_EXTERNALS } else { NO_CLUSTER };
            let error = format!("master_onion_addresses: {reason}; restart to apply this change");
            return Err(Error::config(vec![error]));
        }
        Ok(())
    }
}
