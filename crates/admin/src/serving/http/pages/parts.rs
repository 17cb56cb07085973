//! The hidden field with which each form proves that it comes from the dashboard.

use maud::{Markup, html};

/// Renders a form's hidden CSRF field. `csrf` is empty in live updates, which all browsers share;
/// `script.js` then fills the field in.
pub(super) fn csrf_field(csrf: &str) -> Markup {
    html! { input type="hidden" name="csrf" value=(csrf); }
}
