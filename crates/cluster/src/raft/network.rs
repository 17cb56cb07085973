//! Carries Raft's requests between the members of a cluster.
//!
//! A [`MemberClient`] sends requests to one member, one at a time, on a [`Link`] (a TLS connection)
//! of its own. The rest of the crate uses the same client for its other requests.
//!
//! A new link takes two round trips, which may be longer than a request's timeout. So a request
//! that is given up never closes its link, and the next request takes the link over.

use std::future::Future;
use std::sync::Arc;
use std::time::Duration;

use openraft::errors::{RPCError, ReplicationClosed, StreamingError, Unreachable};
use openraft::network::RPCOption;
use openraft::raft::{
    AppendEntriesRequest, AppendResult, SnapshotResponse, TransferLeaderRequest,
    TransferLeaderResponse, VoteRequest, VoteResponse,
};
use openraft::type_config::alias::{SnapshotOf, VoteOf};
use openraft::{OptionalSend, RaftNetworkFactory, RaftNetworkV2};
use rustbalance_types::clock;
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::task::JoinHandle;

use super::vote_links::VoteLink;
use super::wire::{AppendAnswer, RaftRequest};
use super::{Peer, Types};
use crate::command::MemberId;
use crate::limits::{CLUSTER_LATE_ANSWER_SECONDS_MAX, CLUSTER_LINK_IDLE_SECONDS_MAX};
use crate::link::{ClusterId, Identity, Link, LinkError, Route};

/// A link that was idle for longer than this is not reused, because the other side will soon close
/// it.
const LINK_IDLE_MAX: Duration = Duration::from_secs(CLUSTER_LINK_IDLE_SECONDS_MAX / 2);

/// The timeout for appending log entries, as a multiple of a heartbeat's timeout. Heartbeats
/// continue meanwhile on a separate link.
const HEARTBEATS_PER_APPEND: u32 = 5;

/// Is serialized like `protocol::Request`, which imports this module's parent.
#[derive(Serialize)]
enum WrappedRequest {
    Raft(RaftRequest),
}

/// The identity under which this machine sends requests.
#[derive(Clone)]
pub(crate) struct Asker {
    /// The machine's identity.
    pub identity: Identity,
    /// The machine's cluster.
    pub cluster: ClusterId,
    /// The member's ID. 0 is the founder's ID, and is also used by a machine not yet admitted.
    pub id: MemberId,
}

/// A connection to one member, made on demand.
pub(crate) struct MemberClient {
    asker: Arc<Asker>,
    to: MemberId,
    peer: Peer,
    /// The link, once there is one, and when it was used last.
    link: Option<(Link, Duration)>,
    /// A connection attempt under way. If its request is cancelled, the next request takes it over.
    connecting: Option<JoinHandle<Result<Link, LinkError>>>,
    /// The wait for an answer. If its request is cancelled, the next request discards that answer.
    reading: Option<JoinHandle<Result<LinkAnswer, LinkError>>>,
    /// The time that the last answer has taken, without the time to connect.
    round_trip: Option<Duration>,
    /// The open link that Raft's votes take in place of this client's own.
    pub(super) vote_link: Option<VoteLink>,
}

/// An answer, and the link that it has freed.
struct LinkAnswer {
    link: Link,
    asked_at: Duration,
    route: Route,
    body: Vec<u8>,
}

impl Drop for MemberClient {
    fn drop(&mut self) {
        self.connecting.iter().for_each(JoinHandle::abort);
        self.reading.iter().for_each(JoinHandle::abort);
    }
}

impl MemberClient {
    /// Create a client, which connects at its first request.
    pub(crate) fn new(asker: Arc<Asker>, to: MemberId, peer: Peer) -> MemberClient {
        MemberClient {
            asker,
            to,
            peer,
            link: None,
            connecting: None,
            reading: None,
            round_trip: None,
            vote_link: None,
        }
    }

