//! Forwards for released fields, which Rust allows only in the crate of their type.

use std::ops::{Deref, DerefMut};

use super::upgrade::{HandoverTerms, Predecessor};

/// `predecessor.state_dir` is `predecessor.offer.state_dir`.
#[doc(hidden)]
impl Deref for Predecessor {
    type Target = HandoverTerms;

    fn deref(&self) -> &HandoverTerms {
        &self.offer
    }
}

#[doc(hidden)]
impl DerefMut for Predecessor {
    fn deref_mut(&mut self) -> &mut HandoverTerms {
        &mut self.offer
    }
}
