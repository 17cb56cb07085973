//! The command lines of the contract are read, and wrong ones end with 64.

use clap::{CommandFactory, Parser};
use rustbalance_runtime::IoChoice;

use crate::args::EXIT_USAGE;
use crate::backend::BackendSubcommand;
use crate::descriptor::DescriptorSubcommand;
use crate::key::{KeyArgs, KeySubcommand};
use crate::turbo::TurboSubcommand;
use crate::{Cli, CliCommand, exit_code};

fn read(line: &str) -> Result<Cli, (u8, String)> {
    let words = std::iter::once("rustbalance").chain(line.split_whitespace());
    Cli::try_parse_from(words).map_err(|error| (exit_code(&error), error.to_string()))
}

/// Proves that clap's own consistency checks hold.
#[test]
fn the_definition_is_consistent() {
    Cli::command().debug_assert();
}

#[test]
fn run_takes_backends_or_a_file_or_the_built_in_page() {
    let line = "run --backend 127.0.0.1:8080 --backend unix:/run/app.sock --instances 4 --io epoll";
    let Ok(Cli { command: CliCommand::Run(run) }) = read(line) else { panic!("run is read") };
    let backends: Vec<_> = run.backend.iter().map(ToString::to_string).collect();
    assert_eq!(backends, ["127.0.0.1:8080", "unix:/run/app.sock"]);
    assert_eq!((run.instances, run.io, run.hello), (Some(4), IoChoice::Epoll, false));
    assert_eq!(run.overrides().instances, Some(4));

    let Ok(Cli { command: CliCommand::Run(run) }) = read("run --hello --state-dir /s") else {
        panic!("run --hello is read")
    };
    assert!(run.hello && run.backend.is_empty() && run.config.is_none());
    assert_eq!(run.overrides().state_dir.as_deref(), Some(std::path::Path::new("/s")));

    let Ok(Cli { command: CliCommand::Run(run) }) = read("run --config a.toml") else {
        panic!("run --config is read")
    };
    assert_eq!((run.config, run.io), (Some("a.toml".into()), IoChoice::Auto));
}

#[test]
fn the_other_commands_are_read() {
    assert!(matches!(
        read("check --config a.toml --explain"),
        Ok(Cli { command: CliCommand::Check(check) }) if check.explain
    ));
    assert!(matches!(read("doctor"), Ok(Cli { command: CliCommand::Doctor(_) })));
    assert!(matches!(
        read("key import a b"),
        Ok(Cli { command: CliCommand::Key(KeyArgs { command: KeySubcommand::Import { .. }, .. }) })
    ));
    assert!(matches!(
        read("status --json --socket /run/a.sock"),
        Ok(Cli { command: CliCommand::Status(args) }) if args.json && args.target.socket.is_some()
    ));
    assert!(matches!(
        read("backend drain 127.0.0.1:80 --service a --port 80 --socket s"),
        Ok(Cli { command: CliCommand::Backend(args) })
            if matches!(&args.command, BackendSubcommand::Drain { backend, .. }
                if backend.port == Some(80))
    ));
    assert!(matches!(
        read("backend list --json"),
        Ok(Cli { command: CliCommand::Backend(args) })
            if matches!(args.command, BackendSubcommand::List { json: true, .. })
    ));
    assert!(matches!(
        read("turbo set 4 --no-wait"),
        Ok(Cli { command: CliCommand::Turbo(args) })
            if matches!(&args.command, TurboSubcommand::Set { instances: 4, change }
                if change.no_wait)
    ));
    assert!(matches!(
        read("events -f --last 20 --json"),
        Ok(Cli { command: CliCommand::Events(args) })
            if args.follow && args.json && args.last == Some(20)
    ));
    assert!(matches!(
        read("log info,rustbalance=debug"),
        Ok(Cli { command: CliCommand::Log(args) })
            if args.level.as_deref() == Some("info,rustbalance=debug")
    ));
    #[cfg(feature = "top")]
    assert!(matches!(
        read("top --once"),
        Ok(Cli { command: CliCommand::Top(args) }) if args.once && args.every == 1
    ));
    assert!(matches!(
        read("descriptor show --json"),
        Ok(Cli { command: CliCommand::Descriptor(args) })
            if matches!(args.command, DescriptorSubcommand::Show { json: true, .. })
    ));
}

