//! The requests that the fetcher makes of directory caches, and the time at which it renews a
//! consensus. Both are those of arti's directory manager, so that a cache sees no difference.

use std::time::{Duration, SystemTime};

use rand::RngExt as _;
use tor_dirclient::request::{AuthCertRequest, ConsensusRequest, MicrodescRequest, Requestable};
use tor_dircommon::config::DirTolerance;
use tor_netdoc::doc::microdesc::MdDigest;
use tor_netdoc::doc::netstatus::{ConsensusFlavor, Lifetime};

use super::verify;
use crate::limits;

const HOUR_SECONDS: u64 = 3600;

pub(super) enum DirRequest {
    /// `base` is the consensus from which a diff is asked for.
    Consensus {
        request: ConsensusRequest,
        base: Option<String>,
    },
    Certificates(AuthCertRequest),
    Microdescs(MicrodescRequest),
}

impl DirRequest {
    /// Asks for a consensus that is later than the one of `newest`, and timely.
    pub(super) fn consensus(
        newest: Option<SystemTime>,
        base: Option<String>,
        tolerance: &DirTolerance,
        now: SystemTime,
    ) -> DirRequest {
        let mut request = ConsensusRequest::new(ConsensusFlavor::Microdesc);
        let age_max = tolerance.post_valid_tolerance().max(Duration::from_secs(3 * HOUR_SECONDS));
        let oldest = now.duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default();
        // A whole hour, so that the cache does not learn our clock.
        let hours = oldest.saturating_sub(age_max).as_secs() / HOUR_SECONDS + 1;
        let oldest = SystemTime::UNIX_EPOCH + Duration::from_secs(hours * HOUR_SECONDS);
        request.set_last_consensus_date(newest.map_or(oldest, |newest| newest.max(oldest)));
        if let Some(digest) = base.as_deref().and_then(verify::diff_digest) {
            request.push_old_consensus_digest(digest);
        }
        request.set_skew_limit(tolerance.post_valid_tolerance(), tolerance.pre_valid_tolerance());
        DirRequest::Consensus { request, base }
    }

    pub(super) fn microdescs(mut digests: Vec<MdDigest>) -> Vec<DirRequest> {
        digests.sort_unstable();
        let batches = digests.chunks(limits::MICRODESCS_PER_REQUEST_MAX);
        batches.map(|batch| DirRequest::Microdescs(batch.iter().copied().collect())).collect()
    }

    pub(super) fn as_requestable(&self) -> &dyn Requestable {
        match self {
            DirRequest::Consensus { request, .. } => request,
            DirRequest::Certificates(request) => request,
            DirRequest::Microdescs(request) => request,
        }
    }
}

/// Draws the time at which to replace a consensus: from 3/4 into the first interval after it has
/// ceased to be fresh, within 7/8 of the time that is left then (dir-spec, "Downloading
/// network-status documents").
pub(super) fn renewal_time(lifetime: &Lifetime) -> SystemTime {
    let earliest = lifetime.fresh_until() + lifetime.voting_period() * 3 / 4;
    let left = lifetime.valid_until().duration_since(earliest).unwrap_or_default();
    earliest + (left * 7 / 8).mul_f64(rand::rng().random())
}

#[cfg(test)]
mod tests {
    use super::{DirRequest, DirTolerance, Duration, Lifetime, SystemTime, renewal_time};

    fn at(seconds: u64) -> SystemTime {
        SystemTime::UNIX_EPOCH + Duration::from_secs(seconds)
    }

    #[test]
    fn an_hourly_consensus_is_renewed_between_its_105th_and_171st_minute() {
        let lifetime = Lifetime::new(at(0), at(3600), at(3 * 3600)).expect("they are in order");
        let times = Vec::from_iter((0..1000).map(|_| renewal_time(&lifetime)));
        assert!(times.iter().all(|time| (at(105 * 60)..at(171 * 60)).contains(time)));
        assert!(times.iter().any(|time| *time < at(138 * 60)));
        assert!(times.iter().any(|time| *time > at(138 * 60)));
    }

    #[test]
    fn a_request_names_our_consensus_or_a_whole_hour() {
        let date = |newest| {
            let now = at(100 * 3600 + 1234);
            match DirRequest::consensus(newest, None, &DirTolerance::default(), now) {
                DirRequest::Consensus { request, .. } => request.last_consensus_date(),
                _ => None,
            }
        };
        assert_eq!([date(None), date(Some(at(3600)))], [Some(at(29 * 3600)); 2]);
        assert_eq!(date(Some(at(99 * 3600))), Some(at(99 * 3600)));
    }
}
