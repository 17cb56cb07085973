//! The only code that reads what a directory cache has sent. The fetcher calls it, also for the
//! documents on the disk. It does no I/O.
//!
//! A document is authenticated *before* arti's parser sees it, because the cost of parsing is the
//! sender's choice: tor-netdoc 0.47 takes quadratic time for a list of bad microdescriptors, and
//! keeps a record of each line of a consensus.
//!
//! | document | is authenticated by | until then |
//! |---|---|---|
//! | consensus | the signatures of most authorities | one signature of each authority is read |
//! | diff | the consensus that it yields | tor-consdiff bounds it by the old consensus |
//! | microdescriptor | its digest in a verified consensus | it is only hashed |
//! | certificate | the authority's identity key | it is parsed, up to its first error |

use std::collections::HashSet;
use std::fmt::Write as _;
use std::time::SystemTime;

use data_encoding::BASE64;
use digest::Digest as _;
use tor_checkable::{ExternallySigned as _, SelfSigned as _, TimeBound as _};
use tor_consdiff::DiffSizeStrictness;
use tor_dircommon::config::DirTolerance;
use tor_dirmgr::DirMgrConfig;
use tor_llcrypto::d::{Sha3_256, Sha256};
use tor_llcrypto::pk::rsa::RsaIdentity;
use tor_netdoc::doc::authcert::{AuthCert, AuthCertKeyIds};
use tor_netdoc::doc::microdesc::MdDigest;
use tor_netdoc::doc::netstatus::MdConsensus;

use crate::limits;

/// The signed part of a consensus ends with the first of these, and each further signature begins
/// with one (dir-spec, "Vote and consensus status document formats").
const SIGNATURE_KEYWORD: &str = "\ndirectory-signature ";

/// What a directory cache has sent in place of an honest answer.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, thiserror::Error)]
pub enum FalseAnswer {
    /// Too few of its signatures are valid.
    #[error("a consensus that the authorities have not signed")]
    Unsigned,
    /// The certificates for its signatures cannot be had.
    #[error("a consensus that is signed with unknown keys")]
    UnknownKeys,
    /// It is no consensus, or one of a later format.
    #[error("a consensus that cannot be read")]
    Malformed,
    /// It is older than the one that was asked for, or not timely by our clock.
    #[error("a consensus that is out of date, or from the future")]
    Untimely,
    /// It is malformed, or does not fit our consensus.
    #[error("a consensus diff that does not apply")]
    Diff,
    /// It is malformed, forged, expired, or that of another key.
    #[error("an authority's certificate that is not valid")]
    Certificate,
    /// Their digests are not those of the request.
    #[error("microdescriptors that were not asked for")]
    Microdescs,
}

/// The authorities, and the certificates of their signing keys.
pub(super) struct Authorities {
    identities: Vec<RsaIdentity>,
    tolerance: DirTolerance,
    /// Each is signed by one of `identities`, and has its text beside it.
    certificates: Vec<(AuthCert, String)>,
}

/// A text that claims to be a consensus.
pub(super) struct ClaimedConsensus {
    /// The part that the signatures cover. Nothing in it has been read.
    signed: String,
    /// At most one for each authority.
    signatures: Vec<(AuthCertKeyIds, Vec<u8>)>,
}

/// A timely consensus that most authorities have signed.
pub(super) struct VerifiedConsensus {
    pub(super) content: MdConsensus,
    /// The signed part, and only those signatures that were verified.
    pub(super) text: String,
}

/// The result of [`Authorities::check`].
pub(super) enum ConsensusCheck {
    Verified(Box<VerifiedConsensus>),
    /// The certificates of these keys decide.
    Needs(Vec<AuthCertKeyIds>),
}

impl Authorities {
    pub(super) fn new(config: &DirMgrConfig) -> Authorities {
        let identities = config.authorities().v3idents().clone();
        Authorities { identities, tolerance: config.tolerance.clone(), certificates: Vec::new() }
    }

    /// Splits `text` into its signed part and the authorities' signatures.
    pub(super) fn claim(&self, text: &str) -> Result<ClaimedConsensus, FalseAnswer> {
        let signed = signed_part(text).ok_or(FalseAnswer::Malformed)?;
        let mut signatures: Vec<(AuthCertKeyIds, Vec<u8>)> = Vec::new();
        for (keys, bytes) in text[signed.len()..].split(SIGNATURE_KEYWORD).filter_map(signature) {
            let is_first =
                signatures.iter().all(|(it, _)| it.id_fingerprint != keys.id_fingerprint);
            if is_first && self.identities.contains(&keys.id_fingerprint) {
                signatures.push((keys, bytes));
            }
        }
        Ok(ClaimedConsensus { signed: signed.to_owned(), signatures })
    }

    /// Verifies the signatures of `claim`, and parses it only if enough of them are valid.
    pub(super) fn check(
        &self,
        claim: &ClaimedConsensus,
        now: SystemTime,
    ) -> Result<ConsensusCheck, FalseAnswer> {
        let digest = Sha256::digest(&claim.signed);
        let mut blocks = Vec::new();
        let mut signers = Vec::new();
        let mut unknown = Vec::new();
        for (keys, bytes) in &claim.signatures {
            let mut known = self.certificates.iter().map(|(certificate, _)| certificate);
            match known.find(|it| it.key_ids() == *keys && self.is_timely(it, now)) {
                Some(signer) if signer.signing_key().verify(&digest, bytes).is_ok() => {
                    blocks.push(signature_block(keys, bytes));
                    signers.push(signer.clone());
                }
                Some(_) => {}
                None => unknown.push(*keys),
            }
        }
        let is_majority = |count: usize| count > self.identities.len() / 2;
        if !is_majority(signers.len()) {
            let is_possible = is_majority(signers.len() + unknown.len());
            return is_possible
                .then_some(ConsensusCheck::Needs(unknown))
                .ok_or(FalseAnswer::Unsigned);
        }
        let text = format!("{}{}\n", claim.signed, blocks.join(SIGNATURE_KEYWORD));
        let (_, _, parsed) = MdConsensus::parse(&text).map_err(|_| FalseAnswer::Malformed)?;
        let timely = self.tolerance.extend_tolerance(parsed).if_valid_at(&now);
        let timely = timely.map_err(|_| FalseAnswer::Untimely)?;
        // arti checks the signatures again, so that a mistake above cannot admit a consensus.
        let content = timely.set_n_authorities(self.identities.len()).check_signature(&signers);
        let content = content.map_err(|_| FalseAnswer::Unsigned)?;
        Ok(ConsensusCheck::Verified(Box::new(VerifiedConsensus { content, text })))
    }

