//! Finds the programs that Cargo has built. They belong to other packages than the tests, so Cargo
//! runs a test without building them, and a stale one is refused here.

use std::path::{Path, PathBuf};
use std::sync::OnceLock;

static BINARY: OnceLock<String> = OnceLock::new();

/// Chooses the binary, before its first use.
pub fn use_binary(path: &Path) {
    BINARY.set(path.display().to_string()).expect("no binary is in use yet");
}

/// Returns the binary that is tested: the chosen one, that of `RUSTBALANCE_TEST_BINARY`, or the
/// built one.
pub fn binary() -> &'static str {
    let find = || path_in("RUSTBALANCE_TEST_BINARY").unwrap_or_else(|| built("rustbalance"));
    BINARY.get_or_init(|| find().display().to_string())
}

/// Returns the path that a variable names. A relative one starts at the repository.
pub fn path_in(variable: &str) -> Option<PathBuf> {
    std::env::var_os(variable).map(|path| crate::repository().join(path))
}

/// Returns a program of this build, such as `introducer` or `examples/embed_hello`.
///
/// # Panics
/// When it is missing, or older than one of its sources.
pub fn built(name: &str) -> PathBuf {
    let program = profile_dir().join(name);
    if let Err(cause) = check(&program) {
        panic!("{}: {cause}; run `scripts/test --build`", program.display());
    }
    program
}

/// Returns a directory whose files outlast a run.
pub fn scratch() -> PathBuf {
    profile_dir().with_file_name("tmp")
}

/// `cargo build` lists a program's sources in a makefile beside it.
fn check(program: &Path) -> Result<(), String> {
    let modified = |path: &Path| path.metadata().and_then(|file| file.modified()).ok();
    let rule = std::fs::read_to_string(program.with_extension("d")).ok();
    let (built, rule) = modified(program).zip(rule).ok_or("not built")?;
    let (_, sources) = rule.split_once(": ").ok_or("its sources are not listed")?;
    let sources = sources.replace("\\ ", "\0");
    let mut sources = sources.split_whitespace().map(|source| source.replace('\0', " "));
    match sources.find(|source| modified(source.as_ref()).is_none_or(|time| time > built)) {
        Some(source) => Err(format!("older than {source}")),
        None => Ok(()),
    }
}

/// `target/debug`, or its like.
fn profile_dir() -> PathBuf {
    let program = std::env::current_exe().expect("a test program is a file");
    let build = program.ancestors().find(|folder| folder.ends_with("build"));
    build.and_then(Path::parent).expect("Cargo keeps test programs below build/").to_owned()
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::check;
    use crate::{Place, clock};

    #[test]
    fn a_program_is_refused_once_a_source_has_changed_or_is_gone() {
        let place = Place::new();
        assert_eq!(check(&place.path("program")), Err("not built".to_owned()));
        let sources = ["a.rs", "with space.rs"].map(|name| place.write(name, ""));
        let listed = sources.each_ref().map(|path| path.display().to_string().replace(' ', "\\ "));
        place.write("program.d", format!("program: {}\n", listed.join(" ")));
        let program = place.write("program", "");
        assert_eq!(check(&program), Ok(()));

        let older = Err(format!("older than {}", sources[1].display()));
        let source = std::fs::File::open(&sources[1]).expect("the file was written");
        source.set_modified(clock::wall() + Duration::from_secs(9)).expect("the file is ours");
        assert_eq!(check(&program), older);
        std::fs::remove_file(&sources[1]).expect("the file is ours");
        assert_eq!(check(&program), older);
    }
}
