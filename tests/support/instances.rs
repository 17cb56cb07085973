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

/// Whether the status of a service counts so many instances, all of them published.
pub fn aggregates(status: &serde_json::Value, instances: usize) -> bool {
    let all = format!("Aggregating {instances}/{instances} Instances.");
    status["summary"].as_str().is_some_and(|summary| summary.starts_with(&all))
}

/// Wait until so many instances are in the summary, and no other is left.
pub fn serves_with(service: &Service, instances: usize) {
    wait_until(&format!("{instances} instances are published"), 60, || {
        aggregates(&service.service_status(), instances).then_some(())
    })
    .unwrap_or_else(|error| panic!("{error}: {:#}\n{}", service.status(), service.log()));
}

/// The data cores that have a thread.
pub fn data_threads(service: &Service) -> BTreeSet<String> {
    let threads = measure::thread_cpu_seconds(service.pid());
    threads.into_keys().filter(|name| name.starts_with("data-")).collect()
}