#[test]
fn a_wrong_command_line_is_64_and_says_what_to_write() {
    for (line, words) in [
        ("", "Usage"),
        ("frobnicate", "frobnicate"),
        ("run", "--config <FILE>"),
        ("run --config a.toml --hello", "cannot be used with"),
        ("run --config a.toml --backend 127.0.0.1:80", "cannot be used with"),
        ("run --hello --backend 127.0.0.1:80", "cannot be used with"),
        ("run --backend app.example:80", "host name"),
        ("run --backend ::1:80", "write [::1]:80"),
        ("run --backend 8080", "write 127.0.0.1:8080"),
        ("run --hello --instances 0", "1..=256"),
        ("run --hello --io kqueue", "write auto, uring or epoll"),
        ("key new", "<FILE>"),
        ("turbo set 0", "1..=256"),
        ("top --every 0", "1..=60"),
        ("completions csh", "bash"),
        ("backend drain", "<ADDRESS>"),
        ("status --config a --socket b", "cannot be used with"),
        ("probe", "ADDRESS.onion[:PORT]"),
        ("probe example.org", "write ADDRESS.onion or ADDRESS.onion:PORT"),
    ] {
        let (code, text) = read(line).expect_err(line);
        assert_eq!(code, EXIT_USAGE, "{line}");
        assert!(text.contains(words), "{line}: {text}");
    }
}

#[test]
fn help_and_version_are_0_and_teach() {
    for (line, words) in [
        ("--help", "run --backend 127.0.0.1:8080"),
        ("--version", env!("CARGO_PKG_VERSION")),
        ("run --help", "ready"),
        ("key --help", "onionbalance.pem"),
        ("check --help", "--explain"),
    ] {
        let (code, text) = read(line).expect_err(line);
        assert_eq!(code, 0, "{line}");
        assert!(text.contains(words), "{line}: {text}");
    }
}

/// Proves that whatever asks a running service takes the two files that `run` takes.
#[test]
fn every_command_that_asks_takes_both_files() {
    for command in [
        "status",
        "descriptor show",
        "descriptor verify",
        "backend list",
        "backend drain 127.0.0.1:80",
        "circuit close 1/2",
        "turbo off",
        "turbo status",
        "events",
        "log debug",
        "top",
        "circuit ban 1/2",
        "circuit forget 1/2",
        "doctor",
        "check",
        "admin token",
    ] {
        let line = format!("{command} --onionbalance config.yaml --config base.toml");
        assert!(read(&line).is_ok(), "{line}");
    }
    let line = "status --onionbalance config.yaml --socket s";
    assert_eq!(read(line).expect_err("one of them").0, EXIT_USAGE);
}

#[test]
fn the_help_lists_each_command_once() {
    let help = super::command().render_help().to_string();
    for command in Cli::command().get_subcommands() {
        assert_eq!(help.matches(&format!("\n  {} ", command.get_name())).count(), 1, "{command}");
    }
}

#[test]
fn each_command_of_a_guide_has_an_example() {
    let root = super::command();
    let docs = std::path::Path::new(env!("CARGO_MANIFEST_DIR")).join("../../docs");
    let folders = ["tutorials", "tasks", "runbooks"].map(|kind| docs.join(kind).read_dir());
    let pages = folders.into_iter().flat_map(|pages| pages.expect("the manual has the folder"));
    let guides: String =
        pages.flat_map(|page| std::fs::read_to_string(page.expect("a page").path())).collect();
    let mut used = 0;
    for parent in root.get_subcommands() {
        let below = parent.get_subcommands().map(|child| (format!("{parent} {child}"), child));
        let itself = (!parent.has_subcommands()).then(|| (parent.to_string(), parent));
        for (words, command) in below.chain(itself) {
            let line = format!("rustbalance {words}");
            if guides.contains(&line) || guides.contains(&format!("`{words}")) {
                let help = command.get_after_help().cloned().unwrap_or_default().to_string();
                assert!(help.contains(&format!("\n  {line}")), "{line} has no example");
                used += 1;
            }
        }
    }
    assert!(used > 40, "the guides were not read");
}
