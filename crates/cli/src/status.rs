//! `rustbalance status`: prints the status of the running service. `backend list` prints a wider
//! table of backends.

mod summaries;

use std::process::ExitCode;
use std::time::SystemTime;

use clap::Args;
use rustbalance_admin::client;
use rustbalance_status::view::{
    ShownBackendState, addresses_text, age, check_text, engine_word, format_seconds,
    instance_label, is_stale, service_label, unchecked_text,
};
use rustbalance_status::{
    BackendStatus, ClusterStatus, FullStatus, ServiceState, ServiceStatus, ServingStep, questions,
    warnings,
};
use rustbalance_types::clock;

use self::summaries::StatusTable;
use crate::args::Target;
use crate::limits;
use crate::output::{TextTable, bytes, json, or_dash, show, show_and_judge, text_or_dash};

/// Arguments of `status`.
#[derive(Clone, Debug, Args)]
#[command(after_help = "Examples:\n  \
        rustbalance status\n  \
        rustbalance status --config rustbalance.toml --json\n  \
        rustbalance status --ready                 for health probes: 0 once clients can come\n  \
        rustbalance status --onionbalance config.yaml --config base.toml\n\n\
        Without --config and --socket, the socket is admin.sock in the default state directory.")]
pub(crate) struct StatusArgs {
    /// Print JSON
    #[arg(long)]
    pub(crate) json: bool,

    /// Exit with 1 unless a new client can reach every service, and print only the services that
    /// are not ready
    #[arg(long, conflicts_with = "json")]
    pub(crate) ready: bool,

    /// Which running service is meant.
    #[command(flatten)]
    pub(crate) target: Target,
}

/// Runs `rustbalance status`.
pub(crate) fn run(args: &StatusArgs) -> ExitCode {
    if args.ready {
        return show_and_judge(
            &args.target,
            client::status,
            format_readiness,
            FullStatus::is_ready,
        );
    }
    show(
        &args.target,
        client::status,
        |status| {
            if args.json { json(status) } else { format_status(status) }
        },
    )
}

/// Formats the output of `status --ready`, which health probes read. It is `ready`, or a line for
/// each cluster problem and each configured service that is not ready.
fn format_readiness(status: &FullStatus) -> String {
    if status.is_ready() {
        return "ready\n".to_owned();
    }
    let mut text = cluster_problems(status);
    text.extend(status.withheld.iter().map(|service| format!("{service}\n")));
    for service in &status.services {
        let serving = &service.serving;
        if service.added || serving.serves() {
            continue;
        }
        let cause = match (serving.step, &serving.cause) {
            (Some(step), Some(cause)) => format!("{step}: {cause}"),
            _ => "its descriptor is not on the HSDirs".to_owned(),
        };
        text.push_str(&format!("{}: not ready ({cause})\n", service.name));
    }
    // A node that waits for its keys is not ready, although clients may get through.
    if text.is_empty()
        && status.serving.step == Some(ServingStep::Key)
        && let Some(cause) = &status.serving.cause
    {
        return format!("not ready (key: {cause})\n");
    }
    text
}

/// Formats a line for each cluster problem that keeps this node from serving.
fn cluster_problems(status: &FullStatus) -> String {
    status.cluster.iter().flat_map(ClusterStatus::problems).map(|text| text + "\n").collect()
}

/// Formats the whole status as text, with as many tables as fit on a screen.
fn format_status(status: &FullStatus) -> String {
    let texts =
        (0..StatusTable::ALL.len()).map(|short| format_with(status, &StatusTable::ALL[..short]));
    let mut fitting = texts.filter(|text| text.lines().count() <= limits::STATUS_LINES_MAX);
    fitting.next().unwrap_or_else(|| format_with(status, &StatusTable::ALL))
}

