//! Secret keys are in memory where they are allowed to be, and nowhere else.
//!
//! A process of its own uses a key as the publisher does, and then says so; the test reads its
//! memory from outside (`/proc/PID/mem`), so that the search leaves no copies in it.
//!
//! ```text
//!   test: writes a key --> process: loads, derives, certifies, forgets --"done"--> test: scan
//! ```

use std::fs::{File, Permissions};
use std::io::{BufRead as _, BufReader, Write as _};
use std::os::unix::fs::{FileExt as _, PermissionsExt as _};
use std::path::Path;
use std::process::{Command, Stdio};

use rustbalance_types::clock;
use tor_hscrypto::time::TimePeriod;
use zeroize::Zeroizing;

use super::{RFC_SEED, hex, pem};
use crate::config::Unlock;
use crate::unlock::{Found, KeySource, Unlocker};
use crate::{Credentials, MasterKey, Protection, PublicPeriod, ServiceKeys, Window};

/// Environment variable that makes a test [`publish_and_wait`]: the key's file.
const KEY_FILE: &str = "RUSTBALANCE_TEST_MEMORY_KEY";

/// Makes the process keep what it must not keep: the control of the scan.
const KEEP: &str = "RUSTBALANCE_TEST_MEMORY_KEEP";

/// Makes the process open a sealed key, hand it over and lock it, as `vault lock` does.
const LOCK: &str = "RUSTBALANCE_TEST_MEMORY_LOCK";

/// What the process says when the work is done.
const WORKED: &str = "the work is done";

/// A page without content, which is longer than every secret that is searched for.
static ZERO_PAGE: [u8; 4096] = [0; 4096];

/// The periods that the process publishes for.
fn periods() -> impl Iterator<Item = TimePeriod> {
    (20_000..20_004).map(|interval| TimePeriod::from_parts(1440, interval, 12 * 3600))
}

