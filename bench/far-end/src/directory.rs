//! The generated directory (dir-spec) and the services' descriptors. Every relay serves all of it.

use std::collections::HashMap;
use std::fmt::Write as _;
use std::net::SocketAddrV4;
use std::time::{Duration, SystemTime};

use anyhow::{Context as _, Result};
use base64::Engine as _;
use base64::engine::general_purpose::{STANDARD, STANDARD_NO_PAD};
use digest::Digest as _;
use tor_checkable::Timebound as _;
use tor_hscrypto::pk::{HsId, HsIdKey};
use tor_hscrypto::pow::v1::Instance;
use tor_hscrypto::time::TimePeriod;
use tor_llcrypto::d::{Sha1, Sha256};
use tor_llcrypto::pk::rsa::{KeyPair, RsaIdentity};
use tor_netdoc::doc::hsdesc::HsDesc;
use tor_netdoc::doc::hsdesc::pow::PowParams;
use tor_proto::client::circuit::handshake::hs_ntor::HsNtorServiceInfo;

use crate::certificates::Identity;
use crate::flood::Puzzle;
use crate::onion_keys::OnionKeys;

const HOUR: Duration = Duration::from_secs(3600);
/// The voting interval. Time periods begin twelve of them after the epoch (rend-spec, "Time
/// periods").
const FRESH_HOURS: u32 = 3;
/// Where the blinded key is in the certificate of a descriptor's signing key.
const BLINDED_KEY_AT: usize = 44;

/// A relay of the consensus.
pub(crate) struct Relay {
    pub identity: Identity,
    pub address: SocketAddrV4,
    pub onion_key: [u8; 32],
    /// Its `Bandwidth=`, in kB/s.
    pub weight: u32,
}

/// An introduction point of a descriptor.
pub(crate) struct Point {
    pub auth_key: [u8; 32],
    pub ntor_key: [u8; 32],
    pub subcredential: [u8; 32],
    pub service: HsNtorServiceInfo,
}

/// A directory cache's false answer.
#[derive(serde::Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Lie {
    /// The consensus with another day in `valid-until`, and so without a valid signature.
    ValidUntil(String),
    /// So many empty lines in place of microdescriptors.
    EmptyLines(usize),
}

/// All documents.
pub(crate) struct Directory {
    pub relays: Vec<Relay>,
    pub onion_keys: OnionKeys,
    valid_after: SystemTime,
    authority: String,
    certificate: String,
    consensus: String,
    signing: KeyPair,
    /// Is sent in place of the next answer of its kind.
    pub lie: Option<Lie>,
    /// By their digests, in base64.
    microdescriptors: HashMap<String, String>,
    /// The last that was uploaded for each blinded key, in base64.
    descriptors: HashMap<String, String>,
    pub uploads: u64,
}

impl Directory {
    /// A consensus that is fresh for two hours at least. Either all relays offer CGO, or none.
    pub(crate) fn new(
        relays: Vec<(Identity, SocketAddrV4)>,
        has_cgo: bool,
        parameters: &str,
    ) -> Result<Directory> {
        let mut onion_keys = OnionKeys::default();
        let relays =
            Vec::from_iter(relays.into_iter().enumerate().map(|(index, (identity, address))| {
                Relay { identity, address, onion_key: onion_keys.generate(), weight: weight(index) }
            }));
        let mut rng = rand::rng();
        let (identity, signing) = (KeyPair::generate(&mut rng)?, KeyPair::generate(&mut rng)?);
        let authority = fingerprint(&identity);
        let hours = SystemTime::UNIX_EPOCH.elapsed()?.as_secs() / HOUR.as_secs();
        let valid_after = SystemTime::UNIX_EPOCH + HOUR * u32::try_from(hours)?;
        let lifetime = lifetime(valid_after);
        let [previous, current] = [1, 2].map(|byte| STANDARD.encode([byte; 32]));
        let mut consensus = format!(
            "network-status-version 3 microdesc\nvote-status consensus\nconsensus-method 35\n\
             {lifetime}voting-delay 300 300\n\
             known-flags Exit Fast Guard HSDir Running Stable V2Dir Valid\nparams {parameters}\n\
             shared-rand-previous-value 1 {previous}\nshared-rand-current-value 1 {current}\n\
             dir-source far {authority} 127.0.0.1 127.0.0.1 1 1\ncontact none\n\
             vote-digest {authority}\n"
        );
        let add = |relay| add_relay(relay, has_cgo, &mut consensus);
        let microdescriptors = relays.iter().map(add).collect();
        // Every relay is a guard, an exit and a cache. Without these, arti weighs each with zero.
        consensus.push_str(
            "directory-footer\nbandwidth-weights Wbd=10000 Wdb=10000 Wed=10000 Wgd=10000 \
             Wmd=10000\ndirectory-signature ",
        );
        sign(&mut consensus, &authority, &signing)?;
        Ok(Directory {
            relays,
            onion_keys,
            valid_after,
            authority,
            certificate: certificate(&identity, &signing, valid_after)?,
            consensus,
            signing,
            lie: None,
            microdescriptors,
            descriptors: HashMap::new(),
            uploads: 0,
        })
    }

