//! Loads the configuration for a subcommand, from the files or flags on its command line.

use std::path::Path;

use nix::unistd::{AccessFlags, access};
use rustbalance_config::{ConfigError, FullConfig, from_backends, trust_group, with_overrides};

use crate::args::RunArgs;
use crate::importers::onionbalance::OnionBalance;
use crate::onionbalance;
use crate::service_user::ServiceUser;

/// Returns the configuration for `rustbalance run`. Loads it from the files that `args` names, or
/// builds it from the flags if `args` names no file.
///
/// # Errors
/// One message for each mistake in the configuration.
pub(crate) fn from_run_args(args: &RunArgs) -> Result<FullConfig, Vec<String>> {
    let config = match (&args.onionbalance, &args.config) {
        (Some(file), _) => onionbalance::config(file.as_deref(), args)?,
        (None, Some(file)) => FullConfig::load(file).map_err(|error| error.messages())?,
        (None, None) => from_backends(&args.backend, args.hello),
    };
    with_overrides(config, &args.overrides()).map_err(|error| error.messages())
}

/// Loads the files of `--config` and `--onionbalance`; returns `None` if neither is given. If both
/// are given, OnionBalance's file supplies the services, and the other file the remaining settings.
/// From then on this process trusts the group of `trusted_group`.
pub(crate) fn from_files(
    config: Option<&Path>,
    onionbalance: Option<&Path>,
) -> Option<Result<FullConfig, ConfigError>> {
    let loaded = match onionbalance {
        Some(file) => OnionBalance::load(file).and_then(|parsed| parsed.into_config(config, None)),
        None => FullConfig::load(config?),
    };
    Some(loaded.inspect(trust_group))
}

/// Makes root the service's user for good, if the state directory needs that. Returns a warning if
/// that user cannot read the configuration's file.
pub(crate) fn enter_service_user(config: &FullConfig) -> Result<Option<String>, String> {
    let user = ServiceUser::needed_for(&config.state_dir);
    user.enter().map_err(|error| error.to_string())?;
    let file = config.file.as_ref().filter(|_| user != ServiceUser::Current);
    Ok(file.and_then(|file| {
        let error = access(file, AccessFlags::R_OK).err()?;
        Some(format!("the service's user cannot read {}: {}", file.display(), error.desc()))
    }))
}

#[cfg(test)]
mod tests {
    use super::from_files;

    const INSTANCE: &str = "25njqamcweflpvkl73j4szahhihoc4xt3ktcgjnpaingr5yhkenl5sid.onion";

    /// Proves that the admin socket of a service that runs OnionBalance's file on top of a
    /// RustBalance base file is found from those two files. The base file alone is invalid, as it
    /// has no service.
    #[test]
    fn the_two_files_of_run_find_its_socket_together() {
        let directory = tempfile::tempdir().expect("a temporary directory");
        let (base, yaml) = (directory.path().join("base.toml"), directory.path().join("c.yaml"));
        std::fs::write(&base, "state_dir = \"here\"\n").expect("the directory is writable");
        let text = format!("services:\n- key: k\n  instances:\n  - address: {INSTANCE}\n");
        std::fs::write(&yaml, text).expect("the directory is writable");
        let socket = |config, onionbalance| {
            let found = from_files(config, onionbalance).expect("a file is named");
            found.map(|config| config.admin_socket()).map_err(|error| error.to_string())
        };
        let expected = directory.path().join("here/admin.sock");
        assert_eq!(socket(Some(&*base), Some(&*yaml)), Ok(expected));
        assert!(socket(Some(&*base), None).expect_err("no service").contains("service"));
        assert!(socket(None, Some(&*yaml)).is_ok());
        assert!(from_files(None, None).is_none());
    }
}
