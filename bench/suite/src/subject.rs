//! The programs that are compared.

use std::io::{BufRead as _, BufReader};
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::process::{Child, Stdio};
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, bail};
use rustbalance_lab::{Frontend, OnionService, OnionServiceSpec, free_port};

use crate::cost::Tree;
use crate::inside::{self, Inside};
use crate::site::Site;

/// The table that switches single onion mode on.
pub const SINGLE_ONION: &str = "[single_onion]\nenabled = true\nlocation_is_public = true\n";
/// The lines of a torrc that do so.
pub const SINGLE_ONION_TORRC: &str =
    "HiddenServiceSingleHopMode 1\nHiddenServiceNonAnonymousMode 1";

/// A part of the name of each subject that runs the binary of `--other`.
pub const OTHER: &str = "other binary";

/// What can be compared. All with vanguards lite unless said otherwise.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Kind {
    /// RustBalance.
    RustBalance {
        /// Tor instances in the process.
        instances: usize,
        /// Tor stacks, each with guards of its own.
        stacks: usize,
        /// `lite` or `full`.
        vanguards: &'static str,
        /// What drives the sockets: `auto`, which is io_uring where it is to be had, or `epoll`.
        io: &'static str,
    },
    /// Another build of RustBalance, configured as [`Kind::DEFAULT`].
    OtherBinary(PathBuf),
    /// RustBalance with one instance and a dashboard.
    Dashboard,
    /// RustBalance with two instances, of which none stands by, and this mode of Hydra.
    Hydra {
        /// `auto` or `off`.
        mode: &'static str,
    },
    /// RustBalance with three instances, of which one stands by.
    Standby,
    /// So many nodes of a cluster, with one instance each.
    Nodes(usize),
    /// RustBalance with two instances in single onion mode.
    SingleOnion,
    /// One C tor daemon with an onion service.
    CTor,
    /// The same in single onion mode.
    SingleOnionCTor,
    /// So many C tor daemons, OnionBalance with its own tor, and HAProxy between them and the
    /// backends: what people run today.
    Classic {
        /// The daemons.
        daemons: usize,
    },
}

impl Kind {
    /// RustBalance with two instances and its default, full vanguards: the first subject.
    pub const DEFAULT: Kind =
        Kind::RustBalance { instances: 2, stacks: 1, vanguards: "full", io: "auto" };

    /// RustBalance with vanguards lite, which is C tor's default.
    pub fn rustbalance(instances: usize) -> Kind {
        Kind::RustBalance { instances, stacks: 1, vanguards: "lite", io: "auto" }
    }

    /// What tables call it.
    pub fn name(&self) -> String {
        match self {
            Kind::RustBalance { instances, stacks, vanguards, io } => {
                let instances = match instances {
                    1 => "1 instance".to_owned(),
                    many => format!("{many} instances"),
                };
                let stacks = match stacks {
                    1 => String::new(),
                    many => format!(", {many} stacks"),
                };
                let vanguards = match *vanguards {
                    "lite" => String::new(),
                    other => format!(", vanguards {other}"),
                };
                let io = match *io {
                    "auto" => String::new(),
                    other => format!(", {other}"),
                };
                format!("RustBalance, {instances}{stacks}{vanguards}{io}")
            }
            Kind::OtherBinary(_) => format!("{}, {OTHER}", Kind::DEFAULT.name()),
            Kind::Dashboard => "RustBalance with a dashboard".to_owned(),
            Kind::Hydra { mode } => format!("RustBalance, Hydra {mode}"),
            Kind::Standby => "RustBalance with a standby".to_owned(),
            Kind::Nodes(count) => format!("{count} nodes of a cluster"),
            Kind::SingleOnion => Kind::rustbalance(2).name(),
            Kind::CTor | Kind::SingleOnionCTor => "C tor".to_owned(),
            Kind::Classic { daemons } => format!("{daemons} C tor + OnionBalance + HAProxy"),
        }
    }

