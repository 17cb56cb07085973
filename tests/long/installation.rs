//! The files of `packaging/` and the questions of `scripts/install`. What needs a running systemd
//! is tested in a virtual machine, by [`crate::packages`].

mod container;
mod scripts;
mod units;

use std::path::PathBuf;
use std::process::Command;
use std::sync::LazyLock;

use kit::{Place, assert_has, repository};

use crate::common::{file_ending, run};

/// The package that `scripts/release` makes of the binary that is tested.
static PACKAGE: LazyLock<PathBuf> = LazyLock::new(|| {
    let out = kit::scratch().join("release");
    let _ = std::fs::remove_dir_all(&out);
    let mut release = Command::new(repository().join("scripts/release"));
    run(release.arg(&out).args(["--binary", kit::binary()]).env("RUSTBALANCE_PACK_LEVEL", "1"));
    file_ending(&out, ".deb")
});

/// Returns a file of this repository.
fn file(path: &str) -> String {
    kit::read(repository().join(path))
}

#[test]
fn the_package_has_the_alert_rules_the_grafana_dashboard_and_the_manual() {
    let place = Place::new();
    run(Command::new("dpkg-deb").arg("--extract").arg(&*PACKAGE).arg(place.path("")));
    for (source, packed) in [
        ("packaging/monitoring/rustbalance.rules.yml", "examples/rustbalance.rules.yml"),
        ("packaging/monitoring/grafana.json", "examples/grafana.json"),
        ("docs", "manual"),
    ] {
        let both =
            [repository().join(source), place.path("usr/share/doc/rustbalance").join(packed)];
        run(Command::new("diff").args(["--recursive", "--brief"]).args(both));
    }
    // The page on upgrades replaces the program that the package's unit runs.
    let unit = place.read("usr/lib/systemd/system/rustbalance.service");
    assert_has(&unit, &["\nExecStart=/usr/bin/rustbalance "]);
    assert_has(
        &file("docs/tasks/upgrade.md"),
        &["install -m 0755 rustbalance /usr/bin/rustbalance"],
    );
}

#[test]
fn lintian_finds_no_error_in_the_package() {
    let options = ["--fail-on", "error,warning", "--allow-root", "--no-cfg"];
    run(Command::new("lintian").args(options).arg(&*PACKAGE));
}
