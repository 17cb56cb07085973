//! The hidden field with which each form proves that it comes from the dashboard.

use maud::{Markup, html};

/// Renders a form's hidden CSRF field. If `csrf` is empty, `script.js` fills the field in.
pub(super) fn csrf_field(csrf: &str) -> Markup {
    html! { input type="hidden" name="csrf" value=(csrf); }
}