    /// Adds the certificates in `text`, up to the first that is invalid or not `is_wanted`.
    pub(super) fn add_certificates(
        &mut self,
        text: &str,
        is_wanted: impl Fn(&AuthCertKeyIds) -> bool,
        now: SystemTime,
    ) -> Result<(), FalseAnswer> {
        for text in documents(text, "dir-key-certificate-version") {
            let signed = AuthCert::parse(text).ok().and_then(|it| it.check_signature().ok());
            let certificate = signed.ok_or(FalseAnswer::Certificate)?.dangerously_assume_timely();
            let keys = certificate.key_ids();
            let is_trusted = self.identities.contains(&keys.id_fingerprint);
            if !is_trusted || !is_wanted(&keys) || !self.is_timely(&certificate, now) {
                return Err(FalseAnswer::Certificate);
            }
            let mut kept = std::mem::take(&mut self.certificates);
            kept.retain(|(it, _)| it.key_ids() != keys && self.is_timely(it, now));
            kept.push((certificate, text.to_owned()));
            self.certificates = kept;
        }
        Ok(())
    }

    /// Returns each certificate, with its text.
    pub(super) fn certificates(&self) -> &[(AuthCert, String)] {
        &self.certificates
    }

    fn is_timely(&self, certificate: &AuthCert, now: SystemTime) -> bool {
        let validity = certificate.published()..=certificate.expires();
        let validity = tor_checkable::timed::TimeRangeBound::new((), validity);
        self.tolerance.extend_tolerance(validity).check_valid_at(&now).is_ok()
    }
}

/// Returns the digest by which a diff names the consensus `text`.
pub(super) fn diff_digest(text: &str) -> Option<[u8; 32]> {
    Some(Sha3_256::digest(signed_part(text)?).into())
}

/// Returns the text that `diff` makes of the consensus `base`.
pub(super) fn apply_diff(base: &str, diff: &str) -> Result<String, FalseAnswer> {
    let result = tor_consdiff::apply_diff(base, diff, diff_digest(base), DiffSizeStrictness::Apply);
    let result = result.ok().filter(|result| result.check_digest().is_ok());
    result.map(|result| result.to_string()).ok_or(FalseAnswer::Diff)
}

/// Returns the microdescriptors in `text`, up to the first whose digest is not among `asked`. That
/// one is an error.
pub(super) fn microdescs<'a>(
    text: &'a str,
    mut asked: HashSet<&MdDigest>,
) -> (Vec<(MdDigest, &'a str)>, Result<(), FalseAnswer>) {
    let mut found = Vec::new();
    for text in documents(text, "onion-key") {
        let digest: MdDigest = Sha256::digest(text).into();
        if !asked.remove(&digest) {
            return (found, Err(FalseAnswer::Microdescs));
        }
        found.push((digest, text));
    }
    (found, Ok(()))
}

fn signed_part(consensus: &str) -> Option<&str> {
    Some(&consensus[..consensus.find(SIGNATURE_KEYWORD)? + SIGNATURE_KEYWORD.len()])
}

/// Reads what follows a [`SIGNATURE_KEYWORD`].
fn signature(block: &str) -> Option<(AuthCertKeyIds, Vec<u8>)> {
    if block.len() > limits::CONSENSUS_SIGNATURE_BYTES_MAX {
        return None;
    }
    let (arguments, object) = block.split_once("\n-----BEGIN SIGNATURE-----\n")?;
    let mut keys = arguments.strip_prefix("sha256 ")?.split(' ').map(RsaIdentity::from_hex);
    let keys = AuthCertKeyIds { id_fingerprint: keys.next()??, sk_fingerprint: keys.next()?? };
    let (base64, _) = object.split_once("-----END SIGNATURE-----")?;
    Some((keys, BASE64.decode(base64.replace('\n', "").as_bytes()).ok()?))
}

/// The inverse of [`signature`].
fn signature_block(keys: &AuthCertKeyIds, bytes: &[u8]) -> String {
    let [identity, signing] =
        [keys.id_fingerprint, keys.sk_fingerprint].map(|it| it.as_hex_upper());
    let mut block = format!("sha256 {identity} {signing}\n-----BEGIN SIGNATURE-----\n");
    for line in bytes.chunks(48) {
        let _ = writeln!(block, "{}", BASE64.encode(line));
    }
    block + "-----END SIGNATURE-----"
}

/// Splits `text` before each line that has this `keyword`.
fn documents<'a>(mut text: &'a str, keyword: &'a str) -> impl Iterator<Item = &'a str> {
    std::iter::from_fn(move || {
        let mut lines = text.split_inclusive('\n');
        let first = lines.next()?;
        let rest = lines.take_while(|line| line.split([' ', '\n']).next() != Some(keyword));
        let document;
        (document, text) = text.split_at(first.len() + rest.map(str::len).sum::<usize>());
        Some(document)
    })
}
