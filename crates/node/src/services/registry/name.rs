//! The name of a service, which a reload changes while any thread may hold it.

use std::sync::OnceLock;

/// A name, and the one that has replaced it. Earlier names stay, so that a reader needs no lock.
pub(super) struct CurrentName {
    text: String,
    next: OnceLock<Box<CurrentName>>,
}

impl CurrentName {
    pub(super) fn new(text: &str) -> CurrentName {
        CurrentName { text: text.to_owned(), next: OnceLock::new() }
    }

    pub(super) fn get(&self) -> &str {
        &self.newest().text
    }

    /// The caller holds the lock on changes.
    pub(super) fn set(&self, text: &str) {
        let newest = self.newest();
        if newest.text != text {
            newest.next.get_or_init(|| Box::new(CurrentName::new(text)));
        }
    }

    fn newest(&self) -> &CurrentName {
        std::iter::successors(Some(self), |name| name.next.get().map(Box::as_ref))
            .last()
            .unwrap_or(self)
    }
}
