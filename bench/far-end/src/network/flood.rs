//! A flood of introductions at a set rate, which follows the service's descriptor, with paying
//! clients or a download beside it.

use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};
use serde::Deserialize;
use serde_json::{Value, json};

use super::Network;
use crate::directory::Point;
use crate::flood::{FloodKind, FloodMessage};
use crate::user::{Introduction, Request};

const SECONDS_MAX: f64 = 120.0;
const PER_SECOND_MAX: u32 = 200_000;
const PAYING_MAX: u64 = 2_000;
/// The least time between two readings of the descriptor.
const FETCH_INTERVAL: Duration = Duration::from_millis(250);
/// The download begins when the flood has filled the service's queues.
const DOWNLOAD_AFTER: Duration = Duration::from_millis(500);

/// The command `flood`.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct FloodPlan {
    onion: String,
    per_second: u32,
    seconds: f64,
    #[serde(default)]
    kind: FloodKind,
    /// New users a second, each with one attempt at the suggested effort.
    #[serde(default)]
    paying_per_second: u32,
    /// The first user's download, with whose end the flood ends.
    download: Option<Download>,
}

#[derive(Clone, Copy, Deserialize)]
#[serde(deny_unknown_fields)]
struct Download {
    bytes: u64,
}

/// The points of the latest descriptor, each with its message.
struct Targets {
    points: Vec<Point>,
    messages: Vec<FloodMessage>,
    /// The directory's count of uploads, and when it was read.
    fetched: (u64, Instant),
}

impl Network {
    /// Returns the counts of the flood and of the paying users.
    pub(crate) fn flood(&mut self, plan: &FloodPlan) -> Result<Value> {
        let paying = (f64::from(plan.paying_per_second) * plan.seconds) as u64;
        ensure!(
            (0.0..=SECONDS_MAX).contains(&plan.seconds)
                && plan.per_second <= PER_SECOND_MAX
                && paying <= PAYING_MAX,
            "a flood has at most {SECONDS_MAX} s, {PER_SECOND_MAX} a second and {PAYING_MAX} users"
        );
        let puzzle = self.directory.descriptor(&plan.onion)?.1;
        let puzzle = || puzzle.as_ref().context("there is no puzzle");
        let forged = (plan.kind == FloodKind::Forged).then(|| puzzle()?.forge()).transpose()?;
        let mut solutions = Vec::new();
        for _ in 0..paying {
            solutions.push(puzzle()?.solve()?);
            // The relays go on meanwhile, or the flood would begin with hundreds of late circuits.
            self.turn(Some(Instant::now()))?;
        }
        let mut targets = self.targets(&plan.onion, forged.as_deref())?;
        let mut download = plan.download;
        let (mut due_total, mut sent, mut introduced) = (0, 0_u64, 0);
        let started = Instant::now();
        while started.elapsed().as_secs_f64() < plan.seconds {
            let now = Instant::now();
            let due = |rate: u32| ((now - started).as_secs_f64() * f64::from(rate)) as usize;
            if targets.fetched.0 != self.directory.uploads
                && now > targets.fetched.1 + FETCH_INTERVAL
            {
                targets = self.targets(&plan.onion, forged.as_deref())?;
            }
            for number in std::mem::replace(&mut due_total, due(plan.per_second))..due_total {
                let message = &mut targets.messages[number % targets.points.len()];
                let auth_key = message.auth_key;
                // A relay's queue is bounded too.
                let has_room = |key: usize| self.links[key].is_flushed();
                if self.points.get(&auth_key).is_some_and(|(key, _)| has_room(*key)) {
                    sent += u64::from(self.send_introduction(&auth_key, &message.next()));
                }
            }
            while introduced < due(plan.paying_per_second).min(solutions.len()) {
                let point = &targets.points[introduced % targets.points.len()];
                let relay = &self.directory.relays[introduced % self.listeners.len()];
                self.introduce(Introduction::new(point, relay, Some(&solutions[introduced]))?, now);
                introduced += 1;
            }
            if let Some(Download { bytes }) = download.take_if(|_| now > started + DOWNLOAD_AFTER) {
                self.users.begin(0, Request::Download(bytes), now)?;
            } else if plan.download.is_some() && download.is_none() && self.users.waiting().1 == 0 {
                break;
            }
            self.turn(Some(now + Duration::from_millis(1)))?;
        }
        let flood_seconds = started.elapsed().as_secs_f64();
        Ok(json!({
            "offered": sent,
            "offered_per_second": sent as f64 / flood_seconds,
            "effort": puzzle().ok().map(|puzzle| puzzle.effort),
            "paying": introduced,
            "refused": self.settle()?,
        }))
    }

    fn targets(&self, onion: &str, solution: Option<&[u8]>) -> Result<Targets> {
        let (points, _) = self.directory.descriptor(onion)?;
        let relays = self.directory.relays.iter().cycle();
        let message = |(point, relay)| FloodMessage::new(point, relay, solution);
        let messages = points.iter().zip(relays).map(message).collect::<Result<_>>()?;
        Ok(Targets { points, messages, fetched: (self.directory.uploads, Instant::now()) })
    }
}
