//! Parses and prints the value of the configuration key `memory_max`, the process's memory limit.

use std::fmt;

use crate::limits::{MEMORY_BYTES_MIN, MEMORY_PERCENT_DEFAULT};

/// The maximum amount of memory that the process may use.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MemoryMax {
    /// A fixed number of bytes.
    Bytes(u64),
    /// A percentage, 1 to 100, of the memory of the machine or of the process's cgroup.
    Percent(u8),
}

impl Default for MemoryMax {
    fn default() -> MemoryMax {
        MemoryMax::Percent(MEMORY_PERCENT_DEFAULT)
    }
}

impl MemoryMax {
    /// Returns the limit in bytes. `available` is the memory of the machine or cgroup, in bytes.
    /// Returns `None` if the limit is a percentage and `available` is unknown.
    pub fn bytes(self, available: Option<u64>) -> Option<u64> {
        match self {
            MemoryMax::Bytes(bytes) => Some(bytes),
            MemoryMax::Percent(percent) => {
                let bytes = available? / 100 * u64::from(percent);
                Some(bytes.max(MEMORY_BYTES_MIN))
            }
        }
    }

    /// Parses a value such as `"75 %"`, `"2 GiB"` or `"500 MB"`. Returns `None` if it is malformed,
    /// a percentage outside 1 to 100, or an amount below [`MEMORY_BYTES_MIN`].
    pub(crate) fn parse(text: &str) -> Option<MemoryMax> {
        if let Some(percent) = text.strip_suffix('%') {
            let percent = percent.trim().parse().ok()?;
            return (1..=100).contains(&percent).then_some(MemoryMax::Percent(percent));
        }
        let bytes = text.parse::<bytesize::ByteSize>().ok()?.as_u64();
        (bytes >= MEMORY_BYTES_MIN).then_some(MemoryMax::Bytes(bytes))
    }
}

impl fmt::Display for MemoryMax {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            MemoryMax::Bytes(bytes) => write!(f, "{bytes} B"),
            MemoryMax::Percent(percent) => write!(f, "{percent} %"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::MemoryMax;

    #[test]
    fn parts_and_amounts_are_read_and_nonsense_is_not() {
        let read = MemoryMax::parse;
        assert_eq!(read("75%"), Some(MemoryMax::Percent(75)));
        assert_eq!(read("100 %"), Some(MemoryMax::Percent(100)));
        assert_eq!(read("2 GiB"), Some(MemoryMax::Bytes(2 << 30)));
        assert_eq!(read("500MB"), Some(MemoryMax::Bytes(500_000_000)));
        for nonsense in ["0 %", "101 %", "-1 %", "1 kB", "much", "", "%"] {
            assert_eq!(read(nonsense), None, "{nonsense:?}");
        }
    }

    #[test]
    fn what_is_printed_is_read_again() {
        for memory in [MemoryMax::Percent(7), MemoryMax::Bytes(123_456_789)] {
            assert_eq!(MemoryMax::parse(&memory.to_string()), Some(memory));
        }
    }

    #[test]
    fn a_part_needs_a_whole() {
        assert_eq!(MemoryMax::Percent(75).bytes(Some(4_000_000_000)), Some(3_000_000_000));
        assert_eq!(MemoryMax::Percent(75).bytes(None), None);
        assert_eq!(MemoryMax::Bytes(1 << 30).bytes(None), Some(1 << 30));
    }
}
