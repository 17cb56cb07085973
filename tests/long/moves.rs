//! Introduction points that move again and again, or are flooded, while clients come: how many
//! requests fail, and how long the others take.

use std::collections::BTreeSet;
use std::fmt::Write as _;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use rustbalance_admin::SwapRequest;
use rustbalance_admin::client::AskError;
use rustbalance_lab::{Client, Lab, LabOptions, Size, wait_until};
use rustbalance_types::clock;
use serde_json::Value;
use support::arti_client::{ArtiClient, new_user};
use support::introducer::{Introducer, Meeting};
use support::nodes::{Keys, NAMES, cluster_with, named, publisher_of};
use support::service::{Service, Spec, held_with_names, state_dir};
use support::upgrading::{GIVEN_UP, LoggedClient};

/// Instances that a test of moves replaces, over all services.
const MOVES: usize = 200;
/// How often other nodes are drawn, unless `RUSTBALANCE_TEST_EPOCHS` says it.
const EPOCHS: usize = 30;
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
/// A request that takes longer has waited for something.
const SLOW: Duration = Duration::from_secs(5);

/// Fetches a page of this address.
type Fetch<'a> = &'a (dyn Fn(&str) -> Result<(), String> + Sync);

/// What moves, and how often.
struct MovePlan {
    /// Services of the one process.
    services: usize,
    /// Instances, of which one stands by.
    instances: u16,
    /// Between two moves of one service.
    between: Duration,
    /// Lines for the C tor client.
    torrc: &'static str,
}

/// What became of a client's requests.
#[derive(Debug, Default)]
struct Requests {
    /// How long those took that were served.
    took: Vec<Duration>,
    /// When each began that failed, and why it did.
    failed: Vec<(Duration, String)>,
}

impl Requests {
    /// Fetch from each of these addresses in turns, until `over`; `pace` is between the beginnings
    /// of two requests.
    fn until(over: &AtomicBool, onions: &[String], pace: Duration, fetch: Fetch<'_>) -> Requests {
        let (begun, mut all) = (clock::now(), Requests::default());
        for onion in onions.iter().cycle() {
            if over.load(Ordering::Relaxed) {
                break;
            }
            let started = clock::now();
            match fetch(onion) {
                Ok(()) => all.took.push(clock::since(started)),
                Err(error) => all.failed.push((started.duration_since(begun), error)),
            }
            wait_for("the next request", started, pace);
        }
        all
    }

    /// Half of those that were served took no longer.
    fn median(&self) -> Duration {
        let mut took = self.took.clone();
        took.sort();
        took.get(took.len() / 2).copied().unwrap_or_default()
    }

    /// In a line.
    fn summary(&self) -> String {
        let (took, median) = (&self.took, self.median());
        let slow = took.iter().filter(|one| **one > SLOW).count();
        let (served, failed) = (took.len(), self.failed.len());
        let added: Duration = took.iter().map(|one| one.saturating_sub(median)).sum();
        format!(
            "{served} served, {failed} failed, median {median:.2?}, {slow} above {SLOW:?}, \
             {added:.0?} above the median in all"
        )
    }
}

/// Wait until so much time has passed since `begun`.
fn wait_for(what: &str, begun: Instant, time: Duration) {
    wait_until(what, time.as_secs() + 60, || (clock::since(begun) >= time).then_some(()))
        .expect("time passes");
}

