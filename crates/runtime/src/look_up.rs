//! Look-ups of host names by the system's resolver, which blocks without a limit.
//!
//! ```text
//!   ask --enter--> [running, bounded] --thread "look-up"--> answer --leave-->
//!                    '-- older than the limit: it hangs; its caller gives up, it keeps its place
//! ```
//!
//! Each look-up has a thread of its own, so that a silent nameserver delays only look-ups: not the
//! jobs for files and keys, which have the threads of [`crate::blocking`]. A thread cannot be
//! stopped, only left alone. So there are at most [`limits::LOOK_UPS_MAX`] threads; a name whose
//! last look-up still hangs is not asked for again; and when all threads hang a look-up fails at
//! once.

use std::io;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use futures::channel::oneshot;
use tokio::sync::Notify;

use crate::{limits, pinning, time};

#[derive(Debug, thiserror::Error)]
pub(crate) enum LookUpError {
    #[error("no answer within {0} s; check the nameservers in /etc/resolv.conf")]
    Silent(u64),
    #[error("the last look-up of this name still hangs")]
    StillHangs,
    #[error("all {0} resolver threads wait for look-ups that hang")]
    AllHang(usize),
    /// The system gives no thread.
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
    since: Instant,
}

#[derive(Debug)]
struct LookUpState {
    /// Those that have a thread.
    running: Vec<RunningLookUp>,
    next: u64,
    /// Look-ups that got no answer in time.
    silent_total: u64,
    /// Look-ups that were refused because earlier ones hang.
    refused_total: u64,
}

/// What status shows.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct LookUpCounts {
    /// Those that hang now: their callers have given up.
    pub hanging: u64,
    /// Those that got no answer in time so far.
    pub silent_total: u64,
    /// Those that were refused so far because earlier ones hang.
    pub refused_total: u64,
}

/// The look-ups that run. A caller adds a look-up; its thread removes it.
#[derive(Debug)]
pub(crate) struct LookUps {
    state: Mutex<LookUpState>,
    /// Notified when a thread has ended.
    left: Notify,
    threads_max: usize,
    /// How long a caller waits for an answer.
    wait_max: Duration,
}

pub(crate) static LOOK_UPS: LookUps =
    LookUps::new(limits::LOOK_UPS_MAX, Duration::from_secs(limits::LOOK_UP_SECONDS_MAX));

/// A look-up's place in the list, until this is dropped.
struct LookUpTurn(&'static LookUps, u64);

impl Drop for LookUpTurn {
    fn drop(&mut self) {
        let LookUpTurn(all, number) = *self;
        all.state().running.retain(|one| one.number != number);
        all.left.notify_waiters();
    }
}

impl LookUps {
    const fn new(threads_max: usize, wait_max: Duration) -> LookUps {
        let state = LookUpState { running: Vec::new(), next: 0, silent_total: 0, refused_total: 0 };
        LookUps { state: Mutex::new(state), left: Notify::const_new(), threads_max, wait_max }
    }

    fn state(&self) -> MutexGuard<'_, LookUpState> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn counts(&self) -> LookUpCounts {
        let state = self.state();
        let hanging = state.running.iter().filter(|one| self.hangs(one)).count();
        LookUpCounts {
            hanging: hanging as u64,
            silent_total: state.silent_total,
            refused_total: state.refused_total,
        }
    }

    /// Run `job`, which may block for ever, for `host` on a thread of its own.
    ///
    /// # Errors
    /// [`LookUpError`].
    pub(crate) async fn ask<T: Send + 'static>(
        &'static self,
        host: &str,
        job: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, LookUpError> {
        let until = time::now() + self.wait_max;
        let silent = || {
            self.state().silent_total += 1;
            LookUpError::Silent(self.wait_max.as_secs())
        };
        let turn = match crate::timeout(self.wait_max, self.enter(host)).await {
            Ok(turn) => turn?,
            Err(_) => return Err(silent()),
        };
        let (tell, told) = oneshot::channel();
        let work = move || {
            let _turn = turn;
            pinning::unpin_current_thread();
            // The caller may have given up.
            let _ = tell.send(job());
        };
        let thread = std::thread::Builder::new().name("look-up".to_owned());
        thread.spawn(work).map_err(LookUpError::Thread)?;
        let left = until.saturating_duration_since(time::now());
        match crate::timeout(left, told).await {
            Ok(answer) => answer.map_err(|_| LookUpError::Died),
            Err(_) => Err(silent()),
        }
    }

    /// Wait for a place; fails when waiting makes no sense.
    async fn enter(&'static self, host: &str) -> Result<LookUpTurn, LookUpError> {
        loop {
            let mut left = std::pin::pin!(self.left.notified());
            left.as_mut().enable();
            if let Some(turn) = self.try_enter(host)? {
                return Ok(turn);
            }
            left.await;
        }
    }

    /// Take a place; `None` while it makes sense to wait for one.
    fn try_enter(&'static self, host: &str) -> Result<Option<LookUpTurn>, LookUpError> {
        let mut state = self.state();
        let refused = if state.running.iter().any(|one| one.host == host && self.hangs(one)) {
            LookUpError::StillHangs
        } else if state.running.len() < self.threads_max {
            let number = state.next;
            state.next += 1;
            let since = time::now();
            state.running.push(RunningLookUp { number, host: host.to_owned(), since });
            return Ok(Some(LookUpTurn(self, number)));
        } else if state.running.iter().all(|one| self.hangs(one)) {
            LookUpError::AllHang(self.threads_max)
        } else {
            return Ok(None);
        };
        state.refused_total += 1;
        Err(refused)
    }

    /// Whether its caller has given up.
    fn hangs(&self, one: &RunningLookUp) -> bool {
        time::now().saturating_duration_since(one.since) >= self.wait_max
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
                assert!(matches!(answer, Err(LookUpError::Silent(_))), "{answer:?}");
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
