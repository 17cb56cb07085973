//! `rustbalance import torrc --install`: adds a torrc's services to a configuration file, and
//! copies their keys into the state directory, where the service can seal them.
//!
//! What the file has already stays, except for the package's built-in page. The file is written
//! last, and only if the service could start with it. The command can be repeated. Nothing is
//! started, and none of tor's files is changed.

use std::path::{Path, PathBuf};
use std::process::ExitCode;

use anyhow::{anyhow, ensure};
use clap::Args;
use rustbalance_config::FullConfig;
use toml::{Table, Value};
use toml_edit::DocumentMut;

use crate::args::{EXIT_CONFIG, EXIT_FAILED};
use crate::check::{self, CheckArgs};
use crate::config_file::{self, ConfigFile};
use crate::errors::Context as _;
use crate::importers::escape::printable_path;
use crate::importers::torrc::{self, TorrcImport};
use crate::key::service_directory::{ServiceDirectory, check_configured};
use crate::output::{fail, print_stdout};
use crate::package::{self, PACKAGE_FILE};
use crate::service_user::ServiceUser;

/// The directory in the state directory that has a directory for each imported service.
const KEYS_DIRECTORY: &str = "keys";

/// The settings of the process in `docs/tutorials/production.md`.
const PRODUCTION: &str = "drain_s = 60\nmemory_max = '50 %'\nadmin.listen = '127.0.0.1:9180'";

/// That tutorial's settings of a service, without those that depend on the web servers.
const PRODUCTION_SERVICE: &str = "streams_per_circuit_max = 100\npow.enabled = true";

/// The arguments of `import torrc` that write instead of printing.
#[derive(Debug, Args)]
pub(crate) struct InstallArgs {
    /// Print no configuration: add the services to the package's file, and copy their keys and
    /// authorized clients into the state directory
    #[arg(long)]
    pub(crate) install: bool,

    /// With --install: the file to add to, in place of the package's; it may be empty
    #[arg(long, value_name = "FILE", requires = "install")]
    config: Option<PathBuf>,

    /// With --install: also set proof of work, a limit of 100 streams for a circuit, the dashboard,
    /// drain_s and memory_max, as the production tutorial does
    #[arg(long, requires = "install")]
    production: bool,
}

/// A configuration file with the services of a torrc, before it is written.
struct Merged {
    file: ConfigFile,
    config: FullConfig,
    import: TorrcImport,
    /// The names of the services that the file had before, and keeps.
    own_services: Vec<String>,
}

/// Runs the command. Exits with 78 if the torrc and the file make no configuration, and with 1 if
/// the keys cannot be copied or the file cannot be written.
pub(super) fn run(torrc: &Path, without: &[String], args: &InstallArgs) -> ExitCode {
    // The merged file names the state directory, and so the place of the keys.
    let merged = Merged::new(torrc, without, args, Path::new("")).and_then(|draft| {
        Merged::new(torrc, without, args, &draft.config.state_dir.join(KEYS_DIRECTORY))
    });
    let merged = match merged {
        Ok(merged) => merged,
        Err(error) => return fail(EXIT_CONFIG, error),
    };
    merged.import.warnings.iter().for_each(|warning| eprintln!("warning: {warning}"));
    if let Err(error) = merged.install() {
        return fail(EXIT_FAILED, format_args!("{error}; the configuration was not changed"));
    }
    // Among its warnings are the web servers that the service's user cannot reach.
    let config = Some(merged.file.path().to_owned());
    check::run(&CheckArgs { config, onionbalance: None, explain: false, state_dir: None })
}

impl Merged {
    /// Adds the torrc to the file's text. The new services have their keys below `keys`.
    fn new(
        torrc: &Path,
        without: &[String],
        args: &InstallArgs,
        keys: &Path,
    ) -> anyhow::Result<Merged> {
        ensure!(
            args.config.is_some() || nix::unistd::geteuid().is_root(),
            "only root can change {PACKAGE_FILE}; run this as root, or name a file with --config"
        );
        let mut file = ConfigFile::read(args.config.as_deref().unwrap_or(Path::new(PACKAGE_FILE)))?;
        let mut before: Table = file.original().parse()?;
        let mut text = String::new();
        if before.get("service").is_some_and(package::is_built_in_page) {
            before.remove("service");
            text = file.remove_tables("service");
        }
        let own_services = service_names(&before);
        let mut import = torrc::import(torrc, without, keys, &own_services)?;
        let settings: Table = import.process.parse()?;
        check_single_onion(&before, &settings)?;

        let is_new = |name: &String| !own_services.contains(name);
        for service in import.services.iter().filter(|service| is_new(&service.name)) {
            text.push('\n');
            text.push_str(&with_defaults(&service.text, args.production)?);
        }
        // These comments say what has become of the other options.
        for comment in import.process.lines().filter(|line| line.starts_with('#')) {
            if !file.original().contains(comment) {
                text.push_str(&format!("{comment}\n"));
            }
        }
        file.append(&text)?;
        let (missing, differing) = compare(&before, &settings);
        file.merge(&missing);
        let shown = printable_path(file.path());
        let keeps = |key| format!("{shown} keeps its own {key}, which differs from the torrc's");
        import.warnings.extend(differing.into_iter().map(keeps));
        if args.production {
            file.merge(&compare(&before, &PRODUCTION.parse()?).0);
        }
        let config = package::load_text(&file.text(), file.path())
            .context("the new configuration would be wrong, and was not written")?;
        Ok(Merged { file, config, import, own_services })
    }

