//! Which points a later process or generation inherits, with real files and without circuits.

mod stored;

use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Arc;
use std::time::Duration;

use rustbalance_lab::disk::SmallDisk;
use rustbalance_types::clock;
use rustbalance_types::role::Role;
use rustbalance_vault::client_keys::generate;
use rustbalance_vault::{Credentials, KeysKind, Locked, MasterKey, ServiceKeys, Window};
use tokio::sync::watch;
use tor_linkspec::RelayIds;

use super::claim::PointClaim;
use super::{
    GenerationPhase, KnownPoint, PointFiles, PointPlace, PointWriter, erase_unused_points,
    points_directory,
};
use crate::intro_point::PointKeys;
use crate::limits::POINTS_LINGERING_AFTER_OUTAGE_MAX;
use crate::service::permit::Reason;
use crate::{FileMask, Instances, Service, ServiceSettings};

/// The settings with which a process starts.
#[derive(Clone)]
struct TestMachine {
    state_dir: PathBuf,
    keys: Arc<ServiceKeys>,
    boot: u8,
    is_single_onion: bool,
    is_private: bool,
    is_node: bool,
}

/// Dropping it is a crash.
struct TestProcess {
    service: Arc<Service>,
    keys: watch::Sender<Arc<ServiceKeys>>,
    writer: Option<PointWriter>,
}

fn machine() -> (TestMachine, tempfile::TempDir) {
    let root = tempfile::tempdir().expect("a temporary directory");
    let machine = TestMachine {
        state_dir: root.path().to_owned(),
        keys: Arc::new(MasterKey::generate().into()),
        boot: 0,
        is_single_onion: false,
        is_private: false,
        is_node: false,
    };
    (machine, root)
}

/// Returns a machine whose state directory is a disk of 4 MB. Without root, skips the test.
fn machine_on_small_disk() -> Option<(SmallDisk, TestMachine)> {
    if !nix::unistd::geteuid().is_root() {
        rustbalance_types::testing::skipped("only root can mount a small disk");
        return None;
    }
    let disk = SmallDisk::mount(4);
    let machine = TestMachine { state_dir: disk.path().to_owned(), ..machine().0 };
    Some((disk, machine))
}

impl TestMachine {
    /// A process whose publisher has not begun.
    fn prepare(&self) -> TestProcess {
        let clients_directory = self.is_private.then(|| self.state_dir.join("clients"));
        let settings = ServiceSettings { clients_directory, ..ServiceSettings::for_tests("main") };
        let service =
            Instances::new(1, 1).create_service(settings, Vec::new(), Arc::default(), None);
        service.clients.read(&self.state_dir).expect("the clients can be read");
        let mut files = PointFiles::new(self.directory(), self.is_single_onion);
        files.boot[0] ^= self.boot;
        service.table.point_store().open(files, &self.keys, service.clients.digest());
        TestProcess { service, keys: watch::Sender::new(Arc::clone(&self.keys)), writer: None }
    }

    fn start(&self) -> TestProcess {
        self.prepare().begin(self.is_node)
    }

    /// The new process of an upgrade, before it has published.
    fn take_over(&self, old: &TestProcess) -> TestProcess {
        let new = self.prepare();
        old.service.permit.withhold(Reason::HandedOver, None);
        old.poll();
        new.service.set_points_deferred(true);
        new.begin(self.is_node)
    }

    fn locked(&self) -> TestMachine {
        let address = self.keys.onion_address();
        let since = clock::wall();
        let locked = Locked { address, kind: KeysKind::Master, since, all: true, stored: None };
        TestMachine { keys: Arc::new(ServiceKeys::Locked(locked)), ..self.clone() }
    }

    fn directory(&self) -> PathBuf {
        points_directory(&self.state_dir, &self.keys.onion_address().to_string())
    }

    fn files(&self) -> Vec<PathBuf> {
        let files = std::fs::read_dir(self.directory()).into_iter().flatten().flatten();
        files.map(|file| file.path()).collect()
    }

    /// How many points a start finds.
    fn inherited(&self) -> usize {
        self.start().claim_all().len()
    }
}

