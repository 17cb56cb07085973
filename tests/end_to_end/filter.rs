//! The system calls of the unit's sandbox, without systemd: the real binary runs under the filters
//! that systemd makes from `packaging/systemd/rustbalance.service`. `systemd-analyze` says which
//! calls an `@group` stands for.

use std::collections::BTreeSet;
use std::process::Command;

use kit::{Answer, Config, Place, Signal, Value, assert_has, assert_lacks, json};
use seccompiler::{BpfProgram, TargetArch};

use crate::scene::{Steps as _, client, lab};

const UNIT: &str = include_str!("../../packaging/systemd/rustbalance.service");
/// `EPERM`, which the unit names for refused calls.
const EPERM: u32 = 1;
/// What systemd answers for an address family that is not in the list.
const EAFNOSUPPORT: u32 = 97;

/// Returns the values of a key in the unit.
fn unit(key: &str) -> Vec<&'static str> {
    let value = |line: &'static str| line.strip_prefix(key)?.strip_prefix('=');
    UNIT.lines().filter_map(value).collect()
}

/// Adds the system calls that a name stands for.
fn calls(name: &str, found: &mut BTreeSet<String>) {
    if !name.starts_with('@') {
        found.insert(name.to_owned());
        return;
    }
    let said = Answer::of(Command::new("systemd-analyze").args(["syscall-filter", name])).ok();
    let inside = said.lines().map(str::trim).filter(|line| !line.starts_with('#'));
    inside.filter(|line| !line.is_empty() && *line != name).for_each(|one| calls(one, found));
}

/// The calls that the unit allows: the first line is a list of what may be called, those that begin
/// with `~` take away, and others add again (systemd.exec(5)).
fn allowed() -> BTreeSet<String> {
    let mut allowed = BTreeSet::new();
    // systemd adds these to every list of what is allowed.
    calls("@default", &mut allowed);
    for line in unit("SystemCallFilter") {
        let mut named = BTreeSet::new();
        let names = line.strip_prefix('~').unwrap_or(line);
        names.split_whitespace().for_each(|name| calls(name, &mut named));
        if line.starts_with('~') {
            allowed.retain(|call| !named.contains(call))
        } else {
            allowed.append(&mut named)
        }
    }
    allowed
}

/// A filter: what `rules` say is answered in one way, everything else in another.
fn compile(
    rules: &[Value],
    matched: &Value,
    other: &Value,
) -> Result<BpfProgram, seccompiler::Error> {
    let filter = json!({ "unit": {
        "match_action": matched, "mismatch_action": other, "filter": rules,
    }});
    let arch =
        TargetArch::try_from(std::env::consts::ARCH).expect("seccompiler knows this architecture");
    let compiled = seccompiler::compile_from_json(filter.to_string().as_bytes(), arch)?;
    Ok(compiled.into_values().next().expect("there is one"))
}

/// The filters of `SystemCallFilter=`, `RestrictAddressFamilies=` and `MemoryDenyWriteExecute=`.
fn filters() -> Vec<BpfProgram> {
    let (allow, refuse) = (json!("allow"), json!({ "errno": EPERM }));
    assert_eq!(unit("SystemCallErrorNumber"), ["EPERM"]);
    let rule = |call: &String| json!({ "syscall": call });
    // A group names the calls of every architecture.
    let known = |rule: &Value| compile(std::slice::from_ref(rule), &allow, &refuse).is_ok();
    let rules: Vec<_> = allowed().iter().map(rule).filter(known).collect();
    assert!(rules.len() > 150, "{}", rules.len());
    let calls = compile(&rules, &allow, &refuse).expect("the calls are known");

    assert_eq!(unit("RestrictAddressFamilies"), ["AF_UNIX AF_INET AF_INET6"]);
    let family = |number: u32| json!({ "index": 0, "type": "dword", "op": "ne", "val": number });
    let other = json!({ "syscall": "socket", "args": [family(1), family(2), family(10)] });
    let unsupported = json!({ "errno": EAFNOSUPPORT });
    let families = compile(&[other], &unsupported, &allow).expect("the call is known");

    assert_eq!(unit("MemoryDenyWriteExecute"), ["yes"]);
    let bits =
        |mask| json!({ "index": 2, "type": "dword", "op": { "masked_eq": mask }, "val": mask });
    let memory = [("mmap", 6), ("mprotect", 4), ("pkey_mprotect", 4)];
    let memory = memory.map(|(call, mask)| json!({ "syscall": call, "args": [bits(mask)] }));
    let memory = compile(&memory, &refuse, &allow).expect("the calls are known");
    // The last filter forbids to make another.
    vec![families, memory, calls]
}

/// Do something on a thread under the filters; what it starts is under them as well.
fn confined<T: Send>(filters: &[BpfProgram], run: impl FnOnce() -> T + Send) -> T {
    let thread = || {
        for filter in filters {
            seccompiler::apply_filter(filter).expect("the kernel takes the filter");
        }
        run()
    };
    std::thread::scope(|scope| scope.spawn(thread).join()).expect("the thread does not panic")
}

#[test]
fn the_real_binary_serves_drains_and_upgrades_under_the_filters_of_the_unit() {
    // The lab and its client start outside of the filters.
    client();
    let filters = filters();
    // They do refuse: a call that is not allowed, a family, memory that can be written and run.
    let refused = confined(&filters, || {
        let root = nix::unistd::chroot("/");
        let socket = socket2::Socket::new(16.into(), socket2::Type::DGRAM, None);
        (root, socket.expect_err("netlink").raw_os_error())
    });
    assert_eq!(refused, (Err(nix::Error::EPERM), Some(EAFNOSUPPORT as i32)));

    let service = confined(&filters, || Config::new().with("drain_s = 3").start(lab()));
    assert_has(&service.proc("status"), &["\nNoNewPrivs:\t1\n", "\nSeccomp:\t2\n"]);
    service.visit(5);
    let unconfined = Config::new().launch(lab(), &Place::new()).answering().status();
    assert_eq!(service.status()["io"], unconfined["io"]);
    service.signal(Signal::SIGHUP);
    service.wait_for_log("as the configuration says now", 30);
    service.upgrade();
    service.visit(1);
    service.end(30);
    assert_lacks(&service.log(), &["not permitted", "not supported"]);
}
