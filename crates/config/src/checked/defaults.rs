//! Implements `Default` for the types that hold the configuration's checked tables. Each default is
//! the result of checking an empty table, so default values are declared only in [`crate::keys`].
//! The type of `[hydra]` is the exception: the crate `policy` defines it and its `Default`.

use std::path::{Path, PathBuf};

use super::admin::check_admin;
use super::check::{check_log, check_turbo, check_vault};
use super::checker::Checker;
use super::cluster::check_cluster;
use super::ctor::check_ctor;
use crate::settings::{
    AdminConfig, ClusterConfig, ClusterHydraConfig, CtorConfig, LogConfig, RouletteConfig,
    TurboConfig, VaultConfig,
};

/// Runs `check` on an empty table and returns the result.
fn check_empty<R: Default, T>(check: impl FnOnce(&R, &mut Checker<'_>) -> T) -> T {
    let mut problems = Vec::new();
    let checked = check(&R::default(), &mut Checker::new(PathBuf::new(), &mut problems));
    debug_assert!(problems.is_empty(), "a default fails its own check: {problems:?}");
    checked
}

/// Implements `Default` for each `Type = value;` line.
macro_rules! defaults {
    ($($table:ty = $value:expr;)*) => {
        $(impl Default for $table {
            fn default() -> $table {
                $value
            }
        })*
    };
}

defaults! {
    AdminConfig = check_empty(|raw, checker| check_admin(raw, Path::new("/"), checker));
    ClusterConfig = check_empty(check_cluster);
    ClusterHydraConfig = ClusterConfig::default().hydra;
    CtorConfig = check_empty(|raw, checker| check_ctor(raw, Path::new("/"), &[], checker));
    LogConfig = check_empty(check_log);
    RouletteConfig = ClusterConfig::default().roulette;
    TurboConfig = check_empty(|raw, checker| check_turbo(raw, true, false, checker))
        .expect("the defaults pass their check");
    VaultConfig = check_empty(check_vault);
}

#[cfg(test)]
mod tests {
    use super::check_empty;
    use crate::HydraConfig;
    use crate::checked::hydra::check_hydra;

    #[test]
    fn the_default_of_hydra_is_that_of_an_empty_table() {
        assert_eq!(
            check_empty(|raw, checker| check_hydra(raw, None, checker)),
            HydraConfig::default()
        );
    }
}
