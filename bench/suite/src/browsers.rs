//! Sends visitors of `bench/load` at a fixed rate, for `steady` and `crowd`.

use std::fs::File;
use std::net::SocketAddr;

use anyhow::Result;
use kit::Client;
use nix::sched::{CloneFlags, setns};
use rustbalance_load::{Browser, Load, Observer, Plan, Sample, limits, run_browsers, run_until};

/// Calls its function for each visit that has ended.
struct EachSample<F>(F);

/// Returns a plan of `rate` visitors a second, which only its duration ends.
pub(crate) fn plan(socks: &[SocketAddr], url: &str, rate: f64) -> Result<Plan> {
    let (clients, requests) = (limits::CLIENTS_MAX, limits::REQUESTS_MAX);
    let load = Load::Open { rate };
    Ok(Plan { clients, requests, load, ..Plan::new(socks.to_vec(), url.parse()?) })
}

/// Sends the visitors of `plan` until `stop`, and returns when the last one has left. Moves the
/// calling thread into the network namespace of `client`, which has the plan's SOCKS ports.
pub(crate) fn send(
    client: &Client,
    plan: Plan,
    browser: Option<Browser>,
    stop: impl Future<Output = ()>,
    each: impl FnMut(&Sample),
) -> Result<()> {
    setns(File::open(format!("/proc/{}/ns/net", client.pid()))?, CloneFlags::CLONE_NEWNET)?;
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    match browser {
        Some(browser) => runtime.block_on(run_browsers(plan, browser, &mut EachSample(each), stop)),
        None => runtime.block_on(run_until(plan, &mut EachSample(each), stop)),
    }?;
    Ok(())
}

impl<F: FnMut(&Sample)> Observer for EachSample<F> {
    fn sample(&mut self, sample: &Sample) {
        self.0(sample);
    }
}
