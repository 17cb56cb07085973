//! A statically linked binary under any nsswitch.conf. A static build of everything takes minutes,
//! so `src/main.rs` is linked with a library that makes the look-ups alone; the long tier runs the
//! released binary.

use std::process::Command;

use kit::{Answer, Place, repository};

/// In place of the crate `cli`. It looks up what arti and a backend's name make glibc look up,
/// is its own nameserver, and prints what it has found and whether a module was loaded.
const LOOK_UPS: &str = r#"
use std::net::{ToSocketAddrs, UdpSocket};
use std::sync::atomic::{AtomicBool, Ordering::SeqCst};

pub use std::alloc::System as Allocator;
pub fn refuse_huge_pages() {}

unsafe extern "C" {
    fn getgrnam(name: *const std::ffi::c_char) -> usize;
    fn getpwuid(user: u32) -> usize;
}
static ASKED: AtomicBool = AtomicBool::new(false);

pub fn main() -> std::process::ExitCode {
    let server = UdpSocket::bind("127.0.0.1:53").expect("the namespace is ours");
    std::thread::spawn(move || loop {
        let mut query = [0; 512];
        let (length, from) = server.recv_from(&mut query).expect("a query");
        ASKED.store(true, SeqCst);
        // There is no such name.
        query[2..4].copy_from_slice(&[0x81, 0x83]);
        server.send_to(&query[..length], from).expect("an answer");
    });
    unsafe { getgrnam(c"no-such-group".as_ptr()) };
    let [root, _] = [0, 61234].map(|user| unsafe { getpwuid(user) } != 0);
    let [web, _] = ["web:80", "other.invalid:80"].map(|name| name.to_socket_addrs().is_ok());
    let maps = std::fs::read_to_string("/proc/self/maps").expect("there is /proc");
    let (asked, loaded) = (ASKED.load(SeqCst), maps.contains(".so"));
    print!("root {root}, web {web}, DNS {asked}, module {loaded}");
    std::process::ExitCode::SUCCESS
}
"#;

/// Links `src/main.rs` statically, as `static` in the place.
fn link(place: &Place) {
    place.write("rustbalance_cli.rs", LOOK_UPS);
    let script = r#"rustc --edition 2024 --crate-type rlib --out-dir "$0" "$0/rustbalance_cli.rs"
        rustc --edition 2024 -C target-feature=+crt-static -o "$0/static" src/main.rs \
            --extern rustbalance_cli="$0/librustbalance_cli.rlib""#;
    let mut command = Command::new("sh");
    Answer::of(command.current_dir(repository()).args(["-ec", script]).arg(place.path(""))).ok();
}

#[test]
fn a_static_binary_loads_no_module_and_asks_dns_only_where_the_machine_does() {
    let place = Place::new();
    link(&place);
    place.write("hosts", "127.0.0.1 web\n");
    place.write("resolv.conf", "nameserver 127.0.0.1\n");
    let script = "ip link set lo up
        for file in nsswitch.conf hosts resolv.conf; do mount --bind $file /etc/$file; done
        exec ./static";
    for (hosts, asks_dns) in [
        ("hosts: files dns", true),
        ("hosts: files mdns4_minimal [NOTFOUND=return] dns myhostname", true),
        ("hosts: mymachines resolve [!UNAVAIL=return] files", true),
        ("hosts:\tdns files", true),
        ("", true),
        ("hosts: systemd compat files # dns", false),
        ("hosts: files [NOTFOUND=return] dns", false),
        ("hosts: files dns\nhosts: files", false),
        ("hosts: files [nonsense", false),
    ] {
        // `compat` is a module that glibc itself brings.
        place.write(
            "nsswitch.conf",
            format!("passwd: compat systemd\ngroup: files systemd\n{hosts}\n"),
        );
        let mut command = Command::new("unshare");
        let said =
            Answer::of(place.enter(&mut command).args(["--mount", "--net", "sh", "-ec", script]));
        let expected = format!("root true, web true, DNS {asks_dns}, module false");
        assert_eq!(said.ok(), expected, "{hosts}");
    }
}
