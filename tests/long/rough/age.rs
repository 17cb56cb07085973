//! A service whose files are weeks old upgrades and restarts as on its first day.

use std::cell::Cell;
use std::collections::BTreeSet;

use cipher::{KeyIvInit as _, StreamCipher as _};
use digest::{ExtendableOutput as _, Update as _};
use kit::{
    Answer, Client, Config, Json as _, Lab, Process, Signal, assert_has, assert_lacks, clock,
    has_ended, send_signal,
};
use rustbalance_lab::age::{self, DirectoryCache, POINT_RECORD_BYTES, PointCipher};
use rustbalance_lab::{Far, Latency};
use support::recovery::served_again;
use tor_hscrypto::ops::hs_mac;
use tor_llcrypto::cipher::aes::Aes256Ctr;
use tor_llcrypto::d::Shake256;

use crate::common::{arti_state, forget, full_lab, new_client, start_again};

/// The new process's log line when the old one's cache does not suffice.
const FETCHES: &str = "lacks a part of the Tor directory";
/// The end of the log line of each new directory.
const IN_USE: &str = " is in use";

/// A lab, a client, and a handle for services whose connections to relays are counted.
struct Network {
    lab: Lab,
    far: Far,
    /// The number of connections that were made before the last start.
    first_link: Cell<usize>,
    client: Client,
    whole: Lab,
}

impl Network {
    fn start() -> Option<Network> {
        if kit::lacks_root("a network namespace") {
            return None;
        }
        let whole = full_lab();
        let client = new_client(&whole, "age");
        let (lab, far) = whole.far(Latency::ms(5, 0)).expect("root can make a namespace");
        Some(Network { lab, far, first_link: Cell::new(0), client, whole })
    }

    fn has_all_relays(&self, cache: &DirectoryCache) -> bool {
        cache.microdescriptors().expect("the cache is readable") as usize
            >= self.whole.relays().len()
    }

    /// Upgrade, and wait for the old process's end. No relay with a link may get a second one, and
    /// only the third primary guard, a directory guard, may be new. Returns the upgrade's log.
    fn upgrade(&self, service: &Process) -> String {
        let logged = service.err().len();
        let before = self.far.reached();
        let linked = &before[self.first_link.get()..];
        let old = service.serving().expect("a process answers");
        service.take_over();
        let later = self.far.reached().split_off(before.len());
        let is_right = later.len() <= 1 && !later.iter().any(|relay| linked.contains(relay));
        assert!(is_right, "{later:?} after {linked:?}\n{}", service.log());
        service.wait_until("the old process ends", 180, || has_ended(old));
        let log = service.err().split_off(logged);
        assert_has(&log, &["using the links of the old process"]);
        assert_lacks(&log, &["rationed"]);
        served_again(&self.client, service, 60);
        println!("an upgrade has dialled {later:?}, after {linked:?}");
        log
    }

    /// Stop the service, call `while_stopped`, and start it again: it must need no download.
    fn restart<T>(&self, service: &mut Process, while_stopped: impl FnOnce(&Process) -> T) -> T {
        let pid = service.serving().expect("a process answers");
        send_signal(pid, Signal::SIGTERM);
        service.wait_until("the process ends", 180, || has_ended(pid));
        let found = while_stopped(service);
        self.first_link.set(self.far.reached().len());
        start_again(&self.lab, service);
        let log = service.log();
        let first =
            log.lines().find(|line| line.contains("a consensus from") && line.contains(IN_USE));
        assert!(first.is_some_and(|line| line.contains("from the disk")), "{log}");
        forget(&self.client);
        served_again(&self.client, service, 120);
        found
    }
}

/// The file of a master key. `crates/vault/src/point_record.rs` has the layout of a record.
struct KeyFile(Vec<u8>);

impl KeyFile {
    /// Encrypts or decrypts `body`, and returns it with the MAC's key.
    fn apply(&self, prefix: &[u8], context: &[u8], body: &[u8]) -> (Vec<u8>, [u8; 32]) {
        let shake = Shake256::default().chain("rustbalance introduction point 1\n");
        let mut keys = [[0; 32]; 2];
        let shake = shake.chain(&self.0[32..]).chain(prefix).chain(context);
        shake.finalize_xof_into(keys.as_flattened_mut());
        let mut body = body.to_vec();
        Aes256Ctr::new((&keys[0]).into(), &[0; 16].into()).apply_keystream(&mut body);
        (body, keys[1])
    }
}

impl PointCipher for KeyFile {
    fn decrypt(&self, context: &[u8], encrypted: &[u8; POINT_RECORD_BYTES]) -> Option<Vec<u8>> {
        let (body, mac) = encrypted[24..].split_last_chunk::<32>()?;
        let (record, mac_key) = self.apply(&encrypted[..24], context, body);
        (hs_mac(&mac_key, body) == (*mac).into()).then_some(record)
    }

