//! Cuts cells into TLS records where C tor does, since an observer sees the records' lengths.
//!
//! C tor collects the cells that are due in a list of chunks. It writes at most 32 cells at a time
//! (`connection_bucket_get_share`), and each chunk's part of a write is a record
//! (`buf_flush_to_tls`). So a record ends where a chunk, a write or the cells end:
//!
//! ```text
//!   chunks    |  4048  |  4048  |  4048  |  4048  |    4048    |  4048  | ...
//!   writes    |                 16448                 |            16448 ...
//!   records   |  4048  |  4048  |  4048  |  4048  |256|  3792  |  4048  | ...
//! ```

use std::ops::Range;

use rustbalance_circuit::cell::CELL_BYTES;

use super::record::{HEADER_BYTES, TAG_BYTES};
use crate::limits::{BATCH_CELLS_MAX, CHUNK_BYTES, WRITE_BYTES_MAX};

/// Returns the contents of the records for cells of `bytes` that are sent together.
pub(super) fn records(bytes: usize) -> impl Iterator<Item = Range<usize>> {
    let record = move |start: usize| {
        let [chunk_end, write_end] =
            [CHUNK_BYTES, WRITE_BYTES_MAX].map(|step| (start + 1).next_multiple_of(step));
        (start < bytes).then(|| start..bytes.min(chunk_end).min(write_end))
    };
    std::iter::successors(record(0), move |last| record(last.end))
}

/// Returns the capacity with which a buffer of `bytes` is sealed without growing, unless a
/// KeyUpdate is due.
pub(crate) const fn sealed_bytes_max(bytes: usize) -> usize {
    let records_max = bytes.div_ceil(CHUNK_BYTES) + bytes / WRITE_BYTES_MAX;
    bytes + records_max * (HEADER_BYTES + 1 + TAG_BYTES)
}

// Pooled buffers have power-of-two sizes, and a batch must fit into 128 KiB.
const _: () = assert!(sealed_bytes_max(BATCH_CELLS_MAX * CELL_BYTES) <= 128 * 1024);

#[cfg(test)]
mod tests {
    use super::{CELL_BYTES, records, sealed_bytes_max};

    #[test]
    fn records_end_with_chunks_and_writes_and_fit_their_buffer() {
        let lengths = |cells| Vec::from_iter(records(cells * CELL_BYTES).map(|range| range.len()));
        assert_eq!(lengths(0), [0; 0]);
        assert_eq!(lengths(7), [3598]);
        assert_eq!(lengths(8), [4048, 64]);
        assert_eq!(lengths(31), [4048, 4048, 4048, 3790]);
        assert_eq!(lengths(41), [4048, 4048, 4048, 4048, 256, 3792, 834]);
        for cells in 0..1000 {
            let (bytes, lengths) = (cells * CELL_BYTES, lengths(cells));
            assert_eq!(lengths.iter().sum::<usize>(), bytes);
            assert!(bytes + 22 * lengths.len() <= sealed_bytes_max(bytes), "{cells}");
        }
    }
}
