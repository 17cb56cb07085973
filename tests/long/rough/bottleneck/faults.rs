//! The faults of the blind test. Each draws its own strength.

use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use kit::{Json as _, eventually, pause};
use rand::random_range;
use rustbalance_lab::limited::RELAY_KB_MIN;
use rustbalance_lab::quota::Quotas;
use rustbalance_lab::rough::RoughRelay;
use support::introducer::{Introducer, Meeting};
use support::rough::RoughService;

use super::visitors::{Backend, upload};

/// A rate that limits nothing.
const UNLIMITED: u32 = 12_000_000;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Fault {
    None,
    Backend,
    Uplink,
    /// Uploads fill the uplink in the other direction.
    Uploads,
    Guards,
    Relays,
    Core,
    Flood,
}

/// A fault that lasts until this is dropped.
pub(super) struct ActiveFault<'a>(Option<Box<dyn FnOnce() + 'a>>);

impl Drop for ActiveFault<'_> {
    fn drop(&mut self) {
        self.0.take().into_iter().for_each(|end| end());
    }
}

fn until<'a>(text: String, end: impl FnOnce() + 'a) -> (String, ActiveFault<'a>) {
    (text, ActiveFault(Some(Box::new(end))))
}

impl Fault {
    /// Returns the right diagnosis.
    pub(super) fn cause(self) -> &'static str {
        match self {
            Fault::None => "nothing",
            Fault::Backend => "backend",
            Fault::Uplink | Fault::Uploads => "uplink",
            Fault::Guards => "guard",
            Fault::Relays => "relays",
            Fault::Core => "core",
            Fault::Flood => "flood",
        }
    }

    /// One visitor a second cannot fill four relays at tor's least rate. The control has the higher
    /// load too.
    pub(super) fn visitors_per_second(self) -> u32 {
        if matches!(self, Fault::Relays | Fault::None) { 2 } else { 1 }
    }

    /// Begins the fault, and describes it. The visitors ask for `demand` bytes a second.
    pub(super) fn begin<'a>(
        self,
        site: &'a RoughService,
        backend: &'a Backend,
        demand: u32,
    ) -> (String, ActiveFault<'a>) {
        let part_of_demand = demand / 100 * random_range(35..75);
        match self {
            Fault::None => until("healthy".to_owned(), || {}),
            Fault::Backend => {
                let ms = random_range(2500..9000);
                backend.delay_ms.store(ms, Relaxed);
                until(format!("answers after {ms} ms"), || backend.delay_ms.store(0, Relaxed))
            }
            Fault::Uplink => {
                site.machine.limit_uplink(part_of_demand);
                let text = format!("{} kB/s", part_of_demand / 1000);
                until(text, || site.machine.limit_uplink(UNLIMITED))
            }
            Fault::Uploads => uploads(site),
            Fault::Guards => limit(site.rough.guards().iter().collect(), part_of_demand / 2),
            Fault::Relays => limit(site.rough.vanguards(2).iter().collect(), part_of_demand / 4),
            Fault::Core => starve(site),
            Fault::Flood => flood(site),
        }
    }
}

fn limit(relays: Vec<&RoughRelay>, rate: u32) -> (String, ActiveFault<'_>) {
    let rate = rate.max(1000 * RELAY_KB_MIN);
    let text = format!("{} relays at {} kB/s", relays.len(), rate / 1000);
    let set = move |rate| {
        for relay in &relays {
            // A relay's rate holds for its control socket too.
            eventually("a relay's new rate", 120, || relay.limit_bandwidth(rate).ok());
        }
    };
    set(rate);
    until(text, move || set(UNLIMITED))
}

fn uploads(site: &RoughService) -> (String, ActiveFault<'_>) {
    let (count, rate) = (random_range(6..12), random_range(150_000..500_000));
    site.machine.limit_downlink(rate);
    let is_over = Arc::<AtomicBool>::default();
    for client in site.clients.iter().cycle().take(count) {
        let (client, onion) = (client.clone(), site.service.onion.clone());
        let is_over = Arc::clone(&is_over);
        std::thread::spawn(move || upload(&client, &onion, &is_over));
    }
    until(format!("{count} uploads into {} kB/s", rate / 1000), move || {
        is_over.store(true, Relaxed);
        site.machine.limit_downlink(UNLIMITED);
    })
}

/// Gives each data core a part of the CPU time that the cores need on average.
fn starve(site: &RoughService) -> (String, ActiveFault<'_>) {
    const SECONDS: u64 = 10;
    let mean_cpu_ms = || {
        let cores = site.service.status()["cores"].take();
        let data = Vec::from_iter(cores.list().iter().filter(|core| !core["core"].is_null()));
        data.iter().filter_map(|core| core["cpu_ms"].as_f64()).sum::<f64>() / data.len() as f64
    };
    let before = mean_cpu_ms();
    pause(Duration::from_secs(SECONDS));
    let needed_percent = (mean_cpu_ms() - before) / (10 * SECONDS) as f64;
    // A cgroup's period is at most a second.
    let percent = (needed_percent * random_range(0.2..0.5)).max(0.1);
    let quotas = Quotas::for_data_threads(site.service.pid(), percent).expect("root has cgroups");
    until(format!("{percent:.2}% of a CPU, where {needed_percent:.2}% is needed"), || drop(quotas))
}

/// Sends introductions that name a rendezvous point which never answers.
fn flood(site: &RoughService) -> (String, ActiveFault<'_>) {
    let machine = &site.clients_machine;
    let silent = machine.listen().expect("the machine has ports");
    let meeting = Meeting::At(silent.local_addr().expect("the listener is bound"));
    let (client, onion) = (&site.clients[0], &site.service.onion);
    let start = |_| {
        let start = || Ok(Introducer::start(&machine.lab, client, onion, meeting, Duration::ZERO));
        machine.within(start).expect("the machine exists")
    };
    let introducers = Vec::from_iter((0..random_range(4..7)).map(start));
    until(format!("{} introducers", introducers.len()), move || drop((introducers, silent)))
}
