//! The programs that are compared.

use std::io::{BufRead as _, BufReader};
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::process::{Child, Stdio};

use anyhow::{Context as _, Result, bail};
use rustbalance_lab::directory::{LargeCache, LargeDirectory};
use rustbalance_lab::{Frontend, OnionServiceSpec, free_port};

use crate::bench::{AGAIN, C_TORS};
use crate::cost::Tree;
use crate::inside::{self, Inside};
use crate::sample::{Sample, Summary, paired_ratios};
use crate::site::Site;

/// The table that switches single onion mode on.
pub(crate) const SINGLE_ONION: &str = "[single_onion]\nenabled = true\nlocation_is_public = true\n";
/// The lines of a torrc that do so.
pub(crate) const SINGLE_ONION_TORRC: &str =
    "HiddenServiceSingleHopMode 1\nHiddenServiceNonAnonymousMode 1";

/// A part of the name of each subject that runs the binary of `--other`.
pub(crate) const OTHER: &str = "other binary";

/// What can be compared.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Kind {
    /// RustBalance.
    RustBalance {
        /// Tor instances in the process.
        instances: usize,
        /// `lite` or `full`.
        vanguards: &'static str,
        /// What drives the sockets: `auto`, which is io_uring where it is to be had, or `epoll`.
        io: &'static str,
    },
    /// Another build of RustBalance, configured as [`Kind::DEFAULT`].
    OtherBinary(PathBuf),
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
    pub(crate) const DEFAULT: Kind =
        Kind::RustBalance { instances: 2, vanguards: "full", io: "auto" };

    /// Both programs with their defaults, and C tor again for the noise.
    pub(crate) const DEFAULTS: [Kind; 3] = [Kind::DEFAULT, Kind::CTor, Kind::CTor];

    /// RustBalance with vanguards lite, which is C tor's default.
    pub(crate) fn rustbalance(instances: usize) -> Kind {
        Kind::RustBalance { instances, vanguards: "lite", io: "auto" }
    }

    /// What tables call it.
    pub(crate) fn name(&self) -> String {
        match self {
            Kind::RustBalance { instances, vanguards, io } => {
                let instances = match instances {
                    1 => "1 instance".to_owned(),
                    many => format!("{many} instances"),
                };
                let vanguards = match *vanguards {
                    "lite" => String::new(),
                    other => format!(", vanguards {other}"),
                };
                let io = match *io {
                    "auto" => String::new(),
                    other => format!(", {other}"),
                };
                format!("RustBalance, {instances}{vanguards}{io}")
            }
            Kind::OtherBinary(_) => format!("{}, {OTHER}", Kind::DEFAULT.name()),
            Kind::Standby => "RustBalance with a standby".to_owned(),
            Kind::Nodes(count) => format!("{count} nodes of a cluster"),
            Kind::SingleOnion => Kind::rustbalance(2).name(),
            Kind::CTor | Kind::SingleOnionCTor => "C tor".to_owned(),
            Kind::Classic { daemons } => format!("{daemons} C tor + OnionBalance + HAProxy"),
        }
    }

    /// Returns the median ratio of its figure to that of C tor, with the A/A control of either.
    pub(crate) fn times_c_tor(
        &self,
        samples: &[Sample],
        case: (&str, &str),
        figure: &str,
    ) -> Option<f64> {
        let ratios = [self.name(), self.name() + AGAIN]
            .map(|name| paired_ratios(samples, case, (&name, &C_TORS), figure));
        Some(Summary::of(&ratios.concat())?.median)
    }

    /// Start it, with the `large` directory if given. It may need half a minute more until it
    /// can be reached.
    ///
    /// # Errors
    /// When a part does not start; with the end of its log.
    pub(crate) fn start(&self, site: &Site, large: Option<&LargeDirectory>) -> Result<Subject> {
        let ours = |program: &Path, config: PathBuf, io| {
            let run = || run_rustbalance(self.name(), site, program, &config, io);
            let Some(large) = large else { return run() };
            // A first process makes the cache. Its key, guards and points must not stay.
            drop(run()?);
            let state = config.with_file_name("state");
            keep_only(&state, &["arti", "format"])?;
            keep_only(&state.join("arti"), &["cache"])?;
            let cache = large.replace_arti_cache(&state)?;
            Ok(run()?.with_caches([cache]))
        };
        let own = &site.rustbalance;
        match self {
            Kind::RustBalance { instances, vanguards, io } => {
                ours(own, configure(site, *instances, vanguards, "")?, io)
            }
            Kind::OtherBinary(program) => ours(program, configure(site, 2, "full", "")?, "auto"),
            Kind::Standby => {
                let lines = "[hydra]\nstandby = 1\nswaps_per_hour = 48\n";
                ours(own, configure(site, 3, "full", lines)?, "auto")
            }
            Kind::Nodes(count) => start_nodes(self.name(), site, *count),
            Kind::SingleOnion => ours(own, configure(site, 2, "disabled", SINGLE_ONION)?, "auto"),
            Kind::CTor => start_c_tor(self.name(), site, false, large),
            Kind::SingleOnionCTor => start_c_tor(self.name(), site, true, large),
            Kind::Classic { daemons } => start_classic(self.name(), site, *daemons, large),
        }
    }
}

