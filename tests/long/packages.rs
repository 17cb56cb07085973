//! What `scripts/release` builds, the same from any directory: a static binary that needs nothing
//! of the system below it; the image, run as Docker and Kubernetes run it; and the package, on
//! Debian 12 and 13 and in a virtual machine.

mod contents;
mod handshake;
mod image;
mod manual;
mod systemd;
mod vm;

use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::LazyLock;

use kit::{Answer, Config, Json as _, Place, Process, Signal, assert_has, repository, send_signal};

use self::image::Image;
use crate::common::{file_ending, new_client, run, small_lab, website};

/// The time of every file in the packages: 2026-01-01.
const EPOCH: &str = "1767225600";
/// Longest wait for a service that starts without io_uring beside other work.
const READY_SECONDS_MAX: u64 = 120;

const HELLO: &str = "[[service]]\n[[service.port]]\nvirtual = 80\nhello = true\n";

/// Have the sources in `repository` build everything, into `out`. `target` is where cargo works.
fn release(repository: &Path, out: &Path, target: Option<&Path>) {
    // The tests beside this one wait for Tor networks, which must not wait for the compiler.
    let mut command = Command::new("nice");
    command.arg(repository.join("scripts/release"));
    command.arg(out).args(["--profile", "demo"]).env("SOURCE_DATE_EPOCH", EPOCH);
    // The lints' compiler is for our own builds.
    command.env_remove("RUSTC_WORKSPACE_WRAPPER");
    if let Some(target) = target {
        command.env("CARGO_TARGET_DIR", target);
    }
    run(&mut command);
}

/// What these sources make; or, in `RUSTBALANCE_RELEASE`, what `scripts/release` has made before
/// and is to be tested.
static RELEASED: LazyLock<PathBuf> = LazyLock::new(|| {
    if let Some(made) = kit::path_in("RUSTBALANCE_RELEASE") {
        return made;
    }
    let out = kit::scratch().join("packages");
    let _ = std::fs::remove_dir_all(&out);
    release(repository(), &out, None);
    out
});

/// Returns the one file that was made with this ending.
fn made(ending: &str) -> PathBuf {
    file_ending(&RELEASED, ending)
}

/// Returns a directory with the files of the static archive.
fn unpacked_archive() -> Place {
    let place = Place::new();
    place.shell(&format!("tar --strip-components=1 -xzf {:?}", made("-linux.tar.gz")));
    place
}

#[test]
fn the_static_binary_needs_nothing_of_the_system_below_it() {
    let archive = unpacked_archive();
    assert_has(&archive.shell("file rustbalance"), &["static-pie linked", "stripped"]);
    assert_has(&archive.shell("ldd rustbalance 2>&1"), &["statically linked"]);
    let said =
        archive.shell("mkdir empty; cp rustbalance empty; chroot empty /rustbalance --version");
    assert_has(&said, &[env!("CARGO_PKG_VERSION")]);
    // Without /etc/passwd and /etc/group it names them, and does not panic.
    archive.write("empty/config.toml", HELLO);
    let check = "empty /rustbalance check --config /config.toml --state-dir /state".split(' ');
    Answer::of(archive.enter(Command::new("chroot").args(check))).fails(78, &["/etc/group"]);
    // Nor does it load anything: arti looks up the group `nobody`, which /etc/group does not have.
    let script = r#"chmod 755 . && mkdir -m 700 state && chown nobody state
        printf 'passwd: files systemd\ngroup: files systemd\n' >nsswitch.conf
        cp empty/config.toml .
        chmod 644 nsswitch.conf config.toml && mount --bind nsswitch.conf /etc/nsswitch.conf
        setpriv --reuid=nobody --regid=nogroup --clear-groups \
            ./rustbalance check --config config.toml --state-dir state"#;
    run(archive.enter(Command::new("unshare").args(["--mount", "sh", "-ec", script])));
}

#[test]
fn another_directory_makes_the_same_files() {
    let (place, copy) = (Place::new(), "elsewhere/with-a-longer-name");
    place.shell(&format!(
        "mkdir --parents {copy}
         tar --create --directory={:?} --exclude=./target --exclude=./.git . |
         tar --extract --directory={copy}",
        repository()
    ));
    release(&place.path(copy), &place.path("out"), Some(&place.path("built")));
    let sums = place.read("out/SHA256SUMS");
    assert_eq!(sums, kit::read(RELEASED.join("SHA256SUMS")));
    assert!(sums.lines().count() >= 5, "{sums}");
}

#[test]
fn the_image_serves_a_page_as_docker_runs_it() {
    let lab = small_lab();
    let client = new_client(&lab, "container");
    let port = website(&lab, &[("page", b"from a container")]).address.port();
    let image = Image::unpack(&made(".oci.tar"));
    // As in packaging/container: the name of the web server is in /etc/hosts or DNS.
    image.write("etc/hosts", "127.0.0.1 web\n");
    let config = Config::new().backends([format!("web:{port}")]).port("allow_hostnames = ['web']");
    let check = |lines: &str| {
        let text = config.clone().with(lines).text(&lab.arti_toml());
        // The state is where the image's environment says.
        image.write("etc/rustbalance/rustbalance.toml", &text.replace("state_dir = \"state\"", ""));
        image.run("check --explain --config /etc/rustbalance/rustbalance.toml")
    };
    // The root of a volume, as platforms make it.
    for (owner, mode, taken) in
        [(0, "0777", false), (0, "2775", false), (0, "1777", true), (65532, "0700", true)]
    {
        image.volume(owner, mode);
        let answer = check("");
        assert_eq!(answer.code, if taken { 0 } else { 78 }, "{owner} {mode}: {answer:?}");
    }
    // As in kubernetes.yaml, on an emptyDir.
    image.volume(0, "2777");
    for (key, guard) in [("secrets", "Docker:"), ("onion", "Kubernetes:")] {
        let answer = check(&format!("trusted_group = 65532\nservice.key = '/run/{key}/main.key'"));
        assert_has(&(answer.err.clone() + &answer.ok()), &[guard]);
    }
    let doctor = image.run("doctor");
    let said = doctor.out + &doctor.err;
    let ring = said.lines().find(|line| line.contains(" io_uring ")).unwrap_or(&said);
    assert_has(ring, &["seccomp", "run on epoll"]);

    let container = image.start(&lab);
    container.wait_until("clients can come", READY_SECONDS_MAX, || {
        assert_eq!(container.ended(), None, "{}", container.log());
        image.run("status --ready").code == 0
    });
    let status = image.run("status --json").json();
    assert!(status["io"] == "epoll" && status["pid"] == 1, "{status:#}");
    let page = client.fetch_fresh(status["services"][0]["onion"].text(), 80, "/page");
    assert_eq!(container.expect(page).body, b"from a container");
    assert_eq!(docker_stop(&container), Some(0), "{}", container.log());
}

/// Sends SIGTERM to a container's first process, and waits for a drain without clients.
fn docker_stop(unshare: &Process) -> Option<i32> {
    let first = unshare.proc(&format!("task/{}/children", unshare.pid()));
    send_signal(first.trim().parse().expect("unshare has one child"), Signal::SIGTERM);
    unshare.wait(45).code()
}
