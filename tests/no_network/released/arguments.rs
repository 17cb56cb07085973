//! A program can parse a command line with the released types, embed them in its own parser, and
//! run the commands that take them.

#![expect(deprecated, reason = "the released types are what is tested")]

use std::process::ExitCode;

use clap::error::ErrorKind;
use clap::{CommandFactory as _, Parser, Subcommand};
use rustbalance::cli::args::{
    CheckArgs, Cli, CliCommand, ClusterArgs, ClusterCommand, DoctorArgs, EXIT_CONFIG, EXIT_USAGE,
    ImportArgs, ImportCommand, KeyArgs, KeyCommand, OpeningArgs, VaultArgs, VaultCommand, parse,
};
use rustbalance::cli::{check, import, key};
use support::program::Place;

fn words(line: &str) -> impl Iterator<Item = &str> {
    std::iter::once("rustbalance").chain(line.split(' '))
}

fn parsed(line: &str) -> CliCommand {
    parse(words(line)).expect(line).command
}

#[test]
fn the_released_parser_fills_the_released_types() {
    assert!(matches!(
        parsed("check --config a.toml --explain"),
        CliCommand::Check(CheckArgs { config: Some(file), onionbalance: None, explain: true })
            if file.ends_with("a.toml")
    ));
    assert!(matches!(
        parsed("doctor --json --rate 100"),
        CliCommand::Doctor(DoctorArgs { config: None, onionbalance: None, json: true })
    ));
    assert!(matches!(
        parsed("key unseal a b --passphrase-fd 3"),
        CliCommand::Key(KeyArgs { opening, command: KeyCommand::Unseal { file, out } })
            if opening.passphrase_fd == Some(3) && file.ends_with("a") && out.ends_with("b")
    ));
    assert!(matches!(
        parsed("import gobalance a.yaml"),
        CliCommand::Import(ImportArgs { command: ImportCommand::Gobalance { .. } })
    ));
    assert!(matches!(
        parsed("vault lock --all"),
        CliCommand::Vault(VaultArgs { command: VaultCommand::Lock { all: true, .. } })
    ));
    assert!(matches!(
        parsed("cluster evict b"),
        CliCommand::Cluster(ClusterArgs { command: ClusterCommand::Evict { node, .. } })
            if node == "b"
    ));
    assert!(matches!(parsed("run --hello"), CliCommand::Run(args) if args.hello));
}

#[test]
fn a_subcommand_without_a_released_variant_is_refused_by_its_name() {
    for (line, name) in [
        ("client list", "client"),
        ("speed", "speed"),
        ("key csr a --nonce 0011223344556677", "csr"),
        ("import torrc a", "torrc"),
        ("cluster approve a", "approve"),
    ] {
        let error = Cli::try_parse_from(words(line)).expect_err(line);
        assert_eq!(error.kind(), ErrorKind::InvalidSubcommand, "{line}");
        assert!(error.to_string().contains(&format!("'{name}'")), "{line}: {error}");
        assert_eq!(parse(words(line)).expect_err(line), EXIT_USAGE);
    }
}

#[test]
fn an_update_keeps_the_values_that_it_does_not_name() {
    let mut cli = Cli::parse_from(words("doctor --config a.toml"));
    cli.try_update_from(words("doctor --json")).expect("the line is right");
    assert!(
        matches!(cli.command, CliCommand::Doctor(DoctorArgs { config: Some(_), json: true, .. })),
        "{cli:?}"
    );
}

/// Proves that the released enum adds no later subcommand, whose name a program may use itself.
#[test]
fn a_program_can_flatten_the_released_subcommands_beside_its_own() {
    #[derive(Debug, Parser)]
    struct Program {
        #[command(subcommand)]
        command: ProgramCommand,
    }

    #[derive(Debug, Subcommand)]
    enum ProgramCommand {
        Upgrade,
        #[command(flatten)]
        Released(Box<CliCommand>),
    }

    Program::command().debug_assert();
    assert!(matches!(Program::parse_from(words("upgrade")).command, ProgramCommand::Upgrade));
    assert!(matches!(
        Program::parse_from(words("status --json")).command,
        ProgramCommand::Released(command) if matches!(*command, CliCommand::Status(_))
    ));
}

#[test]
fn the_released_functions_run_their_commands() {
    let place = Place::new();
    let command = KeyCommand::New { file: place.path("main.key") };
    assert_eq!(key::run(&KeyArgs { opening: OpeningArgs::default(), command }), ExitCode::SUCCESS);
    assert!(place.path("main.key").exists());

    place.configure(
        "state_dir = \"state\"\n[[service]]\nkey = \"main.key\"\n[[service.port]]\nvirtual = 80\n\
         hello = true\n",
    );
    let check = |file| {
        check::run(&CheckArgs {
            config: Some(place.path(file)),
            onionbalance: None,
            explain: false,
        })
    };
    assert_eq!(check("rustbalance.toml"), ExitCode::SUCCESS);
    assert_eq!(check("absent.toml"), ExitCode::from(EXIT_CONFIG));

    let command = ImportCommand::Onionbalance { file: place.path("absent.yaml") };
    assert_eq!(import::run(&ImportArgs { command }), ExitCode::from(EXIT_CONFIG));
}