    /// Send a request and read its answer, on the existing link or on a new one.
    ///
    /// # Errors
    /// [`LinkError`].
    pub(crate) async fn ask<T: DeserializeOwned>(
        &mut self,
        question: &impl Serialize,
        timeout: Duration,
    ) -> Result<T, LinkError> {
        let Asker { cluster, id, .. } = &*self.asker;
        let request_route = Route { cluster: *cluster, from: *id, to: self.to };
        let answer_route = Route { cluster: *cluster, from: self.to, to: *id };
        let exchange = async {
            let mut link = self.take_link().await?;
            let asked_at = clock::boot_time();
            link.write(request_route, question).await?;
            let time_max = timeout.max(Duration::from_secs(CLUSTER_LATE_ANSWER_SECONDS_MAX));
            self.reading = Some(tokio::spawn(async move {
                let read = tokio::time::timeout(time_max, link.read_unparsed()).await;
                let (route, body) = read.unwrap_or(Err(LinkError::Silent))?;
                Ok(LinkAnswer { link, asked_at, route, body })
            }));
            let LinkAnswer { link, route, body, .. } = finish(&mut self.reading).await?;
            let answer = serde_json::from_slice(&body)?;
            if route != answer_route {
                return Err(LinkError::Astray);
            }
            self.link = Some((link, asked_at));
            self.round_trip = Some(clock::boot_time().saturating_sub(asked_at));
            Ok(answer)
        };
        tokio::time::timeout(timeout, exchange).await.unwrap_or(Err(LinkError::Silent))
    }

    /// Returns the time that the last answer has taken on its open link.
    pub(crate) fn round_trip(&self) -> Option<Duration> {
        self.round_trip
    }

    /// Returns a link on which no answer is due.
    async fn take_link(&mut self) -> Result<Link, LinkError> {
        if let Ok(late) = finish(&mut self.reading).await {
            self.link = Some((late.link, late.asked_at));
        }
        // The other side closes a link that was idle for long.
        if let Some((link, used_at)) = self.link.take()
            && clock::boot_time().saturating_sub(used_at) <= LINK_IDLE_MAX
        {
            return Ok(link);
        }
        self.connecting.get_or_insert_with(|| {
            let peer = self.peer.clone();
            let asker = Arc::clone(&self.asker);
            tokio::spawn(async move { connect(&peer, &asker).await })
        });
        finish(&mut self.connecting).await
    }

    /// Like [`Self::ask_raft`], on the link that is kept open for votes.
    async fn ask_for_vote<T: DeserializeOwned>(
        &mut self,
        question: RaftRequest,
        timeout: Duration,
    ) -> Result<T, Unreachable<Types>> {
        match self.vote_link.clone() {
            Some(vote_link) => vote_link.lock().await.ask_raft(question, timeout).await,
            None => self.ask_raft(question, timeout).await,
        }
    }

    /// Like [`Self::ask`] for a Raft request, but returns the error type that `openraft` expects.
    async fn ask_raft<T: DeserializeOwned>(
        &mut self,
        question: RaftRequest,
        timeout: Duration,
    ) -> Result<T, Unreachable<Types>> {
        let asked = self.ask(&WrappedRequest::Raft(question), timeout).await;
        asked.map_err(|error| Unreachable::new(&error))
    }
}

/// Waits for a task, and removes it once it has ended. Fails at once if there is none.
async fn finish<T>(task: &mut Option<JoinHandle<Result<T, LinkError>>>) -> Result<T, LinkError> {
    let ended = task.as_mut().ok_or_else(LinkError::not_connected)?.await;
    *task = None;
    ended.map_err(|error| LinkError::Io(error.into()))?
}

/// Connect to the first address at which the machine answers.
async fn connect(peer: &Peer, asker: &Asker) -> Result<Link, LinkError> {
    // A random token identifies this process to the other members. Send it only on calls between
    // members. The other calls have the cluster ID zero. They may go to an address that was
    // reported by an impostor with a copy of a machine's key, who must not learn the token.
    let token = (asker.cluster != [0; 16]).then(|| asker.identity.token());
    let mut last_error = LinkError::Io(std::io::ErrorKind::AddrNotAvailable.into());
    for address in &peer.addresses {
        match Link::connect_with_token(address, &asker.identity, peer.machine, token).await {
            Ok(link) => return Ok(link),
            Err(error) => last_error = error,
        }
    }
    Err(last_error)
}

/// Makes [`MemberClient`]s for Raft.
pub(crate) struct MemberClients(pub Arc<Asker>);

impl RaftNetworkFactory<Types> for MemberClients {
    type Network = MemberClient;

    async fn new_client(&mut self, to: MemberId, peer: &Peer) -> MemberClient {
        MemberClient::new(Arc::clone(&self.0), to, peer.clone())
    }
}

impl RaftNetworkV2<Types> for MemberClient {
    type SnapshotData = Vec<u8>;

