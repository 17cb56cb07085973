//! Decides which documents to fetch, and makes directories of them. [`super::downloads`] sends its
//! requests and brings the answers; nothing here touches the network.
//!
//! ```text
//!   a consensus --> claimed --certificates--> next --microdescriptors--> in use, and on the disk
//! ```
//!
//! A refused answer changes nothing but the time of the next request. Only a verified consensus
//! takes the place of `next`, and the directory in use stays until `next` is usable.

use std::collections::HashSet;
use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime};

use tor_netdir::{MdReceiver, NetDir, NetDirProvider as _, PartialNetDir, Timeliness};
use tor_netdoc::doc::authcert::AuthCertKeyIds;
use tor_netdoc::doc::microdesc::{MdDigest, MicrodescAndHash};
use tor_netdoc::doc::netstatus::{Lifetime, NetParams};

use super::cache::Cache;
use super::database::ConsensusFile;
use super::requests::{DirRequest, renewal_time};
use super::retries::Retries;
use super::verify::{
    self, Authorities, ClaimedConsensus, ConsensusCheck, FalseAnswer, VerifiedConsensus,
};
use super::{Directory, FetchStep};
use crate::limits;

pub(super) struct Fetcher {
    directory: Arc<Directory>,
    cache: Cache,
    authorities: Authorities,
    /// A consensus that waits for the certificates of these keys.
    claimed: Option<(ClaimedConsensus, Vec<AuthCertKeyIds>)>,
    next: Option<NextDirectory>,
    /// The start of the newest verified consensus, and the time at which to replace it.
    newest: Option<(SystemTime, SystemTime)>,
    /// Microdescriptors of the directory in use that the disk has lost.
    lost: HashSet<MdDigest>,
    /// Whether the last diff did not apply. Our own copy of the consensus may be the cause.
    needs_whole_consensus: bool,
    /// What the current round of requests is for, until it has got that.
    round: Option<FetchStep>,
    /// For a consensus and its certificates. Missing microdescriptors must not delay these.
    consensus_retries: Retries,
    microdesc_retries: Retries,
}

/// The directory of a verified consensus that is not in use yet.
struct NextDirectory {
    netdir: GrowingNetDir,
    params: NetParams<i32>,
    file: ConsensusFile,
}

enum GrowingNetDir {
    Partial(PartialNetDir),
    /// It has enough relays, but lacks a primary guard's microdescriptor.
    Sufficient(NetDir),
}

/// Both clocks, read at one moment.
#[derive(Clone, Copy)]
pub(super) struct FetchTime {
    pub(super) wall: SystemTime,
    pub(super) instant: Instant,
}

/// What the end of a round of requests means for the directory cache that was asked.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum RoundEnd {
    Stay,
    /// A whole series has failed, so the next one should ask another cache.
    Leave,
    /// The claimed consensus is given up.
    Refuse(FalseAnswer),
}

impl Fetcher {
    pub(super) fn new(directory: Arc<Directory>) -> Fetcher {
        Fetcher {
            cache: Cache::new(directory.config.clone()),
            authorities: Authorities::new(&directory.config),
            claimed: None,
            next: None,
            newest: directory.current().map(|netdir| newest(netdir.lifetime())),
            lost: HashSet::new(),
            needs_whole_consensus: false,
            round: None,
            consensus_retries: Retries::default(),
            microdesc_retries: Retries::default(),
            directory,
        }
    }

    /// Takes what is missing from the disk, puts the next directory into use if it `has_guards`,
    /// and writes what is new if this process `owns_cache`. Blocks.
    pub(super) fn refresh(
        &mut self,
        owns_cache: bool,
        has_guards: impl Fn(&NetDir) -> bool,
        now: FetchTime,
    ) {
        if owns_cache {
            self.cache.take_over();
        }
        if !owns_cache || self.is_consensus_due(now.wall) {
            self.read_cached_consensus(now.wall);
        }
        let cached = self.cache.microdescs(&self.missing_microdescs());
        self.add_microdescs(cached);
        // A guard can publish a microdescriptor that arti cannot parse, so the wait for one ends.
        let is_overdue =
            self.has_tried_microdescs() && self.directory.netdir(Timeliness::Strict).is_err();
        let may_use = |netdir: &NetDir| is_overdue || has_guards(netdir);
        self.next = self.next.take().and_then(|next| self.try_to_use(next, may_use));
        let in_use = self.directory.current();
        let relays = in_use.as_ref().map_or(0, |netdir| netdir.all_relays().count());
        if let Some(mut absent) = self.cache.save(&self.authorities, relays, now.instant) {
            let missing = in_use.iter().flat_map(|netdir| netdir.missing_microdescs());
            missing.for_each(|digest| _ = absent.remove(digest));
            self.lost = absent;
        }
        let progress = match self.microdesc_step() {
            Some(step) => (step, self.microdesc_retries.pause_end),
            None => (self.consensus_step(), self.consensus_retries.pause_end),
        };
        self.directory.progress.send_replace(progress);
    }

