//! The server side of a cluster's member: accepts *links* (TLS connections) from other machines,
//! and handles their requests.
//!
//! A *wrong frame* is an invalid or misaddressed message. It closes its link, and is counted.
//! [`LinkError::Astray`] is the error for a misaddressed message.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use rustbalance_types::clock;

use super::{
    Member, MemberError, NON_MEMBER_BYTES_MAX, REQUEST_TIMEOUT, RETRY_PAUSE, ReceivedReport,
};
use crate::access::{Access, Caller, access};
use crate::command::{Command, MemberId, Name32, Outcome, Rejection, Written};
use crate::keys::NotGiven;
use crate::keys::join::{HostServices, Sealed, hand_out};
use crate::limits::{
    CLUSTER_ACCEPTED_POINTS_MAX, CLUSTER_COMMAND_BYTES_MAX, CLUSTER_FRAME_BYTES_MAX,
    CLUSTER_LINK_IDLE_SECONDS_MAX, CLUSTER_SERVES_BYTES_MAX, CLUSTER_SILENCE_MS, REFERRALS_AT_ONCE,
    SERVICES_MAX,
};
use crate::link::{Link, LinkError, Route};
use crate::protocol::key_request::KeyRequest;
use crate::protocol::vault::VaultCall;
use crate::protocol::{
    Arrival, Committed, JoinAnswer, MeetAnswer, MemberList, ReportAnswer, Request, ServedOnWire,
    Welcome,
};
use crate::raft::Peer;
use crate::raft::engine::Wrote;
use crate::services::{Configured, difference};
use crate::slots::{LinkSlot, accept_links};
use crate::socket::{LinkListener, PeerSocket};
use crate::state::{State, check_lengths};
use crate::ticket::Ticket;

/// A link that receives nothing for this long is closed.
const IDLE_TIMEOUT: Duration = Duration::from_secs(CLUSTER_LINK_IDLE_SECONDS_MAX);

/// How long the leader waits for a new member to have the log.
const ADD_MEMBER_MS: u64 = 5_000;

/// How long another member waits for the leader to add a new member. That also takes a new
/// link, and two commits for the member's vote.
const PASSED_READY_MS: u64 = 8_000;

/// Returns the size limit for messages from `machine`. The limit is low for unknown machines.
pub(crate) fn frame_bytes_max(host: &dyn HostServices, machine: Name32, is_member: bool) -> u32 {
    if is_member || host.vault().is_some_and(|vault| vault.is_peer(machine)) {
        CLUSTER_FRAME_BYTES_MAX
    } else {
        NON_MEMBER_BYTES_MAX
    }
}

/// Passes a request to the vault, which holds the service keys, and writes the answer to `link`.
pub(crate) async fn answer_vault(
    host: &dyn HostServices,
    call: VaultCall,
    link: &mut Link,
    reply: Route,
) -> Result<(), LinkError> {
    let vault = host.vault().ok_or(LinkError::Astray)?;
    link.write(reply, &vault.answer(link.peer(), call).await?).await
}

impl Member {
    /// Answers other machines, for as long as the future is polled.
    pub(super) async fn answer_links(self, listener: LinkListener) -> ! {
        let handle = |stream, slot| {
            let member = self.clone();
            async move {
                member.handle_link(stream, slot).await.inspect_err(|error| {
                    if error.is_of_frame() {
                        member.wrong_frames.fetch_add(1, Ordering::Relaxed);
                    }
                })
            }
        };
        accept_links(listener, |address| self.has_member_at(address), handle).await
    }

    fn has_member_at(&self, address: IpAddr) -> bool {
        let state = self.log.current();
        let mut addresses = state.members().values().flat_map(|member| &member.addresses);
        // An IPv6 socket reports IPv4 addresses in mapped form.
        let address = address.to_canonical();
        addresses.any(|text| text.parse().is_ok_and(|parsed: SocketAddr| parsed.ip() == address))
    }