    async fn append_entries(
        &mut self,
        request: AppendEntriesRequest<Types>,
        option: RPCOption,
    ) -> Result<AppendResult<Types>, RPCError<Types>> {
        // `openraft` gives a request with entries the same timeout as a heartbeat. Extend it, or a
        // member that has many entries to append, or runs on a busy machine, would always time out.
        let factor = if request.entries.is_empty() { 1 } else { HEARTBEATS_PER_APPEND };
        let timeout = option.hard_ttl() * factor;
        let previous = request.prev_log_id;
        let last = request.last_log_id();
        let answer: AppendAnswer = self.ask_raft(RaftRequest::Append(request), timeout).await?;
        Ok(answer
            .into_result(previous, last)
            .ok_or_else(|| Unreachable::new(&LinkError::Astray))?)
    }

    async fn vote(
        &mut self,
        request: VoteRequest<Types>,
        option: RPCOption,
    ) -> Result<VoteResponse<Types>, RPCError<Types>> {
        Ok(self.ask_for_vote(RaftRequest::Vote(request.into()), option.hard_ttl()).await?)
    }

    async fn pre_vote(
        &mut self,
        request: VoteRequest<Types>,
        option: RPCOption,
    ) -> Result<VoteResponse<Types>, RPCError<Types>> {
        Ok(self.ask_for_vote(RaftRequest::PreVote(request.into()), option.hard_ttl()).await?)
    }

    async fn full_snapshot(
        &mut self,
        vote: VoteOf<Types>,
        snapshot: SnapshotOf<Types, Vec<u8>>,
        cancel: impl Future<Output = ReplicationClosed> + OptionalSend + 'static,
        option: RPCOption,
    ) -> Result<SnapshotResponse<Types>, StreamingError<Types>> {
        let question = RaftRequest::Snapshot(vote, snapshot.meta, snapshot.snapshot);
        tokio::select! {
            answer = self.ask_raft(question, option.hard_ttl()) => Ok(answer?),
            closed = cancel => Err(closed.into()),
        }
    }

    async fn transfer_leader(
        &mut self,
        request: TransferLeaderRequest<Types>,
        option: RPCOption,
    ) -> Result<TransferLeaderResponse<Types>, RPCError<Types>> {
        Ok(self.ask_for_vote(RaftRequest::Transfer(request), option.hard_ttl()).await?)
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::time::Duration;

    use tokio::net::TcpListener;
    use tokio::sync::Notify;

    use super::{Asker, Link, MemberClient, Peer, Route};
    use crate::link::tests::identity;

    /// Echoes each number. The first answer waits until `answer` is notified.
    async fn echo(listener: TcpListener, asked: Arc<Notify>, answer: Arc<Notify>) {
        let mut is_first = true;
        while let Ok((stream, _)) = listener.accept().await {
            let Ok(mut link) = Link::accept(crate::socket::from_tcp(stream), &identity(2)).await
            else {
                continue;
            };
            while let Ok((route, number)) = link.read::<u32>(u32::MAX).await {
                if std::mem::take(&mut is_first) {
                    asked.notify_one();
                    answer.notified().await;
                }
                let back = Route { from: route.to, to: route.from, ..route };
                if link.write(back, &number).await.is_err() {
                    break;
                }
            }
        }
    }

    #[test]
    fn the_answer_to_a_question_that_was_given_up_is_never_that_to_the_next_one() {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
        runtime.expect("the runtime starts").block_on(async {
            let listener = TcpListener::bind("127.0.0.1:0").await.expect("loopback has a port");
            let addresses = vec![listener.local_addr().expect("a bound socket").to_string()];
            let peer = Peer { machine: identity(2).public(), addresses };
            let (asked, answer) = (Arc::<Notify>::default(), Arc::<Notify>::default());
            drop(tokio::spawn(echo(listener, Arc::clone(&asked), Arc::clone(&answer))));
            let asker = Asker { identity: identity(1), cluster: [7; 16], id: 1 };
            let mut client = MemberClient::new(asker.into(), 2, peer);
            let timeout = Duration::from_secs(30);
            // The caller cancels the request, as `openraft` does with heartbeats.
            tokio::select! {
                answer = client.ask::<u32>(&1, timeout) => panic!("{answer:?}"),
                () = asked.notified() => {}
            }
            answer.notify_one();
            for number in 2..5 {
                assert_eq!(client.ask::<u32>(&number, timeout).await.expect("an echo"), number);
            }
        });
    }
}