    /// Start it. It may need half a minute more until it can be reached.
    ///
    /// # Errors
    /// When a part does not start; with the end of its log.
    pub fn start(&self, site: &Site) -> Result<Subject> {
        match self {
            Kind::RustBalance { instances, stacks, vanguards, io } => {
                start_rustbalance(self.name(), site, (*instances, *stacks), vanguards, (io, ""))
            }
            Kind::OtherBinary(program) => {
                let config = configure(site, (2, 1), "full", "")?;
                run_rustbalance(self.name(), site, program, &config, "auto")
            }
            Kind::Dashboard => {
                let lines = format!("[admin]\nlisten = \"127.0.0.1:{}\"\n", free_port()?);
                start_rustbalance(self.name(), site, (1, 1), "lite", ("auto", &lines))
            }
            Kind::Hydra { mode } => {
                let lines = format!("[hydra]\nmode = \"{mode}\"\n");
                start_rustbalance(self.name(), site, (2, 1), "lite", ("auto", &lines))
            }
            Kind::Standby => {
                let lines = "[hydra]\nstandby = 1\nswaps_per_hour = 48\n";
                start_rustbalance(self.name(), site, (3, 1), "lite", ("auto", lines))
            }
            Kind::Nodes(count) => start_nodes(self.name(), site, *count),
            Kind::SingleOnion => {
                start_rustbalance(self.name(), site, (2, 1), "disabled", ("auto", SINGLE_ONION))
            }
            Kind::CTor => start_c_tor(self.name(), site, false),
            Kind::SingleOnionCTor => start_c_tor(self.name(), site, true),
            Kind::Classic { daemons } => start_classic(self.name(), site, *daemons),
        }
    }
}

/// A running one.
#[derive(Debug)]
pub struct Subject {
    /// What tables call it.
    pub name: String,
    /// Its address, with `.onion`.
    pub onion: String,
    /// Its processes.
    pub tree: Tree,
    /// From its start to its own word that it is ready, where it has one.
    pub ready: Option<Duration>,
    /// Ends with this.
    child: Option<Child>,
    /// How to start it again.
    again: Again,
}

/// How a subject is started again with the same key.
#[derive(Clone, Debug)]
enum Again {
    /// RustBalance, with this configuration and driver.
    RustBalance(PathBuf, &'static str),
    /// A C tor onion service.
    CTor(OnionService),
    /// Not at all: these are the configurations of several processes.
    Nodes(Vec<PathBuf>),
    /// It is more than one program.
    No,
}

impl Subject {
    /// Start RustBalance with a new key and these tables, which name its network.
    ///
    /// # Errors
    /// When it ends before it is ready; with its log.
    pub fn with_tables(name: &str, site: &Site, binary: &Path, tables: &str) -> Result<Subject> {
        Subject::with_state(name, site, binary, tables, |_| Ok(()))
    }

    /// The same, after `prepare` has got the path of the state directory.
    ///
    /// # Errors
    /// As [`Subject::with_tables`], and when `prepare` fails.
    pub fn with_state(
        name: &str,
        site: &Site,
        binary: &Path,
        tables: &str,
        prepare: impl FnOnce(&Path) -> Result<()>,
    ) -> Result<Subject> {
        let dir = new_directory(site, "rustbalance")?;
        prepare(&dir.join("state"))?;
        let config = dir.join("rustbalance.toml");
        std::fs::write(&config, format!("state_dir = {:?}\n{tables}", dir.join("state")))?;
        run_rustbalance(name.to_owned(), site, binary, &config, "auto")
    }

    /// Processes that the lab has started, and that end with the result.
    pub fn of_processes(name: String, onion: String, roots: Vec<u32>) -> Subject {
        Subject { name, onion, tree: Tree { roots }, ready: None, child: None, again: Again::No }
    }

    /// End it at once, as a crash would, and start it again.
    ///
    /// # Errors
    /// When it does not start, or consists of several programs.
    pub fn restart(&mut self, site: &Site) -> Result<()> {
        match self.again.clone() {
            Again::RustBalance(config, io) => {
                self.stop();
                *self = run_rustbalance(self.name.clone(), site, &site.rustbalance, &config, io)?;
            }
            Again::CTor(service) => {
                let service = site.lab.restart_onion_service(&service)?;
                self.tree.roots = vec![service.pid];
                self.again = Again::CTor(service);
            }
            Again::Nodes(_) | Again::No => bail!("{} cannot be restarted as one", self.name),
        }
        Ok(())
    }

