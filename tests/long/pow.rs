//! Proof of work with the real timers: beside a C tor service with its defence on, for the
//! service's own visits, and together with Hydra.

mod c_tor_client;

use std::net::TcpListener;
use std::time::{Duration, Instant};

use rustbalance_lab::client::IMPATIENT;
use rustbalance_lab::{Client, Lab, OnionServiceSpec, Size, wait_until};
use rustbalance_types::clock;
use support::arti_client::ArtiClient;
use support::introducer::{Introducer, Meeting};
use support::renewal::{RENEWAL, wait_for_renewal};
use support::service::{Service, Spec, echo, reaches};

/// A flood at this pace has 20 introductions a second at most.
const PACE: Duration = Duration::from_millis(300);
/// Requests of each kind of client to each service.
const REQUESTS: usize = 20;
/// C tor computes its effort 300 s after its start, and then publishes it.
const C_TOR_REACTS: Duration = Duration::from_secs(325);

/// A lab, a client, and a rendezvous point that never answers.
struct Site {
    lab: Lab,
    client: Client,
    silent: TcpListener,
}

impl Site {
    fn new() -> Site {
        let lab = Lab::shared(Size::Full).expect("a lab can be had");
        let client = lab.client("pow").expect("a client starts");
        Site { lab, client, silent: TcpListener::bind("127.0.0.1:0").expect("loopback has ports") }
    }

    /// Flood the points of the latest descriptor.
    fn flood(&self, onion: &str) -> Introducer {
        Introducer::following(&self.lab, &self.client, onion, self.nowhere(), PACE)
    }

    fn nowhere(&self) -> Meeting {
        Meeting::Nowhere(self.silent.local_addr().expect("it is bound"))
    }
}

/// An echoing service whose queue lets five clients a second through.
fn spec(turbo_lines: &str) -> Spec {
    let service_lines = "[service.pow]\nenabled = true\nqueue_rate = 5\nqueue_burst = 5\n".into();
    Spec {
        backends: vec![echo()],
        service_lines,
        turbo_lines: turbo_lines.into(),
        ..Spec::default()
    }
}

fn wait_for(service: &Service, what: &str, is_so: impl Fn(&serde_json::Value) -> bool) {
    wait_until(what, 200, || is_so(&service.service_status()).then_some(()))
        .unwrap_or_else(|error| panic!("{error}: {:#}\n{}", service.status(), service.log()));
}

/// C tor shows its effort only inside its descriptor, so the test goes by C tor's timer.
fn wait_for_time(at: Instant) {
    wait_until("it is time", 400, || (clock::now() >= at).then_some(())).expect("time passes");
}

/// Make the requests for up to two minutes, and print how they fared; returns how many succeeded.
fn served(who: &str, request: impl Fn() -> bool) -> usize {
    let until = clock::now() + Duration::from_secs(120);
    let timed = |_| {
        let begun = clock::now();
        (begun < until).then(|| request().then(|| clock::since(begun).as_millis()))
    };
    let tried: Vec<Option<u128>> = (0..REQUESTS).map_while(timed).collect();
    let mut times: Vec<u128> = tried.iter().flatten().copied().collect();
    times.sort_unstable();
    println!("{who}: {} of {} served, in {times:?} ms", times.len(), tried.len());
    times.len()
}

