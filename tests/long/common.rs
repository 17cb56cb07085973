//! The steps that many long tests share: labs, clients, web servers, and the count of lost clients.

use std::ops::RangeBounds;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};

use kit::{
    Answer, Client, Config, Json as _, Lab, LabOptions, Process, Program, Tally, Value, Visitors,
    clock, eventually, fresh_user, pause,
};
use nix::sched::{CloneFlags, unshare};
use rustbalance_lab::client::Stirring;
use rustbalance_lab::rough::PATIENCE;
use rustbalance_lab::{Nginx, OnionService, OnionServiceSpec, Size};

/// Longest wait for a program that builds or installs: the time limit of a long test.
const BUILD_SECONDS_MAX: u64 = 4 * 3600;

pub(crate) const fn secs(seconds: u64) -> Duration {
    Duration::from_secs(seconds)
}

pub(crate) fn pause_until(time: Instant) {
    pause(time.saturating_duration_since(clock::now()));
}

/// Returns the number in a variable of the environment, or `default`.
pub(crate) fn variable_or(name: &str, default: u64) -> u64 {
    std::env::var(name).map_or(default, |text| text.parse().expect("the variable is a number"))
}

/// Runs a command that has to succeed, however long it builds. Returns both outputs.
#[track_caller]
pub(crate) fn run(command: &mut Command) -> String {
    let answer = Program::start(command).finish(BUILD_SECONDS_MAX);
    assert_eq!(answer.code, 0, "{command:?}\n{}{}", answer.out, answer.err);
    answer.out + &answer.err
}

/// Runs a script of `sh -e`, which has to succeed.
#[track_caller]
pub(crate) fn shell(script: &str) -> String {
    Answer::of(Command::new("sh").args(["-ec", script])).ok()
}

/// Returns the one file in `directory` whose name has this ending.
pub(crate) fn file_ending(directory: &Path, ending: &str) -> PathBuf {
    let mut files = directory.read_dir().into_iter().flatten().flatten().map(|file| file.path());
    let found = files.find(|path| path.to_string_lossy().ends_with(ending));
    found.unwrap_or_else(|| panic!("no {ending} in {}", directory.display()))
}

/// Returns the lab that the environment names, or a new one of 9 relays.
pub(crate) fn small_lab() -> Lab {
    Lab::shared(Size::Small).expect("a lab can be had")
}

/// As [`small_lab`], with 16 relays.
pub(crate) fn full_lab() -> Lab {
    Lab::shared(Size::Full).expect("a lab can be had")
}

/// Returns the options of a lab with 16 relays.
pub(crate) fn full() -> LabOptions {
    LabOptions { size: Size::Full, ..LabOptions::default() }
}

/// Starts a lab that no other test uses.
pub(crate) fn own_lab(options: LabOptions) -> Lab {
    Lab::start(LabOptions { quiet: true, ..options }).expect("a lab starts")
}

/// Gives this thread and its children a network of their own, which ends with them. Returns `None`,
/// and the test is skipped, where that is refused.
pub(crate) fn own_network() -> Option<()> {
    let unshared = unshare(CloneFlags::CLONE_NEWNET);
    unshared.map_err(|refused| kit::skipped(format!("no namespaces: {refused}"))).ok()?;
    shell("ip link set lo up");
    Some(())
}

pub(crate) fn new_client(lab: &Lab, name: &str) -> Client {
    lab.client(name).expect("a client starts")
}

/// Has relays tell each other at once which circuits are gone. On idle links they hold DESTROY
/// cells back, so the points of an ended process seem to live.
pub(crate) fn stir(lab: &Lab, client: &Client) -> Stirring {
    client.stirring(lab.relays()).expect("tor answers")
}

/// Makes a client forget its descriptors. tor puts that off within ten seconds of the last time.
pub(crate) fn forget(client: &Client) {
    client.control().and_then(|mut tor| tor.new_identity()).expect("tor answers");
}

/// Starts an nginx with these files. It ends with the lab.
pub(crate) fn website(lab: &Lab, files: &[(&str, &[u8])]) -> Nginx {
    let root = lab.dir().join(fresh_user());
    std::fs::create_dir_all(root.join("logged")).expect("the lab's directory is writable");
    files.iter().for_each(|(name, contents)| kit::write(root.join(name), contents));
    lab.nginx(&root).expect("nginx starts")
}

pub(crate) fn random_bytes(count: usize) -> Vec<u8> {
    let mut bytes = vec![0; count];
    rand::fill(&mut bytes[..]);
    bytes
}

pub(crate) fn pattern_backend(lab: &Lab) -> String {
    lab.pattern_backend().expect("the backend listens")
}

