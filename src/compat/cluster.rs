//! Re-exports that keep the paths of earlier releases under `rustbalance::cluster` working. In
//! `A as B`, `A` is the current name and `B` the released one.

pub mod clock {
    pub use rustbalance_cluster::ticks::until_next;
    pub use rustbalance_types::clock::boot_time as now;
}

pub mod command {
    pub use rustbalance_cluster::command::{
        Command, DocumentName, FencingToken, MemberId, Name32, NamedMachine as Away, NotHex32,
        Outcome, Rejection, UsedTicket, Written,
    };
}

pub mod draw {
    pub use rustbalance_cluster::draw::draw;
}

pub mod files {
    pub use rustbalance_cluster::files::{FileError, StoredMembership as Membership, identity};
}

pub mod gathering {
    pub use rustbalance_cluster::rediscovery::rediscover as gather;
}

pub mod keys {
    pub use rustbalance_cluster::keys::join::HostServices as Keeper;
    pub use rustbalance_cluster::keys::{Handed, NotGiven};
}

pub mod ledger {
    pub use rustbalance_cluster::ledger::{Ledger, LedgerEntry};
}

pub mod life {
    pub use rustbalance_cluster::membership::{
        CommandError as OrderError, Membership as Life, MembershipStage as LifeStage,
    };
}

pub mod link {
    pub use rustbalance_cluster::link::{ClusterId, Identity, Link, LinkError, Route, is_signed};
}

pub mod member {
    pub use rustbalance_cluster::member::{Founding, Host, Member, MemberError, Serves};
}

pub mod naming {
    pub use rustbalance_policy::roulette::{
        Kept, Level, PointCounts, Pool, Rules, Scheduler as Dealer, Selection as Naming,
    };
}

pub mod node {
    pub use rustbalance_cluster::node::{End, Node, SeenSwap, Waits};
}

pub mod pace {
    pub use rustbalance_cluster::pace::Pace;
}

pub mod protocol {
    pub use rustbalance_cluster::protocol::{Arrival, Report, Served, Unable};
}

pub mod raft {
    pub use rustbalance_cluster::raft::{Peer, RaftTypes, Types};

    pub mod engine {
        pub use rustbalance_cluster::raft::engine::{EngineError, RaftLog, Wrote};
    }

    pub mod log {
        pub use rustbalance_cluster::raft::log::MemoryLog;
    }

    pub mod machine {
        pub use rustbalance_cluster::raft::machine::{StateMachine, Writer};
    }

    pub mod network {
        pub use rustbalance_cluster::raft::network::{
            Asker, MemberClient, MemberClients, RaftQuestion,
        };
    }
}

pub mod rotation {
    pub use rustbalance_cluster::rotation::{HeldLease as Tenure, Rotation, Times};
}

pub mod services {
    pub use rustbalance_cluster::services::Configured;
}

pub mod state {
    pub use rustbalance_cluster::state::{Lease, MemberRecord, State};
}

pub mod ticket {
    pub use rustbalance_cluster::ticket::{Grant, PeerEndpoint as Door, Ticket, TicketError};
}
