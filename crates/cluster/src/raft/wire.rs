//! Raft's requests and answers as they are sent between members. Where `openraft` has no serde type
//! with the encoding of release 0.6.0, the type is ours.

use openraft::raft::{
    AppendEntriesRequest, AppendError, AppendResult, TransferLeaderRequest, VoteRequest,
};
#[cfg(any(test, fuzzing))]
pub(crate) use openraft::raft::{SnapshotResponse, TransferLeaderResponse, VoteResponse};
use openraft::type_config::alias::{LogIdOf, SnapshotMetaOf, VoteOf};
use serde::{Deserialize, Serialize};

use super::Types;

/// A Raft request from one member to another.
#[derive(Serialize, Deserialize)]
pub(crate) enum RaftRequest {
    /// Append these entries to the log; answered with an [`AppendAnswer`].
    Append(AppendEntriesRequest<Types>),
    /// Vote for the sender.
    Vote(VoteOnWire),
    /// Asks whether the receiver would vote for the sender.
    PreVote(VoteOnWire),
    /// The leader transfers its leadership.
    Transfer(TransferLeaderRequest<Types>),
    /// Install this snapshot of the state in place of the log.
    Snapshot(VoteOf<Types>, SnapshotMetaOf<Types>, Vec<u8>),
}

/// A candidate's request for a vote.
#[derive(Serialize, Deserialize)]
pub(crate) struct VoteOnWire {
    vote: VoteOf<Types>,
    last_log_id: Option<LogIdOf<Types>>,
    /// Whether a leader has told the candidate to take over, so that the receiver votes although it
    /// still hears a leader.
    leadership_transfer: bool,
}

/// The answer to [`RaftRequest::Append`].
#[derive(Serialize, Deserialize)]
pub(crate) enum AppendAnswer {
    Success,
    /// The log lacks the entry that precedes the request's entries.
    Conflict,
    /// The receiver follows a later leader or candidate.
    HigherVote(VoteOf<Types>),
}

impl From<VoteRequest<Types>> for VoteOnWire {
    fn from(request: VoteRequest<Types>) -> VoteOnWire {
        let VoteRequest { vote, last_log_id, leadership_transfer_from } = request;
        VoteOnWire { vote, last_log_id, leadership_transfer: leadership_transfer_from.is_some() }
    }
}

impl VoteOnWire {
    /// Returns the request for a receiver whose vote is `own_vote`.
    ///
    /// The frame does not name the leader that transfers, so it counts as the receiver's leader. At
    /// worst, a late request deposes a later leader: no read here relies on a leader's lease.
    pub(crate) fn into_request(self, own_vote: VoteOf<Types>) -> VoteRequest<Types> {
        let VoteOnWire { vote, last_log_id, leadership_transfer } = self;
        let leadership_transfer_from = leadership_transfer.then_some(own_vote);
        VoteRequest { vote, last_log_id, leadership_transfer_from }
    }
}

impl From<AppendResult<Types>> for AppendAnswer {
    fn from(result: AppendResult<Types>) -> AppendAnswer {
        match result {
            Ok(_) => AppendAnswer::Success,
            Err(AppendError::Conflict { log_id: _, hint: _ }) => AppendAnswer::Conflict,
            Err(AppendError::HigherVote(vote)) => AppendAnswer::HigherVote(vote),
        }
    }
}

impl AppendAnswer {
    /// Returns the result of a request whose entries follow `previous` and end at `last`. Returns
    /// `None` for a conflict at the start of the log, which is impossible.
    pub(crate) fn into_result(
        self,
        previous: Option<LogIdOf<Types>>,
        last: Option<LogIdOf<Types>>,
    ) -> Option<AppendResult<Types>> {
        Some(match self {
            AppendAnswer::Success => Ok(last),
            AppendAnswer::Conflict => Err(AppendError::Conflict { log_id: previous?, hint: None }),
            AppendAnswer::HigherVote(vote) => Err(AppendError::HigherVote(vote)),
        })
    }
}
