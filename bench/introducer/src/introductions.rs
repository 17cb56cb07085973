//! A client that asks a service for rendezvous as no honest client does: circuits that never carry
//! a stream, rendezvous points that do not answer, and requests that make no sense.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Mutex, OnceLock};
use std::time::Duration;

use rand::seq::IndexedRandom as _;
use rustbalance_link::CoreGroup;
use rustbalance_onion::config::OnionAddress;
use rustbalance_onion::descriptor::point_text;
use rustbalance_onion::external::foreign::ForeignKeys;
use rustbalance_runtime::{self as runtime, CoreId};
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
use tor_circmgr::{ClientOnionServiceDataTunnel, ClientOnionServiceIntroTunnel};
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
pub(crate) enum Meeting {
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

/// The service to which introductions go, and their kind.
pub(crate) struct IntroductionPlan {
    /// Has the files that `main.rs` describes, and gets those of the Tor stack.
    pub dir: PathBuf,
    /// The service's address.
    pub onion: String,
    /// The rendezvous point to name.
    pub meeting: Meeting,
    /// Each of six senders introduces itself no more often than once in this time.
    pub pace: Duration,
}

/// Introductions that a point has acknowledged; silent ones count once the service has come.
pub(crate) static SENT: AtomicUsize = AtomicUsize::new(0);
/// Why the last failed introduction failed.
pub(crate) static FAILURE: Mutex<String> = Mutex::new(String::new());

/// So many introductions are on their way at a time.
const AT_ONCE: usize = 6;
/// Between two looks at the descriptor's file.
const READ_INTERVAL: Duration = Duration::from_millis(250);
/// Longest time for one introduction.
const PATIENCE: Duration = Duration::from_secs(30);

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
    /// Circuits to the first point that were built ahead, for [`Meeting::Nonsense`].
    stock: Mutex<Vec<ClientOnionServiceIntroTunnel>>,
}

/// Sends introductions for as long as the process runs.
pub(crate) async fn run(plan: IntroductionPlan) {
    let IntroductionPlan { dir, ref onion, meeting, pace } = plan;
    let file = |name: &str| std::fs::read_to_string(dir.join(name));
    let tables = file("arti.toml").expect("DIR has arti.toml");
    let tables = format!("{tables}\n[arti.vanguards]\nmode = \"disabled\"\n");
    let descriptor = &file("descriptor").expect("DIR has a descriptor");
    // The process's TLS provider, as every program with arti in it needs one.
    let _ = rustbalance_types::tls::provider().install_default();
    CoreGroup::new().enter(CoreId::data(0));
    let tables: toml::Table = tables.parse().expect("the lab writes TOML");
    let arti = tables["arti"].as_table().expect("[arti] is a table");
    let settings = ArtiSettings::check(arti, &dir, None).expect("the tables are arti's");
    let stack = TorStack::new(&settings, GuardPlan::new(1, 0), None).expect("a stack can be made");
    stack.bootstrap().await.expect("the lab has a directory");
    let pool = stack.circuit_pool().expect("the core runs");
    let netdir = pool.directory().netdir(Timeliness::Timely).expect("the pool was bootstrapped");
    let (named, blinded, subcredential) = read(onion, descriptor, &netdir);
    let known = file("points").map(|text| text.lines().filter_map(point_text::read).collect());
    let points = Mutex::new(known.unwrap_or(named));
    drop(netdir);
    let puzzle = matches!(meeting, Meeting::Replayed(_) | Meeting::Paying(_)).then(|| {
        let read = HsDesc::parse_decrypt_validate(descriptor, &blinded, &subcredential, None);
        let read = read.expect("the descriptor was read").dangerously_assume_timely();
        let [PowParams::V1(params)] = read.pow_params() else { panic!("it has one puzzle") };
        Instance::new(blinded, params.seed().clone().dangerously_assume_timely())
    });
    let replayed = puzzle.clone().filter(|_| matches!(meeting, Meeting::Replayed(_))).map(solve);
    let (repeated, stock) = Default::default();
    let tools = Tools { pool, points, subcredential, meeting, puzzle, replayed, repeated, stock };
    if let (Meeting::Nonsense, Ok(count)) = (meeting, file("stock")) {
        let count = count.trim().parse().expect("the stock is a number");
        futures::future::join_all((0..AT_ONCE).map(|_| build_stock(&tools, count))).await;
    }
    let worker = async |number: usize| {
        // Introductions that arrive together would share a wake-up of the service.
        runtime::sleep(pace.mul_f64(number as f64 / AT_ONCE as f64)).await;
        let mut kept = Vec::new();
        loop {
            let paced = runtime::sleep(pace);
            match runtime::timeout(PATIENCE, introduce(&tools)).await {
                Ok(Ok(circuit)) => {
                    kept.extend(circuit);
                    SENT.fetch_add(1, Ordering::Relaxed);
                }
                Ok(Err(error)) => *FAILURE.lock().expect("no panic") = error,
                Err(_) => *FAILURE.lock().expect("no panic") = "it took too long".to_owned(),
            }
            paced.await;
        }
    };
    let following = async {
        let mut last = descriptor.clone();
        loop {
            runtime::sleep(READ_INTERVAL).await;
            if let Ok(text) = file("descriptor")
                && text != last
                && let Ok(netdir) = tools.pool.directory().netdir(Timeliness::Timely)
            {
                *tools.points.lock().expect("no panic") = read(onion, &text, &netdir).0;
                last = text;
            }
        }
    };
    futures::future::join(futures::future::join_all((0..AT_ONCE).map(worker)), following).await;
}