impl TestProcess {
    fn begin(mut self, is_node: bool) -> TestProcess {
        self.writer = Some(self.service.begin_point_writer(self.keys.subscribe(), is_node));
        self
    }

    fn poll(&self) -> bool {
        self.writer.as_ref().expect("the publisher has begun").poll()
    }

    fn publish(&self, slot: u8) -> PointClaim {
        let mut relay = RelayIds::builder();
        relay.ed_identity([7; 32].into()).rsa_identity([8; 20].into());
        let relay = relay.build().expect("both identities are set");
        let ends = clock::now() + Duration::from_secs(3600);
        let place = PointPlace { instance: 0, slot: Some(slot), ends };
        let point = KnownPoint::new(PointKeys::with_limit(1000), relay, place);
        point.keys.set_published();
        let claim = self.service.table.point_store().add(point);
        self.poll();
        claim
    }

    fn claim_all(&self) -> Vec<PointClaim> {
        std::iter::from_fn(|| self.service.table.point_store().claim(|_| true)).collect()
    }

    fn phase(&self) -> GenerationPhase {
        self.service.table.point_store().phase()
    }

    fn stop(mut self) {
        self.writer = None;
    }
}

impl Drop for TestProcess {
    fn drop(&mut self) {
        let points = self.service.table.point_store();
        *points.store.files.lock() = None;
        points.all().iter().for_each(|point| drop(point.keys.replay_cache.close()));
    }
}

/// Whether a point accepts the message with this number.
fn accepts(point: &PointClaim, number: u32) -> bool {
    point.keys.replay_cache.accepts(&number.to_be_bytes().repeat(8))
}

#[test]
fn a_crash_keeps_keys_relay_place_wear_and_replays_and_the_file_shows_none_of_them() {
    let (machine, _root) = machine();
    let first = machine.start();
    let before = first.publish(1);
    assert!(accepts(&before, 0x0909_0909));
    drop(first);
    let file = std::fs::read(&machine.files()[0]).expect("the point is stored");
    for secret in [&before.keys.seed.expose()[..8], &[7; 8], &[8; 8], &[9; 8]] {
        assert!(!file.windows(8).any(|bytes| bytes == secret));
    }
    let second = machine.start();
    let after = &second.claim_all()[0];
    assert!(after.keys.session_id() == before.keys.session_id() && after.relay == before.relay);
    assert_eq!(after.keys.ntor.public().as_bytes(), before.keys.ntor.public().as_bytes());
    assert_eq!((after.place().slot, after.keys.introductions_left()), (Some(1), 999));
    assert!(after.place().ends < before.place().ends + Duration::from_secs(60));
    assert!(!accepts(after, 0x0909_0909) && accepts(after, 2));
}

#[test]
fn each_gap_frees_one_slot_and_a_crash_loop_leaves_few_points() {
    let (machine, _root) = machine();
    machine.start().publish(1);
    for crashes in 0..POINTS_LINGERING_AFTER_OUTAGE_MAX + 3 {
        let process = machine.start();
        let points = process.claim_all();
        assert_eq!(Vec::from_iter(points.iter().filter_map(|point| point.place().slot)), [1]);
        assert_eq!(points.len(), 1 + crashes.min(POINTS_LINGERING_AFTER_OUTAGE_MAX));
        process.publish(0);
    }
}

#[test]
fn points_outlive_a_reboot_only_after_a_stop() {
    let (machine, _root) = machine();
    let boot = |boot| TestMachine { boot, ..machine.clone() };
    let process = machine.start();
    process.publish(1);
    process.stop();
    boot(1).locked().start().stop();
    assert_eq!([boot(2).inherited(), boot(2).inherited()], [1, 1]);
    boot(2).start().stop();
    drop(boot(2).start());
    boot(3).locked().start().stop();
    assert_eq!((boot(3).inherited(), machine.files().len()), (0, 0));
}

