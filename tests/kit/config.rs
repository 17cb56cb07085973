//! The configuration of a process, and how the process is started.

use std::fmt;
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;

use toml::{Table, Value};

use crate::{Lab, NO_NETWORK, Place, Process, Program, or_panic};

/// Settings, to which each method adds. Its text is the configuration file.
///
/// That text leads to no Tor network; a start beside a lab puts the lab's in.
#[derive(Clone, Debug)]
pub struct Config {
    tables: Table,
    binary: Option<PathBuf>,
    arguments: Vec<String>,
    environment: Vec<(String, String)>,
    group: Option<u32>,
    network: Option<String>,
    log_file: Option<PathBuf>,
}

impl Default for Config {
    fn default() -> Config {
        Config::new()
    }
}

impl Config {
    /// Returns two instances with the service `main`, whose port 80 has the built-in page.
    pub fn new() -> Config {
        let service = "[[service]]\nname = 'main'\n[[service.port]]\nvirtual = 80\nhello = true";
        Config::bare().with(service).instances(2)
    }

    /// Returns nothing but the state directory `state`.
    pub fn bare() -> Config {
        let tables = parse("state_dir = 'state'");
        Config {
            tables,
            binary: None,
            arguments: Vec::new(),
            environment: Vec::new(),
            group: None,
            network: None,
            log_file: None,
        }
    }

    /// Merges TOML in. `[service]` and `[service.port]` mean the first service and its first port,
    /// `[[service]]` and `[[service.port]]` add one, and any other value replaces the earlier one.
    #[must_use]
    #[track_caller]
    pub fn with(mut self, lines: impl AsRef<str>) -> Config {
        merge(&mut self.tables, parse(lines.as_ref()));
        self
    }

    /// Sets a key, such as `service.key`, to a string: a path or an address.
    #[must_use]
    pub fn set(self, key: &str, value: impl fmt::Display) -> Config {
        self.with(format!("{key} = {}", Value::from(value.to_string())))
    }

    /// Merges lines into the first service.
    #[must_use]
    #[track_caller]
    pub fn service(self, lines: impl fmt::Display) -> Config {
        self.with(format!("[service]\n{lines}"))
    }

    /// Merges lines into the first port.
    #[must_use]
    #[track_caller]
    pub fn port(self, lines: impl fmt::Display) -> Config {
        self.with(format!("[service.port]\n{lines}"))
    }

    /// Sets the number of instances.
    #[must_use]
    pub fn instances(self, count: usize) -> Config {
        self.with(format!("turbo.instances = {count}"))
    }

    /// Gives the first port these backends, as addresses or inline tables. None leave it as it is.
    #[must_use]
    pub fn backends(self, backends: impl IntoIterator<Item: fmt::Display>) -> Config {
        let entry = |text: String| if text.starts_with('{') { text } else { format!("{text:?}") };
        let list = Vec::from_iter(backends.into_iter().map(|one| entry(one.to_string())));
        if list.is_empty() { self } else { self.port(format!("backends = [{}]", list.join(", "))) }
    }

    /// Adds a port with one backend to the first service.
    #[must_use]
    pub fn add_port(self, port: u16, backend: impl fmt::Display) -> Config {
        self.with(format!("[[service.port]]\nvirtual = {port}\nbackends = ['{backend}']"))
    }

    /// Adds a listener for port 80, which needs no Tor.
    #[must_use]
    pub fn listen(self, address: impl fmt::Display) -> Config {
        self.with(format!("[[listen]]\naddress = '{address}'\nvirtual = 80"))
    }

    /// Sets arti's mode of vanguards.
    #[must_use]
    pub fn vanguards(self, mode: &str) -> Config {
        self.set("arti.vanguards.mode", mode)
    }

    /// Switches single onion mode on.
    #[must_use]
    pub fn single_onion(self) -> Config {
        self.with("[single_onion]\nenabled = true\nlocation_is_public = true")
    }

    /// Adds so many C tor daemons on the lab's network.
    #[must_use]
    pub fn daemons(self, lab: &Lab, count: usize) -> Config {
        let extra = lab.dir().join(format!("daemons-{}.torrc", crate::fresh_user()));
        crate::write(&extra, lab.torrc_lines());
        self.with(format!("ctor.instances = {count}")).set("ctor.extra_torrc", extra.display())
    }

    /// Runs another binary than the one that is tested, such as an earlier release.
    #[must_use]
    pub fn binary(self, binary: impl Into<PathBuf>) -> Config {
        Config { binary: Some(binary.into()), ..self }
    }

    /// Adds an argument to `rustbalance run`.
    #[must_use]
    pub fn argument(mut self, argument: impl fmt::Display) -> Config {
        self.arguments.push(argument.to_string());
        self
    }

    /// Sets a variable in the process's environment.
    #[must_use]
    pub fn env(mut self, name: &str, value: impl fmt::Display) -> Config {
        self.environment.push((name.to_owned(), value.to_string()));
        self
    }

    /// Plans a fault of `node::fault`.
    #[must_use]
    pub fn fault(self, fault: impl fmt::Display) -> Config {
        self.env("RUSTBALANCE_FAULT", fault)
    }

    /// Sets the process's clock off, in faketime(1)'s words, such as `+10m`.
    #[must_use]
    pub fn clock(self, offset: &str) -> Config {
        // The program faketime would stay between us and the process that we end. The dynamic
        // linker puts the architecture's directory in place of `$LIB`.
        let preloaded = self.env("LD_PRELOAD", "/usr/$LIB/faketime/libfaketime.so.1");
        preloaded.env("FAKETIME", offset).env("FAKETIME_DISABLE_SHM", 1)
    }

