//! The C tor clients of `steady`, which have the public network's patience.

use std::os::unix::fs::DirBuilderExt as _;
use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result};
use kit::{Client, Lab, fetch_page, pause, wait_until};
use rustbalance_lab::client::IMPATIENT;

use super::figures::{NEXT_PAGE, REFETCHED};
use super::tally::PATIENCE;
use crate::processes::WAIT_SECONDS_MAX;
use crate::sample::Values;

/// A client that is not served so long after a crash gives up, and that time is its result.
const NEXT_PAGE_SECONDS_MAX: u64 = 120;
/// From a crash to the next request: relays have heard of the closed links by then.
const NEXT_REQUEST_AFTER: Duration = Duration::from_secs(1);

/// Starts a client with `extra` lines in its torrc. Its log goes to `logs`.
pub(crate) fn start(lab: &Lab, name: &str, logs: Option<&Path>, extra: &str) -> Result<Client> {
    // With the default of 32, the users of one process would wait for each other.
    let mut torrc = format!("{IMPATIENT}MaxClientCircuitsPending 1024\n{extra}\n");
    if let Some(logs) = logs {
        torrc += &format!("Log [rend]info notice file {}/client-{name}.log\n", logs.display());
    }
    Ok(lab.client_with(name, &torrc)?.with_timeout(PATIENCE))
}

/// Returns the line of a torrc that gives a client the private line `key`.
pub(crate) fn with_key(lab: &Lab, name: &str, key: &str) -> Result<String> {
    let dir = lab.dir().join(format!("keys-{name}"));
    std::fs::DirBuilder::new().mode(0o700).create(&dir)?;
    std::fs::write(dir.join("service.auth_private"), key)?;
    Ok(format!("ClientOnionAuthDir {}", dir.display()))
}

/// Waits until a client is served with a descriptor that it has just fetched.
pub(crate) fn refresh(client: &Client, onion: &str) -> Result<()> {
    let begun = Instant::now();
    loop {
        client.control()?.new_identity()?;
        let result = fetch_page(client, onion);
        if result.is_ok() || begun.elapsed().as_secs() > WAIT_SECONDS_MAX {
            return result.context("the service cannot be reached");
        }
        // C tor would put off an earlier NEWNYM, into the measurement.
        pause(Duration::from_secs(11));
    }
}

/// Measures the time from a crash, which begins now, to this client's next page.
pub(crate) fn next_page(client: &Client, onion: &str) -> Result<Values> {
    let crashed = Instant::now();
    let query = format!("GETINFO hs/client/desc/id/{}", onion.trim_end_matches(".onion"));
    let held = client.control()?.command(&query).context("the client holds no descriptor")?;
    pause(NEXT_REQUEST_AFTER);
    let page = wait_until("a page", NEXT_PAGE_SECONDS_MAX, || fetch_page(client, onion).ok());
    let seconds = crashed.elapsed().as_secs_f64();
    let has_served = page.is_ok() && client.control()?.command(&query).ok() == Some(held);
    Ok(Values::from([(NEXT_PAGE, seconds), (REFETCHED, f64::from(!has_served))]))
}
