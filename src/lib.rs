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
//!
//! # async fn serve() -> Result<(), Box<dyn std::error::Error>> {
//! rustbalance::install_crypto();
//!
//! // Port 80 goes to this program, port 22 to a socket.
//! let service = ServiceBuilder::new("main")
//!     .port(PortBuilder::new(80).handler("app"))
//!     .port(PortBuilder::new(22).backend("127.0.0.1:22"));
//! let config = ConfigBuilder::new("state").service(service).build_full()?;
//! let mut handlers = Handlers::default();
//! let mut inbox = handlers.add("app", 256);
//!
//! let launch = Launch::new_full(config).handlers(handlers);
//! let running = launch.spawn(|notice| eprintln!("{notice}"))?;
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
//! | handle a failed start or reload | [`Error`], [`ErrorKind`] |
//! | accept streams | [`Handlers`], [`Inbox`], [`HandlerStream`]; for axum, `OnionListener` |
//! | change services and ports | [`Running::reconfigure`], [`Running::set_ports`] |
//! | add and remove services at run time | [`Running::add_service`], [`NewService`] |
//! | slow down or close a client | [`Running::set_verdict`], [`Running::close_circuit`] |
//! | change the number of instances (one for each core in use) | [`Running::turbo`] |
//! | read progress and status | [`Running::progress`], [`Running::full_status`] |
//! | shut down | [`Running::drain`] or [`Running::stop`], then [`Running::join`] |
//!
//! # What the program has to do
//!
//! The library sets nothing that belongs to the whole process: no allocator, signal handler,
//! logger, panic hook, rustls provider or dumpable flag.
//!
//! * Call [`install_crypto`], unless the program installs a rustls provider itself.
//! * Turn core dumps off: the process holds keys.
//! * Poll [`Running::hung_cores`]: the library does not end the process when a core hangs.
//! * Install a `tracing` subscriber to get the log.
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

mod compat;

#[doc(inline)]
pub use rustbalance_admin::status::{
    FullStatus, ServiceState, ServiceStatus, ServiceStatusExtension, ServingLevel, ServingStatus,
    ServingStep, StatusExtension, TurboStatus,
};
#[doc(inline)]
pub use rustbalance_admin::{TurboCommand, TurboRefused};
#[doc(inline)]
pub use rustbalance_config::builder::{ConfigBuilder, PortBuilder, ServiceBuilder};
#[doc(inline)]
pub use rustbalance_config::{ConfigError, FullConfig};
#[doc(inline)]
pub use rustbalance_node::{
    AddedService, Changes, Error, ErrorKind, Launch, NewService, Notice, Progress, Running,
    ServiceError, UnknownService, VaultError, install_crypto,
};
#[doc(inline)]
pub use rustbalance_proxy::config::{BackendAddress, PortConfig, PortTarget, Verdict};
#[doc(inline)]
pub use rustbalance_proxy::handler::{HandlerStream, Handlers, Inbox};
#[cfg(feature = "axum")]
#[doc(inline)]
pub use rustbalance_proxy::handler::{OnionListener, OnionOrigin, OnionPeer};
#[doc(inline)]
pub use rustbalance_types::log_book::{Entries, Entry, LevelRefused, LogBook};
#[doc(inline)]
pub use rustbalance_types::stream::CircuitId;
#[doc(inline)]
pub use rustbalance_vault::MasterKey;
#[doc(inline)]
pub use rustbalance_vault::sealed::Passphrase;

/// The types that hold most fields of [`FullConfig`] and [`FullStatus`].
///
/// A program reads these fields through `FullConfig` and `FullStatus`, and need not name the types.
/// The types here never gain a field, so that a program that builds or matches them keeps
/// compiling. The fields of later releases are in `FullConfig` and `FullStatus` alone.
pub mod parts {
    #[doc(inline)]
    pub use rustbalance_admin::status::ProcessStatus;
    #[doc(inline)]
    pub use rustbalance_config::Config;
}

// Programs for earlier releases use the names below. A new program needs none of them.
#[doc(hidden)]
pub use rustbalance_node::LaunchError;

#[doc(hidden)]
pub use self::compat::*;
#[doc(hidden)]
pub use self::parts::{Config, ProcessStatus};
