//! The part of `Request::Serves` with which members close the introduction points of an absent
//! machine. `point_closing` has the rules.

use std::collections::{BTreeMap, BTreeSet};

use rustbalance_types::secret::SecretText;
use serde::{Deserialize, Serialize};

use crate::command::Name32;

/// A member's message to one other member, about one onion address.
#[derive(Serialize, Deserialize)]
pub(crate) struct SharingOnWire {
    pub(crate) report: ClosingReport,
    /// The sender's points; `None` unless the receiver asks for them and holds a grant.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) points: Option<Vec<PointOnWire>>,
}

/// A member's view of the other machines' points. Contains no secret.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct ClosingReport {
    /// The number of the sender's request for points; `None` while its keys are locked. Each unlock
    /// has another number, so that the points are sent again.
    pub(crate) request: Option<u32>,
    /// The machines that are absent for the sender.
    pub(crate) absent: BTreeSet<Name32>,
    /// The IDs of the points that were closed recently, by owner. The owner may be back.
    pub(crate) closed: BTreeMap<Name32, BTreeSet<u32>>,
    /// The machines whose points the sender would close.
    pub(crate) offers: BTreeSet<Name32>,
}

/// A shared point as it is sent.
#[derive(Serialize, Deserialize)]
pub(crate) struct PointOnWire {
    pub(crate) id: u32,
    pub(crate) text: SecretText,
    /// The time until the point expires. A duration does not depend on the machines' clocks.
    pub(crate) seconds_left: u32,
}
