//! The visitors of `far`. A request that fails counts as one that took the clients' whole patience.

use std::io::Read as _;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicUsize};
use std::time::Duration;

use anyhow::{Result, ensure};
use kit::{fresh_user, pause};
use rustbalance_lab::rough::PATIENCE;

use super::FIRST_PAGE;
use super::figures::{
    DOWNLOAD_LOST_MS, DOWNLOAD_TIME, FILE_TIME, FIRST_PAGE_P90, PAGE_TIME, SECOND_PAGE,
};
use super::stage::{ENDLESS, Service, Stage};
use crate::sample::{self, Values};
use crate::threads::side_by_side;
use crate::turns;
use crate::web::{self, Body};

/// The time between two visits, to whichever service. At this rate the machine has CPU to spare.
const VISIT_INTERVAL: Duration = Duration::from_millis(240);
/// The time between two visits to services at rest. Each of five services has a visitor every 8 s.
const REST_INTERVAL: Duration = Duration::from_millis(1600);
/// The time between two visits that only fetch a page.
const WARM_UP_INTERVAL: Duration = Duration::from_millis(160);
/// The service's uplink while downloads fill it: 12 Mbit/s.
const UPLINK_BYTES_PER_SECOND: u32 = 1_500_000;

/// Returns a percentile of the milliseconds of some requests.
fn percentile(results: impl IntoIterator<Item = Option<f64>>, percent: usize) -> f64 {
    let lost = 1e3 * PATIENCE.as_secs_f64();
    let times = Vec::from_iter(results.into_iter().map(|ms| ms.unwrap_or(lost)));
    sample::percentile(&times, percent).expect("each case has a request")
}

/// Visitors come at a fixed rate. Some come before them, from whose circuits the services learn
/// their build times.
pub(super) fn busy(stage: &Stage, services: &[Service]) -> Vec<Values> {
    visit_all(stage, services, stage.level.pick(1, 30, 30), WARM_UP_INTERVAL, &[&stage.page]);
    visit_times(stage, services, stage.level.pick(1, 30, 30), VISIT_INTERVAL)
}

/// Visitors come so seldom that each service has built its ready circuits again.
pub(super) fn at_rest(stage: &Stage, services: &[Service]) -> Vec<Values> {
    visit_times(stage, services, stage.level.pick(1, 10, 10), REST_INTERVAL)
}

/// One visitor of each service fetches a page, and then 20 MiB.
pub(super) fn download(stage: &Stage, services: &[Service]) -> Vec<Values> {
    let visits = visit_all(stage, services, 1, VISIT_INTERVAL, &[&stage.page, &stage.large_file]);
    let figures = |ms: Option<f64>| Values::from([(DOWNLOAD_TIME, ms.unwrap_or(DOWNLOAD_LOST_MS))]);
    visits.iter().map(|visit| figures(visit[1])).collect()
}

/// So many visitors come to all services in turn for `files`. Returns the times of the visits
/// by visitor, and those of a visitor in the order of `services`.
fn visit_all(
    stage: &Stage,
    services: &[Service],
    count: usize,
    interval: Duration,
    files: &[&Body],
) -> Vec<Vec<Option<f64>>> {
    let seed = rand::random();
    side_by_side(0..count * services.len(), |number| {
        let (visitor, index) = (number / services.len(), number % services.len());
        // A client's first visit gets its ready circuits, so the order has to change.
        let place = turns::order(services.len(), visitor, seed)[index];
        pause(interval * (visitor * services.len() + place) as u32);
        let user = fresh_user();
        Vec::from_iter(files.iter().map(|file| stage.fetch(&services[index], visitor, &user, file)))
    })
}

/// Each visitor fetches a page, a second one, and 300 kB.
fn visit_times(
    stage: &Stage,
    services: &[Service],
    count: usize,
    interval: Duration,
) -> Vec<Values> {
    let visits =
        visit_all(stage, services, count, interval, &[&stage.page, &stage.page, &stage.file]);
    let of_service = |index: usize| {
        let visits = visits.iter().skip(index).step_by(services.len());
        let of = |step: usize, percent| percentile(visits.clone().map(|one| one[step]), percent);
        Values::from([
            (FIRST_PAGE, of(0, 50)),
            (FIRST_PAGE_P90, of(0, 90)),
            (SECOND_PAGE, of(1, 50)),
            (FILE_TIME, of(2, 50)),
            ("failed_requests", visits.flatten().filter(|ms| ms.is_none()).count() as f64),
        ])
    };
    (0..services.len()).map(of_service).collect()
}

/// New clients come at once to one service after another.
pub(super) fn together(stage: &Stage, services: &[Service]) -> Vec<Values> {
    let mut figures = vec![Values::new(); services.len()];
    for index in turns::order(services.len(), 0, rand::random()) {
        let fetch = |visitor| stage.fetch(&services[index], visitor, &fresh_user(), &stage.page);
        let times = side_by_side(0..stage.level.pick(2, 24, 24), fetch);
        figures[index].insert(FIRST_PAGE, percentile(times, 50));
    }
    figures
}

/// Fills the uplink of one service after another.
pub(super) fn on_full_links(stage: &Stage, services: &[Service]) -> Vec<Values> {
    services.iter().map(|service| on_full_link(stage, service)).collect()
}

/// Visitors whose circuits are open fetch pages: alone, and then beside 24 downloads.
fn on_full_link(stage: &Stage, service: &Service) -> Values {
    let (downloads, visitors, pages) = stage.level.pick((2, 1, 1), (24, 16, 4), (24, 16, 4));
    let users = Vec::from_iter((0..downloads + visitors).map(|visitor| (visitor, fresh_user())));
    let fetch =
        |(visitor, user): &(usize, String)| stage.fetch(service, *visitor, user, &stage.page);
    side_by_side(&users, fetch);
    let (downloaders, readers) = users.split_at(downloads);
    let read_pages = |count| {
        let times =
            side_by_side(readers, |reader| Vec::from_iter((0..count).map(|_| fetch(reader))));
        percentile(times.concat(), 50)
    };
    let calm_ms = read_pages(1);
    service.machine.limit_uplink(UPLINK_BYTES_PER_SECOND);
    let is_over = AtomicBool::new(false);
    let bytes = AtomicUsize::new(0);
    let download = |(visitor, user): &(usize, String)| -> Result<()> {
        let mut stream = web::request(stage.client(*visitor), &service.onion, user, ENDLESS)?;
        let mut piece = vec![0; 64 * 1024];
        while !is_over.load(Relaxed) {
            let count = stream.read(&mut piece)?;
            ensure!(count > 0, "a download has ended");
            bytes.fetch_add(count, Relaxed);
        }
        Ok(())
    };
    std::thread::scope(|scope| {
        let downloading = scope.spawn(|| side_by_side(downloaders, download));
        // The downloads leave slow start.
        let begun = pause(Duration::from_secs(stage.level.pick(1, 7, 7)));
        bytes.store(0, Relaxed);
        let full_ms = read_pages(pages);
        let mbps = bytes.load(Relaxed) as f64 * 8e-6 / begun.elapsed().as_secs_f64();
        is_over.store(true, Relaxed);
        let ended = downloading.join().expect("no download panics");
        let failed = ended.iter().filter(|ended| ended.is_err()).count();
        Values::from([
            // A service that drops downloads must not look faster for it.
            (PAGE_TIME, if failed == 0 { full_ms } else { f64::NAN }),
            ("calm_page_ms_p50", calm_ms),
            ("downloads_mbps", mbps),
            ("failed_downloads", failed as f64),
        ])
    })
}
