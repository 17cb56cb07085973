//! The first steps of a probe: requests the descriptor from every HSDir that a client might use,
//! all at the same time.

use std::time::Duration;

use futures::FutureExt as _;
use rustbalance_runtime as runtime;
use rustbalance_tor::stack::CircuitPool;
use rustbalance_tor::turns::Purpose;
use rustbalance_types::probe_report::ProbeStepKind;
use rustbalance_types::secret::SecretBytes;
use rustbalance_vault::OnionAddress;
use tokio::sync::watch;
use tor_linkspec::OwnedCircTarget;
use tor_netdoc::doc::hsdesc::HsDesc;

use crate::client::hsdirs::{ask, locate};
use crate::client::steps::{StepError, StepFailure, StepLog, StepResult};
use crate::descriptor::period::ReadKeys;
use crate::limits;

/// Returns the newest descriptor that an HSDir has, with the keys of its time period. The
/// descriptor has at least one introduction point.
pub(super) async fn fetch(
    pool: &CircuitPool,
    log: &StepLog,
    onion: OnionAddress,
    client_key: Option<SecretBytes<32>>,
) -> Result<(HsDesc, ReadKeys), StepFailure> {
    let located = locate(pool, onion, client_key);
    let (keys, hsdirs) = log.note(ProbeStepKind::Directory, None, log.began, located)?;
    let is_found = watch::Sender::new(false);
    let mut requests = Vec::new();
    for (index, hsdir) in hsdirs.into_iter().enumerate() {
        let request = ask_unless_late(pool, hsdir, &keys, &is_found).boxed_local();
        requests.push(log.run(ProbeStepKind::Hsdir, Some(index + 1), request));
    }
    let answers = futures::future::join_all(requests).await;
    let best = answers.into_iter().max_by_key(rank).expect("`locate` returns an HSDir");
    Ok((best?, keys))
}

/// Asks one HSDir. Gives up soon after another request has set `is_found`, so that a silent HSDir
/// does not use up the probe's time.
async fn ask_unless_late(
    pool: &CircuitPool,
    hsdir: OwnedCircTarget,
    keys: &ReadKeys,
    is_found: &watch::Sender<bool>,
) -> StepResult<HsDesc> {
    let mut found = is_found.subscribe();
    let late = async move {
        // Cannot fail: the caller holds the sender.
        let _ = found.wait_for(|is_found| *is_found).await;
        runtime::sleep(Duration::from_secs(limits::CLIENT_PROBE_LATE_HSDIR_SECONDS_MAX)).await;
    };
    let result = tokio::select! {
        result = ask(pool, Purpose::Poll, hsdir, keys).boxed_local() => result,
        () = late => Err(StepError::LateHsdir),
    };
    if result.is_ok() {
        is_found.send_replace(true);
    }
    result
}

/// Ranks the answers of the HSDirs: the newest descriptor is highest. Without a descriptor, the
/// highest is the error that says most about the service.
fn rank(answer: &Result<HsDesc, StepFailure>) -> (u8, u64) {
    use StepError::{NeedsKey, NoDescriptor, Unusable, WrongKey};
    match answer {
        Ok(descriptor) => (4, descriptor.revision().into()),
        Err(StepFailure { error: NeedsKey | WrongKey, .. }) => (3, 0),
        Err(StepFailure { error: Unusable(_), .. }) => (2, 0),
        Err(StepFailure { error: NoDescriptor, .. }) => (1, 0),
        Err(_) => (0, 0),
    }
}