/// Builds circuits to the first point until there are so many.
async fn build_stock(tools: &Tools, count: usize) {
    let point = tools.points.lock().expect("no panic")[0].clone();
    while tools.stock.lock().expect("no panic").len() < count {
        match runtime::timeout(PATIENCE, circuit_to(tools, &point)).await {
            Ok(Ok(tunnel)) => tools.stock.lock().expect("no panic").push(tunnel),
            Ok(Err(error)) => {
                *FAILURE.lock().expect("no panic") = error;
                runtime::sleep(READ_INTERVAL).await;
            }
            Err(_) => {}
        }
    }
}

/// Builds a circuit to an introduction point.
async fn circuit_to(
    tools: &Tools,
    point: &IntroPointDesc,
) -> Result<ClientOnionServiceIntroTunnel, String> {
    let netdir = tools.pool.directory().netdir(Timeliness::Timely).map_err(|e| text(&e))?;
    let target = netdir
        .circ_target_from_verbatim_linkspecs(point.link_specifiers(), point.ipt_ntor_key())
        .map_err(|e| text(&e))?;
    tools.pool.circuits().get_or_launch_client_intro(&netdir, target).await.map_err(|e| text(&e))
}

fn text(error: &dyn std::fmt::Debug) -> String {
    format!("{error:?}")
}

/// The points of a service, its blinded key and subcredential, from the descriptor of a period.
fn read(
    onion: &str,
    descriptor: &str,
    netdir: &NetDir,
) -> (Vec<IntroPointDesc>, HsBlindId, Subcredential) {
    let address: OnionAddress = onion.parse().expect("the argument is an address");
    let id: HsId = onion.parse().expect("the argument is an address");
    let key = HsIdKey::try_from(id).expect("an address holds a key");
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
    of_period.expect("the descriptor is of a live period, or of one beside")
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
    let stocked = tools.stock.lock().expect("no panic").pop();
    let tunnel = match stocked {
        Some(tunnel) => tunnel,
        None => circuit_to(tools, point).await?,
    };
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
    (relay.linkspecs().expect("link specifiers can be encoded"), key)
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
    with(Vec::new()).encode_onto(&mut header).expect("the header can be encoded");
    let payload = IntroduceHandshakePayload::new(cookie, OnionKey::NtorOnionKey(key), specs, proof);
    let mut plaintext = Vec::new();
    payload.write_onto(&mut plaintext).expect("the payload can be encoded");
    let service = HsNtorServiceInfo::new(
        point.svc_ntor_key().clone(),
        point.ipt_sid_key().clone(),
        subcredential,
    );
    let state = HsNtorClientState::new(&mut rand::rng(), service);
    with(state.client_send_intro(&header, &plaintext).expect("the payload can be encrypted"))
}
