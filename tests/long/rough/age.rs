//! A service whose files are weeks old upgrades and restarts as on its first day.

use std::cell::Cell;
use std::collections::BTreeSet;
use std::path::Path;

use nix::sys::signal::{Signal, kill};
use rustbalance_lab::age::{self, DirectoryCache, POINT_RECORD_BYTES, PointCipher};
use rustbalance_lab::measure::has_ended;
use rustbalance_lab::{Client, Far, Lab, Latency, Size, skipped, wait_until};
use rustbalance_types::clock;
use rustbalance_types::secret::SecretBytes;
use rustbalance_vault::{MasterKey, ServiceKeys, point_record};
use serde_json::Value;
use support::recovery::served_again;
use support::service::{Service, Spec, state_dir};
use support::upgrading::{process, serving, take_over};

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
        if !nix::unistd::geteuid().is_root() {
            skipped("a network namespace needs root");
            return None;
        }
        let whole = Lab::shared(Size::Full).expect("a lab can be had");
        let client = whole.client("age").expect("a client starts");
        let (lab, far) = whole.far(Latency::ms(5, 0)).expect("root can make a namespace");
        Some(Network { lab, far, first_link: Cell::new(0), client, whole })
    }

    fn has_all_relays(&self, cache: &DirectoryCache) -> bool {
        cache.microdescriptors().expect("it can be read") as usize >= self.whole.relays().len()
    }

    /// Upgrade, and wait for the old process's end. No relay with a link may get a second one, and
    /// only the third primary guard, a directory guard, may be new. Returns the upgrade's log.
    fn upgrade(&self, service: &Service) -> String {
        let logged = service.log().len();
        let before = self.far.reached();
        let linked = &before[self.first_link.get()..];
        let old = serving(service).expect("it answers");
        take_over(&self.lab, service);
        let later = self.far.reached().split_off(before.len());
        let is_right = later.len() <= 1 && !later.iter().any(|relay| linked.contains(relay));
        assert!(is_right, "{later:?} after {linked:?}\n{}", service.log());
        wait(service, "the old process ends", || has_ended(old));
        let log = service.log().split_off(logged);
        assert!(log.contains("using the links of the old process"), "{log}");
        assert!(!log.contains("rationed"), "{log}");
        served_again(&self.client, service, 60);
        println!("an upgrade has dialled {later:?}, after {linked:?}");
        log
    }

    /// Stop the service, call `while_stopped`, and start it again: it must need no download.
    fn restart(&self, mut service: Service, spec: &Spec, while_stopped: impl FnOnce()) -> Service {
        let pid = serving(&service).expect("it answers");
        kill(process(pid), Signal::SIGTERM).expect("it runs");
        wait(&service, "the process ends", || has_ended(pid));
        while_stopped();
        self.first_link.set(self.far.reached().len());
        let service = Service::start_in(&self.lab, spec, service.take_dir());
        let log = service.log();
        let first =
            log.lines().find(|line| line.contains("a consensus from") && line.contains(IN_USE));
        assert!(first.is_some_and(|line| line.contains("from the disk")), "{log}");
        self.client.control().and_then(|mut tor| tor.new_identity()).expect("the client answers");
        served_again(&self.client, &service, 120);
        service
    }
}

struct Keys(ServiceKeys);

impl PointCipher for Keys {
    fn decrypt(&self, context: &[u8], encrypted: &[u8; POINT_RECORD_BYTES]) -> Option<Vec<u8>> {
        Some(point_record::decrypt(&self.0, context, encrypted)?.expose().to_vec())
    }

    fn encrypt(&self, context: &[u8], record: &[u8]) -> Option<Vec<u8>> {
        point_record::encrypt(&self.0, context, &SecretBytes::copied_from(record.try_into().ok()?))
    }
}

fn spec(turbo_lines: &str) -> Spec {
    Spec {
        top_lines: "drain_s = 2".to_owned(),
        turbo_lines: format!(
            "{turbo_lines}\n[log]\n\
             level = \"warn,rustbalance=info,rustbalance_tor::directory=debug\""
        ),
        ..Spec::default()
    }
}

fn wait(service: &Service, what: &str, condition: impl Fn() -> bool) {
    wait_until(what, 180, || condition().then_some(()))
        .unwrap_or_else(|error| panic!("{error}\n{}", service.log()));
}

/// Wait until the service has applied its expiry to the cache, as it does with each consensus. The
/// file of a consensus appears just before that, so this waits for two.
fn wait_for_consensus(service: &Service) {
    let cache = DirectoryCache::of(&state_dir(service));
    let files = || cache.consensuses().expect("it can be read");
    for _ in 0..2 {
        let before = files();
        wait(service, "a new consensus", || !files().is_subset(&before));
    }
}

