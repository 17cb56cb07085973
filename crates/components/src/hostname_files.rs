//! Writes each service's onion address to its `hostname_file`, as tor writes `hostname`.
//!
//! The control core brings the files up to date when services are added or removed, and at each
//! reload. A file is never removed.

use std::collections::BTreeMap;
use std::io;
use std::path::Path;

use rustbalance_config::full::ConfigExtension;
use rustbalance_types::sync::Mutex;
use rustbalance_types::{bounded_file, whole_file};

use crate::command::RunCommand;
use crate::limits::HOSTNAME_FILE_BYTES_MAX;
use crate::registry::ServiceRegistry;

/// The errors from the last attempt to write the files. The control core sets them, and the status
/// reports them.
#[derive(Default)]
pub struct HostnameFiles {
    /// The error message for each service whose file could not be written, by service name.
    errors: Mutex<BTreeMap<String, String>>,
}

impl HostnameFiles {
    /// Returns the reason why this service's file could not be written, if the last attempt failed.
    pub fn error(&self, service: &str) -> Option<String> {
        self.errors.lock().get(service).cloned()
    }

    /// Write the file of every configured service, and record the errors.
    pub fn write_all(&self, registry: &ServiceRegistry, extension: &ConfigExtension) {
        let services = registry.all_configured();
        let serving = services.iter().filter(|shared| shared.command() == RunCommand::Serve);
        // During a reload two services may have the same name; the map keeps the newer service.
        let onions: BTreeMap<_, _> = serving.map(|shared| (shared.name(), &shared.onion)).collect();
        let mut errors = BTreeMap::new();
        for (service, onion) in onions {
            let Some(path) = extension.service(service).hostname_file else { continue };
            let Err(error) = write(&path, onion) else { continue };
            let text = format!("cannot write the address to {}: {error}", path.display());
            if self.error(service).as_ref() != Some(&text) {
                tracing::warn!(service, "{text}");
            }
            errors.insert(service.to_owned(), text);
        }
        *self.errors.lock() = errors;
    }
}

/// Write the address to `path`. An existing file is replaced only if it is empty or holds an onion
/// address, so that a wrong path cannot destroy a key.
fn write(path: &Path, onion: &str) -> io::Result<()> {
    let line = format!("{onion}\n");
    let is_address = |text: &str| text.is_empty() || text.trim_end().ends_with(".onion");
    let wrong_content = || io::Error::other("the file holds something else; name another file");
    match std::fs::metadata(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => {}
        Err(error) => return Err(error),
        Ok(metadata) if !metadata.is_file() || metadata.len() > HOSTNAME_FILE_BYTES_MAX as u64 => {
            return Err(wrong_content());
        }
        Ok(_) => match bounded_file::read_text(path, HOSTNAME_FILE_BYTES_MAX)? {
            text if text == line => return Ok(()),
            text if is_address(&text) => {}
            _ => return Err(wrong_content()),
        },
    }
    whole_file::replace(path, line.as_bytes())
}
