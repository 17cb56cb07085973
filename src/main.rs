//! The `rustbalance` binary. It installs the allocator, keeps a statically linked glibc from
//! loading name service (NSS) modules, and runs the command line of `rustbalance_cli`.

#![expect(
    unsafe_code,
    reason = "declares a constructor, and calls a function of glibc's name service"
)]

#[cfg(target_env = "gnu")]
#[path = "main/name_service.rs"]
mod name_service;

use std::process::ExitCode;

#[global_allocator]
static ALLOCATOR: rustbalance_cli::Allocator = rustbalance_cli::Allocator;

/// A constructor that turns transparent huge pages off. It runs before mimalloc's constructor
/// (priority 101), which allocates the first memory. Later would be too late: the process keeps any
/// huge page that it already has.
#[used]
// SAFETY: the C library calls each function of this section once, before `main` and in the order of
// their numbers, with arguments that this one ignores (ELF gABI, "Initialization and
// Termination Functions"). This one makes system calls and writes an atomic, so it needs nothing
// that another constructor sets up, and it does not unwind.
#[unsafe(link_section = ".init_array.00090")]
static EARLY_CONSTRUCTOR: extern "C" fn() = refuse_huge_pages;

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