    /// Sets the process's group, by which a packet filter knows it.
    #[must_use]
    pub fn group(self, group: u32) -> Config {
        Config { group: Some(group), ..self }
    }

    /// Puts these `[arti]` tables in place of those of the lab, or of no network.
    #[must_use]
    pub fn network(self, arti: &str) -> Config {
        Config { network: Some(arti.to_owned()), ..self }
    }

    /// Appends the process's standard error to a file that outlasts it.
    #[must_use]
    pub fn log_file(self, path: impl Into<PathBuf>) -> Config {
        Config { log_file: Some(path.into()), ..self }
    }

    /// Starts a process in a new place beside a lab, and waits until it is ready.
    #[track_caller]
    pub fn start(&self, lab: &Lab) -> Process {
        self.start_in(lab, &Place::new())
    }

    /// As [`Config::start`], on the files of `place`.
    #[track_caller]
    pub fn start_in(&self, lab: &Lab, place: &Place) -> Process {
        let mut process = self.launch(lab, place);
        process.wait_until_ready();
        process
    }

    /// As [`Config::start_in`], but waits for nothing.
    pub fn launch(&self, lab: &Lab, place: &Place) -> Process {
        self.launch_by(lab.command(self.program()), lab, place)
    }

    /// As [`Config::launch`], by a command that ends with the binary's name.
    pub fn launch_by(&self, mut command: Command, lab: &Lab, place: &Place) -> Process {
        let network = lab.arti_toml();
        let program = lab.kept(self.spawn(&mut command, &network, place));
        Process::configured(program, place, self, network)
    }

    /// Starts a process in a new place without a network, and waits until it answers.
    #[track_caller]
    pub fn start_offline(&self) -> Process {
        self.start_offline_in(&Place::new())
    }

    /// As [`Config::start_offline`], on the files of `place`.
    #[track_caller]
    pub fn start_offline_in(&self, place: &Place) -> Process {
        let mut command = Command::new(self.program());
        let program = self.spawn(&mut command, NO_NETWORK, place);
        Process::configured(program, place, self, NO_NETWORK.to_owned()).answering()
    }

    /// Returns the file's text for the network of these `[arti]` tables.
    pub fn text(&self, network: &str) -> String {
        let mut tables = parse(self.network.as_deref().unwrap_or(network));
        merge(&mut tables, self.tables.clone());
        // `scripts/test --long` runs the same tests on arti's circuits, which have no single hop.
        if let Ok(engine) = std::env::var("RUSTBALANCE_TEST_CIRCUITS")
            && !tables.contains_key("single_onion")
            && let Some(Value::Table(turbo)) = tables.get_mut("turbo")
        {
            turbo.entry("circuits").or_insert(engine.into());
        }
        tables.to_string()
    }

    /// Returns the binary that it runs.
    pub fn program(&self) -> &str {
        let other = self.binary.as_deref().and_then(Path::to_str);
        other.unwrap_or_else(|| crate::binary())
    }

    /// Writes the file, and completes and starts the command.
    fn spawn(&self, run: &mut Command, network: &str, place: &Place) -> Program {
        let file = place.configure(self.text(network));
        // As the package has it, so that the file may hold a password.
        place.set_mode("rustbalance.toml", 0o640);
        place.enter(run).args(["run", "--config"]).arg(file).args(&self.arguments);
        if let Ok(io) = std::env::var("RUSTBALANCE_TEST_IO")
            && !self.arguments.iter().any(|argument| argument.starts_with("--io"))
        {
            run.args(["--io", &io]);
        }
        if let Some(group) = self.group {
            run.gid(group);
        }
        run.envs(self.environment.iter().cloned());
        match &self.log_file {
            Some(log) => Program::start_logging(run, log),
            None => Program::start(run),
        }
    }
}

impl fmt::Display for Config {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(&self.text(NO_NETWORK))
    }
}

#[track_caller]
fn parse(lines: &str) -> Table {
    or_panic(lines.parse::<Table>())
}

fn merge(old: &mut Table, new: Table) {
    if new.contains_key("backends") {
        old.remove("hello");
    }
    for (key, new) in new {
        let is_list_of_tables = ["service", "port", "listen"].contains(&key.as_str());
        match (old.get_mut(&key), new) {
            (Some(Value::Table(old)), Value::Table(new)) => merge(old, new),
            (Some(Value::Array(old)), Value::Table(new)) => {
                merge(old[0].as_table_mut().expect("the list holds tables"), new);
            }
            (Some(Value::Array(old)), Value::Array(new)) if is_list_of_tables => old.extend(new),
            (_, new) => drop(old.insert(key, new)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{Config, parse};

    #[test]
    fn lines_reach_the_first_service_and_port_and_double_brackets_add_one() {
        let config = Config::new()
            .with("[[service]]\nname = 'second'")
            .add_port(7, "[::1]:7")
            .backends(["old:1"])
            .backends(["a:1", "{ address = 'b:2' }"])
            .service("pow.enabled = true")
            .instances(3);
        let expected = "state_dir = 'state'\nturbo.instances = 3\n\
            [[service]]\nname = 'main'\npow.enabled = true\n\
            [[service.port]]\nvirtual = 80\nbackends = ['a:1', { address = 'b:2' }]\n\
            [[service.port]]\nvirtual = 7\nbackends = ['[::1]:7']\n[[service]]\nname = 'second'";
        assert_eq!(config.tables, parse(expected));
        assert!(config.to_string().contains("127.0.0.1:1"), "it leads to no real network");
    }
}
