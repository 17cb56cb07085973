//! Client authorization for the whole process: the checks at a start, the operator's commands, and
//! the closing of circuits after a client's authorization was revoked. The crate `node` calls these
//! functions.

use std::time::Instant;

use rustbalance_admin::{
    AdminError, AdminErrorKind, AuthorizedClient, ClientsAnswer, ClientsCommand,
};
use rustbalance_config::{FullConfig, ServiceConfig};
use rustbalance_onion::frontend::NO_CLIENTS;
use rustbalance_onion::service::clients::{ClientList, ClientsError};
use rustbalance_status::Engine;
use rustbalance_types::redact;
use rustbalance_vault::client_keys::{read_directory, read_private};

use crate::change_lock::ChangeLock;
use crate::run_command::ChangeKind;
use crate::services::registry::ServiceRegistry;

/// Checks the files of a service's client authorization: the directory of authorized clients, the
/// stored list of clients (`ClientList`), and the private keys for remote instances and onion
/// backends. Returns an error message for each file that cannot be used.
pub(crate) fn problems(config: &FullConfig, service: &ServiceConfig, stem: &str) -> Vec<String> {
    let settings = &service.settings;
    let mut problems = Vec::from_iter(directory_problem(service));
    if let Some(directory) = &settings.clients_directory {
        let list = ClientList::load(&ClientList::path(&config.state_dir, stem));
        let stored = list.as_ref().ok().and_then(Option::as_ref);
        let mismatch = stored.and_then(|stored| stored.check_directory(directory).err());
        problems.extend(mismatch.map(|error| error.to_string()));
        let fix = "put a copy back, or remove it and add the clients again";
        problems.extend(list.err().map(|error| format!("{error}; {fix}")));
    }
    problems.extend(private_key_problems(service));
    problems
}

/// Returns an error message if a service's directory of authorized clients cannot be read.
pub(crate) fn directory_problem(service: &ServiceConfig) -> Option<String> {
    let directory = service.settings.clients_directory.as_ref()?;
    read_directory(directory).err().map(|error| error.to_string())
}

/// Returns an error message for each `client_key` of a remote instance or an onion backend that
/// cannot be read.
pub(crate) fn private_key_problems(service: &ServiceConfig) -> Vec<String> {
    let keys = service.settings.remotes.iter().filter_map(|remote| remote.client_key.as_ref());
    let backends = service.ports.iter().flat_map(|port| port.target.configs());
    let keys = keys.chain(backends.filter_map(|backend| backend.client_key.as_ref()));
    keys.filter_map(|path| read_private(path).err()).map(|error| error.to_string()).collect()
}

/// Read the authorized clients of all services again. Blocks.
pub(crate) fn read_all(registry: &ServiceRegistry) {
    for shared in registry.served() {
        if let Err(error) = shared.service.clients.read(&shared.directory) {
            // A file may be named after an onion address.
            tracing::error!(service = shared.name(), "{}", redact::scrub(&error.to_string()));
        }
    }
}

/// Whether the authorized clients of all services are on the disk as they are in memory.
pub(crate) fn are_stored(registry: &ServiceRegistry) -> bool {
    registry.served().iter().all(|shared| shared.service.clients.are_stored())
}

/// Repeat the failed writes of authorized clients, unless another process owns the files. Blocks.
pub(crate) fn store_again(registry: &ServiceRegistry, change_lock: &ChangeLock) {
    let Ok(_guard) = change_lock.begin_change(ChangeKind::Clients) else { return };
    for shared in registry.served() {
        // The first failure was reported.
        let _ = shared.service.clients.store_again();
    }
}

/// Revoking a client can schedule a *disconnect*, which closes all circuits of the service. This
/// carries out the disconnects that are due at `now`. It includes the generations that a reload has
/// replaced, and those that are draining.
pub(crate) fn disconnect_due(registry: &ServiceRegistry, now: Instant) {
    for shared in
        registry.all().iter().filter(|shared| shared.service.clients.disconnect_if_due(now))
    {
        tracing::info!(service = shared.name(), "closed the circuits of a revoked descriptor");
    }
}

/// List, add or remove authorized clients. Blocks.
pub(crate) fn command(
    registry: &ServiceRegistry,
    command: &ClientsCommand,
) -> Result<ClientsAnswer, AdminError> {
    let refused =
        |error: &dyn std::fmt::Display| AdminError::new(AdminErrorKind::Key, error.to_string());
    let (ClientsCommand::List { service }
    | ClientsCommand::Add { service, .. }
    | ClientsCommand::Remove { service, .. }) = command;
    let mut matching = registry.served();
    matching.retain(|shared| service.as_ref().is_none_or(|name| shared.name() == name));
    super::frontend::check_command(&matching, NO_CLIENTS)?;
    // Without a name, take the services with client authorization, except those added at run time.
    matching.retain(|shared| service.is_some() || shared.service.is_private() && !shared.is_added);
    let shared = match (&matching[..], service) {
        ([shared], _) => shared,
        ([], Some(_)) => return Err(refused(&"there is no service of this name")),
        ([], None) => return Err(refused(&ClientsError::Off)),
        _ => return Err(refused(&"several services have clients; name one with --service")),
    };
    let changed = match command {
        ClientsCommand::List { .. } => Ok(()),
        ClientsCommand::Add { name, key, .. } => {
            let is_allowed =
                |c: char| c.is_ascii_lowercase() || c.is_ascii_digit() || "_-".contains(c);
            if !(1..=64).contains(&name.len()) || !name.chars().all(is_allowed) {
                return Err(refused(&"a client's name has 1 to 64 of a-z, 0-9, - and _"));
            }
            shared.service.clients.add(name, key.parse().map_err(|error| refused(&error))?)
        }
        ClientsCommand::Remove { name, disconnect, .. } => {
            shared.service.clients.remove(name, *disconnect)
        }
    };
    let mut warnings = Vec::new();
    match changed {
        // The change is in effect, but the list of clients could not be stored.
        Err(error @ ClientsError::List(..)) => {
            warnings.push(format!("{error}; until a write succeeds, a restart may undo this"))
        }
        changed => changed.map_err(|error| refused(&error))?,
    }
    if let ClientsCommand::Remove { disconnect, .. } = command {
        let externals = shared.service.table.external_instances();
        let has = |engine| externals.iter().any(|external| external.config.engine == engine);
        // A disconnect restarts the managed daemons.
        if has(Engine::Remote) || has(Engine::Ctor) && !disconnect {
            let text = "the client can use the circuits and introduction points of C tor \
                        instances until you restart those instances";
            warnings.push(text.to_owned());
        }
    }
    if let ClientsCommand::Add { name, .. } | ClientsCommand::Remove { name, .. } = command {
        warnings.extend(shared.service.clients.file_warning(name));
        warnings.extend(shared.why_change_waits().map(str::to_owned));
    }
    let clients = shared.service.clients.list().ok_or_else(|| refused(&ClientsError::Off))?;
    let clients = clients.into_iter().map(|(name, key)| AuthorizedClient { name, key: key.into() });
    Ok(ClientsAnswer { onion: shared.onion.clone(), clients: clients.collect(), warnings })
}
