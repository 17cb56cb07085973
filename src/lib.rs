//! RustBalance: one onion address on every core of a machine, and then on many machines.
//!
//! ```text
//!   main -> cli -> app -> every area          config -> base, limits, plane::config, onion::config
//!   onion -> tor, vault, runtime, base        admin  -> base, <area>::status
//!   ctor, tor, plane -> runtime, base         vault, runtime -> base
//! ```
//!
//! Where to look:
//!
//! | to learn about | read |
//! |---|---|
//! | what happens at a start, and which thread does what | [`app`] |
//! | introduction points, rendezvous, the merged descriptor | [`onion`] |
//! | links, guards, circuits, the directory | [`tor`] |
//! | executors, pinned threads, queues between cores | [`runtime`] |
//! | streams to backends | [`plane`] |
//! | C tor daemons | [`ctor`] |
//! | the classic stack, written down | [`generate`] |
//! | the master key | [`vault`] |
//! | every bound | [`limits`] |
//!
//! Embedding: make a [`config::Config`] from a file, or with values of the program's own, and start
//! it with [`app::Launch`]. Backends may be [`plane::handler`]s. The library sets no allocator,
//! signal handler, logger or panic hook; the program installs the process's rustls provider
//! (`rustls::crypto::ring::default_provider().install_default()`). `examples/embed_axum.rs` shows
//! all of it.

pub mod admin;
pub mod app;
#[cfg(feature = "cli")]
pub mod cli;
#[cfg(feature = "cluster")]
pub mod cluster;
mod compat;
pub mod config;
pub mod ctor;
mod file_version;
pub mod generate;
pub mod limits;
pub mod onion;
pub mod plane;
pub mod vault;

pub use rustbalance_core::{base, runtime, tor};
