//! The descriptors of a service: one for each live time period, and their receipts.

use std::time::SystemTime;

use maud::{Markup, html};

use super::view::PageView;
use super::words::{Tone, UNKNOWN, ago, ahead, bytes, count, cut, state};
use crate::status::{
    DescriptorStatus, PublishedDescriptor, ServiceStatus, Share, UploadState, UploadStatus,
    VerificationStatus,
};

/// Characters of a relay's identity that tell it from the others.
const RELAY_CHARS: usize = 12;

pub(super) fn blocks(view: &PageView<'_>, service: &ServiceStatus, now: SystemTime) -> Markup {
    let announced = view.status.cluster.iter().flat_map(|cluster| &cluster.published);
    let own = view.published.iter().find(|one| one.service == service.name);
    let descriptors = own.map_or(&[][..], |own| &own.descriptors);
    html! {
        h3 { "Descriptors" }
        @if let Some(node) = &service.published_by {
            p {
                "Published by " (cut(node)) "."
                @for one in announced.filter(|one| one.service == service.name) {
                    " Time period " (one.period) ": revision " (count(one.revision)) "."
                }
            }
        } @else if descriptors.is_empty() {
            p .quiet { "Nothing is published yet." }
        } @else {
            div .scroll { (table(descriptors, now)) }
            @for one in descriptors.iter().filter(|one| !one.hsdirs.is_empty()) {
                (receipts(one, now))
            }
            (verification(&service.verification, now))
        }
    }
}

/// The descriptors side by side, a column for each time period.
fn table(descriptors: &[PublishedDescriptor], now: SystemTime) -> Markup {
    let row = |title: &str, cell: &dyn Fn(&PublishedDescriptor) -> Markup| {
        html! {
            tr {
                th scope="row" { (title) }
                @for one in descriptors { td { (cell(one)) } }
            }
        }
    };
    html! {
        table .periods {
            thead {
                tr {
                    th scope="col" { "Time period" }
                    @for one in descriptors { th scope="col" { (one.descriptor.period) } }
                }
            }
            tbody {
                (row("Revision", &|one| html! { (count(one.descriptor.revision)) }))
                (row("HSDirs", &|one| hsdirs(&one.descriptor)))
                (row("Published", &|one| html! { (ago(&one.descriptor.published_at, now)) }))
                (row("Next", &|one| match &one.descriptor.replaced_at {
                    Some(at) => html! { (ahead(at, now)) },
                    None => html! { (UNKNOWN) },
                }))
                (row("Size", &|one| html! { (bytes(one.descriptor.size_bytes)) }))
                (row("Points", &|one| html! { (one.descriptor.intro_points) }))
                (row("by instance", &shares))
            }
        }
    }
}

/// How many HSDirs have the descriptor.
fn hsdirs(about: &DescriptorStatus) -> Markup {
    let (ok, total) = (about.hsdirs_ok, about.hsdirs_total);
    let tone = if ok == total { Tone::Good } else { Tone::Warn };
    state(tone, &format!("{ok}/{total} have it"))
}

/// How many of the points each instance has. With several documents, the most that one of them has.
fn shares(one: &PublishedDescriptor) -> Markup {
    let mut shares = std::collections::BTreeMap::<usize, usize>::new();
    for Share { instance, points } in one.documents.iter().flat_map(|one| &one.points) {
        let most = shares.entry(*instance).or_default();
        *most = (*most).max(*points);
    }
    html! {
        @if shares.is_empty() { (UNKNOWN) }
        @for (instance, points) in &shares {
            span .share { span .quiet { (instance) ":" } (points) } " "
        }
    }
}

/// The state of the upload to each HSDir.
fn receipts(one: &PublishedDescriptor, now: SystemTime) -> Markup {
    html! {
        details .receipts data-key=(one.descriptor.period) {
            summary { "Uploads for time period " (one.descriptor.period) }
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
                    tbody { @for upload in &one.hsdirs { (receipt(upload, now)) } }
                }
            }
        }
    }
}

fn receipt(upload: &UploadStatus, now: SystemTime) -> Markup {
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

/// What the HSDirs held when they were last asked.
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