/// Formats the whole status. The `short` tables become one line each, if they show no trouble.
fn format_with(status: &FullStatus, short: &[StatusTable]) -> String {
    let either = |table, summary: Option<String>, rows: String| {
        summary.filter(|_| short.contains(&table)).unwrap_or(rows + "\n")
    };
    let mut text = cluster_problems(status);
    if status.services.is_empty() && text.is_empty() {
        text.push_str("no service; `rustbalance service add` adds one\n");
    }
    // The lines on reachability, speed and limits concern the whole process. They follow the first
    // service's state, because scripts read the summary from the first line.
    let mut replies = format_replies(status);
    for service in &status.services {
        text.push_str(&service.summary);
        text.push('\n');
        let state = service_label(service.state, !service.serving.serves()).word;
        match &service.reason {
            Some(reason) => text.push_str(&format!("{}: {state} ({reason})\n\n", service.name)),
            None => text.push_str(&format!("{}: {state}\n\n", service.name)),
        }
        text.push_str(&std::mem::take(&mut replies));
        // The reason of a degraded service includes that of its keys.
        let is_degraded = service.state == ServiceState::Degraded;
        if let Some(reason) = service.vault.reason.as_ref().filter(|_| !is_degraded) {
            text.push_str(&format!("keys: {reason}\n\n"));
        }
        if let Some(error) = &service.hostname_file_error {
            text.push_str(&format!("hostname_file: {error}\n\n"));
        }
        let instances = instance_table(status, service);
        text.push_str(&either(StatusTable::Instances, summaries::instances(service), instances));
        let backends = backend_summary(service);
        text.push_str(&either(StatusTable::Backends, summaries::backends(service), backends));
        let rows = match &service.published_by {
            Some(node) => remote_descriptor_table(status, service, node),
            None => descriptor_table(service),
        };
        text.push_str(&either(StatusTable::Descriptors, summaries::descriptors(service), rows));
        if status.services.len() > 1 && !text.ends_with("\n\n") {
            text.push('\n');
        }
    }
    text.push_str(&either(StatusTable::Links, summaries::links(status), link_table(status)));
    text.push_str(&selection_events(status));
    if !status.daemons.is_empty() {
        text.push_str(&(daemon_table(status) + "\n"));
    }
    if let Some(disk) = status.disk.as_ref().filter(|disk| disk.full) {
        text.push_str(&format!("the disk of {} is full; make room\n", disk.path));
    }
    text.extend(warnings::of_process(status).iter().map(|warning| format!("\n{warning}\n")));
    let skew = clock_skew(status.clock_skew_ms);
    let memory = &status.memory;
    text.push_str(&format!(
        "memory {} of {}{}{}\n",
        bytes(memory.held_bytes),
        bytes(memory.max_bytes),
        match status.sockets_bytes {
            0 => String::new(),
            sockets => format!(", and {} in sockets", bytes(Some(sockets))),
        },
        if memory.refusing { ", new clients are refused" } else { "" }
    ));
    if let Some(consensus) = &status.consensus {
        text.push_str(&format!("consensus {} old, ", format_seconds(consensus.age_s)));
    }
    text.push_str(&format!("version {}, io {}, clock skew {skew}\n", status.version, status.io));
    // Scripts read the summary line, which is a little wider with its onion address.
    let is_summary = |line: &str| status.services.iter().any(|service| service.summary == line);
    text.lines()
        .map(|line| if is_summary(line) { format!("{line}\n") } else { fold(line, 2) })
        .collect()
}

/// Formats the latest draws, swaps and replacements of the cluster's nodes, if there are any.
fn selection_events(status: &FullStatus) -> String {
    let events = status.cluster.as_ref().map(|cluster| &cluster.events);
    let latest = events.and_then(|all| all.rchunks(limits::STATUS_SELECTION_EVENTS_MAX).next());
    let Some(latest) = latest else { return String::new() };
    let lines: String = latest.iter().map(|event| format!("{}  {event}\n", event.at)).collect();
    format!("Latest changes of the published nodes:\n{lines}\n")
}

/// Breaks a line that is too wide, after a semicolon or else at a space if it can. Indents the
/// further lines by `indent` columns.
fn fold(mut line: &str, indent: usize) -> String {
    let mut text = String::new();
    let mut columns = limits::STATUS_COLUMNS_MAX;
    while let Some((end, _)) = line.char_indices().nth(columns) {
        let after_clause = line[..end].rfind("; ").map(|at| at + 1).filter(|at| *at > end / 2);
        let at = after_clause.or_else(|| line[..end].rfind(' ')).unwrap_or(end);
        text.push_str(&format!("{}\n{:indent$}", line[..at].trim_end(), ""));
        line = line[at..].trim_start();
        columns = limits::STATUS_COLUMNS_MAX - indent;
    }
    text + line + "\n"
}

