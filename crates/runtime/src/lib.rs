//! The async runtime of RustBalance. A *core* is a thread with its own executor, which runs tasks,
//! and its own driver, which provides sockets and timers. The data cores are pinned to CPUs and
//! carry the clients' traffic; the control core does the rest. Cores pass work to each other
//! through bounded queues (*mailboxes*).
//!
//! ```text
//!   control            data-0              data-1
//!  +--------------+   +--------------+    +--------------+
//!  | executor     |<->| executor     |<-->| executor     |
//!  | driver       |   | driver       |    | driver       |
//!  | (tokio)      |   | (ring)       |    | (ring)       |
//!  +--------------+   +--------------+    +--------------+
//!         '-------------- mailbox ---------------'
//! ```
//!
//! A *ring* is an io_uring, or an emulation of one on epoll.
//!
//! `rustbalance_node` starts the cores. Other crates spawn, sleep and connect through this crate,
//! so they need not know which driver a core has. This crate knows nothing of Tor: the links to
//! relays are in `rustbalance_link`.

pub mod blocking;
mod branch;
mod busy;
pub mod cgroup;
pub mod core;
pub mod driver;
pub mod duplex;
pub mod executor;
pub mod fd_passing;
pub mod kernel_socket;
mod lag;
pub mod limits;
pub mod listen;
mod look_up;
mod mailbox;
pub mod memory;
pub mod net;
pub mod open_files;
mod park;
pub mod pinning;
pub mod receive_buffer;
pub mod ring;
pub mod socket_memory;
pub mod socket_origin;
pub mod spare;
mod supervisor;
pub mod tcp_info;
#[cfg(any(test, feature = "fault-injection"))]
pub mod testing;
pub mod time;
mod timers;
pub mod unsent;

pub use self::branch::when_woken;
pub use self::core::{CoreHandle, CoreId, CoreSet, current_core};
pub use self::driver::{Driver, IoChoice};
pub use self::executor::spawn;
pub use self::look_up::LookUpCounts;
pub use self::mailbox::{Full, Mailbox};
pub use self::ring::io_kind::Io;
pub use self::supervisor::supervised;
pub use self::time::{Sleep, sleep, sleep_aligned, sleep_until, timeout};
