//! `rustbalance descriptor`: `show` prints the descriptors that the running process has published.
//! `verify` makes the process fetch them back from the HSDirs, and prints what each HSDir holds.
//!
//! A descriptor lists introduction points of several instances. A service has an *alarm* if another
//! process seems to publish with the service's key.

use std::io::Write as _;
use std::process::ExitCode;
use std::time::Duration;

use clap::{Args, Subcommand};
use rustbalance_admin::client::{self, AskError};
use rustbalance_status::FullStatus;
use rustbalance_status::hsdirs::{
    Position, PublishedDescriptor, PublishedStatus, Share, Verification, VerifiedStatus,
};

use crate::args::{EXIT_FAILED, Target};
use crate::limits;
use crate::output::{TextTable, bytes, json, or_dash, show, show_and_judge, variant_name};

/// Arguments of `descriptor`.
#[derive(Clone, Debug, Args)]
#[command(after_help = "Examples:\n  \
        rustbalance descriptor show\n  \
        rustbalance descriptor verify main || mail -s 'look at the HSDirs' root\n  \
        rustbalance descriptor verify --watch --every 600\n\n\
        HSDirs are numbered: replica 1 or 2, position 1 to 4, of which clients ask the first \
        three. \
        --json names the relays as well.")]
pub(crate) struct DescriptorArgs {
    /// The subcommand.
    #[command(subcommand)]
    pub(crate) command: DescriptorSubcommand,
}

/// The subcommands of `descriptor`.
#[derive(Clone, Debug, Subcommand)]
pub(crate) enum DescriptorSubcommand {
    /// Show what was published: period, revision, points of each instance, each HSDir's receipt
    Show {
        /// The service's name; every service by default
        #[arg(value_name = "SERVICE")]
        service: Option<String>,

        /// Print JSON
        #[arg(long)]
        json: bool,

        /// Which running service is meant.
        #[command(flatten)]
        target: Target,
    },
    /// Fetch the descriptor from each responsible HSDir, and compare it with ours
    Verify(VerifyArgs),
}

/// Arguments of `descriptor verify`.
#[derive(Clone, Debug, Args)]
#[command(
    after_help = "The running process asks every HSDir of every live period over Tor, which \
        takes some seconds to three minutes.\n\n\
        newest       our newest descriptor\n\
        older        an older one of ours; it gets the newest again\n\
        nothing      none; it gets the newest again\n\
        foreign      one that is signed with the service's key and was not published here: other \
        software still publishes the address, or the key was stolen\n\
        unclaimed    the same, while a node of the cluster does not answer that may have published \
        it\n\
        unreadable   something that the key did not sign\n\
        unreachable  it could not be asked\n\n\
        Exit code 0 when every HSDir holds the newest, 1 when one does not. With --watch it goes \
        on \
        until it is interrupted, or RustBalance no longer answers."
)]
pub(crate) struct VerifyArgs {
    /// The service's name; every service by default
    #[arg(value_name = "SERVICE")]
    pub(crate) service: Option<String>,

    /// Print JSON; with --watch, one line for each check
    #[arg(long)]
    pub(crate) json: bool,

    /// Check repeatedly, with an ALARM line when an HSDir holds a foreign descriptor
    #[arg(long)]
    pub(crate) watch: bool,

    /// With --watch: time between two checks
    #[arg(
        long = "every",
        value_name = "SECONDS",
        default_value_t = 600,
        requires = "watch",
        value_parser = clap::value_parser!(u64)
            .range(limits::VERIFY_SECONDS_MIN..=limits::VERIFY_SECONDS_MAX)
    )]
    pub(crate) seconds: u64,

    /// Which running service is meant.
    #[command(flatten)]
    pub(crate) target: Target,
}

/// Runs `rustbalance descriptor`.
pub(crate) fn run(args: &DescriptorArgs) -> ExitCode {
    match &args.command {
        DescriptorSubcommand::Show { service, json, target } => {
            show_published(service.as_deref(), *json, target)
        }
        DescriptorSubcommand::Verify(args) if args.watch => watch(args),
        DescriptorSubcommand::Verify(args) => verify(args),
    }
}

