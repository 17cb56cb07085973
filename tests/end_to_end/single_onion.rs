//! Single onion mode, with C tor's client.

use std::process::Command;

use nix::sys::signal::Signal;
use rustbalance_lab::wait_until;

use crate::service::{Service, Spec, echo, reaches, state_dir};

/// The table that switches the mode on.
const SINGLE: &str = "[single_onion]\nenabled = true\nlocation_is_public = true";

#[test]
fn clients_are_served_without_a_guard_once_the_address_is_confirmed() {
    let (lab, client) = crate::lab();
    let spec =
        |service_lines: String| Spec { backends: vec![echo()], service_lines, ..Spec::default() };
    let mut service = Service::start(lab, &Spec { vanguards: Some("lite"), ..spec(String::new()) });
    assert_eq!(service.status()["single_onion"], false);
    service.configure(lab, &spec(SINGLE.to_owned()));
    service.signal(Signal::SIGHUP);
    service.wait_for_log("[single_onion] cannot change", 30);
    service.signal(Signal::SIGTERM);
    service.wait(90);
    for command in ["check", "run"] {
        let file = state_dir(&service).with_file_name("rustbalance.toml");
        let mut run = Command::new(support::binary());
        let done = run.args([command, "--config"]).arg(file).output().expect("it was built");
        assert_eq!(done.status.code(), Some(78), "{done:?}");
        assert!(format!("{done:?}").contains("was served anonymously"), "{done:?}");
    }

    let confirmed = spec(format!("{SINGLE}\nconfirmed = [{:?}]", service.onion));
    let mut service = Service::start_in(lab, &confirmed, service.take_dir());
    assert!(service.log().contains("single onion mode"), "{}", service.log());
    let is_served = || reaches(client, &service.onion).then_some(());
    wait_until("a client is served", 120, is_served).expect("it is");
    let through_guards = || {
        let status = service.status();
        let cores = status["cores"].as_array().expect("a list").iter().skip(1);
        cores.filter_map(|core| core["circuits_started_total"].as_u64()).sum::<u64>()
    };
    let before = through_guards();
    let served = (0..30).filter_map(|_| is_served()).count();
    let status = service.status();
    assert!(served >= 28, "{served}: {status:#}\n{}", service.log());
    // arti builds a few ahead.
    assert!(through_guards() - before < 15, "{before}: {status:#}");
    assert_eq!(status["single_onion"], true);
    let links = status["links"].as_array().expect("a list").len() as u64;
    let direct = status["direct_links"].as_u64().expect("a number");
    assert!(direct >= 3 && direct + links <= lab.relays().len() as u64, "{status:#}");
    assert!(status["network"]["guards_last_day"].as_u64() <= Some(3), "{status:#}");

    // The way back is open, and says what it is worth.
    let files = service.take_dir();
    drop(service);
    let service = Service::start_closed(lab, &spec(String::new()), files);
    let status = wait_until("it answers", 60, || service.try_status()).expect("it starts");
    let reason = status["services"][0]["reason"].as_str().unwrap_or_default();
    assert!(
        reason.contains("not anonymous") && service.log().contains("not anonymous"),
        "{reason}"
    );
}
