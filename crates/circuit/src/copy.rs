//! Copies of many bytes, in pieces.
//!
//! From 2,112 bytes on glibc's `memcpy` uses `rep movsb`, which AMD's Zen 3 and 4 run several times
//! slower than a vector loop unless source and target are aligned alike (glibc's bug 30994, mended
//! in 2.40). Cells and TLS records never are.

/// The longest copy that `memcpy` makes with vectors on every processor.
pub const PIECE_BYTES: usize = 2048;

/// [`Vec::extend_from_slice`].
pub fn append(to: &mut Vec<u8>, from: &[u8]) {
    to.reserve(from.len());
    from.chunks(PIECE_BYTES).for_each(|piece| to.extend_from_slice(piece));
}

/// Copy as many bytes as the shorter slice has, and return how many.
pub fn fill(to: &mut [u8], from: &[u8]) -> usize {
    let length = to.len().min(from.len());
    let pieces = to[..length].chunks_mut(PIECE_BYTES).zip(from[..length].chunks(PIECE_BYTES));
    pieces.for_each(|(to, from)| to.copy_from_slice(from));
    length
}
