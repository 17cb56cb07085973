//! Checks a whole configuration file. The top-level keys, `[vault]`, `[turbo]` and `[log]` are
//! checked here; the other tables are passed to their own modules.
//!
//! The `Raw*` types hold the file as it was parsed. An `At<T>` is one entry of the file: a value
//! with its key and line. The `Checker` collects the problems and warnings.

use std::collections::HashMap;
use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};
use std::time::Duration;

use rustbalance_vault::config::Unlock;

use super::admin::{self, check_admin};
use super::bandwidth::check_bandwidth;
use super::checker::{Checker, has_instances};
use super::cluster::check_cluster;
use super::control::check_control;
use super::defence::check_defence;
use super::hydra::{check_hydra, merge_thresholds};
use super::listen;
use super::service::check_service;
use super::single_onion::check_single_onion;
use crate::full::FullConfig;
use crate::keys::{KEY_FROM_CLUSTER, RawConfig, RawLog, RawTurbo, RawVault};
use crate::kinds::Scalar;
use crate::limits::{
    ADDED_SERVICES_MAX, CONFIGURED_SERVICES_MAX, CPU_NUMBER_MAX, CREDENTIALS_WARN_DAYS_MAX,
    DRAIN_SECONDS_MAX, INSTANCES_MAX, MEMORY_BYTES_MIN, SERVICES_MAX, SPIN_MICROSECONDS_MAX,
    STORED_PERIODS_MAX,
};
use crate::memory::MemoryMax;
use crate::place;
use crate::problem::Problem;
use crate::reader::At;
use crate::service::ServiceConfig;
use crate::settings::{
    CircuitEngine, InstanceCount, LOG_LEVEL_DEFAULT, LogConfig, LogFormat, StackCount, TurboConfig,
    VaultConfig,
};

/// Check a whole file. Returns `None` if a problem prevents building a configuration.
pub(super) fn check(
    mut raw: RawConfig,
    file: &Path,
    problems: &mut Vec<Problem>,
) -> Option<FullConfig> {
    let mut checker = Checker::new(base_directory(file), problems);
    checker.serves_clients = has_instances(&raw) || !raw.listens.is_empty();
    let state_dir = match &raw.state_dir {
        Some(entry) => checker.path(entry),
        None => place::default_state_dir(),
    };
    let trusted_group = check_trusted_group(&raw, &mut checker);
    let drain = checker.seconds(raw.drain_s(), 0..=DRAIN_SECONDS_MAX);
    let added_services_max = checker.within(raw.added_services_max(), 0..=ADDED_SERVICES_MAX);
    let memory_max = check_memory(&raw.memory_max().at, &mut checker);
    let admin = check_admin(&raw.admin, &state_dir, &mut checker);
    let control = check_control(&raw.control, &admin, &state_dir, &mut checker);
    let mut services = check_services(&raw, &mut checker);
    let mut listens = Vec::new();
    if let Some(services) = &mut services {
        listens = listen::check_listens(&raw, services, &mut checker);
        admin::check_backends(&admin, &control, services, checker.problems);
        checker.problems.extend(admin::socket_problem(&admin, &state_dir, services));
        services.extend(admin::dashboard_service(&raw, &admin, &state_dir, services, &mut checker));
    }
    let defence = check_defence(&raw.defence, &mut checker);
    let served = services.as_deref().unwrap_or_default();
    let ctor = super::ctor::check_ctor(&raw.ctor, &state_dir, served, &mut checker);
    super::pow::check_verifiers(&raw, ctor.instances, &mut checker);
    let all_have_remotes = raw.services.iter().all(|service| !service.remotes.is_empty());
    let has_externals = ctor.instances > 0 || all_have_remotes;
    let mut turbo = check_turbo(&raw.turbo, !raw.services.is_empty(), has_externals, &mut checker);
    check_bandwidth(&raw, turbo.as_mut(), &mut checker);
    merge_thresholds(&mut raw, &mut checker);
    let hydra = check_hydra(&raw.hydra, turbo.as_ref(), &mut checker);
    super::frontend::check_conflicts(&raw, &hydra, &mut checker);
    let vault = check_vault(&raw.vault, &mut checker);
    let cluster = check_cluster(&raw.cluster, &mut checker);
    check_cluster_services(&raw, &mut checker);
    let log = check_log(&raw.log, &mut checker);
    let single_onion = check_single_onion(&raw, turbo.as_ref(), &mut checker);
    checker.problems.extend(super::arti::onion_backend_problem(&raw.arti, served));
    checker.warnings.extend(super::arti::warnings(&raw.arti));
    checker.warnings.extend(super::connection_limits::warnings(served));
    let has_direct_links = super::arti::check_direct_links(&raw, &mut checker);
    let mut config = FullConfig {
        file: Some(file.to_owned()),
        state_dir,
        trusted_group,
        drain,
        drain_serves_new: raw.drain_serves_new().value(),
        memory_max,
        added_services_max,
        services: Vec::new(),
        listens,
        turbo: turbo?,
        vault,
        hydra,
        defence,
        single_onion,
        ctor,
        cluster,
        arti: raw.arti,
        has_direct_links,
        admin,
        control,
        log,
        warnings: checker.warnings,
        paths: checker.paths,
    };
    for mut service in services? {
        config.share_with(&mut service);
        config.services.push(service);
    }
    Some(config)
}

