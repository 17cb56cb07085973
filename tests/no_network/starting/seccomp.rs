//! Starts under a seccomp filter that refuses one system call.

use std::process::Command;

use support::program::with_failing_call;

use super::{Place, Process, RUN, answer};

/// `run`, with a system call that fails with `errno`.
fn refusing(place: &Place, call: libc::c_long, errno: i32) -> Command {
    let mut command = Command::new("python3");
    command.current_dir(place.path("")).args(["-c", REFUSE]);
    command.args([call.to_string(), errno.to_string()]).arg(support::binary()).args(RUN);
    command
}

/// Installs a seccomp filter by prctl(2), and runs the remaining arguments.
const REFUSE: &str = "
import ctypes, os, struct, sys
call, errno = map(int, sys.argv[1:3])
rule = lambda code, yes, no, value: struct.pack('HBBI', code, yes, no, value)
rules = rule(0x20, 0, 0, 0) + rule(0x15, 0, 1, call) + rule(0x06, 0, 0, 0x00050000 + errno)
rules += rule(0x06, 0, 0, 0x7fff0000)
text = ctypes.create_string_buffer(rules, len(rules))
class Program(ctypes.Structure):
    _fields_ = [('length', ctypes.c_ushort), ('rules', ctypes.c_void_p)]
program = Program(len(rules) // 8, ctypes.addressof(text))
libc = ctypes.CDLL(None, use_errno=True)
assert libc.prctl(38, 1, 0, 0, 0) == 0
assert libc.prctl(22, 2, ctypes.byref(program), 0, 0) == 0, ctypes.get_errno()
os.execv(sys.argv[3], sys.argv[3:])
";

/// Proves that a kernel that refuses `memfd_secret(2)` costs the better memory and no start, unless
/// the configuration says otherwise.
#[test]
fn a_filter_without_secret_memory_is_survived_and_told() {
    let place = super::place("hello = true", "[turbo]\ninstances = 1");
    let process = Process::spawn(&place, refusing(&place, libc::SYS_memfd_secret, libc::EPERM));
    let status = process.status().expect("it answers");
    assert_eq!(status["services"][0]["vault"]["memory"], "locked", "root may lock memory");
}

/// Podman's profile answers as a kernel without io_uring does.
#[test]
fn a_filter_that_answers_enosys_is_not_taken_for_an_old_kernel() {
    let place = super::place("hello = true", "[turbo]\ninstances = 1");
    let mut command = refusing(&place, libc::SYS_io_uring_setup, libc::ENOSYS);
    let refused = answer(command.args(["--io", "uring"]));
    assert!(refused.code == 78 && refused.err.contains("seccomp"), "{refused:?}");
}

/// FAT and shared folders answer `link(2)` with EPERM, and the latter have no `renameat2(2)`
/// either.
#[test]
fn keys_are_made_on_a_file_system_without_hard_links() {
    let place = super::place("hello = true", "[turbo]\ninstances = 1");
    let work = || {
        let made = place.rustbalance(&["key", "new", "new.key"]);
        let copied = place.rustbalance(&["key", "import", "new.key", "copy.key"]);
        assert!(made.code == 0 && copied.code == 0, "{made:?} {copied:?}");
        assert_eq!(place.rustbalance(&["key", "new", "new.key"]).code, 1);
        assert!(place.rustbalance(&["key", "show", "new.key"]).out.starts_with(&copied.out));
        let status = Process::start(&place).status().expect("it answers");
        let shown = place.rustbalance(&["key", "show", "state/main.key"]);
        let address = shown.out.lines().next().expect("the first start has made a key");
        assert!(status.to_string().contains(address), "{status:#}");
    };
    let without_either = || with_failing_call("renameat2", libc::EINVAL, work);
    with_failing_call("linkat", libc::EPERM, without_either);
}
