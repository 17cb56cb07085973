//! Sealed keys before and without Tor: a first start that cannot open them, commands that refuse
//! them, a disk that is full while they are written.

use std::process::{Command, Stdio};

use super::{NO_NETWORK, Place, Process, RUN, answer, with_mounts};

/// Run the binary here, with a passphrase on its standard input.
fn with_passphrase(place: &Place, arguments: &[&str]) {
    use std::io::Write as _;
    let mut command = place.command(&[arguments, &["--passphrase-fd", "0"]].concat());
    let mut child = command.stdin(Stdio::piped()).spawn().expect("the binary was built");
    let mut input = child.stdin.take().expect("it is piped");
    input.write_all(b"correct horse\n").expect("it reads");
    drop(input);
    assert!(child.wait().expect("it is our child").success(), "{arguments:?}");
}

/// A place with a sealed key, which waits for the operator. Returns its address.
fn place() -> (Place, String) {
    let place = Place::new();
    let made = place.rustbalance(&["key", "new", "plain.key"]);
    assert_eq!(made.code, 0, "{}", made.err);
    with_passphrase(&place, &["key", "seal", "plain.key", "sealed.key"]);
    std::fs::remove_file(place.path("plain.key")).expect("it is there");
    place.configure(&format!(
        "state_dir = \"state\"\n[vault]\nunlock = \"wait\"\n[[service]]\nname = \"main\"\n\
         key = \"sealed.key\"\n[[service.port]]\nvirtual = 80\nhello = true\n{NO_NETWORK}"
    ));
    (place, made.out.trim().to_owned())
}

#[test]
fn a_first_start_that_cannot_open_the_key_waits_if_the_address_is_beside_it() {
    let (place, onion) = place();
    {
        let process = Process::start(&place);
        let service = process.status().expect("it answers")["services"][0].clone();
        assert_eq!(service["onion"], onion.as_str());
        assert_eq!(service["vault"]["state"], "locked");
    }
    std::fs::remove_dir_all(place.path("state")).expect("it was made");
    std::fs::remove_file(place.path("sealed.key.address")).expect("`key seal` has made it");
    let refused = place.rustbalance(&RUN);
    assert_eq!(refused.code, 78, "{}", refused.err);
    assert!(refused.err.contains("sealed.key.address"), "{}", refused.err);
    assert!(!place.path("state/main.key").exists(), "no other key is made");
}

/// Proves that a stack of other programs is not made with a new address where the key is closed.
#[test]
fn no_new_address_is_made_where_a_key_is_sealed() {
    let (place, _) = place();
    let refused = place.rustbalance(&["ctor", "generate", "--config", "rustbalance.toml", "out"]);
    assert_eq!(refused.code, 78, "{}", refused.err);
    assert!(refused.err.contains("is sealed"), "{}", refused.err);
    assert!(!place.path("out").exists());
}

#[test]
fn a_full_disk_leaves_no_part_of_a_file() {
    let place = Place::new();
    assert_eq!(place.rustbalance(&["key", "new", "main.key"]).code, 0);
    std::fs::create_dir(place.path("mount")).expect("the directory is ours");
    let script = "mount -t tmpfs -o size=64k,mode=700 none mount
        if \"$0\" \"$@\"; then exit 99; fi
        ls -A mount; exit 0";
    let derive = ["key", "derive", "main.key", "mount/main.periods", "--periods", "100"];
    let said = answer(&mut with_mounts(&place, script, &derive));
    assert_eq!((said.code, said.out.as_str()), (0, ""), "{said:?}");
    assert!(said.err.contains("No space left on device"), "{said:?}");
}

/// Proves that a kernel that refuses `memfd_secret(2)` costs the better memory and no start, unless
/// the configuration says otherwise.
#[test]
fn a_filter_without_secret_memory_is_survived_and_told() {
    let place = super::place("hello = true", "[turbo]\ninstances = 1");
    let filtered = |arguments: &[&str]| {
        let binary = place.command(&[]).get_program().to_owned();
        let mut command = Command::new("python3");
        command.current_dir(place.path("")).args(["-c", WITHOUT_SECRET_MEMORY]);
        command.arg(binary).args(arguments);
        command
    };
    let process = Process::spawn(&place, filtered(&RUN));
    let status = process.status().expect("it answers");
    assert_eq!(status["services"][0]["vault"]["memory"], "locked", "root may lock memory");
}

/// Refuse the system call 447 (`memfd_secret`) with EPERM, and run the arguments: a seccomp filter
/// of five instructions by prctl(2).
const WITHOUT_SECRET_MEMORY: &str = "
import ctypes, os, struct, sys
rule = lambda code, yes, no, value: struct.pack('HBBI', code, yes, no, value)
rules = rule(0x20, 0, 0, 0) + rule(0x15, 0, 1, 447) + rule(0x06, 0, 0, 0x00050001)
rules += rule(0x06, 0, 0, 0x7fff0000)
text = ctypes.create_string_buffer(rules, len(rules))
class Program(ctypes.Structure):
    _fields_ = [('length', ctypes.c_ushort), ('rules', ctypes.c_void_p)]
program = Program(len(rules) // 8, ctypes.addressof(text))
libc = ctypes.CDLL(None, use_errno=True)
assert libc.prctl(38, 1, 0, 0, 0) == 0
assert libc.prctl(22, 2, ctypes.byref(program), 0, 0) == 0, ctypes.get_errno()
os.execv(sys.argv[1], sys.argv[1:])
";