#[test]
fn a_damaged_file_costs_its_point_alone() {
    let damages: [fn(&mut Vec<u8>); 7] = [
        |file| file[0] ^= 1,
        |file| file[100] ^= 1,
        |file| file[255] ^= 1,
        |file| file[260] ^= 1,
        |file| file.truncate(260),
        |file| file.extend([0; 16]),
        Vec::clear,
    ];
    for damage in damages {
        let (machine, _root) = machine();
        let process = machine.start();
        assert!(accepts(&process.publish(1), 1) && accepts(&process.publish(2), 1));
        drop(process);
        let path = &machine.files()[0];
        let mut file = std::fs::read(path).expect("the point is stored");
        damage(&mut file);
        std::fs::write(path, file).expect("there is room");
        assert_eq!((machine.inherited(), path.exists()), (1, false));
    }
}

#[test]
fn a_copy_has_no_points_and_a_backup_leaves_them_out() {
    let (machine, _root) = machine();
    machine.start().publish(1);
    let copy = |script: &str, to: &Path| {
        let mut shell = Command::new("sh");
        shell.args(["-c", script]).arg(to).current_dir(&machine.state_dir);
        assert!(shell.status().expect("there is a shell").success());
        TestMachine { state_dir: to.to_owned(), ..machine.clone() }
    };
    for (script, files) in
        [("cp -a . $0", 1), ("cp -al . $0", 1), ("tar c --exclude-caches . | tar x -C $0", 0)]
    {
        let other = tempfile::tempdir().expect("a temporary directory");
        let copy = copy(script, other.path());
        assert_eq!((copy.files().len(), copy.inherited(), machine.inherited()), (files, 0, 1));
    }
}

#[test]
fn a_point_that_has_ended_is_erased() {
    let reasons: [fn(&Service, &PointClaim); 5] = [
        |_, point| point.end(),
        |service, _| service.table.retire_points(clock::now() + Duration::from_secs(60)),
        |service, _| {
            service.table.set_roles(&[(service.table.local_instances()[0].clone(), Role::Replaced)])
        },
        |service, _| {
            service.table.set_roles(&[(service.table.local_instances()[0].clone(), Role::Closed)])
        },
        |service, _| service.end_points().expect("the files can be removed"),
    ];
    for end in reasons {
        let (machine, _root) = machine();
        let process = machine.start();
        end(&process.service, &process.publish(1));
        assert!(process.claim_all().is_empty(), "a core that restarts finds nothing");
        assert!(process.poll() && machine.files().is_empty());
    }
}

#[test]
fn another_mode_erases_points_without_the_key_and_so_does_a_start_without_the_service() {
    let (machine, _root) = machine();
    machine.start().publish(1);
    drop(TestMachine { is_single_onion: true, ..machine.locked() }.start());
    assert_eq!(machine.inherited(), 0);
    machine.start().publish(1);
    for served in [vec![machine.keys.onion_address().to_string()], Vec::new()] {
        erase_unused_points(&machine.state_dir, &served).expect("the files can be removed");
        assert_eq!(machine.files().len(), served.len());
    }
}

#[test]
fn no_point_comes_back_that_a_removed_client_may_know() {
    let (public, _root) = machine();
    public.start().publish(1);
    let machine = TestMachine { is_private: true, ..public };
    assert_eq!(machine.inherited(), 0);
    let process = machine.start();
    process.publish(1);
    for name in ["alice", "bob"] {
        process.service.clients.add(name, generate().0).expect("the name is new");
    }
    process.poll();
    drop(process);
    assert_eq!(machine.inherited(), 1);
    // The crash comes before the writer's turn.
    machine.start().service.clients.remove("bob", false).expect("bob is a client");
    assert_eq!((machine.files().len(), machine.inherited()), (1, 0));
    machine.start().publish(1);
    std::fs::remove_file(machine.state_dir.join("clients/alice.auth")).expect("alice has a file");
    assert_eq!(machine.inherited(), 0);

    let node = TestMachine { is_node: true, ..machine };
    let old = node.start();
    old.publish(1);
    assert_eq!(node.take_over(&old).claim_all().len(), 1);
    assert_eq!(node.inherited(), 0, "the other nodes may have removed a client");
}