/// Formats the replies to three questions: is the service reachable, how fast is it, and what
/// limits it?
fn format_replies(status: &FullStatus) -> String {
    let replies = questions::replies(status, clock::wall());
    let heading = match &status.cluster {
        Some(cluster) => format!("Figures of this node, {}:\n", cluster.node),
        None if status.services.len() > 1 => "Figures of all services:\n".to_owned(),
        None => String::new(),
    };
    let lines =
        replies.iter().map(|reply| fold(&format!("{:<17}{}", reply.question, reply.line()), 17));
    format!("{heading}{}\n", lines.collect::<String>())
}

/// Formats the clock skew, with advice if it is large.
fn clock_skew(skew_ms: Option<i64>) -> String {
    let Some(skew) = skew_ms else { return "not known".to_owned() };
    match skew {
        _ if skew.unsigned_abs() < limits::CLOCK_SKEW_WARN_MS => format!("{skew} ms"),
        ..0 => format!("{skew} ms: the clock is fast, set it"),
        _ => format!("{skew} ms: the clock is slow, set it"),
    }
}

fn instance_table(status: &FullStatus, service: &ServiceStatus) -> String {
    TextTable::new(&service.instances)
        .column("instance", |instance| instance.id)
        .column("engine", |instance| engine_word(status, instance.engine))
        .column("core", |instance| or_dash(instance.core))
        .column("state", |instance| instance_label(instance.state, instance.role).word)
        .column("points", |instance| instance.intro_points)
        .column("introductions", |instance| or_dash(instance.introductions_total))
        .column("circuits", |instance| or_dash(instance.rendezvous_open))
        .column("streams", |instance| or_dash(instance.streams_open))
        .column("in", |instance| bytes(instance.bytes_in_total))
        .column("out", |instance| bytes(instance.bytes_out_total))
        .render()
}

fn descriptor_table(service: &ServiceStatus) -> String {
    TextTable::new(&service.descriptors)
        .column("period", |descriptor| descriptor.period)
        .column("revision", |descriptor| descriptor.revision)
        .column("points", |descriptor| descriptor.intro_points)
        .column("size", |descriptor| bytes(Some(descriptor.size_bytes)))
        .column("HSDirs", |descriptor| {
            format!("{}/{}", descriptor.hsdirs_ok, descriptor.hsdirs_total)
        })
        .column("published", |descriptor| &descriptor.published_at)
        .render()
}

/// Formats a table of the descriptors that another node has published for a service.
fn remote_descriptor_table(status: &FullStatus, service: &ServiceStatus, node: &str) -> String {
    let published = status.cluster.iter().flat_map(|cluster| &cluster.published);
    TextTable::new(published.filter(|descriptor| descriptor.service == service.name))
        .column("period", |descriptor| descriptor.period)
        .column("revision", |descriptor| descriptor.revision)
        .column("published by", |_| node)
        .render()
}

/// Formats a narrow table of the backends of `service`, with their troubles below it.
fn backend_summary(service: &ServiceStatus) -> String {
    let now = clock::wall();
    let mut text = backend_columns(service, shorten_address)
        .column("for", |backend| or_dash(ShownBackendState::of(backend).age(backend, now)))
        .column("first byte", |backend| or_dash(backend.recent_first_byte))
        .render();
    for backend in &service.backends {
        let error = backend.last_error.as_ref().map(|_| last_error(backend, now));
        let unchecked =
            unchecked_text(backend, now).filter(|_| is_stale(backend.reached_at.as_deref(), now));
        for note in [addresses_text(backend), unchecked, error].into_iter().flatten() {
            text.push_str(&format!("{}: {note}\n", backend.address));
        }
    }
    text
}

/// Drops the start of an address that would make its table too wide.
fn shorten_address(address: &str) -> String {
    match address.char_indices().nth_back(limits::STATUS_ADDRESS_CHARS_MAX) {
        Some((start, _)) => format!("...{}", String::from_iter(address[start..].chars().skip(4))),
        None => address.to_owned(),
    }
}

