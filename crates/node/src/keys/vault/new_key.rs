//! Makes the key of a new service. Beside sealed keys it is sealed too, if their passphrase is at
//! hand. Otherwise it is plain, with a warning: a further service must never prevent a start.

use std::sync::Arc;

use rustbalance_config::{FullConfig, ServiceConfig};
use rustbalance_types::whole_file;
use rustbalance_vault::limits::SCRYPT_LOG_NEW;
use rustbalance_vault::sealed::{self, SealTo};
use rustbalance_vault::unlock::{Found, KeySource, has_passphrase};
use rustbalance_vault::{FileProtection, KeyError, MasterKey, ServiceKeys, file, scrypt_memory};

use super::left_keys::{MIXED_KEYS, is_exempt};
use super::{SealedKeysContext, save_address, sources};
use crate::memory::free::free_bytes;
use crate::notice::Notice;

impl SealedKeysContext<'_> {
    /// Makes and stores the key of a service that has none. Sealing takes three seconds.
    ///
    /// # Errors
    /// A sentence on why the key cannot be stored.
    pub(crate) fn new_key(
        &self,
        config: &FullConfig,
        service: &ServiceConfig,
        notify: &mut impl FnMut(Notice),
    ) -> Result<Arc<ServiceKeys>, String> {
        let text = |error: KeyError| error.to_string();
        let name = &service.settings.name;
        let path = config.key_file(service);
        let others = sources(config);
        let key = MasterKey::generate();
        let Some(contents) = self.seal_like(&others, &key) else {
            let (key, _) = MasterKey::load_or_create(&path).map_err(text)?;
            notify(Notice::NewKey(path));
            let is_mixed = others.iter().any(|(_, other)| file::is_sealed(other.path()));
            if is_mixed && !is_exempt(name, &others) {
                notify(Notice::Warning(format!("service {name:?}: {MIXED_KEYS}")));
            }
            return Ok(Arc::new(key.into()));
        };
        file::make_directory(&path).map_err(text)?;
        file::create_new(&path, &contents).map_err(text)?;
        let address = key.onion_address();
        let address_file = file::sealed_address_file(&path);
        whole_file::replace(&address_file, format!("{address}\n").as_bytes())
            .map_err(|error| format!("cannot write {}: {error}", address_file.display()))?;
        save_address(&config.state_dir, name, &path, address);
        notify(Notice::NewKey(path.clone()));
        // While the operator has locked the keys, or memory is short, the service starts locked.
        let found = self.unlocker.load(&KeySource::Master(path));
        self.keys(config, service, found.unwrap_or(Found::Sealed(FileProtection::Permissions)))
    }

    /// Seals `key` with the passphrase of one of the `others`, if that is possible without asking.
    fn seal_like(&self, others: &[(String, KeySource)], key: &MasterKey) -> Option<Vec<u8>> {
        let files = others.iter().map(|(_, other)| other.path());
        let passphrase = files
            .filter(|path| has_passphrase(path))
            .find_map(|path| self.unlocker.passphrase_of(path))?;
        scrypt_memory::check_room(SCRYPT_LOG_NEW, free_bytes).ok()?;
        sealed::seal(&key.to_tor_file_bytes(), &SealTo::ExistingPassphrase(passphrase)).ok()
    }
}
