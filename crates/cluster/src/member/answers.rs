//! The server side of a cluster's member: accepts *links* (TLS connections) from other machines,
//! and handles their requests.
//!
//! A *member* is one process of a machine. A new machine joins with a *ticket*, a one-time text.
//! A *wrong frame* is an invalid or misaddressed message. It closes its link, and is counted.
//! [`LinkError::Astray`] is the error for a misaddressed message.

use std::collections::BTreeMap;
use std::collections::BTreeSet;
use std::convert::Infallible;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use rustbalance_runtime::net::next_connection;
use rustbalance_types::clock;
use rustbalance_types::repeats::Repeats;
use rustbalance_types::sync::Mutex;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::task::JoinSet;

use super::{
    Member, MemberError, NON_MEMBER_BYTES_MAX, REQUEST_TIMEOUT, RETRY_PAUSE, ReceivedReport,
};
use crate::access::{Access, Caller, access};
use crate::command::{Command, MemberId, Name32, Outcome, Rejection, Written};
use crate::keys::NotGiven;
use crate::keys::join::{HostServices, Sealed, hand_out};
use crate::limits::{
    CLUSTER_ACCEPTED_POINTS_MAX, CLUSTER_ADDRESSES_MAX, CLUSTER_COMMAND_BYTES_MAX,
    CLUSTER_FRAME_BYTES_MAX, CLUSTER_LINK_IDLE_SECONDS_MAX, CLUSTER_LINKS_MAX,
    CLUSTER_SERVES_BYTES_MAX, CLUSTER_SILENCE_MS, CLUSTER_STRANGERS_MAX, CLUSTER_TEXT_BYTES_MAX,
    REFERRALS_AT_ONCE, SERVICES_MAX,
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
use crate::state::State;
use crate::ticket::Ticket;

/// A link that receives nothing for this long is closed.
const IDLE_TIMEOUT: Duration = Duration::from_secs(CLUSTER_LINK_IDLE_SECONDS_MAX);

/// Limits the number of incoming links. Each link takes a slot, and members have a separate pool of
/// slots. Until the handshake proves the peer's key, the peer's IP address selects the pool.
struct LinkSlots {
    members: Arc<Semaphore>,
    non_members: Arc<Semaphore>,
    /// The number of links for each IP address and pool (`true` is the members' pool). A link stops
    /// counting once its peer has proved a member's key. Each number is capped, so that one address
    /// cannot exhaust a pool. This includes an unrelated program on a member's machine.
    by_address: Mutex<BTreeMap<(IpAddr, bool), usize>>,
}

impl LinkSlots {
    fn new() -> Arc<LinkSlots> {
        let [members, non_members] =
            [CLUSTER_LINKS_MAX, CLUSTER_STRANGERS_MAX].map(|links| Arc::new(Semaphore::new(links)));
        Arc::new(LinkSlots { members, non_members, by_address: Mutex::default() })
    }
}

/// The slot of one link.
pub(crate) struct LinkSlot {
    slots: Arc<LinkSlots>,
    _permit: OwnedSemaphorePermit,
    address: IpAddr,
    is_member_slot: bool,
    /// Whether the slot counts in `by_address`.
    is_counted: bool,
}

impl LinkSlot {
    /// Takes a slot for a new link from this address, if one is free.
    fn take(slots: &Arc<LinkSlots>, address: IpAddr, is_member: bool) -> Option<LinkSlot> {
        let (semaphore, per_address_max) = match is_member {
            true => (&slots.members, CLUSTER_LINKS_MAX / 4),
            false => (&slots.non_members, CLUSTER_STRANGERS_MAX / 8),
        };
        let permit = Arc::clone(semaphore).try_acquire_owned().ok()?;
        let mut by_address = slots.by_address.lock();
        let links = by_address.entry((address, is_member)).or_default();
        if *links >= per_address_max {
            return None;
        }
        *links += 1;
        drop(by_address);
        let slots = Arc::clone(slots);
        let is_counted = true;
        Some(LinkSlot { slots, _permit: permit, address, is_member_slot: is_member, is_counted })
    }

    /// Moves the link to the pool that matches the peer's key, now that the key is proved.
    fn authenticated(self, is_member: bool) -> Result<LinkSlot, LinkError> {
        let mut slot = match self.is_member_slot == is_member {
            true => self,
            false => {
                let full = || LinkError::Io(io::ErrorKind::QuotaExceeded.into());
                LinkSlot::take(&self.slots, self.address, is_member).ok_or_else(full)?
            }
        };
        if is_member {
            slot.release_address_count();
        }
        Ok(slot)
    }

    /// Stops counting this slot against its address's cap.
    fn release_address_count(&mut self) {
        if !std::mem::take(&mut self.is_counted) {
            return;
        }
        let (mut by_address, key) =
            (self.slots.by_address.lock(), (self.address, self.is_member_slot));
        if let Some(links) = by_address.get_mut(&key) {
            *links -= 1;
            if *links == 0 {
                by_address.remove(&key);
            }
        }
    }
}

impl Drop for LinkSlot {
    fn drop(&mut self) {
        self.release_address_count();
    }
}

/// Accepts connections, and spawns `handle` for each that gets a slot. `is_member` returns whether
/// an IP address belongs to a member.
pub(crate) async fn accept_links<F>(
    listener: TcpListener,
    is_member: impl Fn(IpAddr) -> bool,
    handle: impl Fn(TcpStream, LinkSlot) -> F,
) -> Infallible
where
    F: Future<Output = Result<(), LinkError>> + Send + 'static,
{
    let (slots, repeats) = (LinkSlots::new(), Repeats::default());
    // Dropping this future aborts the links' tasks.
    let mut links = JoinSet::new();
    loop {
        while links.try_join_next().is_some() {}
        let (stream, from) =
            next_connection(|| listener.accept(), "the cluster's address", &repeats).await;
        let Some(slot) = LinkSlot::take(&slots, from.ip(), is_member(from.ip())) else {
            tracing::debug!("a link is closed: there are as many as there may be");
            continue;
        };
        let handling = handle(stream, slot);
        links.spawn(async move {
            if let Err(error) = handling.await {
                tracing::debug!("a link to another machine ends: {error}");
            }
        });
    }
}

/// Returns the size limit for messages from `machine`. The limit is low for unknown machines.
pub(crate) fn frame_bytes_max(keeper: &dyn HostServices, machine: Name32, is_member: bool) -> u32 {
    match is_member || keeper.vault().is_some_and(|vault| vault.is_peer(machine)) {
        true => CLUSTER_FRAME_BYTES_MAX,
        false => NON_MEMBER_BYTES_MAX,
    }
}

/// Passes a request to the vault, which holds the service keys, and writes the answer to `link`.
pub(crate) async fn answer_vault(
    keeper: &dyn HostServices,
    call: VaultCall,
    link: &mut Link,
    reply: Route,
) -> Result<(), LinkError> {
    let vault = keeper.vault().ok_or(LinkError::Astray)?;
    link.write(reply, &vault.answer(link.peer(), call).await?).await
}

impl Member {
    /// Answers other machines, for as long as the future is polled.
    pub(super) async fn answer_links(self, listener: TcpListener) -> Infallible {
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
    async fn handle_link(&self, stream: TcpStream, mut slot: LinkSlot) -> Result<(), LinkError> {
        let mut link = Link::accept(stream, &self.asker.identity).await?;
        loop {
            let peer = link.peer();
            let is_member_key = self.has_member(|_, machine| machine == peer);
            slot = slot.authenticated(is_member_key)?;
            let bytes_max = frame_bytes_max(&*self.keeper, peer, is_member_key);
            let read = tokio::time::timeout(IDLE_TIMEOUT, link.read_up_to(bytes_max)).await;
            let (route, request): (Route, Request) = read.unwrap_or(Err(LinkError::Silent))?;
            let reply = Route { from: route.to, to: route.from, ..route };
            let is_ours = route.cluster == self.asker.cluster && route.to == self.asker.id;
            // Some requests, such as `Join`, are addressed to the machine and not to its member.
            if !is_ours && request.is_for_a_member() {
                return Err(match is_member_key && route.cluster == self.asker.cluster {
                    // The peer still uses the member ID from before this machine's restart.
                    true => LinkError::Io(io::ErrorKind::NotConnected.into()),
                    false => LinkError::Astray,
                });
            }
            let caller = self.caller(route, &link);
            let is_granted = match access(&request, caller) {
                Access::Refused if request.is_for_a_member() => return Err(LinkError::Astray),
                // Not counted as a wrong frame: the peer may have joined a moment ago.
                Access::Refused => return Err(LinkError::Io(io::ErrorKind::NotConnected.into())),
                Access::Answered => false,
                Access::Granted => true,
            };
            match request {
                Request::Join(arrival) => {
                    let answer = self.answer_join(link.peer(), arrival).await;
                    link.write(reply, &answer).await?;
                }
                Request::Meet => {
                    link.write(reply, &self.answer_meet(link.peer()).await).await?;
                    if caller != Caller::Member {
                        // Close a non-member's link, to free its slot.
                        return Ok(());
                    }
                }
                // Ignore the new addresses: the peer sends them again when it joins.
                Request::Moved(_) => return link.write(reply, &()).await,
                Request::Vault(call) => answer_vault(&*self.keeper, call, &mut link, reply).await?,
                Request::Report { report, last, clock_ms, clients, traffic } => {
                    if is_granted {
                        let skew_ms = skew_ms(clock_ms, clock::unix_ms());
                        let heard = ReceivedReport {
                            at: clock::boot_time(),
                            report,
                            skew_ms,
                            clients,
                            traffic,
                        };
                        self.last_reports.lock().insert(route.from, heard);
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
        served.map(|client| self.keeper.serve(onion, client)).collect()
    }

    /// Returns the keys that a machine's ticket grants, or the reason for refusing them.
    async fn hand_out(
        &self,
        machine: Name32,
        key_request: KeyRequest,
    ) -> Result<Vec<Result<Sealed, NotGiven>>, NotGiven> {
        let keeper = Arc::clone(&self.keeper);
        let cluster = self.cluster_id();
        let me = self.machine();
        let state = self.log.current();
        // Deriving the keys is slow, and would delay the Raft heartbeats on this thread.
        let handed = tokio::task::spawn_blocking(move || {
            hand_out(&*keeper, cluster, me, machine, &state, &key_request, clock::wall())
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
    async fn answer_meet(&self, machine: Name32) -> MeetAnswer {
        // A member whose log is behind may not know every machine yet, so it reports no cluster.
        let can_answer =
            self.log.leader().await.is_some() && self.has_quorum() && !self.is_log_behind();
        let state = self.log.current();
        match (can_answer, state.is_known(machine)) {
            (true, true) => {
                let members = state.members().len() as u64;
                MeetAnswer::Member { cluster: self.asker.cluster, members }
            }
            (true, false) => MeetAnswer::Stranger(self.asker.cluster),
            (false, _) => MeetAnswer::Nothing,
        }
    }

    /// Records the services that member `id` has announced, with their introduction points.
    fn note_served(&self, id: MemberId, services: Vec<ServedOnWire>) -> Result<(), LinkError> {
        let bytes: usize = services.iter().map(|service| service.served.len_bytes()).sum();
        if bytes > CLUSTER_SERVES_BYTES_MAX {
            return Err(LinkError::TooLong(u32::try_from(bytes).unwrap_or(u32::MAX)));
        }
        let protections = services
            .iter()
            .take(SERVICES_MAX)
            .filter_map(|service| Some((service.served.onion.clone(), service.protections?)));
        self.note_protections(id, protections.collect());
        let accepted = services
            .iter()
            .take(SERVICES_MAX)
            .filter(|service| service.accepted_points_len() <= CLUSTER_ACCEPTED_POINTS_MAX)
            .filter_map(|service| {
                Some((service.served.onion.clone(), service.accepted_points.clone()?))
            });
        self.note_accepted_points(id, accepted.collect());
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
        let (state, peer_list) = (self.log.current(), self.peer_list.lock());
        let (peer_list, sender) = &*peer_list;
        // Ignore the list if its sender has been removed since.
        let is_trusted = sender.is_none_or(|sender| !state.has_removed(sender));
        match peer_list.at > state.last() && is_trusted {
            true => peer_list.members.iter().any(|(id, machine)| is_match(*id, *machine)),
            false => state.members().iter().any(|(id, member)| is_match(*id, member.machine)),
        }
    }

    /// Whether this member's log is older than the member list that another member has sent.
    fn is_log_behind(&self) -> bool {
        self.peer_list.lock().0.at > self.log.current().last()
    }

    /// Answers the status report of member `id`, whose log is at index `last`: tells it whether it
    /// is still a member, and sends it the list of members if its own list is outdated.
    fn answer_report(&self, id: MemberId, last: u64, is_member: bool) -> ReportAnswer {
        let state = self.log.current();
        match () {
            () if state.has_removed(id) => ReportAnswer::Removed,
            // `changed` is the log index at which the members have last changed.
            () if is_member && state.changed() > last => {
                ReportAnswer::Behind(MemberList::of(&state))
            }
            () => ReportAnswer::Member,
        }
    }

    /// Admits a machine to the cluster. Retries for some seconds if there is no leader.
    async fn admit_node(&self, machine: Name32, arrival: Arrival) -> Result<Welcome, MemberError> {
        let Arrival { ticket, name, addresses, weight, services } = arrival;
        let cluster = self.asker.cluster;
        let member_ids = |state: &State| -> Vec<MemberId> {
            let same = state.members().iter().filter(|(_, member)| member.machine == machine);
            same.map(|(id, _)| *id).collect()
        };
        if self.is_log_behind() {
            return Err(MemberError::Later(
                "the contacted node is still joining the cluster".to_owned(),
            ));
        }
        let state = self.log.current();
        // Check the request here, so that an admission that would be refused stays out of the log.
        let texts = addresses.iter().chain([&name]);
        if texts.map(String::len).max() > Some(CLUSTER_TEXT_BYTES_MAX)
            || addresses.len() > CLUSTER_ADDRESSES_MAX
        {
            return Err(Rejection::TooLong.into());
        }
        let ticket = match ticket {
            Some(text) => {
                Some(Ticket::read(&text)?.check(cluster, &state, machine, clock::wall())?)
            }
            None if state.is_known(machine) => None,
            None => return Err(Rejection::Stranger.into()),
        };
        let replaces = member_ids(&state);
        self.check_joiner(&state, &replaces, ticket.is_some(), &services).await?;
        self.check_move(&state, machine, &addresses).await?;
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
            let current = self.log.current();
            if let Some(id) = member_ids(&current).into_iter().find(|id| !replaces.contains(id)) {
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
        Ok(Welcome { id, cluster, told: MemberList::of(&current) })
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
            && let Some(why) = difference(services, &self.keeper.services())
        {
            return Err(MemberError::OtherServices(why));
        }
        // A member counts as ended if it has sent no recent status report, or does not answer now.
        let max_age = self.pace.ms(CLUSTER_SILENCE_MS);
        let heard = self.recent_reports(max_age);
        for id in replaces {
            let Some(member) = state.members().get(id) else { continue };
            let is_alive = *id == self.asker.id
                || heard.contains_key(id) && {
                    let mut client =
                        self.client_for(*id, super::peer(member.machine, &member.addresses));
                    client.ask::<()>(&Request::Lives, max_age).await.is_ok()
                };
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
        let stored = self.keeper.vault().and_then(|vault| vault.address_of(machine));
        let mut old: BTreeSet<String> = stored.iter().map(ToString::to_string).collect();
        old.extend(members.clone().flat_map(|member| member.addresses.clone()));
        for old in old.into_iter().filter(|old| !addresses.contains(old)) {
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
        if leader != self.asker.id {
            let known = self.log.current().members().get(&leader).cloned();
            let Some(record) = known.filter(|_| !passed_on) else { return false };
            let leader_peer = super::peer(record.machine, &record.addresses);
            let mut client = self.client_for(leader, leader_peer);
            let ready = Request::Ready { id, peer, passed_on: true };
            return client.ask(&ready, REQUEST_TIMEOUT).await.unwrap_or(false);
        }
        self.log.take_in(id, peer, REQUEST_TIMEOUT).await
    }
}

/// Returns how far a peer's clock is ahead of this node's. The peer may report any value.
fn skew_ms(peer_ms: u64, own_ms: u64) -> i64 {
    let signed = |ms| i64::try_from(ms).unwrap_or(i64::MAX);
    signed(peer_ms) - signed(own_ms)
}

#[cfg(test)]
mod tests {
    use std::net::IpAddr;

    use super::{LinkSlot, LinkSlots, skew_ms};
    use crate::limits::CLUSTER_LINKS_MAX;

    #[test]
    fn no_clock_of_a_peer_overflows_the_skew() {
        let skews = [3, 10, 1 << 63, u64::MAX].map(|peer_ms| skew_ms(peer_ms, 7));
        assert_eq!(skews, [-4, 3, i64::MAX - 7, i64::MAX - 7]);
    }

    #[test]
    fn a_program_on_one_members_machine_does_not_take_the_places_of_all() {
        let slots = LinkSlots::new();
        let [first, second] = [[192, 0, 2, 1], [192, 0, 2, 2]].map(IpAddr::from);
        let take = |address| LinkSlot::take(&slots, address, true);
        let silent: Vec<LinkSlot> = std::iter::from_fn(|| take(first)).collect();
        assert_eq!(silent.len(), CLUSTER_LINKS_MAX / 4);
        let prove = |slot: LinkSlot| slot.authenticated(true).expect("a slot is free");
        let authenticated: Vec<LinkSlot> =
            std::iter::from_fn(|| take(second)).take(CLUSTER_LINKS_MAX / 2).map(prove).collect();
        assert_eq!(authenticated.len(), CLUSTER_LINKS_MAX / 2, "members have as many as they need");
        drop(silent);
        assert!(take(first).is_some());
        drop(authenticated);
        assert!(slots.by_address.lock().is_empty());
    }
}
