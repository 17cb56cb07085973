//! A small test program in which a test hangs, run by nextest with our default settings. Only the
//! standard library is used.

use std::path::{Path, PathBuf};
use std::process::Command;

/// One test that hangs, with a process that it has started, among others.
const SOURCE: &str = r#"
#[test]
fn a_passes() {}

#[test]
fn b_hangs() {
    let child = std::process::Command::new("tail").args(["-f", "/dev/null"]).spawn();
    let child = child.expect("there is tail").id().to_string();
    let file = std::env::var("CHILD_FILE").expect("the test has set CHILD_FILE");
    std::fs::write(file, child).expect("the file is writable");
    loop {
        std::thread::park();
    }
}

#[test]
fn c_passes() {}

#[test]
fn d_fails() {
    panic!("as it is told");
}

#[test]
#[should_panic]
fn e_panics() {
    panic!("as it shall");
}

#[test]
fn f_fails_once() {
    assert_eq!(std::env::var("NEXTEST_ATTEMPT").expect("nextest counts attempts"), "2");
}

#[test]
fn g_skips() {
    eprintln!("SKIPPED: as it is asked [g_skips]");
}
"#;

/// What the program said by way of nextest.
pub(crate) struct Answer {
    /// Its exit code.
    pub code: Option<i32>,
    /// Its output.
    pub out: String,
    /// Whether the process that the test had started is still there, if it was begun.
    pub child_runs: Option<bool>,
}

/// Our settings for all tests, with a limit of six seconds.
fn settings() -> String {
    let ours =
        std::fs::read_to_string(root().join(".config/nextest.toml")).expect("the file exists");
    assert!(!ours.contains("retries"), "no test may have a retry");
    let (general, _) = ours.split_once("[profile.commit]").expect("what names tests follows");
    let lines = general.lines().filter(|line| !line.starts_with("default-filter"));
    lines.collect::<Vec<_>>().join("\n").replace("\"60s\"", "\"3s\"")
}

/// Compile it in `directory`, and run it.
pub(crate) fn run(directory: &Path, arguments: &[&str]) -> Answer {
    let package = "[package]\nname = 'hanging'\nedition = '2024'\n[workspace]\n\
                   [lib]\npath = 'hanging.rs'\n";
    let settings = settings();
    for (name, text) in [("Cargo.toml", package), ("hanging.rs", SOURCE), ("n.toml", &settings)] {
        std::fs::write(directory.join(name), text).expect("the directory is writable");
    }
    let child_file = directory.join("child");
    let mut cargo = Command::new("cargo");
    for (name, _) in std::env::vars().filter(|(name, _)| name.starts_with("NEXTEST")) {
        cargo.env_remove(name);
    }
    let output = cargo
        .args(["nextest", "run", "--offline", "--config-file=n.toml", "--profile=logged"])
        .args(["--color=never", "--target-dir=target"])
        .args(arguments)
        .current_dir(directory)
        .env_remove("RUSTC_WORKSPACE_WRAPPER")
        .env("CHILD_FILE", &child_file)
        .output()
        .expect("there is cargo");
    let child_runs = std::fs::read_to_string(child_file).ok().map(|child| {
        let command = std::fs::read(Path::new("/proc").join(child).join("cmdline"));
        command.is_ok_and(|command| command.starts_with(b"tail"))
    });
    let out = String::from_utf8([output.stdout, output.stderr].concat()).expect("UTF-8");
    Answer { code: output.status.code(), out, child_runs }
}

/// The repository.
pub(crate) fn root() -> PathBuf {
    std::env::var_os("CARGO_MANIFEST_DIR").expect("cargo and scripts/test set it").into()
}

/// A directory below the system's for temporary files. Removed when dropped.
pub(crate) struct Directory(PathBuf);

impl Directory {
    /// A new one, which no other test of this process has.
    pub(crate) fn new(name: &str) -> Directory {
        let name = format!("rustbalance-{name}-{}", std::process::id());
        let path = std::env::temp_dir().join(name);
        std::fs::create_dir(&path).expect("nothing has this name");
        Directory(path)
    }

    /// Where it is.
    pub(crate) fn path(&self) -> &Path {
        &self.0
    }
}

impl Drop for Directory {
    fn drop(&mut self) {
        let _ = std::fs::remove_dir_all(&self.0);
    }
}
