//! A client that asks a service for rendezvous as no honest client does: circuits that never carry
//! a stream, rendezvous points that do not answer, and requests that make no sense.
//!
//! It has a Tor stack of its own, that of the library, on a thread of its own. The caller fetches
//! the service's descriptor.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, OnceLock};
use std::thread::JoinHandle;
use std::time::Duration;

use rand::seq::IndexedRandom as _;
use rustbalance_link::CoreGroup;
use rustbalance_onion::config::OnionAddress;
use rustbalance_onion::external::foreign::ForeignKeys;
use rustbalance_runtime::{self as runtime, CoreId, Driver};
use rustbalance_tor::stack::CircuitPool;
use rustbalance_tor::{ArtiSettings, GuardPlan, TorStack};
use rustbalance_types::clock;
use tor_bytes::Writeable as _;
use tor_cell::relaycell::hs::AuthKeyType;
use tor_cell::relaycell::hs::intro_payload::{IntroduceHandshakePayload, OnionKey};
use tor_cell::relaycell::hs::pow::ProofOfWork;
use tor_cell::relaycell::hs::pow::v1::ProofOfWorkV1;
use tor_cell::relaycell::msg::{AnyRelayMsg, Body as _, EstablishRendezvous, Introduce1};
use tor_checkable::Timebound as _;
use tor_circmgr::ClientOnionServiceDataTunnel;
use tor_hscrypto::pk::{HsBlindId, HsId, HsIdKey};
use tor_hscrypto::pow::v1::{Instance, SolverInput};
use tor_hscrypto::{RendCookie, Subcredential};
use tor_linkspec::{CircTarget as _, EncodedLinkSpec, OwnedChanTarget, OwnedCircTarget};
use tor_llcrypto::pk::curve25519;
use tor_netdir::{NetDir, Timeliness};
use tor_netdoc::doc::hsdesc::pow::PowParams;
use tor_netdoc::doc::hsdesc::{HsDesc, IntroPointDesc};
use tor_proto::client::circuit::handshake::hs_ntor::{HsNtorClientState, HsNtorServiceInfo};
use tor_proto::{MetaCellDisposition, MsgHandler};

/// The rendezvous point that an introduction names.
#[derive(Clone, Copy, Debug)]
pub enum Meeting {
    /// A rendezvous point with a circuit, over which no stream is begun.
    /// The next introduction waits until the service has come there, so this flood fills the
    /// service's memory and cannot outrun its processor.
    Silent,
    /// An address without a relay: its listener sends nothing.
    Nowhere(SocketAddr),
    /// As `Nowhere`. Every introduction has the same solution of the descriptor's puzzle.
    Replayed(SocketAddr),
    /// As `Nowhere`. Every introduction has a new solution of the first puzzle, of effort 8.
    Paying(SocketAddr),
    /// As `Nowhere`. Every introduction is the same message, to one introduction point.
    Repeated(SocketAddr),
    /// None: the introductions cannot be decrypted. All of them go to one introduction point.
    Nonsense,
}

/// The introduction points that are used.
pub enum Targets {
    /// Those of the descriptor at the start.
    First,
    /// Those of the descriptor that this function has returned last. It may block.
    Latest(FetchDescriptor),
    /// These, which the descriptor need not name.
    Known(Vec<IntroPointDesc>),
}

/// Returns the service's current descriptor, if it can be had.
pub type FetchDescriptor = Arc<dyn Fn() -> Option<String> + Send + Sync>;

/// The service to which introductions go, and their kind.
pub struct IntroductionPlan {
    /// The `[arti]` tables of the lab.
    pub tables: String,
    /// A directory for the Tor stack's files.
    pub dir: PathBuf,
    /// The service's address.
    pub onion: String,
    /// Its descriptor at the start.
    pub descriptor: String,
    /// The rendezvous point to name.
    pub meeting: Meeting,
    /// The introduction points to use.
    pub targets: Targets,
    /// Each of six senders introduces itself no more often than once in this time.
    pub pace: Duration,
}

/// Introductions that go on until this is dropped, and with it the circuits.
pub struct Introductions {
    /// Set at the end.
    over: Arc<AtomicBool>,
    /// Introductions that a point has acknowledged; silent ones count once the service has come.
    sent: Arc<AtomicUsize>,
    /// Why the last failed introduction failed.
    failed: Arc<Mutex<String>>,
    /// The thread that introduces.
    thread: Option<JoinHandle<()>>,
}