    /// Runs the handshake, then answers requests until the link ends.
    async fn handle_link(&self, stream: PeerSocket, mut slot: LinkSlot) -> Result<(), LinkError> {
        let mut link = Link::accept(stream, &self.asker.identity).await?;
        loop {
            let peer = link.peer();
            let is_member_key = self.has_member(|_, machine| machine == peer);
            slot = slot.authenticated(is_member_key)?;
            let bytes_max = frame_bytes_max(&*self.host_services, peer, is_member_key);
            let read = tokio::time::timeout(IDLE_TIMEOUT, link.read(bytes_max)).await;
            let (route, request): (Route, Request) = read.unwrap_or(Err(LinkError::Silent))?;
            let reply = Route { from: route.to, to: route.from, ..route };
            self.check_route(route, &request, is_member_key)?;
            let caller = self.caller(route, &link);
            let is_granted = match access(&request, caller) {
                Access::Refused if request.is_for_a_member() => return Err(LinkError::Astray),
                // Not counted as a wrong frame: the peer may have joined a moment ago.
                Access::Refused => return Err(LinkError::not_connected()),
                Access::Answered => false,
                Access::Granted => true,
            };
            match request {
                Request::Join(arrival) => {
                    link.write(reply, &self.answer_join(peer, arrival).await).await?;
                }
                Request::Meet => {
                    link.write(reply, &self.answer_meet(peer, caller).await).await?;
                    if caller != Caller::Member {
                        // Close a non-member's link, to free its slot.
                        return Ok(());
                    }
                }
                Request::Evictions => return link.write(reply, &self.evictions_of(peer)).await,
                // Ignore the new addresses: the peer sends them again when it joins.
                Request::Moved(_) => return link.write(reply, &()).await,
                Request::Vault(call) => {
                    answer_vault(&*self.host_services, call, &mut link, reply).await?
                }
                Request::Report { report, last, clock_ms, clients, traffic } => {
                    if is_member_key && report.is_of_old_release() {
                        self.warn_of_old_release(route.from);
                    }
                    if is_granted {
                        let skew_ms = skew_ms(clock_ms, clock::unix_ms());
                        let at = clock::boot_time();
                        let received = ReceivedReport { at, report, skew_ms, clients, traffic };
                        self.note_report(route.from, received);
                    }
                    link.write(reply, &self.answer_report(route.from, last, is_granted)).await?;
                }
                Request::Raft(question) => self.log.answer(question, &mut link, reply).await?,
                // `Lives` asks whether this process still runs.
                Request::Lives => link.write(reply, &()).await?,
                Request::Token => link.write(reply, &self.asker.identity.token()).await?,
                Request::Serves(served) => {
                    self.note_served(route.from, served)?;
                    link.write(reply, &()).await?;
                }
                Request::Propose(command) => {
                    link.write(reply, &self.answer_propose(command).await?).await?
                }
                Request::Ready { id, peer, passed_on } => {
                    link.write(reply, &self.answer_ready(id, peer, passed_on).await).await?;
                }
                Request::Clients { onion, clients } => {
                    link.write(reply, &self.serve_clients(&onion, &clients)).await?;
                }
                Request::Keys(key_request) => {
                    link.write(reply, &self.hand_out(link.peer(), key_request).await).await?;
                }
            }
        }
    }

    /// Refuses a request for another member. Some requests, such as `Join`, are addressed to the
    /// machine and not to its member.
    fn check_route(
        &self,
        route: Route,
        request: &Request,
        is_member: bool,
    ) -> Result<(), LinkError> {
        let is_our_cluster = route.cluster == self.cluster_id();
        if (is_our_cluster && route.to == self.id()) || !request.is_for_a_member() {
            return Ok(());
        }
        // A member may still use the ID from before this machine's restart.
        Err(if is_member && is_our_cluster {
            LinkError::not_connected()
        } else {
            LinkError::Astray
        })
    }

    /// Admits a machine, or returns the reason for refusing it.
    async fn answer_join(&self, machine: Name32, arrival: Arrival) -> JoinAnswer {
        match self.admit_node(machine, arrival).await {
            Ok(welcome) => JoinAnswer::Welcome(welcome),
            Err(MemberError::Refused(Rejection::Stranger)) => JoinAnswer::Stranger,
            Err(
                error @ (MemberError::Refused(_)
                | MemberError::Ticket(_)
                | MemberError::Cloned(_)
                | MemberError::OtherServices(_)),
            ) => JoinAnswer::Refused(error.to_string()),
            Err(error) => JoinAnswer::Later(error.to_string()),
        }
    }

