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
use std::sync::OnceLock;

use image::Image;
use rustbalance_lab::{Lab, Size, wait_until};

/// The time of every file in the packages: 2026-01-01.
const EPOCH: &str = "1767225600";
/// Longest wait for a service that starts without io_uring beside other work.
const READY_SECONDS_MAX: u64 = 120;

/// Run a command to its end; its output, both streams.
fn run(command: &mut Command) -> String {
    let output = command.output().unwrap_or_else(|error| panic!("{command:?}: {error}"));
    let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    assert!(output.status.success(), "{command:?}\n{text}");
    text
}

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

/// What these sources make, built once; or, in `RUSTBALANCE_RELEASE`, what `scripts/release` has
/// made before and is to be tested.
fn released() -> &'static Path {
    static RELEASED: OnceLock<PathBuf> = OnceLock::new();
    RELEASED.get_or_init(|| {
        if let Some(made) = std::env::var_os("RUSTBALANCE_RELEASE") {
            return made.into();
        }
        let out = Path::new(env!("CARGO_TARGET_TMPDIR")).join("packages");
        let _ = std::fs::remove_dir_all(&out);
        release(Path::new(env!("CARGO_MANIFEST_DIR")), &out, None);
        out
    })
}

/// The one file that was made with this ending.
fn made(ending: &str) -> PathBuf {
    let entries = std::fs::read_dir(released()).expect("it was made").flatten();
    let mut found = entries.map(|entry| entry.path());
    let found = found.find(|path| path.to_string_lossy().ends_with(ending));
    found.unwrap_or_else(|| panic!("no {ending} in {}", released().display()))
}

/// Returns a directory with the files of the static archive.
fn unpacked_archive() -> tempfile::TempDir {
    let dir = tempfile::tempdir().expect("a temporary directory can be made");
    run(Command::new("tar")
        .args(["--strip-components=1", "-xzf"])
        .arg(made("-linux.tar.gz"))
        .arg("-C")
        .arg(dir.path()));
    dir
}

#[test]
fn the_static_binary_needs_nothing_of_the_system_below_it() {
    let dir = unpacked_archive();
    let root = dir.path();
    let binary = root.join("rustbalance");
    let said = run(Command::new("file").arg(&binary));
    assert!(said.contains("static-pie linked") && said.contains("stripped"), "{said}");
    let said = run(Command::new("ldd").arg(&binary));
    assert!(said.contains("statically linked"), "{said}");
    let empty = root.join("empty");
    std::fs::create_dir(&empty).expect("it is writable");
    std::fs::copy(&binary, empty.join("rustbalance")).expect("there is room");
    let said = run(Command::new("chroot").arg(&empty).args(["/rustbalance", "--version"]));
    assert!(said.contains(env!("CARGO_PKG_VERSION")), "{said}");
    // Without /etc/passwd and /etc/group it names them, and does not panic.
    let config = "[[service]]\n[[service.port]]\nvirtual = 80\nhello = true\n";
    std::fs::write(empty.join("config.toml"), config).expect("the new root is writable");
    let arguments = ["/rustbalance", "check", "--config", "/config.toml", "--state-dir", "/state"];
    let refused = Command::new("chroot").arg(&empty).args(arguments).output().expect("chroot runs");
    assert_eq!(refused.status.code(), Some(78), "{refused:?}");
    assert!(String::from_utf8_lossy(&refused.stderr).contains("/etc/group"), "{refused:?}");
    // Nor does it load anything: arti looks up the group `nobody`, which /etc/group does not have.
    let script = r#"chmod 755 . && mkdir -m 700 state && chown nobody state
        printf 'passwd: files systemd\ngroup: files systemd\n' >nsswitch.conf
        printf '[[service]]\n[[service.port]]\nvirtual = 80\nhello = true\n' >config.toml
        chmod 644 nsswitch.conf config.toml && mount --bind nsswitch.conf /etc/nsswitch.conf
        setpriv --reuid=nobody --regid=nogroup --clear-groups \
            ./rustbalance check --config config.toml --state-dir state"#;
    run(Command::new("unshare").current_dir(root).args(["--mount", "sh", "-ec", script]));
}

