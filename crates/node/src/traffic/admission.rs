//! Tightens and resets the admission of new clients, for the admin socket and for the library.
//! Every generation of a service gets the command, and a new generation inherits it.

use std::sync::Arc;
use std::time::Duration;

use rustbalance_admin::limits::{
    TIGHTENING_EFFORT_MAX, TIGHTENING_RATE_MAX, TIGHTENING_SECONDS_MAX,
};
use rustbalance_admin::traffic::{AdmissionRequest, ServiceAdmission};
use rustbalance_admin::{AdminError, AdminErrorKind};
use rustbalance_onion::Tightening;
use rustbalance_onion::frontend::NO_PUZZLE;
use rustbalance_status::AdmissionLimits;
use rustbalance_status::view::tightening_text;
use rustbalance_types::clock;

use crate::change_lock::ChangeLock;
use crate::services::frontend;
use crate::services::registry::{ServiceRegistry, ServiceShared};

/// Applies `request`, and returns the limits of the services that it has applied to.
///
/// # Errors
/// [`AdminError`]; nothing has changed then.
pub(crate) fn command(
    registry: &ServiceRegistry,
    change_lock: &ChangeLock,
    request: &AdmissionRequest,
) -> Result<Vec<ServiceAdmission>, AdminError> {
    request.limits.map_or(Ok(()), check_bounds)?;
    // A generation that a reload is making would miss the command.
    let _no_reload = change_lock.lock();
    let is_named =
        |shared: &ServiceShared| request.service.as_ref().is_none_or(|name| shared.name() == name);
    let services =
        registry.one_per_proxy(|shared| is_named(shared) && shared.service.pow.is_some());
    if services.is_empty() {
        let named = registry.one_per_proxy(is_named);
        frontend::check_command(&named, NO_PUZZLE)?;
        if !named.is_empty() {
            let text =
                "this needs proof of work: write enabled = true in [service.pow], and reload";
            return Err(AdminError::new(AdminErrorKind::Config, text));
        }
        return Err(AdminError::new(AdminErrorKind::NotFound, "there is no such service"));
    }
    let apply = |shared: &Arc<ServiceShared>| {
        for generation in registry.generations(&shared.onion) {
            set_limits(&generation, request.limits);
        }
        let service = shared.name();
        let tightened = limits(shared);
        match tightened.map(tightening_text) {
            Some(text) => tracing::warn!(service, "admission is tightened: {text}"),
            None => tracing::info!(service, "admission is reset"),
        }
        ServiceAdmission { service: service.to_owned(), tightened }
    };
    Ok(services.iter().map(apply).collect())
}

fn check_bounds(limits: AdmissionLimits) -> Result<(), AdminError> {
    for (name, value, max) in [
        ("rate", limits.rate.into(), TIGHTENING_RATE_MAX.into()),
        ("effort", limits.effort.into(), TIGHTENING_EFFORT_MAX.into()),
        ("seconds", limits.seconds, TIGHTENING_SECONDS_MAX),
    ] {
        if !(1..=max).contains(&value) {
            return Err(AdminError::invalid(vec![format!("the {name} must be from 1 to {max}")]));
        }
    }
    Ok(())
}

/// Tightens the admission of one generation, or resets it if `limits` is `None`.
pub(crate) fn set_limits(shared: &ServiceShared, limits: Option<AdmissionLimits>) {
    let Some(pow) = &shared.service.pow else { return };
    let now = clock::now();
    let Some(AdmissionLimits { rate, effort, seconds, .. }) = limits else {
        return pow.end_tightening(now);
    };
    pow.tighten(Tightening { rate, effort, until: now + Duration::from_secs(seconds) }, now);
}

/// Returns the limits that are in force, with the seconds that are left, rounded up.
pub(crate) fn limits(shared: &ServiceShared) -> Option<AdmissionLimits> {
    let now = clock::now();
    let Tightening { rate, effort, until } = shared.service.pow.as_ref()?.tightening(now)?;
    Some(AdmissionLimits::new(rate, effort, (until - now).as_secs_f64().ceil() as u64))
}
