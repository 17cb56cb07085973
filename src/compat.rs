//! Re-exports that keep the module paths of earlier releases working. Only programs that were
//! written against such a release use them.
//!
//! Each module lists its names, because a glob or a re-exported module would also publish every
//! item added later. Old methods and `Deref` implementations cannot be defined here, because Rust
//! allows them only in the crate of their type. They are in that crate's `compat.rs`.
//!
//! `tests/no_network/released/` tests all these paths, and `CHANGELOG.md` lists the items that were
//! not kept.

#![expect(missing_docs, reason = "hidden, and documented where each item is")]

#[cfg(feature = "admin")]
mod admin_client;
mod configured_sizing;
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