#[test]
fn honest_clients_and_our_own_visits_are_served_in_a_flood_beside_c_tor() {
    let site = Site::new();
    let extra = "HiddenServicePoWDefensesEnabled 1\nHiddenServicePoWQueueRate 5\n\
                 HiddenServicePoWQueueBurst 5";
    let peer =
        OnionServiceSpec { ports: vec![(80, echo())], vanguards_lite: true, extra: extra.into() };
    let peer = site.lab.onion_service(&peer).expect("C tor starts").hostname;
    let reacts_at = clock::now() + C_TOR_REACTS;
    let ours = Service::start(&site.lab, &Spec { vanguards: Some("lite"), ..spec("") });
    wait_until("C tor has published", 200, || reaches(&site.client, &peer).then_some(()))
        .expect("it serves");
    wait_for_time(reacts_at - Duration::from_secs(70));
    let _of_peer = site.flood(&peer);
    let _of_ours = site.flood(&ours.onion);
    wait_for(&ours, "the effort rises", |status| status["pow"]["suggested_effort"] != 0);
    wait_for_time(reacts_at.max(clock::now() + Duration::from_secs(25)));

    let tor = site.lab.client("honest").expect("a client starts");
    let (tor, arti) = (tor.with_timeout(Duration::from_secs(30)), ArtiClient::start(&site.lab));
    let request = |onion: &str, by_arti: bool| {
        if by_arti { arti.echo(onion, b"hello").is_ok() } else { reaches(&tor, onion) }
    };
    for (who, by_arti) in [("C tor", false), ("arti", true)] {
        wait_for(&ours, "the flood goes on", |status| status["pow"]["queue"].as_u64() > Some(5));
        let count = served(&format!("{who} at RustBalance"), || request(&ours.onion, by_arti));
        assert!(count * 100 >= REQUESTS * 95, "{}", ours.log());
        served(&format!("{who} at C tor"), || request(&peer, by_arti));
    }

    let backends = vec![format!("{}:80", ours.onion)];
    let verified = || ours.service_status()["pow"]["verified_total"].as_u64();
    let before = verified();
    let front = Service::start(&site.lab, &Spec { backends, ..Spec::default() });
    wait_until("the visit is served", 120, || reaches(&site.client, &front.onion).then_some(()))
        .unwrap_or_else(|error| panic!("{error}\n{}", front.log()));
    assert!(verified() > before, "{:#}", ours.service_status());
}

#[test]
fn an_unpaid_flood_is_refused() {
    const INTRODUCTIONS: usize = 1200;
    let site = Site::new();
    let service_lines = "[service.pow]\nenabled = true\nqueue_rate = 1\nqueue_burst = 1\n".into();
    let ours =
        Service::start(&site.lab, &Spec { service_lines, vanguards: Some("lite"), ..spec("") });
    let flood = site.flood(&ours.onion);
    wait_for_renewal(&ours, 1);
    drop(flood);
    let flood = Introducer::start(&site.lab, &site.client, &ours.onion, site.nowhere(), PACE / 10);
    wait_until("introductions", 360, || (flood.sent() >= INTRODUCTIONS).then_some(()))
        .unwrap_or_else(|error| panic!("{error}: {}", flood.failure()));
    drop(flood);
    wait_for(&ours, "nine in ten are refused", |status| {
        let count = |name: &str| status["pow"][name].as_u64().expect("a count") as usize;
        count("expired_total") + count("trimmed_total") >= INTRODUCTIONS * 9 / 10
    });
}

/// Prints when the client is served; the times decide nothing.
#[test]
fn a_returning_client_is_moved_to_the_puzzle_in_each_flood_and_an_upgrade_keeps_the_effort() {
    let site = Site::new();
    let service_lines = "[service.pow]\nenabled = true\nqueue_rate = 2\n".into();
    let ours = Service::start(&site.lab, &Spec { service_lines, ..spec("") });
    let pow = |name: &str| ours.service_status()["pow"][name].as_u64().expect("a number");
    let relays = || ours.service_status()["roulette"]["relays_today"].clone();
    let relays_before = relays();
    for round in 1..=2 {
        wait_for(&ours, "no puzzle is needed", |status| status["pow"]["suggested_effort"] == 0);
        wait_for_time(clock::now() + Duration::from_secs(10));
        let holder =
            site.lab.client_with(&format!("holder-{round}"), IMPATIENT).expect("it starts");
        assert!(reaches(&holder, &ours.onion), "{}", ours.log());
        let verified = pow("verified_total");
        let flood =
            Introducer::following(&site.lab, &site.client, &ours.onion, site.nowhere(), 2 * PACE);
        wait_until("the flood begins", 120, || (flood.sent() > 0).then_some(())).expect("it does");
        let begun = clock::now();
        wait_until("the client has solved a puzzle", 200, || {
            (reaches(&holder, &ours.onion) && pow("verified_total") > verified).then_some(())
        })
        .unwrap_or_else(|error| panic!("{error}\n{}", ours.log()));
        println!("flood {round}: served with the puzzle after {:.1?}", clock::since(begun));
        assert_eq!(served("the holder", || reaches(&holder, &ours.onion)), REQUESTS);
        assert_eq!((ours.log().matches(RENEWAL).count(), &relays()), (round, &relays_before));
    }
    support::upgrading::upgrade(&site.lab, &ours).expect("the upgrade succeeds");
    assert_eq!(pow("suggested_effort"), 8);
}

