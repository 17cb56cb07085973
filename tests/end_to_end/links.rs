//! Links to real relays pass from process to process, seen from the way between them.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, Ordering};

use nix::sys::signal::{Signal, kill};
use rustbalance_lab::client::fresh_user;
use rustbalance_lab::measure::has_ended;
use rustbalance_lab::{Far, Lab, Latency, skipped, wait_until};
use support::over::OverAtLast;
use support::program::Place;
use support::running::Process;

use crate::service::{Service, Spec, echo, echoes, reaches};
use crate::upgrading::{process, serving, take_over, with_other_links};

const RATIONED: &str = "circuits are rationed";

fn spec(turbo_lines: &str) -> Spec {
    Spec {
        backends: vec![echo()],
        top_lines: "drain_s = 300".to_owned(),
        turbo_lines: turbo_lines.to_owned(),
        ..Spec::default()
    }
}

/// A service whose connections to relays are counted.
fn start(spec: &Spec) -> Option<(Lab, Far, Service)> {
    if !nix::unistd::geteuid().is_root() {
        skipped("a network namespace needs root");
        return None;
    }
    let (lab, far) = crate::lab().0.far(Latency::ms(5, 0)).expect("root can make a namespace");
    far.reach(spec.backends[0].parse().expect("an address")).expect("the namespace is new");
    let service = Service::start(&lab, spec);
    Some((lab, far, service))
}

fn wait_for_log(service: &Service, text: &str, times: usize) {
    wait_until(text, 90, || (service.log().matches(text).count() >= times).then_some(()))
        .unwrap_or_else(|error| panic!("{error}\n{}", service.log()));
}

/// Upgrade twice while a stream moves bytes both ways, and return the relays that were dialled
/// again. The second new process is stopped while the old one's stream goes through it.
fn dialled_again_in_two_upgrades(lab: &Lab, far: &Far, service: &Service) -> Vec<String> {
    let (_, client) = crate::lab();
    let before = far.reached();
    for turn in 1..=2 {
        let old = serving(service).expect("it answers");
        let mut stream = client.stream(&service.onion, 80, &fresh_user()).expect("it serves");
        let is_over = AtomicBool::new(false);
        let new = std::thread::scope(|scope| {
            scope.spawn(|| {
                while !is_over.load(Ordering::Relaxed) {
                    assert!(echoes(&mut stream, 20_000), "{}", service.log());
                }
            });
            let _over = OverAtLast(&is_over);
            take_over(lab, service)
        });
        kill(process(old), Signal::SIGTERM).expect("the open stream keeps it");
        wait_for_log(service, "the old process takes no new clients", turn);
        assert!(reaches(client, &service.onion), "{}", service.log());
        if turn == 2 {
            kill(process(new), Signal::SIGTERM).expect("it runs");
            wait_until("an end", 6, || has_ended(new).then_some(())).expect_err("a stream is open");
        }
        assert!(echoes(&mut stream, 100_000), "{}", service.log());
        drop(stream);
        match turn {
            1 => wait_for_log(service, "the old process has ended", 1),
            _ => wait_until("its end", 90, || has_ended(new).then_some(())).expect("it drains"),
        }
    }
    assert!(!service.log().contains(RATIONED), "{}", service.log());
    let later = far.reached().split_off(before.len());
    later.into_iter().filter(|relay| before.contains(relay)).collect()
}

#[test]
fn the_guards_of_two_stacks_see_no_second_link_and_open_streams_go_on() {
    let Some((lab, far, service)) = start(&spec("stacks = 2")) else { return };
    assert_eq!(dialled_again_in_two_upgrades(&lab, &far, &service), [""; 0], "{}", service.log());
}

#[test]
fn direct_links_pass_too() {
    let single = "circuits = \"native\"\n[single_onion]\nenabled = true\nlocation_is_public = true";
    let Some((lab, far, service)) = start(&spec(single)) else { return };
    assert_eq!(dialled_again_in_two_upgrades(&lab, &far, &service), [""; 0], "{}", service.log());
}

#[test]
fn circuits_are_rationed_where_the_settings_of_links_have_changed() {
    let spec = Spec { instances: 1, ..spec("") };
    let Some((lab, far, service)) = start(&spec) else { return };
    service.configure(&lab, &with_other_links(&spec));
    take_over(&lab, &service);
    assert!(service.log().contains(RATIONED), "{}", service.log());
    let reached = far.reached();
    assert!(BTreeSet::from_iter(&reached).len() < reached.len(), "{reached:?}");
}

#[test]
fn an_upgrade_that_loses_a_guards_link_fails_before_a_second_one_opens() {
    let Some((lab, far, service)) = start(&spec("")) else { return };
    let before = far.reached();
    // No circuit is built over so slow a way, so the new process does not become ready.
    far.set(Latency::ms(20_000, 0));
    service.signal(Signal::SIGUSR2);
    wait_for_log(&service, "using the links of the old process", 1);
    before.iter().for_each(|relay| far.reset(relay));
    far.set(Latency::default());
    wait_for_log(&service, "a link to a guard has closed during the upgrade", 1);
    wait_for_log(&service, "this process continues", 1);
    let is_served = || reaches(&crate::lab().1, &service.onion).then_some(());
    wait_until("the points are back", 120, is_served).expect("the old process dials again");
    take_over(&lab, &service);
    let later = far.reached().split_off(before.len());
    assert_eq!(BTreeSet::from_iter(&later).len(), later.len(), "{later:?}");
}

/// The process has no service, so the upgrade waits neither for a point nor for a descriptor.
#[test]
fn an_upgrade_after_which_no_guard_could_be_reached_fails() {
    if !nix::unistd::geteuid().is_root() {
        return skipped("a network namespace needs root");
    }
    let (lab, far) = crate::lab().0.far(Latency::ms(5, 0)).expect("root can make a namespace");
    let place = Place::new();
    let configure = |spec: &Spec| {
        place.configure(&format!(
            "state_dir = 'state'\n[control]\nlisten = 'unix:control.sock'\n\
             cookie_file = 'cookie'\n[turbo]\ninstances = 1\n{}\n{}",
            spec.turbo_lines,
            lab.arti_toml()
        ))
    };
    let mut command = lab.command(support::binary());
    command.args(["run", "--config"]).arg(configure(&Spec::default()));
    let process = Process::spawn(&place, command);
    let has_guard = || {
        let status = rustbalance_admin::client::status(&place.path("state/admin.sock")).ok()?;
        let mut links = status.links.iter();
        links.any(|link| link.purpose.as_deref() == Some("guard")).then_some(status.pid)
    };
    let old = wait_until("a link to a guard", 90, has_guard).expect("it dials the guards");

    // The open links go on, but they do not pass, and no other link opens.
    far.refuse_ipv4();
    configure(&with_other_links(&Spec::default()));
    let mut upgrade = lab.command(support::binary());
    let done = upgrade.args(["upgrade", "--socket"]).arg(place.path("state/admin.sock")).output();
    let done = done.expect("the binary was built");
    let said = String::from_utf8_lossy(&done.stderr);
    assert_eq!(done.status.code(), Some(1), "{said}\n{}", process.read("err"));
    assert!(said.contains("no link to a guard") && said.contains("refused"), "{said}");
    assert_eq!(has_guard(), Some(old), "{}", process.read("err"));
}