    /// Commits another member's command, if this member is the Raft leader. Refuses a long command,
    /// because a log entry that does not fit into a message would stop the log's replication.
    async fn answer_propose(&self, command: Written) -> Result<Option<Committed>, LinkError> {
        let length = command.len_bytes();
        if length > CLUSTER_COMMAND_BYTES_MAX {
            return Err(LinkError::TooLong(u32::try_from(length).unwrap_or(u32::MAX)));
        }
        // Cap the descriptors' revision counter, so that one member cannot use up all counters.
        let command = self.log.current().with_capped_counter(command);
        Ok(match self.commit_if_leader(command).await {
            Ok(Wrote::Committed(index, outcome)) => Some((index, outcome)),
            Ok(Wrote::Elsewhere(_)) | Err(_) => None,
        })
    }

    /// Serves clients whose introductions another member has received. Returns for each client
    /// whether it is served.
    fn serve_clients(&self, onion: &str, clients: &[String]) -> Vec<bool> {
        let served = clients.iter().take(REFERRALS_AT_ONCE);
        served.map(|client| self.host_services.serve(onion, client)).collect()
    }

    /// Returns the keys that a machine's ticket grants, or the reason for refusing them.
    async fn hand_out(
        &self,
        machine: Name32,
        key_request: KeyRequest,
    ) -> Result<Vec<Result<Sealed, NotGiven>>, NotGiven> {
        let host = Arc::clone(&self.host_services);
        let cluster = self.cluster_id();
        let me = self.machine();
        let state = self.log.current();
        // Deriving the keys is slow, and would delay the Raft heartbeats on this thread.
        let handed = crate::blocking::run(move || {
            hand_out(&*host, cluster, me, machine, &state, &key_request, clock::wall())
        });
        let handed = handed.await.map_err(|error| NotGiven(error.to_string()))?;
        match &handed {
            Ok(keys) => {
                let count = keys.iter().filter(|key| key.is_ok()).count();
                tracing::info!("another node got the keys of {count} services");
            }
            Err(error) => tracing::warn!("another node got no keys: {error}"),
        }
        handed.map_err(|error| NotGiven(error.to_string()))
    }

    /// Answers `Request::Meet`, by which a former member searches for its cluster.
    async fn answer_meet(&self, machine: Name32, caller: Caller) -> MeetAnswer {
        let is_current =
            self.log.leader().await.is_some() && self.has_quorum() && !self.is_log_behind();
        let state = self.log.current();
        if caller == Caller::Evicted {
            let is_in_log = !state.is_known(machine) && state.was_evicted_after(machine, 0);
            let cluster = (is_current && is_in_log).then(|| self.cluster_id());
            MeetAnswer::Stranger(cluster.unwrap_or_default())
        } else if is_current {
            MeetAnswer::Member { cluster: self.cluster_id(), members: state.members().len() as u64 }
        } else {
            MeetAnswer::Nothing
        }
    }

    /// Records the services that member `id` has announced, with their introduction points.
    fn note_served(&self, id: MemberId, mut services: Vec<ServedOnWire>) -> Result<(), LinkError> {
        let bytes: usize = services.iter().map(|service| service.served.len_bytes()).sum();
        if bytes > CLUSTER_SERVES_BYTES_MAX {
            return Err(LinkError::TooLong(u32::try_from(bytes).unwrap_or(u32::MAX)));
        }
        if self.has_old_release(id) {
            services.clear();
        }
        let mut protections = BTreeMap::new();
        let mut accepted = BTreeMap::new();
        let mut ports = BTreeMap::new();
        for service in services.iter().take(SERVICES_MAX) {
            if let Some(reported) = service.protections {
                protections.insert(service.served.onion.clone(), reported);
            }
            if let Some(ranges) = &service.ports {
                ports.insert(service.served.onion.clone(), ranges.clone());
            }
            if let Some(points) = &service.accepted_points
                && points.len() <= CLUSTER_ACCEPTED_POINTS_MAX
            {
                accepted.insert(service.served.onion.clone(), points.clone());
            }
        }
        self.note_protections(id, protections);
        self.note_accepted_points(id, accepted);
        self.note_ports(id, ports);
        self.note_sharing(id, &mut services);
        let served = services.into_iter().map(|service| service.served).collect();
        let state = self.log.current();
        self.served.send_modify(|by_member| {
            // Keep members whose admission has not reached this log yet.
            by_member.retain(|id, _| !state.has_removed(*id));
            by_member.insert(id, Arc::new(served));
        });
        Ok(())
    }

