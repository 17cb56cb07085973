//! A program whose handler `app` passes each stream on to a TCP server. `bench/interfaces.py` times
//! the library's handlers with it.
//!
//! ```text
//! target/release/handler CONFIG.toml SERVER
//! ```

use anyhow::Context as _;
use rustbalance::{FullConfig, HandlerStream, Handlers, Launch};
use tokio::net::TcpStream;

/// The size of each direction's buffer.
const BUFFER_BYTES: usize = 32 * 1024;
/// The streams that may wait for the handler.
const WAITING_MAX: usize = 256;

#[tokio::main(flavor = "current_thread")]
async fn main() -> anyhow::Result<()> {
    let mut arguments = std::env::args().skip(1);
    let (file, server) =
        arguments.next().zip(arguments.next()).context("usage: handler CONFIG.toml SERVER")?;
    let mut handlers = Handlers::default();
    let mut inbox = handlers.add("app", WAITING_MAX);
    let launch = Launch::new_full(FullConfig::load(file.as_ref())?).handlers(handlers);
    let running = launch.spawn(|notice| eprintln!("{notice}"))?;
    anyhow::ensure!(running.ready().await, "the service has ended");
    println!("ready");
    while let Some(stream) = inbox.next().await {
        // The client reports a stream that fails.
        tokio::spawn(pass_on(stream, server.clone()));
    }
    Ok(())
}

async fn pass_on(mut stream: HandlerStream, server: String) -> std::io::Result<(u64, u64)> {
    let mut server = TcpStream::connect(server).await?;
    tokio::io::copy_bidirectional_with_sizes(&mut stream, &mut server, BUFFER_BYTES, BUFFER_BYTES)
        .await
}
