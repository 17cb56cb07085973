//! Runs a future for each member of a list that changes meanwhile: the services, or the instances.

use std::sync::Arc;

use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use tokio::sync::watch;

/// Run the future that `make` makes of each member, from its arrival to its own end. Does not end.
pub async fn for_each<T, F: Future<Output = ()>>(
    mut list: watch::Receiver<Vec<Arc<T>>>,
    mut make: impl FnMut(Arc<T>) -> F,
) {
    let mut known: Vec<Arc<T>> = Vec::new();
    let mut running = FuturesUnordered::new();
    loop {
        let now = list.borrow_and_update().clone();
        let is_in =
            |one: &Arc<T>, list: &[Arc<T>]| list.iter().any(|other| Arc::ptr_eq(one, other));
        known.retain(|one| is_in(one, &now));
        for member in now {
            if !is_in(&member, &known) {
                known.push(Arc::clone(&member));
                running.push(make(member));
            }
        }
        while tokio::select! {
            // The caller has the sender, so this never fails.
            _ = list.changed() => false,
            Some(()) = running.next() => true,
        } {}
    }
}
