//! The publisher's part in the service's keys: takes in other ones while it runs, and tells status
//! and log when credentials end.

use std::sync::Arc;
use std::time::{Duration, Instant};

use rustbalance_vault::{Ending, NoCredentials, ServiceKeys};

use super::Publisher;
use super::now::Now;
use crate::limits::CREDENTIALS_WARN_SECONDS;
use crate::status::{KeysState, KeysStatus, ServiceState};

impl Publisher {
    /// The service has other keys: a new file of credentials, for example.
    pub(super) fn note_keys(&mut self, now: Instant) {
        let keys = Arc::clone(&self.keys.borrow_and_update());
        self.periods.renew(&keys, now);
        self.told_of_keys = None;
    }

    /// The state of the keys. What the operator has to do about them is in the log once a day.
    pub(super) fn check_keys(&mut self, now: Now) -> KeysStatus {
        let keys = Arc::clone(&self.keys.borrow());
        let ending = keys.ending(now.wall);
        let is_locked = matches!(*keys, ServiceKeys::Locked(_));
        let (state, reason) = match (self.periods.lacks().cloned(), ending) {
            // Why a period waits, if one does.
            (why, _) if is_locked => (KeysState::Locked, why.map(|why| why.to_string())),
            (None, Some((Ending::Soon, text))) => {
                self.tell_of_keys(&text, now.instant);
                (KeysState::Open, None)
            }
            (None, None) => (KeysState::Open, None),
            (None, Some((Ending::Near, text))) => (KeysState::Open, Some(text)),
            (_, Some((Ending::Over, text))) => (KeysState::Expired, Some(text)),
            // The period that begins next is published before it begins, so it lacks first.
            (Some(NoCredentials::Ended { .. }), Some((_, text))) => (KeysState::Open, Some(text)),
            (Some(why @ NoCredentials::Ended { .. }), None) => {
                (KeysState::Expired, Some(why.to_string()))
            }
            (Some(why), _) => (KeysState::Missing, Some(why.to_string())),
        };
        if let Some(text) = &reason {
            self.tell_of_keys(text, now.instant);
        }
        KeysStatus { state, reason }
    }

    /// Warn the operator: at once, and then once a day.
    fn tell_of_keys(&mut self, text: &str, now: Instant) {
        let day = Duration::from_secs(CREDENTIALS_WARN_SECONDS);
        let is_known = self.told_of_keys.as_ref().is_some_and(|(told, before)| {
            before == text && now.saturating_duration_since(*told) < day
        });
        if !is_known {
            tracing::warn!(service = self.service.settings.name, "{text}");
            self.told_of_keys = Some((now, text.to_owned()));
        }
    }

    /// What the state of the keys makes of the service's. Waiting for points or HSDirs is told
    /// first, while some period can be published.
    pub(super) fn with_keys(
        &self,
        state: ServiceState,
        reason: Option<String>,
        keys: &KeysStatus,
    ) -> (ServiceState, Option<String>) {
        let Some(why) = &keys.reason else { return (state, reason) };
        match state {
            ServiceState::Ready => (ServiceState::Degraded, Some(why.clone())),
            _ if self.periods.has_none() => (ServiceState::Degraded, Some(why.clone())),
            _ => (state, reason),
        }
    }
}