    /// Returns the requests that are due, if any. [`Self::end_round`] follows their answers.
    pub(super) fn begin_round(&mut self, now: FetchTime) -> Vec<DirRequest> {
        let microdescs = self.microdesc_step();
        let microdescs = microdescs.filter(|_| !self.microdesc_retries.is_paused(now.instant));
        let is_due =
            self.is_consensus_due(now.wall) && !self.consensus_retries.is_paused(now.instant);
        self.round = microdescs.or_else(|| is_due.then(|| self.consensus_step()));
        match self.round {
            None => Vec::new(),
            Some(FetchStep::Consensus) => {
                let newest = self.newest.map(|(valid_after, _)| valid_after);
                let base = (!self.needs_whole_consensus).then(|| self.cache.diff_base()).flatten();
                let tolerance = &self.directory.config.tolerance;
                vec![DirRequest::consensus(newest, base, tolerance, now.wall)]
            }
            Some(FetchStep::Certificates) => {
                let keys = self.claimed.iter().flat_map(|(_, keys)| keys).copied();
                vec![DirRequest::Certificates(keys.collect())]
            }
            Some(FetchStep::Microdescs { .. }) => {
                let mut wanted = self.missing_microdescs();
                wanted.extend(&self.lost);
                DirRequest::microdescs(wanted)
            }
        }
    }

    /// Takes what is authentic in the `answer` to `request`.
    pub(super) fn apply(
        &mut self,
        request: &DirRequest,
        answer: &[u8],
        now: SystemTime,
    ) -> Result<(), FalseAnswer> {
        // A document with such a byte fails its check.
        let text = answer.utf8_chunks().next().map_or("", |chunk| chunk.valid());
        match request {
            DirRequest::Consensus { base, .. } if tor_consdiff::looks_like_diff(text) => {
                let base = base.as_deref().ok_or(FalseAnswer::Diff);
                let whole = base.and_then(|base| verify::apply_diff(base, text));
                self.needs_whole_consensus |= whole.is_err();
                self.check(self.authorities.claim(&whole?)?, now)
            }
            DirRequest::Consensus { .. } => self.check(self.authorities.claim(text)?, now),
            DirRequest::Certificates(request) => {
                let is_wanted = |keys: &AuthCertKeyIds| request.keys().any(|asked| asked == keys);
                let added = self.authorities.add_certificates(text, is_wanted, now);
                let checked = self.claimed.take().map(|(claim, _)| self.check(claim, now));
                added.and(checked.unwrap_or(Ok(())))
            }
            DirRequest::Microdescs(request) => {
                let (found, checked) = verify::microdescs(text, request.digests().collect());
                for (digest, text) in &found {
                    self.lost.remove(digest);
                    self.cache.unsaved.microdescs.insert(*digest, (*text).to_owned());
                }
                // One that cannot be parsed is its relay's fault, and stays missing.
                let parsed =
                    found.iter().filter_map(|(_, text)| MicrodescAndHash::parse(text).ok());
                self.add_microdescs(parsed.collect());
                checked
            }
        }
    }

