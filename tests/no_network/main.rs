//! The real binary without a Tor network: its commands, its answers to bad input, its process.

mod added;
mod bad_input;
mod clients;
mod cluster_setup;
mod commands;
mod containers;
mod control_port;
mod cpus;
mod csr;
mod directory;
mod disks;
mod holders;
mod hostname;
mod library;
mod maintenance;
mod package_root;
mod probe;
mod process;
mod protections;
mod released;
mod reload;
mod reverse_proxy;
mod starting;
mod torrc;
mod tuning;
mod vault;
