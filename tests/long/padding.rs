//! Which links are padded, as the kernel's sockets show it.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use kit::{Config, Json as _, LabOptions, Process, clock, pause, skipped_in_part};

use crate::common::{own_lab, secs, shell};

/// A padded link is hardly ever silent for this long: its timeout is 9.5 s at most, which arti may
/// begin anew once.
pub(crate) const UNPADDED_MS: u64 = 12_000;

/// Returns the milliseconds since each TCP connection of the service last sent, by its addresses.
pub(crate) fn silences(service: &Process) -> BTreeMap<String, u64> {
    let listed = shell("ss -HOtinp state established");
    let process = format!("pid={},", service.serving().expect("a process answers"));
    let silence = |line: &str| {
        let words: Vec<&str> = line.split_whitespace().collect();
        let ms = words.iter().find_map(|word| word.strip_prefix("lastsnd:")?.parse().ok());
        (words[2..4].join(" "), ms.unwrap_or(0))
    };
    listed.lines().filter(|line| line.contains(&process)).map(silence).collect()
}

/// Proves that as many links fall silent as lead to directory caches. Returns their number.
fn only_directory_links_fall_silent(service: &Process) -> usize {
    let begun = clock::now();
    let mut silent = BTreeSet::new();
    while clock::since(begun) < Duration::from_millis(4 * UNPADDED_MS) {
        let links = silences(service).into_iter();
        silent.extend(links.filter_map(|(link, ms)| (ms > 2 * UNPADDED_MS).then_some(link)));
        pause(secs(1));
    }
    let status = service.status();
    let links = status["links"].list();
    let to_caches = links.iter().filter(|link| link["purpose"] != "guard").count();
    assert!(to_caches < links.len(), "{links:#?}");
    assert_eq!(silent.len(), to_caches, "{silent:?} of {links:#?}");
    to_caches
}

#[test]
fn only_links_to_guards_are_padded_also_after_an_upgrade() {
    let lab = own_lab(LabOptions::hourly());
    let service = Config::new().with("drain_s = 2").start(&lab);
    if only_directory_links_fall_silent(&service) == 0 {
        skipped_in_part("each directory cache that the service drew has become its guard");
    }
    service.expect(service.try_replace());
    only_directory_links_fall_silent(&service);
}
