//! The paths that the releases had, as forwards to the crates that have their items now. Only
//! programs that were written against a release use them.
//!
//! Each module lists its names: a glob, or a forward of a whole module, would release every later
//! item too. A forwarded method or `Deref` stands in the `compat.rs` of its type's crate, as Rust
//! demands. `tests/no_network/released/` holds all forwards, and `CHANGELOG.md` names what has
//! none.

#![expect(missing_docs, reason = "hidden, and documented where each item is")]

#[cfg(feature = "admin")]
mod admin_client;
#[doc(hidden)]
pub mod keyed_generate;

#[deprecated = "use the names at the top of `rustbalance`"]
pub mod admin;
#[deprecated = "use the names at the top of `rustbalance`"]
pub mod app;
#[deprecated = "use the names at the top of `rustbalance`"]
pub mod base;
#[deprecated = "use the names at the top of `rustbalance`"]
#[cfg(feature = "cli")]
pub mod cli;
#[deprecated = "use the names at the top of `rustbalance`"]
#[cfg(feature = "cluster")]
pub mod cluster;
#[deprecated = "use the names at the top of `rustbalance`"]
pub mod config;
#[deprecated = "use the names at the top of `rustbalance`"]
pub mod ctor;
#[deprecated = "use the names at the top of `rustbalance`"]
pub mod generate;
#[deprecated = "use the names at the top of `rustbalance`"]
pub mod limits;
#[deprecated = "use the names at the top of `rustbalance`"]
pub mod onion;
#[deprecated = "use the names at the top of `rustbalance`"]
pub mod plane;
#[deprecated = "use the names at the top of `rustbalance`"]
pub mod runtime;
#[deprecated = "use the names at the top of `rustbalance`"]
pub mod tor;
#[deprecated = "use the names at the top of `rustbalance`"]
pub mod vault;
