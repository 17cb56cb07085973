//! What the scripts promise: a test that hangs is ended and named, skipped tests are counted,
//! warnings fail only in CI, and dpkg is not needed. Only the standard library is used, so that
//! `scripts/test` need not build anything for it.

#[path = "scripts/hanging.rs"]
mod hanging;

use std::io::Read as _;
use std::path::{Path, PathBuf};
use std::process::{Command, Output};

use hanging::{Directory, root, run};

/// Each has one thread.
const SHELLCHECKS_AT_ONCE: usize = 4;

/// Run commands of bash with what the scripts share.
fn bash(directory: &Path, commands: &str) -> (bool, String) {
    let library = root().join("scripts/lib.sh");
    let sysroot = Command::new("rustc").args(["--print", "sysroot"]).output();
    let sysroot = String::from_utf8(sysroot.expect("there is a compiler").stdout).expect("UTF-8");
    let output = Command::new("bash")
        .args(["-euo", "pipefail", "-c", &format!("source \"$0\"\n{commands}")])
        .arg(library)
        .current_dir(directory)
        .env("RUSTC_WORKSPACE_WRAPPER", Path::new(sysroot.trim()).join("bin/clippy-driver"))
        .env_remove("CLIPPY_ARGS")
        .env_remove("CARGO_TARGET_DIR")
        .output();
    let Output { status, stdout, stderr } = output.expect("there is bash");
    let text = [stdout, stderr].concat();
    (status.success(), String::from_utf8(text).expect("UTF-8"))
}

/// What scripts/test reads from this output: tests passed and failed, the names of those that have
/// failed, and why some were skipped.
fn read(directory: &Directory, out: &str) -> String {
    std::fs::write(directory.path().join("log"), out).expect("the directory is writable");
    let commands = "echo $(sum_of passed log) $(sum_of failed log) \\
        / $(failed_of log) / $(reasons_of SKIPPED log)";
    let (worked, said) = bash(directory.path(), commands);
    assert!(worked, "{said}");
    said.trim().to_owned()
}

#[test]
fn the_threads_of_a_core_count_once() {
    let directory = Directory::new("cores");
    let count = |cpus: u16, lscpu: &str| {
        let commands =
            format!("nproc() {{ echo {cpus}; }}; lscpu() {{ {lscpu}; }}; physical_cores");
        bash(directory.path(), &commands).1
    };
    let two_sockets = "printf '%s\\n' '# Socket,Core' {0,1},{0..15} {0,1},{0..15}";
    assert_eq!(count(64, two_sockets), "32\n");
    assert_eq!(count(4, two_sockets), "4\n", "the process may use only some CPUs");
    assert_eq!(count(64, "false"), "64\n");
}

/// Run all tests of the small program, so many at a time.
fn one_hangs(threads: &str) {
    let directory = Directory::new(&format!("hanging-{threads}"));
    let answer = run(directory.path(), &["--test-threads", threads]);
    let out = &answer.out;
    assert_eq!(answer.code, Some(100), "{out}");
    assert_eq!(answer.child_runs, Some(false), "what it had started is ended with it");
    assert!(out.lines().any(|line| line.contains("TIMEOUT") && line.ends_with("b_hangs")), "{out}");
    for line in ["test a_passes ... ok", "test c_passes ... ok", "test e_panics - should panic"] {
        assert_eq!(out.matches(line).count(), 1, "{line}: {out}");
    }
    assert_eq!(out.matches("test d_fails ... FAILED").count(), 1, "it has no retry: {out}");
    let expected = "4 3 / b_hangs d_fails f_fails_once / as it is asked";
    assert_eq!(read(&directory, out), expected, "{out}");
    let (_, panics) = bash(directory.path(), "panics_of log");
    assert!(panics.contains("panicked at") && panics.contains("as it is told"), "{panics}");
}

#[test]
fn a_test_that_hangs_is_ended_by_its_name_and_the_others_run() {
    one_hangs("1");
}

#[test]
fn a_test_that_hangs_beside_others_is_ended_by_its_name() {
    one_hangs("2");
}