    /// The configuration of one of its processes, where that is RustBalance.
    pub fn config(&self, at: usize) -> Option<&Path> {
        match &self.again {
            Again::RustBalance(config, _) => Some(config).filter(|_| at == 0).map(PathBuf::as_path),
            Again::Nodes(configs) => configs.get(at).map(PathBuf::as_path),
            Again::CTor(_) | Again::No => None,
        }
    }

    /// The status of one of its processes.
    ///
    /// # Errors
    /// When that does not answer.
    pub fn status(&self, site: &Site, at: usize) -> Result<serde_json::Value> {
        let config = self.config(at).context("only RustBalance tells")?;
        inside::status(&site.rustbalance, config)
    }

    /// The CPU time of its threads, if it is one RustBalance process.
    pub fn inside(&self) -> Option<Inside> {
        match (&self.again, &self.child) {
            (Again::RustBalance(..), Some(child)) => Some(Inside::look(child.id())),
            _ => None,
        }
    }

    /// Where its dashboard is, and the token that opens it.
    ///
    /// # Errors
    /// When it has none.
    pub fn dashboard(&self, site: &Site) -> Result<(String, String)> {
        let Again::RustBalance(config, _) = &self.again else { bail!("only RustBalance has one") };
        let text = std::fs::read_to_string(config)?;
        let address = text.lines().find_map(|line| line.strip_prefix("listen = "));
        let address = address.context("it was started without")?.trim_matches('"').to_owned();
        let mut ask = std::process::Command::new(&site.rustbalance);
        let answer = ask.args(["admin", "token", "--config"]).arg(config).output()?;
        Ok((address, String::from_utf8(answer.stdout)?.trim().to_owned()))
    }