/// Runs `descriptor show`, for one service or for all.
fn show_published(service: Option<&str>, as_json: bool, target: &Target) -> ExitCode {
    let ask = |socket: &std::path::Path| {
        let mut services = client::descriptors(socket)?;
        services.retain(|status| service.is_none_or(|name| status.service == name));
        if let Some(name) = service.filter(|_| services.is_empty()) {
            let text = format!("there is no service {name}");
            return Err(AskError::Refused { path: socket.to_owned(), text });
        }
        // Only the status says which node of a cluster publishes.
        let status = if as_json { None } else { client::status(socket).ok() };
        Ok((services, status))
    };
    let render = |(services, status): &(Vec<PublishedStatus>, Option<FullStatus>)| {
        if as_json {
            return json(services);
        }
        let format = |published: &PublishedStatus| {
            let mut all = status.iter().flat_map(|status| &status.services);
            let service = all.find(|service| service.name == published.service);
            format_published(published, service.and_then(|service| service.published_by.as_deref()))
        };
        services.iter().map(format).collect::<Vec<_>>().join("\n")
    };
    show(target, ask, render)
}

/// Runs `descriptor verify` once. Exits with 1 unless every HSDir holds the newest descriptor.
fn verify(args: &VerifyArgs) -> ExitCode {
    let render = |services: &Vec<VerifiedStatus>| {
        if args.json {
            json(services)
        } else {
            services.iter().map(format_verified).collect::<Vec<_>>().join("\n")
        }
    };
    let ask = |socket: &std::path::Path| client::verify(socket, args.service.as_deref());
    show_and_judge(&args.target, ask, render, |services| is_good(services))
}

/// Runs `descriptor verify --watch`. Returns when the running process does not answer, or when
/// standard output is closed.
fn watch(args: &VerifyArgs) -> ExitCode {
    loop {
        let mut alarms = Vec::new();
        let mut has_answered = false;
        let render = |services: &Vec<VerifiedStatus>| {
            has_answered = true;
            let alarmed = services.iter().filter(|service| service.alarm);
            alarms.extend(alarmed.filter_map(|service| service.reason.clone()));
            if args.json {
                serde_json::to_string(services)
                    .map_or_else(|error| error.to_string(), |text| text + "\n")
            } else {
                services.iter().map(format_summary).collect()
            }
        };
        let ask = |socket: &std::path::Path| client::verify(socket, args.service.as_deref());
        let code = show(&args.target, ask, render);
        if !has_answered {
            return code;
        }
        for alarm in alarms {
            eprintln!("ALARM: {alarm}");
        }
        if std::io::stdout().flush().is_err() {
            return ExitCode::from(EXIT_FAILED);
        }
        std::thread::sleep(Duration::from_secs(args.seconds));
    }
}

/// Whether every HSDir of every service holds the newest descriptor, and no service has an alarm.
fn is_good(services: &[VerifiedStatus]) -> bool {
    !services.is_empty() && services.iter().all(VerifiedStatus::is_good)
}

/// Formats an HSDir's place on the hash ring as `replica/position`. An HSDir that stores the
/// descriptor but that clients do not ask is marked as a spare.
fn format_position(hsdir: &Position) -> String {
    let spare_mark = if hsdir.asked { "" } else { " (spare)" };
    format!("{}/{}{spare_mark}", hsdir.replica, hsdir.position)
}

/// Formats how many introduction points each instance has, as `instance:points`: `0:3 1:3`.
fn format_shares(shares: &[Share]) -> String {
    let format_share = |share: &Share| format!("{}:{}", share.instance, share.points);
    if shares.is_empty() {
        "-".to_owned()
    } else {
        shares.iter().map(format_share).collect::<Vec<_>>().join(" ")
    }
}

