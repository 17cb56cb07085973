//! The checks for a master key that a program provides from its memory: at a start, and when the
//! program provides it again.

use std::collections::BTreeMap;

use crate::keys::vault::{address_file, read_address, source};
use rustbalance_config::FullConfig;
use rustbalance_vault::unlock::Unlocker;
use rustbalance_vault::{MasterKey, Protection};

use crate::error::{Error, ErrorKind};
use crate::notice::Notice;

/// Gives `unlocker` the keys of a start, by the names of their services. Writes nothing.
pub(crate) fn provide_keys(
    keys: BTreeMap<String, MasterKey>,
    config: &FullConfig,
    unlocker: &Unlocker,
    notify: &mut impl FnMut(Notice),
) -> Result<(), Error> {
    for (name, key) in keys {
        let service = config.services.iter().find(|service| service.settings.name == name);
        let service =
            service.ok_or_else(|| refusal(&name, "it gets a key, but is not configured"))?;
        if service.key_path.is_some() || service.credentials_path.is_some() {
            return Err(refusal(&name, "it gets a key from the program, and names a key file too"));
        }
        check_provided_key(config, &name, &key)?;
        if config.vault.stored_periods > 0 {
            let text = format!("service {name:?}: `stored_periods` stores nothing of its key");
            notify(Notice::Warning(text));
        }
        unlocker.provide(source(config, service).path().to_owned(), key);
    }
    Ok(())
}

/// Checks that `key` is protected as configured, and has the stored address of the service `name`.
pub(crate) fn check_provided_key(
    config: &FullConfig,
    name: &str,
    key: &MasterKey,
) -> Result<(), Error> {
    if config.vault.requires_memory && key.protection() == Protection::Plain {
        return Err(refusal(
            name,
            "[vault] memory = \"require\", but no more memory can be locked",
        ));
    }
    let file = address_file(&config.state_dir, name);
    if read_address(&file).is_some_and(|stored| stored != key.onion_address()) {
        let fix = format!("provide the earlier key, or remove {} and {name}.key", file.display());
        return Err(refusal(name, &format!("it has had another onion address; {fix}")));
    }
    Ok(())
}

fn refusal(service: &str, reason: &str) -> Error {
    Error::new(ErrorKind::Key, vec![format!("service {service:?}: {reason}")])
}
