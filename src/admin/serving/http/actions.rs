//! What the forms of the dashboard do. Each answers with the page that it came from, which tells
//! what was done: a page that is loaded again does nothing again.

use std::sync::Arc;
use std::time::Instant;

use axum::extract::State;
use axum::response::{Html, IntoResponse as _, Redirect, Response};

use super::Site;
use super::access::FormFields;
use super::pages::{self, ActionNotice, Confirmation};
use crate::admin::status::{RouletteLevel, TurboStatus};
use crate::admin::{
    BackendOrder, BackendRequest, ClusterOrder, SwapRequest, TurboOrder, TurboRefused,
};

/// `POST /actions/turbo`: `enabled` is `on` or missing, `instances` is a number.
pub(super) async fn turbo(State(site): State<Arc<Site>>, fields: FormFields) -> Response {
    let instances = fields.get("instances").map(str::parse::<u16>);
    let order = match (fields.get("enabled"), instances) {
        (None, _) => TurboOrder::Off,
        (Some(_), None) => TurboOrder::On,
        (Some(_), Some(Ok(instances))) => TurboOrder::Set(instances),
        (Some(_), Some(Err(_))) => {
            let text = "The number of instances is no number.".to_owned();
            return back(&site, &fields, ActionNotice::Refused(text));
        }
    };
    back(&site, &fields, told(site.source.order_turbo(order)))
}

/// `POST /actions/turbo/reset`
pub(super) async fn turbo_reset(State(site): State<Arc<Site>>, fields: FormFields) -> Response {
    back(&site, &fields, told(site.source.order_turbo(TurboOrder::Reset)))
}

/// `POST /actions/backend`: `address`, `order` and, unless every one is meant, `service` and
/// `port`. What takes a backend out is asked for first, unless `confirmed` is `yes`.
pub(super) async fn backend(State(site): State<Arc<Site>>, fields: FormFields) -> Response {
    let order = match fields.get("order") {
        Some("ready") => Some(BackendOrder::Ready),
        Some("drain") => Some(BackendOrder::Drain),
        Some("maintenance") => Some(BackendOrder::Maintenance),
        _ => None,
    };
    let port = fields.get("port").map(str::parse::<u16>).transpose();
    let (Some(order), Some(address), Ok(port)) = (order, fields.get("address"), port) else {
        let text = "This names no backend, or nothing that can be done with one.".to_owned();
        return back(&site, &fields, ActionNotice::Refused(text));
    };
    let service = fields.get("service");
    if order != BackendOrder::Ready && fields.get("confirmed") != Some("yes") {
        let text = match order {
            BackendOrder::Maintenance => format!(
                "Put {address} into maintenance? It gets no new stream and is not checked; open \
                 streams go on."
            ),
            _ => format!("Drain {address}? It gets no new stream; open streams go on."),
        };
        return ask(&fields, &text, "/actions/backend", &["service", "port", "address", "order"]);
    }
    let request = BackendRequest {
        address: address.to_owned(),
        service: service.map(str::to_owned),
        port,
        order,
    };
    let notice = match (site.source.order_backend(&request), order) {
        (0, _) => ActionNotice::Refused(format!("There is no such backend as {address}.")),
        (_, BackendOrder::Ready) => ActionNotice::Done(format!("{address} gets streams.")),
        (_, BackendOrder::Drain) => ActionNotice::Done(format!("{address} gets no new stream.")),
        (_, BackendOrder::Maintenance) => {
            ActionNotice::Done(format!("{address} gets no new stream and is not checked."))
        }
    };
    back(&site, &fields, notice)
}

/// `POST /actions/swap`: `service` and `instance`. Asked for first, unless `confirmed` is `yes`.
pub(super) async fn swap(State(site): State<Arc<Site>>, fields: FormFields) -> Response {
    let instance = fields.get("instance").and_then(|text| text.parse::<u16>().ok());
    let (Some(instance), Some(service)) = (instance, fields.get("service")) else {
        let text = "This names no instance of a service.".to_owned();
        return back(&site, &fields, ActionNotice::Refused(text));
    };
    if fields.get("confirmed") != Some("yes") {
        let text = format!(
            "Replace instance {instance} of {service}? A standby takes its place in the \
             descriptors; open streams go on."
        );
        return ask(&fields, &text, "/actions/swap", &["service", "instance"]);
    }
    let request = SwapRequest { instance, service: Some(service.to_owned()) };
    let notice = match site.source.swap(&request) {
        Ok(_) => ActionNotice::Done(format!("A standby takes the place of instance {instance}.")),
        Err(refused) => ActionNotice::Refused(format!("Nothing has changed: {refused}.")),
    };
    back(&site, &fields, notice)
}

/// `POST /actions/roulette`: `level`. Asked for first, unless `confirmed` is `yes`.
pub(super) async fn roulette(State(site): State<Arc<Site>>, fields: FormFields) -> Response {
    let level = match fields.get("level") {
        Some("off") => RouletteLevel::Off,
        Some("calm") => RouletteLevel::Calm,
        Some("panic") => RouletteLevel::Panic,
        _ => {
            return back(
                &site,
                &fields,
                ActionNotice::Refused("There is no such level.".to_owned()),
            );
        }
    };
    if fields.get("confirmed") != Some("yes") {
        let text = match level {
            RouletteLevel::Off => "Have the descriptors name all nodes again?",
            _ => {
                "Have the descriptors name other nodes every few minutes? Each time they are \
                 uploaded to every HSDir."
            }
        };
        return ask(&fields, text, "/actions/roulette", &["level"]);
    }
    let notice = match site.source.order_cluster(ClusterOrder::Roulette { level }).await {
        Ok(_) => ActionNotice::Done("The nodes have agreed on it.".to_owned()),
        Err(refused) => ActionNotice::Refused(format!("Nothing has changed: {refused}.")),
    };
    back(&site, &fields, notice)
}

/// The page that asks whether this shall be done: `action` again, with those of the `known` fields
/// that it had.
fn ask(fields: &FormFields, text: &str, action: &str, known: &[&str]) -> Response {
    let mut again: Vec<(&str, &str)> =
        known.iter().filter_map(|name| Some((*name, fields.get(name)?))).collect();
    again.push(("confirmed", "yes"));
    let question = Confirmation { text, action, fields: &again };
    Html(pages::confirm(&question, &fields.browser.csrf).into_string()).into_response()
}

/// What became of an order about the instances.
fn told(answer: Result<TurboStatus, TurboRefused>) -> ActionNotice {
    match answer {
        Ok(TurboStatus { enabled: false, .. }) => {
            ActionNotice::Done("Turbo is off: one instance serves.".to_owned())
        }
        Ok(TurboStatus { instances: 1, .. }) => {
            ActionNotice::Done("Turbo is on, with one instance.".to_owned())
        }
        Ok(TurboStatus { instances, .. }) => {
            ActionNotice::Done(format!("Turbo is on, with {instances} instances."))
        }
        Err(refused) => ActionNotice::Refused(format!("Nothing has changed: {refused}.")),
    }
}

/// Back to the page, which tells this.
fn back(site: &Site, fields: &FormFields, notice: ActionNotice) -> Response {
    site.logins.tell(&fields.browser.key, notice, Instant::now());
    Redirect::to("/").into_response()
}
