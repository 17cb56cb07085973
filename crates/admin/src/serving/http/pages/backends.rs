//! Renders the dashboard's table of a service's backends: their states, commands, times and bytes.

use std::time::SystemTime;

use maud::{Markup, html};
use rustbalance_types::histogram::Percentiles;

use super::parts::{csrf_field, table_head};
use super::words::{UNKNOWN, ago, bytes, count, count_or_unknown, label, truncate};
use crate::status::pairs::{FullBackend, backends_of};
use crate::status::view::{ShownBackendState, addresses_text};
use crate::status::{BackendState, BackendStatus, ServiceStatus, ServiceStatusExtension};

/// Renders the table: a row for each backend, with its command buttons.
pub(super) fn section(
    service: &ServiceStatus,
    extension: &ServiceStatusExtension,
    csrf: &str,
    now: SystemTime,
) -> Markup {
    html! {
        h3 { "Backends" }
        @if service.backends.is_empty() {
            p .quiet { "None: the built-in page is served." }
        } @else {
            div .scroll {
                table .backends {
                    (table_head(
                        &["Backend", "State", "Actions"],
                        &[
                            "Connect", "First byte", "Open", "Queued",
                            "Failed", "Unanswered", "To clients", "From clients",
                        ],
                    ))
                    tbody {
                        @for backend in backends_of(service, extension) {
                            (row(service, backend, csrf, now))
                        }
                    }
                }
            }
        }
    }
}

fn row(service: &ServiceStatus, full: FullBackend<'_>, csrf: &str, now: SystemTime) -> Markup {
    let (backend, extension) = full;
    let times =
        |times: Option<Percentiles>| times.map_or(UNKNOWN.to_owned(), |times| times.to_string());
    let size = |total: Option<u64>| total.map_or(UNKNOWN.to_owned(), bytes);
    html! {
        tr data-key={ (backend.virtual_port) " " (backend.address) } {
            th .address scope="row" {
                span .quiet { (backend.virtual_port) " → " }
                span .address { (truncate(&backend.address)) }
            }
            td { (state(full, now)) }
            td { (commands(service, backend, csrf)) }
            td .n { (times(extension.recent_connect)) }
            td .n { (times(extension.recent_first_byte)) }
            td .n { (count(backend.open)) }
            td .n { (count(backend.queued.into())) }
            td .n { (count(backend.failed_total)) }
            td .n { (count_or_unknown(extension.unanswered_total)) }
            td .n { (size(extension.bytes_out_total)) }
            td .n { (size(extension.bytes_in_total)) }
        }
    }
}

/// Renders a backend's state, the time in that state, and its last error.
fn state(full: FullBackend<'_>, now: SystemTime) -> Markup {
    let (backend, extension) = full;
    let shown = ShownBackendState::of(full);
    let is_silent = shown == ShownBackendState::Silent;
    // `last_error` also covers failed health checks. The status of an earlier release lacks that
    // field, so fall back on the result of the last check.
    let failed_check = backend.check.as_deref().filter(|check| *check != "ok");
    let error = extension.last_error.as_deref().or(failed_check);
    html! {
        (label(shown.label()))
        @if let Some(age) = shown.age(extension, now) { " " span .age { "for " (age) } }
        @if is_silent { span .why { "accepts connections and does not answer" } }
        @if let Some(text) = addresses_text(extension) { span .why { (text) } }
        @if let Some(error) = error {
            span .why {
                @if let Some(at) = &extension.last_error_at { (ago(at, now)) ": " }
                (truncate(error))
            }
        }
    }
}

/// Renders the buttons that take a backend out of service, or put it back.
fn commands(service: &ServiceStatus, backend: &BackendStatus, csrf: &str) -> Markup {
    let commands: &[(&str, &str)] = match backend.state {
        BackendState::Up | BackendState::Down => {
            &[("drain", "Drain"), ("maintenance", "Maintenance")]
        }
        BackendState::Draining => &[("ready", "Ready"), ("maintenance", "Maintenance")],
        BackendState::Maintenance => &[("ready", "Ready")],
    };
    html! {
        form .commands method="post" action="/actions/backend" {
            (csrf_field(csrf))
            input type="hidden" name="service" value=(service.name);
            input type="hidden" name="port" value=(backend.virtual_port);
            input type="hidden" name="address" value=(backend.address);
            @for (command, word) in commands {
                button .plain name="order" value=(command)
                    aria-label={ (word) " " (truncate(&backend.address)) } { (word) }
            }
        }
    }
}
