//! The deprecated `app::generate`, kept for programs that were written against an earlier release.
//! It reads the services' keys itself, and then calls `rustbalance_config::generate`.

use std::path::PathBuf;
use std::sync::Arc;

use rustbalance_config::generate::{self as current, GenerateRequest, Generated};
use rustbalance_config::{Config, Service};
use rustbalance_ctor::TorrcError;
use rustbalance_node::launch::existing_keys;
use rustbalance_vault::unlock::{Found, Unlocker};
use rustbalance_vault::{KeyError, MasterKey, ServiceKeys};

pub use self::ReleasedGenerateError as GenerateError;
pub use rustbalance_config::generate::{GenerateRequest as Request, Generated as Report};

/// The released form of [`current::GenerateError`], in which `Config` holds plain strings.
#[derive(Debug, thiserror::Error)]
pub enum ReleasedGenerateError {
    #[error("{}", .0.join("\n"))]
    Config(Vec<String>),
    #[error("{}", current::GenerateError::NotEmpty { path: path.clone() })]
    NotEmpty { path: PathBuf },
    #[error("{}", current::GenerateError::Open { path: path.clone() })]
    Open { path: PathBuf },
    #[error(transparent)]
    Torrc(#[from] TorrcError),
    #[error(transparent)]
    Key(#[from] KeyError),
    #[error("cannot {action} {path}: {source}", path = .path.display())]
    Io { action: &'static str, path: PathBuf, source: std::io::Error },
}

/// Write the files with which C tor, OnionBalance and HAProxy serve `config`. A service
/// without a key file gets a new key.
///
/// # Errors
/// As [`current::generate`]; also `Config` if a service's key file is sealed (encrypted), or holds
/// credentials for some time periods instead of the master key.
#[deprecated = "use `rustbalance::generate::generate`"]
pub fn generate(config: &Config, request: &GenerateRequest) -> Result<Generated, GenerateError> {
    use current::GenerateError as CurrentError;

    let found = existing_keys(config, &Unlocker::closed()).map_err(|problems| {
        GenerateError::Config(problems.into_iter().map(|problem| problem.text).collect())
    })?;
    let keys = config.services.iter().zip(found);
    let keys =
        keys.map(|(service, found)| found.map(|found| master_key(service, found)).transpose());
    let keys = keys.collect::<Result<_, _>>()?;
    current::generate(config, keys, request).map_err(|error| match error {
        CurrentError::Config(problems) => {
            GenerateError::Config(problems.iter().map(ToString::to_string).collect())
        }
        CurrentError::Proxy(_) | CurrentError::DefaultTor { .. } => {
            GenerateError::Config(vec![error.to_string()])
        }
        CurrentError::NotEmpty { path } => GenerateError::NotEmpty { path },
        CurrentError::Open { path } => GenerateError::Open { path },
        CurrentError::Torrc(error) => error.into(),
        CurrentError::Key(error) => error.into(),
        CurrentError::Io { action, path, source } => GenerateError::Io { action, path, source },
    })
}

/// Returns the master key in `found`. A sealed key or credentials are an error, because generating
/// a new key in their place would change the service's onion address.
fn master_key(service: &Service, found: Found) -> Result<MasterKey, GenerateError> {
    if let Found::Keys(keys) = found
        && let Some(ServiceKeys::Master(master)) = Arc::into_inner(keys)
    {
        return Ok(master);
    }
    Err(GenerateError::Config(vec![format!(
        "service {:?}: its master key is sealed or elsewhere; use `rustbalance::generate`",
        service.settings.name
    )]))
}
