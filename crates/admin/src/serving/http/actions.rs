//! The handlers of the dashboard's forms. The doc comment of each handler lists the form's fields.
//!
//! A handler runs the operator's command, and stores a notice of the result with the browser's
//! login. Then it redirects to the dashboard, which shows the notice once. So reloading the page
//! does not repeat the command.

use std::sync::Arc;

use axum::extract::State;
use axum::response::{Html, IntoResponse as _, Redirect, Response};
use rustbalance_status::view::last_backend_warning;
use rustbalance_status::{RouletteLevel, TurboStatus};
use rustbalance_types::clock;

use super::access::FormFields;
use super::pages::{self, ActionNotice, Confirmation};
use super::site::Site;
use crate::traffic::{BAN_TIME, CircuitAction};
use crate::{
    AdminCommand, AdminError, BackendCommand, BackendRequest, ClusterCommand, SwapRequest,
    TurboCommand, Verdict, VerdictRequest,
};

/// `POST /actions/turbo` sets the number of in-process instances. The field `enabled` is `on` or
/// missing.
///
/// The form has two inputs for the number, `slider` and `instances`, which can differ in a browser
/// without JavaScript. The hidden field `shown` has the number that the page first showed. If
/// `instances` still equals `shown`, the operator has not typed a number, and `slider` is used.
/// The hidden field `was_off` is there if the page showed Turbo as off. A new number then turns
/// Turbo on, as it does in `rustbalance turbo`.
pub(super) async fn turbo(State(site): State<Arc<Site>>, fields: FormFields) -> Response {
    let (typed, shown) = (fields.get("instances"), fields.get("shown"));
    let number = fields.get("slider").filter(|_| typed == shown).or(typed);
    let is_new = number.is_some() && shown.is_some() && number != shown;
    let is_on = fields.get("enabled").is_some() || (is_new && fields.get("was_off").is_some());
    let command = match (is_on, number.map(str::parse::<u16>)) {
        (false, _) => TurboCommand::Off,
        (true, None) => TurboCommand::On,
        (true, Some(Ok(instances))) => TurboCommand::Set(instances),
        (true, Some(Err(_))) => {
            return refuse(&site, &fields, "The number of instances is not valid.");
        }
    };
    let mut notice = apply_turbo(&site, command).await;
    if let (ActionNotice::Done(text), false, true) = (&mut notice, is_on, is_new) {
        text.push_str(" The new number was not stored.");
    }
    redirect(&site, &fields, notice)
}

/// `POST /actions/turbo/reset` returns to the configured number of instances.
pub(super) async fn turbo_reset(State(site): State<Arc<Site>>, fields: FormFields) -> Response {
    redirect(&site, &fields, apply_turbo(&site, TurboCommand::Reset).await)
}

/// `POST /actions/backend` takes a backend out of service, or puts it back. The fields are
/// `address` and `order` (the command). The optional fields `service` and `port` restrict the
/// command to one service or port. Draining and maintenance ask for confirmation, unless
/// `confirmed` is `yes`.
pub(super) async fn backend(State(site): State<Arc<Site>>, fields: FormFields) -> Response {
    let command = match fields.get("order") {
        Some("ready") => Some(BackendCommand::Ready),
        Some("drain") => Some(BackendCommand::Drain),
        Some("maintenance") => Some(BackendCommand::Maintenance),
        _ => None,
    };
    let port = fields.get("port").map(str::parse::<u16>).transpose();
    let (Some(command), Some(address), Ok(port)) = (command, fields.get("address"), port) else {
        return refuse(&site, &fields, "The form has no valid backend or command.");
    };
    let service = fields.get("service");
    if command != BackendCommand::Ready && fields.get("confirmed") != Some("yes") {
        let mut text = match command {
            BackendCommand::Maintenance => format!(
                "Put {address} into maintenance? It gets no new stream and is not checked; open \
                 streams go on."
            ),
            _ => format!("Drain {address}? It gets no new stream; open streams go on."),
        };
        if let Some(warning) = last_backend_warning(&site.process.status(), address, service, port)
        {
            text = format!("{text} {warning}");
        }
        let names = ["service", "port", "address", "order"];
        return confirm(&fields, &text, "/actions/backend", &names);
    }
    let request = BackendRequest {
        address: address.to_owned(),
        service: service.map(str::to_owned),
        port,
        order: command,
    };
    let notice = match site.process.ask(AdminCommand::Backend, request).await {
        Ok(_) => ActionNotice::Done(format!("{address} {}.", command.effect())),
        Err(error) => unchanged(&error),
    };
    redirect(&site, &fields, notice)
}

