//! What is hot, by itself: queues between cores, tasks, descriptors, and the bytes between a client
//! and a backend. `cargo bench -p rustbalance-micro --bench hot`.

use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use criterion::{Criterion, Throughput, criterion_group, criterion_main};
use rustbalance_onion::descriptor;
use rustbalance_onion::descriptor::period::PeriodKeys;
use rustbalance_proxy::ServiceProxy;
use rustbalance_proxy::config::{BackendAddress, PortConfig, PortTarget};
use rustbalance_runtime::{self as runtime, Driver, Mailbox};
use rustbalance_types::clock;
use rustbalance_types::counters::InstanceCounters;
use rustbalance_types::stream::{CircuitId, ClientStream, EndReason, IncomingStream};
use rustbalance_vault::MasterKey;
use tor_bytes::Reader;
use tor_hscrypto::pk::HsSvcNtorKeypair;
use tor_hscrypto::time::TimePeriod;
use tor_linkspec::EncodedLinkSpec;
use tor_llcrypto::pk::{curve25519, ed25519};
use tor_netdir::params::NetParameters;
use tor_netdoc::doc::hsdesc::IntroPointDesc;

/// Run `work` on a core's driver, and give what it gives.
fn on_a_core<T>(work: impl Future<Output = T>) -> T {
    Driver::new().expect("a driver can be made").block_on(work)
}

/// Queues.
fn mailbox(criterion: &mut Criterion) {
    criterion.bench_function("mailbox/push and take on one core", |bencher| {
        let mailbox = Mailbox::new(64);
        bencher.iter(|| {
            mailbox.push(1_u64).expect("there is room");
            mailbox.try_recv()
        });
    });
    criterion.bench_function("mailbox/there and back between two cores", |bencher| {
        bencher.iter_custom(there_and_back);
    });
}

/// Send a number to another core and wait until it comes back, so many times.
fn there_and_back(turns: u64) -> Duration {
    let (there, back) = (Mailbox::new(4), Mailbox::new(4));
    let (inbox, outbox) = (there.clone(), back.clone());
    let other = std::thread::spawn(move || {
        on_a_core(async move {
            for _ in 0..turns {
                let number: u64 = inbox.recv().await;
                outbox.push(number).expect("there is room");
            }
        });
    });
    let elapsed = on_a_core(async move {
        let started = clock::now();
        for turn in 0..turns {
            there.push(turn).expect("there is room");
            back.recv().await;
        }
        clock::since(started)
    });
    other.join().expect("the other core ends");
    elapsed
}

/// Tasks.
fn tasks(criterion: &mut Criterion) {
    criterion.bench_function("executor/spawn a task and wait for it", |bencher| {
        bencher.iter_custom(|turns| {
            on_a_core(async move {
                let done = Mailbox::new(4);
                let started = clock::now();
                for _ in 0..turns {
                    let tell = done.clone();
                    runtime::spawn(async move { drop(tell.push(())) });
                    done.recv().await;
                }
                clock::since(started)
            })
        });
    });
}

/// A point at a relay that does not exist; its part of the document is like that of any other.
fn point(number: u8) -> IntroPointDesc {
    let mut rng = rand::rng();
    let secret = curve25519::StaticSecret::random_from_rng(&mut rng);
    // An IPv4 link specifier: type 0, six bytes.
    let specifier: EncodedLinkSpec = Reader::from_slice(&[0, 6, 127, number, 0, 1, 0x13, 0x88])
        .extract()
        .expect("a well-formed link specifier");
    IntroPointDesc::builder()
        .link_specifiers(vec![specifier])
        .ipt_kp_ntor(curve25519::PublicKey::from(&secret))
        .kp_hs_ipt_sid(ed25519::Keypair::generate(&mut rng).verifying_key().into())
        .kp_hss_ntor(HsSvcNtorKeypair::generate(&mut rng).public().clone())
        .build()
        .expect("every field is set")
}

