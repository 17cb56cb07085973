//! Introduction points that move again and again, or are flooded, while clients come: how many
//! requests fail, and how long the others take.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Result, anyhow};
use kit::cluster::{NAMES, named, publisher_of};
use kit::{
    Client, Config, Json as _, Lab, LabOptions, Process, Tally, Value, Visitors, clock, wait_until,
};
use support::arti_client::{ArtiClient, new_user};
use support::descriptors::held_with_names;
use support::introducer::{Introducer, Meeting};
use support::upgrading::{GIVEN_UP, LoggedClient};

use crate::cluster::{self, DRAW_TWO, has_swapped, publisher};
use crate::common::{
    full_lab, has_all_points, loses_at_most, new_client, own_lab, pause_until, secs, variable_or,
};

/// Instances that a test of moves replaces, over all services.
const MOVES: usize = 200;
/// How often other nodes are drawn, unless `RUSTBALANCE_TEST_EPOCHS` says it.
const EPOCHS: u64 = 30;
/// What `TestingTorNetwork` sets and a client needs who reaches relays on loopback. Not set is what
/// matters here: such a client asks one HSDir for one descriptor at most once in 15 minutes.
const AS_IN_PUBLIC: &str = "TestingTorNetwork 0\nDirAllowPrivateAddresses 1\n\
    EnforceDistinctSubnets 0\nClientDNSRejectInternalAddresses 0\n\
    ClientRejectInternalAddresses 0\nExtendAllowPrivateAddresses 1\n";
/// Between the beginnings of two requests of a client.
const PACE: Duration = Duration::from_millis(500);
/// The same, beside a flood.
const PACE_IN_FLOOD: Duration = Duration::from_secs(1);
/// For how long clients come before a flood, and in it.
const FLOOD: Duration = Duration::from_secs(60);
/// From the first introductions of a flood until clients find descriptors without its target.
const REPLACED: Duration = Duration::from_secs(10);
/// Six introductions in this time: 20 a second. Each costs the relays a circuit.
const FLOOD_PACE: Duration = Duration::from_millis(300);
const SWAP: &str = "POST /api/v1/hydra/swap";
/// A request that takes longer has waited for something.
const SLOW: Duration = Duration::from_secs(5);

/// What moves, and how often.
struct MovePlan {
    /// Services of the one process.
    services: usize,
    /// Instances, of which one stands by.
    instances: usize,
    /// Between two moves of one service.
    between: Duration,
    /// Lines for the C tor client.
    torrc: &'static str,
}

/// A client of C tor and one of arti.
struct Clients(Client, Arc<ArtiClient>);

impl Clients {
    fn start(lab: &Lab, tor: Client) -> Clients {
        Clients(tor, Arc::new(ArtiClient::start(lab)))
    }

    /// Returns the requests that each client makes while `work` is done.
    fn during(&self, onions: &[String], pace: Duration, work: impl FnOnce()) -> [Tally; 2] {
        let arti = Arc::clone(&self.1);
        let by_arti = move |onion: &str| {
            arti.fetch(onion, "/", new_user()).map(drop).map_err(|error| anyhow!(error))
        };
        let both = [ask(onions, pace, by_tor(&self.0)), ask(onions, pace, by_arti)];
        work();
        both.map(Visitors::finish)
    }
}

/// Fetches from each of `onions` in turn, one request after another.
fn ask(
    onions: &[String],
    pace: Duration,
    fetch: impl Fn(&str) -> Result<()> + Send + 'static,
) -> Visitors {
    let mut onions = Vec::from(onions).into_iter().cycle();
    Visitors::paced(pace, move || fetch(&onions.next().expect("there is an address")))
}

fn by_tor(client: &Client) -> impl Fn(&str) -> Result<()> + Send + use<> {
    let client = client.clone();
    move |onion| client.fetch_fresh(onion, 80, "/").map(drop)
}

fn summary(visits: &Tally) -> String {
    let (times, median) = (visits.times(), visits.median());
    let slow = times.iter().filter(|time| **time > SLOW).count();
    let added: Duration = times.iter().map(|time| time.saturating_sub(median)).sum();
    format!("{slow} above {SLOW:?}, {added:.0?} above the median in all; {visits}")
}

