//! `far`: the seconds that a visitor waits, beside C tor, with a delay on every hop. It needs root.
//!
//! A round is one *draw* of the guards' and vanguards' regions. All subjects start anew for it, and
//! have the same guards, the same second layer of vanguards, and the same clients.

pub(crate) mod figures;
mod stage;
mod visits;

use std::time::Instant;

use anyhow::Result;

pub(crate) use self::stage::C_TOR_BUILDS_MIN;
use self::stage::{Program, Service, Stage};
use crate::bench::{AGAIN, Bench, C_TORS, Inputs, Level};
use crate::sample::{STUCK, Sample, Values};
use crate::subject::{Kind, OTHER};

/// The suite's name.
pub(crate) const NAME: &str = "far";
/// New clients that each find the service at rest.
pub(crate) const AT_REST: &str = "visits at rest";
/// New clients at a fixed rate that uses up the circuits which C tor keeps ready.
const BUSY: &str = "visits to a busy service";
/// One long download on an open circuit.
const DOWNLOAD: &str = "a download of 20 MiB";
/// New clients that come together, after a quiet time.
const TOGETHER: &str = "24 new clients at once";
/// Pages on open circuits, while downloads fill the service's uplink.
const FULL_LINK: &str = "a page on a full link";
/// The median time of a new client's first page.
pub(crate) const FIRST_PAGE: &str = "first_page_ms_p50";

/// The name of RustBalance in [`FULL_LINK`].
const SIXTEEN: &str = "RustBalance, 16 instances, vanguards full";

/// Measures a case, and returns the figures of each service.
type Measure = fn(&Stage, &[Service]) -> Vec<Values>;

/// Measures each draw.
pub(crate) fn run(
    bench: &mut Bench,
    Inputs { level, rounds, other, .. }: Inputs<'_>,
) -> Result<()> {
    let stage = Stage::start(level)?;
    let binary = kit::binary().as_ref();
    let ours = |binary, instances| Program::RustBalance { binary, instances };
    let mut programs = vec![(Kind::DEFAULT.name(), ours(binary, 2))];
    let mut on_full_link = vec![(SIXTEEN.to_owned(), ours(binary, level.pick(2, 16, 16)))];
    if level != Level::Smoke {
        let peers = C_TORS.map(|name| (name.to_owned(), Program::CTor));
        programs.push((Kind::DEFAULT.name() + AGAIN, ours(binary, 2)));
        programs.extend(peers.clone());
        on_full_link.extend(peers);
        programs.extend(other.map(|other| (OTHER.to_owned(), ours(other, 2))));
        let again = other.filter(|_| level == Level::Full);
        programs.extend(again.map(|other| (format!("{OTHER}{AGAIN}"), ours(other, 2))));
        on_full_link.extend(other.map(|other| (OTHER.to_owned(), ours(other, 16))));
    }
    let draws = rounds.unwrap_or(level.pick(1, 2, 4));
    for round in 0..draws {
        let mut keep = |case: &str, services: &[Service], measure: Measure| {
            let begun = Instant::now();
            let measured = measure(&stage, services);
            let stuck = stage.check.stuck_during(&(begun..Instant::now()));
            services.iter().zip(measured).try_for_each(|(service, mut values)| {
                values.insert(STUCK, stuck as f64);
                bench.record(Sample::new((NAME, case), &service.name, round, values))
            })
        };
        eprintln!("{NAME}: draw {} of {draws}", round + 1);
        stage.rough.draw_regions();
        let (lite, second_layer) = stage.start_lite(&Kind::rustbalance(2).name())?;
        let mut services = stage.start_all(&programs, &second_layer)?;
        services.push(lite);
        keep(BUSY, &services, visits::busy)?;
        keep(DOWNLOAD, &services, visits::download)?;
        keep(AT_REST, &services, visits::at_rest)?;
        keep(TOGETHER, &services, visits::together)?;
        drop(services);
        // This case starts further services, so only every second draw has it.
        if round % 2 == 0 {
            let services = stage.start_all(&on_full_link, &second_layer)?;
            keep(FULL_LINK, &services, visits::on_full_links)?;
        }
    }
    Ok(())
}
