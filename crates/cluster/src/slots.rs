//! Accepts the *links* (connections) of other machines, and limits how many are open at one time. A
//! machine listens through [`accept_links`] both while it is a member of its cluster, and while it
//! searches for that cluster.

use std::collections::BTreeMap;
use std::io;
use std::net::IpAddr;
use std::sync::Arc;

use rustbalance_runtime::net::next_connection;
use rustbalance_types::repeats::Repeats;
use rustbalance_types::sync::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::task::JoinSet;

use crate::limits::{CLUSTER_LINKS_MAX, CLUSTER_STRANGERS_MAX};
use crate::link::LinkError;
use crate::socket::{LinkListener, PeerSocket};

/// Limits the number of incoming links. Each link takes a slot, and members have a separate pool of
/// slots. Until the handshake proves the peer's key, the peer's IP address selects the pool.
struct LinkSlots {
    members: Arc<Semaphore>,
    non_members: Arc<Semaphore>,
    /// The number of links for each IP address and pool (`true` is the members' pool). A link stops
    /// counting once its peer has proved a member's key. Each number is capped, so that one address
    /// cannot exhaust a pool. This includes an unrelated program on a member's machine.
    by_address: Mutex<BTreeMap<(IpAddr, bool), usize>>,
}

impl LinkSlots {
    fn new() -> Arc<LinkSlots> {
        Arc::new(LinkSlots {
            members: Arc::new(Semaphore::new(CLUSTER_LINKS_MAX)),
            non_members: Arc::new(Semaphore::new(CLUSTER_STRANGERS_MAX)),
            by_address: Mutex::default(),
        })
    }
}

/// The slot of one link.
pub(crate) struct LinkSlot {
    slots: Arc<LinkSlots>,
    _permit: OwnedSemaphorePermit,
    address: IpAddr,
    is_member_slot: bool,
    /// Whether the slot counts in `by_address`.
    is_counted: bool,
}

impl LinkSlot {
    /// Takes a slot for a new link from this address, if one is free.
    fn take(slots: &Arc<LinkSlots>, address: IpAddr, is_member: bool) -> Option<LinkSlot> {
        let (semaphore, per_address_max) = if is_member {
            (&slots.members, CLUSTER_LINKS_MAX / 4)
        } else {
            (&slots.non_members, CLUSTER_STRANGERS_MAX / 8)
        };
        let permit = Arc::clone(semaphore).try_acquire_owned().ok()?;
        let mut by_address = slots.by_address.lock();
        let links = by_address.entry((address, is_member)).or_default();
        if *links >= per_address_max {
            return None;
        }
        *links += 1;
        drop(by_address);
        let slots = Arc::clone(slots);
        let is_counted = true;
        Some(LinkSlot { slots, _permit: permit, address, is_member_slot: is_member, is_counted })
    }

    /// Moves the link to the pool that matches the peer's key, now that the key is proved.
    pub(crate) fn authenticated(self, is_member: bool) -> Result<LinkSlot, LinkError> {
        let mut slot = if self.is_member_slot == is_member {
            self
        } else {
            let full = || LinkError::Io(io::ErrorKind::QuotaExceeded.into());
            LinkSlot::take(&self.slots, self.address, is_member).ok_or_else(full)?
        };
        if is_member {
            slot.release_address_count();
        }
        Ok(slot)
    }

    /// Stops counting this slot against its address's cap.
    fn release_address_count(&mut self) {
        if !std::mem::take(&mut self.is_counted) {
            return;
        }
        let key = (self.address, self.is_member_slot);
        let mut by_address = self.slots.by_address.lock();
        if let Some(links) = by_address.get_mut(&key) {
            *links -= 1;
            if *links == 0 {
                by_address.remove(&key);
            }
        }
    }
}

impl Drop for LinkSlot {
    fn drop(&mut self) {
        self.release_address_count();
    }
}

/// Accepts connections, and spawns `handle` for each that gets a slot. `is_member` returns whether
/// an IP address belongs to a member.
pub(crate) async fn accept_links<F>(
    listener: LinkListener,
    is_member: impl Fn(IpAddr) -> bool,
    handle: impl Fn(PeerSocket, LinkSlot) -> F,
) -> !
where
    F: Future<Output = Result<(), LinkError>> + Send + 'static,
{
    let slots = LinkSlots::new();
    let repeats = Repeats::default();
    // Dropping this future aborts the links' tasks.
    let mut links = JoinSet::new();
    loop {
        while links.try_join_next().is_some() {}
        let (stream, from) =
            next_connection(|| listener.accept(), "the cluster's address", &repeats).await;
        let Some(slot) = LinkSlot::take(&slots, from.ip(), is_member(from.ip())) else {
            tracing::debug!("a link is closed: there are as many as there may be");
            continue;
        };
        let handling = handle(stream, slot);
        links.spawn(async move {
            if let Err(error) = handling.await {
                tracing::debug!("a link to another machine ends: {error}");
            }
        });
    }
}

#[cfg(test)]
mod tests {
    use std::net::IpAddr;

    use super::{LinkSlot, LinkSlots};
    use crate::limits::CLUSTER_LINKS_MAX;

    #[test]
    fn a_program_on_one_members_machine_does_not_take_the_places_of_all() {
        let slots = LinkSlots::new();
        let [first, second] = [[192, 0, 2, 1], [192, 0, 2, 2]].map(IpAddr::from);
        let take = |address| LinkSlot::take(&slots, address, true);
        let silent: Vec<LinkSlot> = std::iter::from_fn(|| take(first)).collect();
        assert_eq!(silent.len(), CLUSTER_LINKS_MAX / 4);
        let prove = |slot: LinkSlot| slot.authenticated(true).expect("a slot is free");
        let authenticated: Vec<LinkSlot> =
            std::iter::from_fn(|| take(second)).take(CLUSTER_LINKS_MAX / 2).map(prove).collect();
        assert_eq!(authenticated.len(), CLUSTER_LINKS_MAX / 2, "members have as many as they need");
        drop(silent);
        assert!(take(first).is_some());
        drop(authenticated);
        assert!(slots.by_address.lock().is_empty());
    }
}
