//! Lets several machines serve one onion address.
//!
//! A *machine* has an identity key. [`node::Node`] runs a member's tasks. One member is the
//! publisher. Another member takes over that role every few minutes, or when the publisher fails.
//!
//! The members replicate their shared state through a Raft log. The Raft leader chooses the next
//! publisher at random (`Command::Assign`). It also selects the nodes whose introduction points the
//! descriptors list (`Command::Select`). The publisher records descriptors in the log
//! (`Command::Publish`) before it uploads them.
//!
//! | question | module |
//! |---|---|
//! | What is replicated, and how? | [`state`], [`command`], [`ledger`]; `raft` |
//! | Which member is the publisher, and until when? | `draw`; `rotation` |
//! | Whose introduction points are listed? | [`rustbalance_policy::roulette`], called by [`node`] |
//! | When and why did that change? | [`history`], from `changes` and `reasons` |
//! | Which members can be chosen for either? | `candidates` |
//! | How do machines talk? | [`link`], [`protocol`], [`member`] |
//! | Who may send which message? | `access` |
//! | What if nodes differ in proof of work, client authorization or anonymity? | [`protections`] |
//! | Which member closes a dead machine's introduction points? | [`point_closing`] |
//! | How does a machine join? | [`ticket`], [`services`], [`membership`] |
//! | How does a machine rejoin after a restart or a partition? | `rediscovery`, [`files`] |
//! | Which machines belong to the cluster? | `evictions`, `member/machines.rs`, `node/census.rs` |
//! | Where is a key handed to a joining node? | `hand_out` in [`keys::join`] |
//! | Where is a key handed to a restarted node? | `build_hand_over` in `keys/vault/exchange.rs` |
//!
//! `node::cluster` connects this crate to the running services.

mod access;
pub mod blocking;
mod candidates;
mod changes;
pub mod command;
#[cfg(test)]
mod distance;
mod draw;
mod evictions;
pub mod files;
#[cfg(any(test, fuzzing))]
pub mod fuzzing;
pub mod history;
pub mod keys;
pub mod ledger;
pub mod limits;
pub mod link;
pub mod member;
pub mod membership;
pub mod node;
pub mod pace;
pub mod point_closing;
pub mod protections;
pub mod protocol;
mod raft;
mod reasons;
mod rediscovery;
mod rotation;
pub mod services;
mod slots;
pub mod socket;
pub mod state;
#[cfg(test)]
mod stored;
pub mod ticket;
pub mod ticks;
