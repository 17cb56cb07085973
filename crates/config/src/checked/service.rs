//! Checks a `[[service]]` table of the configuration file: one onion service with its key, limits
//! and ports. Called by `check`; the modules `port`, `pow` and `remote` check the subtables.
//!
//! An `At<T>` is one *entry* of the file: a value with its key and line number.

use std::ops::RangeInclusive;
use std::path::PathBuf;
use std::time::Duration;

use rustbalance_onion::config::{IntroDos, ServiceSettings};
use rustbalance_proxy::config::{CircuitLimits, PortConfig, Rate};

use super::checker::Checker;
use super::port::{self, check_choice};
use super::remote::{check_interval, check_remotes};
use crate::keys::{KEY_FROM_CLUSTER, OVER_LIMIT, RawService};
use crate::limits::{
    CIRCUIT_RATE_MAX, INSTANCES_MAX, INTRO_DOS_BURST_DEFAULT, INTRO_DOS_MAX, INTRO_POINTS_MAX,
    PORTS_PER_SERVICE_MAX, SERVICE_NAME_CHARS_MAX, STREAMS_PER_CIRCUIT_MAX,
    THEFT_CHECK_SECONDS_MAX, THEFT_CHECK_SECONDS_MIN, VERIFY_SECONDS_MAX, VERIFY_SECONDS_MIN,
};
use crate::reader::At;
use crate::service::{LinkRoute, ServiceConfig};
use crate::value::KeyValue;

/// Checks one `[[service]]`. Returns `None` if its ports are missing or invalid. The caller adds
/// what all services share, with `FullConfig::share_with`.
pub(super) fn check_service(raw: &RawService, checker: &mut Checker<'_>) -> Option<ServiceConfig> {
    let name = check_name(&raw.name().at, checker);
    let intro_points_per_instance =
        checker.within(raw.intro_points_per_instance(), 1..=INTRO_POINTS_MAX);
    let intro_points_max = checker.within(raw.intro_points_max(), 1..=INTRO_POINTS_MAX);
    // To verify, the publisher asks all HSDirs which descriptor they hold.
    let verify_range = VERIFY_SECONDS_MIN..=VERIFY_SECONDS_MAX;
    let verify_interval = check_optional_interval(raw.verify_interval_s(), verify_range, checker);
    // The theft check looks for a descriptor that another holder of the key has published.
    let theft_range = THEFT_CHECK_SECONDS_MIN..=THEFT_CHECK_SECONDS_MAX;
    let theft_check_interval = check_optional_interval(raw.theft_check_s(), theft_range, checker);
    let intro_dos = check_intro_dos(raw, checker);
    let streams_per_circuit_max =
        checker.within(raw.streams_per_circuit_max(), 1..=STREAMS_PER_CIRCUIT_MAX);
    let circuit_limits = CircuitLimits {
        // Instances always enforce `streams_per_circuit_max`. The proxy, which also gets the
        // clients of `[[listen]]` sockets, enforces it only if the file sets the key. So by default
        // those clients have no limit.
        streams_max: raw.streams_per_circuit_max.as_ref().map(|_| streams_per_circuit_max),
        streams: check_rate(
            raw.streams_per_circuit_per_second.as_ref(),
            raw.streams_per_circuit_burst.as_ref(),
            checker,
        ),
        bytes: check_rate(
            raw.bytes_per_circuit_per_second.as_ref(),
            raw.bytes_per_circuit_burst.as_ref(),
            checker,
        ),
        over: check_choice(&raw.over_limit().at, &OVER_LIMIT, checker).unwrap_or_default(),
        allow_unknown_ports: raw.allow_unknown_ports().value(),
    };
    if intro_points_per_instance > intro_points_max {
        let entry = raw.intro_points_per_instance.as_ref().or(raw.intro_points_max.as_ref());
        let place = entry.map_or(raw.place.clone(), |entry| entry.with(()));
        let reason = format!(
            "one instance would keep {intro_points_per_instance} introduction points of \
             {intro_points_max} in all"
        );
        let fix = "write at most intro_points_max for intro_points_per_instance";
        checker.problems.push(place.problem(reason, fix));
    }
    // `key = "cluster"` is not a path: another node of the cluster supplies the key.
    let has_clusters_key = raw.key.as_ref().is_some_and(|entry| entry.value == KEY_FROM_CLUSTER);
    let key_path = raw.key.as_ref().filter(|_| !has_clusters_key).map(|entry| checker.path(entry));
    let credentials_path = check_credentials(raw, checker);
    let settings = ServiceSettings {
        intro_points_per_instance,
        intro_points_max,
        distinct_descriptors: raw.distinct_descriptors().value(),
        verify_interval,
        theft_check_interval,
        intro_dos,
        streams_per_circuit_max,
        clients_directory: check_clients(raw, checker),
        master_addresses: super::frontend::check_masters(raw, checker),
        remotes: check_remotes(raw, checker),
        remote_interval: check_interval(raw, checker),
        pow: super::pow::check_pow(raw, checker),
        ..ServiceSettings::new(&name)
    };
    let intro_instances = raw.intro_instances.as_ref();
    Some(ServiceConfig {
        settings,
        key_path,
        credentials_path,
        has_clusters_key,
        is_declared_public: raw.clients.public().value(),
        circuit_limits,
        hostname_file: raw.hostname_file.as_ref().map(|entry| checker.path(entry)),
        intro_instances: intro_instances.map(|at| checker.number(Some(at), 1..=INSTANCES_MAX, 1)),
        link_route: LinkRoute::Direct,
        has_direct_links: false,
        ports: check_ports(raw, checker)?,
    })
}