    /// Copies the keys, and then writes the file.
    fn install(&self) -> anyhow::Result<()> {
        let user = ServiceUser::of(&self.config.state_dir)?;
        let mut copies = Vec::new();
        for service in &self.import.services {
            let name = &service.name;
            let configured = self.config.services.iter().find(|it| it.settings.name == *name);
            let configured = configured.context("a service is missing")?;
            let key_file = self.config.key_file(configured);
            if self.own_services.contains(name) {
                let clients = configured.settings.clients_directory.as_deref();
                check_configured(&service.directory, &user, &key_file, clients)
                    .with_context(|| format!("service {name:?}"))?;
                print_stdout(&format!("{name}: configured already, and left as it is\n"));
            } else {
                copies.push((service, ServiceDirectory::read(&service.directory)?, key_file));
            }
        }
        for (service, directory, key_file) in copies {
            directory.write_as(&user, &key_file)?;
            let (name, address) = (&service.name, directory.key.onion_address());
            print_stdout(&format!("{name}: {address}, key in {}\n", printable_path(&key_file)));
            eprintln!(
                "note: tor's copy of the key in {} is still plain, also after `vault seal`; \
                 destroy it once tor no longer serves the address",
                printable_path(&service.directory)
            );
        }
        user.run(&self.config, check::would_start)?;
        if self.file.has_changes() {
            self.file.write()?;
            print_stdout(&format!("wrote {}\n", printable_path(self.file.path())));
        }
        Ok(())
    }
}

/// Returns the names that a file's `tables` give to services.
fn service_names(tables: &Table) -> Vec<String> {
    let services = tables.get("service").and_then(Value::as_array).into_iter().flatten();
    let name = |service: &Value| service.get("name")?.as_str().map(str::to_owned);
    services.filter_map(name).collect()
}

/// Fails if a service of the file or of the torrc would lose its anonymity. Single onion mode holds
/// for all services of a process.
fn check_single_onion(file: &Table, torrc: &Table) -> anyhow::Result<()> {
    let is_on = |tables: &Table| {
        tables.get("single_onion").and_then(|table| table.get("enabled")?.as_bool()) == Some(true)
    };
    let anonymous = match (is_on(file), is_on(torrc)) {
        (true, false) => "the torrc's",
        (false, true) if file.contains_key("service") => "the configuration's",
        _ => return Ok(()),
    };
    Err(anyhow!(
        "{anonymous} services are anonymous, and would be in single onion mode with the others; \
         give the torrc a process of its own, with --config"
    ))
}

/// Returns the `text` of a service. For `production`, adds the settings that it lacks.
fn with_defaults(text: &str, production: bool) -> anyhow::Result<String> {
    let mut document: DocumentMut = text.parse()?;
    if production {
        let tables: Table = text.parse()?;
        let service = tables.get("service").and_then(|list| list.get(0)?.as_table());
        let editable = document["service"][0].as_table_like_mut();
        let (service, editable) = service.zip(editable).context("a service is missing")?;
        let (mut missing, _) = compare(service, &PRODUCTION_SERVICE.parse()?);
        // OnionBalance does not publish the puzzle of an instance.
        if service.contains_key("master_onion_addresses") {
            missing.remove("pow");
        }
        config_file::merge(editable, &missing);
    }
    Ok(document.to_string())
}

/// Returns the keys of `wanted` that `present` lacks, and the dotted names of those to which it
/// gives another value.
fn compare(present: &Table, wanted: &Table) -> (Table, Vec<String>) {
    let (mut missing, mut differing) = (Table::new(), Vec::new());
    for (name, value) in wanted {
        match (present.get(name), value) {
            (None, _) => drop(missing.insert(name.clone(), value.clone())),
            (Some(Value::Table(present)), Value::Table(wanted)) => {
                let (keys, names) = compare(present, wanted);
                missing.insert(name.clone(), keys.into());
                differing.extend(names.iter().map(|key| format!("{name}.{key}")));
            }
            (Some(present), _) => differing.extend((present != value).then(|| name.clone())),
        }
    }
    (missing, differing)
}
