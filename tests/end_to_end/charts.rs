//! The dashboard's charts count the visits that were made, whatever changes in between.

use std::io::{BufRead as _, BufReader, Write as _};
use std::net::{SocketAddr, TcpStream};

use kit::{Signal, echoes, fresh_user};
use rand::rngs::StdRng;
use rand::seq::SliceRandom as _;
use rand::{RngExt as _, SeedableRng as _};
use support::descriptors::serves_with;

use crate::dashboard::{ask, onion_and_token};
use crate::scene::{POW, Steps as _, client, echoing, start};

/// How many more rendezvous than visits there may be: a client's tor repeats a slow one.
const REPEATS_MAX: u64 = 3;

#[derive(Clone, Copy, Debug)]
enum Change {
    Reload,
    Instances(usize),
    Upgrade,
}

/// Returns the sums of the charts' table, for the whole process: bytes to and from clients,
/// introductions, rendezvous, and clients that were not served.
fn charted(address: SocketAddr, token: &str) -> Option<[u64; 5]> {
    let mut stream = TcpStream::connect(address).ok()?;
    let head = format!("Host: localhost:{}\r\nAuthorization: Bearer {token}", address.port());
    write!(stream, "GET /events HTTP/1.0\r\n{head}\r\n\r\n").ok()?;
    let mut lines = BufReader::new(stream).lines().map_while(Result::ok);
    let page = lines.find(|line| line.contains("Minutes ago"))?;
    let table = page.split_once("Minutes ago")?.1.split_once("</table>")?.0;
    let mut sums = [0; 5];
    for (index, cell) in table.split("<td class=\"n\">").skip(1).enumerate() {
        let text = cell.split_once('<')?.0;
        sums[index % 5] += text.trim_end_matches("\u{a0}B").parse::<u64>().expect(text);
    }
    Some(sums)
}

#[test]
fn the_charts_agree_with_the_visits_across_a_reload_changes_of_turbo_and_an_upgrade() {
    let given = std::env::var("RUSTBALANCE_TEST_SEED").ok().and_then(|seed| seed.parse().ok());
    let seed = given.unwrap_or_else(rand::random);
    let mut rng = StdRng::seed_from_u64(seed);
    let mut changes = [Change::Reload, Change::Instances(3), Change::Instances(1), Change::Upgrade];
    changes.shuffle(&mut rng);
    println!("RUSTBALANCE_TEST_SEED={seed}: {changes:?}");

    let address = kit::free_address();
    // The staying visitor is silent for half a minute if another one's introduction is lost.
    let config = echoing().with("drain_s = 300\nadmin.onion = true").set("admin.listen", address);
    let config = config.service("allow_unknown_ports = true");
    let service = start(&config);
    // The operator's own visit is in no chart of the process.
    let (own, token) = onion_and_token(&service);
    service.wait_until("the dashboard is published", 60, || ask(&own, &token).ok());

    // This visitor stays, and so keeps the older generation and the old process busy. All bytes
    // together are fewer than 1,000, so that the page shows their exact number.
    let mut staying = service.open();
    let (mut visits, mut bytes, mut refused, mut instances) = (1, 0, 0, 2);
    for change in changes.map(Some).into_iter().chain([None]) {
        for _ in 0..rng.random_range(2..6) {
            let (user, length) = (fresh_user(), rng.random_range(1..30));
            let mut stream = service.wait_for_stream(client(), &service.onion, &user);
            assert!(echoes(&mut stream, length), "a new visitor\n{}", service.log());
            assert!(echoes(&mut staying, 1), "the staying visitor\n{}", service.log());
            (visits, bytes) = (visits + 1, bytes + length as u64 + 1);
            if rng.random() {
                service.open_as(&user, 81).expect_err("the port is not served");
                refused += 1;
            }
        }
        match change {
            Some(Change::Reload) => {
                service.configure(&config.clone().with(POW));
                service.signal_serving(Signal::SIGHUP);
                service.wait_for_main("the service is renewed", 60, |main| main["pow"].is_object());
            }
            Some(Change::Upgrade) => drop(service.take_over()),
            Some(Change::Instances(count)) => {
                instances = count;
                service.ask(format!("turbo set {count} --no-wait"));
            }
            None => {}
        }
        serves_with(&service, instances);
    }
    drop(staying);

    println!("{bytes} bytes, {visits} visits and {refused} refusals");
    service.wait_until("the charts have all visits", 60, || {
        let found = charted(address, &token).inspect(|found| println!("charted: {found:?}"));
        let [bytes_out, bytes_in, introductions, rendezvous, failed] = found?;
        let counts = [(introductions, visits), (rendezvous, visits), (failed, refused)];
        let is_near = |(count, least): (u64, u64)| (least..=least + REPEATS_MAX).contains(&count);
        ([bytes_out, bytes_in] == [bytes; 2] && counts.into_iter().all(is_near)).then_some(())
    });
}
