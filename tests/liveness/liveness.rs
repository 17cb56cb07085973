//! Runs a cluster in virtual time under turmoil, and demands that its visitors are served.
//!
//! | real | model |
//! |---|---|
//! | TLS links, Raft, membership, the vault's exchange | the network ([`sockets`]) |
//! | permit, reports, Hydra, Roulette, health | faults, and when they are noticed ([`process`]) |
//! | instance table, point store, referrals | the keeping of points ([`points`]) |
//! | publisher, descriptors, take-over, closing | HSDirs and relays ([`tor`]), [`visitors`] |
//!
//! [`seeds`] draws faults at random, and [`scenarios`] has the cases that need a certain order.
//! [`rules`] has what must hold at all times. A failure prints the story of its run.
//! `RUSTBALANCE_TEST_SEED=N` and the test `one_seed` repeat a run, and
//! `RUSTBALANCE_LOG=rustbalance=debug` adds the nodes' logs.

mod points;
mod process;
mod random;
mod rules;
mod run;
mod scenarios;
mod seeds;
mod sockets;
mod tor;
mod visitors;
mod world;