/// Returns the directory of `file`, at which relative paths start. It is absolute, so that printed
/// paths do not depend on the working directory.
fn base_directory(file: &Path) -> PathBuf {
    let file = std::path::absolute(file).unwrap_or_else(|_| file.to_owned());
    file.parent().map(Path::to_owned).unwrap_or_default()
}

/// Checks `trusted_group`. To the kernel, the highest number means "no group".
fn check_trusted_group(raw: &RawConfig, checker: &mut Checker<'_>) -> Option<u32> {
    raw.trusted_group.as_ref().map(|entry| checker.number(Some(entry), 0..=u32::MAX - 1, 0))
}

/// Whether the file expects services to be added at run time, and so needs no `[[service]]`. It
/// does if it sets `added_services_max` above 0. Without that key, it does if it has a control
/// port. A cluster node always needs a `[[service]]`.
fn expects_added_services(raw: &RawConfig) -> bool {
    let has_control_port = !raw.control.listen().value().is_empty();
    raw.added_services_max.as_ref().map_or(has_control_port, |entry| entry.value > 0)
        && !raw.cluster.enabled().value()
}

/// Check the services against `[cluster] enabled`.
fn check_cluster_services(raw: &RawConfig, checker: &mut Checker<'_>) {
    if raw.cluster.enabled().value() {
        refuse_reserved_names(raw, checker);
    } else {
        refuse_cluster_keys(raw, checker);
    }
}

/// Refuse service names whose files would collide with a node's own files in the state directory.
fn refuse_reserved_names(raw: &RawConfig, checker: &mut Checker<'_>) {
    let names = raw.services.iter().filter_map(|service| service.name.as_ref());
    for entry in names.filter(|entry| ["node", "cluster"].contains(&entry.value.as_str())) {
        let reason =
            format!("the name \"{}\" is reserved for a cluster node's own files", entry.value);
        checker.problems.push(entry.problem(reason, "give the service another name"));
    }
}

/// Refuse `key = "cluster"` outside a cluster.
fn refuse_cluster_keys(raw: &RawConfig, checker: &mut Checker<'_>) {
    let keys = raw.services.iter().filter_map(|service| service.key.as_ref());
    for entry in keys.filter(|entry| entry.value == KEY_FROM_CLUSTER) {
        let reason = "the key is to come from a cluster, and [cluster] is not enabled";
        let fix = "write `enabled = true` in [cluster]; or, if the node has received the key \
                   already, remove this line, and the service reads that key from state_dir";
        checker.problems.push(entry.problem(reason, fix));
    }
}

