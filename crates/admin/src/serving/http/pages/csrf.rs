//! The hidden field with which each form proves that it comes from the dashboard.

use maud::{Markup, html};

/// The CSRF token of a form. The script fills in an empty one.
pub(super) fn token(csrf: &str) -> Markup {
    html! { input type="hidden" name="csrf" value=(csrf); }
}