/// So many introductions are on their way at a time.
const AT_ONCE: usize = 6;
/// Between two fetches of [`Targets::Latest`]. The lab's clients ask an HSDir once in 5 s.
const FETCH_INTERVAL: Duration = Duration::from_secs(3);
/// Longest time for one of them.
const PATIENCE: Duration = Duration::from_secs(30);

impl Introductions {
    /// Begins to send introductions.
    pub fn start(plan: IntroductionPlan) -> Introductions {
        let (over, sent) = (Arc::new(AtomicBool::new(false)), Arc::new(AtomicUsize::new(0)));
        let failed = Arc::new(Mutex::new(String::new()));
        let shared = (Arc::clone(&over), Arc::clone(&sent), Arc::clone(&failed));
        let thread = std::thread::spawn(move || {
            Driver::new().expect("a driver can be made").block_on(run(plan, shared));
        });
        Introductions { over, sent, failed, thread: Some(thread) }
    }

    /// Introductions so far.
    pub fn sent(&self) -> usize {
        self.sent.load(Ordering::Relaxed)
    }

    /// Why the last failed introduction failed.
    pub fn failure(&self) -> String {
        self.failed.lock().expect("no panic").clone()
    }
}

impl Drop for Introductions {
    fn drop(&mut self) {
        self.over.store(true, Ordering::Relaxed);
        let ended = self.thread.take().map(JoinHandle::join);
        if ended.is_some_and(|ended| ended.is_err()) && !std::thread::panicking() {
            panic!("the introducer panicked");
        }
    }
}

/// When to end, how many were sent, and what failed last.
type Shared = (Arc<AtomicBool>, Arc<AtomicUsize>, Arc<Mutex<String>>);

/// What one introduction needs.
struct Tools {
    /// Circuits.
    pool: CircuitPool,
    /// The service's points.
    points: Mutex<Vec<IntroPointDesc>>,
    /// What makes the handshake this service's.
    subcredential: Subcredential,
    /// The rendezvous point to name.
    meeting: Meeting,
    /// The descriptor's puzzle, if the introductions have solutions.
    puzzle: Option<Instance>,
    /// The solution of [`Meeting::Replayed`].
    replayed: Option<ProofOfWork>,
    /// The message of [`Meeting::Repeated`].
    repeated: OnceLock<Introduce1>,
}

/// The introducer's thread.
async fn run(plan: IntroductionPlan, (over, sent, failed): Shared) {
    let IntroductionPlan { tables, dir, ref onion, ref descriptor, meeting, targets, pace } = plan;
    let tables = format!("{tables}\n[arti.vanguards]\nmode = \"disabled\"\n");
    // The process's TLS provider, as every program with arti in it needs one.
    let _ = rustbalance_types::tls::provider().install_default();
    let say = |what: &str| what.clone_into(&mut failed.lock().expect("no panic"));
    CoreGroup::new().enter(CoreId::data(0));
    say("it has no directory yet");
    let tables: toml::Table = tables.parse().expect("the lab writes TOML");
    let arti = tables["arti"].as_table().expect("it is a table");
    let settings = ArtiSettings::check(arti, &dir, None).expect("the tables are arti's");
    let stack = TorStack::new(&settings, GuardPlan::new(1, 0), None).expect("a stack can be made");
    stack.bootstrap().await.expect("the lab has a directory");
    let pool = stack.circuit_pool().expect("the core runs");
    say("it has a directory");
    let netdir = pool.directory().netdir(Timeliness::Timely).expect("it was bootstrapped");
    let (named, blinded, subcredential) = read(onion, descriptor, &netdir);
    let points =
        Mutex::new(if let Targets::Known(known) = &targets { known.clone() } else { named });
    drop(netdir);
    say("it has read the descriptor");
    let puzzle = matches!(meeting, Meeting::Replayed(_) | Meeting::Paying(_)).then(|| {
        let read = HsDesc::parse_decrypt_validate(descriptor, &blinded, &subcredential, None);
        let read = read.expect("it was read").dangerously_assume_timely();
        let [PowParams::V1(params)] = read.pow_params() else { panic!("it has one puzzle") };
        Instance::new(blinded, params.seed().clone().dangerously_assume_timely())
    });
    let replayed = puzzle.clone().filter(|_| matches!(meeting, Meeting::Replayed(_))).map(solve);
    let repeated = OnceLock::new();
    let tools = Tools { pool, points, subcredential, meeting, puzzle, replayed, repeated };
    let worker = async |number: usize| {
        // Introductions that arrive together would share a wake-up of the service.
        runtime::sleep(pace.mul_f64(number as f64 / AT_ONCE as f64)).await;
        let mut kept = Vec::new();
        while !over.load(Ordering::Relaxed) {
            let turn = runtime::sleep(pace);
            match runtime::timeout(PATIENCE, introduce(&tools)).await {
                Ok(Ok(circuit)) => {
                    kept.extend(circuit);
                    sent.fetch_add(1, Ordering::Relaxed);
                }
                Ok(Err(error)) => *failed.lock().expect("no panic") = error,
                Err(_) => *failed.lock().expect("no panic") = "it took too long".to_owned(),
            }
            turn.await;
        }
    };
    let following = async {
        while let Targets::Latest(fetch) = &targets
            && !over.load(Ordering::Relaxed)
        {
            runtime::sleep(FETCH_INTERVAL).await;
            follow(&tools, Arc::clone(fetch), onion).await;
        }
    };
    futures::future::join(futures::future::join_all((0..AT_ONCE).map(worker)), following).await;
}

