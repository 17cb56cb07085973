//! Which links are padded, as the kernel's sockets show it.

use std::collections::{BTreeMap, BTreeSet};
use std::process::Command;
use std::time::Duration;

use rustbalance_lab::{Lab, LabOptions, skipped_in_part};
use rustbalance_types::clock;
use support::service::{Service, Spec};
use support::upgrading::{replace, serving};

/// A padded link is hardly ever silent for this long: its timeout is 9.5 s at most, which arti may
/// begin anew once.
pub(crate) const UNPADDED_MS: u64 = 12_000;

/// Returns the milliseconds since each TCP connection of the service last sent, by its addresses.
pub(crate) fn silences(service: &Service) -> BTreeMap<String, u64> {
    let listed = Command::new("ss").args(["-HOtinp", "state", "established"]).output();
    let listed = String::from_utf8(listed.expect("iproute2 is installed").stdout);
    let listed = listed.expect("ss prints text");
    let process = format!("pid={},", serving(service).expect("it answers"));
    let silence = |line: &str| {
        let words: Vec<&str> = line.split_whitespace().collect();
        let ms = words.iter().find_map(|word| word.strip_prefix("lastsnd:")?.parse().ok());
        (words[2..4].join(" "), ms.unwrap_or(0))
    };
    listed.lines().filter(|line| line.contains(&process)).map(silence).collect()
}

/// Proves that as many links fall silent as lead to directory caches. Returns their number.
fn only_directory_links_fall_silent(service: &Service) -> usize {
    let begun = clock::now();
    let mut silent = BTreeSet::new();
    while clock::since(begun) < Duration::from_millis(4 * UNPADDED_MS) {
        let links = silences(service).into_iter();
        silent.extend(links.filter_map(|(link, ms)| (ms > 2 * UNPADDED_MS).then_some(link)));
        std::thread::park_timeout(Duration::from_secs(1));
    }
    let status = service.status();
    let links = status["links"].as_array().expect("a list");
    let to_caches = links.iter().filter(|link| link["purpose"] != "guard").count();
    assert!(to_caches < links.len(), "{links:#?}");
    assert_eq!(silent.len(), to_caches, "{silent:?} of {links:#?}");
    to_caches
}

#[test]
fn only_links_to_guards_are_padded_also_after_an_upgrade() {
    let lab = Lab::start(LabOptions::hourly()).expect("a lab can be had");
    let spec = Spec { top_lines: "drain_s = 2".to_owned(), ..Spec::default() };
    let service = Service::start(&lab, &spec);
    if only_directory_links_fall_silent(&service) == 0 {
        skipped_in_part("each directory cache that the service drew has become its guard");
    }
    replace(&lab, &service).unwrap_or_else(|error| panic!("{error}\n{}", service.log()));
    only_directory_links_fall_silent(&service);
}
