//! Runs Tor onion services inside your program. One onion address is served by every core of a
//! machine, or by a cluster of machines.
//!
//! Put RustBalance's source tree beside your project, and depend on it:
//!
//! ```toml
//! [dependencies]
//! rustbalance = { path = "../rustbalance", default-features = false, features = ["axum"] }
//! tokio = { version = "1", features = ["io-util", "rt"] } # for the example below
//! ```
//!
//! Build a [`FullConfig`], give it to [`Launch`], and keep the [`Running`] that it returns. The
//! service runs on threads of its own, so the program needs no particular async runtime.
//!
//! ```no_run
//! use rustbalance::{ConfigBuilder, Handlers, Launch, PortBuilder, ServiceBuilder};
//! use tokio::io::AsyncWriteExt as _;
//! use tokio::task::spawn_blocking;
//!
//! # async fn serve() -> Result<(), Box<dyn std::error::Error>> {
//! // Port 80 goes to this program, port 22 to a socket.
//! let service = ServiceBuilder::new("main")
//!     .port(PortBuilder::new(80).handler("app"))
//!     .port(PortBuilder::new(22).backend("127.0.0.1:22"));
//! let config = ConfigBuilder::new("state").service(service).build_full()?;
//! let mut handlers = Handlers::default();
//! let mut inbox = handlers.add("app", 256);
//!
//! let launch = Launch::new_full(config).handlers(handlers);
//! // `spawn` blocks while it reads files.
//! let running = spawn_blocking(|| launch.spawn(|notice| eprintln!("{notice}"))).await??;
//! if running.ready().await {
//!     println!("{}", running.onions()[0]);
//! }
//! while let Some(mut stream) = inbox.next().await {
//!     // Streams with the same circuit come from the same client.
//!     let greeting = format!("Hello, circuit {}\n", stream.circuit_id());
//!     tokio::spawn(async move { stream.write_all(greeting.as_bytes()).await });
//! }
//! # Ok(())
//! # }
//! ```
//!
//! | to | use |
//! |---|---|
//! | configure | [`ConfigBuilder`], or [`FullConfig::load`] for a configuration file |
//! | start | [`Launch::new_full`], then [`Launch::spawn`]; it reports [`Notice`]s |
//! | keep the master key off all disks | [`Launch::key`], [`Running::provide_key`] |
//! | run a cluster | [`ClusterBuilder`], [`Running::found_cluster`], [`Running::join_cluster`] |
//! | answer a flood | [`Running::tighten_admission`], [`Running::set_roulette`] |
//! | run a private service | [`Running::authorize_client`], [`Running::revoke_client`] |
//! | handle a failure | [`Error`], [`ErrorKind`] |
//! | accept streams | [`Handlers`], [`Inbox`], [`HandlerStream`]; for axum, `OnionListener` |
//! | change services and ports | [`Running::reconfigure`], [`Running::set_ports`] |
//! | add and remove services at run time | [`Running::add_service`], [`NewService`] |
//! | slow down or close a client | [`Running::set_verdict`], [`Running::close_circuit`] |
//! | change the number of instances (one for each core in use) | [`Running::turbo`] |
//! | follow events, read the [`status`] | [`Running::events`], [`Running::full_status`] |
//! | test the program without Tor | [`Launch::spawn_without_tor`], [`TestClient`] |
//! | shut down | [`Running::drain`] or [`Running::stop`], then [`Running::join`] |
//!
//! # What the program has to do
//!
//! The library sets nothing that belongs to the whole process: no allocator, signal handler,
//! logger, log level, panic hook, rustls provider or dumpable flag.
//!
//! * Turn core dumps off: the process holds keys.
//! * Poll [`Running::hung_cores`]: the library does not end the process when a core hangs.
//! * Install a `tracing` subscriber to get the log, and write through [`RedactingWriter`].
//!
//! # Dependencies and build
//!
//! A program links one SQLite, and arti uses it. So rusqlite 0.36 to 0.40 and sqlx 0.9 resolve
//! beside this crate; sqlx 0.8 with SQLite, and an `arti-client` with another SQLite, do not.
//!
//! A dependency cannot choose the allocator or the build flags. The binary uses mimalloc,
//! `codegen-units = 1` and `-C target-cpu=x86-64-v3`; `docs/embedding.md` says what each gains.
//!
//! # Features
//!
//! | feature | adds | default |
//! |---|---|---|
//! | `axum` | `OnionListener`, `OnionPeer` and `OnionOrigin` | no |
//! | `admin` | admin socket, dashboard, API, metrics | with `cli` |
//! | `sealed`, `cluster` | encrypted key files; clusters of machines | yes |
//! | `pow` | proof of work, with crates under LGPL-3.0 | yes |
//! | `cli`, `top` | the `rustbalance` binary; its `top` command | yes |
//!
//! The crates named `rustbalance-*` are this library's parts, and their interfaces may change in
//! any release.

