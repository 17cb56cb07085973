//! The data cores as a whole: how many there are, which I/O driver each uses, and whether they are
//! up.
//!
//! Each data core reports its driver and that it is up. The control core waits for all data cores,
//! and the status reads their drivers.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, SystemTime};

use rustbalance_runtime::{CoreGroup, Driver, Io};
use tokio::sync::Notify;

use crate::cores_io::CoresIo;
use crate::limits;

/// The shared state of the data cores.
pub struct Cores {
    /// The cores that run now.
    pub group: Arc<CoreGroup>,
    /// When the process started the data cores.
    pub begun: SystemTime,
    /// How many data cores must be up for the start to complete.
    count: usize,
    /// The planned driver.
    io: Io,
    /// Whether a core falls back to epoll if it cannot create an io_uring.
    falls_back: bool,
    /// How long an idle data core polls before it sleeps.
    spin: Duration,
    /// The I/O driver of each data core.
    runs_on: CoresIo,
    /// How many data cores have come up.
    up: AtomicUsize,
    /// Notified each time that `up` grows.
    core_up: Notify,
}

impl Cores {
    /// Create the state for `count` data cores, before any of them runs. The cores use `io`, or
    /// epoll if they get no ring and `falls_back` is set. An idle core polls for `spin` before it
    /// sleeps.
    pub fn new(
        group: Arc<CoreGroup>,
        count: usize,
        io: Io,
        falls_back: bool,
        spin: Duration,
    ) -> Cores {
        let runs_on = CoresIo::new(count.max(usize::from(limits::INSTANCES_MAX)));
        let begun = SystemTime::now();
        let up = AtomicUsize::new(0);
        Cores { group, begun, count, io, falls_back, spin, runs_on, up, core_up: Notify::new() }
    }

    /// Create the I/O driver of a data core. If no ring can be created, this core alone falls back
    /// to epoll, unless io_uring was explicitly requested.
    pub fn driver(&self, core: u16) -> io::Result<Driver> {
        let (driver, io) = match Driver::for_data_core(self.io) {
            Ok(driver) => (driver, self.io),
            Err(error) if self.io == Io::Uring && self.falls_back => {
                self.runs_on.log_fallback(core, &error);
                (Driver::for_data_core(Io::Epoll)?, Io::Epoll)
            }
            Err(error) => return Err(error),
        };
        self.runs_on.note(core, io);
        Ok(driver.spinning(self.spin))
    }

    /// Record that a data core has entered the group.
    pub fn note_up(&self) {
        self.up.fetch_add(1, Ordering::Release);
        self.core_up.notify_one();
    }

    /// Wait until every data core has entered the group. Only the control core may call this.
    pub async fn all_up(&self) {
        while self.up.load(Ordering::Acquire) < self.count {
            self.core_up.notified().await;
        }
    }

    /// The I/O driver of a data core; `None` before the core has started.
    pub fn io_of(&self, core: u16) -> Option<Io> {
        self.runs_on.of(core)
    }

    /// The name of the driver that all data cores use, or `mixed`.
    pub fn io_summary(&self) -> String {
        self.runs_on.summary(self.io)
    }
}