/// Checks the directory of authorized clients, which cannot be combined with `public = true`.
fn check_clients(raw: &RawService, checker: &mut Checker<'_>) -> Option<PathBuf> {
    let entry = raw.clients.directory.as_ref()?;
    if raw.clients.public().value() {
        let fix = "remove `public`, or `directory`";
        checker.problems.push(entry.problem("the service is public, and has clients", fix));
    }
    Some(checker.path(entry))
}

/// Checks the path in `credentials`. Credentials let a machine publish for some time periods
/// without the master key, so they cannot be combined with `key`.
fn check_credentials(raw: &RawService, checker: &mut Checker<'_>) -> Option<PathBuf> {
    let entry = raw.credentials.as_ref()?;
    if raw.key.is_some() {
        let fix = "remove `key` and move the master key off this machine, or remove `credentials`";
        checker.problems.push(entry.problem("the service has a key and credentials", fix));
    }
    Some(checker.path(entry))
}

/// Checks the interval of a periodic task, in seconds. Returns `None` for 0, which means never.
fn check_optional_interval(
    key: KeyValue<i64>,
    range: RangeInclusive<u64>,
    checker: &mut Checker<'_>,
) -> Option<Duration> {
    (key.at.value != 0).then(|| checker.seconds(key, range))
}

/// Checks a rate and its burst. The default burst is ten times the rate.
fn check_rate(
    per_second: Option<&At<i64>>,
    burst: Option<&At<i64>>,
    checker: &mut Checker<'_>,
) -> Option<Rate> {
    let Some(entry) = per_second else {
        if let Some(burst) = burst {
            let reason = "a burst does nothing without a rate";
            let fix = "write the key that ends with per_second as well, or remove this one";
            checker.problems.push(burst.problem(reason, fix));
        }
        return None;
    };
    let per_second = checker.number(Some(entry), 1..=CIRCUIT_RATE_MAX, 1);
    let burst = checker.number(burst, 1..=CIRCUIT_RATE_MAX, per_second.saturating_mul(10));
    Some(Rate { per_second, burst })
}