    /// End its processes now.
    pub fn stop(&mut self) {
        for root in self.tree.roots.drain(..) {
            if self.child.as_ref().is_some_and(|child| child.id() == root) {
                continue;
            }
            let pid = i32::try_from(root).map(nix::unistd::Pid::from_raw);
            if let Ok(pid) = pid {
                // The lab's keeper started it and reaps it.
                let _ = nix::sys::signal::kill(pid, nix::sys::signal::Signal::SIGKILL);
            }
        }
        if let Some(mut child) = self.child.take() {
            let _ = child.kill();
            let _ = child.wait();
        }
    }
}

impl Drop for Subject {
    fn drop(&mut self) {
        self.stop();
    }
}

/// Start RustBalance with a new key in a new directory, and wait until it says that it is ready.
fn start_rustbalance(
    name: String,
    site: &Site,
    size: (usize, usize),
    vanguards: &str,
    (io, lines): (&'static str, &str),
) -> Result<Subject> {
    run_rustbalance(name, site, &site.rustbalance, &configure(site, size, vanguards, lines)?, io)
}

/// Write the configuration of one process into a new directory.
fn configure(
    site: &Site,
    (instances, stacks): (usize, usize),
    vanguards: &str,
    lines: &str,
) -> Result<PathBuf> {
    let dir = new_directory(site, "rustbalance")?;
    let config = dir.join("rustbalance.toml");
    let text = format!(
        "state_dir = \"{}\"\n{}[turbo]\ninstances = {instances}\nstacks = {stacks}\n\
         [arti.vanguards]\nmode = \"{vanguards}\"\n{lines}{}",
        dir.join("state").display(),
        service(site),
        site.lab.arti_toml()
    );
    std::fs::write(&config, text)?;
    Ok(config)
}

/// Start so many nodes with one key, and have them found a cluster.
fn start_nodes(name: String, site: &Site, count: usize) -> Result<Subject> {
    let dir = new_directory(site, "nodes")?;
    let key = dir.join("main.key");
    let ask = |arguments: &[&str], path: &Path| -> Result<String> {
        let mut command = std::process::Command::new(&site.rustbalance);
        let output = command.args(arguments).arg(path).output()?;
        let error = String::from_utf8_lossy(&output.stderr);
        anyhow::ensure!(output.status.success(), "{arguments:?}: {error}");
        Ok(String::from_utf8(output.stdout)?.trim().to_owned())
    };
    ask(&["key", "new"], &key)?;
    let config = |number: usize| -> Result<PathBuf> {
        let config = dir.join(format!("{number}.toml"));
        let port = free_port()?;
        // Machines have addresses of their own: relays bound the circuits for each.
        let text = format!(
            "state_dir = \"{}\"\n[[service]]\nname = \"main\"\nkey = {key:?}\n{}[turbo]\n\
             instances = 1\nsource_addresses = [\"127.0.2.{number}\"]\n[arti.vanguards]\n\
             mode = \"lite\"\n[cluster]\nenabled = true\nname = \"node-{number}\"\n\
             listen = \"127.0.0.1:{port}\"\n{}",
            dir.join(format!("state-{number}")).display(),
            ports(site),
            site.lab.arti_toml()
        );
        std::fs::write(&config, text)?;
        Ok(config)
    };
    let configs = (1..=count).map(config).collect::<Result<Vec<_>>>()?;
    let start = |config: &PathBuf| Starting::new(site, &site.rustbalance, config, "auto");
    let starting = configs.iter().map(start).collect::<Result<Vec<_>>>()?;
    // The processes have just begun.
    let init = || ask(&["cluster", "init", "--config"], &configs[0]).ok();
    rustbalance_lab::wait_until("a cluster is founded", 30, init)?;
    for config in &configs[1..] {
        let ticket = ask(&["cluster", "ticket", "--config"], &configs[0])?;
        ask(&["cluster", "join", &ticket, "--config"], config)?;
    }
    let mut roots = Vec::new();
    let mut onion = String::new();
    for one in starting {
        let (child, address) = one.ready()?;
        roots.push(child.id());
        onion = address;
    }
    let (tree, again) = (Tree { roots }, Again::Nodes(configs));
    Ok(Subject { name, onion, tree, ready: None, child: None, again })
}

/// A process that is not ready yet.
struct Starting {
    /// It.
    child: Child,
    /// Where it writes why it ends, if it does.
    log: PathBuf,
}

impl Starting {
    /// Start it.
    fn new(site: &Site, program: &Path, config: &Path, io: &str) -> Result<Starting> {
        let log = config.with_extension("log");
        let program = program.to_str().context("the path is not UTF-8")?;
        let child = site
            .lab
            .command(program)
            .args(["run", "--io", io, "--config"])
            .arg(config)
            .stdin(Stdio::null())
            .stdout(Stdio::piped())
            .stderr(std::fs::File::create(&log)?)
            .spawn()
            .context("cannot run rustbalance")?;
        site.lab.keep(child.id())?;
        Ok(Starting { child, log })
    }

    /// Wait until it says that it is ready; returns its onion address as well.
    ///
    /// # Errors
    /// When it ends before that; with its log.
    fn ready(mut self) -> Result<(Child, String)> {
        let stdout = self.child.stdout.take().context("it is piped")?;
        let mut onion = String::new();
        for line in BufReader::new(stdout).lines() {
            let line = line?;
            if let Some(address) = line.strip_prefix("onion ") {
                onion = address.to_owned();
            }
            if line == "ready" {
                return Ok((self.child, onion));
            }
        }
        bail!("it ended: {}", std::fs::read_to_string(&self.log)?)
    }
}

/// Run RustBalance with a configuration that is there.
///
/// # Errors
/// When it ends before it is ready; with its log.
fn run_rustbalance(
    name: String,
    site: &Site,
    program: &Path,
    config: &Path,
    io: &'static str,
) -> Result<Subject> {
    let started = Instant::now();
    let (child, onion) = Starting::new(site, program, config, io)?.ready()?;
    let ready = Some(started.elapsed());
    let tree = Tree { roots: vec![child.id()] };
    let again = Again::RustBalance(config.to_owned(), io);
    Ok(Subject { name, onion, tree, ready, child: Some(child), again })
}

/// Start a C tor daemon with an onion service.
fn start_c_tor(name: String, site: &Site, is_single_onion: bool) -> Result<Subject> {
    let service = site.lab.onion_service(&OnionServiceSpec {
        ports: site.targets().to_vec(),
        vanguards_lite: !is_single_onion,
        extra: if is_single_onion { SINGLE_ONION_TORRC } else { "" }.to_owned(),
    })?;
    let tree = Tree { roots: vec![service.pid] };
    let onion = service.hostname.clone();
    Ok(Subject { name, onion, tree, ready: None, child: None, again: Again::CTor(service) })
}

/// Start what people run today, as `rustbalance ctor generate` writes it.
fn start_classic(name: String, site: &Site, daemons: usize) -> Result<Subject> {
    let dir = new_directory(site, "classic")?;
    let (config, extra, stack) = (dir.join("service.toml"), dir.join("extra"), dir.join("stack"));
    let state_dir = dir.join("state");
    let service = format!("state_dir = {:?}\n{}", state_dir.display().to_string(), service(site));
    std::fs::write(&config, service)?;
    std::fs::write(&extra, site.lab.torrc_lines())?;
    let program = site.rustbalance.to_str().context("the path is not UTF-8")?;
    let made = site
        .lab
        .command(program)
        .args(["ctor", "generate", "--instances", &daemons.to_string(), "--config"])
        .args([&config, Path::new("--torrc-extra"), &extra, &stack])
        .output()?;
    if !made.status.success() {
        bail!("ctor generate: {}", String::from_utf8_lossy(&made.stderr));
    }
    let hostname = String::from_utf8(made.stdout)?.trim().to_owned();
    let haproxy = site.lab.haproxy(&std::fs::read_to_string(stack.join("haproxy.cfg"))?)?;
    let mut roots = vec![haproxy.pid];
    let cpus = std::thread::available_parallelism()?.get();
    for daemon in 0..daemons {
        let torrc = stack.join(format!("torrc.{}", daemon + 1));
        roots.push(site.lab.tor(&torrc, daemon % cpus)?);
    }
    // Its tor is a client of the lab's, and it is told that this is a test network: its own pace
    // is that of periods of a day, and the lab's are minutes.
    let tor = site.lab.client_with("onionbalance", "")?;
    let frontend = Frontend {
        hostname,
        config: stack.join("onionbalance/config.yaml"),
        status_socket: stack.join("run/onionbalance.sock"),
    };
    let balance = site.lab.start_onionbalance(&frontend, &tor, "warning")?;
    roots.extend([balance.pid, balance.tor.pid()]);
    Ok(Subject::of_processes(name, balance.hostname, roots))
}

/// A directory for a subject's files, for us alone.
///
/// # Errors
/// When it cannot be made.
pub fn new_directory(site: &Site, what: &str) -> Result<PathBuf> {
    let dir = site.lab.dir().join(format!("{what}-{}", free_port()?));
    std::fs::create_dir_all(&dir)?;
    std::fs::set_permissions(&dir, std::fs::Permissions::from_mode(0o700))?;
    Ok(dir)
}

/// The service, in the words of rustbalance's configuration.
pub fn service(site: &Site) -> String {
    format!("[[service]]\nname = \"main\"\n{}", ports(site))
}

/// Its ports.
fn ports(site: &Site) -> String {
    let port = |(port, target): &(u16, String)| {
        format!("[[service.port]]\nvirtual = {port}\nbackends = [\"{target}\"]\n")
    };
    site.targets().iter().map(port).collect()
}

#[cfg(test)]
mod tests {
    use super::Kind;

    #[test]
    fn names_say_what_differs() {
        assert_eq!(Kind::rustbalance(1).name(), "RustBalance, 1 instance");
        let full = Kind::RustBalance { instances: 2, stacks: 2, vanguards: "full", io: "auto" };
        assert_eq!(full.name(), "RustBalance, 2 instances, 2 stacks, vanguards full");
        assert_eq!(Kind::Classic { daemons: 2 }.name(), "2 C tor + OnionBalance + HAProxy");
    }
}