/// Returns an instance that descriptors name, while another one stands by that has points.
fn replaceable(service: &Value) -> Option<u64> {
    let with = |role: &'static str| {
        service["instances"].list().iter().filter(move |instance| instance["role"] == role)
    };
    with("standby").find(|one| one["intro_points"] == 3)?;
    with("named").next()?["id"].as_u64()
}

/// Replaces a named instance of each of a process's `services` by its standby.
fn move_all(process: &Process, services: usize) {
    for at in 0..services {
        process.wait_until("an instance stands by", 60, || {
            let service = &process.status()["services"][at];
            let order =
                kit::json!({ "instance": replaceable(service)?, "service": service["name"] });
            // It is refused while the swap before is not over.
            match kit::api(&process.socket(), SWAP, &order.to_string(), 60) {
                Err(refusal) if refusal.to_string().starts_with(SWAP) => None,
                answer => Some(process.expect(answer)),
            }
        });
    }
}

/// Make [`MOVES`] moves while a C tor and an arti client come: at most one in 100 may fail a
/// request. Returns how often C tor has asked an HSDir.
fn move_under_requests(lab: &Lab, plan: &MovePlan) -> usize {
    let config = Config::new().instances(plan.instances);
    let mut config = config.with("hydra = { standby = 1, swaps_per_hour = 48 }");
    for number in 1..plan.services {
        let port = "port = [{ virtual = 80, hello = true }]";
        config = config.with(format!("[[service]]\nname = 'more-{number}'\n{port}"));
    }
    let service = config.start(lab);
    let services = service.status()["services"].take();
    let onions = Vec::from_iter(services.list().iter().map(|one| one["onion"].text().to_owned()));
    assert_eq!(onions.len(), plan.services);
    let tor = LoggedClient::start(lab, "moves", plan.torrc);
    let [by_tor, by_arti] = Clients::start(lab, tor.client.clone()).during(&onions, PACE, || {
        for _ in 0..MOVES / plan.services {
            let next = clock::now() + plan.between;
            move_all(&service, plan.services);
            pause_until(next);
        }
    });
    let asked = tor.count("Descriptor fetch request for service");
    println!("{MOVES} moves, {:?} apart; C tor asked HSDirs {asked} times", plan.between);
    println!("C tor: {}\narti: {}", summary(&by_tor), summary(&by_arti));
    let failed = by_tor.lost() + by_arti.lost();
    assert!(failed * 100 <= MOVES, "{failed} requests failed in {MOVES} moves\n{}", service.log());
    asked
}

/// Proves that clients hardly notice that one of two instances leaves the descriptors, and closes
/// its introduction points, once a minute: Hydra allows no more.
#[test]
fn of_two_hundred_moves_hardly_one_costs_a_request() {
    let plan = MovePlan { services: 10, instances: 3, between: secs(61), torrc: "" };
    move_under_requests(&full_lab(), &plan);
}

/// Proves that a C tor client which asks each HSDir once in 15 minutes at most, as on the public
/// network, keeps finding services of which all introduction points move at Roulette's shortest
/// epoch. Each service moves more often than it has HSDirs that a client asks.
#[test]
fn moves_leave_hsdirs_to_ask_for_a_client_of_the_public_network() {
    let lab = own_lab(LabOptions { voting_seconds: Some(300), ..LabOptions::default() });
    let plan = MovePlan { services: 20, instances: 2, between: secs(300), torrc: AS_IN_PUBLIC };
    let asked = move_under_requests(&lab, &plan);
    assert!(asked >= MOVES, "a move has left a descriptor of use: {asked} were fetched");
}

