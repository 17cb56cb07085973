//! Each process is a group of cores here, and all run on one ring. The relay is a rustls server, so
//! a record that is lost, repeated or out of turn ends its link.

mod released;

use std::io::{Read as _, Write as _};
use std::os::unix::net::UnixStream;
use std::sync::{Arc, Weak};
use std::time::Duration;

use futures::channel::oneshot;
use futures::io::{AsyncReadExt as _, AsyncWriteExt as _};
use rustbalance_circuit::ServiceKey;
use rustbalance_circuit::cell::{self, CELL_BYTES, command};
use rustbalance_runtime::testing::on_ring;
use rustbalance_runtime::{CoreId, sleep, timeout};
use rustbalance_types::clock;
use rustls::SupportedCipherSuite;
use tor_rtcompat::SleepProvider as _;

use super::{
    InheritedLinks, LinkTerms, can_pass_guards, inherit, offer_all, receive_offers,
    verify_inherited,
};
use crate::creates::tests::certs;
use crate::group::CoreGroup;
use crate::owner::as_direct;
use crate::shared::tests::{RelayStream, VERSIONS, echo, exchange, link_to, numbered};
use crate::shared::{LinkPipe, SharedLink};
use crate::stream::LinkStream;
use crate::tls::tests::SUITES;
use crate::{CoreRuntime, ReachableAddrs, limits, replay};

const RELAY: [u8; 32] = [9; 32];
/// Longer than a link's certificate lasts.
const AGE: Duration = Duration::from_secs(5 * 86_400);

/// The relay's cells behind its VERSIONS.
fn handshake() -> Vec<u8> {
    let challenge = [0, 0, 0, 0, command::AUTH_CHALLENGE, 0, 1, 7];
    [&certs(RELAY)[..], &challenge, &cell::empty(0, command::NETINFO)].concat()
}

/// Do arti's part of the handshake behind VERSIONS, and make a circuit as through a guard.
async fn greet(pipe: &mut LinkPipe, circuit: u32) {
    let mut cells = vec![0; handshake().len()];
    pipe.read_exact(&mut cells).await.expect("the handshake comes");
    assert!(cells == handshake());
    pipe.write_all(&cell::empty(0, command::NETINFO)).await.expect("the link is open");
    round_trip(pipe, circuit, 0).await;
}

async fn round_trip(pipe: &mut LinkPipe, circuit: u32, number: u32) {
    let mut back = [0; CELL_BYTES];
    pipe.write_all(&numbered(circuit, number)).await.expect("the link is open");
    pipe.read_exact(&mut back).await.expect("the cell comes back");
    assert_eq!(back, numbered(circuit, number));
}

/// The first process, with circuit 100. The relay ends at a second NETINFO.
async fn first_process(
    suite: SupportedCipherSuite,
) -> (Arc<SharedLink>, LinkPipe, oneshot::Receiver<Vec<u32>>) {
    let relay = |mut stream: RelayStream| {
        stream.write_all(&handshake()).expect("the link is open");
        stream.read_exact(&mut [0; CELL_BYTES]).expect("NETINFO comes");
        echo(stream)
    };
    let (link, mut pipe, destroyed) = link_to(suite, relay).await;
    greet(&mut pipe, 100).await;
    link.with_connection(|open| open.transcript().ended_at.as_mut().map(|at| *at -= AGE));
    (link, pipe, destroyed)
}

fn terms(padding: &str) -> LinkTerms {
    let reachable = ReachableAddrs { allows: Arc::new(|_| true), has_ipv6: true, proxy: None };
    LinkTerms { padding: padding.to_owned(), sources: Vec::new(), reachable }
}

async fn offered() -> UnixStream {
    let (old, new) = UnixStream::pair().expect("descriptors are left");
    offer_all(old, terms("reduced")).await.expect("the socket has room");
    new
}

