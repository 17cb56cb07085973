//! `introducer DIR ONION MS`: sends unpaid introductions to a service of the lab, for the demo.
//!
//! `DIR` has the lab's tables in `arti.toml`, and the service's `descriptor`, which the caller may
//! replace. Six introductions begin every `MS` milliseconds. For each line of its standard input
//! the program prints how many it has sent, and it ends with that input.
//!
//! With a last argument `--invalid`, as in `scripts/demo`, the introductions cannot be decrypted,
//! and all go to one introduction point.

use std::net::TcpListener;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, Result, bail};
use rustbalance_introducer::{IntroductionPlan, Introductions, Meeting, Targets};

fn main() -> Result<()> {
    let mut arguments = Vec::from_iter(std::env::args().skip(1));
    let is_invalid = arguments.pop_if(|last| last == "--invalid").is_some();
    let [dir, onion, pace_ms] = &arguments[..] else {
        bail!("usage: introducer DIR ONION MS [--invalid]");
    };
    let dir = PathBuf::from(dir);
    let descriptor = dir.join("descriptor");
    let read_descriptor = move || std::fs::read_to_string(&descriptor).ok();
    let silent = TcpListener::bind("127.0.0.1:0")?;
    let introductions = Introductions::start(IntroductionPlan {
        tables: std::fs::read_to_string(dir.join("arti.toml")).context("cannot read arti.toml")?,
        dir,
        onion: onion.clone(),
        descriptor: read_descriptor().context("cannot read the descriptor")?,
        meeting: if is_invalid {
            Meeting::Nonsense
        } else {
            Meeting::Nowhere(silent.local_addr()?)
        },
        targets: Targets::Latest(Arc::new(read_descriptor)),
        pace: Duration::from_millis(pace_ms.parse().context("MS is no number")?),
    });
    for line in std::io::stdin().lines() {
        line?;
        println!("{}", introductions.sent());
    }
    Ok(())
}
