//! The dashboard's charts count the visits that were made, whatever changes in between.

use std::io::{BufRead as _, BufReader, Write as _};
use std::net::TcpStream;

use nix::sys::signal::{Signal, kill};
use rand::rngs::StdRng;
use rand::seq::SliceRandom as _;
use rand::{RngExt as _, SeedableRng as _};
use rustbalance_lab::client::fresh_user;
use rustbalance_lab::{free_port, wait_until};
use support::instances::{order, serves_with};
use support::service::echoes;
use support::upgrading::{process, serving, take_over};

use crate::dashboard::{ask, place};
use crate::service::{Service, Spec, echo};

/// How many more rendezvous than visits there may be: a client's tor repeats a slow one.
const REPEATS_MAX: u64 = 3;

#[derive(Clone, Copy, Debug)]
enum Change {
    Reload,
    MoreInstances,
    FewerInstances,
    Upgrade,
}

/// Returns the sums of the charts' table, for the whole process: bytes to and from clients,
/// introductions, rendezvous, and clients that were not served.
fn charted(port: u16, token: &str) -> Option<[u64; 5]> {
    let mut stream = TcpStream::connect(("127.0.0.1", port)).ok()?;
    let head = format!("Host: localhost:{port}\r\nAuthorization: Bearer {token}");
    write!(stream, "GET /events HTTP/1.0\r\n{head}\r\n\r\n").ok()?;
    let mut lines = BufReader::new(stream).lines().map_while(Result::ok);
    let page = lines.find(|line| line.contains("Minutes ago"))?;
    let table = page.split_once("Minutes ago")?.1.split_once("</table>")?.0;
    let mut sums = [0; 5];
    for (index, cell) in table.split("<td class=\"n\">").skip(1).enumerate() {
        let text = cell.split_once('<')?.0;
        let number = text.trim_end_matches("\u{a0}B").parse::<u64>();
        sums[index % 5] += number.unwrap_or_else(|_| panic!("no visits had {text}"));
    }
    Some(sums)
}

#[test]
fn the_charts_agree_with_the_visits_across_a_reload_changes_of_turbo_and_an_upgrade() {
    let given = std::env::var("RUSTBALANCE_TEST_SEED").ok().and_then(|seed| seed.parse().ok());
    let seed = given.unwrap_or_else(rand::random);
    let mut rng = StdRng::seed_from_u64(seed);
    let mut changes =
        [Change::Reload, Change::MoreInstances, Change::FewerInstances, Change::Upgrade];
    changes.shuffle(&mut rng);
    println!("RUSTBALANCE_TEST_SEED={seed}: {changes:?}");

    let (lab, client) = crate::lab();
    let port = free_port().expect("loopback has room");
    let backends = vec![echo()];
    let spec = |lines: &str| Spec {
        backends: backends.clone(),
        // The staying visitor is silent for half a minute if another one's introduction is lost.
        top_lines: "drain_s = 300".to_owned(),
        service_lines: format!("allow_unknown_ports = true\n{lines}"),
        turbo_lines: format!("[admin]\nlisten = \"127.0.0.1:{port}\"\nonion = true"),
        ..Spec::default()
    };
    let service = Service::start(lab, &spec(""));
    // The operator's own visit is in no chart of the process.
    let (own, token) = place(&service);
    wait_until("the dashboard is published", 60, || ask(client, &own, &token).ok())
        .unwrap_or_else(|error| panic!("{error}\n{}", service.log()));

    // This visitor stays, and so keeps the older generation and the old process busy. All bytes
    // together are fewer than 1,000, so that the page shows their exact number.
    let mut staying = client.stream(&service.onion, 80, &fresh_user()).expect("it serves");
    let (mut visits, mut bytes, mut refused, mut instances) = (1, 0, 0, 2);
    for change in changes.map(Some).into_iter().chain([None]) {
        for _ in 0..rng.random_range(2..6) {
            let (user, length) = (fresh_user(), rng.random_range(1..30));
            let open = || client.stream(&service.onion, 80, &user).ok();
            let mut stream = wait_until("a visitor is served", 120, open).expect("it serves");
            assert!(echoes(&mut stream, length), "a new visitor\n{}", service.log());
            assert!(echoes(&mut staying, 1), "the staying visitor\n{}", service.log());
            (visits, bytes) = (visits + 1, bytes + length as u64 + 1);
            if rng.random() {
                assert!(client.stream(&service.onion, 81, &user).is_err(), "it is not served");
                refused += 1;
            }
        }
        match change {
            Some(Change::Reload) => {
                service.configure(lab, &spec("[service.pow]\nenabled = true"));
                kill(process(serving(&service).expect("it answers")), Signal::SIGHUP)
                    .expect("ours");
                let is_renewed = || service.service_status()["pow"].is_object().then_some(());
                wait_until("the service is renewed", 60, is_renewed).expect("the file is right");
            }
            Some(Change::Upgrade) => drop(take_over(lab, &service)),
            Some(change) => {
                instances = if let Change::MoreInstances = change { 3 } else { 1 };
                order(&service, &["set", &instances.to_string(), "--no-wait"]);
            }
            None => {}
        }
        serves_with(&service, instances);
    }
    drop(staying);

    let mut found = None;
    let agreed = wait_until("the charts have all visits", 60, || {
        found = charted(port, &token);
        let [bytes_out, bytes_in, introductions, rendezvous, failed] = found?;
        let is_near = |count: u64, least: u64| (least..=least + REPEATS_MAX).contains(&count);
        let counts = [(introductions, visits), (rendezvous, visits), (failed, refused)];
        let are_near = counts.into_iter().all(|(count, least)| is_near(count, least));
        ([bytes_out, bytes_in] == [bytes; 2] && are_near).then_some(())
    });
    kill(process(serving(&service).expect("it answers")), Signal::SIGTERM).expect("it runs");
    println!("{found:?} for {bytes} bytes, {visits} visits and {refused} refusals");
    agreed.unwrap_or_else(|error| panic!("{error}\n{}", service.log()));
}
