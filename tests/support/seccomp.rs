//! Makes system calls fail, for a thread and the programs that it starts.

use seccompiler::TargetArch;

/// Runs `work` on a thread on which `connect(2)` is refused, also in the programs that it starts.
///
/// `check` connects to each local backend. A test needs this where its configuration names a port
/// or a socket that the test has not set up, and at which another program may listen.
pub fn without_connections<T: Send>(work: impl FnOnce() -> T + Send) -> T {
    with_failing_call("connect", nix::libc::ECONNREFUSED, work)
}

/// Runs `work` on a thread on which a system call fails, also in the programs that it starts.
pub fn with_failing_call<T: Send>(call: &str, errno: i32, work: impl FnOnce() -> T + Send) -> T {
    let filters = serde_json::json!({ "refuse": {
        "match_action": { "errno": errno },
        "mismatch_action": "allow",
        "filter": [{ "syscall": call }],
    }});
    let arch =
        TargetArch::try_from(std::env::consts::ARCH).expect("seccompiler knows this architecture");
    let filters = seccompiler::compile_from_json(filters.to_string().as_bytes(), arch);
    let filters = filters.expect("the filter is valid");
    let filtered = || {
        seccompiler::apply_filter(&filters["refuse"]).expect("the kernel takes the filter");
        work()
    };
    let ended = std::thread::scope(|scope| scope.spawn(filtered).join());
    ended.unwrap_or_else(|panic| std::panic::resume_unwind(panic))
}