    fn encrypt(&self, context: &[u8], record: &[u8]) -> Option<Vec<u8>> {
        let (body, mac_key) = self.apply(&[0; 24], context, record);
        let mac: [u8; 32] = hs_mac(&mac_key, &body).into();
        Some([&[0; 24][..], &body, &mac].concat())
    }
}

fn config() -> Config {
    let level = "warn,rustbalance=info,rustbalance_tor::directory=debug";
    Config::new().with("drain_s = 2").set("log.level", level)
}

/// Returns the values of `field` in a list of one of arti's state files.
fn stored(service: &Process, file: &str, list: &str, field: &str) -> BTreeSet<String> {
    let json = arti_state(service, file).expect("arti writes the file");
    let list = json.pointer(list).expect("the file has the list").list();
    list.iter().map(|entry| entry[field].to_string()).collect()
}

fn guards(service: &Process) -> BTreeSet<String> {
    stored(service, "guards.json", "/default/guards", "added_at")
}

fn vanguards(service: &Process) -> BTreeSet<String> {
    stored(service, "vanguards.json", "/l3_vanguards", "when")
}

/// Proves that the cache keeps its microdescriptors and no pile of consensuses, and that expired
/// points, vanguards and guards are replaced.
#[test]
fn upgrades_and_restarts_need_no_download_after_8_35_and_130_days() {
    let Some(network) = Network::start() else { return };
    let mut service = config().start(&network.lab);
    let state = service.place.path("state");
    let cache = DirectoryCache::of(&state);
    let consensuses = || cache.consensuses().expect("the cache is readable");
    let key = KeyFile(std::fs::read(state.join("main.key")).expect("the key was made"));
    for (day, days) in [(8, 8), (35, 27), (130, 95)] {
        cache.age(days).expect("the cache is writable");
        // The service applies its expiry to the cache with each consensus, whose file appears just
        // before that.
        for _ in 0..2 {
            let before = consensuses();
            service.wait_until("a new consensus", 180, || !consensuses().is_subset(&before));
        }
        assert!(network.has_all_relays(&cache), "day {day}");
        assert_lacks(&network.upgrade(&service), &[FETCHES]);
        let (old_guards, old_vanguards, old_points) = network.restart(&mut service, |stopped| {
            age::guards_and_vanguards(&state, days).expect("the files are writable");
            let points = age::points(&state, days, &key).expect("the files are writable");
            (guards(stopped), vanguards(stopped), points)
        });
        assert!(!old_points.is_empty() && !old_points.iter().any(|file| file.exists()));
        let new_vanguards = vanguards(&service);
        assert!(!new_vanguards.is_empty() && new_vanguards.is_disjoint(&old_vanguards));
        // A guard expires 60 days after its first use, or 120 days after it was chosen.
        assert_eq!(old_guards.is_subset(&guards(&service)), day < 60, "day {day}");
        let count = consensuses().len();
        println!("day {day}: {count} consensuses in the cache");
        assert!(count <= 2, "day {day}");
    }
    assert_lacks(&network.upgrade(&service), &[FETCHES]);
}

/// With two stacks, a guard manager that has no directory would choose from the wrong sample.
#[test]
fn a_new_process_fetches_what_the_cache_has_lost_or_fails_with_the_reason() {
    let Some(network) = Network::start() else { return };
    let config = config().with("turbo.stacks = 2");
    let mut service = config.start(&network.lab);
    let cache = DirectoryCache::of(&service.place.path("state"));

    // The new process trusts an authority that the network does not have.
    let unknown = format!("arti.tor_network.authorities.v3idents = ['{}']", "AB".repeat(20));
    service.configure(&config.clone().with(unknown));
    let mut upgrade = network.lab.command(kit::binary());
    upgrade.args(["upgrade", "--timeout", "90", "--socket"]).arg(service.socket());
    let begun = clock::now();
    let Answer { code, err, .. } = Answer::of(&mut upgrade);
    println!("after {:?}: {err}", clock::since(begun));
    assert!(code != 0 && err.contains("sent nothing usable"), "{err}");
    assert_eq!(service.serving(), Some(service.pid()));
    served_again(&network.client, &service, 60);
    service.configure(&config);

    // The old process may fill its cache again just before the new one reads it.
    let has_fetched = (0..3).any(|_| {
        cache.lose_microdescriptors().expect("the cache is writable");
        network.upgrade(&service).contains(FETCHES)
    });
    assert!(has_fetched, "{}", service.log());
    service.wait_until("the fetched documents are stored", 180, || network.has_all_relays(&cache));
    network.restart(&mut service, |_| ());

    // A running process fills its cache again by itself.
    cache.lose_microdescriptors().expect("the cache is writable");
    service.wait_until("a full cache", 180, || network.has_all_relays(&cache));
}