    /// Whether any member satisfies `is_match`. Searches the replicated state, unless another
    /// member has sent a list of members (`peer_list`) that is newer than the local log.
    pub(super) fn has_member(&self, is_match: impl Fn(MemberId, Name32) -> bool) -> bool {
        let state = self.log.current();
        let (peer_list, sender) = &*self.peer_list.lock();
        // Ignore the list if its sender has been removed since.
        let is_trusted = sender.is_none_or(|sender| !state.has_removed(sender));
        if peer_list.at > state.last() && is_trusted {
            peer_list.members.iter().any(|(id, machine)| is_match(*id, *machine))
        } else {
            state.members().iter().any(|(id, member)| is_match(*id, member.machine))
        }
    }

    /// Whether this member's log is older than the member list that another member has sent.
    fn is_log_behind(&self) -> bool {
        let (peer_list, _) = &*self.peer_list.lock();
        peer_list.at > self.log.current().last()
    }

    /// Answers the status report of member `id`, whose log is at index `last`: tells it whether it
    /// is still a member, and sends it the list of members if its own list is outdated.
    fn answer_report(&self, id: MemberId, last: u64, is_member: bool) -> ReportAnswer {
        let state = self.log.current();
        // `changed` is the log index at which the members have last changed.
        let is_outdated = state.changed() > last;
        if state.has_removed(id) {
            ReportAnswer::Removed
        } else if is_member && is_outdated {
            ReportAnswer::Behind(MemberList::of(&state))
        } else {
            ReportAnswer::Member
        }
    }

    /// Admits a machine to the cluster. Retries for some seconds if there is no leader.
    async fn admit_node(&self, machine: Name32, arrival: Arrival) -> Result<Welcome, MemberError> {
        let Arrival { ticket, name, addresses, weight, services } = arrival;
        let cluster = self.cluster_id();
        if self.is_log_behind() {
            return Err(MemberError::Later(
                "the contacted node is still joining the cluster".to_owned(),
            ));
        }
        let state = self.log.current();
        // Check the request here, so that an admission that would be refused stays out of the log.
        check_lengths(&name, &addresses)?;
        let ticket = ticket.as_deref().map(Ticket::read).transpose()?;
        let used = match &ticket {
            Some(ticket) => Some(ticket.check(cluster, &state, machine, clock::wall())?),
            None => self.in_place_of_ticket(&state, machine)?,
        };
        let replaces = state.members_on(machine);
        self.check_joiner(&state, &replaces, ticket.is_some(), &services).await?;
        self.check_move(&state, machine, &addresses).await?;
        if let Some(ticket) = &ticket {
            self.lift_evictions(machine, ticket).await?;
        }
        let ticket = used;
        let admit =
            Command::Admit { machine, name, addresses, weight, ticket, replaces: replaces.clone() };
        let begun = clock::boot_time();
        let id = loop {
            let error = match self.propose(&admit).await {
                Ok((_, Outcome::Admitted(id))) => break id,
                Ok(_) => MemberError::NoLeader,
                Err(error) => error,
            };
            // The admission may have been committed although its answer was lost.
            let ids = self.log.current().members_on(machine);
            if let Some(id) = ids.into_iter().find(|id| !replaces.contains(id)) {
                break id;
            }
            let is_final = matches!(error, MemberError::Refused(_) | MemberError::Engine(_));
            if is_final || clock::boot_time().saturating_sub(begun) > REQUEST_TIMEOUT {
                return Err(error);
            }
            tokio::time::sleep(RETRY_PAUSE).await;
        };
        // Wait until the local log has the admission (a member's ID is its log index), so that the
        // list of members includes every possible leader.
        let mut state = self.state();
        let wait = tokio::time::timeout(REQUEST_TIMEOUT, state.wait_for(|new| new.last() >= id));
        let current = wait.await.ok().and_then(Result::ok).ok_or(MemberError::NoLeader)?;
        let list = MemberList::of(&current);
        drop(current);
        Ok(Welcome { id, cluster, list, evictions: self.evictions() })
    }

