//! Lets several machines serve one onion address. One member publishes the descriptors; another
//! member takes over every few minutes, and when the publisher fails.
//!
//! The members replicate one state through a Raft log. The leader draws the next publisher
//! (`Command::Assign`), and the nodes whose introduction points are published (`Command::Name`).
//! The publisher commits each round of descriptors (`Command::Publish`) before it uploads them.
//!
//! | question | module |
//! |---|---|
//! | What is replicated, and how? | [`state`], [`command`], [`ledger`]; [`raft`] |
//! | Which member uploads descriptors (the *publisher*), and until when? | [`draw`]; [`rotation`] |
//! | Whose points are published? | [`rustbalance_policy::roulette`], called by [`node`] |
//! | How do machines talk? | [`link`], [`protocol`], [`member`] |
//! | Who may send which message? | `access` |
//! | What if nodes differ in proof of work, authorization or mode? | [`protections`] |
//! | How does a machine join? | [`ticket`], [`services`], [`membership`] |
//! | How does it rejoin after a restart or a partition? | [`rediscovery`], [`files`] |
//! | Where is a key handed to a joining node? | `hand_out` in [`keys::join`] |
//! | Where is a key handed to a restarted node? | `give` in `keys/vault/exchange.rs` |
//!
//! A *machine* has an identity key. A *member* is one process of a machine in one cluster;
//! [`node::Node`] runs a member's tasks. `components::cluster` connects this crate to the services
//! and their publishers.

mod access;
pub mod clock;
pub mod command;
pub mod draw;
pub mod files;
#[cfg(any(test, fuzzing))]
pub mod fuzzing;
pub mod keys;
pub mod ledger;
pub mod limits;
pub mod link;
pub mod member;
pub mod membership;
pub mod node;
pub mod pace;
pub mod protections;
pub mod protocol;
pub mod raft;
pub mod rediscovery;
#[cfg(test)]
mod released;
pub mod rotation;
pub mod services;
pub mod state;
pub mod ticket;
#[cfg(test)]
mod worlds;
