//! Carries out the operator's cluster commands, such as `init`, `join` and `evict`. Each command is
//! passed to the cluster's thread, and runs there.

use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt as _;
use futures::future::BoxFuture;
use rustbalance_admin::{
    AdminError, AdminErrorKind, ClusterAnswer, ClusterCommand, ClusterVaultAnswer,
    ClusterVaultCommand,
};
use rustbalance_cluster::command::Name32;
use rustbalance_cluster::keys::vault::{CommandResults, LockOrWipe};
use rustbalance_cluster::member::MemberError;
use rustbalance_cluster::member::granted_keys::Granted;
use rustbalance_cluster::membership::CommandError;
use rustbalance_cluster::ticket::{Grant, Ticket};
use rustbalance_status::RouletteLevel;

use super::Cluster;
use super::local_node::{LocalNode, POLL};
use super::removals::ClusterCommandError;
use crate::keys::transfer::NotTaken;
use crate::limits;

/// The future of a command's answer.
type PendingAnswer<T> = BoxFuture<'static, Result<T, AdminError>>;

fn refused(error: impl std::error::Error) -> AdminError {
    AdminError::new(AdminErrorKind::Other, error.to_string())
}

fn keys_refused(error: impl std::error::Error) -> AdminError {
    AdminError::new(AdminErrorKind::Key, error.to_string())
}

impl Cluster {
    /// Carry out a cluster command.
    pub fn command(&self, command: ClusterCommand) -> PendingAnswer<ClusterAnswer> {
        self.on_cluster_thread(|local_node| async move {
            local_node.carry_out(command).await.map_err(refused)
        })
    }

    /// Carry out a vault command: lock or wipe the services' keys in the cluster, or approve a
    /// node's request for keys.
    pub(crate) fn command_vault(
        &self,
        command: ClusterVaultCommand,
    ) -> PendingAnswer<ClusterVaultAnswer> {
        self.on_cluster_thread(|local_node| async move {
            let command = match command {
                // With `all`, the lock also erases the keys of the current time periods.
                ClusterVaultCommand::Lock { all } => LockOrWipe::Lock(all),
                ClusterVaultCommand::Wipe => LockOrWipe::Wipe,
                ClusterVaultCommand::Approve { code } => {
                    let nodes = vec![local_node.vault.approve(&code).await.map_err(keys_refused)?];
                    return Ok(ClusterVaultAnswer { nodes, ..ClusterVaultAnswer::default() });
                }
            };
            let CommandResults { obeyed, unreached, unsealed, files_left } =
                local_node.vault.command(command).await.map_err(keys_refused)?;
            Ok(ClusterVaultAnswer { nodes: obeyed, unreached, unsealed, files_left })
        })
    }

    /// Wait until the nodes have stored the removal of the authorized client `name` of `onion`.
    /// Returns a warning if a node was not reached.
    ///
    /// # Errors
    /// If a node could not store the removal.
    pub(crate) fn confirm_removal(
        &self,
        onion: String,
        name: String,
    ) -> PendingAnswer<Option<String>> {
        if self.0.is_none() {
            return futures::future::ready(Ok(None)).boxed();
        }
        self.on_cluster_thread(|local_node| async move {
            let nodes = local_node.vault.confirm_client(&onion, &name).await;
            super::removals::judge("the client is removed", nodes).map_err(keys_refused)
        })
    }

    /// Run `work` on the cluster's thread, within the time limit of a command.
    fn on_cluster_thread<T, F>(&self, work: impl FnOnce(Arc<LocalNode>) -> F) -> PendingAnswer<T>
    where
        T: Send + 'static,
        F: Future<Output = Result<T, AdminError>> + Send + 'static,
    {
        let not_a_node = "this process is no node: write [cluster] enabled = true, and `listen`";
        let Some((local_node, thread)) =
            self.0.as_ref().and_then(|node| Some((node, node.thread.get()?)))
        else {
            return futures::future::ready(Err(AdminError::new(AdminErrorKind::Other, not_a_node)))
                .boxed();
        };
        let timeout = Duration::from_secs(limits::CLUSTER_COMMAND_SECONDS_MAX - 5);
        let work = work(Arc::clone(local_node));
        let task = thread.spawn(async move {
            let result = tokio::time::timeout(timeout, work).await;
            result.unwrap_or_else(|_| Err(refused(CommandError::TooLong)))
        });
        task.map(|joined| joined.unwrap_or_else(|_| Err(refused(CommandError::Ending)))).boxed()
    }
}

