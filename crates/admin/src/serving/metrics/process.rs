//! Metrics of the process as a whole: the number of in-process instances (Turbo), the connections
//! to the Tor network, name look-ups, the disk and memory.

use std::collections::BTreeSet;

use rustbalance_status::{CapacityStatus, FullStatus, TurboStatus};
use rustbalance_types::clock::unix_seconds;

use super::family::{Family, counter, gauge, info};

pub(super) static FAMILIES: &[Family] = &[
    info("build", &["version"], "Version of the running program.", |status, out| {
        out.add(&[&status.version], true);
    }),
    gauge(
        "start_time_seconds",
        &[],
        "When the process began, in seconds since 1970.",
        |status, out| out.add_if_known(&[], status.started_at.as_deref().and_then(unix_seconds)),
    ),
    gauge("reload_failed", &[], "Whether the last reload has failed.", |status, out| {
        out.add(&[], status.reload.failed_at.is_some());
    }),
    gauge("restart_pending", &[], "Whether a reloaded change needs a restart.", |status, out| {
        out.add(&[], !status.reload.needs_restart.is_empty());
    }),
    gauge("services_withheld", &[], "Configured services that are not served.", |status, out| {
        out.add(&[], status.withheld.len() as u64);
    }),
    gauge(
        "clock_skew_seconds",
        &[],
        "How far relays say that the machine's clock is off; positive when it is slow.",
        |status, out| out.add_if_known(&[], status.clock_skew_ms.map(|ms| ms as f64 / 1000.0)),
    ),
    gauge(
        "consensus_age_seconds",
        &[],
        "The age of the newest consensus. On the public network it expires after three hours.",
        |status, out| {
            out.add_if_known(&[], status.consensus.as_ref().map(|consensus| consensus.age_s))
        },
    ),
    counter(
        "log_lines_lost",
        &[],
        "Lines of the log that were lost because no process read them.",
        |status, out| out.add(&[], status.log_lines_lost_total),
    ),
    gauge("open_files_limit", &[], "The limit of open files.", |status, out| {
        out.add_if_known(&[], status.open_files.map(|files| files.limit));
    }),
    counter(
        "open_files_refused",
        &[],
        "Clients' sockets that were refused at the limit of open files.",
        |status, out| out.add_if_known(&[], status.open_files.map(|files| files.refused_total)),
    ),
    gauge("turbo_enabled", &[], "Whether Turbo is on.", |status, out| {
        out.add_if_known(&[], turbo_if_present(&status.turbo_status).map(|turbo| turbo.enabled));
    }),
    gauge(
        "turbo_instances",
        &["state"],
        "Instances in this process: how many shall serve (wanted), serve and leave.",
        |status, out| {
            let Some(turbo) = turbo_if_present(&status.turbo_status) else { return };
            let target = if turbo.enabled { turbo.instances } else { 1 };
            out.add(&[&"wanted"], u64::from(target));
            out.add(&[&"serving"], u64::from(turbo.serving));
            out.add(&[&"leaving"], u64::from(turbo.leaving));
        },
    ),
    gauge(
        "network_trouble",
        &[],
        "Whether something keeps the process from the Tor network.",
        |status, out| out.add(&[], status.network.trouble.is_some()),
    ),
    gauge(
        "protocols_missing",
        &[],
        "Whether the consensus recommends or requires a subprotocol that this version lacks.",
        |status, out| out.add(&[], status.network.missing_protocols.is_some()),
    ),
    counter(
        "directory_refusals",
        &[],
        "Answers of directory caches that were refused as forged, malformed or out of date.",
        |status, out| out.add(&[], status.network.directory_refusals_total),
    ),
    counter(
        "task_panics",
        &["outcome"],
        "Panics of the control core's tasks, by whether the task was restarted or lost.",
        |status, out| {
            out.add(&[&"restarted"], status.tasks_restarted_total);
            out.add(&[&"lost"], status.tasks_lost_total);
        },
    ),
    counter(
        "relay_connections",
        &["outcome"],
        "TCP connections to relays, by whether they were connected or failed.",
        |status, out| {
            out.add(&[&"connected"], status.network.connected_total);
            out.add(&[&"failed"], status.network.failed_total);
        },
    ),
    gauge("links", &[], "Open links to relays.", |status, out| {
        out.add(&[], status.links.len() as u64);
    }),
    gauge("stacks", &[], "Tor stacks that have an open link.", |status, out| {
        let stacks: BTreeSet<u16> = status.links.iter().map(|link| link.stack).collect();
        out.add(&[], stacks.len() as u64);
    }),
    gauge(
        "relays_estimate_bytes_per_second",
        &[],
        "What the guards and vanguards are estimated to carry: a power of two in Mbit/s.",
        |status, out| {
            let mbit = capacity(status, |capacity| capacity.relays_mbit);
            out.add_if_known(&[], mbit.map(|mbit| mbit.saturating_mul(1_000_000 / 8)));
        },
    ),
    gauge(
        "capacity_used_ratio",
        &["resource"],
        "The used part of the relays' estimate and of the busiest core, in the last half minute.",
        |status, out| {
            let relays = capacity(status, |capacity| capacity.relays_used_percent);
            let cores = capacity(status, |capacity| capacity.cores_used_percent);
            for (resource, percent) in [("relays", relays), ("cores", cores)] {
                out.add_if_known(&[&resource], percent.map(|percent| percent as f64 / 100.0));
            }
        },
    ),
    gauge(
        "guards_last_day",
        &[],
        "Different relays that were dialled as guards in the last 24 hours.",
        |status, out| out.add(&[], status.network.guards_last_day),
    ),
    gauge("link_circuits", &[], "Circuits in use on all links together.", |status, out| {
        out.add(&[], status.links.iter().filter_map(|link| link.circuits).sum::<u64>());
    }),
    counter(
        "link_circuits_refused",
        &[],
        "Circuits that were needed and that a guard refused.",
        |status, out| out.add(&[], status.network.creates_refused_total),
    ),
    counter(
        "native_circuits_closed",
        &["cause"],
        "Circuits of the native engine that have closed, by cause.",
        |status, out| {
            for (cause, count) in &status.network.circuits_closed_total {
                out.add(&[cause], *count);
            }
        },
    ),
    counter(
        "defence_findings",
        &["check"],
        "What the checks against guard discovery have found, by check.",
        |status, out| {
            for (check, count) in &status.defence_total {
                out.add(&[check], *count);
            }
        },
    ),
    gauge("single_onion", &[], "1 in single onion mode.", |status, out| {
        out.add(&[], status.single_onion);
    }),
    gauge("direct_links", &[], "Open links of single onion mode.", |status, out| {
        out.add(&[], status.direct_links);
    }),
    counter(
        "native_begins_refused",
        &[],
        "Streams that the native engine has refused, because their circuit was at its limit.",
        |status, out| out.add(&[], status.network.begins_refused_total),
    ),
    counter(
        "link_received_bytes",
        &[],
        "Bytes received on links to relays, with TLS and cell headers.",
        |status, out| out.add(&[], status.network.bytes_in_total),
    ),
    counter(
        "link_sent_bytes",
        &[],
        "Bytes sent on links to relays, with TLS and cell headers.",
        |status, out| out.add(&[], status.network.bytes_out_total),
    ),
    gauge("daemons", &[], "C tor daemons that the process runs.", |status, out| {
        out.add(&[], status.daemons.len() as u64);
    }),
    gauge(
        "look_ups_hanging",
        &[],
        "Look-ups of backends' names without an answer that still have a thread.",
        |status, out| out.add(&[], status.look_ups.hanging),
    ),
    counter(
        "look_ups_failed",
        &["reason"],
        "Look-ups of backends' names that got no answer in time (silent), or were refused because \
         others hang.",
        |status, out| {
            out.add(&[&"silent"], status.look_ups.silent_total);
            out.add(&[&"refused"], status.look_ups.refused_total);
        },
    ),
    gauge(
        "disk_free_bytes",
        &[],
        "Free space on the disk of the state directory.",
        |status, out| {
            out.add_if_known(&[], status.disk.as_ref().and_then(|disk| disk.free_bytes));
        },
    ),
    gauge("disk_free_files", &[], "Free inodes on that disk.", |status, out| {
        out.add_if_known(&[], status.disk.as_ref().and_then(|disk| disk.free_files));
    }),
    gauge("disk_full", &[], "Whether that disk is full.", |status, out| {
        out.add_if_known(&[], status.disk.as_ref().map(|disk| disk.full));
    }),
    gauge("memory_limit_bytes", &[], "Memory that the process may hold.", |status, out| {
        out.add_if_known(&[], status.memory.max_bytes);
    }),
    gauge(
        "memory_held_bytes",
        &[],
        "Memory that the process holds, without pages of files.",
        |status, out| out.add_if_known(&[], status.memory.held_bytes),
    ),
    gauge(
        "memory_sockets_bytes",
        &[],
        "The kernel's buffers of the process's sockets.",
        |status, out| {
            out.add(&[], status.sockets_bytes);
        },
    ),
    gauge(
        "memory_resident_bytes",
        &["kind"],
        "Resident memory by kind: the process's own, shared, and pages of files.",
        |status, out| {
            out.add_if_known(&[&"own"], status.memory.own_bytes);
            out.add_if_known(&[&"shared"], status.memory.shared_bytes);
            out.add_if_known(&[&"files"], status.memory.files_bytes);
        },
    ),
    gauge(
        "memory_refusing",
        &[],
        "Whether new clients are refused because memory is short.",
        |status, out| out.add(&[], status.memory.refusing),
    ),
    counter(
        "memory_refused_introductions",
        &[],
        "Introductions that were dropped because memory was short.",
        |status, out| out.add(&[], status.memory.refused_total),
    ),
    counter(
        "memory_closed_circuits",
        &["reason"],
        "Client circuits that were closed to make room: they never had a stream (unused), had none \
         any more (idle), or held the most (bytes).",
        |status, out| {
            out.add(&[&"unused"], status.memory.circuits_closed_unused_total);
            out.add(&[&"idle"], status.memory.circuits_closed_idle_total);
            out.add(&[&"bytes"], status.memory.circuits_closed_bytes_total);
        },
    ),
];

fn capacity(status: &FullStatus, figure: fn(&CapacityStatus) -> Option<u64>) -> Option<u64> {
    figure(status.capacity.as_ref()?)
}

/// Returns `None` if `status` has only default values. That is the case in a process that runs only
/// C tor daemons, and no in-process instance.
fn turbo_if_present(status: &TurboStatus) -> Option<&TurboStatus> {
    (*status != TurboStatus::default()).then_some(status)
}
