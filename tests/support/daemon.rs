//! What tests read of the C tor daemons that a service runs.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use arti_client::IsolationToken;
use nix::unistd::Pid;
use rustbalance_lab::wait_until;
use serde_json::Value;

use crate::arti_client::{ArtiClient, new_user};
use crate::named::named;
use crate::service::{Service, state_dir};

/// The directory of a service's daemon, from 1.
pub fn directory(service: &Service, number: u16) -> PathBuf {
    state_dir(service).join("ctor").join(number.to_string())
}

/// The process of the daemon whose files are in `directory`.
pub fn process(directory: &Path) -> Option<Pid> {
    let torrc = directory.join("torrc");
    let named = |pid: i32| {
        let command = std::fs::read(format!("/proc/{pid}/cmdline")).unwrap_or_default();
        let words = command.split(|byte| *byte == 0);
        words.into_iter().any(|word| word == torrc.as_os_str().as_encoded_bytes())
    };
    let entries = std::fs::read_dir("/proc").expect("there is /proc");
    let pids = entries.filter_map(|entry| entry.ok()?.file_name().to_str()?.parse().ok());
    pids.into_iter().find(|pid| named(*pid)).map(Pid::from_raw)
}

/// The processes of both daemons, as far as there are any.
pub fn processes(service: &Service) -> Vec<Pid> {
    [1, 2].iter().filter_map(|number| process(&directory(service, *number))).collect()
}

/// What status says of the instances that `engine` carries.
pub fn instances(service: &Service, engine: &str) -> Vec<Value> {
    let all = service.service_status()["instances"].as_array().cloned().unwrap_or_default();
    all.into_iter().filter(|one| one["engine"] == engine).collect()
}

/// Of how many instances the descriptors have points, once they are on all of their HSDirs.
pub fn published(service: &Service) -> Option<usize> {
    named(&state_dir(service).join("admin.sock"))
}

/// What went wrong, and all that there is to know.
pub fn give_up(service: &Service, error: impl std::fmt::Display) -> ! {
    panic!("{error:#}\n{:#}\n{}", service.status(), service.log())
}

/// Wait until so many instances serve, and the descriptors have points of all.
pub fn all_serve(service: &Service, instances: usize) {
    wait_until("every instance is in the descriptors", 180, || {
        let status = service.try_status()?;
        let all = status["services"][0]["instances"].as_array()?.clone();
        let serving = all.iter().filter(|one| one["state"] == "serving").count();
        (serving == instances && published(service) == Some(instances)).then_some(())
    })
    .unwrap_or_else(|error| give_up(service, error));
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
pub fn reach_all(client: &ArtiClient, service: &Service, wanted: &[&str]) -> Met {
    let mut met = Met::new();
    for _ in 0..FETCHES_MAX {
        let user = new_user();
        let answer = client.fetch(&service.onion, "/", user);
        let answer = answer.unwrap_or_else(|error| give_up(service, error));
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
    give_up(service, format!("some were never met: {met:?}"));
}
