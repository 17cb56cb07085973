//! Directories of the public network's size: a generated one, and the real one of 2019-12-15.
//!
//! The relays of a generated one are a closed port of loopback. The real one names real relays: it
//! is only for code that opens no socket.

pub mod lies;

use std::fmt::Write as _;
use std::io::Write as _;
use std::os::unix::fs::{DirBuilderExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use arti_client::config::TorClientConfigBuilder;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use digest::Digest as _;
use rand::SeedableRng as _;
use rand::rngs::StdRng;
use rustbalance_lab::directory::{
    NEVER, add_to_arti_cache, documents, generate, pem, router_statuses,
};
use tor_checkable::{ExternallySigned as _, SelfSigned as _, Timebound as _};
use tor_dirmgr::DirMgrStore;
use tor_llcrypto::d::{Sha1, Sha3_256, Sha256};
use tor_llcrypto::pk::rsa::{KeyPair, RsaIdentity};
use tor_netdir::{MdReceiver as _, PartialNetDir};
use tor_netdoc::doc::authcert::AuthCert;
use tor_netdoc::doc::microdesc::MicrodescAndHash;
use tor_netdoc::doc::netstatus::MdConsensus;
use tor_rtcompat::PreferredRuntime;

/// The lists of subprotocols for clients in the public network's consensus of 2026-04-18.
pub const PROTOCOLS: &str = "\
recommended-client-protocols Cons=2 Desc=2 DirCache=2 FlowCtrl=1-2 HSDir=2 HSIntro=4 HSRend=2 \
Link=4-5 Microdesc=2 Relay=2-4
required-client-protocols Cons=2 Desc=2 FlowCtrl=1 Link=4 Microdesc=2 Relay=2
";

/// The limit of a guard's queues in a generated consensus, which is not the public network's.
pub const QUEUE_CELLS: u32 = 900;

/// The documents of a directory.
pub struct Directory {
    /// The consensus.
    pub consensus: String,
    /// The authorities' certificates.
    pub certificates: Vec<String>,
    /// The microdescriptors.
    pub microdescs: Vec<String>,
}

/// The keys of a directory authority.
pub struct Authority {
    identity: KeyPair,
    signing: KeyPair,
}

impl Authority {
    /// The same keys for the same `seed`.
    pub fn new(seed: u64) -> Authority {
        let mut rng = StdRng::seed_from_u64(seed);
        let mut key = || KeyPair::generate(&mut rng).expect("a key can be made");
        Authority { identity: key(), signing: key() }
    }
}

/// The folder that `RUSTBALANCE_TEST_DIRECTORY` names: C tor's `cached-*` files of 2019-12-15, and
/// `expected-hsdirs.json`. Without it the calling test is skipped.
pub fn folder_of_2019() -> Option<PathBuf> {
    let folder = std::env::var_os("RUSTBALANCE_TEST_DIRECTORY").map(PathBuf::from);
    if folder.is_none() {
        rustbalance_lab::skipped("RUSTBALANCE_TEST_DIRECTORY names no directory of 2019-12-15");
    }
    folder
}

impl Directory {
    /// What C tor has cached in `folder`.
    pub fn read(folder: &Path) -> Directory {
        let read = |name| std::fs::read_to_string(folder.join(name)).expect("C tor caches it");
        let microdescs = read("cached-microdescs") + &read("cached-microdescs.new");
        let mut microdescs = documents(&microdescs, "onion-key");
        // arti takes none without an Ed25519 identity.
        microdescs.retain(|text| text.contains("id ed25519 "));
        Directory {
            consensus: read("cached-microdesc-consensus"),
            certificates: documents(&read("cached-certs"), "dir-key-certificate-version"),
            microdescs,
        }
    }

    /// So many relays, with the public network's parts of guards, HSDirs and IPv6 addresses. The
    /// consensus is that of the hour of `now`, and has these lines of `protocols`.
    pub fn generate(relays: usize, now: SystemTime, protocols: &str) -> Directory {
        Directory::signed_by(&[Authority::new(1)], relays, now, protocols)
    }

    /// As [`Directory::generate`], with these authorities.
    pub fn signed_by(
        authorities: &[Authority],
        relays: usize,
        now: SystemTime,
        protocols: &str,
    ) -> Directory {
        let hours =
            now.duration_since(SystemTime::UNIX_EPOCH).expect("the clock is after 1970").as_secs()
                / 3600;
        let [after, fresh, until] = [0, 1, 3].map(|more| date(hours + more));
        let [previous, current] = [1, 2].map(|byte| STANDARD.encode([byte; 32]));
        let mut consensus = format!(
            "network-status-version 3 microdesc\nvote-status consensus\nconsensus-method 35\n\
             valid-after {after}\nfresh-until {fresh}\nvalid-until {until}\nvoting-delay 300 300\n\
             known-flags Exit Fast Guard HSDir Running Stable V2Dir Valid\n{protocols}\
             params circ_max_cell_queue_size_out={QUEUE_CELLS} guard-n-primary-guards-to-use=2 \
             hsdir_spread_store=4\n\
             shared-rand-previous-value 1 {previous}\nshared-rand-current-value 1 {current}\n"
        );
        for authority in authorities.iter().map(|authority| fingerprint(&authority.identity)) {
            let _ = write!(
                consensus,
                "dir-source test {authority} 127.0.0.1 127.0.0.1 1 1\ncontact none\n\
                 vote-digest {authority}\n"
            );
        }
        let mut relays = generate(relays);
        consensus.push_str(&router_statuses(&mut relays));
        let microdescs = relays.into_iter().map(|relay| relay.microdesc).collect();
        consensus.push_str("directory-footer\n");
        let digest = Sha256::digest(format!("{consensus}directory-signature "));
        let mut certificates = Vec::new();
        for Authority { identity, signing } in authorities {
            let (authority, signer) = (fingerprint(identity), fingerprint(signing));
            let signature = sign(signing, "SIGNATURE", &digest);
            let _ =
                write!(consensus, "directory-signature sha256 {authority} {signer}\n{signature}");
            certificates.push(certificate(identity, signing, hours));
        }
        Directory { consensus, certificates, microdescs }
    }

    /// The `[arti]` tables of a process that trusts its authorities, and knows no other relay.
    pub fn arti_tables(&self) -> String {
        let sources = self.consensus.lines().filter_map(|line| line.strip_prefix("dir-source "));
        let sources = sources.filter(|line| !line.contains("-legacy "));
        let authorities: Vec<&str> = sources.filter_map(|line| line.split(' ').nth(1)).collect();
        let (fallbacks, _) = rustbalance_lab::NO_NETWORK
            .split_once("v3idents")
            .expect("the tables name authorities");
        format!("{fallbacks}v3idents = {authorities:?}\n")
    }

    /// Returns [`Directory::arti_tables`] and `more_tables` as the table `arti`.
    pub fn arti_table(&self, more_tables: &str) -> toml::Table {
        let tables: toml::Table =
            (self.arti_tables() + more_tables).parse().expect("the tables are TOML");
        tables["arti"].as_table().expect("[arti] is a table").clone()
    }

    /// Makes arti's cache below `state_dir`, with the consensus and these microdescriptors.
    pub fn cache(&self, state_dir: &Path, microdescs: &[String]) {
        let made = std::fs::DirBuilder::new().recursive(true).mode(0o700).create(state_dir);
        made.expect("the place is writable");
        let [state, cache] = ["arti/state", "arti/cache"].map(|name| state_dir.join(name));
        let config = TorClientConfigBuilder::from_directories(state, cache).build();
        let config =
            config.expect("the tables are valid").dir_mgr_config().expect("no key is missing");
        let _ = rustbalance_types::tls::provider().install_default();
        let runtime = PreferredRuntime::create().expect("threads can be had");
        DirMgrStore::new(&config, runtime, false).expect("arti makes its tables");
        let digest = hex(&Sha3_256::digest(&self.consensus));
        let mut options = std::fs::OpenOptions::new();
        let blob = config.cache_dir.join("dir_blobs/consensus");
        let blob = options.write(true).create_new(true).mode(0o600).open(blob);
        blob.and_then(|mut blob| blob.write_all(self.consensus.as_bytes()))
            .expect("the cache is writable");
        let [after, fresh, until] =
            ["valid-after", "fresh-until", "valid-until"].map(|key| value(&self.consensus, key));
        let database = database(state_dir);
        let rows = format!(
            "INSERT INTO ExtDocs VALUES
                 ('sha3-256-{digest}', '{after}', '{NEVER}', 'con_microdesc', 'consensus');
             INSERT INTO Consensuses VALUES ('{after}', '{fresh}', '{until}', 'microdesc', 0,
                 '{digest}', 'sha3-256-{digest}');"
        );
        database.execute_batch(&rows).expect("these are arti's tables");
        for text in &self.certificates {
            let lines = text.lines().skip_while(|line| *line != "dir-signing-key").skip(2);
            let key: String = lines.take_while(|line| !line.starts_with('-')).collect();
            let key = hex(&Sha1::digest(STANDARD.decode(key).expect("the key is PEM")));
            let row = (value(text, "fingerprint").to_lowercase(), key, after, NEVER, text);
            let done = database.execute("INSERT OR IGNORE INTO Authcerts VALUES (?,?,?,?,?)", row);
            done.expect("this is arti's table");
        }
        add_to_cache(state_dir, microdescs);
    }

    /// Whether arti takes the consensus if it trusts these authorities.
    pub fn is_signed_by(&self, authorities: &[RsaIdentity]) -> bool {
        let certificates = self.certificates.iter().map(|text| {
            let certificate = AuthCert::parse(text).expect("C tor caches only valid certificates");
            certificate.dangerously_assume_wellsigned().dangerously_assume_timely()
        });
        let trusted = |certificate: &AuthCert| authorities.contains(certificate.id_fingerprint());
        let certificates: Vec<AuthCert> = certificates.filter(trusted).collect();
        let (_, _, consensus) = MdConsensus::parse(&self.consensus).expect("the consensus parses");
        let consensus = consensus.dangerously_assume_timely().set_n_authorities(authorities.len());
        consensus.check_signature(&certificates).is_ok()
    }

    /// The consensus with these microdescriptors, as arti has it before it computes its rings.
    pub fn partial(&self, microdescs: &[String]) -> PartialNetDir {
        let (_, _, consensus) = MdConsensus::parse(&self.consensus).expect("the consensus parses");
        let consensus = consensus.dangerously_assume_timely().dangerously_assume_wellsigned();
        let mut partial = PartialNetDir::new(consensus, None);
        for text in microdescs {
            partial.add_microdesc(MicrodescAndHash::parse(text).expect("a microdescriptor parses"));
        }
        partial
    }
}

/// Write microdescriptors to arti's cache, as arti does when it has fetched them.
pub fn add_to_cache(state_dir: &Path, microdescs: &[String]) {
    add_to_arti_cache(state_dir, microdescs).expect("arti has made the cache");
}

/// Opens the database of a state directory's cache.
pub fn database(state_dir: &Path) -> rusqlite::Connection {
    rusqlite::Connection::open(state_dir.join("arti/cache/dir.sqlite3")).expect("arti has made it")
}

/// An authority's certificate that holds for a month around an hour.
fn certificate(identity: &KeyPair, signing: &KeyPair, hours: u64) -> String {
    let public = |key: &KeyPair| pem("RSA PUBLIC KEY", &key.to_public_key().to_der());
    let text = format!(
        "dir-key-certificate-version 3\nfingerprint {}\ndir-key-published {}\ndir-key-expires {}\n\
         dir-identity-key\n{}dir-signing-key\n{}dir-key-crosscert\n{}dir-key-certification\n",
        fingerprint(identity),
        date(hours - 360),
        date(hours + 360),
        public(identity),
        public(signing),
        sign(signing, "ID SIGNATURE", identity.to_public_key().to_rsa_identity().as_bytes()),
    );
    let signature = sign(identity, "SIGNATURE", &Sha1::digest(&text));
    text + &signature
}

/// What follows a keyword in a document.
fn value<'a>(document: &'a str, keyword: &str) -> &'a str {
    document
        .lines()
        .find_map(|line| line.strip_prefix(keyword))
        .expect("the document has the line")
        .trim()
}

/// So many hours after the epoch, as documents write it.
fn date(hours: u64) -> String {
    let time = SystemTime::UNIX_EPOCH + Duration::from_secs(hours * 3600);
    humantime::format_rfc3339_seconds(time).to_string().replace('T', " ").replace('Z', "")
}

fn fingerprint(key: &KeyPair) -> String {
    key.to_public_key().to_rsa_identity().as_hex_upper()
}

fn sign(key: &KeyPair, label: &str, digest: &[u8]) -> String {
    pem(label, &key.sign(digest).expect("a digest is short enough"))
}

fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}
