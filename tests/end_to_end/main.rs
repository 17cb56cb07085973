//! RustBalance as its users run it: the real binary beside a private Tor network of C tor nodes, a
//! stock C tor client that reaches it, and a real nginx behind it.
//!
//! The lab is the one that `RUSTBALANCE_LAB_DIR` names, or a new one. `.config/nextest.toml` says
//! which tests run beside others; under `cargo test`, run them with one test thread.

mod added;
mod arti;
mod backends;
mod bandwidth;
mod busy_site;
mod charts;
mod classic;
mod clients;
mod cluster;
mod containers;
mod control_keys;
mod control_port;
mod cores;
mod counts;
mod daemons;
mod dashboard;
mod defence;
mod descriptor;
mod drain;
mod embed;
mod embed_cluster;
mod endings;
mod engines;
mod exhaustion;
mod faults;
mod filter;
mod front_ends;
mod full_disk;
mod guards;
mod hydra;
mod links;
mod listeners;
mod machine;
mod marks;
mod nodes;
mod observer;
mod offline;
mod old_process;
mod onion_backends;
mod onionbalance;
mod points;
mod pow;
mod probe;
mod protections;
mod reload;
mod scene;
mod sealed;
mod secrets;
mod serve;
mod single_onion;
mod steady;
mod systemd;
mod torrc;
mod turbo;
mod unreachable;
mod upgrade;
mod vaults;
