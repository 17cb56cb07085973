//! Runs look-ups of host names for [`crate::net::look_up`]. The system's resolver may block for
//! ever, and a thread cannot be stopped.
//!
//! So each look-up gets a thread of its own, and a silent nameserver does not delay the jobs of
//! [`crate::blocking`]. When a look-up times out, its caller gives up but its thread stays blocked:
//! the look-up *hangs*. Three rules limit the threads:
//!
//! * There are [`limits::LOOK_UPS_MAX`] *slots*, one for each thread. A look-up waits for a free
//!   slot, and keeps it until the resolver returns.
//! * A look-up fails at once if an earlier look-up of the same name still hangs.
//! * A look-up fails at once if all slots are taken by look-ups that hang.

use std::io;
use std::time::{Duration, Instant};

use futures::channel::oneshot;
use rustbalance_types::sync::Mutex;
use tokio::sync::Notify;

use crate::{limits, pinning, time};

#[derive(Debug, thiserror::Error)]
pub(crate) enum LookUpError {
    #[error("no answer within {0} s; check the nameservers in /etc/resolv.conf")]
    TimedOut(u64),
    #[error("the last look-up of this name still hangs")]
    StillHangs,
    #[error("all {0} resolver threads wait for look-ups that hang")]
    AllHang(usize),
    /// The look-up's thread could not be started.
    #[error("cannot start a thread for the look-up: {0}")]
    Thread(#[source] io::Error),
    /// The resolver panicked.
    #[error("the look-up ended without an answer")]
    Died,
}

impl From<LookUpError> for io::Error {
    fn from(error: LookUpError) -> io::Error {
        io::Error::new(io::ErrorKind::TimedOut, error)
    }
}

#[derive(Debug)]
struct RunningLookUp {
    number: u64,
    host: String,
    started_at: Instant,
}

#[derive(Debug)]
struct LookUpState {
    /// The look-ups that have a slot.
    running: Vec<RunningLookUp>,
    /// The number that the next look-up gets.
    next_number: u64,
    /// Look-ups that got no answer in time.
    silent_total: u64,
    /// Look-ups that were refused because earlier ones hang.
    refused_total: u64,
}

/// The counts of DNS look-ups, for the status report.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct LookUpCounts {
    /// Look-ups that have timed out and whose thread is still blocked.
    pub hanging: u64,
    /// Look-ups that have timed out so far.
    pub silent_total: u64,
    /// Look-ups that were refused so far because earlier ones hang.
    pub refused_total: u64,
}

/// The running look-ups. The caller adds a look-up, and the look-up's thread removes it.
#[derive(Debug)]
pub(crate) struct LookUps {
    state: Mutex<LookUpState>,
    /// Notified when a thread has ended.
    slot_freed: Notify,
    threads_max: usize,
    /// How long a caller waits for an answer.
    wait_max: Duration,
}

pub(crate) static LOOK_UPS: LookUps =
    LookUps::new(limits::LOOK_UPS_MAX, Duration::from_secs(limits::LOOK_UP_SECONDS_MAX));

