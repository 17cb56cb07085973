//! The table of browsers that are logged in to the dashboard.
//!
//! A login begins when a browser presents the admin token. It ends with the logout, or when it
//! expires. Meanwhile the browser sends a cookie with the login's random key instead of the token.
//!
//! The table is bounded: if it is full, a new login replaces the least recently used login. The
//! current time is an argument, so that tests need no clock.

use std::time::{Duration, Instant};

use rustbalance_types::sync::Mutex;
use serde::{Deserialize, Serialize};

use super::pages::ActionNotice;
use super::token::Token;
use crate::{SecretText, limits};

/// All current logins.
#[derive(Default)]
pub(super) struct Logins(Mutex<Vec<Login>>);

struct Login {
    /// The cookie's value.
    key: Token,
    /// The CSRF token, which each request that changes state must carry besides the cookie. Another
    /// site can make a browser send the cookie, but cannot read this token.
    csrf: Token,
    begun_at: Instant,
    last_used_at: Instant,
    /// The result of the operator's last action, which the next page shows once.
    notice: Option<ActionNotice>,
}

/// A login on its way to the new process of an upgrade.
#[derive(Serialize, Deserialize)]
pub(super) struct PassedLogin {
    key: SecretText,
    csrf: SecretText,
    age: Duration,
    idle: Duration,
}

impl Login {
    /// Whether the login is too old, or was not used for too long.
    fn has_expired(&self, now: Instant) -> bool {
        let idle_max = Duration::from_secs(limits::HTTP_LOGIN_IDLE_SECONDS);
        let age_max = Duration::from_secs(limits::HTTP_LOGIN_SECONDS_MAX);
        now.saturating_duration_since(self.last_used_at) > idle_max
            || now.saturating_duration_since(self.begun_at) > age_max
    }
}

impl Logins {
    /// Begin a login for a browser that has presented the admin token. Returns the login's key as
    /// text, for the cookie. The browser's `previous` login ends, and the new one gets its CSRF
    /// token, so that the forms in the browser's other tabs keep working.
    pub(super) fn begin(&self, previous: Option<&Token>, now: Instant) -> String {
        let csrf = previous.and_then(|key| self.touch(key, now));
        let csrf = csrf.and_then(|text| Token::parse(&text)).unwrap_or_else(Token::random);
        if let Some(key) = previous {
            self.end(key);
        }
        let key = Token::random();
        let key_text = key.text().to_string();
        self.add(Login { key, csrf, begun_at: now, last_used_at: now, notice: None }, now);
        key_text
    }

    /// Returns the logins, for [`Self::import`] in another process.
    pub(super) fn export(&self, now: Instant) -> Vec<PassedLogin> {
        let pass = |login: &Login| PassedLogin {
            key: SecretText::new(login.key.text().to_string()),
            csrf: SecretText::new(login.csrf.text().to_string()),
            age: now.saturating_duration_since(login.begun_at),
            idle: now.saturating_duration_since(login.last_used_at),
        };
        self.0.lock().iter().map(pass).collect()
    }

    /// Adds another process's logins. They expire when they would have expired there.
    pub(super) fn import(&self, logins: &[PassedLogin], now: Instant) {
        let login = |passed: &PassedLogin| {
            Some(Login {
                key: Token::parse(passed.key.expose())?,
                csrf: Token::parse(passed.csrf.expose())?,
                begun_at: now.checked_sub(passed.age)?,
                last_used_at: now.checked_sub(passed.idle)?,
                notice: None,
            })
        };
        logins.iter().filter_map(login).for_each(|login| self.add(login, now));
    }

    fn add(&self, login: Login, now: Instant) {
        let mut logins = self.0.lock();
        logins.retain(|login| !login.has_expired(now));
        if logins.len() >= limits::HTTP_LOGINS_MAX {
            let least_recent = (0..logins.len()).min_by_key(|index| logins[*index].last_used_at);
            if let Some(index) = least_recent {
                logins.swap_remove(index);
            }
        }
        logins.push(login);
    }

    /// Mark a login as used and return its CSRF token; `None` if the login is unknown or has
    /// expired.
    pub(super) fn touch(&self, key: &Token, now: Instant) -> Option<String> {
        let csrf = |login: &mut Login| {
            login.last_used_at = now;
            login.csrf.text().to_string()
        };
        self.with_login(key, now, csrf)
    }

    /// Whether `sent` is the CSRF token of the login with this key.
    pub(super) fn is_valid_csrf(&self, key: &Token, sent: &str, now: Instant) -> bool {
        let Some(sent) = Token::parse(sent) else { return false };
        self.with_login(key, now, |login| login.csrf.is(&sent)).unwrap_or_default()
    }