    /// Replace the consensus by one that is `age_hours` old.
    pub(crate) fn date_consensus(&mut self, age_hours: u32) -> Result<()> {
        let hours = SystemTime::UNIX_EPOCH.elapsed()?.as_secs() / HOUR.as_secs();
        let valid_after = SystemTime::UNIX_EPOCH + HOUR * u32::try_from(hours)? - HOUR * age_hours;
        let (signed, _) = self.consensus.rsplit_once("sha256 ").context("it is signed")?;
        self.consensus = signed.replace(&lifetime(self.valid_after), &lifetime(valid_after));
        self.valid_after = valid_after;
        sign(&mut self.consensus, &self.authority, &self.signing)
    }

    /// The `[arti]` tables of a service that knows this network and no other.
    pub(crate) fn arti_tables(&self) -> String {
        let cache = |Relay { identity, address, .. }: &Relay| {
            let rsa = RsaIdentity::from(identity.rsa_id).as_hex_upper();
            let ed = STANDARD_NO_PAD.encode(identity.ed25519_id);
            format!("{{ rsa_identity = {rsa:?}, ed_identity = {ed:?}, orports = [\"{address}\"] }}")
        };
        let caches: Vec<String> = self.relays.iter().take(3).map(cache).collect();
        format!(
            "[arti.tor_network]\nfallback_caches = [{}]\n[arti.tor_network.authorities]\n\
             v3idents = [{:?}]\nuploads = []\ndownloads = []\n",
            caches.join(", "),
            self.authority
        )
    }

    /// The answer to an HTTP request; `None` while the request is not whole.
    pub(crate) fn answer(&mut self, request: &[u8]) -> Option<Vec<u8>> {
        let (head, body) = str::from_utf8(request).ok()?.split_once("\r\n\r\n")?;
        let length = |line: &str| {
            line.to_ascii_lowercase().strip_prefix("content-length:")?.trim().parse::<usize>().ok()
        };
        if body.len() < head.lines().find_map(length).unwrap_or(0) {
            return None;
        }
        let answer = match self.document(head.split(' ').nth(1)?, body) {
            Some(text) => format!("HTTP/1.0 200 OK\r\n\r\n{text}"),
            None => "HTTP/1.0 404 Not found\r\n\r\n".to_owned(),
        };
        Some(answer.into_bytes())
    }

    /// The points and the puzzle that a service has published for the consensus's time period.
    pub(crate) fn descriptor(&self, onion: &str) -> Result<(Vec<Point>, Option<Puzzle>)> {
        let id: HsId = onion.parse().context("this is no onion address")?;
        let period = TimePeriod::new(24 * HOUR, self.valid_after, 12 * FRESH_HOURS * HOUR)?;
        let (blinded, subcredential) = HsIdKey::try_from(id)?.compute_blinded_key(period)?;
        let text = self.descriptors.get(&STANDARD_NO_PAD.encode(blinded.as_bytes()));
        let text = text.context("the service has uploaded no descriptor")?;
        let descriptor = HsDesc::parse_decrypt_validate(text, &blinded.id(), &subcredential, None)?
            .dangerously_assume_timely();
        let points = descriptor.intro_points().iter().map(|point| {
            let (ntor_key, auth_key) = (point.svc_ntor_key().clone(), point.ipt_sid_key().clone());
            Point {
                auth_key: auth_key.to_bytes(),
                ntor_key: *ntor_key.as_bytes(),
                subcredential: *subcredential.as_ref(),
                service: HsNtorServiceInfo::new(ntor_key, auth_key, subcredential),
            }
        });
        let puzzle = descriptor.pow_params().iter().find_map(|params| {
            let PowParams::V1(params) = params else { return None };
            let seed = params.seed().clone().dangerously_assume_timely();
            let effort = params.suggested_effort().into();
            Some(Puzzle { instance: Instance::new(blinded.id(), seed), effort })
        });
        Ok((points.collect(), puzzle))
    }

