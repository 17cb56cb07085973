//! Makes a status for a test from JSON that names only the fields that matter to the test.

use serde::Serialize;
use serde_json::{Value, json};

use crate::{
    BackendStatus, BottleneckStatus, CapacityStatus, ClusterStatus, ConsensusStatus, CoreStatus,
    DescriptorStatus, FullStatus, InstanceStatus, LinkStatus, ListenStatus, NodeStatus, PowStatus,
    SelectionEvent, ServiceStatus,
};

/// Returns the status that `document` describes, with the default for each field that it omits.
///
/// # Panics
/// If a value does not fit its field.
pub fn status(mut document: Value) -> FullStatus {
    complete::<FullStatus>(&mut document);
    complete::<BottleneckStatus>(&mut document["bottleneck"]);
    complete::<CapacityStatus>(&mut document["capacity"]);
    complete::<ConsensusStatus>(&mut document["consensus"]);
    complete::<CoreStatus>(&mut document["cores"]);
    complete::<LinkStatus>(&mut document["links"]);
    complete::<ListenStatus>(&mut document["listens"]);
    complete::<ServiceStatus>(&mut document["services"]);
    for service in document["services"].as_array_mut().into_iter().flatten() {
        complete::<BackendStatus>(&mut service["backends"]);
        complete::<DescriptorStatus>(&mut service["descriptors"]);
        complete::<InstanceStatus>(&mut service["instances"]);
        complete::<PowStatus>(&mut service["pow"]);
    }
    if let cluster @ Value::Object(_) = &mut document["cluster"] {
        complete::<ClusterStatus>(cluster);
        complete::<SelectionEvent>(&mut cluster["events"]);
        complete::<NodeStatus>(&mut cluster["members"]);
    }
    serde_json::from_value(document).expect("it has the form of a status")
}

/// Adds the missing fields to a `T`, or to each `T` of a list.
fn complete<T: Default + Serialize>(value: &mut Value) {
    match value {
        Value::Array(list) => list.iter_mut().for_each(complete::<T>),
        value => add_missing(value, &json!(T::default())),
    }
}

fn add_missing(value: &mut Value, defaults: &Value) {
    let (Value::Object(fields), Value::Object(defaults)) = (value, defaults) else { return };
    for (name, default) in defaults {
        add_missing(fields.entry(name).or_insert_with(|| default.clone()), default);
    }
}
