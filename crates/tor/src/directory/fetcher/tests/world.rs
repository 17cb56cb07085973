//! A network with three authorities, and a fetcher with a real cache, for the tests beside this.

use std::collections::HashSet;
use std::sync::{Arc, LazyLock};
use std::time::{Duration, Instant};

use data_encoding::HEXLOWER;
use digest::Digest as _;
use rustbalance_types::clock;
use test_directory::{Authority, Directory as Documents, PROTOCOLS, database};
use tor_checkable::SelfSigned as _;
use tor_dirmgr::DirMgrConfig;
use tor_llcrypto::d::{Sha3_256, Sha256};
use tor_netdir::MdReceiver as _;
use tor_netdoc::doc::authcert::AuthCert;

use crate::ArtiSettings;
use crate::directory::fetcher::{FetchTime, Fetcher, RoundEnd};
use crate::directory::requests::DirRequest;
use crate::directory::verify::diff_digest;
use crate::directory::{Directory, FalseAnswer};

pub(super) static AUTHORITIES: LazyLock<[Authority; 3]> =
    LazyLock::new(|| [1, 2, 3].map(Authority::new));

pub(super) const HOUR: Duration = Duration::from_secs(3600);

pub(super) struct World {
    pub(super) place: tempfile::TempDir,
    pub(super) config: DirMgrConfig,
    pub(super) directory: Arc<Directory>,
    pub(super) fetcher: Fetcher,
    /// All that the authorities have published, the newest last. Each consensus has expired, so
    /// that the next is due, and can still be used.
    pub(super) published: Vec<Documents>,
    /// Jumps over each pause.
    instant: Instant,
    pub(super) owns_cache: bool,
    /// Whether a new directory has the microdescriptors of the primary guards.
    pub(super) has_guards: bool,
}

impl World {
    pub(super) fn new() -> World {
        World::of(documents(0), "")
    }

    /// A network that has published `first`. `more_tables` configure the fetcher.
    pub(super) fn of(first: Documents, more_tables: &str) -> World {
        let place = rustbalance_lab::private_dir_in(&std::env::temp_dir());
        let tables = first.arti_table(more_tables);
        let settings = ArtiSettings::check(&tables, place.path(), None).expect("they are valid");
        let config = settings.config().dir_mgr_config().expect("it is complete");
        let directory = Arc::new(Directory::new(config.clone(), Arc::default()));
        let fetcher = Fetcher::new(Arc::clone(&directory));
        let (published, instant) = (vec![first], clock::now());
        World {
            place,
            config,
            directory,
            fetcher,
            published,
            instant,
            owns_cache: true,
            has_guards: true,
        }
    }

    /// Begins another process on the same cache.
    pub(super) fn restart(&mut self) {
        self.directory = Arc::new(Directory::new(self.config.clone(), Arc::default()));
        self.fetcher = Fetcher::new(Arc::clone(&self.directory));
        self.refresh();
    }

    /// Publishes the consensus of the next hour, which has two more relays.
    pub(super) fn publish(&mut self) {
        self.published.push(documents(self.published.len()));
    }

    pub(super) fn newest(&self) -> &Documents {
        self.published.last().expect("there is a first one")
    }

    pub(super) fn refresh(&mut self) -> FetchTime {
        self.instant += HOUR;
        let now = FetchTime { wall: clock::wall(), instant: self.instant };
        self.fetcher.refresh(self.owns_cache, |_| self.has_guards, now);
        now
    }

    /// Makes one round of requests. Returns what was refused, and how the round has ended.
    pub(super) fn round(
        &mut self,
        mut answer: impl FnMut(&World, &DirRequest) -> Vec<u8>,
    ) -> (Option<FalseAnswer>, RoundEnd) {
        let now = self.refresh();
        let requests = self.fetcher.begin_round(now);
        assert!(!requests.is_empty(), "the consensus has expired, so something is due");
        let mut refusal = None;
        for request in requests {
            let answer = answer(self, &request);
            refusal = refusal.or(self.fetcher.apply(&request, &answer, now.wall).err());
        }
        let end = self.fetcher.end_round(now);
        self.refresh();
        (refusal, end)
    }

    /// Returns an honest cache's answer: a diff, if one is asked for.
    pub(super) fn honest(&self, request: &DirRequest) -> String {
        let newest = self.newest();
        match request {
            DirRequest::Consensus { base: None, .. } => newest.consensus.clone(),
            DirRequest::Consensus { base: Some(base), .. } => diff(base, &newest.consensus),
            DirRequest::Certificates(request) => {
                let is_asked = |text: &&String| {
                    let parsed = AuthCert::parse(text).expect("it is a certificate");
                    let keys = parsed.dangerously_assume_wellsigned().dangerously_peek().key_ids();
                    request.keys().any(|asked| *asked == keys)
                };
                newest.certificates.iter().filter(is_asked).cloned().collect()
            }
            DirRequest::Microdescs(request) => {
                let asked = HashSet::<&[u8]>::from_iter(request.digests().map(|it| &it[..]));
                let is_asked = |text: &&String| asked.contains(&Sha256::digest(text)[..]);
                newest.microdescs.iter().filter(is_asked).cloned().collect()
            }
        }
    }

    /// Gives honest answers until the newest consensus is in use. Returns the number of rounds.
    pub(super) fn catch_up(&mut self) -> usize {
        let mut rounds = 0;
        while !self.is_current() {
            rounds += 1;
            assert!(rounds <= 12, "honest answers are not taken");
            self.round(|world, request| world.honest(request).into_bytes());
        }
        rounds
    }

    /// Whether the newest consensus is in use, with all its microdescriptors.
    pub(super) fn is_current(&self) -> bool {
        self.directory.current().is_some_and(|netdir| {
            netdir.n_missing() == 0 && netdir.all_relays().count() == self.newest().microdescs.len()
        })
    }

    /// Returns the texts that a query with one column finds in the cache.
    pub(super) fn stored(&self, query: &str) -> Vec<String> {
        let database = database(self.place.path());
        let mut query = database.prepare(query).expect("these are arti's tables");
        let rows = query.query_map([], |row| row.get(0)).expect("it has no parameter");
        rows.map(|row| row.expect("it is text")).collect()
    }

    /// Returns the contents of the cache's files of consensuses.
    pub(super) fn stored_consensuses(&self) -> Vec<String> {
        let files = self.config.cache_dir.join("dir_blobs").read_dir().expect("it was made");
        files.flatten().map(|file| std::fs::read_to_string(file.path()).expect("text")).collect()
    }
}

/// Returns a diff that replaces all lines.
pub(super) fn diff(base: &str, target: &str) -> String {
    let from = HEXLOWER.encode(&diff_digest(base).expect("it is signed"));
    let to = HEXLOWER.encode(&Sha3_256::digest(target));
    format!("network-status-diff-version 1\nhash {from} {to}\n2,$d\n1c\n{target}.\n")
}

fn documents(hour: usize) -> Documents {
    let valid_after = clock::wall() - HOUR * (60 - hour as u32);
    Documents::signed_by(&*AUTHORITIES, 20 + 2 * hour, valid_after, PROTOCOLS)
}