/// Take the points of the descriptor that `fetch` returns now, if it gets one.
async fn follow(tools: &Tools, fetch: FetchDescriptor, onion: &str) -> Option<()> {
    let descriptor = runtime::blocking::spawn(move || fetch()).await.ok()?.ok()??;
    let netdir = tools.pool.directory().netdir(Timeliness::Timely).ok()?;
    *tools.points.lock().expect("no panic") = read(onion, &descriptor, &netdir).0;
    Some(())
}

/// The points of a service, its blinded key and subcredential, from the descriptor of a period.
fn read(
    onion: &str,
    descriptor: &str,
    netdir: &NetDir,
) -> (Vec<IntroPointDesc>, HsBlindId, Subcredential) {
    let address: OnionAddress = onion.parse().expect("it is an address");
    let id: HsId = onion.parse().expect("it is an address");
    let key = HsIdKey::try_from(id).expect("it is a key");
    // At a period's border the client's tor may be in another one than this directory.
    let live = netdir.hs_all_time_periods();
    let live = live.iter().map(|params| params.time_period());
    let periods = live.flat_map(|period| [Some(period), period.next(), period.prev()]);
    let of_period = periods.flatten().find_map(|period| {
        let keys = ForeignKeys::derive(address, period).ok()?;
        let found = keys.read(descriptor, netdir, clock::wall());
        let points = found.inspect_err(|error| eprintln!("{period:?}: {error}")).ok()?.points;
        let (blinded, subcredential) = key.compute_blinded_key(period).ok()?;
        Some((points, blinded.id(), subcredential))
    });
    of_period.expect("it is a descriptor of a live period, or of one beside")
}

/// A solution at the least effort that counts.
fn solve(puzzle: Instance) -> ProofOfWork {
    let solved = SolverInput::new(puzzle, 8.into()).solve(&mut rand::rng()).run();
    let solved = solved.expect("the solver runs");
    let (nonce, bytes) = (solved.nonce().clone(), solved.proof_to_bytes());
    ProofOfWork::V1(ProofOfWorkV1::new(nonce, solved.effort(), solved.seed_head(), bytes))
}

/// Reports that messages have arrived, and takes all of them.
struct Arrivals(tokio::sync::mpsc::Sender<()>);

impl Arrivals {
    /// The handler, and where it reports: a circuit here gets two messages at most.
    fn new() -> (Arrivals, tokio::sync::mpsc::Receiver<()>) {
        let (sender, receiver) = tokio::sync::mpsc::channel(2);
        (Arrivals(sender), receiver)
    }
}

impl MsgHandler for Arrivals {
    fn handle_msg(&mut self, _: AnyRelayMsg) -> tor_proto::Result<MetaCellDisposition> {
        // The receiver may be gone.
        let _ = self.0.try_send(());
        Ok(MetaCellDisposition::Consumed)
    }
}

