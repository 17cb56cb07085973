//! A running C tor service with client authorization and proof of work moves to RustBalance with a
//! printed configuration and no overlap, while a client fetches.

use std::process::Child;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use rustbalance_lab::client::random_file;
use rustbalance_lab::measure::has_ended;
use rustbalance_lab::{Client, Lab, OnionService, OnionServiceSpec, wait_until};
use support::program::Place;

/// The client's public key, as a service has it: Alice's in RFC 7748, section 6.1.
const PUBLIC: &str = "descriptor:x25519:QUQPACMJGCTVI5ELPXOLIPXXLIG36OQNEY4BV5HLUSUY5KU3JZVA\n";

/// Its secret key, as tor's control port takes it.
const SECRET: &str = "x25519:dwdtCnMYpX08FsFyUbJmRd9ML4frwJkqsXf7pR25LCo=";

/// Longest wait for a client.
const SECONDS_MAX: u64 = 120;

/// How long a client may try tor's points before the test asks what it holds.
const STALE_SECONDS: u64 = 60;

/// A process that is killed when dropped.
struct Killed(Child);

impl Drop for Killed {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

/// Ends the client's loop when dropped, also by a panic.
struct Stop<'flag>(&'flag AtomicBool);

impl Drop for Stop<'_> {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

/// A C tor service with proof of work and one authorized client.
fn private_service(lab: &Lab, backend: String) -> OnionService {
    let extra = "HiddenServicePoWDefensesEnabled 1\nHiddenServicePoWQueueRate 50".to_owned();
    let spec = OnionServiceSpec { ports: vec![(80, backend)], vanguards_lite: true, extra };
    let tor = lab.onion_service(&spec).expect("tor starts");
    std::fs::write(tor.hs_dir.join("authorized_clients/alice.auth"), PUBLIC).expect("it is ours");
    lab.restart_onion_service(&tor).expect("tor starts with the client's key")
}

/// Give a client the secret key.
fn authorize(client: &Client, onion: &str) {
    let command = format!("ONION_CLIENT_AUTH_ADD {} {SECRET}", onion.trim_end_matches(".onion"));
    client.control().and_then(|mut tor| tor.command(&command)).expect("tor takes the key");
}

/// The descriptor that a client holds, if it holds one.
fn held(client: &Client, onion: &str) -> Option<Vec<String>> {
    let command = format!("GETINFO hs/client/desc/id/{}", onion.trim_end_matches(".onion"));
    client.control().and_then(|mut tor| tor.command(&command)).ok()
}

/// Have a client forget tor's descriptor, which it must still hold. A relay may go on acknowledging
/// introductions for a point of the ended tor, and the client then asks for no other descriptor.
fn forget(client: &Client, onion: &str, of_tor: &[String]) {
    let still = held(client, onion).is_some_and(|now| now == of_tor);
    assert!(still, "the client has left tor's descriptor, and is not served");
    println!("the client kept tor's descriptor, and is given a new identity");
    client.control().and_then(|mut tor| tor.new_identity()).expect("tor takes the signal");
    // A new identity has no keys.
    authorize(client, onion);
}

/// The steps before tor stops: `import torrc`, `key import`, `check`.
fn prepare(lab: &Lab, tor: &OnionService) -> Place {
    let place = Place::new();
    let torrc = tor.hs_dir.with_file_name("torrc").display().to_string();
    let refused = place.rustbalance(&["import", "torrc", &torrc]);
    assert!(refused.code == 78 && refused.err.contains("public Tor network"), "{refused:?}");
    let without = "DirAuthority,TestingTorNetwork";
    let imported = place.rustbalance(&["import", "torrc", &torrc, "--without", without]);
    assert_eq!(imported.code, 0, "{imported:?}");
    place.configure(&format!("state_dir = \"state\"\n{}{}", imported.out, lab.arti_toml()));
    let command = imported.out.lines().find_map(|line| line.strip_prefix("#   rustbalance "));
    let copied = place.rustbalance(&Vec::from_iter(command.expect("one is printed").split(' ')));
    assert_eq!(copied.out.trim(), tor.hostname, "{copied:?}");
    let checked = place.rustbalance(&["check", "--config", "rustbalance.toml"]);
    assert_eq!(checked.code, 0, "{checked:?}");
    place
}

