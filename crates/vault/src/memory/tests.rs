//! Secrets in memory: what guards them, and what happens to a program that runs past them.

use std::os::unix::fs::FileExt as _;
use std::os::unix::process::ExitStatusExt as _;
use std::process::{Command, ExitStatus};

use nix::sys::resource::{Resource, setrlimit};
use nix::sys::signal::Signal;

use super::{Protection, SecretMemory};

/// Environment variable that has a test do this harm, and nothing else.
const HARM: &str = "RUSTBALANCE_TEST_MEMORY_HARM";

#[test]
fn it_keeps_what_was_written_and_prints_nothing_of_it() {
    let mut secret = SecretMemory::copied_from(&[0xab; 64]);
    assert_eq!(secret.expose(), &[0xab; 64]);
    secret.expose_mut()[63] = 1;
    assert_eq!(secret.expose()[62..], [0xab, 1]);
    assert_eq!(format!("{secret:?}"), "[redacted]");
    assert_eq!(SecretMemory::<32>::zeroed().expose(), &[0; 32]);
}

/// What the kernel says of the mapping that has this address.
fn flags_of(address: usize) -> String {
    let maps = std::fs::read_to_string("/proc/self/smaps").expect("Linux has it");
    let mut inside = false;
    for line in maps.lines() {
        let range = line.split_once(' ').and_then(|(range, _)| range.split_once('-'));
        let number = |text| usize::from_str_radix(text, 16).ok();
        if let Some((Some(from), Some(to))) = range.map(|(from, to)| (number(from), number(to))) {
            inside = (from..to).contains(&address);
        } else if let (true, Some(flags)) = (inside, line.strip_prefix("VmFlags:")) {
            return flags.to_owned();
        }
    }
    panic!("no mapping has {address:x}");
}

/// Proves that the kernel knows of each kind what it has to do, by its own word.
#[test]
fn each_kind_is_what_it_says() {
    for best in [Protection::Plain, Protection::Locked, Protection::Secret] {
        let secret = SecretMemory::<64>::at_most(best);
        let protection = secret.protection();
        assert!(protection <= best);
        let flags = flags_of(secret.expose().as_ptr() as usize);
        let has = |flag: &str| flags.split_whitespace().any(|one| one == flag);
        assert!(has("dd") && has("dc"), "not dumped, not inherited: {flags}");
        // Secret pages are never swapped, but not every kernel marks them as locked.
        let is_secret = protection == Protection::Secret;
        assert!(
            is_secret || has("lo") == (protection == Protection::Locked),
            "{protection:?}: {flags}"
        );
        let memory = std::fs::File::open("/proc/self/mem").expect("Linux has it");
        let read = memory.read_exact_at(&mut [0], secret.expose().as_ptr() as u64);
        assert_eq!(read.is_err(), is_secret, "{protection:?}: {read:?}");
    }
}

/// Proves that the file for a new process stays out of swap where the kernel has no secret memory.
#[test]
fn a_common_file_for_a_child_is_locked_until_its_mapping_is_dropped() {
    let (file, mapping) =
        super::shared_file::share_in_plain_memfd(&[7; 200]).expect("there is memory");
    if mapping.is_none() {
        return rustbalance_types::testing::skipped("this user cannot lock memory");
    }
    let address = || {
        let maps = std::fs::read_to_string("/proc/self/maps").expect("Linux has it");
        let line = maps.lines().find(|line| line.contains("/memfd:keys"))?;
        usize::from_str_radix(line.split_once('-')?.0, 16).ok()
    };
    let flags = flags_of(address().expect("the parent keeps the file mapped"));
    for wanted in ["lo", "dd", "dc"] {
        assert!(flags.split_whitespace().any(|flag| flag == wanted), "{wanted}: {flags}");
    }
    drop(mapping);
    assert_eq!(address(), None);
    assert_eq!(*super::read_shared(&file).expect("the descriptor keeps the file"), [7; 200]);
}

/// Do one kind of harm, in the process that [`harmed`] has started.
fn do_harm(harm: &str) {
    let mut secret = SecretMemory::<64>::zeroed();
    let first = secret.expose_mut().as_mut_ptr();
    match harm {
        "past the end" => {
            // SAFETY: none: the guard page has to stop it.
            unsafe { first.add(64).write_volatile(1) };
        }
        "below the page" => {
            // SAFETY: none: the guard page has to stop it.
            unsafe { first.sub(4096).write_volatile(1) };
        }
        "the canary" => {
            // SAFETY: the byte before the secret is on the same page, and is the canary's.
            unsafe { first.sub(1).write_volatile(first.sub(1).read_volatile() ^ 1) };
        }
        "no locked memory" => {
            setrlimit(Resource::RLIMIT_MEMLOCK, 0, 0).expect("less is allowed");
            let secret = SecretMemory::copied_from(&[7; 64]);
            assert_eq!((secret.expose(), secret.protection()), (&[7; 64], Protection::Plain));
            let passed = super::share(&[7; 10_000]).and_then(|(file, _)| super::read_shared(&file));
            assert_eq!(*passed.expect("a common file takes them"), [7; 10_000]);
        }
        other => panic!("what is {other:?}?"),
    }
}

/// How a process ends that does this, with fewer rights if `without_rights`.
fn harmed(harm: &str, without_rights: bool) -> ExitStatus {
    use std::os::unix::process::CommandExt as _;
    let mut command = Command::new(std::env::current_exe().expect("this program"));
    let test = "memory::tests::a_process_that_writes_past_a_secret_is_stopped";
    command.args(["--exact", test]).env(HARM, harm);
    if without_rights {
        command.uid(65_534).gid(65_534);
    }
    command.output().expect("it can be started").status
}

#[test]
fn a_process_that_writes_past_a_secret_is_stopped() {
    if let Ok(harm) = std::env::var(HARM) {
        return do_harm(&harm);
    }
    for (harm, signal) in [
        ("past the end", Signal::SIGSEGV),
        ("below the page", Signal::SIGSEGV),
        ("the canary", Signal::SIGABRT),
    ] {
        assert_eq!(harmed(harm, false).signal(), Some(signal as i32), "{harm}");
    }
}

/// Proves that a key can be used where nothing may be locked, and that the process knows it.
#[test]
fn without_the_right_to_lock_it_is_plain_and_says_so() {
    // Root may lock whatever its limit says.
    if !nix::unistd::geteuid().is_root() {
        return rustbalance_types::testing::skipped("this user is not root");
    }
    assert!(harmed("no locked memory", true).success());
}
