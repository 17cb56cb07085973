//! Upgrades whose old process dies or hangs, and upgrades into another network namespace.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::process::Child;
use std::time::Duration;

use nix::sys::signal::{Signal, kill};
use rustbalance_lab::open_loop::OpenLoop;
use rustbalance_lab::{Lab, Latency, Log, Size, skipped, wait_until};
use rustbalance_types::clock;
use support::recovery::served_again;
use support::service::{Service, Spec, state_dir};
use support::upgrading::process;

const RATIONED: &str = "circuits are rationed";

/// A process that was started with `--take-over`, as a second container is. Killed when dropped.
struct NewProcess {
    child: Child,
    log: Log,
}

impl NewProcess {
    /// While the file `hold` exists, the process does not finish the upgrade.
    fn start(lab: &Lab, service: &Service, hold: Option<&Path>) -> NewProcess {
        let mut command = lab.command(support::binary());
        command.args(["run", "--take-over", "--config"]);
        command.arg(state_dir(service).with_file_name("rustbalance.toml"));
        command.envs(hold.map(|file| ("RUSTBALANCE_FAULT", format!("unready:{}", file.display()))));
        let (child, log) = lab.spawn_logged(&mut command).expect("the binary was built");
        NewProcess { child, log }
    }

    fn wait_for(&self, text: &str) {
        wait_until(text, 120, || self.log.text().contains(text).then_some(()))
            .unwrap_or_else(|error| panic!("{error}\n{}", self.log.text()));
    }

    fn signal(&self, signal: Signal) {
        kill(process(self.child.id().into()), signal).expect("it runs");
    }
}

impl Drop for NewProcess {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

/// The files of a service's points.
fn stored_points(service: &Service) -> BTreeSet<PathBuf> {
    let list = |directory: &Path| std::fs::read_dir(directory).into_iter().flatten().flatten();
    let files = list(&state_dir(service).join("points")).flat_map(|address| list(&address.path()));
    files.map(|file| file.path()).collect()
}

/// The old process gets `signal` once the new one has logged `step`. The new one must then replace
/// a point, and serve a client that has the old descriptor. C tor's client avoids a failed point
/// for two minutes.
fn old_process_fails(signal: Signal, step: &str) -> String {
    let lab = Lab::shared(Size::Full).expect("a lab can be had");
    let service = Service::start(&lab, &Spec { instances: 1, ..Spec::default() });
    let client = lab.client("returning").expect("a client starts");
    let client = client.with_timeout(Duration::from_secs(15));
    served_again(&client, &service, 60);
    let has_all = || Some(stored_points(&service)).filter(|points| points.len() == 3);
    let before = wait_until("the points are stored", 60, has_all).expect("they are published");
    let hold = tempfile::NamedTempFile::new().expect("a temporary file can be made");
    let new = NewProcess::start(&lab, &service, Some(hold.path()));
    new.wait_for(step);
    // While the new process is stopped, the client tries every point in vain.
    new.signal(Signal::SIGSTOP);
    service.signal(signal);
    client.fetch_fresh(&service.onion, 80, "/").expect_err("no process serves");
    drop(hold);
    new.signal(Signal::SIGCONT);
    let resumed = clock::now();
    let is_served = || client.fetch_fresh(&service.onion, 80, "/").ok();
    wait_until("the client is served", 75, is_served)
        .unwrap_or_else(|error| panic!("{error}\n{}", new.log.text()));
    println!("served {:?} after the new process went on", clock::since(resumed));
    let is_renewed = || (stored_points(&service).difference(&before).count() > 0).then_some(());
    wait_until("a point is replaced", 60, is_renewed)
        .unwrap_or_else(|error| panic!("{error}\n{}", new.log.text()));
    assert!(stored_points(&service).is_superset(&before), "{}", new.log.text());
    served_again(&client, &service, 60);
    new.log.text()
}

#[test]
fn an_old_process_that_dies_early_in_an_upgrade_costs_what_a_crash_costs() {
    let log = old_process_fails(Signal::SIGKILL, "using the links of the old process");
    assert!(log.contains("the old process has ended early"), "{log}");
}

#[test]
fn an_old_process_that_dies_late_in_an_upgrade_costs_what_a_crash_costs() {
    let log = old_process_fails(Signal::SIGKILL, "\nready\n");
    assert!(log.contains("the old process has ended early"), "{log}");
}

#[test]
fn the_links_of_an_old_process_that_hangs_are_replaced() {
    let log = old_process_fails(Signal::SIGSTOP, "\nready\n");
    assert!(log.contains("the old process does not hand a link over"), "{log}");
}

/// Two upgrades under one new client a second. The first stays in its network namespace, as in a
/// pod. The second goes into another one, and the first namespace then loses its network.
#[test]
fn links_pass_within_a_network_namespace_and_not_into_another() {
    if !nix::unistd::geteuid().is_root() {
        return skipped("a network namespace needs root");
    }
    let lab = Lab::shared(Size::Full).expect("a lab can be had");
    let pages = lab.pattern_backend().expect("the lab's directory is writable");
    let namespace = || lab.far(Latency::ms(5, 0)).expect("root can make a namespace");
    let (first, first_network) = namespace();
    let (second, second_network) = namespace();
    let top_lines = "drain_s = 3".to_owned();
    let spec = Spec { backends: vec![pages], top_lines, ..Spec::default() };
    let service = Service::start(&first, &spec);
    let client = lab.client("containers").expect("a client starts");
    let load = OpenLoop::start(&[client], &service.onion, 1);
    let wait_for_clients = |count: usize| {
        let enough = load.offered() + count;
        wait_until("clients come", 60, || (load.offered() >= enough).then_some(())).expect("load");
    };
    wait_for_clients(5);

    let before = first_network.reached();
    let beside = NewProcess::start(&first, &service, None);
    beside.wait_for("the old process has ended");
    assert!(!service.log().contains(RATIONED), "{}", service.log());
    let later = first_network.reached().split_off(before.len());
    assert!(!later.iter().any(|relay| before.contains(relay)), "{before:?}, then {later:?}");

    let elsewhere = NewProcess::start(&second, &service, None);
    elsewhere.wait_for("took over: ");
    let log = elsewhere.log.text();
    assert!(log.contains("another network namespace") && !log.contains("using the links"), "{log}");
    assert!(!second_network.reached().is_empty(), "{log}");
    // The old process has rationed its circuits from the start, and not only at its end.
    beside.wait_for("the new process opens links in another way");
    elsewhere.wait_for("the old process takes no new clients");
    elsewhere.wait_for("the old process has ended");
    drop(first_network);
    wait_for_clients(10);

    let mut requests = load.finish();
    let failed: Vec<_> = requests.iter().filter_map(|one| one.result.as_ref().err()).collect();
    assert!(failed.is_empty(), "{failed:?}\n{}", elsewhere.log.text());
    requests.sort_by_key(|request| request.ended);
    let gap = requests.windows(2).map(|pair| pair[1].ended - pair[0].ended).max();
    println!("{} requests, none failed; longest time between two pages: {gap:?}", requests.len());
}
