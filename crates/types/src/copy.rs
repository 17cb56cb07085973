//! Copies large slices in pieces of 2 KiB, to avoid a slow path of `memcpy`.
//!
//! For 2,112 bytes or more, glibc's `memcpy` uses `rep movsb`. AMD's Zen 3 and 4 run that
//! instruction several times slower than a vector loop, unless source and target have the same
//! alignment (glibc's bug 30994, fixed in 2.40). For cells and TLS records the alignments always
//! differ.

/// The size of a piece: `memcpy` copies this many bytes with a vector loop on every processor.
pub const PIECE_BYTES: usize = 2048;

/// Append `from` to `to`, as [`Vec::extend_from_slice`] does, but piece by piece.
#[inline]
pub fn append(to: &mut Vec<u8>, from: &[u8]) {
    to.reserve(from.len());
    from.chunks(PIECE_BYTES).for_each(|piece| to.extend_from_slice(piece));
}

/// Copy the start of `from` to the start of `to`, as many bytes as the shorter slice has, and
/// return how many.
#[inline]
pub fn fill(to: &mut [u8], from: &[u8]) -> usize {
    let length = to.len().min(from.len());
    let pieces = to[..length].chunks_mut(PIECE_BYTES).zip(from[..length].chunks(PIECE_BYTES));
    pieces.for_each(|(to, from)| to.copy_from_slice(from));
    length
}
