//! Which INTRODUCE2 are accepted, and how each other one is counted.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use futures::FutureExt as _;
use rustbalance_types::clock;
use rustbalance_types::counters::InstanceCounters;
use tor_bytes::Writeable as _;
use tor_cell::relaycell::extend::{CcRequest, CircRequestExt, SubprotocolRequest};
use tor_cell::relaycell::hs::intro_payload::{IntroduceHandshakePayload, OnionKey};
use tor_hscrypto::Subcredential;
use tor_linkspec::{CircTarget as _, EncodedLinkSpec, OwnedCircTarget};
use tor_netdir::NetDir;
use tor_netdir::testnet::construct_netdir;
use tor_netdir::testprovider::TestNetDirProvider;

use super::{accept, check_point};
use crate::admission::client::{IntroductionError, count_error};
use crate::intro_point::{Introduction, PointKeys};
use crate::rendezvous_request::RendezvousRequest;
use crate::rendezvous_request::point::RendezvousPoint;
use crate::service::tests::service;
use crate::simulated_client::{introduce2, parse_introduce2};
use crate::{Service, limits};

/// Subcredentials of the live periods.
const LIVE: [[u8; 32]; 2] = [[1; 32], [2; 32]];
/// The subcredential of a past period.
const PAST: [u8; 32] = [3; 32];

/// A service with one instance that runs, one point and a directory.
struct Served {
    /// The service.
    service: Arc<Service>,
    /// The directory.
    directory: TestNetDirProvider,
    /// The point's keys.
    point: Arc<PointKeys>,
    /// The rendezvous point that clients name.
    relay: OwnedCircTarget,
    /// Now.
    now: Instant,
}

impl Served {
    /// The point is worn out after so many introductions.
    fn new(introductions_max: u32) -> Served {
        let service = service(1);
        service.subcredentials.set(LIVE.map(Subcredential::from).to_vec());
        let netdir = netdir();
        let relay = netdir.relays().next().map(|relay| OwnedCircTarget::from_circ_target(&relay));
        Served {
            service,
            directory: TestNetDirProvider::from(netdir),
            point: PointKeys::with_limit(introductions_max),
            relay: relay.expect("it has relays"),
            now: clock::now(),
        }
    }

    /// What a client writes: its cookie, the relay's link specifiers, and extensions.
    fn payload(
        &self,
        cookie: u8,
        specifiers: Vec<EncodedLinkSpec>,
        extensions: Vec<CircRequestExt>,
    ) -> Vec<u8> {
        let key = OnionKey::NtorOnionKey(*self.relay.ntor_onion_key());
        let cookie = [cookie; 20].into();
        let mut payload = IntroduceHandshakePayload::new(cookie, key, specifiers, None);
        extensions.into_iter().for_each(|one| payload.add_extension(one));
        let mut plaintext = Vec::new();
        payload.write_onto(&mut plaintext).expect("it can be encoded");
        plaintext
    }

    /// A message of a client with this cookie and no requests, through the point.
    fn message(&self, cookie: u8) -> Vec<u8> {
        self.message_through(&self.point, LIVE[0], cookie)
    }

    /// The same through another point, or in another period.
    fn message_through(&self, point: &PointKeys, subcredential: [u8; 32], cookie: u8) -> Vec<u8> {
        let plaintext = self.payload(cookie, self.specifiers(), Vec::new());
        introduce2(point, subcredential.into(), &plaintext)
    }

    /// A message with another plaintext.
    fn message_of(&self, plaintext: &[u8]) -> Vec<u8> {
        introduce2(&self.point, LIVE[0].into(), plaintext)
    }

    /// The rendezvous point's link specifiers.
    fn specifiers(&self) -> Vec<EncodedLinkSpec> {
        self.relay.linkspecs().expect("it has an address")
    }

    /// This message comes through the point.
    fn accept(&self, body: &[u8]) -> Result<(), IntroductionError> {
        self.accept_through(&self.point, body)
    }

    /// This message comes through another point.
    fn accept_through(&self, point: &Arc<PointKeys>, body: &[u8]) -> Result<(), IntroductionError> {
        let message = parse_introduce2(body).expect("it is well-formed");
        let introduction = Introduction { keys: Arc::clone(point), message, arrived: self.now };
        self.accept_introduction(&introduction)
    }

    fn accept_introduction(&self, introduction: &Introduction) -> Result<(), IntroductionError> {
        let check = |point: &RendezvousPoint| check_point(point, &self.directory, false);
        accept(self.service.acceptor(), 0, &check, std::slice::from_ref(introduction), self.now)[0]
    }

    /// The next request that waits for the core.
    fn next(&self) -> Option<RendezvousRequest> {
        self.service.table.local_instances()[0].rendezvous.try_recv()
    }

