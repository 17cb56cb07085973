//! The tables of `rustbalance top`: instances, backends, links.

use rustbalance_admin::status::{
    BackendState, BackendStatus, Engine, InstanceRole, InstanceState, InstanceStatus, ServiceStatus,
};
use rustbalance_admin::{BackendCommand, BackendRequest};

use super::cells::{Cell, Column, Row, Tone, names, numbers, words};
use super::sample::StatusSamples;
use crate::status::bytes;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum TopTable {
    Instances,
    Backends,
    Links,
}

/// All, from the top of the screen to its foot.
pub(super) const TABLES: [TopTable; 3] = [TopTable::Instances, TopTable::Backends, TopTable::Links];

const INSTANCES: &[Column] = &[
    names("instance", 8, 0),
    names("service", 7, 3),
    words("engine", 6, 10),
    numbers("core", 4, 6),
    words("state", 8, 1),
    numbers("points", 6, 7),
    numbers("circuits", 8, 5),
    numbers("streams", 7, 4),
    numbers("new/s", 6, 9),
    numbers("in/s", 8, 3),
    numbers("out/s", 8, 2),
    numbers("failed", 6, 11),
    names("reason", 10, 8),
];

const BACKENDS: &[Column] = &[
    names("backend", 15, 0),
    names("service", 7, 5),
    numbers("port", 5, 3),
    words("state", 11, 1),
    numbers("open", 5, 2),
    numbers("queued", 6, 7),
    numbers("failed", 6, 4),
    names("check", 5, 6),
];

const LINKS: &[Column] = &[
    words("link to guard", 13, 0),
    numbers("stack", 5, 6),
    words("core", 7, 4),
    numbers("circuits", 8, 3),
    numbers("in/s", 8, 2),
    numbers("out/s", 8, 1),
    numbers("refused", 7, 5),
];

impl TopTable {
    pub(super) fn columns(self) -> &'static [Column] {
        match self {
            TopTable::Instances => INSTANCES,
            TopTable::Backends => BACKENDS,
            TopTable::Links => LINKS,
        }
    }

    /// Columns that say nothing here: the service where there is one, the reason where there is
    /// none.
    pub(super) fn is_idle(self, column: usize, rows: &[Row]) -> bool {
        let mut cells = rows.iter().filter_map(|row| row.cells.get(column));
        let title = self.columns()[column].title;
        match (self, title) {
            (TopTable::Links, _) => false,
            (_, "service") => {
                let first = cells.next();
                cells.all(|cell| Some(&cell.text) == first.map(|first| &first.text))
            }
            (_, "reason") => cells.all(|cell| cell.text.is_empty()),
            (_, "engine") => cells.all(|cell| cell.text == "arti"),
            _ => false,
        }
    }

    pub(super) fn rows(self, samples: &StatusSamples) -> Vec<Row> {
        let status = &samples.now.status;
        let services = status.services.iter();
        match self {
            TopTable::Instances => services
                .flat_map(|service| service.instances.iter().map(move |one| (service, one)))
                .map(|(service, one)| instance(samples, service, one))
                .collect(),
            TopTable::Backends => services
                .flat_map(|service| service.backends.iter().map(move |one| (service, one)))
                .map(|(service, one)| backend(service, one))
                .collect(),
            TopTable::Links => (0..status.links.len()).map(|place| link(samples, place)).collect(),
        }
    }
}

/// A number of bytes a second.
fn speed(value: Option<f64>) -> Cell {
    Cell::number(value, amount)
}

pub(super) fn amount(value: f64) -> String {
    bytes(Some(value.round() as u64))
}

/// Things a second, with a decimal while there are few.
pub(super) fn frequency(value: f64) -> String {
    match value {
        9.95.. => format!("{value:.0}"),
        _ => format!("{value:.1}"),
    }
}

