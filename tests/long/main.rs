//! The long tier: tests of more than a minute, which `scripts/test --long` runs.
//!
//! Each test starts a private Tor network of its own, since many stop relays or change the
//! consensus.

mod cluster;
mod common;
mod daemons;
mod dashboard;
mod embedding;
mod faults;
mod from_tor;
mod frontend;
mod guards;
mod installation;
mod memory;
mod migration;
mod moves;
mod offline;
mod onionbalance;
mod outages;
mod packages;
mod padding;
mod peers;
mod pow;
mod production;
mod programs;
mod relays;
mod remotes;
mod rest;
mod rotation;
mod rough;
mod silent_relays;
mod single_onion;
mod soak;
mod turbo;
mod upgrades;
mod variants;
