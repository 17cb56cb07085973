//! The loads that commands put on the service.
//!
//! In a closed loop a user begins when another has ended. In an open loop each user begins at its
//! own instant, however far the service is behind.

use std::num::{NonZeroU32, NonZeroUsize};
use std::ops::Range;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};
use rand::seq::{IndexedRandom as _, IteratorRandom as _};
use rustbalance_circuit::message::command::INTRODUCE2;
use serde_json::{Value, json};

use super::Network;
use crate::directory::Point;
use crate::relay::Circuit;
use crate::user::{Introduction, Request};

/// Users of a closed loop that wait for the service at one time, unless a command names another
/// number.
const WAITING_MAX: usize = 64;
/// A command fails when no user has got a cell for so long.
const SILENCE_MAX: Duration = Duration::from_secs(30);
/// After so long without a cell, the introductions of an open loop that are left count as refused.
const REFUSED_AFTER: Duration = Duration::from_secs(3);
/// Introductions of one open loop. Each takes 1 kB until it is sent.
const OFFERED_MAX: usize = 200_000;

impl Network {
    /// So many new users meet the service at the first `relays` relays in turn, or at relays that
    /// they choose by weight, in a closed loop.
    pub(crate) fn join(
        &mut self,
        onion: &str,
        users: usize,
        relays: Option<usize>,
        waiting: Option<NonZeroUsize>,
    ) -> Result<()> {
        let (points, _) = self.directory.descriptor(onion)?;
        self.closed_loop(
            0..users,
            waiting.map_or(WAITING_MAX, NonZeroUsize::get),
            |network, number| {
                let introduction = network.prepare(&points, number, relays)?;
                network.introduce(introduction, Instant::now());
                Ok(())
            },
        )
    }

    /// The same in an open loop. Returns the rate at which the links took the introductions.
    pub(crate) fn offer(
        &mut self,
        onion: &str,
        users: usize,
        relays: usize,
        per_second: NonZeroU32,
    ) -> Result<Value> {
        ensure!((1..=OFFERED_MAX).contains(&users), "offer 1 to {OFFERED_MAX} users");
        let (points, _) = self.directory.descriptor(onion)?;
        // Before the clock starts: a client's key agreement costs more than a refusal.
        let prepared = (0..users).map(|number| self.prepare(&points, number, Some(relays)));
        let prepared = prepared.collect::<Result<Vec<_>>>()?;
        let started = Instant::now();
        let mut offered = 0_u32;
        self.open_loop(prepared, per_second, |network, introduction, due| {
            offered += u32::from(network.introduce(introduction, due));
            Ok(())
        })?;
        self.flush()?;
        self.turn_until(|network| network.links.iter().all(|(_, link)| link.is_flushed()))?;
        let seconds = started.elapsed().as_secs_f64();
        Ok(json!({
            "offered": offered,
            "offered_per_second": f64::from(offered) / seconds,
            "refused": self.settle()?,
        }))
    }

    /// Turns until all transfers have ended; returns the number of users that were refused.
    pub(super) fn settle(&mut self) -> Result<usize> {
        self.users.active_at = Instant::now();
        self.turn_until(|Network { users, .. }| {
            let (introduced, transfers) = users.waiting();
            transfers == 0 && (introduced == 0 || users.active_at.elapsed() >= REFUSED_AFTER)
        })?;
        Ok(self.users.give_up())
    }

    /// Each of these users makes the request, in a closed loop.
    pub(crate) fn transfer(&mut self, users: Range<usize>, request: Request) -> Result<()> {
        self.closed_loop(users, WAITING_MAX, |network, number| {
            network.users.begin(number, request, Instant::now())
        })
    }

    /// The same in an open loop.
    pub(crate) fn transfer_at_rate(
        &mut self,
        users: Range<usize>,
        request: Request,
        per_second: NonZeroU32,
    ) -> Result<()> {
        self.open_loop(users, per_second, |network, number, due| {
            network.users.begin(number, request, due)
        })?;
        self.turn_until(|network| network.users.is_idle())
    }

