//! Defines the tables of `rustbalance top`, and builds their rows from the polled status. The
//! tables list the services' instances, their backends, the links to relays, and busy circuits.

use std::time::SystemTime;

use rustbalance_admin::traffic::BusyCircuit;
use rustbalance_admin::{BackendCommand, BackendRequest};
use rustbalance_status::view::{
    ShownBackendState, check_text, engine_word, format_seconds, instance_label,
};
use rustbalance_status::{BackendStatus, InstanceStatus, LinkStatus, ServiceStatus};
use rustbalance_types::clock;

use super::cells::{Column, Row, TableCell, Tone, long_text_column, number_column, text_column};
use super::sample::{StatusSamples, instance_rate};
use crate::output::{bytes, or_dash, variant_name};
use crate::status::last_error;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum TopTable {
    Instances,
    Backends,
    Links,
    Circuits,
}

/// All tables, in their order on the screen.
pub(super) const TABLES: [TopTable; 4] =
    [TopTable::Instances, TopTable::Backends, TopTable::Links, TopTable::Circuits];

// A column's arguments are its title, its minimum width and its drop priority. On a narrow screen,
// the columns with the highest drop priority are dropped first.
const INSTANCES: &[Column] = &[
    long_text_column("instance", 8, 0),
    long_text_column("service", 7, 3),
    text_column("engine", 6, 10),
    number_column("core", 4, 6),
    text_column("state", 8, 1),
    number_column("points", 6, 7),
    number_column("circuits", 8, 5),
    number_column("streams", 7, 4),
    number_column("new/s", 6, 9),
    number_column("in/s", 8, 3),
    number_column("out/s", 8, 2),
    number_column("failed", 6, 11),
    long_text_column("reason", 10, 8),
];

const BACKENDS: &[Column] = &[
    long_text_column("backend", 15, 0),
    long_text_column("service", 7, 5),
    number_column("port", 5, 3),
    text_column("state", 11, 1),
    number_column("open", 5, 2),
    number_column("queued", 6, 7),
    number_column("failed", 6, 4),
    long_text_column("check", 5, 6),
    number_column("for", 6, 11),
    text_column("connect", 7, 10),
    text_column("first byte", 10, 9),
    number_column("in", 8, 13),
    number_column("out", 8, 12),
    long_text_column("last error", 10, 8),
];

const LINKS: &[Column] = &[
    text_column("link to relay", 13, 0),
    text_column("purpose", 7, 3),
    number_column("stack", 5, 6),
    text_column("core", 7, 4),
    number_column("circuits", 8, 3),
    number_column("in/s", 8, 2),
    number_column("out/s", 8, 1),
    number_column("refused", 7, 5),
];

const CIRCUITS: &[Column] = &[
    text_column("circuit", 12, 0),
    long_text_column("service", 7, 5),
    number_column("streams", 7, 1),
    number_column("bytes", 8, 2),
    number_column("age", 7, 4),
    text_column("verdict", 9, 3),
];

impl TopTable {
    pub(super) fn columns(self) -> &'static [Column] {
        match self {
            TopTable::Instances => INSTANCES,
            TopTable::Backends => BACKENDS,
            TopTable::Links => LINKS,
            TopTable::Circuits => CIRCUITS,
        }
    }

    /// Whether a column adds no information and is therefore hidden. That holds for "service" if
    /// all rows have the same service, for "engine" if all instances are in this process, and for
    /// some other columns if no row has a value.
    pub(super) fn is_redundant(self, column: usize, rows: &[Row]) -> bool {
        let mut cells = rows.iter().filter_map(|row| row.cells.get(column));
        let title = self.columns()[column].title;
        match (self, title) {
            (_, "purpose" | "for" | "connect" | "first byte" | "in" | "out" | "last error") => {
                cells.all(|cell| cell.text == "-")
            }
            (TopTable::Links, _) => false,
            (_, "service") => {
                let first = cells.next();
                cells.all(|cell| Some(&cell.text) == first.map(|first| &first.text))
            }
            (_, "reason") => cells.all(|cell| cell.text.is_empty()),
            (_, "engine") => cells.all(|cell| cell.text == "native" || cell.text == "arti"),
            _ => false,
        }
    }

    pub(super) fn rows(self, samples: &StatusSamples) -> Vec<Row> {
        let status = &samples.latest.status;
        if self == TopTable::Links {
            let links = status.links.iter().enumerate();
            return links.map(|(index, link)| link_row(samples, index, link)).collect();
        }
        if self == TopTable::Circuits {
            return samples.latest.circuits.iter().map(circuit_row).collect();
        }
        let now = clock::wall();
        let mut rows = Vec::new();
        for service in &status.services {
            let mut service_rows: Vec<Row> = if self == TopTable::Instances {
                let instances = service.instances.iter();
                instances.map(|instance| instance_row(samples, service, instance)).collect()
            } else {
                let backends = service.backends.iter();
                backends.map(|backend| backend_row(service, backend, now)).collect()
            };
            // While the service is down, show nothing in green: that would suggest that it serves.
            if !service.serving.serves() {
                let cells = service_rows.iter_mut().flat_map(|row| &mut row.cells);
                cells
                    .filter(|cell| cell.tone == Tone::Good)
                    .for_each(|cell| cell.tone = Tone::Plain);
            }
            rows.extend(service_rows);
        }
        rows
    }
}

/// Returns a cell for a rate in bytes per second.
fn byte_rate_cell(value: Option<f64>) -> TableCell {
    TableCell::number(value, format_bytes)
}