/// Check `memory_max`.
fn check_memory(entry: &At<String>, checker: &mut Checker<'_>) -> MemoryMax {
    MemoryMax::parse(&entry.value).unwrap_or_else(|| {
        let reason = format!("\"{}\" is not an amount of memory", entry.value);
        let fix = format!(
            "write a percentage, as in \"75 %\", or an amount of at least {} MiB, as in \
             \"2 GiB\"",
            MEMORY_BYTES_MIN >> 20
        );
        checker.problems.push(entry.problem(reason, fix));
        MemoryMax::default()
    })
}

/// Check every `[[service]]`. No two services may share a name, a key file or a `hostname_file`.
fn check_services(raw: &RawConfig, checker: &mut Checker<'_>) -> Option<Vec<ServiceConfig>> {
    if raw.services.is_empty() && !expects_added_services(raw) {
        let reason = "there is no service";
        let fix = "add a [[service]] with a [[service.port]]";
        if !checker.has_problem_at("service") {
            checker.problems.push(Problem::nowhere("service", reason, fix));
        }
        return None;
    }
    let is_node = raw.cluster.enabled().value();
    let services_max = if is_node { SERVICES_MAX } else { CONFIGURED_SERVICES_MAX };
    if let Some(excess) = raw.services.get(services_max) {
        let fix = format!("keep {services_max} of them");
        checker.problems.push(excess.place.problem("there are too many services", fix));
        return None;
    }
    let services: Vec<_> =
        raw.services.iter().map(|service| check_service(service, checker)).collect();
    let mut index_of_name = HashMap::new();
    let mut index_of_key = HashMap::new();
    let mut name_of_file = HashMap::new();
    for (index, (raw_service, service)) in raw.services.iter().zip(&services).enumerate() {
        let Some(service) = service else { continue };
        let place =
            raw_service.name.as_ref().map_or(raw_service.place.clone(), |name| name.with(()));
        if let Some(earlier) = index_of_name.insert(&service.settings.name, index) {
            let reason =
                format!("service[{earlier}] has the name \"{}\" too", service.settings.name);
            checker.problems.push(place.problem(reason, "give each service a name of its own"));
        }
        if let (Some(entry), Some(path)) = (&raw_service.hostname_file, &service.hostname_file)
            && let Some(name) = name_of_file.insert(path, &service.settings.name)
        {
            let reason = format!("service \"{name}\" has this file too");
            checker.problems.push(entry.problem(reason, "give each service a file of its own"));
        }
        let (Some(entry), Some(path)) = (&raw_service.key, &service.key_path) else { continue };
        // Canonicalizing detects two paths to the same file, if the file exists.
        let path = path.canonicalize().unwrap_or_else(|_| path.clone());
        if let Some(earlier) = index_of_key.insert(path, index) {
            let reason = format!("service[{earlier}] has this key too");
            checker.problems.push(entry.problem(reason, "give each service a key of its own"));
        }
    }
    services.into_iter().collect()
}

pub(super) fn check_vault(raw: &RawVault, checker: &mut Checker<'_>) -> VaultConfig {
    let warn_days = checker.within(raw.warn_days(), 0..=CREDENTIALS_WARN_DAYS_MAX);
    let warn_before = Duration::from_secs(warn_days * 24 * 3600);
    let memory = raw.memory().at;
    let requires_memory = memory.value == "require";
    if !requires_memory && memory.value != "auto" {
        checker.problems.push(memory.problem("the value is unknown", "write auto or require"));
    }
    let entry = raw.unlock().at;
    let unlock = parse_unlock(&entry.value, &checker.base).unwrap_or_else(|| {
        let fix = "write \"prompt\", \"wait\", \"file:PATH\", \"identity:PATH\" or \
                   \"credential:NAME\"";
        checker.problems.push(entry.problem("the unlock method is unknown", fix));
        Unlock::Prompt
    });
    let stored_periods = checker.within(raw.stored_periods(), 0..=STORED_PERIODS_MAX);
    let rejoin = raw.rejoin().at;
    let requires_approval = rejoin.value == "approve";
    if !requires_approval && rejoin.value != "auto" {
        checker.problems.push(rejoin.problem("the value is unknown", "write auto or approve"));
    }
    VaultConfig { warn_before, unlock, requires_memory, stored_periods, requires_approval }
}

