//! What tests read of the C tor daemons that a service runs.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use arti_client::IsolationToken;
use kit::{Json as _, Process, Value};

use crate::arti_client::{ArtiClient, new_user};
use crate::descriptors::named;

/// The directory of a service's daemon, from 1.
pub fn directory(service: &Process, number: u16) -> PathBuf {
    service.state("ctor").join(number.to_string())
}

/// The process of the daemon whose files are in `directory`.
pub fn process(directory: &Path) -> Option<u32> {
    let torrc = directory.join("torrc");
    let named = |pid: u32| {
        let command = std::fs::read(format!("/proc/{pid}/cmdline")).unwrap_or_default();
        let words = command.split(|byte| *byte == 0);
        words.into_iter().any(|word| word == torrc.as_os_str().as_encoded_bytes())
    };
    let entries = std::fs::read_dir("/proc").expect("there is /proc");
    let pids = entries.filter_map(|entry| entry.ok()?.file_name().to_str()?.parse().ok());
    pids.into_iter().find(|pid| named(*pid))
}

/// The processes of both daemons, as far as there are any.
pub fn processes(service: &Process) -> Vec<u32> {
    [1, 2].iter().filter_map(|number| process(&directory(service, *number))).collect()
}

/// What status says of the instances that `engine` carries.
pub fn instances(service: &Process, engine: &str) -> Vec<Value> {
    service.main()["instances"]
        .list()
        .iter()
        .filter(|one| one["engine"] == engine)
        .cloned()
        .collect()
}

/// Wait until so many instances serve, and the descriptors have points of all.
pub fn all_serve(service: &Process, instances: usize) {
    service.wait_for_main("every instance is in the descriptors", 180, |main| {
        let serving = main["instances"].list().iter().filter(|one| one["state"] == "serving");
        serving.count() == instances && named(service) == Some(instances)
    });
}

/// Most fetches: the chance that they miss an instance with a fifth of the points, or more, is one
/// in a hundred thousand million.
const FETCHES_MAX: usize = 120;

/// What a client has met: a user whose circuit leads there, the last answer, the count.
pub type Met = BTreeMap<String, (IsolationToken, String, usize)>;

/// Stands for all in-process instances in [`reach_all`]. The core of a guard's link serves their
/// clients, whichever instance's point a client has chosen.
pub const IN_PROCESS: &str = "in-process";

/// The number of the first daemon's listener. In-process instances have lower ones.
const FIRST_LISTENER: u16 = 1024;

/// Fetch on isolated circuits until the client has met all of `wanted`; an answer begins with the
/// name of its instance, up to the slash.
pub fn reach_all(client: &ArtiClient, service: &Process, wanted: &[&str]) -> Met {
    let mut met = Met::new();
    for _ in 0..FETCHES_MAX {
        let user = new_user();
        let answer = service.expect(client.fetch(&service.onion, "/", user));
        let text = String::from_utf8(answer).expect("text");
        let name = text.split('/').next().unwrap_or_default();
        let is_in_process = name.parse().is_ok_and(|number: u16| number < FIRST_LISTENER);
        let name = if is_in_process { IN_PROCESS } else { name }.to_owned();
        assert!(wanted.contains(&name.as_str()), "nobody is called {text}");
        let count = met.get(&name).map_or(0, |(_, _, count)| *count);
        met.insert(name, (user, text, count + 1));
        if met.len() == wanted.len() {
            let counts: Vec<_> = met.iter().map(|(name, (_, _, count))| (name, count)).collect();
            println!("met all: {counts:?}");
            return met;
        }
    }
    panic!("some were never met: {met:?}\n{}", service.report());
}