    /// Whether the point has had all its introductions since the last call.
    fn is_worn_out(&self) -> bool {
        self.point.worn_out.notified().now_or_never().is_some()
    }
}

/// A directory of forty relays.
fn netdir() -> NetDir {
    let netdir = construct_netdir().unwrap_if_sufficient();
    netdir.unwrap_or_else(|_| panic!("it has all it needs"))
}

#[test]
fn what_a_client_asks_for_reaches_a_core() {
    let served = Served::new(3);
    assert!(served.accept(&served.message(1)).is_ok());
    let request = served.next().expect("it waits");
    assert_eq!(<[u8; 20]>::from(request.cookie), [1; 20]);
    assert_eq!(request.point.specifiers, served.specifiers());
    assert_eq!(request.received, served.now);
    assert!(!request.congestion_control);
    let asks = vec![CcRequest::default().into()];
    let plaintext = served.payload(2, served.specifiers(), asks);
    assert!(served.accept(&served.message_of(&plaintext)).is_ok());
    assert!(served.next().is_some_and(|request| request.congestion_control));
    // In the other live period.
    assert!(!served.is_worn_out());
    assert!(served.accept(&served.message_through(&served.point, LIVE[1], 3)).is_ok());
    assert!(served.next().is_some());
    assert!(served.is_worn_out(), "it was the last for these keys");
}

#[test]
fn a_message_is_accepted_once() {
    let served = Served::new(2);
    let message = served.message(1);
    assert!(served.accept(&message).is_ok());
    for _ in 0..3 {
        assert!(matches!(served.accept(&message), Err(IntroductionError::Replay)));
    }
    // Also when its cookie was forgotten, as after a failed rendezvous.
    served.service.dispatcher.cookies.forget(&[1; 20]);
    assert!(matches!(served.accept(&message), Err(IntroductionError::Replay)));
    assert_eq!(served.service.table.local_instances()[0].rendezvous_waiting(), 1);
    assert!(!served.is_worn_out(), "replays do not wear it out");
}

#[test]
fn a_cookie_begins_one_rendezvous_through_whichever_point_it_comes() {
    let mut served = Served::new(10);
    let other = PointKeys::generate();
    let through_other = |served: &Served| {
        let message = served.message_through(&other, LIVE[0], 1);
        served.accept_through(&other, &message)
    };
    assert!(served.accept(&served.message(1)).is_ok());
    assert!(matches!(served.accept(&served.message(1)), Err(IntroductionError::CookieSeen)));
    assert!(matches!(through_other(&served), Err(IntroductionError::CookieSeen)));
    assert_eq!(served.service.table.local_instances()[0].rendezvous_waiting(), 1);
    // The rendezvous has failed: the client tries again through another point.
    served.service.dispatcher.cookies.forget(&[1; 20]);
    assert!(through_other(&served).is_ok());
    // Much later the cookie is not known any more.
    served.now += Duration::from_secs(3 * limits::COOKIE_MEMORY_SECONDS);
    assert!(through_other(&served).is_ok());
}

#[test]
fn nothing_that_was_altered_is_accepted_or_remembered() {
    let served = Served::new(2);
    let message = served.message(1);
    let mut parsed_count = 0;
    for at in 0..message.len() {
        let mut altered = message.clone();
        altered[at] ^= 1;
        // Some altered messages are no INTRODUCE2 any more; the circuit's reactor refuses those.
        if parse_introduce2(&altered).is_some() {
            parsed_count += 1;
            let result = served.accept(&altered);
            assert!(matches!(result, Err(IntroductionError::Invalid)), "byte {at}: {result:?}");
        }
    }
    assert!(parsed_count > 400, "{parsed_count}");
    let past = served.message_through(&served.point, PAST, 2);
    assert!(matches!(served.accept(&past), Err(IntroductionError::Invalid)));
    let other = PointKeys::generate();
    let elsewhere = served.message_through(&other, LIVE[0], 2);
    assert!(matches!(served.accept(&elsewhere), Err(IntroductionError::Invalid)));
    assert!(!served.is_worn_out(), "it costs its sender nothing");
    assert!(served.accept(&message).is_ok(), "none of them has taken its place");
}

#[test]
fn what_decrypts_and_makes_no_sense_is_refused_and_wears_nothing() {
    use IntroductionError as E;
    let served = Served::new(1);
    let rubbish = served.message_of(&[0xff; 400]);
    assert!(matches!(served.accept(&rubbish), Err(E::Invalid)));
    let subprotocols: SubprotocolRequest = [tor_protover::named::FLOWCTRL_CC].into_iter().collect();
    let wants = served.payload(1, served.specifiers(), vec![subprotocols.into()]);
    assert!(matches!(served.accept(&served.message_of(&wants)), Err(E::Unsupported)));
    let nowhere = served.payload(1, Vec::new(), Vec::new());
    assert!(matches!(served.accept(&served.message_of(&nowhere)), Err(E::BadTarget)));
    assert!(!served.is_worn_out());
    assert!(served.accept(&served.message(1)).is_ok(), "its cookie was not used by these");
    assert!(served.is_worn_out());
    assert_eq!(served.service.table.local_instances()[0].rendezvous_waiting(), 1);
}