    /// Ends a round, and begins a pause if it has not got what it asked for.
    pub(super) fn end_round(&mut self, now: FetchTime) -> RoundEnd {
        let Some(round) = self.round.take() else { return RoundEnd::Stay };
        let schedules = &self.directory.config.schedule;
        let (retries, within) = match round {
            FetchStep::Consensus if self.claimed.is_some() => {
                self.consensus_retries.begin_series();
                return RoundEnd::Stay;
            }
            FetchStep::Microdescs { .. } if self.wanted_count() == 0 => return RoundEnd::Stay,
            FetchStep::Consensus => (&mut self.consensus_retries, schedules.retry_consensus()),
            FetchStep::Certificates => (&mut self.consensus_retries, schedules.retry_certs()),
            FetchStep::Microdescs { .. } => {
                (&mut self.microdesc_retries, schedules.retry_microdescs())
            }
        };
        let pause_max = Duration::from_secs(match self.directory.netdir(Timeliness::Timely) {
            Ok(_) => limits::DIRECTORY_RENEW_SECONDS,
            Err(_) => limits::NETWORK_RETRY_SECONDS,
        });
        if !retries.note_failure(within, schedules.retry_bootstrap(), pause_max, now.instant) {
            return RoundEnd::Stay;
        }
        // A slow line may carry a diff, and no whole consensus.
        self.needs_whole_consensus &= round != FetchStep::Consensus;
        match self.claimed.take_if(|_| round == FetchStep::Certificates) {
            Some(_) => RoundEnd::Refuse(FalseAnswer::UnknownKeys),
            None => RoundEnd::Leave,
        }
    }

    /// Returns the time until a request may become due, if that lies ahead.
    pub(super) fn time_to_wait(&self, now: FetchTime) -> Option<Duration> {
        let ends = [self.consensus_retries.pause_end, self.microdesc_retries.pause_end];
        let pauses = ends.into_iter().filter_map(|end| end?.checked_duration_since(now.instant));
        let renewal = self.newest.and_then(|(_, at)| at.duration_since(now.wall).ok());
        pauses.chain(renewal).filter(|wait| !wait.is_zero()).min()
    }

    /// Ends the pauses, and reads the disk again. Call after a step of the clock.
    pub(super) fn try_again(&mut self) {
        (self.consensus_retries, self.microdesc_retries) = Default::default();
        self.cache.forget_reading();
    }

    fn consensus_step(&self) -> FetchStep {
        if self.claimed.is_some() { FetchStep::Certificates } else { FetchStep::Consensus }
    }

    /// Returns `None` if no microdescriptor is missing, or only a few that no cache seems to have.
    fn microdesc_step(&self) -> Option<FetchStep> {
        let missing = self.wanted_count();
        let listed = self.next.as_ref().map_or(missing, |next| next.file.listed.len());
        let has_given_up =
            self.has_tried_microdescs() && self.next.is_none() && self.directory.is_complete();
        (missing > 0 && !has_given_up).then_some(FetchStep::Microdescs { missing, listed })
    }

    fn has_tried_microdescs(&self) -> bool {
        self.microdesc_retries.failed_series >= limits::MICRODESC_SERIES_MAX
    }

    fn is_consensus_due(&self, now: SystemTime) -> bool {
        self.newest.is_none_or(|(_, renew_at)| now >= renew_at)
    }

    /// Verifies a consensus from a directory cache, or keeps it until its certificates have come.
    fn check(&mut self, claim: ClaimedConsensus, now: SystemTime) -> Result<(), FalseAnswer> {
        match self.authorities.check(&claim, now)? {
            ConsensusCheck::Needs(keys) => self.claimed = Some((claim, keys)),
            ConsensusCheck::Verified(consensus) => self.accept(*consensus, None)?,
        }
        Ok(())
    }

    fn read_cached_consensus(&mut self, now: SystemTime) {
        let Some(cached) = self.cache.unread_consensus() else { return };
        // What fails here has expired, or belongs to another network. It is fetched again.
        for text in &cached.certificates {
            let _ = self.authorities.add_certificates(text, |_| true, now);
        }
        let claim = self.authorities.claim(&cached.text);
        if let Ok(ConsensusCheck::Verified(consensus)) =
            claim.and_then(|claim| self.authorities.check(&claim, now))
        {
            let _ = self.accept(*consensus, Some(cached.name));
        }
    }

