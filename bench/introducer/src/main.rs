//! `introducer DIR ONION MS [KIND]`: sends introductions to a service of the lab, for the demo and
//! the tests. It has a Tor stack of its own.
//!
//! `DIR` has the lab's tables in `arti.toml`, and the service's `descriptor`, which the caller may
//! replace. The lines of a file `points` there name other points than the descriptor's. Six
//! introductions begin every `MS` milliseconds. For each line of its standard input the program
//! prints how many it has sent, and the last failure to its standard error. It ends with that
//! input.
//!
//! Each introduction needs a circuit, so a slow machine sends fewer. With a number in the file
//! `stock`, the circuits of so many invalid introductions are built before the first one is sent.
//!
//! The introductions are unpaid, and name a rendezvous point that never answers. `KIND` chooses
//! another [`Meeting`]: `--silent`, `--replayed`, `--paying`, `--repeated`, `--invalid`, or the
//! address of the caller's own listener.

mod introductions;

use std::net::TcpListener;
use std::sync::atomic::Ordering;
use std::time::Duration;

use anyhow::{Context as _, Result, bail, ensure};
use rustbalance_runtime::Driver;

use self::introductions::{FAILURE, IntroductionPlan, Meeting, SENT};

fn main() -> Result<()> {
    let arguments = Vec::from_iter(std::env::args().skip(1));
    let [dir, onion, pace_ms, kind @ ..] = &arguments[..] else {
        bail!("usage: introducer DIR ONION MS [KIND]");
    };
    let silent = TcpListener::bind("127.0.0.1:0")?;
    let nowhere = silent.local_addr()?;
    let meeting = match kind.join(" ").as_str() {
        "" => Meeting::Nowhere(nowhere),
        "--silent" => Meeting::Silent,
        "--replayed" => Meeting::Replayed(nowhere),
        "--paying" => Meeting::Paying(nowhere),
        "--repeated" => Meeting::Repeated(nowhere),
        "--invalid" => Meeting::Nonsense,
        address => Meeting::Nowhere(address.parse().context("KIND is unknown")?),
    };
    let pace = Duration::from_millis(pace_ms.parse().context("MS is no number")?);
    let plan = IntroductionPlan { dir: dir.into(), onion: onion.clone(), meeting, pace };
    let sending = std::thread::spawn(move || {
        Driver::new().expect("a driver can be made").block_on(introductions::run(plan));
    });
    for line in std::io::stdin().lines() {
        line?;
        ensure!(!sending.is_finished(), "no introductions are sent");
        let failure = FAILURE.lock().expect("no panic").clone();
        if !failure.is_empty() {
            eprintln!("{failure}");
        }
        println!("{}", SENT.load(Ordering::Relaxed));
    }
    Ok(())
}