/// Parse `[vault] unlock`, with relative paths below `base`. Returns `None` if the text is invalid.
fn parse_unlock(text: &str, base: &Path) -> Option<Unlock> {
    match text.split_once(':') {
        None if text == "prompt" => Some(Unlock::Prompt),
        None if text == "wait" => Some(Unlock::Wait),
        Some(("file", path)) if !path.is_empty() => Some(Unlock::File(base.join(path))),
        Some(("identity", path)) if !path.is_empty() => Some(Unlock::Identity(base.join(path))),
        Some(("credential", name)) if !name.is_empty() && !name.contains('/') => {
            Some(Unlock::Credential(name.to_owned()))
        }
        _ => None,
    }
}

pub(super) fn check_log(raw: &RawLog, checker: &mut Checker<'_>) -> LogConfig {
    let entry = raw.format().at;
    let known = LogFormat::ALL.iter().find(|(name, _)| *name == entry.value);
    let format = known.map(|(_, format)| *format).unwrap_or_else(|| {
        let reason = format!("\"{}\" is not a log format", entry.value);
        let fix = "write \"auto\", \"human\", \"json\" or \"journald\"";
        checker.problems.push(entry.problem(reason, fix));
        LogFormat::Auto
    });
    let level = raw.level.as_ref().map_or(LOG_LEVEL_DEFAULT, |entry| &entry.value).to_owned();
    LogConfig { level, format }
}

/// Check `[turbo]`. `has_services` says that the file has a `[[service]]`. `has_externals` says
/// that every service has instances outside this process (C tor daemons or remote instances). The
/// number of in-process instances may then be 0.
pub(super) fn check_turbo(
    raw: &RawTurbo,
    has_services: bool,
    has_externals: bool,
    checker: &mut Checker<'_>,
) -> Option<TurboConfig> {
    let instances = check_instances(&raw.instances().at, has_externals, checker)?;
    let stacks = check_stacks(&raw.stacks().at, instances, checker)?;
    let source_addresses = raw.source_addresses.as_ref();
    let source_addresses =
        source_addresses.map(|entry| check_source_addresses(entry, checker)).unwrap_or_default();
    let cores = raw.cores.as_ref().map(|entry| check_cores(entry, checker));
    let spin_us = checker.within(raw.spin_us(), 0..=SPIN_MICROSECONDS_MAX);
    let enabled = raw.enabled().value();
    if !enabled && has_services && matches!(instances, InstanceCount::Fixed(2..)) {
        let warning =
            "turbo.enabled is false, so turbo.instances has no effect and one instance runs";
        checker.warnings.push(warning.to_owned());
    }
    let spin = Duration::from_micros(spin_us.into());
    let engines = [("native", CircuitEngine::Native), ("arti", CircuitEngine::Arti)];
    let circuits = checker.word(&raw.circuits().at, "circuit engine", &engines).unwrap_or_default();
    let pin = raw.pin().value();
    if !pin && cores.is_some() {
        let warning = "turbo.pin is false, so no thread is pinned to the CPUs of turbo.cores";
        checker.warnings.push(warning.to_owned());
    }
    Some(TurboConfig {
        enabled,
        instances,
        stacks,
        bandwidth_mbit: None,
        has_derived_stacks: false,
        source_addresses,
        cores,
        pin,
        spin,
        circuits,
    })
}