#[test]
fn a_client_that_is_added_while_the_keys_are_locked_leaves_no_point_for_after_its_removal() {
    let (public, _root) = machine();
    let machine = TestMachine { is_private: true, ..public };
    let process = machine.start();
    process.publish(1);
    process.keys.send_replace(machine.locked().keys);
    process.poll();
    assert_eq!(machine.files().len(), 1);
    process.service.clients.add("bob", generate().0).expect("the name is new");
    process.poll();
    drop(process);
    std::fs::remove_file(machine.state_dir.join("clients/bob.auth")).expect("bob has a file");
    assert_eq!(machine.inherited(), 0);
}

#[test]
fn locked_keys_delay_reading_and_writing() {
    let (machine, _root) = machine();
    machine.start().publish(1);
    let process = machine.locked().start();
    let _new = process.publish(2);
    assert_eq!((process.claim_all().len(), machine.files().len()), (0, 1));
    process.keys.send_replace(Arc::clone(&machine.keys));
    process.poll();
    assert_eq!((process.claim_all().len(), machine.files().len()), (1, 2));
    process.keys.send_replace(machine.locked().keys);
    process.service.erase_stored_points().expect("the files can be removed");
    process.stop();
    assert!(machine.files().is_empty());
}

#[test]
fn renewed_credentials_open_the_records_and_an_excerpt_does_not() {
    let (machine, _root) = machine();
    let ServiceKeys::Master(master) = &*machine.keys else { panic!("a machine has a master key") };
    let now = clock::wall();
    let with = |periods| {
        let window = Window::new(now, periods, 1440, 720).expect("the numbers are in range");
        let credentials = Credentials::derive(master, window).expect("the key can be blinded");
        TestMachine { keys: Arc::new(ServiceKeys::Credentials(credentials)), ..machine.clone() }
    };
    with(2).start().publish(1);
    assert_eq!([2, 3, 2].map(|periods| with(periods).inherited()), [1, 1, 0]);
}

#[test]
fn in_an_upgrade_one_process_is_active_and_one_serves_a_message() {
    let (machine, _root) = machine();
    let old = machine.start();
    let there = old.publish(0);
    let new = machine.take_over(&old);
    let here = &new.claim_all()[0];
    assert_eq!(here.place().slot, Some(0), "there was no gap");
    assert_eq!([old.phase(), new.phase()], [GenerationPhase::Yielded, GenerationPhase::Preparing]);
    new.service.set_points_deferred(false);
    assert_eq!(new.phase(), GenerationPhase::Active);
    let served = |point| Vec::from_iter((0..5000).map(|number| accepts(point, number)));
    let (by_old, by_new) = std::thread::scope(|scope| {
        let by_old = scope.spawn(|| served(&there));
        let by_new = served(here);
        (by_old.join().expect("no panic"), by_new)
    });
    assert!(by_old.iter().zip(by_new).all(|(old, new)| *old != new));
    old.service.table.retire_points(clock::now());
    old.stop();
    assert_eq!(machine.files().len(), 1, "the old process changes no file");
}

#[test]
fn an_old_process_that_dies_frees_one_slot_as_a_crash_does() {
    let (machine, _root) = machine();
    let old = machine.start();
    let _there = [0, 1].map(|slot| old.publish(slot));
    let new = machine.take_over(&old);
    drop(old);
    new.service.take_abandoned_points();
    let points = new.claim_all();
    assert_eq!(Vec::from_iter(points.iter().filter_map(|point| point.place().slot)), [1]);
    assert_eq!((points.len(), new.phase()), (2, GenerationPhase::Active));
}

#[test]
fn an_old_process_that_goes_on_follows_what_the_new_one_has_done() {
    let (machine, _root) = machine();
    let old = machine.start();
    let [kept, ended] = [1, 2].map(|slot| old.publish(slot));
    let new = machine.take_over(&old);
    new.service.set_points_deferred(false);
    new.service.table.point_store().claim(|place| place.slot == Some(2)).expect("inherited").end();
    let added = new.publish(2);
    new.stop();
    old.service.permit.clear(Reason::HandedOver);
    assert!(old.poll() && old.phase() == GenerationPhase::Active);
    assert!(kept.is_wanted_in(Some(1)) && !ended.is_wanted_in(Some(2)));
    assert!(old.claim_all()[0].keys.session_id() == added.keys.session_id());
    assert!(!machine.directory().join("synced").exists());
}

