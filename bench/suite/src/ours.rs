//! RustBalance as a subject: its configurations, its start and its commands. A failure is an error,
//! so that it voids only a round.

use std::fmt::Display;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context as _, Result};
use kit::{Config, Lab, Place, Process, Value};

use crate::processes::{WAIT_SECONDS_MAX, wait};
use crate::site::WEB;

/// Returns the defaults, with one service whose port [`WEB`] leads to `backend`.
pub(crate) fn service(backend: impl Display) -> Config {
    Config::bare().with("[[service]]\nname = 'main'").add_port(WEB, backend)
}

/// Has a process write its log to a new file in the directory of `--logs`, if there is one.
pub(crate) fn logging(config: Config, logs: Option<&Path>, name: &str) -> Result<Config> {
    let Some(logs) = logs else { return Ok(config) };
    std::fs::create_dir_all(logs)?;
    std::fs::write(logs.join(name), "")?;
    let config = config.log_file(logs.join(name));
    // The kit takes the caller's filter out of the environment.
    Ok(match std::env::var("RUSTBALANCE_LOG") {
        Ok(filter) => config.env("RUSTBALANCE_LOG", filter),
        Err(_) => config,
    })
}

/// Returns a new place, which goes with the lab at the latest.
pub(crate) fn place(lab: &Lab) -> Place {
    Place::below(lab.dir())
}

/// Makes a service's key in `place`, and returns its path.
pub(crate) fn new_key(place: &Place) -> Result<PathBuf> {
    place.rustbalance("key new main.key").result().map(|_| place.path("main.key"))
}

/// Starts a process, and waits until it is ready.
pub(crate) fn start(config: &Config, lab: &Lab, place: &Place) -> Result<Process> {
    let mut process = config.launch(lab, place);
    process.try_wait_until_ready().map(|()| process)
}

/// Has the first of these new processes found a cluster and admit the others, if there are others.
/// Waits until all are ready.
pub(crate) fn start_together(nodes: &mut [Process]) -> Result<()> {
    if let [founder, joiners @ ..] = &*nodes
        && !joiners.is_empty()
    {
        wait("the nodes answer", || nodes.iter().all(|node| !node.cluster().is_null()))
            .with_context(|| String::from_iter(nodes.iter().map(|node| node.log())))?;
        retry(|| founder.place.run("cluster init").result())?;
        joiners.iter().try_for_each(|joiner| founder.try_admit(joiner, ""))?;
    }
    nodes.iter_mut().try_for_each(Process::try_wait_until_ready)
}

/// Returns a process's status, by the command as an operator runs it. The bounds were measured with
/// that command's time and CPU, which [`Process::try_status`] does not take.
pub(crate) fn status(process: &Process) -> Result<Value> {
    Ok(process.place.run("status --json").result()?.parse()?)
}

/// Returns the id of an instance that the descriptors name.
pub(crate) fn named_instance(process: &Process) -> Option<u64> {
    let status = status(process).ok()?;
    let instances = status["services"][0]["instances"].as_array()?;
    instances.iter().find(|instance| instance["role"] == "named")?["id"].as_u64()
}

/// Repeats a command each second until it succeeds, or returns its last error.
pub(crate) fn retry<T>(command: impl Fn() -> Result<T>) -> Result<T> {
    for _ in 0..WAIT_SECONDS_MAX {
        if let Ok(value) = command() {
            return Ok(value);
        }
        kit::pause(Duration::from_secs(1));
    }
    command()
}