#[test]
fn without_a_directory_nobody_is_served_and_the_cookie_stays_free() {
    let mut served = Served::new(10);
    served.directory = TestNetDirProvider::new();
    assert!(matches!(served.accept(&served.message(1)), Err(IntroductionError::NoDirectory)));
    served.directory.set_netdir(netdir());
    assert!(served.accept(&served.message(1)).is_ok(), "the client has tried again");
}

#[test]
fn while_memory_is_short_a_message_is_not_even_decrypted() {
    let served = Served::new(10);
    let message = served.message(1);
    served.service.dispatcher.overload.set_refusing(true);
    assert!(matches!(served.accept(&message), Err(IntroductionError::NoMemory)));
    assert_eq!(served.service.dispatcher.overload.refused_total(), 1);
    served.service.dispatcher.overload.set_refusing(false);
    assert!(served.accept(&message).is_ok());
}

#[test]
fn a_client_that_no_core_can_take_may_come_again_with_its_cookie() {
    let served = Served::new(1);
    let message = served.message(1);
    served.service.table.local_instances()[0].set_alive(false);
    assert!(matches!(served.accept(&message), Err(IntroductionError::Overloaded)));
    assert!(!served.is_worn_out());
    served.service.table.local_instances()[0].set_alive(true);
    assert!(served.accept(&message).is_ok());
    assert!(matches!(served.accept(&message), Err(IntroductionError::Replay)));
}

#[test]
fn in_a_batch_each_message_has_its_own_outcome_and_a_panic_costs_one() {
    use IntroductionError as E;
    let served = Served::new(100);
    let other = PointKeys::generate();
    let replayed = served.message(100);
    assert!(served.accept(&replayed).is_ok());
    let mut forged = served.message(101);
    *forged.last_mut().expect("it has a MAC") ^= 1;
    let twice = served.message(102);
    let mut bodies = vec![replayed, forged, twice.clone(), twice];
    bodies.extend((0..8).map(|cookie| {
        served.message_through(&served.point, LIVE[usize::from(cookie % 2)], cookie)
    }));
    bodies.push(served.message_through(&served.point, PAST, 103));
    let arrive = |keys: &Arc<PointKeys>, body: &[u8]| Introduction {
        keys: Arc::clone(keys),
        message: parse_introduce2(body).expect("it is well-formed"),
        arrived: served.now,
    };
    let mut batch = Vec::from_iter(bodies.iter().map(|body| arrive(&served.point, body)));
    batch.insert(5, arrive(&other, &served.message_through(&other, LIVE[1], 104)));
    let checks = AtomicUsize::new(0);
    let check = |_: &RendezvousPoint| {
        assert_ne!(checks.fetch_add(1, Ordering::Relaxed), 2, "a fault");
        Ok(())
    };
    let outcomes = accept(served.service.acceptor(), 0, &check, &batch, served.now);
    let [first @ .., Err(E::Invalid)] = &outcomes[..] else { panic!("{outcomes:?}") };
    let (first, rest) = first.split_at(5);
    assert!(
        matches!(
            first,
            [Err(E::Replay), Err(E::Invalid), Ok(()), Err(E::CookieSeen), Err(E::Panicked)]
        ),
        "{outcomes:?}"
    );
    assert!(rest.len() == 8 && rest.iter().all(Result::is_ok), "{outcomes:?}");
    let cookies =
        std::iter::from_fn(|| served.next()).map(|request| <[u8; 20]>::from(request.cookie)[0]);
    assert_eq!(Vec::from_iter(cookies), [100, 102, 104, 1, 2, 3, 4, 5, 6, 7]);
}

#[test]
fn what_led_to_nothing_is_counted_by_whose_doing_it_was() {
    use IntroductionError as E;
    let counters = InstanceCounters::default();
    for error in [E::Invalid, E::Unsupported, E::BadTarget] {
        count_error(&error, &counters);
    }
    for error in [E::Replay, E::CookieSeen] {
        count_error(&error, &counters);
    }
    for error in [E::NoDirectory, E::NoMemory, E::Overloaded, E::Panicked] {
        count_error(&error, &counters);
    }
    assert_eq!(counters.introductions_invalid_total(), 3);
    assert_eq!(counters.replays_refused_total(), 2);
    assert_eq!(counters.introductions_no_directory_total(), 1);
    assert_eq!(counters.queue_full_total(), 1);
    assert_eq!(counters.introductions_panicked_total(), 1);
}