#[test]
fn a_point_that_hydra_closes_during_a_failed_upgrade_stays_closed() {
    let (machine, _root) = machine();
    let old = machine.start();
    old.publish(1);
    let new = machine.take_over(&old);
    old.service.table.set_roles(&[(old.service.table.local_instances()[0].clone(), Role::Closed)]);
    drop(new);
    old.service.permit.clear(Reason::HandedOver);
    assert!(old.poll() && old.claim_all().is_empty() && machine.files().is_empty());
}

#[test]
fn the_generations_of_a_reload_share_their_points() {
    let (machine, _root) = machine();
    let old = machine.start();
    let new = machine.prepare();
    let there = old.publish(0);
    new.service.inherit_points(
        Some(&old.service),
        &machine.state_dir,
        FileMask::default(),
        &machine.keys,
    );
    let here = &new.claim_all()[0];
    here.end();
    assert_eq!([old.phase(), new.phase()], [GenerationPhase::Active, GenerationPhase::Preparing]);
    let new = new.begin(false);
    there.end();
    assert_eq!([old.phase(), new.phase()], [GenerationPhase::Yielded, GenerationPhase::Active]);
    assert!(here.is_wanted_in(Some(0)), "only the active generation ends a point");
    assert!(accepts(&there, 1) && !accepts(here, 1));
}

#[test]
fn on_a_full_disk_a_point_serves_on_and_is_stored_again_when_there_is_room() {
    let Some((disk, machine)) = machine_on_small_disk() else { return };
    let old = machine.start();
    let there = old.publish(1);
    let new = machine.take_over(&old);
    let here = &new.claim_all()[0];
    let filling = disk.fill();
    assert!((0..5000).all(|number| accepts(here, number) && !accepts(here, number)));
    assert!(machine.prepare().claim_all().is_empty(), "a crash now leaves no point");
    assert!(!accepts(&there, 4999) && !new.poll());
    std::fs::remove_file(filling).expect("the file was made");
    assert!(new.poll());
    drop(new);
    let next = machine.start();
    let again = &next.claim_all()[0];
    assert!(!accepts(again, 4999) && accepts(again, 5000));
}

#[test]
fn on_a_full_disk_an_upgrade_keeps_a_point_and_a_start_does_not() {
    let Some((disk, machine)) = machine_on_small_disk() else { return };
    let old = machine.start();
    let there = old.publish(1);
    disk.fill();
    let new = machine.take_over(&old);
    assert_eq!(new.claim_all().len(), 1);
    drop((there, old, new));
    assert_eq!(machine.files().len(), 1);
    assert_eq!((machine.inherited(), machine.files().len()), (0, 0));
}

#[test]
fn only_published_points_are_shared_and_renewed_and_a_renewal_outlives_the_process() {
    let (machine, _root) = machine();
    let process = machine.start();
    let service = &process.service;
    let old = process.publish(0);
    let standby = KnownPoint::new(PointKeys::generate(), old.relay.clone(), old.place());
    let standby = service.table.point_store().add(standby);
    service.renew_published_points();
    assert_eq!([old.place().slot, standby.place().slot], [None, Some(0)]);
    let new = process.publish(0);
    let id = |point: &PointClaim| crate::descriptor::short_point_id(&point.keys.session_id());
    let shared = || Vec::from_iter(service.points_to_share().iter().map(|point| point.id));
    assert_eq!(shared(), [id(&new), id(&old)]);
    new.end();
    assert_eq!(shared(), [id(&old)]);
    let inherited = machine.take_over(&process).claim_all();
    assert!(inherited.iter().any(|point| id(point) == id(&old) && point.place().slot.is_none()));
}
