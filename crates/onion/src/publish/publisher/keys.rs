//! The publisher's handling of the service's keys: applies new keys at run time, and reports
//! expiring credentials in the status and the log. *Credentials* let the publisher sign the
//! descriptors of a limited number of time periods without the master key.

use std::sync::Arc;
use std::time::{Duration, Instant};

use rustbalance_vault::{Ending, NoCredentials, ServiceKeys};

use super::Publisher;
use super::now::Now;
use crate::limits::CREDENTIALS_WARN_SECONDS;
use crate::status::{KeysState, KeysStatus};

impl Publisher {
    /// Applies new keys of the service, for example from a new file of credentials.
    pub(super) fn note_keys(&mut self, now: Instant) {
        let keys = Arc::clone(&self.keys.borrow_and_update());
        self.periods.renew_credentials(&keys, now);
        self.keys_warning = None;
    }

    /// Returns the state of the keys. If the operator has to act, logs a warning once a day. A
    /// problem that degrades the service is also returned, as the status's `reason`.
    pub(super) fn check_keys(&mut self, now: Now) -> KeysStatus {
        let keys = Arc::clone(&self.keys.borrow());
        // How near the credentials are to their expiry, with a message for the operator. `Soon`
        // only warns. `Near` is more urgent, and degrades the service. `Over` means expired.
        let ending = keys.ending(now.wall);
        let is_locked = matches!(*keys, ServiceKeys::Locked(_));
        let (state, reason) = match (self.periods.missing_credentials().cloned(), ending) {
            // Locked keys are a problem only if a period that is to be published lacks credentials.
            (why, _) if is_locked => (KeysState::Locked, why.map(|why| why.to_string())),
            (None, Some((Ending::Soon, text))) => {
                self.warn_of_keys(&text, now.instant);
                (KeysState::Open, None)
            }
            (None, None) => (KeysState::Open, None),
            (None, Some((Ending::Near, text))) => (KeysState::Open, Some(text)),
            (_, Some((Ending::Over, text))) => (KeysState::Expired, Some(text)),
            // The next period is published before it begins, so its credentials can be missing
            // while those of the current period are still valid.
            (Some(NoCredentials::Ended { .. }), Some((_, text))) => (KeysState::Open, Some(text)),
            (Some(why @ NoCredentials::Ended { .. }), None) => {
                (KeysState::Expired, Some(why.to_string()))
            }
            (Some(why), _) => (KeysState::Missing, Some(why.to_string())),
        };
        if let Some(text) = &reason {
            self.warn_of_keys(text, now.instant);
        }
        KeysStatus { state, reason }
    }

    /// Logs a warning about the keys. The same text is repeated only once a day.
    fn warn_of_keys(&mut self, text: &str, now: Instant) {
        let day = Duration::from_secs(CREDENTIALS_WARN_SECONDS);
        let is_repeated = self.keys_warning.as_ref().is_some_and(|(warned_at, last_text)| {
            last_text == text && now.saturating_duration_since(*warned_at) < day
        });
        if !is_repeated {
            tracing::warn!(service = self.service.settings.name, "{text}");
            self.keys_warning = Some((now, text.to_owned()));
        }
    }
}
