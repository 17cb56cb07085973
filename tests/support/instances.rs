//! Changes the number of a service's instances as its operator does, and sees what came of it.

use std::collections::BTreeSet;
use std::process::{Command, Output};

use rustbalance_lab::{measure, wait_until};

use crate::service::{Service, state_dir};

/// `rustbalance turbo ...`, asked of this service.
pub fn turbo(service: &Service, arguments: &[&str]) -> Output {
    let mut command = Command::new(crate::binary());
    command.arg("turbo").args(arguments).arg("--socket").arg(state_dir(service).join("admin.sock"));
    command.output().expect("the binary was built")
}

/// As [`turbo`]; it has to succeed.
pub fn order(service: &Service, arguments: &[&str]) {
    let output = turbo(service, arguments);
    assert!(output.status.success(), "turbo {arguments:?}: {output:?}\n{}", service.log());
}

/// Wait until so many instances are in the summary, and no other is left.
pub fn serves_with(service: &Service, instances: usize) {
    let summary = format!("Aggregating {instances}/{instances} Instances.");
    wait_until(&summary, 60, || {
        let main = service.service_status();
        let text = main["summary"].as_str()?.to_owned();
        text.starts_with(&summary).then_some(())
    })
    .unwrap_or_else(|error| panic!("{error}: {:#}\n{}", service.status(), service.log()));
}

/// The data cores that have a thread.
pub fn data_threads(service: &Service) -> BTreeSet<String> {
    let threads = measure::thread_cpu_seconds(service.pid());
    threads.into_keys().filter(|name| name.starts_with("data-")).collect()
}