impl LocalNode {
    /// Carry out a command. Must run on the cluster's thread.
    async fn carry_out(
        &self,
        command: ClusterCommand,
    ) -> Result<ClusterAnswer, ClusterCommandError> {
        let needs_address = matches!(
            command,
            ClusterCommand::Init | ClusterCommand::Refound | ClusterCommand::Join { .. }
        );
        let mut listen_error = self.listen_error.subscribe();
        if needs_address {
            // The first attempt to bind the listen address may be under way: wait briefly for its
            // error.
            let _ = tokio::time::timeout(POLL, listen_error.wait_for(Option::is_some)).await;
        }
        if let Some(why) = listen_error.borrow().clone().filter(|_| needs_address) {
            return Err(CommandError::Member(MemberError::NotLetIn(why)).into());
        }
        let text = match command {
            ClusterCommand::Init => match self.membership.found_cluster().await {
                Err(CommandError::Inside) => Some("this node is in a cluster already".to_owned()),
                founded => founded.map(|()| None)?,
            },
            ClusterCommand::Refound => self.membership.refound_cluster().await.map(|()| None)?,
            ClusterCommand::Identity => Some(String::from(self.membership.identity())),
            ClusterCommand::Ticket { holder, anyone, seconds, grant } => {
                if holder.is_some() == anyone {
                    return Err(ClusterCommandError::TicketHolder);
                }
                let holder = holder.map(Name32::try_from).transpose();
                let holder = holder.map_err(CommandError::NoIdentity)?;
                let lifetime = Duration::from_secs(seconds);
                let grant = self.keys.ticket_grant(grant)?;
                Some(self.membership.ticket(lifetime, grant, holder)?)
            }
            ClusterCommand::Join { ticket } => {
                let lines = self.join(ticket.expose()).await?;
                (!lines.is_empty())
                    .then(|| format!("this node is in the cluster\n{}", lines.join("\n")))
            }
            ClusterCommand::OkToStop => self.ok_to_stop().await.map(|()| None)?,
            ClusterCommand::Leave => self.leave().await?,
            ClusterCommand::Evict { node } => self.evict(&node).await?,
            ClusterCommand::Swap { node } => self.swap(&node).await.map(|()| None)?,
            ClusterCommand::Roulette { level } => {
                self.membership.set_level(level).await?;
                let node = self.membership.node()?;
                let members = node.member().current().members().len();
                node.members_needed().filter(|_| level != RouletteLevel::Off).map(|needed| {
                    format!(
                        "Roulette is set, but draws nothing: it needs {needed} nodes, and the \
                         cluster has {members}; add nodes, or lower `draw` in [cluster.roulette]"
                    )
                })
            }
        };
        Ok(ClusterAnswer { text })
    }

    /// Join a cluster with a ticket (the one-time text that admits a machine), and fetch the keys
    /// that the ticket grants. A node that is already a member only fetches the keys. Returns one
    /// line per service that says how the service's keys are stored.
    async fn join(&self, ticket: &str) -> Result<Vec<String>, CommandError> {
        let parsed = Ticket::read(ticket)?;
        let ticket = &Ticket::unwrapped(ticket);
        let is_repeated = match self.membership.join_cluster(ticket).await {
            Err(CommandError::Inside) => self.membership.check_ticket(&parsed)?,
            joined => joined.map(|()| false)?,
        };
        // The services whose keys this node lacks, or has only in locked form or as credentials.
        let services = self.keys.names_for_ticket();
        if parsed.grant == Grant::None || services.is_empty() {
            return Ok(Vec::new());
        }
        let has_grant = parsed.grant == Grant::Credentials && self.keys.are_all_open();
        match self.fetch_keys(ticket, services).await {
            // The first join has brought the credentials, and the ticket may have expired since.
            Err(error) if is_repeated && has_grant => {
                Ok(vec![format!("it keeps its credentials, and got no newer ones: {error}")])
            }
            fetched => fetched,
        }
    }

    /// Fetches the keys of `services` with a ticket, and stores them. Returns as [`Self::join`].
    async fn fetch_keys(
        &self,
        ticket: &str,
        services: Vec<String>,
    ) -> Result<Vec<String>, CommandError> {
        // Remember when a command last locked this node's vault. If another command locks the vault
        // while the node waits for the keys, the node refuses the keys.
        let locked_ms = self.vault.locked_ms();
        let granted =
            self.membership.new_node().await?.member().ask_for_keys(ticket, services).await?;
        let keys = Arc::clone(&self.keys);
        let vault = Arc::clone(&self.vault);
        let task = rustbalance_cluster::blocking::run(move || {
            let store_keys = |granted: Granted| {
                let (received, terms) = granted.map_err(|why| why.0)?;
                let result = keys.install(&received, &terms, &|| vault.locked_ms() <= locked_ms);
                // The keys come with a signed statement that this node may have them. Record that
                // statement even if the keys were not taken because they expire no later than this
                // node's own credentials.
                if matches!(result, Ok(_) | Err(NotTaken::NoLaterExpiry)) {
                    vault.note_granted(&terms);
                }
                let service = &received.service;
                match result {
                    Err(why @ NotTaken::NoLaterExpiry) => {
                        Ok(Some(format!("service {service:?} keeps its credentials: {why}")))
                    }
                    result => result.map_err(|error| format!("service {service:?}: {error}")),
                }
            };
            granted.into_iter().map(store_keys).collect::<Vec<_>>()
        });
        let results = task.await.unwrap_or_else(|error| vec![Err(error.to_string())]);
        let failed: Vec<String> =
            results.iter().filter_map(|result| result.clone().err()).collect();
        if failed.is_empty() {
            Ok(results.into_iter().flatten().flatten().collect())
        } else {
            Err(CommandError::Member(MemberError::NoKeys(failed.join("; "))))
        }
    }
}
