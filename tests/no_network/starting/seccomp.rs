//! Starts under a seccomp filter that refuses one system call.

use kit::Process;
use nix::libc::{EINVAL, ENOSYS, EPERM};
use support::seccomp::with_failing_call;

use crate::common::{configured, hello};

/// Proves that a kernel that refuses `memfd_secret(2)` costs the better memory and no start, unless
/// the configuration says otherwise.
#[test]
fn a_filter_without_secret_memory_is_survived_and_told() {
    let process = with_failing_call("memfd_secret", EPERM, || hello().start_offline());
    assert_eq!(process.main()["vault"]["memory"], "locked", "root may lock memory");
}

/// Podman's profile answers as a kernel without io_uring does.
#[test]
fn a_filter_that_answers_enosys_is_not_taken_for_an_old_kernel() {
    let place = configured(hello());
    let refused = with_failing_call("io_uring_setup", ENOSYS, || place.run("run --io uring"));
    refused.fails(78, &["seccomp"]);
}

/// FAT and shared folders answer `link(2)` with EPERM, and the latter have no `renameat2(2)`
/// either.
#[test]
fn keys_are_made_on_a_file_system_without_hard_links() {
    with_failing_call("linkat", EPERM, || with_failing_call("renameat2", EINVAL, make_keys));
}

fn make_keys() {
    let place = configured(hello());
    place.new_key("new.key");
    let onion = place.rustbalance("key import new.key copy.key").ok();
    place.rustbalance("key new new.key").fails(1, &[]);
    assert!(place.rustbalance("key show new.key").ok().starts_with(&onion));
    let main = Process::start(&place).main();
    let shown = place.rustbalance("key show state/main.key").ok();
    assert_eq!(shown.lines().next(), main["onion"].as_str());
}
