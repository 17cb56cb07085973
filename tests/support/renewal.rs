//! The renewal of a service's introduction points in a flood, as its log shows it.

use rustbalance_lab::wait_until;

use crate::service::Service;

/// A part of the log's line at the beginning of a renewal.
pub const RENEWAL: &str = "so that clients fetch the puzzle";
/// A part of its line when the old points close.
const CLOSING: &str = "HSDirs have the renewed introduction points";

/// Wait until so many renewals are over.
pub fn wait_for_renewal(service: &Service, count: usize) {
    let is_over = || (service.log().matches(CLOSING).count() >= count).then_some(());
    wait_until("the old points close", 200, is_over)
        .unwrap_or_else(|error| panic!("{error}: {:#}\n{}", service.status(), service.log()));
}