/// What the control core does for each publication, but for the uploads.
fn descriptors(criterion: &mut Criterion) {
    let period = TimePeriod::from_parts(1440, 20_000, 12 * 3600);
    let master = MasterKey::generate().into();
    criterion.bench_function("descriptor/derive the keys of a period", |bencher| {
        bencher.iter(|| PeriodKeys::derive(&master, period).expect("any key can be blinded"));
    });
    let keys = PeriodKeys::derive(&master, period).expect("any key can be blinded");
    let (params, now) = (NetParameters::default(), clock::wall());
    let offer = descriptor::Offer { congestion_control: Some(31) };
    for count in [3, 16, 20] {
        let points: Vec<_> = (0..count).map(|at| (usize::from(at) / 3, point(at))).collect();
        let name = format!("descriptor/build and sign, {count} points");
        criterion.bench_function(&name, |bencher| {
            bencher.iter(|| {
                let chance = &mut rand::rng();
                let built = descriptor::build(&keys, &points, 7, &offer, &params, now, chance);
                built.expect("the descriptor can be built").text().len()
            });
        });
    }
}

/// Bytes of one body of the copy loop.
const BODY_BYTES: usize = 4 << 20;

/// A client that takes whatever comes, and asks for nothing.
struct Sink;

impl futures::io::AsyncRead for Sink {
    fn poll_read(
        self: Pin<&mut Self>,
        _: &mut Context<'_>,
        _: &mut [u8],
    ) -> Poll<io::Result<usize>> {
        Poll::Pending
    }
}

impl futures::io::AsyncWrite for Sink {
    fn poll_write(
        self: Pin<&mut Self>,
        _: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Poll::Ready(Ok(bytes.len()))
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_close(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }
}

impl ClientStream for Sink {}

/// Its stream before it is accepted.
struct Asking;

#[async_trait::async_trait]
impl IncomingStream for Asking {
    type Stream = Sink;

    fn virtual_port(&self) -> u16 {
        80
    }

    fn circuit_id(&self) -> CircuitId {
        CircuitId { instance: 0, serial: 1 }
    }

    async fn accept(self) -> io::Result<Sink> {
        Ok(Sink)
    }

    async fn reject(self, _: EndReason) -> io::Result<()> {
        Ok(())
    }
}

/// A backend that sends [`BODY_BYTES`] to each client that connects.
fn backend() -> std::net::SocketAddr {
    let listener = std::net::TcpListener::bind("127.0.0.1:0").expect("loopback has ports");
    let address = listener.local_addr().expect("the listener is bound");
    std::thread::spawn(move || {
        let body = vec![5_u8; BODY_BYTES];
        for mut stream in listener.incoming().flatten() {
            // The benchmark may have ended.
            let _ = io::Write::write_all(&mut stream, &body);
        }
    });
    address
}

/// The copy loop, from a TCP backend to a client that is always ready.
fn relay(criterion: &mut Criterion) {
    let proxy = ServiceProxy::new(
        vec![PortConfig::new(80, PortTarget::backends([BackendAddress::Tcp(backend())]))],
        Default::default(),
    );
    let mut group = criterion.benchmark_group("relay");
    group.throughput(Throughput::Bytes(BODY_BYTES as u64)).sample_size(20);
    group.bench_function("a body of 4 MiB from a backend", |bencher| {
        bencher.iter_custom(|turns| {
            let proxy = Arc::clone(&proxy);
            on_a_core(async move {
                let counters = Arc::new(InstanceCounters::default());
                let started = clock::now();
                for _ in 0..turns {
                    Arc::clone(&proxy).serve(Asking, &counters, 0).await;
                }
                let elapsed = clock::since(started);
                assert_eq!(counters.bytes_out_total(), turns * BODY_BYTES as u64);
                elapsed
            })
        });
    });
    group.finish();
}

criterion_group!(hot, mailbox, tasks, descriptors, relay);
criterion_main!(hot);
