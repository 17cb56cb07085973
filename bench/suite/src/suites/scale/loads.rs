//! The loads of `scale` at the far end. Each is more than the instances can carry.

use std::time::Duration;

use anyhow::{Result, ensure};
use kit::{Value, json, pause};
use rustbalance_lab::measure::thread_cpu_seconds;
use rustbalance_lab::quota::Quotas;

use super::{CORES_IN_USE, Load};
use crate::bench::Level;
use crate::far_end::{FarEnd, number};
use crate::sample::Values;

/// The fewest downloads. A quota lengthens round trips, so fewer would wait for their SENDMEs.
const DOWNLOADS_MIN: usize = 256;
/// The most new clients of one measurement; the far end has one thread.
const USERS_MAX: usize = 12_000;

/// A measurement is void if a thread seems to have used more of its quota than this. The kernel
/// lets a thread overrun by a tick, and takes that back later.
const THREAD_PERCENT_MAX: f64 = 110.0;

/// A running service with its far end.
pub(super) struct Loads<'a> {
    pub(super) level: Level,
    pub(super) far: &'a FarEnd,
    /// Each data thread's part of a CPU, in percent.
    pub(super) quota: Option<f64>,
}

impl Loads<'_> {
    /// Returns the figures of a load.
    pub(super) fn measure(&self, load: Load) -> Result<Values> {
        match load {
            Load::Clients => self.clients(),
            Load::Bytes => self.bytes(),
        }
    }

    /// The first clients let the pools of stems grow, and are not counted.
    fn clients(&self) -> Result<Values> {
        let _quotas = self.quotas()?;
        let waiting = 32 * self.far.setup.instances;
        self.join(self.users_for(3000), waiting)?;
        let users = self.users_for(5000);
        let (answer, mut values, cpu_seconds) = self.watch(|| self.join(users, waiting))?;
        values.insert(Load::Clients.rate(), number(&answer, "clients_per_second")?);
        values.insert(Load::Clients.cost(), cpu_seconds * 1e3 / users as f64);
        Ok(values)
    }

    /// Counts the bytes of some seconds, in which no download begins or ends.
    fn bytes(&self) -> Result<Values> {
        let users = self.level.pick(2, DOWNLOADS_MIN, DOWNLOADS_MIN).min(self.users_for(8000));
        self.far.leave(0)?;
        self.join(users, 1)?;
        self.far.ask("download", &json!({ "users": users }))?;
        // The service reads ahead from its backend at first.
        pause(self.span() / 4);
        let quotas = self.quotas()?;
        pause(self.span() / 4);
        let wait = json!({ "seconds": self.span().as_secs_f64() });
        let (answer, mut values, cpu_seconds) = self.watch(|| self.far.ask("wait", &wait))?;
        drop(quotas);
        self.far.leave(0)?;
        let bytes = number(&answer, "received_bytes")?;
        values.insert(Load::Bytes.rate(), bytes * 8e-6 / number(&answer, "seconds")?);
        values.insert(Load::Bytes.cost(), cpu_seconds * 1e9 / bytes);
        Ok(values)
    }

    /// Runs a command. Returns its result, the CPU that each thread and the far end have used of
    /// what they may, and the CPU seconds of the service.
    fn watch(&self, command: impl FnOnce() -> Result<Value>) -> Result<(Value, Values, f64)> {
        let threads = || thread_cpu_seconds(self.far.service().pid());
        let before = threads();
        let (result, cost, far) = self.far.costs_of(command)?;
        let allowed_seconds = cost.seconds * self.quota.unwrap_or(100.0) / 100.0;
        let mut values = Values::from([
            ("seconds", cost.seconds),
            ("far_end_percent", 100.0 * far.cpu_seconds / far.seconds),
        ]);
        let mut percents = Vec::new();
        for (name, seconds) in threads() {
            let Some(Ok(core)) = name.strip_prefix("data-").map(str::parse::<u16>) else {
                continue;
            };
            let used = seconds - before.get(&name).copied().unwrap_or_default();
            let percent = 100.0 * used / allowed_seconds;
            // Names of figures live as long as the program.
            values.insert(format!("thread_{core:02}_percent").leak(), percent);
            percents.push(percent);
        }
        let busiest = percents.iter().copied().fold(0.0, f64::max);
        // The spans of a smoke run are only a few periods of the quota.
        ensure!(
            busiest <= THREAD_PERCENT_MAX || self.level == Level::Smoke,
            "a thread has used {busiest:.0} % of its quota, which is impossible"
        );
        values.insert(CORES_IN_USE, percents.iter().sum::<f64>() / busiest);
        Ok((result, values, cost.cpu_seconds))
    }

    fn quotas(&self) -> Result<Option<Quotas>> {
        let pid = self.far.service().pid();
        self.quota.map(|percent| Quotas::for_data_threads(pid, percent)).transpose()
    }

    fn join(&self, users: usize, waiting: usize) -> Result<Value> {
        self.far.send("join", json!({ "users": users, "waiting": waiting }))
    }

    /// Returns the CPUs that all data threads have together.
    fn cpus(&self) -> f64 {
        self.far.setup.instances as f64 * self.quota.unwrap_or(100.0) / 100.0
    }

    /// Returns the number of users, at so many for each whole CPU.
    fn users_for(&self, per_cpu: u32) -> usize {
        let users = ((self.cpus() * f64::from(per_cpu)) as usize).min(USERS_MAX);
        self.level.pick(4, users, users)
    }

    /// Returns the length of a measurement.
    fn span(&self) -> Duration {
        Duration::from_millis(self.level.pick(400, 4000, 6000))
    }
}
