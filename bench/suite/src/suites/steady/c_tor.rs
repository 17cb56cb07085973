//! The peers of `steady`: one C tor daemon, or several behind OnionBalance.

use std::time::{Duration, Instant};

use anyhow::{Result, bail};
use kit::{Lab, Signal};
use rustbalance_lab::{OnionService, OnionServiceSpec};

use super::case::{Program, Topology};
use super::deployment::{Deployment, Machine};
use super::plan::Plan;
use super::schedule::Event;
use crate::processes::{signal, wait_for_end};
use crate::site::WEB;
use crate::subject::SINGLE_ONION_TORRC;

/// The events that C tor has.
pub(crate) const EVENTS: [Event; 4] = [Event::Reload, Event::Restart, Event::Kill, Event::Stall];

/// The running daemons.
pub(crate) struct Daemons<'a> {
    /// The service's address.
    onion: String,
    /// Each daemon with its machine.
    daemons: Vec<(&'a Machine, OnionService)>,
    /// The machine of OnionBalance, to which no event happens.
    _frontend: Option<Machine>,
}

impl<'a> Daemons<'a> {
    /// Starts a daemon on each machine.
    pub(crate) fn start(
        lab: &Lab,
        machines: &'a [Machine],
        plan: &Plan<'_>,
    ) -> Result<Daemons<'a>> {
        let mut spec = OnionServiceSpec::instance(vec![(WEB, lab.pattern_backend()?)]);
        if plan.program == Program::CTor {
            spec.vanguards_lite = plan.case.variant().topology != Topology::SingleOnion;
            spec.extra = if spec.vanguards_lite { "" } else { SINGLE_ONION_TORRC }.to_owned();
            let daemon = machines[0].lab.onion_service(&spec)?;
            let onion = daemon.hostname.clone();
            let daemons = vec![(&machines[0], daemon)];
            return Ok(Daemons { onion, daemons, _frontend: None });
        }
        let own = Machine::new(lab)?;
        let frontend = own.lab.balanced(1, 0, &spec.ports)?.0.remove(0);
        let mut daemons = Vec::new();
        for machine in machines {
            let daemon = machine.lab.balanced_service(&spec, &frontend.hostname)?;
            frontend.add_instance(&daemon)?;
            daemons.push((machine, daemon));
        }
        own.lab.start_onionbalance(&frontend, &own.lab.client("frontend")?, "warning")?;
        Ok(Daemons { onion: frontend.hostname, daemons, _frontend: Some(own) })
    }
}

impl Deployment for Daemons<'_> {
    fn onion(&self) -> &str {
        &self.onion
    }

    fn apply(&mut self, event: Event, node: usize) -> Result<Duration> {
        let (machine, daemon) = &mut self.daemons[node];
        let begun = Instant::now();
        match event {
            Event::Reload => signal(daemon.pid, Signal::SIGHUP)?,
            Event::Restart | Event::Kill => {
                let stop = if event == Event::Kill { Signal::SIGKILL } else { Signal::SIGTERM };
                signal(daemon.pid, stop)?;
                wait_for_end(daemon.pid)?;
                *daemon = machine.lab.restart_onion_service(daemon)?;
            }
            _ => bail!("C tor has no {}", event.name()),
        }
        Ok(begun.elapsed())
    }
}