#[doc(inline)]
pub use rustbalance_admin::{ClusterGrant, SecretText, TurboCommand};
#[doc(inline)]
pub use rustbalance_config::builder::{ClusterBuilder, ConfigBuilder, PortBuilder, ServiceBuilder};
#[doc(inline)]
pub use rustbalance_config::{ConfigError, FullConfig};
#[doc(inline)]
pub use rustbalance_node::{
    AddedService, Changes, Error, ErrorKind, Event, Events, Launch, NewService, Notice, Progress,
    Running, TestClient,
};
#[doc(inline)]
pub use rustbalance_proxy::config::{BackendAddress, PortConfig, PortTarget, Verdict};
#[doc(inline)]
pub use rustbalance_proxy::handler::{HandlerStream, Handlers, Inbox};
#[cfg(feature = "axum")]
#[doc(inline)]
pub use rustbalance_proxy::handler::{OnionListener, OnionOrigin, OnionPeer};
#[doc(inline)]
pub use rustbalance_status::{
    FullStatus, ServiceState, ServiceStatus, ServingLevel, ServingStatus, ServingStep, TurboStatus,
};
#[doc(inline)]
pub use rustbalance_types::log_book::{Entries, Entry, LevelRefused, LogBook};
#[doc(inline)]
pub use rustbalance_types::redact::RedactingWriter;
#[doc(inline)]
pub use rustbalance_types::stream::CircuitId;
#[doc(inline)]
pub use rustbalance_vault::MasterKey;
#[doc(inline)]
pub use rustbalance_vault::sealed::Passphrase;

/// Every type that a [`FullStatus`] or an [`Event`] has in its fields.
///
/// [`HydraMode`](status::HydraMode) and [`RouletteLevel`](status::RouletteLevel) are settings too.
pub mod status {
    #[doc(inline)]
    pub use rustbalance_status::{
        AdmissionLimits, AnswersStatus, BackendState, BackendStatus, Bottleneck, BottleneckStatus,
        CapacityLimit, CapacityStatus, ChosenBy, CircuitsStatus, ClientsStatus, ClusterDescriptor,
        ClusterStatus, ConsensusStatus, CoreStatus, CutsStatus, DaemonStatus, DescriptorStatus,
        DiskStatus, Engine, FullStatus, HydraMode, HydraState, HydraStatus, InstanceRole,
        InstanceState, InstanceStatus, KeyOnDisk, KeysKind, KeysState, LinkStatus, ListenStatus,
        LookUpsStatus, MemoryStatus, NetworkStatus, NodeRole, NodeState, NodeStatus,
        NodesHydraStatus, OpenFilesStatus, PortServingStatus, PowStatus, Protection, RecentStatus,
        ReloadStatus, RouletteLevel, RouletteState, RouletteStatus, SelectionEvent,
        SelectionEventKind, SelectionReason, ServiceState, ServiceStatus, ServingLevel,
        ServingStatus, ServingStep, TurboStatus, UploadCounts, VaultStatus, VerificationStatus,
        WithheldService,
    };
    #[doc(inline)]
    pub use rustbalance_types::histogram::{Durations, Percentiles};
}