/// Offers the pattern backend at a port of loopback, until the result is dropped.
pub(crate) fn pattern_backend_at(lab: &Lab, port: u16) -> Program {
    let listen = format!("TCP-LISTEN:{port},bind=127.0.0.1,fork,backlog=128");
    lab.spawn(lab.command("socat").args([listen, pattern_backend(lab)]))
}

/// Starts an onion service of C tor with its defaults, and with these further lines.
pub(crate) fn c_tor(lab: &Lab, backend: impl ToString, extra: &str) -> OnionService {
    let ports = vec![(80, backend.to_string())];
    let spec = OnionServiceSpec { ports, vanguards_lite: true, extra: extra.to_owned() };
    lab.onion_service(&spec).expect("C tor starts")
}

/// Starts a C tor instance of `onion`, as another machine would have it.
pub(crate) fn remote_instance(lab: &Lab, onion: &str, backend: impl ToString) -> OnionService {
    let spec = OnionServiceSpec::instance(vec![(80, backend.to_string())]);
    lab.balanced_service(&spec, onion).expect("the instance starts")
}

/// Adds a remote instance, whose points are looked at every 5 to 20 s.
pub(crate) fn with_remote(config: &Config, remote: &OnionService) -> Config {
    config.clone().service(format!(
        "remote_interval_min_s = 5\nremote_interval_max_s = 20\nremote = [{{ address = '{}' }}]",
        remote.hostname
    ))
}

/// Starts a process that has ended on its files again, and waits until it is ready.
#[track_caller]
pub(crate) fn start_again(lab: &Lab, process: &mut Process) {
    *process = process.config.start_in(lab, &process.place);
}

/// As [`start_again`], but waits for nothing.
pub(crate) fn launch_again(lab: &Lab, process: &mut Process) {
    *process = process.config.launch(lab, &process.place);
}

/// Stops a process, which has to end without an error.
#[track_caller]
pub(crate) fn stop(process: &Process, seconds: u64) {
    assert!(process.stop(seconds).success(), "{}", process.log());
}

/// Returns one of arti's state files, if it is there.
pub(crate) fn arti_state(process: &Process, file: &str) -> Option<Value> {
    serde_json::from_slice(&std::fs::read(process.state("arti/state/state").join(file)).ok()?).ok()
}

/// Returns whether each instance in a service's status has its three points.
pub(crate) fn has_all_points(service: &Value) -> bool {
    service["instances"].list().iter().all(|instance| instance["intro_points"] == 3)
}

/// Returns the HSDirs of the only service, if all hold its newest descriptor and no other process
/// has its key.
pub(crate) fn good_hsdirs(process: &Process) -> Option<Vec<Value>> {
    let found = kit::api(&process.socket(), "POST /api/v1/descriptors/verify", "{}", 180).ok()?;
    let hsdirs = found[0]["verification"]["hsdirs"].as_array()?;
    let are_good = !hsdirs.is_empty() && hsdirs.iter().all(|one| one["state"] == "newest");
    (are_good && found[0]["alarm"] == false).then(|| hsdirs.clone())
}

/// Begins `rate` visitors a second through one client, for the pattern backend.
pub(crate) fn visitors(client: &Client, onion: &str, rate: u32) -> Visitors {
    Visitors::pages(std::slice::from_ref(client), onion, rate)
}

/// Waits until so many further visits have begun.
#[track_caller]
pub(crate) fn offer(visitors: &Visitors, count: usize, seconds: u64) {
    let enough = visitors.offered() + count;
    eventually("more visitors come", seconds, || visitors.offered() >= enough);
}

/// Returns the visits that began within `span`. Those that took longer than [`PATIENCE`] are lost.
#[track_caller]
pub(crate) fn outcomes(visits: &Tally, span: impl RangeBounds<Instant>) -> Tally {
    visits.within(span).with_patience(PATIENCE)
}

/// Returns whether at most `percent` of the visits were lost.
pub(crate) fn loses_at_most(visits: &Tally, percent: usize) -> bool {
    100 * visits.lost() <= percent * visits.len()
}

/// Calls `work` for all `items` at once, on a thread each.
pub(crate) fn at_once<I: Send, T: Send>(
    items: impl IntoIterator<Item = I>,
    work: impl Fn(I) -> T + Sync,
) -> Vec<T> {
    std::thread::scope(|scope| {
        let threads = Vec::from_iter(items.into_iter().map(|item| scope.spawn(|| work(item))));
        threads.into_iter().map(|thread| thread.join().expect("no thread panics")).collect()
    })
}
