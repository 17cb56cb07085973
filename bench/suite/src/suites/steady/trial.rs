//! One trial of `steady`: starts a program and its clients, offers the load, and takes the steps.

use std::time::{Duration, Instant};

use anyhow::{Context as _, Result};
use kit::{Client, Lab, Visitors, fetch_page, pause};
use rustbalance_lab::{ClientCheck, Latency, Relay};

use super::c_tor::Daemons;
use super::case::{Case, Program};
use super::clients;
use super::deployment::{Deployment, LATENCY, Machine};
use super::figures::{GUARDS_ADDED, SECONDS};
use super::nodes::{Nodes, REMOVED_CLIENT};
use super::plan::Plan;
use super::schedule::{Event, Step};
use super::streams::Streams;
use super::tally::{NO_EVENT, Period, Traffic};
use crate::sample::{STUCK, Values};

/// New clients a second, unless `--rate` is given.
const RATE: u32 = 6;
/// C tor processes that the new clients share.
const CLIENT_PROCESSES: usize = 3;
/// The load before the first event. With the start's circuits it empties a guard's bucket of 60.
const WARM_UP: Duration = Duration::from_secs(30);
/// Every pause of a smoke run.
const SMOKE_PAUSE: Duration = Duration::from_secs(1);
/// The latency of stalled links.
const STALLED: Latency = Latency::ms(3000, 0);
/// How long links are stalled.
const STALL: Duration = Duration::from_secs(10);
/// The time within which `client remove` promises to shut a client out.
const REMOVAL: Duration = Duration::from_secs(20);

/// The name and the figures of each period.
pub(crate) type PeriodFigures = Vec<(String, Result<Values>)>;

/// A trial under way.
struct Trial<'a> {
    plan: &'a Plan<'a>,
    lab: &'a Lab,
    machines: &'a [Machine],
    service: Box<dyn Deployment + 'a>,
    /// The far client of [`Case::Crash`].
    holder: Option<Client>,
    /// The client that [`Event::Remove`] removes.
    removed: Option<Client>,
    /// The requests of that client, from its removal on.
    removed_load: Option<Visitors>,
    periods: Vec<Period>,
}

/// Returns the name and the figures of each period. The error of an event that failed comes last.
pub(crate) fn run(lab: &Lab, plan: &Plan<'_>) -> Result<PeriodFigures> {
    let logs = plan.log_directory()?;
    let logs = logs.as_deref();
    let machines = (0..plan.nodes()).map(|_| Machine::new(lab)).collect::<Result<Vec<_>>>()?;
    let (mut key, mut removed_key) = (String::new(), None);
    let service: Box<dyn Deployment> = if plan.program == Program::RustBalance {
        let nodes = Nodes::start(lab, &machines, plan, logs)?;
        if plan.case.variant().auth {
            let authorize = |name| clients::with_key(lab, name, &nodes.authorize(name)?);
            (removed_key, key) = (Some(authorize(REMOVED_CLIENT)?), authorize("load")?);
        }
        Box::new(nodes)
    } else {
        Box::new(Daemons::start(lab, &machines, plan)?)
    };
    let numbers = 0..if plan.is_smoke { 1 } else { CLIENT_PROCESSES };
    let (users, _links) = lab.for_many_users()?;
    let clients = numbers.map(|number| clients::start(&users, &number.to_string(), logs, &key));
    let clients = clients.collect::<Result<Vec<_>>>()?;
    let removed =
        removed_key.map(|key| clients::start(lab, REMOVED_CLIENT, logs, &key)).transpose()?;
    let far = (plan.case == Case::Crash).then(|| Machine::new(lab)).transpose()?;
    let holder = far.as_ref().map(|far| clients::start(&far.lab, "far", logs, "")).transpose()?;
    for client in clients.iter().chain(&removed) {
        clients::refresh(client, service.onion())?;
    }

    let check = ClientCheck::start(lab, &clients)?;
    let streams = Streams::start(plan.streams(), &clients, service.onion());
    let load = Visitors::pages(&clients, service.onion(), plan.options.rate.unwrap_or(RATE));
    let machines = &machines;
    let periods = Vec::new();
    let mut trial =
        Trial { plan, lab, machines, service, holder, removed, removed_load: None, periods };
    let failure = trial.take_steps().err();
    let traffic = Traffic {
        ended: Instant::now(),
        clients: load.finish().0,
        streams: streams.finish(),
        removed: trial.removed_load.map(Visitors::finish).unwrap_or_default().0,
    };
    traffic.count(&mut trial.periods);
    let mut end = traffic.ended;
    for period in trial.periods.iter_mut().rev() {
        period.values.insert(STUCK, check.stuck_during(&(period.begun..end)) as f64);
        end = period.begun;
    }
    if let Some(logs) = logs {
        std::fs::write(logs.join("requests.log"), traffic.list(&trial.periods))?;
    }
    let last = trial.periods.last().map(|period| period.event.clone());
    let periods = trial.periods.into_iter().map(|period| (period.event, Ok(period.values)));
    Ok(periods.chain(last.zip(failure.map(Err))).collect())
}