pub(super) fn format_bytes(value: f64) -> String {
    bytes(Some(value.round() as u64))
}

/// Formats a rate per second, with one decimal if it is below 10.
pub(super) fn format_rate(value: f64) -> String {
    match value {
        9.95.. => format!("{value:.0}"),
        _ => format!("{value:.1}"),
    }
}

fn instance_row(
    samples: &StatusSamples,
    service: &ServiceStatus,
    instance: &InstanceStatus,
) -> Row {
    let rate = |counter: fn(&InstanceStatus) -> Option<u64>| {
        instance_rate(samples, &service.name, instance.id, counter)
    };
    let name = match &instance.name {
        Some(name) => format!("{} {name}", instance.id),
        None => instance.id.to_string(),
    };
    let state = instance_label(instance.state, instance.role);
    let engine = engine_word(&samples.latest.status, instance.engine);
    let cells = vec![
        // Sort by id, not by text, so that 10 follows 9. The id is negated because the largest
        // value sorts first.
        TableCell::text_sorted_by(&name, -f64::from(instance.id)),
        TableCell::text(&service.name, Tone::Plain),
        TableCell::text(engine, Tone::Plain),
        TableCell::count(instance.core.map(u64::from)),
        TableCell::text(state.word, state.grade.into()),
        TableCell::count(Some(instance.intro_points)),
        TableCell::count(instance.rendezvous_open),
        TableCell::count(instance.streams_open),
        TableCell::number(rate(|instance| instance.introductions_total), format_rate),
        byte_rate_cell(rate(|instance| instance.bytes_in_total)),
        byte_rate_cell(rate(|instance| instance.bytes_out_total)),
        TableCell::count(instance.rendezvous_failed_total),
        TableCell::text(instance.reason.as_deref().unwrap_or_default(), Tone::Busy),
    ];
    Row { key: format!("{}/{}", service.name, instance.id), cells, backend: None }
}

fn backend_row(service: &ServiceStatus, backend: &BackendStatus, now: SystemTime) -> Row {
    let state = ShownBackendState::of(backend);
    let total = |bytes: u64| TableCell::number(Some(bytes as f64), format_bytes);
    let check = or_dash(check_text(backend, now));
    let cells = vec![
        TableCell::text(&backend.address, Tone::Plain),
        TableCell::text(&service.name, Tone::Plain),
        TableCell::count(Some(backend.virtual_port.into())),
        TableCell::text(state.label().word, state.label().grade.into()),
        TableCell::count(Some(backend.open)),
        TableCell::count(Some(backend.queued.into())).with_tone_if(Tone::Busy, backend.queued > 0),
        TableCell::count(Some(backend.failed_total)),
        TableCell::text(&check, Tone::Plain)
            .with_tone_if(Tone::Bad, backend.check.is_some() && check != "ok"),
        TableCell::text(&or_dash(state.age(backend, now)), Tone::Plain),
        TableCell::text(&or_dash(backend.recent_connect), Tone::Plain),
        TableCell::text(&or_dash(backend.recent_first_byte), Tone::Plain),
        total(backend.bytes_in_total),
        total(backend.bytes_out_total),
        TableCell::text(&last_error(backend, now), Tone::Plain),
    ];
    let request = BackendRequest {
        address: backend.address.clone(),
        service: Some(service.name.clone()),
        port: Some(backend.virtual_port),
        order: BackendCommand::Ready,
    };
    let key = format!("{}/{}/{}", service.name, backend.virtual_port, backend.address);
    Row { key, cells, backend: Some(request) }
}

fn circuit_row(listed: &BusyCircuit) -> Row {
    let cells = vec![
        TableCell::text(&listed.circuit, Tone::Plain),
        TableCell::text(&listed.service, Tone::Plain),
        TableCell::count(Some(listed.streams)),
        TableCell::number(listed.bytes.map(|bytes| bytes as f64), format_bytes),
        TableCell::number(listed.age_s.map(|age| age as f64), |age| format_seconds(age as u64)),
        TableCell::text(&variant_name(listed.verdict), Tone::Plain),
    ];
    Row { key: listed.circuit.clone(), cells, backend: None }
}

fn link_row(samples: &StatusSamples, index: usize, link: &LinkStatus) -> Row {
    let rate = |counter: fn(&LinkStatus) -> u64| {
        samples.rate_unless_fallen(|sample| {
            sample.status.links.iter().find(|other| other.number == link.number).map(counter)
        })
    };
    let refused = link.creates_refused_total;
    let cells = vec![
        TableCell::count(Some(link.guard)),
        TableCell::text(&or_dash(link.purpose.as_deref()), Tone::Plain),
        TableCell::count(Some(link.stack.into())),
        TableCell::text(
            &link.core.map_or("control".to_owned(), |core| core.to_string()),
            Tone::Plain,
        ),
        TableCell::count(link.circuits),
        byte_rate_cell(rate(|link| link.bytes_in_total)),
        byte_rate_cell(rate(|link| link.bytes_out_total)).with_tone_if(Tone::Bad, link.full),
        TableCell::count(refused)
            .with_tone_if(Tone::Bad, refused.is_some_and(|refused| refused > 0)),
    ];
    Row { key: format!("{}/{}/{index}", link.stack, link.guard), cells, backend: None }
}

#[cfg(test)]
mod tests {
    use super::{format_bytes, format_rate};

    #[test]
    fn numbers_are_short() {
        assert_eq!([0.0, 0.26, 9.9, 12.4].map(format_rate), ["0.0", "0.3", "9.9", "12"]);
        assert_eq!(format_bytes(1234.4), "1.2 kB");
    }
}