    /// Checks that a machine may join. `replaces` are its earlier member IDs, whose processes must
    /// have ended. A machine with a ticket must have the same services as the cluster. A returning
    /// machine may have other services, because the operator may be reconfiguring node by node.
    async fn check_joiner(
        &self,
        state: &State,
        replaces: &[MemberId],
        with_ticket: bool,
        services: &[Configured],
    ) -> Result<(), MemberError> {
        if with_ticket
            && !services.is_empty()
            && let Some(why) = difference(services, &self.host_services.services())
        {
            return Err(MemberError::OtherServices(why));
        }
        // A member counts as ended if it has sent no recent status report, or does not answer now.
        let timeout = self.pace.ms(CLUSTER_SILENCE_MS);
        let reports = self.fresh_reports();
        for id in replaces {
            let Some(member) = state.members().get(id) else { continue };
            let mut client = self.client_for(*id, super::peer(member.machine, &member.addresses));
            let is_alive = *id == self.id()
                || reports.contains_key(id)
                    && client.ask::<()>(&Request::Lives, timeout).await.is_ok();
            if is_alive {
                return Err(MemberError::Cloned(member.name.clone()));
            }
        }
        Ok(())
    }

    /// Refuses a machine that joins from new `addresses` while a process with the same key accepts
    /// links at an old address. The check connects there, and does not rely on status reports. A
    /// running process may send none, if it is overloaded or still searching for its cluster.
    async fn check_move(
        &self,
        state: &State,
        machine: Name32,
        addresses: &[String],
    ) -> Result<(), MemberError> {
        let members = state.members().values().filter(|member| member.machine == machine);
        let stored = self.host_services.vault().and_then(|vault| vault.address_of(machine));
        let mut old_addresses: BTreeSet<String> = stored.iter().map(ToString::to_string).collect();
        old_addresses.extend(members.clone().flat_map(|member| member.addresses.clone()));
        for old in old_addresses.into_iter().filter(|old| !addresses.contains(old)) {
            if Link::connect(&old, &self.asker.identity, machine).await.is_ok() {
                let name = members.map(|member| member.name.clone()).next();
                return Err(MemberError::Cloned(name.unwrap_or(old)));
            }
        }
        Ok(())
    }

    /// Replicates the log to a new member, and makes it a voter if voters are lacking. Only the
    /// leader can do that, so any other member forwards the request to the leader, unless the
    /// request was already forwarded (`passed_on`). Returns whether the request succeeded.
    async fn answer_ready(&self, id: MemberId, peer: Peer, passed_on: bool) -> bool {
        let Some(leader) = self.log.leader().await else { return false };
        if leader == self.id() {
            self.log.add_member(id, peer, self.pace.ms(ADD_MEMBER_MS)).await
        } else if !passed_on && let Some(mut client) = self.client_for_member(leader) {
            let ready = Request::Ready { id, peer, passed_on: true };
            client.ask(&ready, self.pace.ms(PASSED_READY_MS)).await.unwrap_or(false)
        } else {
            false
        }
    }
}

/// Returns how far a peer's clock is ahead of this node's. The peer may report any value.
fn skew_ms(peer_ms: u64, own_ms: u64) -> i64 {
    let signed = |ms| i64::try_from(ms).unwrap_or(i64::MAX);
    signed(peer_ms) - signed(own_ms)
}

#[cfg(test)]
mod tests {
    use super::skew_ms;

    #[test]
    fn no_clock_of_a_peer_overflows_the_skew() {
        let skews = [3, 10, 1 << 63, u64::MAX].map(|peer_ms| skew_ms(peer_ms, 7));
        assert_eq!(skews, [-4, 3, i64::MAX - 7, i64::MAX - 7]);
    }
}