/// Proves that descriptors name the nodes that were drawn and no others, as the HSDirs have them,
/// and that no client notices when others are.
#[test]
fn in_thirty_epochs_of_roulette_no_request_fails() {
    let epochs = variable_or("RUSTBALANCE_TEST_EPOCHS", EPOCHS);
    let lab = full_lab();
    let nodes = cluster::start_with_short_epochs(&lab, 5, DRAW_TWO);
    let tor = LoggedClient::start(&lab, "epochs", "");
    let visitors = ask(std::slice::from_ref(&nodes[0].onion), PACE, by_tor(&tor.client));
    let epoch = || nodes[0].main()["roulette"]["epoch"].as_u64();
    for _ in 0..epochs {
        let now = epoch();
        let drawn = BTreeSet::from_iter(named(&nodes, 2).into_iter().map(|at| NAMES[at]));
        let is_held = wait_until(&format!("epoch {now:?}: HSDirs hold {drawn:?}"), 80, || {
            let publisher = publisher_of(&nodes, 6);
            let held = held_with_names(&nodes[publisher]);
            let held = held.values().map(|name| name.as_deref().unwrap_or(NAMES[publisher]));
            (BTreeSet::from_iter(held) == drawn).then_some(())
        });
        kit::cluster::expect(&nodes, is_held);
        nodes[0].wait_until("the next epoch", 160, || epoch() != now);
    }
    // As `upgrading` says, C tor's client gives up requests at the start of a time period.
    let (visits, given_up) = (visitors.finish(), tor.count(GIVEN_UP));
    println!("{epochs} epochs: {given_up} given up by the client; {}", summary(&visits));
    assert!(visits.lost() <= given_up, "{visits}");
}

/// Shows how honest clients are served, before a flood of one introduction point and in it. With
/// Hydra, 95 % are, in at most twice the time, and `is_replaced` holds within ten seconds.
fn flood(
    lab: &Lab,
    clients: &Clients,
    onion: &str,
    with_hydra: bool,
    is_replaced: impl Fn() -> bool,
) {
    let mut replaced = None;
    let mut ask_for_a_minute = || {
        let begun = clock::now();
        clients.during(&[onion.to_owned()], PACE_IN_FLOOD, || {
            let after = || is_replaced().then(|| clock::since(begun));
            replaced = wait_until("another one is named", FLOOD.as_secs(), after).ok();
            pause_until(begun + FLOOD);
        })
    };
    let quiet = ask_for_a_minute();
    let flood = Introducer::start(lab, &clients.0, onion, Meeting::Nonsense, FLOOD_PACE);
    flood.wait_until_sent(1, 60);
    let flooded = ask_for_a_minute();
    println!("Hydra: {with_hydra}; {} introductions; replaced after {replaced:.1?}", flood.sent());
    for (client, (before, within)) in ["C tor", "arti"].iter().zip(quiet.iter().zip(&flooded)) {
        println!("{client}: {}\nin the flood: {}", summary(before), summary(within));
        if with_hydra {
            assert!(within.times().len() >= 10 && loses_at_most(within, 5), "{within}");
            assert!(within.median() <= 2 * before.median(), "{within} after {before}");
        }
    }
    let is_soon = replaced.is_some_and(|after| after <= REPLACED);
    assert!(is_soon == with_hydra, "replaced after {replaced:?}");
}

/// Proves that honest clients are served while one of two published instances is flooded, and shows
/// how it is without Hydra.
#[test]
fn honest_clients_are_served_in_a_flood() {
    let lab = full_lab();
    let clients = Clients::start(&lab, new_client(&lab, "honest"));
    let hydra = "hydra = { standby = 1, mode = 'auto', rate_floor = 1 }";
    for (with_hydra, instances, lines) in [(false, 2, ""), (true, 3, hydra)] {
        let service = Config::new().instances(instances).with(lines).start(&lab);
        service.wait_for_main("every point is up", 60, has_all_points);
        flood(&lab, &clients, &service.onion, with_hydra, || has_swapped(&service.main()["hydra"]));
    }
}

/// The same for one of three published nodes.
#[test]
fn honest_clients_are_served_while_a_node_is_flooded() {
    let lab = full_lab();
    let clients = Clients::start(&lab, new_client(&lab, "honest"));
    let hydra = "cluster.hydra = { standby = 1, mode = 'auto', rate_floor = 1 }";
    for (with_hydra, count, lines) in [(false, 3, ""), (true, 4, hydra)] {
        let nodes = cluster::start(&lab, count, lines);
        publisher_of(&nodes, 9);
        flood(&lab, &clients, &nodes[0].onion, with_hydra, || {
            has_swapped(&nodes[0].cluster()["hydra"])
                && publisher(&nodes).is_some_and(|node| node.uploaded().is_some())
        });
    }
}
