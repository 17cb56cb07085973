//! Writes each service's onion address to its `hostname_file`, as tor writes `hostname`.
//!
//! The control core brings the files up to date when services are added or removed, and at each
//! reload. A file is never removed.

use std::collections::BTreeMap;
use std::io;
use std::path::Path;

use rustbalance_types::sync::Mutex;
use rustbalance_types::{bounded_file, whole_file};
use tokio::sync::Notify;

use crate::limits::HOSTNAME_FILE_BYTES_MAX;
use crate::run_command::RunCommand;
use crate::services::registry::ServiceRegistry;

/// Writes the files, and keeps the errors of the last attempt for the status.
#[derive(Default)]
pub(crate) struct HostnameFiles {
    /// The error message for each service whose file could not be written, by service name.
    errors: Mutex<BTreeMap<String, String>>,
    /// Notified by [`Self::refresh`].
    refresh_requested: Notify,
}

impl HostnameFiles {
    /// Returns the reason why this service's file could not be written, if the last attempt failed.
    pub(crate) fn error(&self, service: &str) -> Option<String> {
        self.errors.lock().get(service).cloned()
    }

    /// Have [`Self::run`] write the files again, although the list of services may be unchanged.
    pub(crate) fn refresh(&self) {
        self.refresh_requested.notify_one();
    }

    /// Keep the files up to date, for as long as the future is polled.
    pub(crate) async fn run(&self, registry: &ServiceRegistry) {
        let mut services = registry.subscribe();
        loop {
            self.write_all(registry);
            tokio::select! {
                // Cannot fail: `registry` holds the sender.
                _ = services.changed() => {}
                () = self.refresh_requested.notified() => {}
            }
        }
    }

    /// Write the file of every configured service, and record the errors.
    fn write_all(&self, registry: &ServiceRegistry) {
        let generations = registry.all_configured();
        let serving =
            generations.iter().filter(|generation| generation.command() == RunCommand::Serve);
        // During a reload an address may have two generations. The map keeps the newer one.
        let newest: BTreeMap<_, _> =
            serving.map(|generation| (&generation.onion, generation)).collect();
        let mut errors = BTreeMap::new();
        for (onion, generation) in newest {
            let service = generation.name();
            let Some(path) = generation.config.lock().hostname_file.clone() else { continue };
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
