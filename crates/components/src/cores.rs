//! The data cores as a whole: how many there are, what drives them, and whether they are up.
//!
//! Each data core reports that it is up and what drives it. The control core waits for all of them;
//! status reads.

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
    /// When the process started them.
    pub begun: SystemTime,
    /// How many data cores the start waits for.
    count: usize,
    /// The planned driver.
    io: Io,
    /// Whether a core that gets no ring runs on epoll.
    falls_back: bool,
    /// How long an idle data core polls before it sleeps.
    spin: Duration,
    /// What each of them runs on.
    runs_on: CoresIo,
    /// How many data cores have come up.
    up: AtomicUsize,
    /// Notified each time that `up` grows.
    one_up: Notify,
}

impl Cores {
    /// For `count` data cores, of which none runs yet. They use `io`, or epoll if they get no ring
    /// and `falls_back` is set, and poll for `spin` before they sleep.
    pub fn new(
        group: Arc<CoreGroup>,
        count: usize,
        io: Io,
        falls_back: bool,
        spin: Duration,
    ) -> Cores {
        let runs_on = CoresIo::new(count.max(usize::from(limits::INSTANCES_MAX)));
        let (begun, up) = (SystemTime::now(), AtomicUsize::new(0));
        Cores { group, begun, count, io, falls_back, spin, runs_on, up, one_up: Notify::new() }
    }

    /// What drives this data core: epoll where a ring cannot be made, unless rings were asked for.
    /// The other cores keep theirs.
    pub fn driver(&self, core: u16) -> io::Result<Driver> {
        let (driver, io) = match Driver::for_data_core(self.io) {
            Ok(driver) => (driver, self.io),
            Err(error) if self.io == Io::Uring && self.falls_back => {
                self.runs_on.say_once(core, &error);
                (Driver::for_data_core(Io::Epoll)?, Io::Epoll)
            }
            Err(error) => return Err(error),
        };
        self.runs_on.note(core, io);
        Ok(driver.spinning(self.spin))
    }

    /// A data core has entered the group.
    pub fn note_up(&self) {
        self.up.fetch_add(1, Ordering::Release);
        self.one_up.notify_one();
    }

    /// Wait until every data core has entered the group. For the control core alone.
    pub async fn all_up(&self) {
        while self.up.load(Ordering::Acquire) < self.count {
            self.one_up.notified().await;
        }
    }

    /// What a data core runs on, once it has begun.
    pub fn io_of(&self, core: u16) -> Option<Io> {
        self.runs_on.of(core)
    }

    /// What all of them run on, in a word.
    pub fn io_summary(&self) -> String {
        self.runs_on.summary(self.io)
    }
}