/// The forms in which `curve25519-dalek` computes with a scalar: its bytes, five limbs of 52 bits,
/// and 64 signed digits in base 16.
fn forms(scalar: &[u8]) -> [(&'static str, Zeroizing<Vec<u8>>); 3] {
    let bit =
        |at: usize| u64::from(scalar.get(at / 8).is_some_and(|byte| byte >> (at % 8) & 1 == 1));
    let limb = |limb: usize| (0..52).map(|at| bit(limb * 52 + at) << at).sum::<u64>();
    let limbs = (0..5).flat_map(|index| limb(index).to_ne_bytes()).collect();
    let mut digits: Vec<i8> =
        scalar.iter().flat_map(|byte| [byte & 15, byte >> 4]).map(u8::cast_signed).collect();
    for at in 0..63 {
        let carry = (digits[at] + 8) >> 4;
        digits[at] -= carry << 4;
        digits[at + 1] += carry;
    }
    let digits = digits.into_iter().map(i8::cast_unsigned).collect();
    let bytes = Zeroizing::new(scalar.to_vec());
    [("bytes", bytes), ("limbs", Zeroizing::new(limbs)), ("digits", Zeroizing::new(digits))]
}

/// The expanded keys that must not be in memory but for the master's own page: those of the
/// periods, and the master's with its scalar reduced by the group's order, as no clamped scalar is.
fn forbidden(key: &MasterKey) -> Vec<Zeroizing<Vec<u8>>> {
    let blinded = |period| {
        let (_, pair, _) = key.keypair().compute_blinded_key(period).expect("it can be blinded");
        Zeroizing::new(pair.as_ref().to_secret_key_bytes().to_vec())
    };
    let reduced = Zeroizing::new(key.keypair().as_ref().to_secret_key_bytes().to_vec());
    periods().map(blinded).chain([reduced]).collect()
}

/// What the process keeps although it must not.
fn kept(key: &MasterKey) -> Vec<Zeroizing<Vec<u8>>> {
    let own = Zeroizing::new(key.to_tor_file_bytes()[32..].to_vec());
    let all = forbidden(key).into_iter().chain([own]);
    all.flat_map(|one| {
        let forms = forms(&one[..32]).map(|(_, form)| form);
        forms.into_iter().chain([Zeroizing::new(one[32..].to_vec())])
    })
    .collect()
}

/// What the process does whose memory is read, which [`scan`] has started.
fn publish_and_wait(path: &Path) {
    let open = match std::env::var_os(LOCK) {
        Some(_) => {
            open_and_lock(path);
            None
        }
        None => {
            let key = MasterKey::load(path).expect("it is a key");
            publish(&key);
            let kept = std::env::var_os(KEEP).map(|_| kept(&key));
            Some((key, kept))
        }
    };
    let memory = open.as_ref().map_or(Protection::Secret, |(key, _)| key.protection());
    writeln!(std::io::stdout(), "{WORKED}: {memory:?}").expect("somebody reads");
    // Until the test has read the memory, or has ended.
    let mut line = String::new();
    std::io::stdin().read_line(&mut line).expect("a pipe can be read");
    drop(open);
}

/// Open a sealed key, publish with it, hand it over as in an upgrade, and lock it.
fn open_and_lock(path: &Path) {
    let unlocker = Unlocker::new(Unlock::File(path.with_extension("passphrase")));
    let found = unlocker.load(&KeySource::Master(path.to_owned())).expect("it opens");
    let Found::Keys(keys) = found else { panic!("it is closed") };
    let ServiceKeys::Master(key) = &*keys else { panic!("it is no master key") };
    publish(key);
    drop(unlocker.hand_over().expect("there is memory").expect("it is open"));
    unlocker.lock();
    drop(keys);
}

/// Use the key as the publisher does, and as `key derive`.
fn publish(key: &MasterKey) {
    for period in periods() {
        let public = PublicPeriod::of(key.onion_address(), period).expect("it is an address");
        let credentials = key.period(public).expect("it can be blinded");
        credentials.certificate(clock::wall()).expect("a certificate");
    }
    let from = periods().nth(1).and_then(|period| period.range().ok()).expect("a range").start;
    let window = Window::new(from, 3, 1440, 720).expect("it is in range");
    Credentials::derive(key, window).expect("it can be blinded");
}

/// Every writable page of a process.
fn memory(pid: u32) -> Vec<u8> {
    let maps = std::fs::read_to_string(format!("/proc/{pid}/maps")).expect("its map");
    let memory = File::open(format!("/proc/{pid}/mem")).expect("its memory");
    let mut all = Vec::new();
    for line in maps.lines().filter(|line| line.contains(" rw")) {
        let (from, rest) = line.split_once('-').expect("a range");
        let (to, _) = rest.split_once(' ').expect("a range");
        let address = |text| u64::from_str_radix(text, 16).expect("hexadecimal");
        let (from, to) = (address(from), address(to));
        let mut bytes = vec![0; usize::try_from(to - from).expect("it fits")];
        // Fails for a page that is gone by now, or a device's.
        if memory.read_exact_at(&mut bytes, from).is_ok() {
            all.extend(bytes);
        }
    }
    all
}

/// A dump of a process's memory, as root takes one, with one page for each run of zero pages: these
/// are most of a dump, and a search through them takes half a minute.
fn dump(pid: u32) -> Vec<u8> {
    let directory = super::private_directory();
    let file = directory.path().join("dump");
    let output = Command::new("gcore").arg("-o").arg(&file).arg(pid.to_string()).output();
    let output = output.expect("gdb is installed");
    let dump = std::fs::read(format!("{}.{pid}", file.display()));
    let dump =
        dump.unwrap_or_else(|error| panic!("{error}: {}", String::from_utf8_lossy(&output.stderr)));
    let mut pages: Vec<&[u8]> = dump.chunks(ZERO_PAGE.len()).collect();
    pages.dedup_by(|page, before| *page == ZERO_PAGE && *before == ZERO_PAGE);
    pages.concat()
}

/// What `memory` reads of a process that has published with the key at `path`, and how often the
/// key is to be in it: once, or not at all where only that process can read the key's page. With
/// `order`, [`KEEP`] or [`LOCK`], the process does this as well.
fn scan(path: &Path, order: Option<&str>, memory: fn(u32) -> Vec<u8>) -> (Vec<u8>, usize) {
    let mut command = Command::new(std::env::current_exe().expect("this program"));
    let test = "tests::memory::the_master_is_in_memory_once_at_most_and_a_blinded_key_nowhere";
    command.args(["--exact", test, "--nocapture"]);
    command.env(KEY_FILE, path).stdin(Stdio::piped()).stdout(Stdio::piped());
    command.envs(order.map(|order| (order, "1")));
    let mut process = command.spawn().expect("it can be started");
    let output = BufReader::new(process.stdout.take().expect("it is piped"));
    let mut lines = output.lines();
    let worked = lines.by_ref().map_while(Result::ok).find(|line| line.contains(WORKED));
    let memory = memory(process.id());
    drop(process.stdin.take());
    for _ in lines {}
    let status = process.wait().expect("it is our child");
    let worked = worked.filter(|_| status.success()).unwrap_or_else(|| panic!("{status}"));
    (memory, usize::from(!worked.ends_with("Secret")))
}

/// How often `needle` is in `memory`.
fn count(memory: &[u8], needle: &[u8]) -> usize {
    memchr::memmem::find_iter(memory, needle).count()
}

/// Write a key file into a directory of its own.
fn file(contents: &[u8]) -> (tempfile::TempDir, std::path::PathBuf) {
    let mode = Permissions::from_mode(0o700);
    let directory = tempfile::Builder::new().permissions(mode).tempdir().expect("a directory");
    let path = directory.path().join("master.key");
    std::fs::write(&path, contents).expect("it is written");
    std::fs::set_permissions(&path, Permissions::from_mode(0o600)).expect("chmod");
    (directory, path)
}

/// Proves that after publishing the master's secret is in memory once at most and a period's not at
/// all, in none of the forms in which one computes with it; and, with a process that keeps them
/// all, that the scan finds each.
#[test]
fn the_master_is_in_memory_once_at_most_and_a_blinded_key_nowhere() {
    if let Some(path) = std::env::var_os(KEY_FILE) {
        return publish_and_wait(Path::new(&path));
    }
    let key = MasterKey::generate();
    let bytes = key.to_tor_file_bytes();
    let (_directory, path) = file(&bytes);
    let (scalar, prefix) = (&bytes[32..64], &bytes[64..96]);
    let (memory, once) = scan(&path, None, memory);
    let (control, _) = scan(&path, Some(KEEP), self::memory);
    assert_eq!(count(&memory, prefix), once, "the master's nonce prefix");
    assert!(count(&control, prefix) > once, "the scan finds the master's nonce prefix");
    for (form, needle) in forms(scalar) {
        let expected = if form == "bytes" { once } else { 0 };
        assert_eq!(count(&memory, &needle), expected, "the master's scalar, as {form}");
        assert!(count(&control, &needle) > expected, "the scan finds its {form}");
    }
    let secrets = forbidden(&key);
    for (index, secret) in secrets.iter().enumerate() {
        let is_master = index + 1 == secrets.len();
        for (form, needle) in forms(&secret[..32]) {
            assert_eq!(count(&memory, &needle), 0, "scalar {index}, as {form}");
            assert!(count(&control, &needle) >= 1, "the scan finds the {form} of scalar {index}");
        }
        let most = if is_master { once } else { 0 };
        assert_eq!(count(&memory, &secret[32..]), most, "nonce prefix {index}");
        assert!(count(&control, &secret[32..]) > most, "the scan finds nonce prefix {index}");
    }
}

/// Proves that a dump that root takes of the process has nothing that is secret, whatever memory
/// the kernel gives us for the master key; and that a dump does show what is in common memory.
#[test]
fn a_dump_has_nothing_that_is_secret() {
    let is_there = Command::new("gcore").output().is_ok();
    if !is_there || !nix::unistd::geteuid().is_root() {
        rustbalance_types::testing::skipped("dumps are taken by root, with gcore");
        return;
    }
    let key = MasterKey::generate();
    let bytes = key.to_tor_file_bytes();
    let (_directory, path) = file(&bytes);
    let (dumped, _) = scan(&path, None, dump);
    let (control, _) = scan(&path, Some(KEEP), dump);
    let own = Zeroizing::new(bytes[32..].to_vec());
    for (index, secret) in forbidden(&key).iter().chain([&own]).enumerate() {
        for (form, needle) in forms(&secret[..32]) {
            assert_eq!(count(&dumped, &needle), 0, "scalar {index}, as {form}");
            assert!(count(&control, &needle) >= 1, "the dump has the {form} of scalar {index}");
        }
        assert_eq!(count(&dumped, &secret[32..]), 0, "nonce prefix {index}");
        assert!(count(&control, &secret[32..]) >= 1, "the dump has nonce prefix {index}");
    }
}

/// Proves that nothing of a sealed key is left once it is locked: after it was opened, published
/// with, and handed over. [`the_master_is_in_memory_once_at_most_and_a_blinded_key_nowhere`] shows
/// that the scan finds each form.
#[cfg(feature = "sealed")]
#[test]
fn nothing_is_left_of_a_key_that_is_locked() {
    use crate::sealed::{Passphrase, SealTo, seal_at_cost};
    let key = MasterKey::generate();
    let bytes = key.to_tor_file_bytes();
    let passphrase: [u8; 16] = rand::random();
    let passphrase = passphrase.map(|byte| format!("{byte:02x}")).concat();
    let sealed = Passphrase::from_bytes(passphrase.as_bytes())
        .and_then(|passphrase| seal_at_cost(&bytes, &SealTo::Passphrase(passphrase), 4));
    let (directory, path) = file(&sealed.expect("it is sealed"));
    crate::file::create_new(&directory.path().join("master.passphrase"), passphrase.as_bytes())
        .expect("the directory is ours");
    let (memory, _) = scan(&path, Some(LOCK), memory);
    let own = Zeroizing::new(bytes[32..].to_vec());
    for (index, secret) in forbidden(&key).iter().chain([&own]).enumerate() {
        for (form, needle) in forms(&secret[..32]) {
            assert_eq!(count(&memory, &needle), 0, "scalar {index}, as {form}");
        }
        assert_eq!(count(&memory, &secret[32..]), 0, "nonce prefix {index}");
    }
    assert_eq!(count(&memory, passphrase.as_bytes()), 0, "the passphrase");
}

/// Proves that nothing of a PEM file stays in memory but the key made from it.
#[test]
fn nothing_of_a_pem_file_stays_in_memory() {
    let seed: [u8; 32] = hex(RFC_SEED);
    let text = pem(&seed);
    let (_directory, path) = file(text.as_bytes());
    let (memory, once) = scan(&path, None, memory);
    let key = MasterKey::from_pem(&text).expect("a good key");
    let bytes = key.to_tor_file_bytes();
    assert_eq!(count(&memory, &bytes[32..64]), once, "the scalar");
    assert_eq!(count(&memory, &bytes[64..96]), once, "the nonce prefix");
    // `RFC_SEED` is in this program as text; only reading the file makes its bytes.
    assert_eq!(count(&memory, &seed), 0, "the seed");
    let body = text.lines().nth(1).expect("a line of base64");
    assert_eq!(count(&memory, body.as_bytes()), 0, "the file's text");
}