/// Make the calling thread the next process, a guest with one circuit of arti's.
async fn next_process(circuit: u32) -> (InheritedLinks, LinkPipe) {
    let stream = offered().await;
    CoreGroup::new().enter(CoreId::data(0));
    let inherited =
        InheritedLinks::receive(stream, &terms("reduced")).await.expect("the offers are whole");
    let mut stream = None;
    verify_inherited(0, |link| {
        let behind = clock::wall().duration_since(CoreRuntime.wallclock());
        let behind = behind.expect("the clock is set back");
        assert!(link.relay == RELAY && behind >= AGE && behind < 2 * AGE);
        stream = replay::take_pipe();
    });
    verify_inherited(0, |_| panic!("arti has the link already"));
    assert!(CoreRuntime.wallclock() > clock::wall() - AGE / 2);
    let mut pipe = stream.expect("the link was offered");
    assert_eq!(pipe.certificate, Some(b"certificate".to_vec()));
    pipe.write_all(&VERSIONS).await.expect("the link is open");
    pipe.read_exact(&mut [0; VERSIONS.len()]).await.expect("VERSIONS comes");
    greet(&mut pipe, circuit).await;
    (inherited, pipe)
}

async fn until_alone(link: &SharedLink) {
    while link.with_connection(|open| open.has_guest()).expect("the link is open") {
        sleep(Duration::from_millis(1)).await;
    }
}

#[test]
fn a_link_to_an_address_that_the_next_process_does_not_dial_stays_behind() {
    on_ring(|| async {
        let (_link, mut pipe, _destroyed) = first_process(SUITES[0]).await;
        let mut terms = terms("reduced");
        terms.reachable.allows = Arc::new(std::net::SocketAddr::is_ipv6);
        let stream = offered().await;
        let refusal = terms.check_offers(&stream).expect("the offers are whole");
        assert!(refusal.is_some_and(|reason| reason.contains("does not dial")), "{refusal:?}");
        let inherited = InheritedLinks::receive(offered().await, &terms).await;
        assert!(inherited.expect("the offers are whole").links.is_empty());
        round_trip(&mut pipe, 100, 1).await;
    });
}

#[test]
fn a_link_passes_from_process_to_process_under_load_and_no_cell_is_lost() {
    on_ring(|| async {
        let (mut old, mut old_pipe, destroyed) = first_process(SUITES[0]).await;
        for turn in 1..=10 {
            let (inherited, mut pipe) = next_process(100 + turn).await;
            let new = Arc::clone(&inherited.links[0]);
            let take = async {
                for number in 1..=turn {
                    round_trip(&mut pipe, 100 + turn, number).await;
                }
                inherited.take_over();
                round_trip(&mut pipe, 100 + turn, 99).await;
                round_trip(&mut old_pipe, 99 + turn, 99).await;
            };
            futures::join!(exchange(&old, turn, 20_000), exchange(&new, 10 + turn, 20_000), take);
            assert!(inherited.are_taken_over());
            assert_eq!(old.with_connection(|open| open.is_guest()), Some(true));
            old_pipe = pipe;
            old = new;
            until_alone(&old).await;
        }
        round_trip(&mut old_pipe, 110, 1).await;
        drop(old_pipe);
        let mut destroyed = destroyed.await.expect("the relay has not panicked");
        destroyed.sort_unstable();
        assert_eq!(destroyed, Vec::from_iter((1..=20).chain(100..110)));
    });
}

#[test]
fn a_link_passes_with_its_overloaded_services() {
    on_ring(|| async {
        let (old, _old_pipe, _relay) = first_process(SUITES[0]).await;
        let overloaded = [ServiceKey::named("site")];
        old.pressure().inherit(&overloaded, clock::now());
        let (inherited, _pipe) = next_process(101).await;
        assert_eq!(inherited.links[0].pressure().export(clock::now()), overloaded);
    });
}

/// At the limit, the cells would take a quarter of an hour.
#[test]
fn a_paced_link_passes_without_its_limit() {
    on_ring(|| async {
        let (old, _old_pipe, _relay) = first_process(SUITES[0]).await;
        let (inherited, mut pipe) = next_process(101).await;
        old.with_connection(|open| open.stream.set_pacing_rate(Some(10_000)));
        inherited.take_over();
        round_trip(&mut pipe, 101, 1).await;
        let exchanged = timeout(Duration::from_secs(60), exchange(&inherited.links[0], 1, 20_000));
        exchanged.await.expect("the limit was lifted");
    });
}

