//! The size limits, timeouts and poll intervals of the command line and the log. Assertions check
//! limits that depend on each other.

pub(crate) use rustbalance_admin::limits::*;
pub(crate) use rustbalance_config::limits::*;
pub(crate) use rustbalance_ctor::limits::*;
pub(crate) use rustbalance_node::limits::*;
pub(crate) use rustbalance_onion::limits::*;
pub(crate) use rustbalance_policy::limits::*;
pub(crate) use rustbalance_proxy::limits::*;
pub(crate) use rustbalance_types::limits::*;
pub(crate) use rustbalance_vault::limits::*;

/// How long a core (a worker thread) may hang. After this time the process exits, so that its
/// supervisor can restart the process. With `WatchdogSec=30`, systemd's watchdog acts first.
pub(crate) const CORE_HUNG_SECONDS_MAX: u64 = 60;

/// The longest log filter that `rustbalance log` may set, in bytes. The filter has to fit into the
/// body of one request to the admin socket.
pub(crate) const LOG_DIRECTIVES_BYTES_MAX: usize = 2048;

/// The poll interval of `rustbalance events --follow` and of `rustbalance turbo`.
pub(crate) const WATCH_MS: u64 = 1000;

/// How long `rustbalance turbo` waits until the wanted number of instances serve.
pub(crate) const TURBO_SECONDS_WAIT_MAX: u64 = 60;

/// The longest time between two polls of `rustbalance top`.
#[cfg(feature = "top")]
pub(crate) const TOP_SECONDS_MAX: u64 = 60;

/// The longest filter that `rustbalance top` accepts, in characters.
#[cfg(feature = "top")]
pub(crate) const TOP_FILTER_CHARS_MAX: usize = 64;

/// The capacity of the queue that brings poll results, command results and signals to the event
/// loop of `rustbalance top`.
#[cfg(feature = "top")]
pub(crate) const TOP_EVENTS_WAITING_MAX: usize = 8;

/// The most lines that `rustbalance top --once` prints.
#[cfg(feature = "top")]
pub(crate) const TOP_ONCE_LINES_MAX: usize = 1000;

/// How long `hydra swap` waits for the HSDirs to accept the new descriptors.
pub(crate) const HYDRA_SWAP_SECONDS_WAIT_MAX: u64 = 90;

/// The poll interval of `rustbalance upgrade`.
pub(crate) const UPGRADE_POLL_MS: u64 = 100;

/// The poll interval of `--wait` in `rustbalance backend`. Each poll makes a whole status.
pub(crate) const BACKEND_POLL_MS: u64 = 250;

/// The poll interval of `rustbalance service add --wait`.
pub(crate) const SERVICE_POLL_MS: u64 = 100;

/// How long `rustbalance upgrade` waits for the new process to appear. If none appears in this
/// time, the command reports a failed upgrade.
pub(crate) const UPGRADE_START_SECONDS_MAX: u64 = 30;

/// How long the new process of an upgrade waits for the old one to publish a reload: a minute for
/// the introduction points, and two for the uploads.
pub(crate) const UPGRADE_RELOAD_SECONDS_MAX: u64 = 180;

/// The poll interval of that wait. Each poll makes a whole status.
pub(crate) const UPGRADE_RELOAD_POLL_MS: u64 = 250;

/// How long `rustbalance upgrade` waits for the old process to notice that the new one has failed.
pub(crate) const UPGRADE_ROLLBACK_SECONDS_MAX: u64 = 5;

/// The most bytes of progress reports that `rustbalance upgrade` reads from the new process. Beyond
/// this limit, the command polls `/proc` and the admin socket instead.
pub(crate) const UPGRADE_REPORTS_BYTES_MAX: u64 = 1 << 20;

/// The capacity of the log thread's queue, in lines. Further lines are dropped.
pub(crate) const LOG_LINES_WAITING_MAX: usize = 1024;

/// The longest field of a journald entry, in bytes; the rest is cut off. All fields of an entry go
/// into one datagram, which a unix socket limits to 200 kB by default (`net.core.wmem_default`).
pub(crate) const LOG_FIELD_BYTES_MAX: usize = 32 * 1024;

/// How long an exiting process waits for its last log lines to be written.
pub(crate) const LOG_FLUSH_MS_MAX: u64 = 1000;

/// How long `check` and `doctor` wait for a backend on loopback. It accepts or refuses at once,
/// unless its backlog is full or a packet filter drops the connection.
pub(crate) const LOCAL_BACKEND_CONNECT_MS_MAX: u64 = 1_000;

// A core counts as hung after `CORE_HUNG_POLLS` missed checks in a row; one miss must not suffice.
// `30 / 4` is how many seconds a check for systemd's watchdog waits, with `WatchdogSec=30`.
const _: () = assert!(CORE_HUNG_POLLS > 1 && CORE_HUNG_SECONDS_MAX > 2 * 30 / 4);
const _: () = assert!(LOG_DIRECTIVES_BYTES_MAX < HTTP_BODY_BYTES_MAX);

/// The width of the output of `rustbalance status`.
pub(crate) const STATUS_COLUMNS_MAX: usize = 100;
/// The lines of a screen, without one for the command and one for the next prompt.
pub(crate) const STATUS_LINES_MAX: usize = 22;
/// The most changes of the published nodes that `status` prints.
pub(crate) const STATUS_SELECTION_EVENTS_MAX: usize = 5;

