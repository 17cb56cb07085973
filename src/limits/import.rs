//! Bounds of what is imported from C tor. An import that meets one ends with an error.

/// A torrc together with all files that it includes.
pub(crate) const TORRC_BYTES_MAX: usize = 1 << 20;

/// Files within each other, the first included (C tor: `MAX_INCLUDE_RECURSION_LEVEL`).
pub(crate) const TORRC_DEPTH_MAX: usize = 31;

/// Files that are read, each as often as it is included.
pub(crate) const TORRC_FILES_MAX: usize = 1024;

/// Options in all files: more than the ports that a configuration can have.
pub(crate) const TORRC_OPTIONS_MAX: usize = 20_000;

/// Directory entries that all `%include` lines look at.
pub(crate) const TORRC_ENTRIES_MAX: usize = 10_000;

/// Bytes of a path in a torrc (`PATH_MAX`).
pub(crate) const TORRC_PATH_BYTES_MAX: usize = 4096;

/// Characters of a torrc's text that a comment or a message repeats; the rest is cut off.
pub(crate) const TORRC_SHOWN_CHARS_MAX: usize = 200;

/// Problems that are printed; the others are counted.
pub(crate) const TORRC_PROBLEMS_MAX: usize = 100;

/// Entries of an `authorized_clients` directory: a descriptor has room for a few hundred clients.
pub(crate) const IMPORTED_CLIENTS_MAX: usize = 4096;

const _: () = assert!(super::SERVICES_MAX * super::PORTS_PER_SERVICE_MAX < TORRC_OPTIONS_MAX);
const _: () = assert!(TORRC_DEPTH_MAX <= TORRC_FILES_MAX && TORRC_FILES_MAX <= TORRC_ENTRIES_MAX);
