//! The package of the next version, installed while a client fetches on fresh circuits.

use std::path::Path;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

use rustbalance_lab::{Lab, Size, wait_until};
use support::machine::Machine;

use super::made;

/// C tor's log line when it gives a request up by itself: at the start of a time period it may look
/// for a point in a descriptor that no longer has it. `docs/operating.md` has the rest.
const GIVEN_UP: &str = "Unable to find introduction point for service";
/// Requests before the upgrade and after it, at least.
const REQUESTS_EACH: usize = 5;
/// Longest wait for the old process to go: both build circuits slowly, and it drains.
const UPGRADE_SECONDS_MAX: u64 = 240;

#[test]
fn the_next_package_takes_over_from_the_running_service_without_a_failed_request() {
    let shared = Path::new(env!("CARGO_TARGET_TMPDIR"));
    let Some(machine) = Machine::with_systemctl(shared, true) else { return };
    let lab = Lab::shared(Size::Small).expect("a lab can be had");
    let dir = tempfile::tempdir().expect("a temporary directory can be made");
    let said = dir.path().join("client.log");
    let torrc = format!("Log [rend]info file {}", said.display());
    let client = lab.client_with("upgrades", &torrc).expect("a client starts");

    let (package, config) = (made(".deb"), "/etc/rustbalance/rustbalance.toml");
    machine.does(&format!(
        "dpkg --install {} && sed -i '1i drain_s = 5' {config} && cat >>{config} <<'END'\n{}\nEND",
        package.display(),
        lab.arti_toml()
    ));
    machine.does("systemctl start rustbalance");
    let onion = machine.does("rustbalance status --json | jq -r '.services[0].onion'");
    let old = machine.does("cat /run/rustbalance.pid").trim().to_owned();
    let log = || machine.run("cat /run/rustbalance.log").text;

    let (over, ended) = (AtomicBool::new(false), AtomicUsize::new(0));
    let failed = std::thread::scope(|scope| {
        let fetch = scope.spawn(|| {
            let mut failed = Vec::new();
            while !over.load(Ordering::Relaxed) {
                if let Err(error) = client.fetch_fresh(onion.trim(), 80, "/") {
                    failed.push(format!("{error:#}"));
                }
                ended.fetch_add(1, Ordering::Relaxed);
            }
            failed
        });
        let served = |more: usize| {
            let enough = ended.load(Ordering::Relaxed) + more;
            let served = || (ended.load(Ordering::Relaxed) >= enough).then_some(());
            wait_until("clients go on", 120, served).map_err(|error| error.to_string())
        };
        let upgraded = served(REQUESTS_EACH).and_then(|()| {
            machine.does(&format!("dpkg --install {}", machine.next_version(&package)));
            let gone = || (machine.run(&format!("kill -0 {old}")).code != Some(0)).then_some(());
            let gone = wait_until("the old process ends", UPGRADE_SECONDS_MAX, gone);
            gone.map_err(|error| error.to_string())?;
            served(REQUESTS_EACH)
        });
        over.store(true, Ordering::Relaxed);
        let failed = fetch.join().expect("the client does not panic");
        upgraded.unwrap_or_else(|error| panic!("{error}\n{}", log()));
        failed
    });
    machine
        .does("rustbalance status --ready && cmp /proc/$(systemctl show)/exe /usr/bin/rustbalance");
    let given_up =
        std::fs::read_to_string(&said).expect("it was written").matches(GIVEN_UP).count();
    println!("{} requests, {} failed", ended.into_inner(), failed.len());
    assert!(failed.len() <= given_up, "{failed:?}\n{}", log());
}