/// The slot of the look-up with this number. Dropping it removes the look-up from the running ones.
struct LookUpSlot(&'static LookUps, u64);

impl Drop for LookUpSlot {
    fn drop(&mut self) {
        let LookUpSlot(look_ups, number) = *self;
        look_ups.state.lock().running.retain(|look_up| look_up.number != number);
        look_ups.slot_freed.notify_waiters();
    }
}

impl LookUps {
    const fn new(threads_max: usize, wait_max: Duration) -> LookUps {
        let state =
            LookUpState { running: Vec::new(), next_number: 0, silent_total: 0, refused_total: 0 };
        LookUps { state: Mutex::new(state), slot_freed: Notify::const_new(), threads_max, wait_max }
    }

    pub(crate) fn counts(&self) -> LookUpCounts {
        let state = self.state.lock();
        let hanging = state.running.iter().filter(|look_up| self.hangs(look_up)).count();
        LookUpCounts {
            hanging: hanging as u64,
            silent_total: state.silent_total,
            refused_total: state.refused_total,
        }
    }

    /// Run `job`, which looks up `host` and may block for ever, on a thread of its own.
    ///
    /// # Errors
    /// [`LookUpError`].
    pub(crate) async fn ask<T: Send + 'static>(
        &'static self,
        host: &str,
        job: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, LookUpError> {
        let deadline = time::cached_now() + self.wait_max;
        let count_timeout = || {
            self.state.lock().silent_total += 1;
            LookUpError::TimedOut(self.wait_max.as_secs())
        };
        let slot = match crate::timeout(self.wait_max, self.take_slot(host)).await {
            Ok(slot) => slot?,
            Err(_) => return Err(count_timeout()),
        };
        let (sender, receiver) = oneshot::channel();
        let work = move || {
            pinning::unpin_current_thread();
            let answer = job();
            // Before the answer is sent, so that the caller's next look-up finds the slot free.
            drop(slot);
            // The caller may have given up.
            let _ = sender.send(answer);
        };
        let thread = std::thread::Builder::new().name("look-up".to_owned());
        thread.spawn(work).map_err(LookUpError::Thread)?;
        let time_left = deadline.saturating_duration_since(time::cached_now());
        match crate::timeout(time_left, receiver).await {
            Ok(answer) => answer.map_err(|_| LookUpError::Died),
            Err(_) => Err(count_timeout()),
        }
    }

    /// Wait for a free slot. Fails if a look-up of `host` hangs, or if all look-ups hang.
    async fn take_slot(&'static self, host: &str) -> Result<LookUpSlot, LookUpError> {
        loop {
            let mut slot_freed = std::pin::pin!(self.slot_freed.notified());
            slot_freed.as_mut().enable();
            if let Some(slot) = self.try_take_slot(host)? {
                return Ok(slot);
            }
            slot_freed.await;
        }
    }

    /// Take a free slot. Returns `None` if all slots are taken, but one may soon be freed.
    fn try_take_slot(&'static self, host: &str) -> Result<Option<LookUpSlot>, LookUpError> {
        let mut state = self.state.lock();
        let error = if state.running.iter().any(|other| other.host == host && self.hangs(other)) {
            LookUpError::StillHangs
        } else if state.running.len() < self.threads_max {
            let number = state.next_number;
            state.next_number += 1;
            let started_at = time::cached_now();
            state.running.push(RunningLookUp { number, host: host.to_owned(), started_at });
            return Ok(Some(LookUpSlot(self, number)));
        } else if state.running.iter().all(|look_up| self.hangs(look_up)) {
            LookUpError::AllHang(self.threads_max)
        } else {
            return Ok(None);
        };
        state.refused_total += 1;
        Err(error)
    }

    /// Whether a look-up has run for longer than its caller waits.
    fn hangs(&self, look_up: &RunningLookUp) -> bool {
        time::cached_now().saturating_duration_since(look_up.started_at) >= self.wait_max
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc::{SyncSender, sync_channel};
    use std::time::Duration;

    use futures::future::join_all;

    use super::{LookUpCounts, LookUpError, LookUps};
    use crate::{Driver, blocking, limits};

    /// A resolver that is silent until the other end is dropped.
    fn silent() -> (SyncSender<()>, impl FnOnce() -> u8 + Send + 'static) {
        let (release, released) = sync_channel::<()>(1);
        let job = move || {
            let _ = released.recv();
            0
        };
        (release, job)
    }

    #[test]
    fn those_that_hang_are_left_alone_and_hold_up_neither_files_nor_other_names() {
        const MOST: usize = limits::BLOCKING_THREADS_MAX + 1;
        static ALL: LookUps = LookUps::new(MOST, Duration::from_millis(300));
        Driver::new().expect("descriptors are left").block_on(async {
            let (releases, jobs): (Vec<_>, Vec<_>) = (0..MOST - 1).map(|_| silent()).unzip();
            let hosts: Vec<String> = (0..MOST).map(|number| format!("{number}.test")).collect();
            let asking = hosts.iter().zip(jobs).map(|(host, job)| ALL.ask(host, job));
            for answer in join_all(asking).await {
                assert!(matches!(answer, Err(LookUpError::TimedOut(_))), "{answer:?}");
            }
            // As many look-ups hang as there are threads for blocking jobs.
            let file = blocking::spawn(|| 7).await.expect("there is a thread");
            assert_eq!(file.expect("it does not panic"), 7);
            // Another name gets the last place, and a name that hangs is not asked again.
            assert_eq!(ALL.ask("other.test", || 5).await.expect("there is a place"), 5);
            let again = ALL.ask(&hosts[0], || 5).await;
            assert!(matches!(again, Err(LookUpError::StillHangs)), "{again:?}");
            let (last, job) = silent();
            assert!(ALL.ask(&hosts[MOST - 1], job).await.is_err());
            let full = ALL.ask("other.test", || 5).await;
            assert!(matches!(full, Err(LookUpError::AllHang(MOST))), "{full:?}");
            let counts =
                LookUpCounts { hanging: MOST as u64, silent_total: MOST as u64, refused_total: 2 };
            assert_eq!(ALL.counts(), counts);
            drop((releases, last));
            // Look-ups that have ended make room, some time after they were released.
            while ALL.counts().hanging > 0 {
                std::thread::yield_now();
            }
            assert_eq!(ALL.ask(&hosts[0], || 5).await.expect("all have ended"), 5);
        });
    }

    #[test]
    fn more_than_may_run_at_a_time_take_turns() {
        static ALL: LookUps = LookUps::new(2, Duration::from_secs(60));
        Driver::new().expect("descriptors are left").block_on(async {
            let asking = (0..20_u8).map(|number| ALL.ask("one.test", move || number));
            let answers: Result<Vec<u8>, _> = join_all(asking).await.into_iter().collect();
            assert_eq!(answers.expect("each has its turn"), (0..20).collect::<Vec<_>>());
            let died = ALL.ask("one.test", || -> u8 { panic!("this is a test") }).await;
            assert!(matches!(died, Err(LookUpError::Died)), "{died:?}");
            assert_eq!(ALL.counts(), LookUpCounts::default());
        });
    }
}