#[test]
fn a_flood_that_pays_is_outbid_with_one_renewal_and_an_upgrade_keeps_the_effort() {
    let site = Site::new();
    let service_lines = "[service.pow]\nenabled = true\nqueue_rate = 1\nqueue_burst = 1\n".into();
    let ours = Service::start(&site.lab, &Spec { service_lines, ..spec("") });
    let pow = |name: &str| ours.service_status()["pow"][name].as_u64().expect("a number");
    let paying = Meeting::Paying(site.silent.local_addr().expect("it is bound"));
    let _flood = Introducer::following(&site.lab, &site.client, &ours.onion, paying, 4 * PACE);
    wait_for(&ours, "the effort rises", |status| status["pow"]["suggested_effort"] == 200);
    wait_for_renewal(&ours, 1);
    // The flood's solutions are too cheap now, so its clients are unpaid and wait in vain.
    let expired = pow("expired_total");
    wait_for(&ours, "the flood goes on", |status| {
        status["pow"]["expired_total"].as_u64() > Some(expired + 100)
    });
    let verified = pow("verified_total");
    let visitor = site.lab.client("visitor").expect("a client starts");
    assert!(reaches(&visitor, &ours.onion), "{}", ours.log());
    assert!((1..5).contains(&(pow("verified_total") - verified)));
    assert_eq!(ours.log().matches(RENEWAL).count(), 1, "{}", ours.log());
    support::upgrading::upgrade(&site.lab, &ours).expect("the upgrade succeeds");
    assert_eq!(pow("suggested_effort"), 200);
}

#[test]
fn one_flood_causes_one_decision_whichever_defence_is_first() {
    let site = Site::new();
    // Hydra needs `hold_s` to see a flood, and proof of work a queue that outlasts its burst.
    let start = |hold_s: u32, burst: u32| {
        let hydra =
            format!("[hydra]\nstandby = 1\nmode = \"auto\"\nrate_floor = 1\nhold_s = {hold_s}");
        let service_lines =
            format!("[service.pow]\nenabled = true\nqueue_rate = 5\nqueue_burst = {burst}\n");
        Service::start(&site.lab, &Spec { service_lines, ..spec(&hydra) })
    };
    let services = [start(1, 100), start(5, 5)];
    for service in &services {
        wait_for(service, "the standby has its points", |status| {
            let mut instances = status["instances"].as_array().into_iter().flatten();
            instances.all(|one| one["intro_points"] == 3)
        });
    }
    let flood = |service: &Service, meeting, pace| {
        Introducer::start(&site.lab, &site.client, &service.onion, meeting, pace)
    };
    let _unpaid = flood(&services[0], site.nowhere(), PACE);
    // Invalid introductions are harm that Hydra sees before the burst is used up.
    let _invalid = flood(&services[0], Meeting::Nonsense, PACE / 4);
    let _unpaid_alone = flood(&services[1], site.nowhere(), PACE);
    for service in &services {
        wait_for(service, "one of the defences decides", |status| {
            status["hydra"]["swaps_total"] != 0 || service.log().contains(RENEWAL)
        });
        wait_for(service, "the flood is over", |status| {
            status["pow"]["suggested_effort"] == 0 && status["hydra"]["state"] == "calm"
        });
        let swapped = service.service_status()["hydra"]["swaps_total"].as_u64().expect("a count");
        let renewed = service.log().matches(RENEWAL).count() as u64;
        println!("{swapped} swaps, {renewed} renewals");
        assert_eq!(swapped + renewed, 1, "{}", service.log());
    }
}