/// Check `turbo.instances`. With `has_externals`, 0 is allowed; see [`check_turbo`].
fn check_instances(
    entry: &At<Scalar>,
    has_externals: bool,
    checker: &mut Checker<'_>,
) -> Option<InstanceCount> {
    match &entry.value {
        Scalar::Text(text) if text == "auto" => Some(InstanceCount::Auto),
        Scalar::Integer(0) if has_externals => Some(InstanceCount::Fixed(0)),
        Scalar::Integer(0) => {
            let reason = "0 instances serve no client: a service has no remote instance";
            let fix = "write \"auto\" or a number from 1, or run daemons ([ctor]), or add a \
                 [[service.remote]] to each service";
            checker.problems.push(entry.problem(reason, fix));
            None
        }
        Scalar::Integer(number) => {
            let number = checker.number(Some(&entry.with(*number)), 1..=INSTANCES_MAX, 1);
            Some(InstanceCount::Fixed(number))
        }
        Scalar::Text(text) => {
            let fix = format!("write \"auto\" or a number from 1 to {INSTANCES_MAX}");
            checker.problems.push(entry.problem(format!("\"{text}\" is not a number"), fix));
            None
        }
    }
}

/// Check `turbo.stacks`: how many separate sets of arti's guard and circuit managers run.
fn check_stacks(
    entry: &At<Scalar>,
    instances: InstanceCount,
    checker: &mut Checker<'_>,
) -> Option<StackCount> {
    match &entry.value {
        Scalar::Text(text) if text == "per-instance" => Some(StackCount::PerInstance),
        Scalar::Integer(number) => {
            let number = checker.number(Some(&entry.with(*number)), 1..=INSTANCES_MAX, 1);
            if let InstanceCount::Fixed(instances) = instances
                && number > instances.max(1)
            {
                let reason = format!("{number} stacks are more than the {instances} instances");
                let fix = "write \"per-instance\" or a smaller number";
                checker.problems.push(entry.problem(reason, fix));
            }
            Some(StackCount::Number(number))
        }
        Scalar::Text(text) => {
            let fix = "write \"per-instance\" or a number from 1";
            checker.problems.push(entry.problem(format!("\"{text}\" is not a number"), fix));
            None
        }
    }
}

/// Check `turbo.source_addresses`, the local addresses from which relays are contacted.
fn check_source_addresses(entry: &At<Vec<At<String>>>, checker: &mut Checker<'_>) -> Vec<Ipv4Addr> {
    let mut sources = Vec::new();
    for entry in &entry.value {
        let address = entry.value.parse::<Ipv4Addr>().ok();
        let usable = address.filter(|address| {
            !(address.is_unspecified() || address.is_multicast() || address.is_broadcast())
        });
        match usable {
            Some(address) if !sources.contains(&address) => sources.push(address),
            Some(address) => {
                let reason = format!("{address} is in the list already");
                checker.problems.push(entry.problem(reason, "name each address once"));
            }
            None => {
                let reason = format!("\"{}\" is not a unicast IPv4 address", entry.value);
                let fix = "write addresses of this machine, as in [\"192.0.2.1\", \"192.0.2.2\"]";
                checker.problems.push(entry.problem(reason, fix));
            }
        }
    }
    sources
}

/// Check `turbo.cores`, the CPUs to which threads are pinned.
fn check_cores(entry: &At<Vec<At<i64>>>, checker: &mut Checker<'_>) -> Vec<usize> {
    if entry.value.is_empty() && !checker.has_problem_at(&entry.key) {
        let fix = "name at least one CPU or remove the key";
        checker.problems.push(entry.problem("there is no CPU in the list", fix));
    }
    let mut cores = Vec::new();
    for entry in &entry.value {
        let core = usize::from(checker.number(Some(entry), 0..=CPU_NUMBER_MAX, 0));
        // A number that is out of range has become 0. Do not report that 0 as a duplicate.
        let in_range = usize::try_from(entry.value) == Ok(core);
        if cores.contains(&core) && in_range {
            let reason = format!("CPU {core} is in the list already");
            checker.problems.push(entry.problem(reason, "name each CPU once"));
        }
        cores.push(core);
    }
    cores
}
