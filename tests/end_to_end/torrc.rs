//! A running C tor service with client authorization and proof of work moves to RustBalance with a
//! printed configuration and no overlap, while a client fetches.

use std::time::Duration;

use kit::{
    Client, Place, Process, Signal, Visitors, eventually, has_ended, send_signal, wait_until,
};
use rustbalance_lab::OnionService;

use crate::scene::{Site, c_tor, lab, newcomer};

/// The client's public key, as a service has it: Alice's in RFC 7748, section 6.1.
const PUBLIC: &str = "descriptor:x25519:QUQPACMJGCTVI5ELPXOLIPXXLIG36OQNEY4BV5HLUSUY5KU3JZVA\n";

/// Its secret key, as tor's control port takes it.
const SECRET: &str = "x25519:dwdtCnMYpX08FsFyUbJmRd9ML4frwJkqsXf7pR25LCo=";

/// Longest wait for a client.
const SECONDS_MAX: u64 = 120;

/// How long a client may try tor's points before the test asks what it holds.
const STALE_SECONDS: u64 = 60;

/// Starts a C tor service with proof of work and one authorized client.
fn private_service(backend: &str) -> OnionService {
    let tor = c_tor(80, backend, "HiddenServicePoWDefensesEnabled 1\nHiddenServicePoWQueueRate 50");
    kit::write(tor.hs_dir.join("authorized_clients/alice.auth"), PUBLIC);
    lab().restart_onion_service(&tor).expect("tor starts with the client's key")
}

/// Gives a client the secret key.
fn authorize(client: &Client, onion: &str) {
    let command = format!("ONION_CLIENT_AUTH_ADD {} {SECRET}", &onion[..56]);
    client.control().and_then(|mut tor| tor.command(&command)).expect("tor takes the key");
}

/// Returns the descriptor that a client holds, if it holds one.
fn held(client: &Client, onion: &str) -> Option<String> {
    let command = format!("GETINFO hs/client/desc/id/{}", &onion[..56]);
    Some(client.control().and_then(|mut tor| tor.command(&command)).ok()?.concat())
}

/// Has a client forget tor's descriptor, which it must still hold. A relay may go on acknowledging
/// introductions for a point of the ended tor, and the client then asks for no other descriptor.
fn forget(client: &Client, onion: &str, of_tor: &str) {
    let is_held = held(client, onion).is_some_and(|now| now == of_tor);
    assert!(is_held, "the client has left tor's descriptor, and is not served");
    println!("the client kept tor's descriptor, and is given a new identity");
    client.control().and_then(|mut tor| tor.new_identity()).expect("tor takes the signal");
    // A new identity has no keys.
    authorize(client, onion);
}

/// The steps before tor stops: `import torrc`, `key import`, `check`.
fn prepare(tor: &OnionService) -> Place {
    let place = Place::new();
    let import = format!("import torrc {}", tor.hs_dir.with_file_name("torrc").display());
    place.rustbalance(&import).fails(78, &["public Tor network"]);
    let imported = place.rustbalance(import + " --without DirAuthority,TestingTorNetwork").ok();
    place.configure(format!("state_dir = \"state\"\n{imported}{}", lab().arti_toml()));
    let command = imported.lines().find_map(|line| line.strip_prefix("#   rustbalance "));
    assert_eq!(place.rustbalance(command.expect("one is printed")).ok().trim(), tor.hostname);
    place.run("check").ok();
    place
}

fn fetch(client: &Client, onion: &str) -> anyhow::Result<()> {
    anyhow::ensure!(client.fetch_fresh(onion, 80, "/who")?.body == b"site", "another page");
    Ok(())
}

/// Waits until a request is served that begins from now on.
fn served_again(visitors: &Visitors, seconds: u64) -> anyhow::Result<()> {
    let now = kit::clock::now();
    wait_until("the client is served", seconds, || {
        let tally = visitors.take_ended();
        tally.failures().for_each(|visit| println!("lost: {visit:?}"));
        tally.iter().any(|visit| visit.begun >= now && visit.result.is_ok()).then_some(())
    })
}

#[test]
fn a_private_service_with_proof_of_work_moves_from_c_tor_while_a_client_fetches() {
    let site = Site::named("site");
    let tor = private_service(&site.address());
    let onion = &tor.hostname;
    let client = newcomer("authorized").with_timeout(Duration::from_secs(20));
    authorize(&client, onion);
    let visitor = (client.clone(), onion.clone());
    let visitors =
        Visitors::paced(Duration::from_millis(50), move || fetch(&visitor.0, &visitor.1));
    served_again(&visitors, SECONDS_MAX).expect("tor publishes");
    let place = prepare(&tor);
    let of_tor = held(&client, onion).expect("the client has tor's descriptor");
    kit::assert_has(&of_tor, &["revision-counter"]);

    send_signal(tor.pid, Signal::SIGTERM);
    eventually("tor ends", 60, || has_ended(tor.pid));
    let mut process =
        Process::of(lab().spawn(&mut place.command("run --config rustbalance.toml")), &place);
    process.wait_until_ready();
    if served_again(&visitors, STALE_SECONDS).is_err() {
        forget(&client, onion, &of_tor);
        process.expect(served_again(&visitors, SECONDS_MAX));
    }
    drop(visitors);

    let main = process.main();
    assert!(main["pow"]["enabled"] == true && main["clients"]["count"] == 1, "{main:#}");
    let stranger = newcomer("stranger");
    fetch(&stranger, onion).expect_err("a client without the key is not served");
    authorize(&stranger, onion);
    process.wait_until("the key alone was missing", SECONDS_MAX, || fetch(&stranger, onion).ok());
}
