//! The files of `packaging/` and the questions of `scripts/install`. What needs a running systemd
//! is tested in a virtual machine, by [`crate::packages`].

mod container;
mod scripts;
mod units;

use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::OnceLock;

/// A file of this repository.
fn file(path: &str) -> String {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join(path);
    std::fs::read_to_string(&path).unwrap_or_else(|error| panic!("{}: {error}", path.display()))
}

/// A directory with the package that `scripts/release` makes of the binary that is tested.
fn release() -> &'static Path {
    static RELEASE: OnceLock<PathBuf> = OnceLock::new();
    RELEASE.get_or_init(|| {
        let out = Path::new(env!("CARGO_TARGET_TMPDIR")).join("release");
        let _ = std::fs::remove_dir_all(&out);
        let made = Command::new(Path::new(env!("CARGO_MANIFEST_DIR")).join("scripts/release"))
            .arg(&out)
            .args(["--binary", env!("CARGO_BIN_EXE_rustbalance")])
            .env("RUSTBALANCE_PACK_LEVEL", "1")
            .output()
            .expect("the script can be run");
        let said = [made.stdout, made.stderr].concat();
        assert!(made.status.success(), "{}", String::from_utf8_lossy(&said));
        out
    })
}

/// The one file in the release with this ending.
fn released(ending: &str) -> PathBuf {
    let entries = std::fs::read_dir(release()).expect("it was made").flatten();
    let mut found = entries.map(|entry| entry.path()).filter(|path| {
        path.file_name().is_some_and(|name| name.to_string_lossy().ends_with(ending))
    });
    found.next().unwrap_or_else(|| panic!("no {ending} in {}", release().display()))
}

#[test]
fn the_package_has_the_alert_rules_the_grafana_dashboard_and_the_manual() {
    let dir = tempfile::tempdir().expect("a temporary directory can be made");
    let unpacked =
        Command::new("dpkg-deb").arg("--extract").arg(released(".deb")).arg(dir.path()).status();
    assert!(unpacked.expect("there is dpkg-deb").success());
    for (source, packed) in [
        ("packaging/monitoring/rustbalance.rules.yml", "examples/rustbalance.rules.yml"),
        ("packaging/monitoring/grafana.json", "examples/grafana.json"),
        ("docs", "manual"),
    ] {
        let mut diff = Command::new("diff");
        diff.args(["--recursive", "--brief"])
            .arg(Path::new(env!("CARGO_MANIFEST_DIR")).join(source));
        let said = diff.arg(dir.path().join("usr/share/doc/rustbalance").join(packed)).output();
        let said = said.expect("there is diff");
        assert!(said.status.success(), "{said:?}");
    }
    // The page on upgrades replaces the program that the package's unit runs.
    let unit = dir.path().join("usr/lib/systemd/system/rustbalance.service");
    let unit = std::fs::read_to_string(unit).expect("it is in the package");
    assert!(unit.contains("\nExecStart=/usr/bin/rustbalance "), "{unit}");
    assert!(
        file("docs/tasks/upgrade.md").contains("install -m 0755 rustbalance /usr/bin/rustbalance")
    );
}

#[test]
fn lintian_finds_no_error_in_the_package() {
    let said = Command::new("lintian")
        .args(["--fail-on", "error,warning", "--allow-root", "--no-cfg"])
        .arg(released(".deb"))
        .output()
        .expect("there is lintian: scripts/setup installs it");
    assert!(said.status.success(), "{}", String::from_utf8_lossy(&said.stdout));
}