/// Formats the descriptors that a service has published. `published_by` is the other node of the
/// cluster that publishes them, if one does.
fn format_published(service: &PublishedStatus, published_by: Option<&str>) -> String {
    let mut text = format!("{} {}\n", service.service, service.onion);
    if service.descriptors.is_empty() {
        text.push_str(&match published_by {
            Some(node) => format!("node {node:?} publishes; run this command on that node\n"),
            None => "nothing is published yet\n".to_owned(),
        });
    }
    for published in &service.descriptors {
        text.push_str(&format_descriptor(published));
    }
    text
}

/// Formats one time period's descriptor: a summary, a table of its documents, and a table of the
/// uploads. The documents are variants of the descriptor; each HSDir gets one of them.
fn format_descriptor(published: &PublishedDescriptor) -> String {
    let PublishedDescriptor { descriptor, documents, hsdirs } = published;
    let summary = format!(
        "\nperiod {}, revision {}, {} introduction points, on {}/{} HSDirs since {}\n",
        descriptor.period,
        descriptor.revision,
        descriptor.intro_points,
        descriptor.hsdirs_ok,
        descriptor.hsdirs_total,
        descriptor.published_at
    );
    let documents = TextTable::new(documents)
        .column("document", |document| document.variant)
        .column("size", |document| bytes(Some(document.size_bytes as u64)))
        .column("points of each instance", |document| format_shares(&document.points));
    let uploads = TextTable::new(hsdirs)
        .column("HSDir", |upload| format_position(&upload.hsdir))
        .column("document", |upload| upload.variant)
        .column("state", |upload| variant_name(upload.state))
        .column("attempts", |upload| upload.attempts)
        .column("uploaded", |upload| or_dash(upload.uploaded_at.as_ref()))
        .column("last error", |upload| or_dash(upload.error.as_ref()));
    format!("{summary}{}{}", documents.render(), uploads.render())
}

/// Formats the result of a service's verification: a summary, and a table row for each HSDir.
fn format_verified(service: &VerifiedStatus) -> String {
    let mut text = format_summary(service);
    let Some(verification) = &service.verification else { return text };
    let table = TextTable::new(&verification.hsdirs)
        .column("period", |check| check.period)
        .column("HSDir", |check| format_position(&check.hsdir))
        .column("holds", |check| variant_name(check.state))
        .column("revision", |check| or_dash(check.revision))
        .column("expected", |check| check.expected_revision)
        .column("points", |check| check.intro_points)
        .column("of each instance", |check| format_shares(&check.points))
        .column("", |check| check.error.as_deref().unwrap_or_default());
    text.push_str(&table.render());
    text.extend(service.nodes.iter().map(|(id, name)| format!("instance {id} is node {name}\n")));
    text
}

/// Formats one line that counts a service's HSDirs by state, or says why they were not asked.
fn format_summary(service: &VerifiedStatus) -> String {
    let Some(verification) = &service.verification else {
        let reason = service.reason.as_deref().unwrap_or("the HSDirs were not asked");
        return format!("{}: {reason}\n", service.service);
    };
    let counts = Verification::states().into_iter().filter_map(|state| {
        let count = verification.count(state);
        (count > 0).then(|| format!("{count} {}", variant_name(state)))
    });
    let counts: Vec<String> = counts.collect();
    let alarm = if service.alarm { ", ALARM" } else { "" };
    let time = &verification.checked_at;
    let total = verification.hsdirs.len();
    format!("{time} {}: of {total} HSDirs {}{alarm}\n", service.service, counts.join(", "))
}

#[cfg(test)]
mod tests {

    use rustbalance_status::hsdirs::{PublishedStatus, VerifiedStatus};

    use super::{format_published, format_summary, format_verified, is_good};