/// The widest address in that output's table of backends.
pub(crate) const STATUS_ADDRESS_CHARS_MAX: usize = 36;

/// The longest result that a command reads from its child process, in bytes.
pub(crate) const CHILD_ANSWER_BYTES_MAX: u64 = 2 * CREDENTIALS_FILE_BYTES_MAX as u64;

/// The most symbolic links on the way to a file, as in path_resolution(7).
pub(crate) const PATH_LINKS_MAX: usize = 40;

/// How long `cluster init` and `cluster join` wait for the node that they have started.
#[cfg(feature = "cluster")]
pub(crate) const NODE_START_SECONDS_MAX: u64 = 60;

/// The longest answer to a question on the terminal: a line, as termios(3) limits it.
#[cfg(feature = "cluster")]
pub(crate) const CONFIRMATION_BYTES_MAX: u64 = 4096;

// `rustbalance ctor generate`.

/// The maximum number of daemons that `ctor generate` chooses by default. On a machine with more
/// CPUs, the command notes that more daemons are possible.
pub(crate) const CTOR_DAEMONS_PROPOSED_MAX: u16 = 8;

/// The maximum number of daemons for `ctor generate`. OnionBalance publishes two introduction
/// points of each daemon without limiting the total, and clients reject a descriptor with more than
/// `INTRO_POINTS_MAX`.
pub(crate) const CTOR_DAEMONS_MAX: u16 = 10;

/// The limit on open files (`LimitNOFILE`) that `ctor generate` sets for a daemon. A daemon needs a
/// file descriptor for each stream and for each connection to a relay.
pub(crate) const CTOR_DESCRIPTORS: u32 = 262_144;

/// The longest path of a unix socket for HAProxy, which first binds the path with its process ID
/// appended.
pub(crate) const HAPROXY_SOCKET_PATH_BYTES_MAX: usize = 97;

const _: () = assert!(CTOR_DAEMONS_MAX * 2 <= INTRO_POINTS_MAX as u16);
const _: () = assert!(CTOR_DAEMONS_PROPOSED_MAX <= CTOR_DAEMONS_MAX);

// Imports.

/// The maximum nesting of lists and maps in a YAML file. OnionBalance's file has four levels.
pub(crate) const YAML_DEPTH_MAX: usize = 16;

/// The most memory that the copies for a YAML file's anchors and aliases may take together.
pub(crate) const YAML_COPIED_BYTES_MAX: usize = 16 << 20;

/// The maximum size of a torrc together with all included files.
pub(crate) const TORRC_BYTES_MAX: usize = 1 << 20;

/// The maximum nesting of `%include`, counting the torrc itself (C tor:
/// `MAX_INCLUDE_RECURSION_LEVEL`).
pub(crate) const TORRC_DEPTH_MAX: usize = 31;

/// The maximum number of files that a torrc import reads. A file counts each time that it is
/// included.
pub(crate) const TORRC_FILES_MAX: usize = 1024;

/// The maximum number of options in a torrc and its included files. It leaves room for a
/// `HiddenServicePort` line for every port that a node of a cluster can have.
pub(crate) const TORRC_OPTIONS_MAX: usize = 20_000;

/// The maximum number of directory entries that all `%include` lines together examine.
pub(crate) const TORRC_ENTRIES_MAX: usize = 10_000;

/// The maximum length of a path in a torrc (`PATH_MAX`).
pub(crate) const TORRC_PATH_BYTES_MAX: usize = 4096;

/// The maximum length of a quotation from a torrc in a comment or message; the rest is cut off.
pub(crate) const TORRC_SHOWN_CHARS_MAX: usize = 200;

/// The maximum number of a torrc's problems that are printed; the rest are counted.
pub(crate) const TORRC_PROBLEMS_MAX: usize = 100;

/// How far below a directory `key import` looks for a key. From arti's home, the way to the key is
/// `.local/share/arti/keystore/hss/NICKNAME`.
pub(crate) const KEY_SEARCH_DEPTH_MAX: usize = 6;

/// The maximum number of directory entries that `key import` examines.
pub(crate) const KEY_SEARCH_ENTRIES_MAX: usize = 10_000;

/// The maximum size of a file in a backup.
pub(crate) const BACKUP_FILE_BYTES_MAX: u64 = 16 << 20;

/// The maximum size of all files in a backup.
pub(crate) const BACKUP_BYTES_MAX: usize = 256 << 20;

/// The maximum number of files and directories in a backup.
pub(crate) const BACKUP_ENTRIES_MAX: usize = 100_000;

/// The most that is read of an archive: the files, and 6 KiB each for headers, path and padding.
pub(crate) const ARCHIVE_BYTES_MAX: u64 = (BACKUP_BYTES_MAX + BACKUP_ENTRIES_MAX * 6144) as u64;

const _: () = assert!(CREDENTIALS_FILE_BYTES_MAX as u64 <= BACKUP_FILE_BYTES_MAX);
// A child sends a file in base64.
const _: () = assert!(BACKUP_FILE_BYTES_MAX * 3 / 2 <= CHILD_ANSWER_BYTES_MAX);
const _: () = assert!(SERVICES_MAX * PORTS_PER_SERVICE_MAX < TORRC_OPTIONS_MAX);
const _: () = assert!(TORRC_DEPTH_MAX <= TORRC_FILES_MAX && TORRC_FILES_MAX <= TORRC_ENTRIES_MAX);