fn lose_microdescriptors(service: &Service) {
    DirectoryCache::of(&state_dir(service)).lose_microdescriptors().expect("it can be written");
}

/// Returns the values of `field` in a list of one of arti's state files.
fn stored(state: &Path, file: &str, list: &str, field: &str) -> BTreeSet<String> {
    let text = std::fs::read(state.join("arti/state/state").join(file)).expect("arti writes it");
    let json: Value = serde_json::from_slice(&text).expect("it is JSON");
    let list = json.pointer(list).and_then(Value::as_array).expect("it has the list");
    list.iter().map(|entry| entry[field].to_string()).collect()
}

/// Proves that the cache keeps its microdescriptors and no pile of consensuses, and that expired
/// points, vanguards and guards are replaced.
#[test]
fn upgrades_and_restarts_need_no_download_after_8_35_and_130_days() {
    let Some(network) = Network::start() else { return };
    let spec = spec("");
    let mut service = Service::start(&network.lab, &spec);
    let state = state_dir(&service);
    let cache = DirectoryCache::of(&state);
    let keys = Keys(MasterKey::load(&state.join("main.key")).expect("it was made").into());
    let guards = || stored(&state, "guards.json", "/default/guards", "added_at");
    let vanguards = |layer| stored(&state, "vanguards.json", layer, "when");
    for (day, days) in [(8, 8), (35, 27), (130, 95)] {
        cache.age(days).expect("it can be written");
        wait_for_consensus(&service);
        assert!(network.has_all_relays(&cache), "day {day}");
        assert!(!network.upgrade(&service).contains(FETCHES), "{}", service.log());
        let mut aged = None;
        service = network.restart(service, &spec, || {
            age::guards_and_vanguards(&state, days).expect("they can be written");
            let points = age::points(&state, days, &keys).expect("they can be written");
            aged = Some((guards(), vanguards("/l3_vanguards"), points));
        });
        let (old_guards, old_vanguards, old_points) = aged.expect("the service was stopped");
        assert!(!old_points.is_empty() && !old_points.iter().any(|file| file.exists()));
        let new_vanguards = vanguards("/l3_vanguards");
        assert!(!new_vanguards.is_empty() && new_vanguards.is_disjoint(&old_vanguards));
        // A guard expires 60 days after its first use, or 120 days after it was chosen.
        assert_eq!(old_guards.is_subset(&guards()), day < 60, "day {day}");
        let consensuses = cache.consensuses().expect("it can be read").len();
        println!("day {day}: {consensuses} consensuses in the cache");
        assert!(consensuses <= 2, "day {day}");
    }
    assert!(!network.upgrade(&service).contains(FETCHES), "{}", service.log());
}

/// With two stacks, a guard manager that has no directory would choose from the wrong sample.
#[test]
fn a_new_process_fetches_what_the_cache_has_lost_or_fails_with_the_reason() {
    let Some(network) = Network::start() else { return };
    let spec = spec("stacks = 2");
    let service = Service::start(&network.lab, &spec);
    let state = state_dir(&service);

    // The new process trusts an authority that the network does not have.
    let file = state.with_file_name("rustbalance.toml");
    let text = std::fs::read_to_string(&file).expect("it was written");
    let authorities = text.lines().find(|line| line.starts_with("v3idents")).expect("it has some");
    let unknown = format!("v3idents = [\"{}\"]", "AB".repeat(20));
    std::fs::write(&file, text.replace(authorities, &unknown)).expect("it is writable");
    let mut upgrade = network.lab.command(support::binary());
    upgrade.args(["upgrade", "--timeout", "90", "--socket"]).arg(state.join("admin.sock"));
    let begun = clock::now();
    let output = upgrade.output().expect("the binary was built");
    let reason = String::from_utf8_lossy(&output.stderr);
    println!("after {:?}: {reason}", clock::since(begun));
    assert!(!output.status.success() && reason.contains("sent nothing usable"), "{reason}");
    assert_eq!(serving(&service), Some(service.pid().into()));
    served_again(&network.client, &service, 60);
    service.configure(&network.lab, &spec);

    // The old process may fill its cache again just before the new one reads it.
    let has_fetched = (0..3).any(|_| {
        lose_microdescriptors(&service);
        network.upgrade(&service).contains(FETCHES)
    });
    assert!(has_fetched, "{}", service.log());
    let cache = DirectoryCache::of(&state);
    wait(&service, "the fetched documents are stored", || network.has_all_relays(&cache));
    let service = network.restart(service, &spec, || {});

    // A running process fills its cache again by itself.
    lose_microdescriptors(&service);
    wait(&service, "a full cache", || network.has_all_relays(&cache));
}