    /// What the admin socket says, as `docs/reference/descriptors.md` shows it.
    const VERIFIED: &str = r#"{ "service": "main", "onion": "x.onion", "reason": null,
      "alarm": false, "nodes": { "256": "b" },
      "verification": { "number": 3, "checked_at": "2026-01-01T00:00:00Z",
      "hsdirs": [
        { "period": 20779, "replica": 1, "position": 1, "asked": true, "relay": "aa",
          "state": "newest", "expected_revision": 124, "revision": 124, "intro_points": 6,
          "points": [ { "instance": 0, "points": 3 }, { "instance": 1, "points": 3 } ],
          "error": null },
        { "period": 20779, "replica": 2, "position": 4, "asked": false, "relay": "bb",
          "state": "unreachable", "expected_revision": 124, "revision": null, "intro_points": 0,
          "points": [], "error": "no answer in time" } ] } }"#;

    /// The same.
    const PUBLISHED: &str = r#"{ "service": "main", "onion": "x.onion", "descriptors": [
      { "period": 20779, "revision": 124, "variants": 1, "intro_points": 6, "size_bytes": 14433,
        "hsdirs_ok": 1, "hsdirs_total": 2, "published_at": "2026-01-01T00:00:00Z",
        "documents": [ { "variant": 0, "size_bytes": 14433,
          "points": [ { "instance": 0, "points": 3 }, { "instance": 1, "points": 3 } ] } ],
        "hsdirs": [
          { "replica": 1, "position": 1, "asked": true, "relay": "aa", "variant": 0, "state": "ok",
            "attempts": 1, "uploaded_at": "2026-01-01T00:00:01Z", "error": null },
          { "replica": 2, "position": 4, "asked": false, "relay": "bb", "variant": 0,
            "state": "failed", "attempts": 2, "uploaded_at": null,
            "error": "no answer in time" } ] } ] }"#;

    #[test]
    fn every_hsdir_has_a_line_and_one_that_does_not_hold_the_newest_spoils_it() {
        let mut service: VerifiedStatus = serde_json::from_str(VERIFIED).expect("the contract");
        let text = format_verified(&service);
        let first = "2026-01-01T00:00:00Z main: of 2 HSDirs 1 newest, 1 unreachable\n";
        assert!(text.starts_with(first), "{text}");
        assert!(text.contains("2/4 (spare)  unreachable  -         124       0       -"), "{text}");
        assert!(text.contains("no answer in time") && text.contains("0:3 1:3"), "{text}");
        assert!(text.ends_with("\ninstance 256 is node b\n"), "{text}");
        assert!(!text.contains("aa"), "relays have numbers for people: {text}");
        assert!(!is_good(&[service.clone()]) && !is_good(&[]));
        let found = service.verification.as_mut().expect("it is there");
        found.hsdirs.truncate(1);
        assert!(is_good(&[service.clone()]));
        service.alarm = true;
        assert!(!is_good(&[service.clone()]));
        assert!(format_summary(&service).ends_with("1 newest, ALARM\n"));
        (service.verification, service.reason) = (None, Some("nothing yet".to_owned()));
        assert!(!is_good(&[service.clone()]));
        assert_eq!(format_verified(&service), "main: nothing yet\n");
    }

    #[test]
    fn a_node_that_does_not_publish_names_the_node_that_does() {
        let mut service: PublishedStatus = serde_json::from_str(PUBLISHED).expect("the contract");
        service.descriptors.clear();
        let text = format_published(&service, Some("b"));
        assert_eq!(text, "main x.onion\nnode \"b\" publishes; run this command on that node\n");
        assert_eq!(format_published(&service, None), "main x.onion\nnothing is published yet\n");
    }

    #[test]
    fn every_receipt_has_a_line() {
        let service: PublishedStatus = serde_json::from_str(PUBLISHED).expect("the contract");
        let text = format_published(&service, None);
        assert!(text.starts_with("main x.onion\n\nperiod 20779, revision 124, 6 int"), "{text}");
        assert!(text.contains("0         14.4 kB  0:3 1:3\n"), "{text}");
        assert!(text.contains("1/1          0         ok      1         2026-01-01T00:00:01Z  -"));
        assert!(text.contains("2/4 (spare)  0         failed  2         -  "), "{text}");
    }
}