    /// All these users upload at once. Returns the instant when they began, after sealing.
    pub(crate) fn upload(&mut self, users: Range<usize>, bytes: u64) -> Result<Instant> {
        let started = self.users.begin_uploads(users, bytes)?;
        self.turn_until(|network| network.users.is_idle())?;
        Ok(started)
    }

    /// Turns for so many seconds, and returns the payload that users have received meanwhile.
    pub(crate) fn count_bytes(&mut self, seconds: f64) -> Result<u64> {
        ensure!((0.0..=600.0).contains(&seconds), "wait for 0 to 600 seconds");
        let until = Instant::now() + Duration::from_secs_f64(seconds);
        let before = self.users.received_bytes;
        while Instant::now() < until {
            self.turn(Some(until))?;
        }
        Ok(self.users.received_bytes - before)
    }

    /// Begins something for each number, and turns until no user waits.
    fn closed_loop(
        &mut self,
        numbers: Range<usize>,
        waiting_max: usize,
        begin: impl Fn(&mut Network, usize) -> Result<()>,
    ) -> Result<()> {
        for number in numbers {
            self.turn_until(|network| {
                let (introduced, transfers) = network.users.waiting();
                introduced + transfers < waiting_max
            })?;
            begin(self, number)?;
        }
        self.turn_until(|network| network.users.is_idle())
    }

    /// Begins each job at its instant, which `begin` gets, and returns after the last has begun.
    fn open_loop<T>(
        &mut self,
        jobs: impl IntoIterator<Item = T>,
        per_second: NonZeroU32,
        mut begin: impl FnMut(&mut Network, T, Instant) -> Result<()>,
    ) -> Result<()> {
        let started = Instant::now();
        for (count, job) in (1..).zip(jobs) {
            let due = started + Duration::from_secs(count) / per_second.get();
            while Instant::now() < due {
                self.turn(Some(due))?;
            }
            begin(self, job, due)?;
        }
        Ok(())
    }

    fn turn_until(&mut self, is_done: impl Fn(&Network) -> bool) -> Result<()> {
        let started = Instant::now();
        while !is_done(self) {
            self.turn(None)?;
            let (introduced, transfers) = self.users.waiting();
            ensure!(
                self.users.active_at.max(started).elapsed() < SILENCE_MAX,
                "{introduced} users wait for RENDEZVOUS1 and {transfers} for bytes, for \
                 {SILENCE_MAX:?}; {} have joined",
                self.users.count()
            );
        }
        Ok(())
    }

    /// Makes the introduction of a command's user, for one of the points that are established.
    fn prepare(
        &self,
        points: &[Point],
        number: usize,
        relays: Option<usize>,
    ) -> Result<Introduction> {
        let all = &self.directory.relays;
        let relay = match relays {
            Some(count) if (1..=all.len()).contains(&count) => &all[number % count],
            Some(count) => anyhow::bail!("there are no {count} relays"),
            None => all.choose_weighted(&mut rand::rng(), |relay| relay.weight)?,
        };
        let open = points.iter().filter(|point| self.points.contains_key(&point.auth_key));
        let point = open.choose(&mut rand::rng()).context("no point is open")?;
        Introduction::new(point, relay, None)
    }

    /// Sends a user's INTRODUCE2; `false` if the service has closed its point.
    pub(super) fn introduce(&mut self, introduction: Introduction, due: Instant) -> bool {
        let is_sent = self.send_introduction(&introduction.auth_key, &introduction.body);
        if is_sent {
            self.users.await_rendezvous(introduction, due);
        }
        is_sent
    }

    /// Sends an INTRODUCE2 through the point with this key; `false` if that has closed.
    pub(super) fn send_introduction(&mut self, auth_key: &[u8; 32], body: &[u8]) -> bool {
        let Some(&(key, id)) = self.points.get(auth_key) else { return false };
        let link = &mut self.links[key];
        let Some(Circuit::Relays(relays)) = link.circuits.get_mut(&id) else { return false };
        relays.send(INTRODUCE2, 0, body, &mut link.outgoing);
        self.unsent.insert(key);
        true
    }
}
