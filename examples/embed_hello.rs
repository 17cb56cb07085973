//! Serves an axum router at an onion address, without a socket in between: the first program of
//! `docs/embedding.md`. `embed_axum.rs` shows how a program controls the running service.
//!
//! ```text
//! cargo run --features axum --example embed_hello -- STATE_DIR [ARTI.toml]
//! ```

use axum::{Router, routing::get};
use rustbalance::{ConfigBuilder, Handlers, Launch, OnionListener, PortBuilder, ServiceBuilder};
use tokio::task::spawn_blocking;

#[tokio::main]
async fn main() -> anyhow::Result<()> {
    let mut arguments = std::env::args().skip(1);
    let state_dir = arguments.next().unwrap_or_else(|| "state".to_owned());
    // arti's settings, for example those of a private Tor network. The default is the public one.
    let arti = match arguments.next() {
        Some(file) => std::fs::read_to_string(file)?,
        None => String::new(),
    };

    let mut handlers = Handlers::default();
    let listener = OnionListener::from(handlers.add("app", 256));
    let service = ServiceBuilder::new("main").port(PortBuilder::new(80).handler("app"));
    let config = ConfigBuilder::new(state_dir).service(service).arti(arti.parse()?).build_full()?;
    let launch = Launch::new_full(config).handlers(handlers);
    let running = spawn_blocking(|| launch.spawn(|notice| eprintln!("{notice}"))).await??;
    println!("http://{}/", running.onions()[0]);

    let router = Router::new().route("/", get(|| async { "Hello\n" }));
    axum::serve(listener, router).with_graceful_shutdown(running.ended()).await?;
    Ok(())
}
