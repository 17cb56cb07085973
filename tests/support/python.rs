//! Programs from PyPI, for tests.

use std::path::{Path, PathBuf};
use std::process::Command;

/// Returns a directory with the programs of these packages, installed once under `name`. Skips the
/// test where they cannot be had.
pub fn programs(name: &str, packages: &[&str]) -> Option<PathBuf> {
    let installed = install(name, packages);
    if let Err(error) = &installed {
        let last = error.lines().last().unwrap_or_default();
        kit::skipped(format!("no {name} from PyPI: {last}"));
    }
    installed.ok()
}

fn install(name: &str, packages: &[&str]) -> Result<PathBuf, String> {
    let place = kit::scratch().join(name);
    let done = place.join(packages.join("+"));
    if !done.exists() {
        let run = |program: &Path, arguments: &[&str]| {
            let output = Command::new(program).args(arguments).output();
            let output = output.map_err(|error| format!("{}: {error}", program.display()))?;
            let error = String::from_utf8_lossy(&output.stderr).into_owned();
            output.status.success().then_some(()).ok_or(error)
        };
        let directory = place.to_str().ok_or("the path is not UTF-8")?;
        run(Path::new("python3"), &["-m", "venv", "--clear", directory])?;
        let install = ["install", "--quiet", "--disable-pip-version-check", "--retries=1"];
        run(&place.join("bin/pip"), &[&install[..], packages].concat())?;
        std::fs::write(&done, "").map_err(|error| error.to_string())?;
    }
    Ok(place.join("bin"))
}
