//! The io_uring poller of a ring: its queues, and the call of `io_uring_enter(2)`.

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
    /// The only submitter, kept so that the registered ring descriptor is used. Borrows `queues`.
    submitter: ManuallyDrop<Submitter<'static>>,
    /// The queues; from a `Box`, freed in `drop`.
    queues: NonNull<IoUring>,
    entries: VecDeque<squeue::Entry>,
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
        Ok(Uring { submitter, queues, entries: VecDeque::new() })
    }

    /// Have the kernel receive into `buffers`.
    ///
    /// # Errors
    /// The error of `io_uring_register(2)`.
    pub(super) fn register(&self, buffers: &mut BufferPools) -> io::Result<()> {
        buffers.register(&self.submitter)
    }

    /// Queue an entry for the next turn. The memory that it points to must belong to an operation
    /// in a slot.
    pub(super) fn push(&mut self, entry: squeue::Entry) {
        self.entries.push_back(entry);
    }

    /// Cancel an operation. The operation still gets a final completion.
    pub(super) fn cancel(&mut self, key: OpKey) {
        let entry = opcode::AsyncCancel::new(key.user_data()).build();
        self.entries.push_back(entry.user_data(OpKey::NONE));
    }

    pub(super) fn cancel_all(&mut self) {
        let entry = opcode::AsyncCancel2::new(types::CancelBuilder::any()).build();
        self.entries.push_back(entry.user_data(OpKey::NONE));
    }

    /// Entries that are not in the submission queue yet.
    pub(super) fn waiting(&self) -> usize {
        self.entries.len()
    }

    /// Move the waiting entries to the submission queue. Returns `false` if not all of them fit.
    pub(super) fn fill_queue(&mut self) -> bool {
        if self.entries.is_empty() {
            return true;
        }
        // SAFETY: this is the only submission queue at this time, on the ring's own thread.
        let mut queue = unsafe { self.queues.as_ref().submission_shared() };
        while let Some(entry) = self.entries.front() {
            // SAFETY: the memory that the entry points to belongs to an operation in a slot, which
            // stays in the slot until its last completion.
            if unsafe { queue.push(entry) }.is_err() {
                return false;
            }
            self.entries.pop_front();
        }
        true
    }

    /// Call `io_uring_enter(2)`, if there is something to submit, to collect or to wait for.
    ///
    /// # Errors
    /// When the kernel accepts no more submissions.
    pub(super) fn enter(&mut self, wait_max: Option<Duration>) -> io::Result<()> {
        let (idle, has_completions) = {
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
            None if idle => return Ok(()),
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

    pub(super) fn completions(&mut self, seen: &mut Vec<(u64, Completion)>) {
        // SAFETY: the only completion queue at this time, on the ring's own thread.
        let completions = unsafe { self.queues.as_ref().completion_shared() };
        seen.extend(completions.map(|entry| (entry.user_data(), Completion::new(&entry))));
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

/// Creates an io_uring with as many of the wanted flags as the kernel supports.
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
