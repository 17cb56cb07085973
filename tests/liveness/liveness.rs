//! Runs a cluster in virtual time under turmoil, and demands that it keeps its promises.
//!
//! | real | model |
//! |---|---|
//! | TLS links, Raft, membership, the vault | the network ([`sockets`]), the [`operator`] |
//! | permit, reports, Hydra, Roulette, health | faults, and when they are noticed ([`process`]) |
//! | the proxy and its health checks | the web servers ([`backend`]) |
//! | instance table, point store, referrals | the keeping of points ([`points`]) |
//! | publisher, descriptors, take-over, closing | HSDirs and relays ([`tor`]), [`visitors`] |
//!
//! [`seeds`] draws faults and commands at random, and [`scenarios`] has the cases that need a
//! certain order. [`rules`] and [`orders`] have what must hold at all times, and [`service`] judges
//! the lost visitors. A failure prints the story of its run.
//! `RUSTBALANCE_TEST_SEED=N` and the test `one_seed` repeat a run, and
//! `RUSTBALANCE_LOG=rustbalance=debug` adds the nodes' logs.

mod backend;
mod exceptions;
mod operator;
mod orders;
mod points;
mod process;
mod random;
mod rules;
mod run;
mod scenarios;
mod seeds;
mod service;
mod setup;
mod sockets;
mod tor;
mod visitors;
mod world;