    /// Makes `consensus` the next one, if it is the newest. `cached_as` is its file on the disk.
    fn accept(
        &mut self,
        consensus: VerifiedConsensus,
        cached_as: Option<String>,
    ) -> Result<(), FalseAnswer> {
        let VerifiedConsensus { content, text } = consensus;
        let lifetime = content.lifetime().clone();
        match self.newest {
            Some((newest, _)) if lifetime.valid_after() < newest => {
                return Err(FalseAnswer::Untimely);
            }
            // As if the cache had answered that it has no later one.
            Some((newest, _)) if lifetime.valid_after() == newest => return Ok(()),
            _ => self.newest = Some(newest(&lifetime)),
        }
        let protocols = (lifetime.valid_after(), Arc::clone(content.protocol_statuses()));
        self.cache.unsaved.protocols = Some(protocols.clone());
        self.directory.set_protocols(protocols);
        let listed = content.relays().iter().map(|relay| *relay.md_digest()).collect();
        let params = content.params().clone();
        let overrides = &self.directory.config.override_net_params;
        let mut partial = PartialNetDir::new(content, Some(overrides));
        if let Some(in_use) = self.directory.current() {
            partial.fill_from_previous_netdir(in_use);
        }
        let file = ConsensusFile { text, lifetime, listed, cached_as };
        self.next = Some(NextDirectory { netdir: GrowingNetDir::Partial(partial), params, file });
        self.claimed = None;
        self.lost.clear();
        self.needs_whole_consensus = false;
        self.round = None;
        (self.consensus_retries, self.microdesc_retries) = Default::default();
        Ok(())
    }

    /// Puts `next` into use, or returns it.
    fn try_to_use(
        &mut self,
        next: NextDirectory,
        may_use: impl Fn(&NetDir) -> bool,
    ) -> Option<NextDirectory> {
        let sufficient = match next.netdir {
            GrowingNetDir::Partial(partial) => partial.unwrap_if_sufficient(),
            GrowingNetDir::Sufficient(netdir) => Ok(netdir),
        };
        let netdir = match sufficient {
            Ok(netdir) if may_use(&netdir) => {
                let source = if next.file.cached_as.is_some() { "disk" } else { "network" };
                tracing::debug!("a consensus from the {source} is in use");
                self.directory.replace(netdir, &next.params);
                self.cache.unsaved.microdescs.retain(|digest, _| next.file.listed.contains(digest));
                self.cache.unsaved.consensus = Some(next.file);
                return None;
            }
            Ok(netdir) => GrowingNetDir::Sufficient(netdir),
            Err(partial) => GrowingNetDir::Partial(partial),
        };
        Some(NextDirectory { netdir, ..next })
    }

    /// Calls `read` with the directory that takes microdescriptors: the next, or the one in use.
    fn with_newest<T: Default>(&self, read: impl FnOnce(&dyn MdReceiver) -> T) -> T {
        match self.next.as_ref().map(|next| &next.netdir) {
            Some(GrowingNetDir::Partial(partial)) => read(partial),
            Some(GrowingNetDir::Sufficient(netdir)) => read(netdir),
            None => self.directory.current().map(|netdir| read(&*netdir)).unwrap_or_default(),
        }
    }

    fn missing_microdescs(&self) -> Vec<MdDigest> {
        self.with_newest(|netdir| netdir.missing_microdescs().copied().collect())
    }

    fn wanted_count(&self) -> usize {
        self.with_newest(|netdir| netdir.n_missing()) + self.lost.len()
    }

    /// A directory takes only those `microdescs` whose digests it misses.
    fn add_microdescs(&mut self, microdescs: Vec<MicrodescAndHash>) {
        if microdescs.is_empty() {
            return;
        }
        let add_to = |netdir: &mut dyn MdReceiver| {
            microdescs.into_iter().fold(false, |added, one| netdir.add_microdesc(one) | added)
        };
        match self.next.as_mut().map(|next| &mut next.netdir) {
            Some(GrowingNetDir::Partial(partial)) => _ = add_to(partial),
            Some(GrowingNetDir::Sufficient(netdir)) => _ = add_to(netdir),
            None => {
                if let Some(mut netdir) = self.directory.current()
                    && add_to(Arc::<NetDir>::make_mut(&mut netdir))
                {
                    self.directory.netdir.send_replace(Some(netdir));
                }
            }
        }
    }
}

fn newest(lifetime: &Lifetime) -> (SystemTime, SystemTime) {
    (lifetime.valid_after(), renewal_time(lifetime))
}

#[cfg(test)]
mod tests;
