//! The types that a forked child may read.
//!
//! The vault keeps keys and credentials in pages that no child inherits (`MADV_DONTFORK`), so a
//! child that reads one dies of SIGSEGV. No type here holds such pages, or can borrow from them.
//! `[u8]` can, and must stay out: a child that has to write a key gets an owned copy.

use std::path::Path;

use rustbalance_config::FullConfig;
use rustbalance_vault::OnionAddress;
use rustbalance_vault::client_keys::ClientFile;
use zeroize::Zeroizing;

/// A value that is whole in a child after fork(2).
pub(crate) trait ChildInput {}

impl ChildInput for bool {}
impl ChildInput for usize {}
impl ChildInput for String {}
impl ChildInput for Path {}
impl ChildInput for Vec<u8> {}
impl ChildInput for Zeroizing<Vec<u8>> {}
impl ChildInput for Vec<ClientFile> {}
impl ChildInput for OnionAddress {}
impl ChildInput for FullConfig {}
#[cfg(feature = "cluster")]
impl ChildInput for rustbalance_cluster::ticket::Ticket {}

impl<A, R> ChildInput for fn(A) -> R {}
impl<T: ChildInput + ?Sized> ChildInput for &T {}
impl<A: ChildInput, B: ChildInput> ChildInput for (A, B) {}
impl<A: ChildInput, B: ChildInput, C: ChildInput> ChildInput for (A, B, C) {}
impl<A: ChildInput, B: ChildInput, C: ChildInput, D: ChildInput> ChildInput for (A, B, C, D) {}
