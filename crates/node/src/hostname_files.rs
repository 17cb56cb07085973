//! Writes each service's onion address to its `hostname_file`, as tor writes `hostname`.
//!
//! A file is checked when services come or go, and at each reload. A file is never removed.

use std::collections::BTreeMap;
use std::io;
use std::path::Path;
use std::sync::{Mutex, PoisonError};

use rustbalance_components::command::RunCommand;
use rustbalance_components::registry::ServiceRegistry;
use rustbalance_config::full::ConfigExtension;
use rustbalance_types::{bounded_file, whole_file};

use crate::limits::HOSTNAME_FILE_BYTES_MAX;

/// The outcome of the last check. The control core writes it, and the status reads it.
#[derive(Default)]
pub(crate) struct HostnameFiles {
    /// By the name of the service.
    errors: Mutex<BTreeMap<String, String>>,
}

impl HostnameFiles {
    /// Why the file of this service does not have its address.
    pub(crate) fn error(&self, service: &str) -> Option<String> {
        self.errors.lock().unwrap_or_else(PoisonError::into_inner).get(service).cloned()
    }

    /// Make the files current.
    pub(crate) fn write_all(&self, registry: &ServiceRegistry, extension: &ConfigExtension) {
        let forms = registry.all_configured();
        let serving = forms.iter().filter(|form| form.command() == RunCommand::Serve);
        // Of two forms with one name, the later one stays.
        let onions: BTreeMap<_, _> = serving.map(|form| (form.name(), &form.onion)).collect();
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
        *self.errors.lock().unwrap_or_else(PoisonError::into_inner) = errors;
    }
}

/// Replaces only an empty file or an onion address, so that a wrong path cannot destroy a key.
fn write(path: &Path, onion: &str) -> io::Result<()> {
    let line = format!("{onion}\n");
    let is_address = |text: &str| text.is_empty() || text.trim_end().ends_with(".onion");
    let occupied = || io::Error::other("the file holds something else; name another file");
    match std::fs::metadata(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => {}
        Err(error) => return Err(error),
        Ok(found) if !found.is_file() || found.len() > HOSTNAME_FILE_BYTES_MAX as u64 => {
            return Err(occupied());
        }
        Ok(_) => match bounded_file::read_text(path, HOSTNAME_FILE_BYTES_MAX)? {
            text if text == line => return Ok(()),
            text if is_address(&text) => {}
            _ => return Err(occupied()),
        },
    }
    whole_file::replace(path, line.as_bytes())
}