    fn document(&mut self, path: &str, body: &str) -> Option<String> {
        let path = path.trim_end_matches(".z");
        if path.starts_with("/tor/status-vote/current/consensus-microdesc") {
            let Some(Lie::ValidUntil(day)) =
                self.lie.take_if(|it| matches!(it, Lie::ValidUntil(_)))
            else {
                return Some(self.consensus.clone());
            };
            let (before, after) = self.consensus.split_once("valid-until ")?;
            Some(format!("{before}valid-until {day} {}", after.split_once(' ')?.1))
        } else if path.starts_with("/tor/keys/") {
            Some(self.certificate.clone())
        } else if let Some(digests) = path.strip_prefix("/tor/micro/d/") {
            if let Some(Lie::EmptyLines(lines)) =
                self.lie.take_if(|it| matches!(it, Lie::EmptyLines(_)))
            {
                return Some("\n".repeat(lines));
            }
            digests.split('-').map(|one| self.microdescriptors.get(one).cloned()).collect()
        } else if path == "/tor/hs/3/publish" {
            let lines = body.lines().skip_while(|line| !line.starts_with('-')).skip(1);
            let certificate: String = lines.take_while(|line| !line.starts_with('-')).collect();
            let certificate = STANDARD.decode(certificate).ok()?;
            let blinded = certificate.get(BLINDED_KEY_AT..BLINDED_KEY_AT + 32)?;
            self.descriptors.insert(STANDARD_NO_PAD.encode(blinded), body.to_owned());
            self.uploads += 1;
            Some(String::new())
        } else {
            self.descriptors.get(path.strip_prefix("/tor/hs/3/")?).cloned()
        }
    }
}

/// The three lines with a consensus's times.
fn lifetime(valid_after: SystemTime) -> String {
    let [after, fresh, until] =
        [0, FRESH_HOURS, 3 * FRESH_HOURS].map(|hours| date(valid_after + HOUR * hours));
    format!("valid-after {after}\nfresh-until {fresh}\nvalid-until {until}\n")
}

/// Add the signature to a consensus that ends with `directory-signature `.
fn sign(consensus: &mut String, authority: &str, signing: &KeyPair) -> Result<()> {
    let signature = pem("SIGNATURE", &signing.sign(&Sha256::digest(&*consensus))?);
    Ok(write!(consensus, "sha256 {authority} {}\n{signature}", fingerprint(signing))?)
}

/// Returns a relay's bandwidth in kB/s. The relays' are spread as those of the public network's
/// guards in the consensus of 2026-04-18: the median is 13,000, the 99th percentile 100,000, and
/// the largest 210,000.
fn weight(index: usize) -> u32 {
    // Multiples of the golden ratio spread the quantiles evenly over any number of relays.
    let quantile = ((index as f64 + 0.5) * 0.618_033_988_75).fract();
    let odds = quantile / (1.0 - quantile);
    (13_000.0 * odds.powf(0.444)).min(210_000.0) as u32
}

/// Add a relay to a consensus; returns its microdescriptor, after its digest.
fn add_relay(relay: &Relay, has_cgo: bool, consensus: &mut String) -> (String, String) {
    let Relay { identity, address, onion_key, weight } = relay;
    let [ntor, ed25519] = [onion_key, &identity.ed25519_id].map(|key| STANDARD_NO_PAD.encode(key));
    let text = format!("onion-key\nntor-onion-key {ntor}\np accept 80,443\nid ed25519 {ed25519}\n");
    let digest = STANDARD_NO_PAD.encode(Sha256::digest(&text));
    let _ = write!(
        consensus,
        "r relay {} 2038-01-01 00:00:00 {} {} 0\nm {digest}\n\
         s Exit Fast Guard HSDir Running Stable V2Dir Valid\n\
         pr Cons=1-2 Desc=1-4 DirCache=2 FlowCtrl=1-2 HSDir=2 HSIntro=4-5 HSRend=1-2 Link=4-5 \
         Microdesc=1-3 Relay=2-{}\nw Bandwidth={weight}\n",
        STANDARD_NO_PAD.encode(identity.rsa_id),
        address.ip(),
        address.port(),
        if has_cgo { 6 } else { 4 },
    );
    (digest, text)
}

/// An authority's certificate that holds for two days around `now`.
fn certificate(identity: &KeyPair, signing: &KeyPair, now: SystemTime) -> Result<String> {
    let public = |key: &KeyPair| pem("RSA PUBLIC KEY", &key.to_public_key().to_der());
    let cross = signing.sign(identity.to_public_key().to_rsa_identity().as_bytes())?;
    let text = format!(
        "dir-key-certificate-version 3\nfingerprint {}\ndir-key-published {}\ndir-key-expires {}\n\
         dir-identity-key\n{}dir-signing-key\n{}dir-key-crosscert\n{}dir-key-certification\n",
        fingerprint(identity),
        date(now - 24 * HOUR),
        date(now + 24 * HOUR),
        public(identity),
        public(signing),
        pem("ID SIGNATURE", &cross),
    );
    let signature = pem("SIGNATURE", &identity.sign(&Sha1::digest(&text))?);
    Ok(text + &signature)
}

fn date(time: SystemTime) -> String {
    humantime::format_rfc3339_seconds(time).to_string().replace('T', " ").replace('Z', "")
}

fn fingerprint(key: &KeyPair) -> String {
    key.to_public_key().to_rsa_identity().as_hex_upper()
}

fn pem(label: &str, bytes: &[u8]) -> String {
    let lines: Vec<String> = bytes.chunks(48).map(|line| STANDARD.encode(line)).collect();
    format!("-----BEGIN {label}-----\n{}\n-----END {label}-----\n", lines.join("\n"))
}