#[test]
fn a_guest_that_ends_or_hangs_loses_only_its_own_circuits() {
    on_ring(|| async {
        let (link, mut pipe, destroyed) = first_process(SUITES[0]).await;
        let mut offers = receive_offers(&offered().await).expect("the offers are whole");
        let (_, [unix, _kept_open]) = offers.pop().expect("the link was offered");
        let cells: Vec<u8> = (0..20_000).flat_map(|number| numbered(7, number)).collect();
        let hung = Arc::new(UnixStream::from(unix));
        let writer = Arc::clone(&hung);
        std::thread::spawn(move || (&*writer).write_all(&cells));
        until_alone(&link).await;
        drop(next_process(8).await);
        until_alone(&link).await;
        round_trip(&mut pipe, 100, 1).await;
        drop(pipe);
        assert_eq!(destroyed.await.expect("the relay sees the link's end"), [7, 8]);
    });
}

#[test]
fn a_direct_link_that_is_idle_in_its_host_stays_for_its_guest() {
    on_ring(|| async {
        let (_link, mut old_pipe, destroyed) = as_direct(first_process(SUITES[0])).await;
        let (inherited, mut pipe) = next_process(101).await;
        inherited.take_over();
        round_trip(&mut pipe, 101, 1).await;
        drop(pipe);
        round_trip(&mut old_pipe, 100, 1).await;
        drop(old_pipe);
        destroyed.await.expect("the relay sees the link's end");
    });
}

#[test]
fn a_guest_whose_guard_is_lost_leaves_the_dialling_to_the_old_process() {
    on_ring(|| async {
        let (_link, mut old_pipe, _relay) = first_process(SUITES[0]).await;
        let (inherited, mut pipe) = next_process(101).await;
        assert!(!inherited.has_lost_guard());
        old_pipe.write_all(&cell::empty(0, command::NETINFO)).await.expect("the link is open");
        pipe.read(&mut [0]).await.expect_err("the link has ended");
        assert!(inherited.has_lost_guard());
        let guard = std::net::TcpListener::bind("127.0.0.1:0").expect("loopback has ports");
        let mut dial = Box::pin(LinkStream::connect(guard.local_addr().expect("it is bound")));
        assert!(timeout(Duration::from_millis(200), &mut dial).await.is_err());
        drop(inherited);
        dial.await.expect("the guard listens");
    });
}

#[test]
fn a_link_with_other_padding_does_not_pass() {
    on_ring(|| async {
        let (_link, mut pipe, _relay) = first_process(SUITES[0]).await;
        for (padding, refusal) in [("reduced", None), ("normal", Some("their padding differs"))] {
            let checked = terms(padding).check_offers(&offered().await);
            assert_eq!(checked.expect("the offers are whole"), refusal);
        }
        let inherited = InheritedLinks::receive(offered().await, &terms("normal")).await;
        assert!(inherited.expect("the offers are whole").links.is_empty());
        round_trip(&mut pipe, 100, 1).await;
    });
}

#[test]
fn a_guest_whose_host_never_sends_the_state_ends_the_link_at_the_relay_too() {
    on_ring(|| async {
        let (_link, _pipe, relay) = first_process(SUITES[0]).await;
        let mut offers = receive_offers(&offered().await).expect("the offers are whole");
        let (offer, [_unix, tcp]) = offers.pop().expect("the link was offered");
        let (_silent_host, unix) = UnixStream::pair().expect("descriptors are left");
        let link = inherit(offer, [unix.into(), tcp], Weak::new()).expect("this is a data core");
        InheritedLinks { links: vec![Arc::clone(&link)], ..Default::default() }.take_over();
        let wait_max = Duration::from_secs(3 * limits::LINK_STATE_SECONDS_MAX);
        let ended = timeout(wait_max, relay).await.expect("the wait is bounded");
        ended.expect("the relay sees the link's end");
        assert!(link.with_connection(|_| ()).is_none());
    });
}

#[test]
fn a_link_of_tls_12_is_not_offered() {
    on_ring(|| async {
        for (suite, count) in [(SUITES[0], 1), (SUITES[3], 0)] {
            let _process = first_process(suite).await;
            assert_eq!(can_pass_guards(), count == 1);
            let offers = receive_offers(&offered().await).expect("the offers are whole");
            assert_eq!(offers.len(), count);
        }
    });
}