/// Returns the first columns of both tables of backends.
fn backend_columns(
    service: &ServiceStatus,
    address_text: fn(&str) -> String,
) -> TextTable<&BackendStatus> {
    TextTable::new(&service.backends)
        .column("port", |backend| backend.virtual_port)
        .column("backend", |backend| address_text(&backend.address))
        .column("state", |backend| ShownBackendState::of(backend).label().word)
        .column("open", |backend| backend.open)
        .column("failed", |backend| backend.failed_total)
}

/// Formats a table with all figures of the backends of `service`.
pub(crate) fn backend_table(service: &ServiceStatus) -> String {
    let now = clock::wall();
    backend_columns(service, str::to_owned)
        .column("unanswered", |backend| backend.unanswered_total)
        .column("check", |backend| text_or_dash(check_text(backend, now).as_deref()))
        .column("for", |backend| or_dash(ShownBackendState::of(backend).age(backend, now)))
        .column("connect", |backend| or_dash(backend.recent_connect))
        .column("first byte", |backend| or_dash(backend.recent_first_byte))
        .column("in", |backend| bytes(Some(backend.bytes_in_total)))
        .column("out", |backend| bytes(Some(backend.bytes_out_total)))
        .column("last error", |backend| last_error(backend, now))
        .render()
}

/// Formats a backend's last error with its age, or `-` if it has had none.
pub(crate) fn last_error(backend: &BackendStatus, now: SystemTime) -> String {
    let error = text_or_dash(backend.last_error.as_deref());
    match backend.last_error_at.as_deref().and_then(|at| age(at, now)) {
        Some(age) => format!("{error}, {age} ago"),
        None => error,
    }
}

fn link_table(status: &FullStatus) -> String {
    TextTable::new(&status.links)
        .column("link to relay", |link| link.guard)
        .column("purpose", |link| text_or_dash(link.purpose.as_deref()))
        .column("stack", |link| link.stack)
        .column("core", |link| link.core.map_or("control".to_owned(), |core| core.to_string()))
        .column("in", |link| bytes(Some(link.bytes_in_total)))
        .column("out", |link| bytes(Some(link.bytes_out_total)))
        .column("in/s", |link| bytes(link.bytes_in_per_second))
        .column("out/s", |link| bytes(link.bytes_out_per_second))
        .column("full", |link| if link.full { "yes" } else { "no" })
        .column("abandoned", |link| link.answers_abandoned_total)
        .render()
}

/// Formats a table of the managed C tor daemons and their guards.
fn daemon_table(status: &FullStatus) -> String {
    let join = |guards: &[u64]| guards.iter().map(u64::to_string).collect::<Vec<_>>().join(" ");
    TextTable::new(&status.daemons)
        .column("daemon", |daemon| &daemon.name)
        .column("links to its guards", |daemon| join(&daemon.guards))
        .render()
}

#[cfg(test)]
mod tests {
    use rustbalance_status::testing;
    use rustbalance_types::clock;
    use serde_json::json;

    use super::{format_readiness, format_status};