/// Checks a service's name. Few characters are allowed, because the name is part of file names in
/// the state directory.
fn check_name(entry: &At<String>, checker: &mut Checker<'_>) -> String {
    let name = &entry.value;
    let is_name_char = |c: char| c.is_ascii_alphanumeric() || c == '_' || c == '-';
    let is_valid = !name.is_empty()
        && name.len() <= SERVICE_NAME_CHARS_MAX
        && !name.starts_with('-')
        && name.chars().all(is_name_char);
    if !is_valid {
        let fix = format!(
            "write 1 to {SERVICE_NAME_CHARS_MAX} of the characters a-z, A-Z, 0-9, - and _, not \
             starting with -"
        );
        checker
            .problems
            .push(entry.problem(format!("\"{name}\" is not a valid service name"), fix));
    }
    name.clone()
}

/// Checks the rate and the burst to which introduction points are asked to limit introductions
/// (Tor's DoS extension). Returns `None` if the file sets no rate.
fn check_intro_dos(raw: &RawService, checker: &mut Checker<'_>) -> Option<IntroDos> {
    let Some(entry) = &raw.dos_rate_per_second else {
        if let Some(burst) = &raw.dos_burst {
            let reason = "a burst does nothing without a rate";
            let fix = "write dos_rate_per_second as well, or remove the key";
            checker.problems.push(burst.problem(reason, fix));
        }
        return None;
    };
    let rate_per_second = checker.number(Some(entry), 1..=INTRO_DOS_MAX, 1);
    let default = INTRO_DOS_BURST_DEFAULT.max(rate_per_second);
    let burst = checker.number(raw.dos_burst.as_ref(), 1..=INTRO_DOS_MAX, default);
    if let Some(entry) = &raw.dos_burst
        && burst < rate_per_second
    {
        let reason = format!("the burst {burst} is below the rate of {rate_per_second} a second");
        let fix = format!("write at least {rate_per_second}");
        checker.problems.push(entry.problem(reason, fix));
    }
    Some(IntroDos { rate_per_second, burst })
}

/// Checks the ports of a service. No two ranges may overlap.
fn check_ports(raw: &RawService, checker: &mut Checker<'_>) -> Option<Vec<PortConfig>> {
    if raw.ports.is_empty() {
        // A machine that serves no clients itself needs no port.
        if !checker.serves_clients {
            return Some(Vec::new());
        }
        let fix = "add a [[service.port]] with virtual and backends";
        checker.report_missing(&raw.place, ".port", "the service has no port", fix);
        return None;
    }
    if let Some(excess) = raw.ports.get(PORTS_PER_SERVICE_MAX) {
        let fix = format!("keep {PORTS_PER_SERVICE_MAX} of them; a range needs one table only");
        checker.problems.push(excess.place.problem("there are too many ports", fix));
        return None;
    }
    let mut all_valid = true;
    let mut ports: Vec<PortConfig> = Vec::new();
    // The first port, the last port and the index of each earlier range.
    let mut earlier_ranges: Vec<(u16, u16, usize)> = Vec::new();
    for (index, raw) in raw.ports.iter().enumerate() {
        let range = port::check_virtual(raw, checker);
        if let (Some((first, last)), Some(entry)) = (range, &raw.virtual_ports) {
            let overlap = earlier_ranges.iter().find(|(from, to, _)| first <= *to && *from <= last);
            if let Some((from, to, earlier)) = overlap {
                let common = first.max(*from)..=last.min(*to);
                let reason = if common.start() == common.end() {
                    format!("port {} is taken by port[{earlier}]", common.start())
                } else {
                    let (start, end) = common.into_inner();
                    format!("ports {start} to {end} are taken by port[{earlier}]")
                };
                checker.problems.push(entry.problem(reason, "give each port once in a service"));
            }
            earlier_ranges.push((first, last, index));
        }
        match (range, port::check_target(raw, checker)) {
            (Some(range), Some(target)) => {
                ports.push(port::check_port(raw, range, target, checker))
            }
            _ => all_valid = false,
        }
    }
    all_valid.then_some(ports)
}
