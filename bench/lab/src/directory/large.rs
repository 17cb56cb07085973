//! A lab's directory, enlarged with generated relays and signed again with its authorities' keys.
//!
//! A process gets it in its cache, and so starts as it does after a restart. No relay serves it. On
//! an hourly lab the process keeps it for at least 45 minutes, and then fetches the small one.
//!
//! The generated relays do not run, so they differ from public ones in two ways: they have next to
//! no weight, and none is an HSDir.

use std::fmt::Write as _;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result, ensure};
use base64::Engine as _;
use base64::engine::general_purpose::{STANDARD, STANDARD_NO_PAD};
use rsa::pkcs1::DecodeRsaPrivateKey as _;
use rsa::{Pkcs1v15Sign, RsaPrivateKey};
use sha2::{Digest as _, Sha256};

use super::{
    PUBLIC_RELAYS, RelayEntry, add_families, add_to_arti_cache, digest, documents, generate, pem,
    router_statuses,
};
use crate::{Lab, Relay};

/// The weight of a running relay. C tor treats all weights above 2,147,483 alike.
const RUNNING_WEIGHT: u32 = 2_000_000;
/// The signed part of a consensus ends with this keyword.
const SIGNATURE: &str = "directory-signature ";

/// How a directory is enlarged.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LargeOptions {
    /// All relays, with the running ones.
    pub relays: usize,
    /// Whether relays have families.
    pub has_families: bool,
    /// The weight of each generated relay. With 1, about one path in 3,000 has one, and fails.
    pub generated_weight: u32,
}

/// The documents of an enlarged directory.
pub struct LargeDirectory {
    consensus: String,
    microdescs: Vec<String>,
}

/// The folder in which one process has got the enlarged consensus.
#[derive(Debug)]
pub struct LargeCache(PathBuf);

impl LargeOptions {
    /// The public network's size and families.
    pub const PUBLIC: LargeOptions =
        LargeOptions { relays: PUBLIC_RELAYS, has_families: true, generated_weight: 0 };
}

impl LargeDirectory {
    /// Enlarges the present consensus of `lab`.
    ///
    /// # Errors
    /// When the authorities' files cannot be read.
    pub fn new(lab: &Lab, options: LargeOptions) -> Result<LargeDirectory> {
        let small = lab.consensus()?;
        let find = |keyword: &str| {
            let before = small.find(&format!("\n{keyword}"));
            before.map(|at| at + 1).with_context(|| format!("the consensus has no `{keyword}`"))
        };
        let [statuses, footer, signatures] =
            [find("r ")?, find("directory-footer")?, find(SIGNATURE)?];
        let mut relays = running_relays(&lab.relays()[0], &small[statuses..footer])?;
        let mut generated = generate(options.relays.saturating_sub(relays.len()));
        for relay in &mut generated {
            relay.weight = options.generated_weight;
            relay.properties = relay.properties.replace(" HSDir ", " ");
        }
        if options.has_families {
            add_families(&mut relays, &mut generated);
        }
        relays.append(&mut generated);
        let mut consensus =
            [&small[..statuses], &router_statuses(&mut relays), &small[footer..signatures]]
                .concat();
        let signed = Sha256::new().chain_update(&consensus).chain_update(SIGNATURE).finalize();
        for line in small[signatures..].lines().filter(|line| line.starts_with(SIGNATURE)) {
            let is_signer = |relay: &&Relay| relay.v3ident.as_deref() == line.split(' ').nth(2);
            let signer = lab.relays().iter().find(is_signer).context("an unknown authority")?;
            let _ = write!(consensus, "{line}\n{}", sign(signer, &signed)?);
        }
        let microdescs = relays.into_iter().map(|relay| relay.microdesc).collect();
        Ok(LargeDirectory { consensus, microdescs })
    }

