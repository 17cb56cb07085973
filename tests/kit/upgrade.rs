//! Has a new process take over. It writes to the same log, and ends with the [`Process`].

use anyhow::{Context as _, Result, ensure};

use crate::{Json as _, Process, Signal, has_ended, send_signal, wait_until};

impl Process {
    /// Returns the id of the process that answers on the admin socket.
    pub fn serving(&self) -> Option<u32> {
        self.try_status()?["pid"].as_u64()?.try_into().ok()
    }

    /// Has a new process take over. Returns its id, while the old one may still drain.
    #[track_caller]
    pub fn take_over(&self) -> u32 {
        const TOOK_OVER: &str = "took over: ";
        const FAILED: &str = "was started to take over has ended";
        let [took_over, failed] = [TOOK_OVER, FAILED].map(|text| self.logged(text));
        send_signal(self.serving().expect("a process answers"), Signal::SIGUSR2);
        self.wait_until("a new process has taken over", 180, || {
            assert_eq!(self.logged(FAILED), failed, "{}", self.log());
            self.logged(TOOK_OVER) > took_over
        });
        let new = self.serving().expect("a process answers");
        self.adopt(new);
        new
    }

    /// Has a new process take over. Returns its id, once the old one has ended.
    pub fn try_replace(&self) -> Result<u32> {
        let old = self.serving().context("no process answers")?;
        send_signal(old, Signal::SIGUSR2);
        let new =
            wait_until("a new process serves", 90, || self.serving().filter(|id| *id != old))?;
        self.adopt(new);
        wait_until("the old process ends", 120, || has_ended(old).then_some(()))?;
        Ok(new)
    }

    /// As [`Process::try_replace`]. The new process has to be ready, with higher revision counters.
    #[track_caller]
    pub fn upgrade(&self) -> u32 {
        self.expect(self.try_upgrade())
    }

    /// As [`Process::upgrade`].
    pub fn try_upgrade(&self) -> Result<u32> {
        let before = self.main()["descriptors"].take();
        let new = self.try_replace()?;
        let main = self.main();
        ensure!(self.serving() == Some(new) && main["state"] == "ready", "{new} does not serve");
        for (old, now) in before.list().iter().filter_map(|old| {
            let mut all = main["descriptors"].list().iter();
            Some((old, all.find(|now| now["period"] == old["period"])?))
        }) {
            ensure!(now["revision"].number() > old["revision"].number(), "{now} follows {old}");
        }
        Ok(new)
    }
}