    /// A status with a local and a remote instance.
    const DOCUMENT: &str = r#"{ "version": "0.1.0", "turbo": true, "io": "epoll",
      "clock_skew_ms": null, "circuits": "arti",
      "links": [ { "stack": 0, "core": 0, "guard": 1, "circuits": 40, "bytes_in_total": 1500,
        "bytes_out_total": 2, "creates_refused_total": 0 } ],
      "services": [ { "name": "main", "onion": "x.onion", "state": "degraded",
        "reason": "no guard answers", "serving": { "level": "degraded" },
        "summary": "Aggregating 1/2 Instances. Master Onion: x.onion",
        "instances": [
          { "id": 0, "engine": "arti", "core": 0, "state": "serving", "intro_points": 3,
            "introductions_total": 125, "rendezvous_open": 4, "rendezvous_total": 120,
            "streams_open": 4, "streams_total": 130, "bytes_in_total": 1,
            "bytes_out_total": 2500000, "handed_off_total": 7 },
          { "id": 1, "engine": "remote", "core": null, "state": "starting", "intro_points": 0,
            "introductions_total": null, "rendezvous_open": null, "rendezvous_total": null,
            "streams_open": null, "streams_total": null, "bytes_in_total": null,
            "bytes_out_total": null, "handed_off_total": null } ],
        "descriptors": [ { "period": 20779, "revision": 123, "variants": 1, "intro_points": 6,
          "size_bytes": 14000, "hsdirs_ok": 8, "hsdirs_total": 8,
          "published_at": "2026-01-01T00:00:00Z" } ],
        "backends": [ { "virtual": 80, "address": "127.0.0.1:8080", "state": "up", "open": 3,
          "failed_total": 0 } ] } ] }"#;

    #[test]
    fn people_read_the_summary_first_then_the_reason_and_a_dash_for_what_is_not_known() {
        let text = text_with(|_| {});
        let lines: Vec<&str> = text.lines().collect();
        assert_eq!(lines[0], "Aggregating 1/2 Instances. Master Onion: x.onion");
        assert_eq!(lines[1], "main: degraded (no guard answers)");
        let cells = |start: &str| -> Vec<&str> {
            let line = lines.iter().find(|line| line.starts_with(start));
            line.unwrap_or_else(|| panic!("no {start:?} in\n{text}")).split_whitespace().collect()
        };
        assert_eq!(cells("0         arti")[2..5], ["0", "serving", "3"]);
        assert!(text.contains("2.5 MB"), "{text}");
        let remote = cells("1         remote");
        assert!(remote[5..].iter().all(|cell| *cell == "-"), "{remote:?}");
        let backend = cells("80    127.0.0.1:8080");
        assert_eq!(backend[..6], ["80", "127.0.0.1:8080", "up", "3", "0", "-"]);
        assert_eq!(backend[6..], ["-"]);
        assert!(text.ends_with("clock skew not known\n"), "{text}");
    }

    #[test]
    fn a_probe_reads_which_service_is_not_ready_and_why() {
        let mut status: serde_json::Value = serde_json::from_str(DOCUMENT).expect("JSON");
        let text = |status: &serde_json::Value| format_readiness(&testing::status(status.clone()));
        status["ready"] = json!(true);
        assert_eq!(text(&status), "ready\n");
        status["ready"] = json!(false);
        status["services"][0]["serving"] =
            json!({ "level": "down", "step": "guards", "cause": "none answers" });
        assert_eq!(text(&status), "main: not ready (guards: none answers)\n");
        status["services"][0]["added"] = json!(true);
        assert_eq!(text(&status), "", "an added service does not count");
        status["serving"] = json!({ "level": "down", "step": "key", "cause": "main: locked" });
        assert_eq!(text(&status), "not ready (key: main: locked)\n");
    }

    #[test]
    fn the_three_questions_follow_the_state_and_links_and_engines_have_their_true_names() {
        let mut status: serde_json::Value = serde_json::from_str(DOCUMENT).expect("JSON");
        status["circuits"] = json!("native");
        status["serving"] = json!({ "level": "down", "step": "backend", "cause": "none\nis up" });
        status["recent"] = json!({ "seconds": 300, "failed": 15 });
        status["links"][0]["purpose"] = json!("directory");
        status["full_links"] = json!(1);
        status["services"][0]["backends"][0]["state"] = json!("down");
        status["services"][0]["backends"][0]["last_error"] = json!("refused: Permission denied");
        let status = testing::status(status);
        let text = format_status(&status);
        let reachable = "Reachable?       no; failing step: backend (none\\nis up); \
                         last served: not yet;";
        assert_eq!(text.lines().nth(3), Some(reachable), "{text}");
        assert_eq!(text.lines().nth(4).map(str::trim), Some("failed in 5 min: 15 of 15 (100%)"));
        for part in ["\nHow fast? ", "\nWhat limits it? ", " native ", " directory ", "Permission"]
        {
            assert!(text.contains(part), "{part:?} is not in\n{text}");
        }
    }

    #[test]
    fn a_clock_that_is_off_is_told_in_words() {
        let texts = [Some(12), Some(-600_000), Some(61_000), None].map(super::clock_skew);
        let expected = [
            "12 ms",
            "-600000 ms: the clock is fast, set it",
            "61000 ms: the clock is slow, set it",
            "not known",
        ];
        assert_eq!(texts, expected);
    }

    /// Returns the text of the document after `change`.
    fn text_with(change: impl FnOnce(&mut serde_json::Value)) -> String {
        let mut status = serde_json::from_str(DOCUMENT).expect("JSON");
        change(&mut status);
        format_status(&testing::status(status))
    }

    #[test]
    fn an_outage_is_down_a_standby_is_no_server_and_no_line_is_wider_than_100_columns() {
        let text = text_with(|status| {
            status["recent"] = json!({ "seconds": 300 });
            let service = &mut status["services"][0];
            service["serving"] = json!({ "level": "down" });
            service["reason"] = json!("no backend is up for port 80; ".repeat(9));
            service["instances"][0]["role"] = json!("standby");
            service["backends"][0]["untried"] = json!(true);
            let down = json!({ "virtual": 80, "address": "127.0.0.1:1", "state": "down" });
            service["backends"].as_array_mut().expect("a list").push(down);
            service["backends"][0]["last_error"] = json!("é".repeat(300));
        });
        for part in ["\nmain: down (", " standby ", " untried "] {
            assert!(text.contains(part), "{part:?} is not in\n{text}");
        }
        assert!(text.lines().all(|line| line.chars().count() <= 100), "{text}");
        assert_eq!(text.matches('é').count(), 300);
    }

    #[test]
    fn a_quiet_service_says_that_its_backend_is_not_checked_and_when_it_was_reached() {
        let text = |unchecked: bool| {
            let at = clock::rfc3339(clock::wall() - std::time::Duration::from_secs(750));
            let text = text_with(|status| {
                status["serving"] = json!({ "level": "up" });
                status["recent"] = json!({ "last_served_at": at });
                status["services"][0]["backends"] = json!([{ "address": "127.0.0.1:1",
                    "state": "up", "unchecked": unchecked, "reached_at": at }]);
            });
            Vec::from_iter(text.split_whitespace()).join(" ")
        };
        for part in [
            "Reachable? yes, when last visited;",
            "backends not checked: 1, last reached 12 min ago",
            "127.0.0.1:1: not checked, last reached 12 min ago",
        ] {
            assert!(text(true).contains(part) && !text(false).contains(part), "{}", text(true));
        }
    }

    #[test]
    fn a_large_healthy_service_fits_a_screen_and_a_table_with_trouble_stays() {
        let text = |last_backend: &str| {
            text_with(|status| {
                let times = json!({ "median_ms": 5, "p99_ms": 50 });
                status["recent"] = json!({ "seconds": 300, "served": 9, "rendezvous": times });
                status["consensus"] = json!({ "age_s": 60 });
                status["capacity"] = json!({ "relays_mbit": 1024, "relays_used_percent": 60,
                    "cores_used_percent": 30 });
                status["bottleneck"] = json!({ "cause": "nothing",
                    "evidence": "no client waits long",
                    "advice": "for more room, write [turbo] bandwidth_mbit = 700" });
                status["links"] = json!(vec![status["links"][0].clone(); 32]);
                let service = &mut status["services"][0];
                (service["state"], service["reason"]) = (json!("ready"), json!(null));
                service["instances"] = json!(vec![service["instances"][0].clone(); 64]);
                service["backends"][0]["recent_first_byte"] = times;
                service["backends"] = json!(vec![service["backends"][0].clone(); 20]);
                service["backends"][19]["state"] = json!(last_backend);
            })
        };
        let healthy = text("up");
        assert!(healthy.lines().count() <= 22, "{healthy}");
        for part in ["instances: 64 serving; 256 circuits", "backends: 20 up", "on 8 of 8 HSDirs"] {
            assert!(healthy.contains(part), "{part:?} is not in\n{healthy}");
        }
        assert_eq!(text("down").matches("\n80 ").count(), 20);
    }

    #[test]
    fn a_refused_flood_is_no_failure_of_clients_unless_none_is_served() {
        for (served, headline) in [(75, " yes; "), (0, " defences refuse clients; ")] {
            let text = text_with(|status| {
                status["serving"] = json!({ "level": "up" });
                status["recent"] = json!({ "served": served, "failed": 112, "refused": 112,
                    "last_served_at": "2026-01-01T00:00:00Z" });
            });
            assert!(text.contains(headline) && text.contains("by defences: 112"), "{text}");
        }
    }
}
