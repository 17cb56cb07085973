//! Checks the table `[ctor]` of the configuration file: the C tor daemons that RustBalance starts
//! as further instances. Called by `check`.

use std::path::{Path, PathBuf};

use super::checker::Checker;
use crate::address::{self, AddressError};
use crate::keys::RawCtor;
use crate::limits::{CTOR_INSTANCES_MAX, SOCKET_SUFFIX_BYTES_MAX};
use crate::service::ServiceConfig;
use crate::settings::CtorConfig;

/// Checks `[ctor]`, including the length of the daemons' socket paths below `state_dir`.
pub(super) fn check_ctor(
    raw: &RawCtor,
    state_dir: &Path,
    services: &[ServiceConfig],
    checker: &mut Checker<'_>,
) -> CtorConfig {
    let instances = checker.within(raw.instances(), 0..=CTOR_INSTANCES_MAX);
    let binary = match raw.binary().at {
        // A name without a slash stays as it is, to be looked up in `PATH` later.
        entry if !entry.value.is_empty() && !entry.value.contains('/') => {
            PathBuf::from(entry.value)
        }
        entry => checker.path(&entry),
    };
    let extra = raw.extra_torrc().at;
    let extra_torrc = (!extra.value.is_empty()).then(|| checker.path(&extra));
    let ctor = CtorConfig { instances, binary, extra_torrc };
    if let (Some(entry), Err(error)) = (&raw.instances, check_sockets(&ctor, state_dir, services)) {
        let fix = "use a shorter state_dir or a shorter name for the service";
        checker.problems.push(entry.problem(error.reason(), fix));
    }
    ctor
}

/// Checks that the path of each daemon's socket is short enough for a unix socket address.
pub(super) fn check_sockets(
    ctor: &CtorConfig,
    state_dir: &Path,
    services: &[ServiceConfig],
) -> Result<(), AddressError> {
    if ctor.instances == 0 {
        return Ok(());
    }
    // The last daemon has the highest number, and so the longest paths.
    let directory = CtorConfig::daemon_dir(state_dir, ctor.instances);
    services.iter().try_for_each(|service| {
        let mut bind_path = CtorConfig::socket(&directory, &service.settings.name).into_os_string();
        // The socket is first bound under a longer, temporary name.
        bind_path.push("x".repeat(SOCKET_SUFFIX_BYTES_MAX));
        address::check_unix_path(Path::new(&bind_path))
    })
}