/// `POST /actions/circuit`. Fields: `circuit`, `order` (`ban` or `close`), and `confirmed`.
pub(super) async fn circuit(State(site): State<Arc<Site>>, fields: FormFields) -> Response {
    let action = match fields.get("order") {
        Some("ban") => Some(CircuitAction::Ban),
        Some("close") => Some(CircuitAction::Close),
        _ => None,
    };
    let (Some(action), Some(Ok(circuit))) = (action, fields.get("circuit").map(str::parse)) else {
        return refuse(&site, &fields, "The form has no valid circuit or command.");
    };
    if fields.get("confirmed") != Some("yes") {
        let text = action.question(circuit);
        return confirm(&fields, &text, "/actions/circuit", &["circuit", "order"]);
    }
    let was_open = match action {
        CircuitAction::Ban => {
            let request = VerdictRequest { circuit, verdict: Verdict::Banned, lifetime: BAN_TIME };
            site.process.ask(AdminCommand::SetVerdict, request).await
        }
        CircuitAction::Close => site.process.ask(AdminCommand::CloseCircuit, circuit).await,
    };
    let notice = match was_open {
        Ok(Some(listed)) => ActionNotice::Done(action.effect(listed)),
        Ok(None) => ActionNotice::Refused(format!("There is no open circuit {circuit}.")),
        Err(error) => ActionNotice::Refused(format!("Circuit {circuit} may go on: {error}.")),
    };
    redirect(&site, &fields, notice)
}

/// `POST /actions/swap` replaces a published instance with an unpublished one, a standby. The
/// fields are `service` and `instance`. Asks for confirmation, unless `confirmed` is `yes`.
pub(super) async fn swap(State(site): State<Arc<Site>>, fields: FormFields) -> Response {
    let instance = fields.get("instance").and_then(|text| text.parse::<u16>().ok());
    let (Some(instance), Some(service)) = (instance, fields.get("service")) else {
        return refuse(&site, &fields, "The form has no valid instance or service.");
    };
    if fields.get("confirmed") != Some("yes") {
        let text = format!(
            "Replace instance {instance} of {service}? A standby takes its place in the \
             descriptors; open streams go on."
        );
        return confirm(&fields, &text, "/actions/swap", &["service", "instance"]);
    }
    let request = SwapRequest { instance, service: Some(service.to_owned()) };
    let notice = match site.process.ask(AdminCommand::Swap, request).await {
        Ok(_) => ActionNotice::Done(format!("A standby takes the place of instance {instance}.")),
        Err(error) => unchanged(&error),
    };
    redirect(&site, &fields, notice)
}

/// `POST /actions/roulette` sets how often the cluster changes its published nodes. The field is
/// `level`. Asks for confirmation, unless `confirmed` is `yes`.
pub(super) async fn roulette(State(site): State<Arc<Site>>, fields: FormFields) -> Response {
    let level = match fields.get("level") {
        Some("off") => RouletteLevel::Off,
        Some("calm") => RouletteLevel::Calm,
        Some("panic") => RouletteLevel::Panic,
        _ => return refuse(&site, &fields, "There is no such level."),
    };
    if fields.get("confirmed") != Some("yes") {
        let text = match level {
            RouletteLevel::Off => "Turn Roulette off and publish all nodes again?",
            _ => {
                "Publish different nodes every few minutes? Each draw uploads new descriptors to \
                 every HSDir."
            }
        };
        return confirm(&fields, text, "/actions/roulette", &["level"]);
    }
    let command = ClusterCommand::Roulette { level };
    let notice = match site.process.ask(AdminCommand::Cluster, command).await {
        Ok(_) => ActionNotice::Done("The cluster has changed the Roulette level.".to_owned()),
        Err(error) => unchanged(&error),
    };
    redirect(&site, &fields, notice)
}

/// Returns a page that asks the question `text`. If the operator confirms, the page posts the
/// fields listed in `names` to the path `action` again, with `confirmed=yes`.
fn confirm(fields: &FormFields, text: &str, action: &str, names: &[&str]) -> Response {
    let mut resent: Vec<(&str, &str)> =
        names.iter().filter_map(|name| Some((*name, fields.get(name)?))).collect();
    resent.push(("confirmed", "yes"));
    let question = Confirmation { text, action, fields: &resent };
    Html(pages::confirm(&question, &fields.browser.csrf).into_string()).into_response()
}

/// Applies a [`TurboCommand`], and returns the notice that reports its result.
async fn apply_turbo(site: &Site, command: TurboCommand) -> ActionNotice {
    let text = match site.process.ask(AdminCommand::Turbo, command).await {
        Ok(TurboStatus { enabled: false, .. }) => "Turbo is off: one instance serves.".to_owned(),
        Ok(TurboStatus { instances: 1, .. }) => "Turbo is on, with one instance.".to_owned(),
        Ok(TurboStatus { instances, .. }) => format!("Turbo is on, with {instances} instances."),
        Err(error) => return unchanged(&error),
    };
    ActionNotice::Done(text)
}

fn unchanged(error: &AdminError) -> ActionNotice {
    ActionNotice::Refused(format!("Nothing has changed: {error}."))
}

/// Redirect to the dashboard, which shows `reason` as the cause of a refusal.
fn refuse(site: &Site, fields: &FormFields, reason: &str) -> Response {
    redirect(site, fields, ActionNotice::Refused(reason.to_owned()))
}

/// Store `notice` with the browser's login, and redirect to the dashboard, which shows it.
fn redirect(site: &Site, fields: &FormFields, notice: ActionNotice) -> Response {
    site.logins.set_notice(&fields.browser.key, notice, clock::now());
    Redirect::to("/").into_response()
}
