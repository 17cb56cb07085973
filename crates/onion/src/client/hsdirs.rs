//! The first steps of a visit: finds the service's HSDirs, asks one, and decrypts its answer.

use std::sync::Arc;
use std::time::{Duration, SystemTime};

use rustbalance_runtime as runtime;
use rustbalance_tor::stack::CircuitPool;
use rustbalance_tor::turns::Purpose;
use rustbalance_types::clock;
use rustbalance_types::secret::SecretBytes;
use rustbalance_vault::OnionAddress;
use tor_checkable::TimeBound as _;
use tor_linkspec::OwnedCircTarget;
use tor_netdir::Timeliness;
use tor_netdoc::doc::hsdesc::{HsDesc, HsDescError};

use super::steps::{StepError, StepResult, failed};
use crate::descriptor::download::download;
use crate::descriptor::hash_ring::asked_hsdirs;
use crate::descriptor::period::ReadKeys;
use crate::external::foreign::ForeignKeys;
use crate::limits;

/// Returns the service's keys for the current time period, and its HSDirs.
pub(crate) fn locate(
    pool: &CircuitPool,
    onion: OnionAddress,
    client_key: Option<SecretBytes<32>>,
) -> StepResult<(ReadKeys, Vec<OwnedCircTarget>)> {
    let netdir = pool.directory().netdir(Timeliness::Timely).map_err(failed)?;
    let period = netdir.hs_time_period();
    let ForeignKeys { blinded, subcredential, .. } =
        ForeignKeys::derive(onion, period).map_err(failed)?;
    let hsdirs = asked_hsdirs(&netdir, blinded).filter(|hsdirs| !hsdirs.is_empty());
    let hsdirs = hsdirs.ok_or(StepError::NoHsdir)?;
    let keys = ReadKeys { blinded, subcredential, reader: client_key.map(Arc::new) };
    Ok(((keys, hsdirs), format!("time period {}", period.interval_num())))
}

/// Asks one HSDir, once the rate limit allows a circuit for this `purpose`.
pub(crate) async fn ask(
    pool: &CircuitPool,
    purpose: Purpose,
    hsdir: OwnedCircTarget,
    keys: &ReadKeys,
) -> StepResult<HsDesc> {
    let text = loop {
        match download(pool, purpose, hsdir.clone(), keys.blinded, None).await {
            // arti chooses vanguards in a task of its own, and has no call that waits for them.
            // The step's time limit ends this loop.
            Err(error) if error.lacks_vanguards() => {}
            answer => break answer.map_err(failed)?,
        }
        runtime::sleep(Duration::from_millis(limits::CLIENT_PROBE_DIRECTORY_POLL_MS)).await;
    };
    read(&text.ok_or(StepError::NoDescriptor)?, keys, clock::wall())
}

/// Verifies and decrypts a descriptor.
fn read(text: &str, keys: &ReadKeys, now: SystemTime) -> StepResult<HsDesc> {
    let decrypted = keys.decrypt(text).map_err(|error| match error {
        HsDescError::MissingDecryptionKey => StepError::NeedsKey,
        HsDescError::WrongDecryptionKey => StepError::WrongKey,
        other => StepError::Unusable(rustbalance_tor::config::report(&other)),
    })?;
    let untimely = |_| StepError::Unusable("it has expired, or a clock is wrong".to_owned());
    let descriptor = decrypted.if_valid_at(&now).map_err(untimely)?;
    let points = descriptor.intro_points().len();
    if points == 0 {
        return Err(StepError::Unusable("it has no introduction point".to_owned()));
    }
    let revision: u64 = descriptor.revision().into();
    Ok((descriptor, format!("revision {revision}, {points} introduction points")))
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::time::{Duration, SystemTime};

    use rustbalance_types::clock;
    use rustbalance_types::secret::SecretBytes;
    use rustbalance_vault::client_keys::ClientKey;
    use tor_netdir::params::NetParameters;

    use super::{StepError, read};
    use crate::descriptor::period::{ReadKeys, client_keypair};
    use crate::descriptor::tests::{keys, point};
    use crate::descriptor::{DescriptorTerms, Offer, build};

    #[test]
    fn a_missing_key_a_wrong_key_and_an_old_descriptor_have_their_own_causes() {
        let keys = keys();
        let now = clock::wall();
        let clients = [ClientKey(*client_keypair([1; 32]).public().as_bytes())];
        let offer = Offer { congestion_control: None };
        let terms = DescriptorTerms { clients: Some(&clients[..]), ..(&offer).into() };
        let params = NetParameters::default();
        let built = build(&keys, &[(0, point(1))], 7, terms, &params, now, &mut rand::rng());
        let built = built.expect("it can be built");
        let read_with = |secret: Option<[u8; 32]>, at: SystemTime| {
            let reader = secret.map(|secret| Arc::new(SecretBytes::copied_from(&secret)));
            let read_keys = ReadKeys { reader, ..keys.read_keys() };
            read(built.text(), &read_keys, at).map(|(_, detail)| detail)
        };
        let detail = read_with(Some([1; 32]), now).expect("the client is authorized");
        assert_eq!(detail, "revision 7, 1 introduction points");
        assert!(matches!(read_with(None, now), Err(StepError::NeedsKey)));
        assert!(matches!(read_with(Some([2; 32]), now), Err(StepError::WrongKey)));
        let later = now + Duration::from_secs(60 * 3600);
        assert!(matches!(read_with(Some([1; 32]), later), Err(StepError::Unusable(_))));
    }
}