#[test]
fn without_a_test_that_hangs_nothing_is_changed() {
    let directory = Directory::new("not-hanging");
    let answer = run(directory.path(), &["_passes"]);
    assert_eq!(answer.code, Some(0), "{}", answer.out);
    assert_eq!(read(&directory, &answer.out), "2 0 / /", "{}", answer.out);
}

#[test]
fn what_was_skipped_is_counted_by_reason() {
    let directory = Directory::new("skipped");
    let log = "test a ... SKIPPED: there is no ring (EPERM) [main]\nok\n\
               SKIPPED: there is no ring (EPERM) [b::c]\ntest b::c ... ok\n\
               SKIPPED: this user is not root [d]\n\
               SKIPPED IN PART: no mounts [e]\ntest result: ok. 5 passed; 0 failed\n";
    std::fs::write(directory.path().join("log"), log).expect("the directory is writable");
    let commands = "for words in SKIPPED 'SKIPPED IN PART'; do
        mapfile -t all < <(reasons_of \"$words\" log)
        printf '%d: %s\n' ${#all[@]} \"$(counted \"${all[@]}\")\"
    done";
    let expected = "3: 2 x there is no ring (EPERM); this user is not root\n1: no mounts\n";
    assert_eq!(bash(directory.path(), commands), (true, expected.to_owned()));
}

#[test]
fn an_installation_leaves_enabled_only_what_was_enabled_before() {
    let directory = Directory::new("enabled");
    let commands = "mkdir -p etc/rc2.d etc/systemd/system/{multi-user,timers,getty}.target.wants
        enable() { for link; do ln -s /nowhere etc/$link; done; }
        units=systemd/system
        enable rc2.d/S01ssh $units/multi-user.target.wants/ssh.service
        before=$(boot_links etc)
        enable rc2.d/S01tor $units/multi-user.target.wants/tor.service
        enable $units/timers.target.wants/a.timer $units/getty.target.wants/getty@tty1.service
        disable_new_links '' etc \"$before\"
        find etc -type l -printf '%f\\n' | LC_ALL=C sort | xargs";
    let left = "K01tor S01ssh getty@tty1.service ssh.service\n";
    assert_eq!(bash(directory.path(), commands), (true, left.to_owned()));
}

#[test]
fn a_warning_of_the_compiler_or_of_a_lint_fails_each_time() {
    let directory = Directory::new("warning");
    let write = |name: &str, text: &str| {
        std::fs::write(directory.path().join(name), text).expect("the directory is writable");
    };
    let package = "[package]\nname = \"small\"\nedition = \"2024\"\n[workspace]\n";
    write("Cargo.toml", &format!("{package}[lib]\npath = \"small.rs\"\n"));
    let check = "without_warnings cargo check --offline";
    for (code, lint) in [
        ("pub fn f() { let five = 5; }", "unused variable"),
        ("pub fn f() -> u8 { return 5; }", "needless_return"),
    ] {
        write("small.rs", code);
        for turn in ["compiled", "as compiled before"] {
            let (passes, said) = bash(directory.path(), check);
            assert!(!passes && said.contains(lint), "{turn}: {said}");
        }
    }
    write("small.rs", "pub fn f() -> u8 { 5 }");
    let (passes, said) = bash(directory.path(), check);
    assert!(passes, "{said}");
}

/// Makes a small workspace with copies of `scripts/test` and `.ci/run`. The compiler, clippy and
/// rustfmt are the real ones; `scripts/setup` and cargo-deny are stand-ins.
const SMALL_WORKSPACE: &str = r#"mkdir .ci .cargo scripts tests examples bin
    for file in .ci/run .cargo/config.toml scripts/test scripts/lib.sh; do
        cp "$REPO/$file" "$file"
    done
    printf '#!/bin/sh\n' | tee scripts/setup >bin/cargo-deny
    chmod +x scripts/setup bin/*
    echo >tests/scripts.rs
    echo 'fn main() {}' >examples/small_one.rs
    printf '%s\n' '[package]' 'name = "small"' 'edition = "2024"' 'rust-version = "1.85"' \
        'autotests = false' '[lib]' 'path = "small.rs"' '[workspace]' \
        '[[test]]' 'name = "scripts"' 'test = false' >Cargo.toml
    cargo generate-lockfile --offline"#;

#[test]
fn a_lint_or_the_format_fails_ci_and_not_the_readmes_command_which_shares_cargos_build() {
    let directory = Directory::new("strict");
    let run = |code: &str, command: &str| {
        let file = directory.path().join("small.rs");
        if std::fs::read_to_string(&file).ok().as_deref() != Some(code) {
            std::fs::write(file, code).expect("the file is writable");
        }
        let environment = "unset CI RUSTC_WORKSPACE_WRAPPER; PATH=$PWD/bin:$PATH";
        bash(directory.path(), &format!("{environment} {command}"))
    };
    let (is_made, said) = bash(directory.path(), SMALL_WORKSPACE);
    assert!(is_made, "{said}");
    for (code, complaint) in [
        ("pub fn f() {\n    let five = 5;\n}\n", "unused variable"),
        // clippy denies this one by default.
        ("pub fn f(a: u8) -> bool {\n    a == a\n}\n", "eq_op"),
        ("pub  fn  f() {}\n", "FAIL  format"),
    ] {
        let (passes, said) = run(code, "scripts/test --build");
        assert!(passes, "{said}");
        let (passes, said) = run(code, "cargo build");
        assert!(passes && !said.contains("Compiling"), "the build is not shared: {said}");
        let (passes, said) = run(code, ".ci/run --build");
        assert!(!passes && said.contains(complaint), "{said}");
    }
    let (passes, said) = run("pub fn f() {}\n", ".ci/run --build");
    assert!(passes, "{said}");
    // A test that a plain `cargo test` leaves out is linted too.
    let left_out = directory.path().join("tests/scripts.rs");
    std::fs::write(left_out, "fn unused() {}\n").expect("the file is writable");
    let (passes, said) = run("pub fn f() {}\n", ".ci/run --build");
    assert!(!passes && said.contains("FAIL  build"), "{said}");
}

/// Runs a copy of `.ci/run` without cargo-deny, and with stand-ins for the programs it calls.
#[test]
fn ci_fails_if_it_cannot_check_licences() {
    let run_ci = |micromamba: &str, cargo: &str| {
        let directory = Directory::new("licences");
        let commands = format!(
            r#"mkdir .ci scripts bin
            cp "$REPO/.ci/run" .ci/run
            for name in bash cp dirname install timeout; do ln -s "$(command -v "$name")" bin/; done
            printf '#!/bin/sh\n%s\n' 'echo tested' >scripts/test
            printf '#!/bin/sh\n%s\n' '{cargo}' >bin/cargo
            printf '#!/bin/sh\n%s\n' '{micromamba}' >bin/micromamba
            chmod +x scripts/test bin/cargo bin/micromamba
            PATH=$PWD/bin .ci/run"#
        );
        bash(directory.path(), &commands)
    };
    // The installation fails, or puts the program outside of PATH.
    for installer in ["exit 1", "exit 0"] {
        let (passes, output) = run_ci(installer, installer);
        assert!(!passes && output.contains("licences and sources cannot be checked"), "{output}");
    }
    let tested = (true, "tested\n".to_owned());
    assert_eq!(run_ci("exit 1", "cp bin/cargo bin/cargo-deny"), tested);
    assert_eq!(run_ci("install -D bin/cargo target/cargo-deny/bin/cargo-deny", "exit 1"), tested);
}

/// The stand-in for cargo-deny fails, so the script must not have reached it.
#[test]
fn a_check_of_advisories_without_their_database_says_that_it_has_skipped() {
    let directory = Directory::new("advisories");
    let commands = r#"ln -s "$(type -P false)" cargo-deny
        PATH=$PWD:$PATH "$REPO/scripts/check-advisories" "$PWD/nothing" >log 2>errors
        reasons_of SKIPPED log"#;
    let (passes, output) = bash(directory.path(), commands);
    assert!(passes && output.starts_with("no advisory was checked, because "), "{output}");
}

/// Asks for the packages of `scripts/test`, with a PATH that has this machine's programs but no
/// dpkg.
#[test]
fn without_dpkg_the_programs_suffice_and_only_missing_ones_are_named() {
    let directory = Directory::new("no-dpkg");
    let link = r#"mkdir bin
        for folder in ${PATH//:/ }; do ln -s "$folder"/* bin/ 2>/dev/null || true; done
        rm --force bin/dpkg* bin/apt* bin/sudo"#;
    let (is_made, said) = bash(directory.path(), link);
    assert!(is_made, "{said}");
    let ensure = r#"PATH=$PWD/bin
        ensure_packages "${PACKAGES_TO_BUILD[@]}" "${PACKAGES_TO_RUN[@]}" \
            "${PACKAGES_OF_PEERS[@]}" "${PACKAGES_OF_CHECKS[@]}""#;
    assert_eq!(bash(directory.path(), ensure), (true, String::new()));
    std::fs::remove_file(directory.path().join("bin/ip")).expect("the link exists");
    let (passes, said) = bash(directory.path(), ensure);
    assert!(!passes && said.ends_with("again: iproute2\n"), "{said}");
    // pkg-config looks for OpenSSL in an empty directory.
    let (passes, said) = bash(
        directory.path(),
        &format!("export PKG_CONFIG_LIBDIR=$PWD PKG_CONFIG_PATH=; {ensure}"),
    );
    assert!(!passes && said.ends_with("again: libssl-dev iproute2\n"), "{said}");
}

#[test]
fn only_a_package_of_debian_12_has_the_plain_revision() {
    let directory = Directory::new("suffix");
    for (system, suffix) in [
        ("ID=debian\nVERSION_CODENAME=bookworm\n", ""),
        ("ID=debian\nVERSION_CODENAME=trixie\n", "+trixie\n"),
        ("ID=ubuntu\nVERSION_CODENAME=\"noble\"\n", "+noble\n"),
        ("ID=debian\n", "+local\n"),
    ] {
        std::fs::write(directory.path().join("os-release"), system)
            .expect("the directory is writable");
        assert_eq!(bash(directory.path(), "package_suffix os-release"), (true, suffix.to_owned()));
    }
}

/// Files below `directory` that a shell runs, by their first line, and what they read in.
fn shell_scripts(directory: &Path, found: &mut Vec<PathBuf>) {
    for entry in std::fs::read_dir(directory).expect("the directory is readable").flatten() {
        let (path, name) = (entry.path(), entry.file_name());
        let kind = entry.file_type().expect("the file system tells");
        if kind.is_dir() && name != "target" && name != ".git" && name != "node_modules" {
            shell_scripts(&path, found);
        } else if kind.is_file() {
            let mut start = [0; 64];
            let file = std::fs::File::open(&path);
            let length = file.and_then(|mut file| file.read(&mut start)).unwrap_or(0);
            let start = String::from_utf8_lossy(&start[..length]);
            let first = start.lines().next().unwrap_or_default();
            if (first.starts_with("#!") && first.ends_with("sh"))
                || first.contains("shellcheck shell")
            {
                found.push(path);
            }
        }
    }
}

#[test]
fn shellcheck_finds_nothing_in_any_script() {
    let mut scripts = Vec::new();
    shell_scripts(&root(), &mut scripts);
    assert!(scripts.len() > 15, "{scripts:?}");
    std::thread::scope(|scope| {
        for some in scripts.chunks(scripts.len().div_ceil(SHELLCHECKS_AT_ONCE)) {
            scope.spawn(move || shellcheck(some));
        }
    });
}

fn shellcheck(scripts: &[PathBuf]) {
    let said = Command::new("shellcheck")
        .args(["--external-sources", "--source-path=SCRIPTDIR", "--color=never", "--source-path"])
        .arg(root())
        .args(scripts)
        .output()
        .expect("there is shellcheck: scripts/setup installs it");
    assert!(said.status.success(), "{}", String::from_utf8_lossy(&said.stdout));
}

#[test]
fn a_step_succeeds_where_its_time_cannot_be_stored() {
    let directory = Directory::new("read-only");
    let commands = "STEP_TIMES=/dev/null/times; remember_seconds step 5; remembered_seconds step 9";
    assert_eq!(bash(directory.path(), commands), (true, "9\n".to_owned()));
}