    /// Store a notice for the login's next page.
    pub(super) fn set_notice(&self, key: &Token, notice: ActionNotice, now: Instant) {
        self.with_login(key, now, |login| login.notice = Some(notice));
    }

    /// Remove and return the notice that is stored for the login's next page.
    pub(super) fn take_notice(&self, key: &Token, now: Instant) -> Option<ActionNotice> {
        self.with_login(key, now, |login| login.notice.take()).flatten()
    }

    /// End the login with this key.
    pub(super) fn end(&self, key: &Token) {
        self.0.lock().retain(|login| !login.key.is(key));
    }

    pub(super) fn end_all(&self) {
        self.0.lock().clear();
    }

    /// Call `act` on the login with this key; returns `None` if it is unknown or has expired.
    fn with_login<T>(
        &self,
        key: &Token,
        now: Instant,
        act: impl FnOnce(&mut Login) -> T,
    ) -> Option<T> {
        let mut logins = self.0.lock();
        logins.iter_mut().find(|login| login.key.is(key) && !login.has_expired(now)).map(act)
    }
}

#[cfg(test)]
mod tests {
    use std::time::{Duration, Instant};

    use rustbalance_types::clock;

    use super::Logins;
    use crate::limits;
    use crate::serving::http::pages::ActionNotice;
    use crate::serving::http::token::Token;

    /// The key of a new login.
    fn begin(logins: &Logins, now: Instant) -> Token {
        Token::parse(&logins.begin(None, now)).expect("the text of a token")
    }

    #[test]
    fn a_login_ends_when_it_is_not_used_and_at_its_greatest_age() {
        let (logins, start) = (Logins::default(), clock::now());
        let at = |seconds| start + Duration::from_secs(seconds);
        let key = begin(&logins, start);
        let idle = limits::HTTP_LOGIN_IDLE_SECONDS;
        assert!(logins.touch(&key, at(idle)).is_some());
        assert!(logins.touch(&key, at(2 * idle + 1)).is_none(), "it was not used");
        let key = begin(&logins, start);
        let uses = (0..).map(|n| n * idle).take_while(|at| *at <= limits::HTTP_LOGIN_SECONDS_MAX);
        assert!(uses.into_iter().all(|seconds| logins.touch(&key, at(seconds)).is_some()));
        assert!(logins.touch(&key, at(limits::HTTP_LOGIN_SECONDS_MAX + 1)).is_none());
    }

    #[test]
    fn an_upgrade_does_not_prolong_a_login() {
        let (old, new, start) = (Logins::default(), Logins::default(), clock::now());
        let idle_end = start + Duration::from_secs(limits::HTTP_LOGIN_IDLE_SECONDS);
        let (used, unused) = (begin(&old, start), begin(&old, start));
        let csrf = old.touch(&used, idle_end).expect("it has not expired");
        new.import(&old.export(idle_end), idle_end);
        let later = idle_end + Duration::from_secs(1);
        assert_eq!((new.touch(&used, later), new.touch(&unused, later)), (Some(csrf), None));
        assert_eq!(new.export(later)[0].age, later - start);
    }

    #[test]
    fn one_more_login_than_there_may_be_ends_the_one_that_was_not_used_for_longest() {
        let (logins, start) = (Logins::default(), clock::now());
        let at = |seconds| start + Duration::from_secs(seconds);
        let first = begin(&logins, start);
        let second = begin(&logins, at(1));
        let others: Vec<Token> =
            (2..limits::HTTP_LOGINS_MAX).map(|n| begin(&logins, at(n as u64))).collect();
        assert!(logins.touch(&first, at(500)).is_some());
        let newest = begin(&logins, at(501));
        assert!(logins.touch(&second, at(502)).is_none(), "it made room");
        for key in others.iter().chain([&first, &newest]) {
            assert!(logins.touch(key, at(502)).is_some());
        }
    }

    #[test]
    fn each_login_has_a_csrf_token_and_notices_of_its_own_and_ends_alone() {
        let (logins, now) = (Logins::default(), clock::now());
        let (one, other) = (begin(&logins, now), begin(&logins, now));
        let csrf = logins.touch(&one, now).expect("it has begun");
        assert!(logins.is_valid_csrf(&one, &csrf, now));
        assert!(!logins.is_valid_csrf(&other, &csrf, now));
        assert!(!logins.is_valid_csrf(&one, "", now));
        logins.set_notice(&one, ActionNotice::Done("it is so".to_owned()), now);
        assert!(logins.take_notice(&other, now).is_none());
        assert!(matches!(logins.take_notice(&one, now), Some(ActionNotice::Done(text))
                if text == "it is so"));
        assert!(logins.take_notice(&one, now).is_none(), "only once");
        logins.end(&one);
        assert!(logins.touch(&one, now).is_none());
        assert!(logins.touch(&other, now).is_some());
    }
}
