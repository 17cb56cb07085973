//! Links to real relays pass from process to process, seen from the way between them.

use std::collections::BTreeSet;
use std::time::Duration;

use kit::{
    Answer, Config, Json as _, Lab, Place, Process, Signal, Value, assert_has, assert_lacks, echo,
    echoes, has_ended, reaches, send_signal,
};
use rustbalance_lab::measure::links;
use rustbalance_lab::{Far, Latency};
use support::upgrading::OTHER_LINKS;

use crate::scene::{NATIVE, Steps as _, client, far};

const RATIONED: &str = "circuits are rationed";
const NEAR: Latency = Latency::ms(5, 0);

/// Starts a service in front of an echo, whose connections to relays are counted.
fn start(config: Config) -> Option<(Lab, Far, Process)> {
    let ((lab, far), backend) = (far(NEAR)?, echo());
    far.reach(backend.parse().expect("the echo has an address")).expect("the namespace is new");
    let service = config.backends([backend]).with("drain_s = 300").start(&lab);
    Some((lab, far, service))
}

/// Upgrades twice while a stream moves bytes both ways, and asserts that no relay is dialled
/// again. The second new process is stopped while the old one's stream goes through it.
fn upgrade_twice(service: &Process, far: &Far) {
    let before = far.reached();
    for round in 1..=2 {
        let (old, mut stream) = (service.serving().expect("a process answers"), service.open());
        let new = std::thread::scope(|scope| {
            let upgrade = scope.spawn(|| service.take_over());
            while !upgrade.is_finished() {
                assert!(echoes(&mut stream, 20_000), "{}", service.log());
            }
            upgrade.join().expect("the upgrade succeeds")
        });
        send_signal(old, Signal::SIGTERM);
        service.wait_for_logs("the old process takes no new clients", round, 90);
        assert!(reaches(client(), &service.onion), "{}", service.log());
        if round == 2 {
            send_signal(new, Signal::SIGTERM);
            kit::pause(Duration::from_secs(6));
            assert!(!has_ended(new), "a stream is open");
        }
        assert!(echoes(&mut stream, 100_000), "{}", service.log());
        drop(stream);
        match round {
            1 => service.wait_for_log("the old process has ended", 90),
            _ => service.wait_until("the new process ends", 90, || has_ended(new)),
        }
    }
    assert_lacks(&service.log(), &[RATIONED]);
    let mut again = far.reached().split_off(before.len());
    again.retain(|relay| before.contains(relay));
    assert_eq!(again, [""; 0], "{}", service.log());
}

#[test]
fn the_guards_of_two_stacks_see_no_second_link_and_open_streams_go_on() {
    let Some((_lab, far, service)) = start(Config::new().with("turbo.stacks = 2")) else { return };
    upgrade_twice(&service, &far);
}

#[test]
fn direct_links_pass_too() {
    let Some((lab, far, service)) = start(Config::new().with(NATIVE).single_onion()) else {
        return;
    };
    // A link in its handshake cannot pass.
    service.wait_for("every connection is an open link", 60, |status| {
        let direct = status["direct_links"].number() as usize;
        let connections = links(service.pid(), lab.relays()).len();
        direct > 0 && connections == direct + status["links"].list().len()
    });
    upgrade_twice(&service, &far);
}

#[test]
fn circuits_are_rationed_where_the_settings_of_links_have_changed() {
    let Some((_lab, far, service)) = start(Config::new().instances(1)) else { return };
    service.configure(&service.config.clone().with(OTHER_LINKS));
    service.take_over();
    assert_has(&service.log(), &[RATIONED]);
    let reached = far.reached();
    assert!(BTreeSet::from_iter(&reached).len() < reached.len(), "{reached:?}");
}

#[test]
fn an_upgrade_that_loses_a_guards_link_fails_before_a_second_one_opens() {
    let Some((_lab, far, service)) = start(Config::new()) else { return };
    let before = far.reached();
    // No circuit is built over so slow a way, so the new process does not become ready.
    far.set(Latency::ms(20_000, 0));
    service.signal(Signal::SIGUSR2);
    service.wait_for_log("using the links of the old process", 90);
    before.iter().for_each(|relay| far.reset(relay));
    far.set(Latency::default());
    service.wait_for_log("a link to a guard has closed during the upgrade", 90);
    service.wait_for_log("this process continues", 90);
    service.wait_until_reached(client(), &service.onion);
    service.take_over();
    let later = far.reached().split_off(before.len());
    assert_eq!(BTreeSet::from_iter(&later).len(), later.len(), "{later:?}");
}

/// The process has no service, so the upgrade waits neither for a point nor for a descriptor.
#[test]
fn an_upgrade_after_which_no_guard_could_be_reached_fails() {
    let Some((lab, far)) = far(NEAR) else { return };
    let control = "[control]\nlisten = 'unix:control.sock'\ncookie_file = 'cookie'";
    let config = Config::bare().instances(1).with(control);
    let process = config.launch(&lab, &Place::new());
    let has_guard =
        |status: &Value| status["links"].list().iter().any(|it| it["purpose"] == "guard");
    process.wait_for("a link to a guard", 90, has_guard);

    // The open links go on, but they do not pass, and no other link opens.
    far.refuse_ipv4();
    process.configure(&config.with(OTHER_LINKS));
    // The new process reports to the command only within its network namespace.
    let mut upgrade = lab.command(kit::binary());
    Answer::of(upgrade.args(["upgrade", "--socket"]).arg(process.socket()))
        .fails(1, &["no link to a guard", "refused"]);
    let status = process.status();
    assert!(has_guard(&status) && status["pid"] == process.pid(), "{}", process.report());
}