#[test]
fn a_private_service_with_proof_of_work_moves_from_c_tor_while_a_client_fetches() {
    let (lab, _) = crate::lab();
    let root = tempfile::tempdir().expect("a temporary directory can be made");
    let hash = random_file(root.path(), "page", 1024).expect("it can be written");
    let nginx = lab.nginx(root.path()).expect("nginx starts");
    let tor = private_service(lab, nginx.address.to_string());
    let onion = tor.hostname.as_str();
    let client = lab.client("authorized").expect("a client starts");
    let client = client.with_timeout(std::time::Duration::from_secs(20));
    authorize(&client, onion);
    let is_served = |client: &Client| {
        client.fetch_fresh(onion, 80, "/page").is_ok_and(|answer| answer.sha256() == hash)
    };
    let (served, lost, stopped) = (AtomicU32::new(0), AtomicU32::new(0), AtomicBool::new(false));
    let served_again = |what: &str, seconds: u64| {
        // The request that is under way may have been answered already.
        let enough = served.load(Ordering::Relaxed) + 2;
        wait_until(what, seconds, || (served.load(Ordering::Relaxed) >= enough).then_some(()))
    };

    let (place, _process) = std::thread::scope(|scope| {
        let _stop = Stop(&stopped);
        scope.spawn(|| {
            wait_until("the move ends", 4 * SECONDS_MAX, || {
                let count = if is_served(&client) { &served } else { &lost };
                count.fetch_add(1, Ordering::Relaxed);
                stopped.load(Ordering::Relaxed).then_some(())
            })
        });
        served_again("tor serves the client", SECONDS_MAX).expect("tor publishes");
        let place = prepare(lab, &tor);
        let of_tor = held(&client, onion).expect("the client has tor's descriptor");
        assert!(of_tor.concat().contains("revision-counter"), "{of_tor:?}");
        lost.store(0, Ordering::Relaxed);
        let pid = Pid::from_raw(i32::try_from(tor.pid).expect("pids are small"));
        kill(pid, Signal::SIGTERM).expect("tor runs");
        wait_until("tor ends", 60, || has_ended(tor.pid).then_some(())).expect("it ends");
        let mut command = lab.command(support::binary());
        command.args(["run", "--config"]).arg(place.path("rustbalance.toml"));
        let (child, log) = lab.spawn_logged(&mut command).expect("the binary was built");
        let process = Killed(child);
        let is_ready = || log.text().lines().any(|line| line == "ready").then_some(());
        wait_until("ready", SECONDS_MAX, is_ready)
            .and_then(|()| {
                served_again("the client finds the new points", STALE_SECONDS).or_else(|_| {
                    forget(&client, onion, &of_tor);
                    served_again("RustBalance serves the client", SECONDS_MAX)
                })
            })
            .unwrap_or_else(|error| panic!("{error}\n{}", log.text()));
        (place, process)
    });
    println!("requests that failed during the move: {lost:?}");

    let status = rustbalance_admin::client::status(&place.path("state/admin.sock"));
    let status = serde_json::to_value(status.expect("it answers")).expect("a status is JSON");
    let service = &status["services"][0];
    assert!(service["pow"]["enabled"] == true && service["clients"]["count"] == 1, "{service:#}");
    let stranger = lab.client("stranger").expect("a client starts");
    assert!(!is_served(&stranger), "a client without the key is served");
    authorize(&stranger, onion);
    wait_until("the key alone was missing", SECONDS_MAX, || is_served(&stranger).then_some(()))
        .expect("a new client with the key is served");
}
