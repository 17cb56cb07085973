//! Runs a future for each member of a changing list, such as the services or the instances.

use std::collections::HashSet;
use std::sync::Arc;

use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use tokio::sync::watch;

/// Call `make_task` for each member when it enters the list, and run the returned future to
/// completion. Never returns.
pub(crate) async fn for_each<T, F: Future<Output = ()>>(
    mut list: watch::Receiver<Vec<Arc<T>>>,
    mut make_task: impl FnMut(Arc<T>) -> F,
) {
    let mut previous: Vec<Arc<T>> = Vec::new();
    let mut running = FuturesUnordered::new();
    loop {
        let current = list.borrow_and_update().clone();
        let address = |member: &Arc<T>| Arc::as_ptr(member).addr();
        let known: HashSet<usize> = previous.iter().map(address).collect();
        for member in current.iter().filter(|member| !known.contains(&address(member))) {
            running.push(make_task(Arc::clone(member)));
        }
        previous = current;
        // Drive the running futures until the list changes.
        loop {
            tokio::select! {
                // The caller has the sender, so this never fails.
                _ = list.changed() => break,
                Some(()) = running.next() => {}
            }
        }
    }
}