/// A running one.
#[derive(Debug)]
pub(crate) struct Subject {
    /// What tables call it.
    pub name: String,
    /// Its address, with `.onion`.
    pub onion: String,
    /// Its processes.
    pub tree: Tree,
    /// Ends with this.
    child: Option<Child>,
    /// The configuration of each of its RustBalance processes.
    configs: Vec<PathBuf>,
    /// The caches in which its processes have got the large directory.
    caches: Vec<LargeCache>,
}

impl Subject {
    /// Start RustBalance with a new key and these tables, which name its network.
    ///
    /// # Errors
    /// When it ends before it is ready; with its log.
    pub(crate) fn with_tables(
        name: &str,
        site: &Site,
        binary: &Path,
        tables: &str,
    ) -> Result<Subject> {
        Subject::with_state(name, site, binary, tables, |_| Ok(()))
    }

    /// The same, after `prepare` has got the path of the state directory.
    ///
    /// # Errors
    /// As [`Subject::with_tables`], and when `prepare` fails.
    pub(crate) fn with_state(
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
    pub(crate) fn of_processes(name: String, onion: String, roots: Vec<u32>) -> Subject {
        Subject {
            name,
            onion,
            tree: Tree { roots },
            child: None,
            configs: Vec::new(),
            caches: Vec::new(),
        }
    }

    fn with_caches(mut self, caches: impl IntoIterator<Item = LargeCache>) -> Subject {
        self.caches.extend(caches);
        self
    }

    /// Proves that it still has the large directory, if it was given that.
    ///
    /// # Errors
    /// When one of its processes has fetched the lab's own.
    pub(crate) fn verify_directory(&self) -> Result<()> {
        self.caches.iter().try_for_each(LargeCache::verify)
    }

    /// The configuration of one of its processes, where that is RustBalance.
    pub(crate) fn config(&self, at: usize) -> Option<&Path> {
        self.configs.get(at).map(PathBuf::as_path)
    }

    /// The status of one of its processes.
    ///
    /// # Errors
    /// When that does not answer.
    pub(crate) fn status(&self, site: &Site, at: usize) -> Result<serde_json::Value> {
        let config = self.config(at).context("only RustBalance tells")?;
        inside::status(&site.rustbalance, config)
    }

    /// The CPU time of its threads, if it is one RustBalance process.
    pub(crate) fn inside(&self) -> Option<Inside> {
        self.child.as_ref().map(|child| Inside::look(child.id()))
    }

    /// End its processes now.
    pub(crate) fn stop(&mut self) {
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

/// Removes everything from `dir` but these `names`.
fn keep_only(dir: &Path, names: &[&str]) -> Result<()> {
    for entry in std::fs::read_dir(dir)? {
        let path = entry?.path();
        if !names.iter().any(|name| path.ends_with(name)) {
            if path.is_dir() { std::fs::remove_dir_all(path) } else { std::fs::remove_file(path) }?;
        }
    }
    Ok(())
}

/// Write the configuration of one process into a new directory.
fn configure(site: &Site, instances: usize, vanguards: &str, lines: &str) -> Result<PathBuf> {
    let dir = new_directory(site, "rustbalance")?;
    let config = dir.join("rustbalance.toml");
    let text = format!(
        "state_dir = \"{}\"\n{}[turbo]\ninstances = {instances}\n\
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
             instances = 1\nsource_addresses = [\"127.0.2.{number}\"]\n\
             [cluster]\nenabled = true\nname = \"node-{number}\"\n\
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
        let identity = ask(&["cluster", "identity", "--config"], config)?;
        let ticket =
            ask(&["cluster", "ticket", "--for", identity.trim(), "--config"], &configs[0])?;
        ask(&["cluster", "join", &ticket, "--config"], config)?;
    }
    let mut roots = Vec::new();
    let mut onion = String::new();
    for one in starting {
        let (child, address) = one.ready()?;
        roots.push(child.id());
        onion = address;
    }
    Ok(Subject { name, onion, tree: Tree { roots }, child: None, configs, caches: Vec::new() })
}

/// A process that is not ready yet.
struct Starting {
    /// It.
    child: Child,
    /// Its binary.
    program: PathBuf,
    /// Its configuration file.
    config: PathBuf,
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
        Ok(Starting { child, program: program.into(), config: config.to_owned(), log })
    }

    /// Wait until it says that it is ready; returns its onion address as well.
    ///
    /// # Errors
    /// When it ends before that; with its log.
    fn ready(mut self) -> Result<(Child, String)> {
        let stdout = self.child.stdout.take().context("it is piped")?;
        for line in BufReader::new(stdout).lines() {
            if line? == "ready" {
                let status = inside::status(&self.program, &self.config)?;
                let onion = status["services"][0]["onion"].as_str().context("it has no service")?;
                return Ok((self.child, onion.to_owned()));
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
    let (child, onion) = Starting::new(site, program, config, io)?.ready()?;
    let tree = Tree { roots: vec![child.id()] };
    let configs = vec![config.to_owned()];
    Ok(Subject { name, onion, tree, child: Some(child), configs, caches: Vec::new() })
}

/// Start a C tor daemon with an onion service.
fn start_c_tor(
    name: String,
    site: &Site,
    is_single_onion: bool,
    large: Option<&LargeDirectory>,
) -> Result<Subject> {
    let cache = large.map(|large| large.c_tor_cache(&site.lab)).transpose()?;
    let mode = if is_single_onion { SINGLE_ONION_TORRC } else { "" };
    let service = site.lab.onion_service(&OnionServiceSpec {
        ports: site.targets().to_vec(),
        vanguards_lite: !is_single_onion,
        extra: cache.as_ref().map(LargeCache::torrc).unwrap_or_default() + mode,
    })?;
    Ok(Subject::of_processes(name, service.hostname, vec![service.pid]).with_caches(cache))
}

/// Start what people run today, as `rustbalance ctor generate` writes it.
fn start_classic(
    name: String,
    site: &Site,
    daemons: usize,
    large: Option<&LargeDirectory>,
) -> Result<Subject> {
    // The last cache is that of OnionBalance's own tor.
    let caches = (0..=daemons).filter_map(|_| Some(large?.c_tor_cache(&site.lab)));
    let caches = caches.collect::<Result<Vec<_>>>()?;
    let cache_line = |at: usize| caches.get(at).map(LargeCache::torrc).unwrap_or_default();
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
        std::fs::write(&torrc, cache_line(daemon) + &std::fs::read_to_string(&torrc)?)?;
        roots.push(site.lab.tor(&torrc, daemon % cpus)?);
    }
    let tor = site.lab.client_with("onionbalance", &cache_line(daemons))?;
    let frontend = Frontend {
        hostname,
        config: stack.join("onionbalance/config.yaml"),
        status_socket: stack.join("run/onionbalance.sock"),
    };
    let balance = site.lab.start_onionbalance(&frontend, &tor, "warning")?;
    roots.extend([balance.pid, balance.tor.pid()]);
    Ok(Subject::of_processes(name, balance.hostname, roots).with_caches(caches))
}

/// A directory for a subject's files, for us alone.
///
/// # Errors
/// When it cannot be made.
pub(crate) fn new_directory(site: &Site, what: &str) -> Result<PathBuf> {
    let dir = site.lab.dir().join(format!("{what}-{}", free_port()?));
    std::fs::create_dir_all(&dir)?;
    std::fs::set_permissions(&dir, std::fs::Permissions::from_mode(0o700))?;
    Ok(dir)
}

/// The service, in the words of rustbalance's configuration.
pub(crate) fn service(site: &Site) -> String {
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
        let full = Kind::RustBalance { instances: 2, vanguards: "full", io: "auto" };
        assert_eq!(full.name(), "RustBalance, 2 instances, vanguards full");
        assert_eq!(Kind::Classic { daemons: 2 }.name(), "2 C tor + OnionBalance + HAProxy");
    }
}
