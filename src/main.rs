//! The `rustbalance` binary: the allocator, the C library's name service, and the command line.

#![expect(
    unsafe_code,
    reason = "a function that runs before the allocator's; glibc's name service"
)]

#[cfg(target_env = "gnu")]
#[path = "main/name_service.rs"]
mod name_service;

use std::process::ExitCode;

#[global_allocator]
static ALLOCATOR: rustbalance_cli::Allocator = rustbalance_cli::Allocator;

/// Runs before mimalloc's own constructor (priority 101), which takes the first memory: a huge page
/// that is there by then would stay.
#[used]
// SAFETY: the C library calls each function of this section once, before `main` and in the order of
// their numbers, with arguments that this one leaves alone (ELF gABI, "Initialization and
// Termination Functions"). It makes system calls and writes an atomic, so it needs nothing that
// another constructor sets up, and it does not unwind.
#[unsafe(link_section = ".init_array.00090")]
static FIRST: extern "C" fn() = refuse_huge_pages;

extern "C" fn refuse_huge_pages() {
    rustbalance_cli::refuse_huge_pages();
}

fn main() -> ExitCode {
    #[cfg(target_env = "gnu")]
    if cfg!(target_feature = "crt-static") {
        name_service::use_built_in_sources();
    }
    rustbalance_cli::main()
}