/// What becomes of the requests of each client while `work` is done.
fn while_asked<const CLIENTS: usize>(
    onions: &[String],
    pace: Duration,
    clients: [Fetch<'_>; CLIENTS],
    work: impl FnOnce(),
) -> [Requests; CLIENTS] {
    let over = &AtomicBool::new(false);
    std::thread::scope(|scope| {
        let asked =
            clients.map(|fetch| scope.spawn(move || Requests::until(over, onions, pace, fetch)));
        let done = std::panic::catch_unwind(std::panic::AssertUnwindSafe(work));
        over.store(true, Ordering::Relaxed);
        done.unwrap_or_else(|cause| std::panic::resume_unwind(cause));
        asked.map(|one| one.join().expect("no panic"))
    })
}

/// As a C tor client does it, on fresh circuits.
fn by_tor(client: &Client) -> impl Fn(&str) -> Result<(), String> + Sync {
    |onion| client.fetch_fresh(onion, 80, "/").map(drop).map_err(|error| format!("{error:#}"))
}

/// As an arti client does it, on fresh circuits.
fn by_arti(client: &ArtiClient) -> impl Fn(&str) -> Result<(), String> + Sync {
    |onion| client.fetch(onion, "/", new_user()).map(drop)
}

/// An instance of a service that descriptors name, while another one stands by that has points.
fn replaceable(service: &Value) -> Option<u16> {
    let instances = service["instances"].as_array()?;
    let with = |role: &'static str| instances.iter().filter(move |one| one["role"] == role);
    with("standby").find(|one| one["intro_points"] == 3)?;
    with("named").next()?["id"].as_u64()?.try_into().ok()
}

/// Replace a named instance of each service of a process by its standby.
fn move_all(service: &Service) {
    let socket = state_dir(service).join("admin.sock");
    for (at, name) in of_services(service, "name").into_iter().enumerate() {
        wait_until("an instance stands by", 60, || {
            let instance = replaceable(&service.status()["services"][at])?;
            match (SwapRequest { instance, service: Some(name.clone()) }).send(&socket) {
                Ok(_) => Some(()),
                // The one before is not over.
                Err(AskError::Refused { .. }) => None,
                Err(error) => panic!("{error}"),
            }
        })
        .unwrap_or_else(|error| panic!("{error}: {name}\n{}", service.log()));
    }
}

/// A text in the status of each service of a process.
fn of_services(service: &Service, field: &str) -> Vec<String> {
    let text = |one: &Value| one[field].as_str().expect("a text").to_owned();
    service.status()["services"].as_array().expect("a list").iter().map(text).collect()
}

/// Make [`MOVES`] moves while a C tor and an arti client come: at most one in 100 may fail a
/// request. Returns how often C tor has asked an HSDir.
fn move_under_requests(lab: &Lab, plan: &MovePlan) -> usize {
    let more = (1..plan.services).fold(String::new(), |mut text, number| {
        let port = "[[service.port]]\nvirtual = 80\nhello = true";
        let _ = write!(text, "\n[[service]]\nname = \"more-{number}\"\n{port}\n");
        text
    });
    let hydra = "[hydra]\nstandby = 1\nswaps_per_hour = 48".to_owned();
    let instances = plan.instances;
    let spec = Spec { instances, port_lines: more, turbo_lines: hydra, ..Spec::default() };
    let service = Service::start(lab, &spec);
    let onions = of_services(&service, "onion");
    assert_eq!(onions.len(), plan.services);
    let tor = LoggedClient::start(lab, "moves", plan.torrc);
    let arti = ArtiClient::start(lab);
    let clients: [Fetch<'_>; 2] = [&by_tor(&tor.client), &by_arti(&arti)];
    let [by_tor, by_arti] = while_asked(&onions, PACE, clients, || {
        for _ in 0..MOVES / plan.services {
            let begun = clock::now();
            move_all(&service);
            wait_for("the next move", begun, plan.between);
        }
    });
    let asked = tor.count("Descriptor fetch request for service");
    println!("{MOVES} moves, {:?} apart; C tor asked HSDirs {asked} times", plan.between);
    println!("C tor: {}; {:?}", by_tor.summary(), by_tor.failed);
    println!("arti: {}; {:?}", by_arti.summary(), by_arti.failed);
    let failed = by_tor.failed.len() + by_arti.failed.len();
    assert!(failed * 100 <= MOVES, "{failed} requests failed in {MOVES} moves\n{}", service.log());
    asked
}

/// Proves that clients hardly notice that one of two instances leaves the descriptors, and closes
/// its introduction points, once a minute: Hydra allows no more.
#[test]
fn of_two_hundred_moves_hardly_one_costs_a_request() {
    let lab = Lab::shared(Size::Full).expect("a lab can be had");
    let between = Duration::from_secs(61);
    move_under_requests(&lab, &MovePlan { services: 10, instances: 3, between, torrc: "" });
}

/// Proves that a C tor client which asks each HSDir once in 15 minutes at most, as on the public
/// network, keeps finding services of which all introduction points move at Roulette's shortest
/// epoch. Each service moves more often than it has HSDirs that a client asks.
#[test]
fn moves_leave_hsdirs_to_ask_for_a_client_of_the_public_network() {
    let options = LabOptions { quiet: true, voting_seconds: Some(300), ..LabOptions::default() };
    let lab = Lab::start(options).expect("a lab can be had");
    let between = Duration::from_secs(300);
    let plan = MovePlan { services: 20, instances: 2, between, torrc: AS_IN_PUBLIC };
    let asked = move_under_requests(&lab, &plan);
    assert!(asked >= MOVES, "a move has left a descriptor of use: {asked} were fetched");
}

/// Proves that descriptors name the nodes that were drawn and no others, as the HSDirs have them,
/// and that no client notices when others are.
#[test]
fn in_thirty_epochs_of_roulette_no_request_fails() {
    let epochs = std::env::var("RUSTBALANCE_TEST_EPOCHS");
    let epochs = epochs.map_or(EPOCHS, |text| text.parse().expect("a number"));
    let lab = Lab::shared(Size::Full).expect("a lab can be had");
    let roulette = "[cluster.roulette]\nlevel = \"calm\"\ndraw = 2\n".to_owned();
    // The publisher has a round a minute.
    let fault = Some("epoch:90".to_owned());
    let more = Spec { turbo_lines: roulette, fault, ..Spec::default() };
    let (nodes, _kept) = cluster_with(&lab, &vec![Vec::new(); 5], Keys::Copied, &more);
    let tor = LoggedClient::start(&lab, "epochs", "");
    let onion = [nodes[0].service.onion.clone()];
    let [requests] = while_asked(&onion, PACE, [&by_tor(&tor.client)], || {
        let epoch = || nodes[0].service.service_status()["roulette"]["epoch"].as_u64();
        for _ in 0..epochs {
            let now = epoch();
            let drawn = named(&nodes, 2).into_iter().map(|at| NAMES[at].to_owned()).collect();
            let (mut publisher, mut held) = (0, BTreeSet::new());
            wait_until("HSDirs hold the points of the nodes that were drawn", 80, || {
                publisher = publisher_of(&nodes, 6);
                let found = held_with_names(&nodes[publisher].service);
                let name = |one: Option<String>| one.unwrap_or_else(|| NAMES[publisher].to_owned());
                held = found.into_values().map(name).collect();
                (held == drawn).then_some(())
            })
            .unwrap_or_else(|error| {
                let log = nodes[publisher].service.log();
                panic!("epoch {now:?}: {error}: {held:?}, not {drawn:?}\n{log}")
            });
            wait_until("the next epoch", 160, || (epoch() != now).then_some(()))
                .unwrap_or_else(|error| panic!("{error}\n{}", nodes[0].service.log()));
        }
    });
    // As `upgrading` says, C tor's client gives up requests at the start of a time period.
    let given_up = tor.count(GIVEN_UP);
    println!("{epochs} epochs: {}; {given_up} given up by the client", requests.summary());
    assert!(requests.failed.len() <= given_up, "{:#?}", requests.failed);
}

/// Honest clients, C tor's and arti's, before a flood of one introduction point and in it; and how
/// long it took from its beginning until something else was named, if it was.
fn in_a_flood(
    lab: &Lab,
    (tor, arti): (&Client, &ArtiClient),
    onion: &str,
    is_replaced: impl Fn() -> bool + Copy,
) -> ([[Requests; 2]; 2], Option<Duration>) {
    let onions = [onion.to_owned()];
    let mut replaced = None;
    let mut ask = || {
        let begun = clock::now();
        let clients: [Fetch<'_>; 2] = [&by_tor(tor), &by_arti(arti)];
        while_asked(&onions, PACE_IN_FLOOD, clients, || {
            let named = wait_until("another one is named", FLOOD.as_secs(), || {
                is_replaced().then(|| clock::since(begun))
            });
            replaced = named.ok();
            wait_for("a minute", begun, FLOOD);
        })
    };
    let quiet = ask();
    let flood = Introducer::start(lab, tor, onion, Meeting::Nonsense, FLOOD_PACE);
    wait_until("the flood begins", 60, || (flood.sent() > 0).then_some(()))
        .unwrap_or_else(|error| panic!("{error}: {}", flood.failure()));
    let flooded = ask();
    println!("{} introductions that make no sense", flood.sent());
    ([quiet, flooded], replaced)
}

/// Shows how honest clients are served, before a flood and in it. With Hydra, 95 % are, in at most
/// twice the time, and descriptors without the flooded points are there within ten seconds.
fn are_served(
    with_hydra: bool,
    ([quiet, flooded], replaced): &([[Requests; 2]; 2], Option<Duration>),
) {
    println!(
        "{} Hydra: replaced after {replaced:.1?}",
        if with_hydra { "with" } else { "without" }
    );
    for (client, (before, within)) in ["C tor", "arti"].iter().zip(quiet.iter().zip(flooded)) {
        println!("{client}: {}; in the flood {}", before.summary(), within.summary());
        let (served, failed) = (within.took.len(), within.failed.len());
        let most = served >= 10 && failed * 20 <= served + failed;
        assert!(!with_hydra || most, "{within:#?}");
        let (quiet, in_flood) = (before.median(), within.median());
        assert!(!with_hydra || in_flood <= 2 * quiet, "{quiet:?} {in_flood:?}");
    }
    let is_soon = replaced.is_some_and(|after| after <= REPLACED);
    assert!(is_soon == with_hydra, "replaced after {replaced:?}");
}

/// Proves that honest clients are served while one of two published instances is flooded, and shows
/// how it is without Hydra.
#[test]
fn honest_clients_are_served_in_a_flood() {
    let lab = Lab::shared(Size::Full).expect("a lab can be had");
    let tor = lab.client("honest").expect("a client starts");
    let arti = ArtiClient::start(&lab);
    let hydra = "[hydra]\nstandby = 1\nmode = \"auto\"\nrate_floor = 1".to_owned();
    let without = Spec { instances: 2, ..Spec::default() };
    let with = Spec { instances: 3, turbo_lines: hydra, ..Spec::default() };
    for (with_hydra, spec) in [(false, &without), (true, &with)] {
        let service = Service::start(&lab, spec);
        wait_until("every point is up", 60, || {
            let status = service.service_status();
            let all = status["instances"].as_array()?;
            all.iter().all(|one| one["intro_points"] == 3).then_some(())
        })
        .unwrap_or_else(|error| panic!("{error}: {:#}", service.status()));
        let is_replaced = || {
            let hydra = &service.service_status()["hydra"];
            hydra["swaps_total"].as_u64() > Some(0) && hydra["state"] != "swapping"
        };
        are_served(with_hydra, &in_a_flood(&lab, (&tor, &arti), &service.onion, is_replaced));
    }
}

/// The same for one of three published nodes.
#[test]
fn honest_clients_are_served_while_a_node_is_flooded() {
    let lab = Lab::shared(Size::Full).expect("a lab can be had");
    let tor = lab.client("honest").expect("a client starts");
    let arti = ArtiClient::start(&lab);
    let hydra = "[cluster.hydra]\nstandby = 1\nmode = \"auto\"\nrate_floor = 1\n";
    for (with_hydra, count, lines) in [(false, 3, ""), (true, 4, hydra)] {
        let more = Spec { turbo_lines: lines.to_owned(), ..Spec::default() };
        let (nodes, _kept) = cluster_with(&lab, &vec![Vec::new(); count], Keys::Copied, &more);
        publisher_of(&nodes, 9);
        let is_replaced = || {
            let hydra = nodes[0].cluster().unwrap_or_default()["hydra"].clone();
            // The publisher has told the others of descriptors without it, and uploads them.
            let is_told = hydra["swaps_total"].as_u64() > Some(0) && hydra["state"] != "swapping";
            let publisher = nodes.iter().find(|node| node.publishes());
            is_told && publisher.is_some_and(|node| node.uploaded().is_some())
        };
        let onion = &nodes[0].service.onion;
        are_served(with_hydra, &in_a_flood(&lab, (&tor, &arti), onion, is_replaced));
    }
}
