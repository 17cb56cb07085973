//! The dashboard's section on a service's descriptors, one for each live time period, and on their
//! uploads.

use std::time::SystemTime;

use maud::{Markup, html};

use super::view::PageView;
use super::words::{Tone, UNKNOWN, ago, ahead, bytes, count, cut, state};
use crate::status::{
    DescriptorStatus, PublishedDescriptor, ServiceStatus, Share, UploadState, UploadStatus,
    VerificationStatus,
};

/// Leading characters of a relay's identity that are shown; enough to distinguish relays.
const RELAY_CHARS: usize = 12;

/// Renders a service's descriptors; if another node publishes them, only their revisions.
pub(super) fn section(view: &PageView<'_>, service: &ServiceStatus, now: SystemTime) -> Markup {
    let announced = view.status.cluster.iter().flat_map(|cluster| &cluster.published);
    let own = view.published.iter().find(|published| published.service == service.name);
    let descriptors = own.map_or(&[][..], |own| &own.descriptors);
    html! {
        h3 { "Descriptors" }
        @if let Some(node) = &service.published_by {
            p {
                "Published by " (cut(node)) "."
                @for descriptor in announced.filter(|entry| entry.service == service.name) {
                    " Time period " (descriptor.period)
                    ": revision " (count(descriptor.revision)) "."
                }
            }
        } @else if descriptors.is_empty() {
            p .quiet { "Nothing is published yet." }
        } @else {
            div .scroll { (table(descriptors, now)) }
            @for published in descriptors.iter().filter(|published| !published.hsdirs.is_empty()) {
                (uploads(published, now))
            }
            (verification(&service.verification, now))
        }
    }
}

/// Renders the descriptors side by side, a column for each time period.
fn table(descriptors: &[PublishedDescriptor], now: SystemTime) -> Markup {
    let row = |title: &str, cell: &dyn Fn(&PublishedDescriptor) -> Markup| {
        html! {
            tr {
                th scope="row" { (title) }
                @for column in descriptors { td { (cell(column)) } }
            }
        }
    };
    html! {
        table .periods {
            thead {
                tr {
                    th scope="col" { "Time period" }
                    @for column in descriptors { th scope="col" { (column.descriptor.period) } }
                }
            }
            tbody {
                (row("Revision", &|column| html! { (count(column.descriptor.revision)) }))
                (row("HSDirs", &|column| hsdirs(&column.descriptor)))
                (row("Published", &|column| html! { (ago(&column.descriptor.published_at, now)) }))
                (row("Next", &|column| match &column.descriptor.replaced_at {
                    Some(at) => html! { (ahead(at, now)) },
                    None => html! { (UNKNOWN) },
                }))
                (row("Size", &|column| html! { (bytes(column.descriptor.size_bytes)) }))
                (row("Points", &|column| html! { (column.descriptor.intro_points) }))
                (row("by instance", &points_by_instance))
            }
        }
    }
}

/// Renders how many HSDirs have the descriptor.
fn hsdirs(descriptor: &DescriptorStatus) -> Markup {
    let ok = descriptor.hsdirs_ok;
    let total = descriptor.hsdirs_total;
    let tone = if ok == total { Tone::Good } else { Tone::Warn };
    state(tone, &format!("{ok}/{total} have it"))
}

/// Renders each instance's number of introduction points. If the descriptor has several variants,
/// shows the instance's largest number in any variant.
fn points_by_instance(published: &PublishedDescriptor) -> Markup {
    let mut shares = std::collections::BTreeMap::<usize, usize>::new();
    let variants = published.documents.iter();
    for Share { instance, points } in variants.flat_map(|variant| &variant.points) {
        let points_max = shares.entry(*instance).or_default();
        *points_max = (*points_max).max(*points);
    }
    html! {
        @if shares.is_empty() { (UNKNOWN) }
        @for (instance, points) in &shares {
            span .share { span .quiet { (instance) ":" } (points) } " "
        }
    }
}

/// Renders the state of the upload to each HSDir.
fn uploads(published: &PublishedDescriptor, now: SystemTime) -> Markup {
    html! {
        details .receipts data-key=(published.descriptor.period) {
            summary { "Uploads for time period " (published.descriptor.period) }
            div .scroll {
                table {
                    thead {
                        tr {
                            th scope="col" { "HSDir" }
                            th scope="col" .n { "Replica" }
                            th scope="col" .n { "Position" }
                            th scope="col" { "Upload" }
                        }
                    }
                    tbody { @for upload in &published.hsdirs { (upload_row(upload, now)) } }
                }
            }
        }
    }
}

fn upload_row(upload: &UploadStatus, now: SystemTime) -> Markup {
    let relay: String = upload.hsdir.relay.chars().take(RELAY_CHARS).collect();
    let (tone, word) = match upload.state {
        UploadState::Waiting => (Tone::Soon, "waiting"),
        UploadState::Running => (Tone::Soon, "uploading"),
        UploadState::Ok => (Tone::Good, "accepted"),
        UploadState::Failed => (Tone::Bad, "failed"),
    };
    html! {
        tr {
            th scope="row" { code { (relay) } }
            td .n { (upload.hsdir.replica) }
            td .n { (upload.hsdir.position) }
            td {
                (state(tone, word))
                @if let Some(at) = &upload.uploaded_at { " " (ago(at, now)) }
                @if upload.attempts > 1 { ", attempt " (upload.attempts) }
                @if let Some(error) = &upload.error { span .why { (cut(error)) } }
            }
        }
    }
}

/// Renders the result of the last verification of the HSDirs.
fn verification(found: &VerificationStatus, now: SystemTime) -> Markup {
    html! {
        p .quiet {
            @match &found.checked_at {
                Some(at) => {
                    "Verified " (ago(at, now)) ": " (found.newest) " HSDirs held the newest"
                    @if found.older > 0 { ", " (found.older) " an older one" }
                    @if found.nothing > 0 { ", " (found.nothing) " none" }
                    @if found.unreachable > 0 { ", " (found.unreachable) " did not answer" }
                    "."
                }
                None => "Not verified yet.",
            }
        }
    }
}