/// One introduction; the circuit to its rendezvous point, if it has one.
async fn introduce(tools: &Tools) -> Result<Option<ClientOnionServiceDataTunnel>, String> {
    let text = |error: &dyn std::fmt::Debug| format!("{error:?}");
    let netdir = tools.pool.directory().netdir(Timeliness::Timely).map_err(|e| text(&e))?;
    let cookie: RendCookie = rand::random();
    let (circuit, specs, key) = match tools.meeting {
        Meeting::Silent => {
            let launched = tools.pool.circuits().get_or_launch_client_rend(&netdir).await;
            let (tunnel, relay) = launched.map_err(|e| text(&e))?;
            let specs = relay.linkspecs().map_err(|e| text(&e))?;
            let key = *relay.ntor_onion_key();
            let (handler, mut arrivals) = Arrivals::new();
            let last = tunnel.last_hop().map_err(|e| text(&e))?;
            let message = EstablishRendezvous::new(cookie).into();
            tunnel.start_conversation(Some(message), handler, last).await.map_err(|e| text(&e))?;
            arrivals.recv().await.ok_or("no RENDEZVOUS_ESTABLISHED")?;
            (Some((tunnel, arrivals)), specs, key)
        }
        Meeting::Nowhere(address)
        | Meeting::Paying(address)
        | Meeting::Replayed(address)
        | Meeting::Repeated(address) => {
            let (specs, key) = nowhere(address);
            (None, specs, key)
        }
        Meeting::Nonsense => {
            let (specs, key) = nowhere(SocketAddr::from(([127, 0, 0, 1], 9)));
            (None, specs, key)
        }
    };
    let makes_sense = !matches!(tools.meeting, Meeting::Nonsense);
    let repeats = matches!(tools.meeting, Meeting::Repeated(_));
    let points = tools.points.lock().expect("no panic").clone();
    let point =
        if makes_sense && !repeats { points.choose(&mut rand::rng()) } else { points.first() };
    let point = point.expect("there is one");
    let target = netdir
        .circ_target_from_verbatim_linkspecs(point.link_specifiers(), point.ipt_ntor_key())
        .map_err(|e| text(&e))?;
    let launched = tools.pool.circuits().get_or_launch_client_intro(&netdir, target).await;
    let tunnel = launched.map_err(|e| text(&e))?;
    // Without the service's own value nothing of it can be read.
    let subcredential =
        if makes_sense { tools.subcredential } else { Subcredential::from([0; 32]) };
    let proof = tools.replayed.clone().or_else(|| tools.puzzle.clone().map(solve));
    let message = introduce1(point, subcredential, (cookie, specs, key), proof);
    let message = if repeats { tools.repeated.get_or_init(|| message).clone() } else { message };
    let (handler, mut arrivals) = Arrivals::new();
    let last = tunnel.last_hop().map_err(|e| text(&e))?;
    tunnel.start_conversation(Some(message.into()), handler, last).await.map_err(|e| text(&e))?;
    arrivals.recv().await.ok_or("no INTRODUCE_ACK")?;
    drop(tunnel);
    let Some((circuit, mut arrivals)) = circuit else { return Ok(None) };
    arrivals.recv().await.ok_or("no RENDEZVOUS2")?;
    Ok(Some(circuit))
}

/// What describes a relay at this address, which has made-up keys.
fn nowhere(address: SocketAddr) -> (Vec<EncodedLinkSpec>, curve25519::PublicKey) {
    let mut relay = OwnedCircTarget::builder();
    let key = curve25519::PublicKey::from(rand::random::<[u8; 32]>());
    relay.ntor_onion_key(key).protocols(Default::default());
    let identity = rand::random::<[u8; 32]>();
    let mut place = OwnedChanTarget::builder();
    place
        .addrs(vec![address])
        .ed_identity(identity.into())
        .rsa_identity(rand::random::<[u8; 20]>().into());
    *relay.chan_target() = place;
    let relay = relay.build().expect("all of it is there");
    (relay.linkspecs().expect("they can be encoded"), key)
}

/// INTRODUCE1 for this point (rend-spec-v3, section 3.2).
fn introduce1(
    point: &IntroPointDesc,
    subcredential: Subcredential,
    (cookie, specs, key): (RendCookie, Vec<EncodedLinkSpec>, curve25519::PublicKey),
    proof: Option<ProofOfWork>,
) -> Introduce1 {
    let with = |body: Vec<u8>| {
        let session = point.ipt_sid_key().as_bytes().to_vec();
        Introduce1::new(AuthKeyType::ED25519_SHA3_256, session, body)
    };
    let mut header = Vec::new();
    with(Vec::new()).encode_onto(&mut header).expect("it can be encoded");
    let payload = IntroduceHandshakePayload::new(cookie, OnionKey::NtorOnionKey(key), specs, proof);
    let mut plaintext = Vec::new();
    payload.write_onto(&mut plaintext).expect("it can be encoded");
    let service = HsNtorServiceInfo::new(
        point.svc_ntor_key().clone(),
        point.ipt_sid_key().clone(),
        subcredential,
    );
    let state = HsNtorClientState::new(&mut rand::rng(), service);
    with(state.client_send_intro(&header, &plaintext).expect("it can be encrypted"))
}
