//! The `Default` of a checked table is what its check makes of a table in which nothing was typed:
//! the declarations in [`crate::keys`] hold the only defaults. Hydra has its own, in `policy`.

use std::path::{Path, PathBuf};

use super::admin::check_admin;
use super::check::{check_log, check_turbo, check_vault};
use super::checker::Checker;
use super::cluster::check_cluster;
use super::ctor::check_ctor;
use crate::full::ConfigExtension;
use crate::settings::{Admin, Cluster, ClusterHydra, Ctor, Log, Roulette, Turbo, Vault};

/// What `check` makes of an empty table.
fn of_empty<R: Default, T>(check: impl FnOnce(&R, &mut Checker<'_>) -> T) -> T {
    let (problems, warnings) = (&mut Vec::new(), Vec::new());
    let extension = ConfigExtension::default();
    let mut checker = Checker { base: PathBuf::new(), problems, warnings, serves: true, extension };
    let checked = check(&R::default(), &mut checker);
    debug_assert!(problems.is_empty(), "a default fails its own check: {problems:?}");
    checked
}

/// `Default` for each of these types.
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
    Admin = of_empty(|raw, checker| check_admin(raw, Path::new("/"), checker));
    Cluster = of_empty(check_cluster);
    ClusterHydra = Cluster::default().hydra;
    Ctor = of_empty(|raw, checker| check_ctor(raw, Path::new("/"), &[], checker));
    Log = of_empty(check_log);
    Roulette = Cluster::default().roulette;
    Turbo = of_empty(|raw, checker| check_turbo(raw, true, false, checker))
        .expect("the defaults pass their check");
    Vault = of_empty(check_vault);
}

#[cfg(test)]
mod tests {
    use super::of_empty;
    use crate::checked::Hydra;
    use crate::checked::hydra::check_hydra;

    #[test]
    fn the_default_of_hydra_is_that_of_an_empty_table() {
        assert_eq!(of_empty(|raw, checker| check_hydra(raw, None, checker)), Hydra::default());
    }
}