fn instance(samples: &StatusSamples, service: &ServiceStatus, one: &InstanceStatus) -> Row {
    let rate = |counter: fn(&InstanceStatus) -> Option<u64>| {
        samples.of_instance(&service.name, one.id, counter)
    };
    let name = match &one.name {
        Some(name) => format!("{} {name}", one.id),
        None => one.id.to_string(),
    };
    let (state, tone) = match (one.state, one.role) {
        // Without points it starts, as status says.
        (InstanceState::Starting | InstanceState::Serving, Some(InstanceRole::Out)) => {
            ("replaced", Tone::Busy)
        }
        (InstanceState::Starting, _) => ("starting", Tone::Busy),
        (InstanceState::Serving, Some(InstanceRole::Standby)) => ("standby", Tone::Good),
        (InstanceState::Serving, Some(InstanceRole::Grace)) => ("grace", Tone::Good),
        (InstanceState::Serving, _) => ("serving", Tone::Good),
        (InstanceState::Draining, _) => ("draining", Tone::Busy),
        (InstanceState::Failed, _) => ("failed", Tone::Bad),
    };
    let engine = match one.engine {
        Engine::Arti => "arti",
        Engine::Ctor => "ctor",
        Engine::Remote => "remote",
        Engine::Node => "node",
    };
    let cells = vec![
        // "10" comes after "9".
        Cell::ranked(&name, -f64::from(one.id)),
        Cell::text(&service.name, Tone::Plain),
        Cell::text(engine, Tone::Plain),
        Cell::count(one.core.map(u64::from)),
        Cell::text(state, tone),
        Cell::count(Some(one.intro_points)),
        Cell::count(one.rendezvous_open),
        Cell::count(one.streams_open),
        Cell::number(rate(|one| one.introductions_total), frequency),
        speed(rate(|one| one.bytes_in_total)),
        speed(rate(|one| one.bytes_out_total)),
        Cell::count(one.rendezvous_failed_total),
        Cell::text(one.reason.as_deref().unwrap_or_default(), Tone::Busy),
    ];
    Row { key: format!("{}/{}", service.name, one.id), cells, backend: None }
}

fn backend(service: &ServiceStatus, one: &BackendStatus) -> Row {
    let (state, tone) = match one.state {
        BackendState::Up => ("up", Tone::Good),
        BackendState::Down => ("down", Tone::Bad),
        BackendState::Draining => ("draining", Tone::Busy),
        BackendState::Maintenance => ("maintenance", Tone::Busy),
    };
    let check = one.check.as_deref().unwrap_or("-");
    let cells = vec![
        Cell::text(&one.address, Tone::Plain),
        Cell::text(&service.name, Tone::Plain),
        Cell::count(Some(one.virtual_port.into())),
        Cell::text(state, tone),
        Cell::count(Some(one.open)),
        Cell::count(Some(one.queued.into())).with(Tone::Busy, one.queued > 0),
        Cell::count(Some(one.failed_total)),
        Cell::text(check, Tone::Plain).with(Tone::Bad, one.check.is_some() && check != "ok"),
    ];
    let backend = BackendRequest {
        address: one.address.clone(),
        service: Some(service.name.clone()),
        port: Some(one.virtual_port),
        order: BackendCommand::Ready,
    };
    let key = format!("{}/{}/{}", service.name, one.virtual_port, one.address);
    Row { key, cells, backend: Some(backend) }
}

fn link(samples: &StatusSamples, place: usize) -> Row {
    let one = &samples.now.status.links[place];
    let refused = one.creates_refused_total;
    let cells = vec![
        Cell::count(Some(one.guard)),
        Cell::count(Some(one.stack.into())),
        Cell::text(&one.core.map_or("control".to_owned(), |core| core.to_string()), Tone::Plain),
        Cell::count(one.circuits),
        speed(samples.of_link(place, |one| Some(one.bytes_in_total))),
        speed(samples.of_link(place, |one| Some(one.bytes_out_total))),
        Cell::count(refused).with(Tone::Bad, refused.is_some_and(|refused| refused > 0)),
    ];
    Row { key: format!("{}/{}/{place}", one.stack, one.guard), cells, backend: None }
}

#[cfg(test)]
mod tests {
    use super::{amount, frequency};

    #[test]
    fn numbers_are_short() {
        assert_eq!([0.0, 0.26, 9.9, 12.4].map(frequency), ["0.0", "0.3", "9.9", "12"]);
        assert_eq!(amount(1234.4), "1.2 kB");
    }
}
