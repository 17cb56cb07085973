//! Several machines that serve one onion address. One of them publishes, drawn anew every few
//! minutes, and replaced when it dies.
//!
//! ```text
//!   leader: rotation --Assign--> log (raft) --> state, the same on every member
//!                                                '--> publisher: Publish{token, counter}, upload
//! ```
//!
//! What members agree on is [`state`], which follows one [`command`] after another. [`raft`] gives
//! all members the same commands in the same order; only it knows how. The leader of that log draws
//! the publisher ([`draw`], [`rotation`]), and is another member if there are three.
//!
//! Machines meet on a [`link`], a [`ticket`] lets a new one in, and a [`member`] answers others. A
//! [`node`] is a member at work: it renews its right to publish, and hands it out while it leads.
//! [`files`] has what a machine keeps. [`naming`] says whose introduction points the descriptors
//! name, where some stand by or others are drawn every few minutes.
//!
//! A process that ends, and one that loses sight of more than half of the others, is a new member
//! when it comes back: [`gathering`] finds the others, and [`life`] has a machine's members one
//! after another. [`keys`] brings the keys of services to a machine whose ticket grants them, and
//! [`services`] tells whether it has the same ones. `vault` brings them again after a restart.
//! `app::cluster` joins all this to publishers and services.

pub mod clock;
pub mod command;
pub mod draw;
pub mod files;
#[cfg(test)]
mod fuzz;
pub mod gathering;
pub mod keys;
pub mod ledger;
pub mod life;
pub mod link;
pub mod member;
pub mod naming;
pub mod node;
pub mod pace;
pub mod protocol;
pub mod raft;
#[cfg(test)]
mod released;
pub mod rotation;
pub mod services;
pub mod state;
pub mod ticket;
pub(crate) mod vault;
#[cfg(test)]
mod worlds;
