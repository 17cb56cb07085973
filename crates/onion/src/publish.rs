//! Publishing: merges the points of all instances into descriptors, and keeps them on the HSDirs.
//!
//! The [`publisher`] distributes the introduction points over the descriptors of each time period,
//! and gives the descriptors a [`revision`] counter. It uploads them ([`hsdir`]) while this process
//! has the [permit](crate::service::permit) to publish. In a cluster, it first announces them to
//! the other nodes, through the [`fence`].

pub mod fence;
mod history;
pub mod hsdir;
pub mod notice;
pub(crate) mod publisher;
pub mod revision;
#[cfg(test)]
mod stored;