#[test]
fn another_directory_makes_the_same_files() {
    let dir = tempfile::tempdir().expect("a temporary directory can be made");
    let (copy, out) = (dir.path().join("elsewhere/with-a-longer-name"), dir.path().join("out"));
    std::fs::create_dir_all(&copy).expect("it is writable");
    let sources = format!(
        "cd {} && tar --create --exclude=./target --exclude=./.git . |
         tar --extract --directory={}",
        env!("CARGO_MANIFEST_DIR"),
        copy.display()
    );
    run(Command::new("sh").args(["-c", &sources]));
    release(&copy, &out, Some(&dir.path().join("built")));
    let sums = |path: &Path| std::fs::read_to_string(path.join("SHA256SUMS")).expect("it is made");
    assert_eq!(sums(&out), sums(released()));
    assert!(sums(&out).lines().count() >= 5, "{}", sums(&out));
}

#[test]
fn the_image_serves_a_page_as_docker_runs_it() {
    let lab = Lab::shared(Size::Small).expect("a lab can be had");
    let client = lab.client("container").expect("a client starts");
    let site = tempfile::tempdir().expect("a temporary directory can be made");
    std::fs::write(site.path().join("page"), "from a container").expect("it is writable");
    let nginx = lab.nginx(site.path()).expect("nginx starts");
    let port = nginx.address.port();
    let image = Image::unpack(&made(".oci.tar"));
    // As in packaging/container: the name of the web server is in /etc/hosts or DNS.
    image.write("etc/hosts", "127.0.0.1 web\n");
    let config = |key: &str| {
        format!(
            "{key}\n[[service.port]]\nvirtual = 80\nbackends = [\"web:{port}\"]\n\
             allow_hostnames = [\"web\"]\n[turbo]\ninstances = 2\n{}",
            lab.arti_toml()
        )
    };
    let told = |top: &str, key: &str| {
        let text = format!("{top}\n[[service]]\nname = \"main\"\n{}", config(key));
        image.write("etc/rustbalance/rustbalance.toml", &text);
        image.run(&["check", "--explain", "--config", "/etc/rustbalance/rustbalance.toml"])
    };
    // The root of a volume, as platforms make it.
    for (owner, mode, taken) in
        [(0, "0777", false), (0, "2775", false), (0, "1777", true), (65532, "0700", true)]
    {
        image.volume(owner, mode);
        let (code, said) = told("", "");
        assert_eq!(code, Some(if taken { 0 } else { 78 }), "{owner} {mode}: {said}");
    }
    // As in kubernetes.yaml, on an emptyDir.
    image.volume(0, "2777");
    for (key, guard) in [("secrets", "Docker:"), ("onion", "Kubernetes:")] {
        let (code, said) = told("trusted_group = 65532", &format!("key = \"/run/{key}/main.key\""));
        assert!(code == Some(0) && said.contains(guard), "{said}");
    }
    let (_, said) = image.run(&["doctor"]);
    let ring = said.lines().find(|line| line.contains(" io_uring ")).unwrap_or(&said);
    assert!(ring.contains("seccomp") && ring.contains("run on epoll"), "{said}");

    let mut running = image.start(&lab);
    wait_until("clients can come", READY_SECONDS_MAX, || {
        assert!(running.child.try_wait().expect("our child").is_none(), "{}", running.log.text());
        (image.run(&["status", "--ready"]).0 == Some(0)).then_some(())
    })
    .unwrap_or_else(|error| panic!("{error}\n{}", running.log.text()));
    let status = image.status();
    assert_eq!((&status["io"], &status["pid"]), (&"epoll".into(), &1.into()), "{status:#}");
    let onion = status["services"][0]["onion"].as_str().expect("it has one");
    let answer = client.fetch_fresh(onion, 80, "/page");
    let answer = answer.unwrap_or_else(|error| panic!("{error:#}\n{}", running.log.text()));
    assert_eq!(answer.body, b"from a container");
    // `docker stop`.
    assert_eq!(running.stop().code(), Some(0), "{}", running.log.text());
}
