//! Finds the configuration and the state directories that the package's systemd units use, for
//! commands that name neither.

use std::path::{Path, PathBuf};

use rustbalance_config::place::SYSTEM_STATE_DIR;
use rustbalance_config::{ConfigError, FullConfig, Overrides, trust_group, with_overrides};

use crate::service_user::ServiceUser;

/// The configuration that `rustbalance.service` runs.
pub(crate) const PACKAGE_FILE: &str = "/etc/rustbalance/rustbalance.toml";

/// The file from which the package makes that configuration.
pub(crate) const PACKAGE_TEMPLATE: &str = "/usr/share/rustbalance/rustbalance.toml";

/// The services of that configuration as the package has it.
const PACKAGE_SERVICES: &str = "[{ name = 'main', port = [{ virtual = 80, hello = true }] }]";

/// Whether a file's `services` are still the package's, which a command may replace.
pub(crate) fn is_built_in_page(services: &toml::Value) -> bool {
    PACKAGE_SERVICES.parse::<toml::Value>().is_ok_and(|package| package == *services)
}

/// Whether a configuration has the package's services, and no other setting.
pub(crate) fn is_untouched(text: &[u8]) -> bool {
    let table = str::from_utf8(text).ok().and_then(|text| text.parse::<toml::Table>().ok());
    table
        .is_some_and(|table| table.len() == 1 && table.get("service").is_some_and(is_built_in_page))
}

/// Loads `text` as the unit that runs `file` would, if the file had that text.
pub(crate) fn load_text(text: &str, file: &Path) -> Result<FullConfig, ConfigError> {
    with_unit_state_dir(FullConfig::from_text(text, file)?, file)
}

/// Returns the package's configuration file, if it exists.
pub(crate) fn file() -> Option<&'static Path> {
    Some(Path::new(PACKAGE_FILE)).filter(|file| file.exists())
}

/// As [`file()`], but only for root, and only if the service has a user of its own. Other users,
/// and root without such a service, have the default configuration.
pub(crate) fn file_for_root() -> Option<&'static Path> {
    file().filter(|_| is_root_beside_service())
}

/// Returns the admin socket of the package's service, if root asks and the socket exists.
pub(crate) fn socket() -> Option<PathBuf> {
    Some(FullConfig::load(file_for_root()?).ok()?.admin_socket()).filter(|socket| socket.exists())
}

/// Gives root the state directory of the unit that runs `config`; see [`with_unit_state_dir`].
pub(crate) fn as_its_unit(config: FullConfig) -> Result<FullConfig, ConfigError> {
    match config.file.clone().filter(|_| is_root_beside_service()) {
        Some(file) => with_unit_state_dir(config, &file),
        None => Ok(config),
    }
}

/// Replaces the default state directory with that of `rustbalance@NAME.service`, if that exists.
pub(crate) fn with_unit_state_dir(
    config: FullConfig,
    file: &Path,
) -> Result<FullConfig, ConfigError> {
    trust_group(&config);
    let is_default = config.state_dir == Path::new(SYSTEM_STATE_DIR);
    let state_dir = template_state_dir(file).filter(|_| is_default);
    with_overrides(config, &Overrides { state_dir, ..Overrides::default() })
}

/// Returns the state directory with which the template unit runs `file`, if it exists.
pub(crate) fn template_state_dir(file: &Path) -> Option<PathBuf> {
    instance_state_dir(file).filter(|directory| directory.exists())
}

/// As [`template_state_dir`], whether or not the directory exists.
pub(crate) fn instance_state_dir(file: &Path) -> Option<PathBuf> {
    let file = std::path::absolute(file).ok()?;
    let package = Path::new(PACKAGE_FILE);
    let directory = PathBuf::from(format!("{SYSTEM_STATE_DIR}-{}", file.file_stem()?.display()));
    (file != package && file.parent() == package.parent()).then_some(directory)
}

fn is_root_beside_service() -> bool {
    ServiceUser::needed_for(Path::new(SYSTEM_STATE_DIR)) != ServiceUser::Current
}
