//! The io_uring of one core: its submission and completion queues, and the call of
//! `io_uring_enter(2)`. `ring.rs`, which owns the operations in flight, calls this module.

use std::collections::VecDeque;
use std::io;
use std::mem::ManuallyDrop;
use std::ptr::NonNull;
use std::time::Duration;

use io_uring::types::{self, SubmitArgs, Timespec};
use io_uring::{IoUring, Submitter, opcode, squeue};

use super::buffers::BufferPools;
use super::completion::Completion;
use super::slots::OpKey;

/// An io_uring's queues, and the entries that wait for room in them.
pub(super) struct Uring {
    /// The only submitter; it borrows `queues`. It is kept because it remembers that the ring's
    /// file descriptor is registered. A new submitter would not use the registered descriptor.
    submitter: ManuallyDrop<Submitter<'static>>,
    /// The submission and completion queues: a leaked `Box`, which `drop` frees.
    queues: NonNull<IoUring>,
    /// The entries that are not in the submission queue yet.
    backlog: VecDeque<squeue::Entry>,
}

impl Uring {
    /// Creates an io_uring with `entries` submission entries, and a completion queue four times as
    /// large.
    ///
    /// # Errors
    /// The error of `io_uring_setup(2)`.
    pub(super) fn new(entries: u32) -> io::Result<Uring> {
        let queues = Box::new(set_up(entries)?);
        let queues = NonNull::from(Box::leak(queues));
        // SAFETY: from a box that was just leaked; freed in `drop`, after the submitter's last use.
        let mut submitter = unsafe { queues.as_ref() }.submitter();
        // A failure does no harm: the ring works without the registered descriptor.
        let _ = submitter.register_ring_fd();
        let submitter = ManuallyDrop::new(submitter);
        Ok(Uring { submitter, queues, backlog: VecDeque::new() })
    }

    /// Register `buffers` with the kernel, as the provided buffers into which it receives.
    ///
    /// # Errors
    /// The error of `io_uring_register(2)`.
    pub(super) fn register(&self, buffers: &mut BufferPools) -> io::Result<()> {
        buffers.register(&self.submitter)
    }

    /// Add an entry to the backlog. The memory that it points to must belong to an operation in a
    /// slot of the ring's `OpSlots`, the table that keeps operations alive until they end.
    pub(super) fn push(&mut self, entry: squeue::Entry) {
        self.backlog.push_back(entry);
    }

    /// Cancel an operation. The operation still gets a final completion.
    pub(super) fn cancel(&mut self, key: OpKey) {
        let entry = opcode::AsyncCancel::new(key.user_data()).build();
        self.backlog.push_back(entry.user_data(OpKey::NONE));
    }

    pub(super) fn cancel_all(&mut self) {
        let entry = opcode::AsyncCancel2::new(types::CancelBuilder::any()).build();
        self.backlog.push_back(entry.user_data(OpKey::NONE));
    }

    /// Returns the number of entries that are not in the submission queue yet.
    pub(super) fn backlog_len(&self) -> usize {
        self.backlog.len()
    }

    /// Move the backlog to the submission queue. Returns `false` if not all entries fit.
    pub(super) fn fill_queue(&mut self) -> bool {
        if self.backlog.is_empty() {
            return true;
        }
        // SAFETY: this is the only submission queue at this time, on the ring's own thread.
        let mut queue = unsafe { self.queues.as_ref().submission_shared() };
        while let Some(entry) = self.backlog.front() {
            // SAFETY: the memory that the entry points to belongs to an operation in a slot, which
            // stays in the slot until its last completion.
            if unsafe { queue.push(entry) }.is_err() {
                return false;
            }
            self.backlog.pop_front();
        }
        true
    }

    /// Call `io_uring_enter(2)`, if there is something to submit, to collect or to wait for. Waits
    /// for a completion for at most `wait_max`, and not at all if that is `None`.
    ///
    /// # Errors
    /// When the kernel accepts no more submissions.
    pub(super) fn enter(&mut self, wait_max: Option<Duration>) -> io::Result<()> {
        let (is_idle, has_completions) = {
            // SAFETY: these are the only submission and completion queues at this time, on the
            // ring's own thread.
            let (queue, completions) = unsafe {
                let queues = self.queues.as_ref();
                (queues.submission_shared(), queues.completion_shared())
            };
            let has_kernel_work = queue.taskrun() || queue.cq_overflow();
            (queue.is_empty() && !has_kernel_work, !completions.is_empty())
        };
        let entered = match wait_max.filter(|wait_max| !has_completions && !wait_max.is_zero()) {
            None if is_idle => return Ok(()),
            None => self.submitter.submit(),
            Some(wait_max) => {
                let wait_max = Timespec::from(wait_max);
                self.submitter.submit_with_args(1, &SubmitArgs::new().timespec(&wait_max))
            }
        };
        match entered {
            Ok(_) => Ok(()),
            Err(error) => match error.raw_os_error() {
                // Not fatal: a timeout, a signal, a full completion queue, or a lack of memory. The
                // remaining entries are submitted in the next call.
                Some(libc::ETIME | libc::EINTR | libc::EBUSY | libc::EAGAIN) => Ok(()),
                _ => Err(error),
            },
        }
    }

    /// Empty the completion queue into `collected`, each completion with its `user_data`.
    pub(super) fn collect_completions(&mut self, collected: &mut Vec<(u64, Completion)>) {
        // SAFETY: the only completion queue at this time, on the ring's own thread.
        let completions = unsafe { self.queues.as_ref().completion_shared() };
        collected.extend(completions.map(|entry| (entry.user_data(), Completion::new(&entry))));
    }
}

impl Drop for Uring {
    fn drop(&mut self) {
        // Otherwise the thread would keep the ring open until it ends.
        let _ = self.submitter.unregister_ring_fd();
        // SAFETY: the submitter is never used again.
        unsafe { ManuallyDrop::drop(&mut self.submitter) };
        // SAFETY: from the box in `new`; the submitter, which borrowed it, is gone.
        drop(unsafe { Box::from_raw(self.queues.as_ptr()) });
    }
}

/// Creates an io_uring. All setup flags are required, except `IORING_SETUP_NO_SQARRAY`.
fn set_up(entries: u32) -> io::Result<IoUring> {
    let mut builder = IoUring::builder();
    builder
        .setup_single_issuer()
        .setup_defer_taskrun()
        .setup_taskrun_flag()
        .setup_submit_all()
        .setup_clamp()
        .setup_cqsize(entries * 4)
        .dontfork();
    // `IORING_SETUP_NO_SQARRAY` needs Linux 6.6.
    let without_array = builder.clone().setup_no_sqarray().build(entries);
    without_array.or_else(|_| builder.build(entries))
}