impl Trial<'_> {
    /// Takes the plan's steps until one fails or the time is over.
    fn take_steps(&mut self) -> Result<()> {
        let begun = Instant::now();
        self.periods.push(Period::new(NO_EVENT, begun));
        self.pause(WARM_UP);
        let mut before = self.counters()?;
        for step in self.plan.steps() {
            if self.plan.duration().is_some_and(|duration| begun.elapsed() >= duration) {
                break;
            }
            if let Some(holder) = &self.holder {
                clients::refresh(holder, self.service.onion())?;
            }
            let event = step.event.name();
            eprintln!("{:>6} s: {event}, node {}", begun.elapsed().as_secs(), step.node);
            let at = self.periods.len();
            self.periods.push(Period::new(&event, Instant::now()));
            self.periods[at].values = self.measure(step)?;
            self.pause(step.pause);
            let after = self.counters()?;
            let growth = after.iter().map(|(name, now)| (*name, now - before[name]));
            self.periods[at].values.extend(growth);
            before = after;
        }
        Ok(())
    }

    /// Applies an event, while the far client, if there is one, asks for its next page.
    fn measure(&mut self, step: Step) -> Result<Values> {
        let onion = self.service.onion().to_owned();
        let ask = |holder| std::thread::spawn(move || clients::next_page(&holder, &onion));
        let asking = self.holder.clone().map(ask);
        let mut values = Values::from([(SECONDS, self.apply(step)?.as_secs_f64())]);
        if let Some(asking) = asking {
            values.extend(asking.join().expect("no client panics")?);
        }
        Ok(values)
    }

    /// Applies an event, and returns its length.
    fn apply(&mut self, Step { event, node, .. }: Step) -> Result<Duration> {
        match event {
            Event::Stall => {
                self.machines[node].far.set(STALLED);
                pause(STALL);
                self.machines[node].far.set(LATENCY);
                Ok(STALL)
            }
            Event::Remove => {
                let client = self.removed.take().context("the service is public")?;
                fetch_page(&client, self.service.onion()).context("before the removal")?;
                let took = self.service.apply(event, node)?;
                pause(REMOVAL);
                self.removed_load = Some(Visitors::pages(&[client], self.service.onion(), 1));
                Ok(took)
            }
            _ => self.service.apply(event, node),
        }
    }

    /// Returns the network's counters, whose growth is a figure of each period.
    fn counters(&self) -> Result<Values> {
        let mut counters = Values::new();
        if self.plan.is_anonymous() {
            let dialled = self.machines.iter().map(|machine| machine.far.dialled().len());
            counters.insert(GUARDS_ADDED, dialled.sum::<usize>() as f64);
        }
        if self.lab.has_dos_defence() {
            let refused = self.lab.relays().iter().map(Relay::circuits_refused);
            counters.insert("circuits_refused", refused.sum::<Result<u64>>()? as f64);
        }
        Ok(counters)
    }

    /// Lets the load run.
    fn pause(&self, time: Duration) {
        pause(if self.plan.is_smoke { SMOKE_PAUSE } else { time });
    }
}
