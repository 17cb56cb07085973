//! A bounded queue into one core: many senders on any thread, one receiver.
//!
//! ```text
//!   sender on any core --push--> [ ArrayQueue, fixed size ] --recv--> task on the owning core
//!                                        '-- if full, `push` returns the item
//! ```
//!
//! Used for rendezvous requests that are handed to another core, and for commands. A push never
//! blocks, and the queue never grows; the sender decides what to do when the queue is full.

use std::sync::Arc;

use crossbeam_queue::ArrayQueue;
use tokio::sync::Notify;

/// The error of a push into a full queue; contains the item.
#[derive(Debug, PartialEq, Eq)]
pub struct Full<T>(pub T);

#[derive(Debug)]
struct SharedQueue<T> {
    /// Items are boxed, so that an empty queue is small: each service has a queue on every core.
    queue: ArrayQueue<Box<T>>,
    /// Notified after each push, to wake the receiver.
    ready: Notify,
}

/// A handle to a bounded queue. Clones lead to the same queue.
#[derive(Debug)]
pub struct Mailbox<T> {
    shared: Arc<SharedQueue<T>>,
}

impl<T> Clone for Mailbox<T> {
    fn clone(&self) -> Self {
        Mailbox { shared: Arc::clone(&self.shared) }
    }
}

impl<T> Mailbox<T> {
    /// A queue for at most `items_max` items.
    pub fn new(items_max: usize) -> Mailbox<T> {
        let shared = SharedQueue { queue: ArrayQueue::new(items_max), ready: Notify::new() };
        Mailbox { shared: Arc::new(shared) }
    }

    /// Put `item` into the queue and wake the receiver.
    ///
    /// # Errors
    /// [`Full`] with the item when there is no room.
    pub fn push(&self, item: T) -> Result<(), Full<T>> {
        self.shared.queue.push(Box::new(item)).map_err(|item| Full(*item))?;
        self.shared.ready.notify_one();
        Ok(())
    }

    /// Take the next item if there is one.
    pub fn try_recv(&self) -> Option<T> {
        self.shared.queue.pop().map(|item| *item)
    }

    /// Wait for the next item. One task at a time may wait.
    pub async fn recv(&self) -> T {
        loop {
            if let Some(item) = self.try_recv() {
                return item;
            }
            // `notify_one` leaves a permit when no task waits, so a push between the pop above and
            // this wait is not lost.
            self.shared.ready.notified().await;
        }
    }

    /// Returns the number of queued items.
    pub fn len(&self) -> usize {
        self.shared.queue.len()
    }

    /// Whether the queue is empty.
    pub fn is_empty(&self) -> bool {
        self.shared.queue.is_empty()
    }
}

#[cfg(test)]
mod tests {
    use super::{Full, Mailbox};

    #[test]
    fn a_full_queue_gives_the_item_back() {
        let mailbox = Mailbox::new(2);
        assert_eq!(mailbox.push(1), Ok(()));
        assert_eq!(mailbox.push(2), Ok(()));
        assert_eq!(mailbox.push(3), Err(Full(3)));
        assert_eq!(mailbox.try_recv(), Some(1));
        assert_eq!(mailbox.push(3), Ok(()));
        assert_eq!(mailbox.len(), 2);
    }

    #[test]
    fn no_item_is_lost_between_threads() {
        const ITEMS: usize = 20_000;
        let mailbox = Mailbox::new(64);
        let senders: Vec<_> = (0..2)
            .map(|_| {
                let mailbox = mailbox.clone();
                std::thread::spawn(move || {
                    for item in 0..ITEMS {
                        let mut item = item;
                        while let Err(Full(back)) = mailbox.push(item) {
                            item = back;
                            std::thread::yield_now();
                        }
                    }
                })
            })
            .collect();
        let driver = crate::Driver::new().expect("a driver can be made");
        let sum = driver.block_on(async {
            let mut sum = 0;
            for _ in 0..2 * ITEMS {
                sum += mailbox.recv().await;
            }
            sum
        });
        for sender in senders {
            sender.join().expect("a sender does not panic");
        }
        assert_eq!(sum, ITEMS * (ITEMS - 1));
    }
}
