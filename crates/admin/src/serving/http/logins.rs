//! Logins of browsers: from the moment when the token is shown until the logout, or until the login
//! is too old. A browser shows a cookie with the login's key instead of the token.
//!
//! Times are arguments, so that a test needs no clock. The table is bounded: one more login ends
//! the one that was not used for the longest time.

use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use super::pages::ActionNotice;
use super::token::Token;
use crate::limits;

#[derive(Default)]
pub(super) struct Logins(Mutex<Vec<Login>>);

struct Login {
    /// The cookie's value.
    key: Token,
    /// Each change has to carry this too: another site can make a browser send the cookie, but
    /// cannot read this token.
    csrf: Token,
    begun: Instant,
    used: Instant,
    /// Shown once, on the next page.
    notice: Option<ActionNotice>,
}

impl Login {
    /// Whether it is too old, or was not used for too long.
    fn is_over(&self, now: Instant) -> bool {
        let idle = Duration::from_secs(limits::HTTP_LOGIN_IDLE_SECONDS);
        let longest = Duration::from_secs(limits::HTTP_LOGIN_SECONDS_MAX);
        now.saturating_duration_since(self.used) > idle
            || now.saturating_duration_since(self.begun) > longest
    }
}

impl Logins {
    /// A browser has shown the token; returns the text of the login's key.
    pub(super) fn begin(&self, now: Instant) -> String {
        let login = Login {
            key: Token::random(),
            csrf: Token::random(),
            begun: now,
            used: now,
            notice: None,
        };
        let text = login.key.text().to_string();
        let mut logins = self.all();
        logins.retain(|one| !one.is_over(now));
        if logins.len() >= limits::HTTP_LOGINS_MAX {
            let oldest = (0..logins.len()).min_by_key(|index| logins[*index].used);
            oldest.map(|index| logins.swap_remove(index));
        }
        logins.push(login);
        text
    }

    /// Mark a login as used and return its CSRF token; `None` if the login is unknown or has
    /// expired.
    pub(super) fn use_csrf(&self, key: &Token, now: Instant) -> Option<String> {
        let csrf = |login: &mut Login| {
            login.used = now;
            login.csrf.text().to_string()
        };
        self.with(key, now, csrf)
    }

    /// Whether `sent` is the CSRF token of this login.
    pub(super) fn is_from_page(&self, key: &Token, sent: &str, now: Instant) -> bool {
        let Some(sent) = Token::parse(sent) else { return false };
        self.with(key, now, |login| login.csrf.is(&sent)).unwrap_or_default()
    }

    /// Store a notice for the login's next page.
    pub(super) fn tell(&self, key: &Token, notice: ActionNotice, now: Instant) {
        self.with(key, now, |login| login.notice = Some(notice));
    }

    /// Take the notice for the login's page.
    pub(super) fn take_notice(&self, key: &Token, now: Instant) -> Option<ActionNotice> {
        self.with(key, now, |login| login.notice.take()).flatten()
    }

    pub(super) fn end(&self, key: &Token) {
        self.all().retain(|one| !one.key.is(key));
    }

    /// Do something with the login that has this key.
    fn with<T>(&self, key: &Token, now: Instant, act: impl FnOnce(&mut Login) -> T) -> Option<T> {
        let mut logins = self.all();
        logins.iter_mut().find(|one| one.key.is(key) && !one.is_over(now)).map(act)
    }

    /// No code panics with the lock held, and the list is consistent in any case.
    fn all(&self) -> MutexGuard<'_, Vec<Login>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use std::time::{Duration, Instant};

    use super::Logins;
    use crate::limits;
    use crate::serving::http::pages::ActionNotice;
    use crate::serving::http::token::Token;

    /// The key of a new login.
    fn begin(logins: &Logins, now: Instant) -> Token {
        Token::parse(&logins.begin(now)).expect("the text of a token")
    }

    #[test]
    fn a_login_ends_when_it_is_not_used_and_at_its_greatest_age() {
        let (logins, start) = (Logins::default(), Instant::now());
        let at = |seconds| start + Duration::from_secs(seconds);
        let key = begin(&logins, start);
        let idle = limits::HTTP_LOGIN_IDLE_SECONDS;
        assert!(logins.use_csrf(&key, at(idle)).is_some());
        assert!(logins.use_csrf(&key, at(2 * idle + 1)).is_none(), "it was not used");
        let key = begin(&logins, start);
        let uses = (0..).map(|n| n * idle).take_while(|at| *at <= limits::HTTP_LOGIN_SECONDS_MAX);
        assert!(uses.into_iter().all(|seconds| logins.use_csrf(&key, at(seconds)).is_some()));
        assert!(logins.use_csrf(&key, at(limits::HTTP_LOGIN_SECONDS_MAX + 1)).is_none());
    }

    #[test]
    fn one_more_login_than_there_may_be_ends_the_one_that_was_not_used_for_longest() {
        let (logins, start) = (Logins::default(), Instant::now());
        let at = |seconds| start + Duration::from_secs(seconds);
        let first = begin(&logins, start);
        let second = begin(&logins, at(1));
        let others: Vec<Token> =
            (2..limits::HTTP_LOGINS_MAX).map(|n| begin(&logins, at(n as u64))).collect();
        assert!(logins.use_csrf(&first, at(500)).is_some());
        let newest = begin(&logins, at(501));
        assert!(logins.use_csrf(&second, at(502)).is_none(), "it made room");
        for key in others.iter().chain([&first, &newest]) {
            assert!(logins.use_csrf(key, at(502)).is_some());
        }
    }

    #[test]
    fn each_login_has_a_csrf_token_and_notices_of_its_own_and_ends_alone() {
        let (logins, now) = (Logins::default(), Instant::now());
        let (one, other) = (begin(&logins, now), begin(&logins, now));
        let csrf = logins.use_csrf(&one, now).expect("it has begun");
        assert!(logins.is_from_page(&one, &csrf, now));
        assert!(!logins.is_from_page(&other, &csrf, now));
        assert!(!logins.is_from_page(&one, "", now));
        logins.tell(&one, ActionNotice::Done("it is so".to_owned()), now);
        assert!(logins.take_notice(&other, now).is_none());
        assert!(matches!(logins.take_notice(&one, now), Some(ActionNotice::Done(text))
                if text == "it is so"));
        assert!(logins.take_notice(&one, now).is_none(), "only once");
        logins.end(&one);
        assert!(logins.use_csrf(&one, now).is_none());
        assert!(logins.use_csrf(&other, now).is_some());
    }
}
