//! The methods of [`Running`] for the authorized clients of a private service.

use std::collections::BTreeMap;

use rustbalance_admin::{AdminCommand, ClientsAnswer, ClientsCommand};

use super::Running;
use crate::error::Error;
use crate::notice::Notice;

/// # Authorized clients
///
/// These methods do what `rustbalance client` does, for a service with
/// `ServiceBuilder::authorized_clients`. A change reaches every node, and outlives a restart. The
/// notices say where it is not in force yet.
impl Running {
    /// Returns the public key of each authorized client of `service`, by the client's name.
    ///
    /// # Errors
    /// [`ErrorKind::Key`](crate::ErrorKind) if there is no such private service.
    pub async fn authorized_clients(
        &self,
        service: &str,
    ) -> Result<BTreeMap<String, String>, Error> {
        let command = ClientsCommand::List { service: Some(service.to_owned()) };
        let clients = self.ask(AdminCommand::Clients, command).await?.clients;
        Ok(clients.into_iter().map(|client| (client.name, client.key)).collect())
    }

    /// Authorize a client. `public_key` is the line of a file `NAME.auth`: `descriptor:x25519:`,
    /// and the key in Base32.
    ///
    /// # Errors
    /// [`ErrorKind::Key`](crate::ErrorKind) if the service, the name or the key is refused.
    pub async fn authorize_client(
        &self,
        service: &str,
        name: &str,
        public_key: &str,
    ) -> Result<Vec<Notice>, Error> {
        let service = Some(service.to_owned());
        let key = public_key.to_owned();
        let command = ClientsCommand::Add { service, name: name.to_owned(), key };
        self.ask(AdminCommand::Clients, command).await.map(warnings)
    }

    /// Revoke a client's authorization. `disconnect` shuts the client out, by closing the circuits
    /// of all clients: the service cannot tell them apart. `false` is `--keep-circuits`.
    ///
    /// # Errors
    /// [`ErrorKind::Key`](crate::ErrorKind) if there is no such client. Also if the client is
    /// revoked, but a disk does not have that yet; the message then says so.
    pub async fn revoke_client(
        &self,
        service: &str,
        name: &str,
        disconnect: bool,
    ) -> Result<Vec<Notice>, Error> {
        let service = Some(service.to_owned());
        let command = ClientsCommand::Remove { service, name: name.to_owned(), disconnect };
        self.ask(AdminCommand::Clients, command).await.map(warnings)
    }
}

fn warnings(answer: ClientsAnswer) -> Vec<Notice> {
    answer.warnings.into_iter().map(Notice::Warning).collect()
}