    /// Makes a cache for one C tor.
    ///
    /// # Errors
    /// When the files cannot be written.
    pub fn c_tor_cache(&self, lab: &Lab) -> Result<LargeCache> {
        let dir = lab.new_directory("cache")?;
        let certificates = lab.relays().iter().filter(|relay| relay.v3ident.is_some());
        let certificates = certificates
            .map(|relay| std::fs::read_to_string(relay.dir.join("keys/authority_certificate")));
        std::fs::write(dir.join("cached-certs"), certificates.collect::<Result<String, _>>()?)?;
        std::fs::write(dir.join("cached-microdesc-consensus"), &self.consensus)?;
        let listed = self.consensus.lines().find_map(|line| line.strip_prefix("valid-after "));
        let annotation = format!("@last-listed {}\n", listed.context("the consensus has no date")?);
        let microdescs = self.microdescs.iter().flat_map(|text| [&*annotation, text]);
        std::fs::write(dir.join("cached-microdescs"), String::from_iter(microdescs))?;
        Ok(LargeCache(dir))
    }

    /// Replaces the directory in the cache of a RustBalance that has run on the lab, and has ended.
    ///
    /// # Errors
    /// When there is no such cache below `state_dir`.
    pub fn replace_arti_cache(&self, state_dir: &Path) -> Result<LargeCache> {
        let consensuses = state_dir.join("arti/cache/dir_blobs");
        for file in std::fs::read_dir(&consensuses)? {
            std::fs::write(file?.path(), &self.consensus)?;
        }
        add_to_arti_cache(state_dir, &self.microdescs)?;
        Ok(LargeCache(consensuses))
    }
}

impl LargeCache {
    /// Returns the line of a torrc that gives C tor this cache.
    pub fn torrc(&self) -> String {
        format!("CacheDirectory {}\n", self.0.display())
    }

    /// Proves that the process has fetched no consensus, and so works with the enlarged one.
    ///
    /// # Errors
    /// When it has refused that one, or has replaced it since.
    pub fn verify(&self) -> Result<()> {
        for file in std::fs::read_dir(&self.0)? {
            let text = std::fs::read_to_string(file?.path()).unwrap_or_default();
            let is_consensus = text.starts_with("network-status-version");
            // Only generated relays have this nickname.
            ensure!(!is_consensus || text.contains("\nr relay "), "it has the small directory");
        }
        Ok(())
    }
}

/// Returns the relays of these router `statuses`, with the microdescriptors that `authority` has.
fn running_relays(authority: &Relay, statuses: &str) -> Result<Vec<RelayEntry>> {
    // tor moves the journal into the main file now and then, so either may be missing.
    let read = |name| std::fs::read_to_string(authority.dir.join(name)).unwrap_or_default();
    let microdescs = read("cached-microdescs.new") + &read("cached-microdescs");
    let microdescs = documents(&microdescs, "onion-key");
    let entry = |status: &String| {
        let (addresses, rest) = status.split_once("\nm ")?;
        let (listed, rest) = rest.split_once('\n')?;
        Some(RelayEntry {
            identity: STANDARD_NO_PAD.decode(status.split(' ').nth(2)?).ok()?.try_into().ok()?,
            addresses: format!("{addresses}\n"),
            properties: rest.split_once("w Bandwidth=")?.0.to_owned(),
            weight: RUNNING_WEIGHT,
            microdesc: microdescs.iter().find(|text| digest(text) == listed)?.clone(),
        })
    };
    let entries = documents(statuses, "r ").iter().map(entry).collect::<Option<_>>();
    entries.context("the first authority has no whole entry of a relay")
}

/// Returns an authority's signature of a digest.
fn sign(authority: &Relay, digest: &[u8]) -> Result<String> {
    let key = std::fs::read_to_string(authority.dir.join("keys/authority_signing_key"))?;
    let key = String::from_iter(key.lines().filter(|line| !line.starts_with('-')));
    let key = RsaPrivateKey::from_pkcs1_der(&STANDARD.decode(key)?)?;
    Ok(pem("SIGNATURE", &key.sign(Pkcs1v15Sign::new_unprefixed(), digest)?))
}
