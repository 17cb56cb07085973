//! The programs that are compared.

use std::path::{Path, PathBuf};

use anyhow::Result;
use kit::{Config, Place, Process, Signal};
use rustbalance_lab::directory::{LargeCache, LargeDirectory};
use rustbalance_lab::{Frontend, OnionServiceSpec};

use crate::bench::{AGAIN, C_TORS};
use crate::cost::Tree;
use crate::sample::{Sample, median_of, paired_ratios};
use crate::site::Site;
use crate::{ours, processes};

/// The lines of a torrc that switch single onion mode on.
pub(crate) const SINGLE_ONION_TORRC: &str =
    "HiddenServiceSingleHopMode 1\nHiddenServiceNonAnonymousMode 1";

/// A part of the name of each subject that runs the binary of `--other`.
pub(crate) const OTHER: &str = "other binary";

/// What can be compared.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Kind {
    RustBalance {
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
    Classic { daemons: usize },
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
        median_of(ratios.concat())
    }

    /// Starts it, with the `large` directory if given. It may need half a minute more until it
    /// can be reached.
    pub(crate) fn start(&self, site: &Site, large: Option<&LargeDirectory>) -> Result<Subject> {
        let with = |instances, vanguards| site.config().instances(instances).vanguards(vanguards);
        let config = match self {
            Kind::RustBalance { instances, vanguards, io } => {
                with(*instances, *vanguards).argument("--io").argument(io)
            }
            Kind::OtherBinary(binary) => with(2, "full").binary(binary),
            Kind::Standby => with(3, "full").with("[hydra]\nstandby = 1\nswaps_per_hour = 48"),
            Kind::SingleOnion => with(2, "disabled").single_onion(),
            Kind::Nodes(count) => return start_nodes(self.name(), site, *count),
            Kind::CTor => return start_c_tor(self.name(), site, false, large),
            Kind::SingleOnionCTor => return start_c_tor(self.name(), site, true, large),
            Kind::Classic { daemons } => return start_classic(self.name(), site, *daemons, large),
        };
        start_rustbalance(self.name(), site, &config, large)
    }
}

/// A running program. Its processes end with it.
pub(crate) struct Subject {
    /// What tables call it.
    pub name: String,
    /// Its address, with `.onion`.
    pub onion: String,
    pub tree: Tree,
    /// Its processes, if it is RustBalance.
    pub processes: Vec<Process>,
    /// The caches in which its processes have got the large directory.
    caches: Vec<LargeCache>,
    /// Has the files of [`Kind::Classic`].
    stack: Option<Place>,
}

impl Subject {
    /// Takes over processes of RustBalance that have one address.
    pub(crate) fn of(name: &str, processes: Vec<Process>) -> Subject {
        let tree = Tree { roots: processes.iter().map(|process| process.pid()).collect() };
        let (name, onion) = (name.to_owned(), processes[0].onion.clone());
        Subject { name, onion, tree, processes, caches: Vec::new(), stack: None }
    }

    /// Takes over the processes of another program.
    pub(crate) fn of_peer(name: String, onion: String, roots: Vec<u32>) -> Subject {
        let tree = Tree { roots };
        Subject { name, onion, tree, processes: Vec::new(), caches: Vec::new(), stack: None }
    }

    /// Fails if it was given the large directory, and has fetched the lab's own since.
    pub(crate) fn verify_directory(&self) -> Result<()> {
        self.caches.iter().try_for_each(LargeCache::verify)
    }

    fn with_caches(mut self, caches: impl IntoIterator<Item = LargeCache>) -> Subject {
        self.caches.extend(caches);
        self
    }
}

impl AsRef<Subject> for Subject {
    fn as_ref(&self) -> &Subject {
        self
    }
}

impl Drop for Subject {
    fn drop(&mut self) {
        // A peer would otherwise last as long as the lab.
        for root in self.tree.roots.iter().filter(|_| self.processes.is_empty()) {
            let _ = processes::signal(*root, Signal::SIGKILL);
        }
    }
}

/// Names the second of two equal subjects as the control.
pub(crate) fn name_controls<'a>(subjects: impl IntoIterator<Item = &'a mut Subject>) {
    let mut names = std::collections::BTreeSet::new();
    for subject in subjects.into_iter().filter(|subject| !names.insert(subject.name.clone())) {
        subject.name.push_str(AGAIN);
    }
}

fn start_rustbalance(
    name: String,
    site: &Site,
    config: &Config,
    large: Option<&LargeDirectory>,
) -> Result<Subject> {
    let place = ours::place(&site.lab);
    let start = || Ok(Subject::of(&name, vec![ours::start(config, &site.lab, &place)?]));
    let Some(large) = large else { return start() };
    // A first process makes the cache. Its key, guards and points must not stay.
    drop(start()?);
    keep_only(&place.path("state"), &["arti", "format"])?;
    keep_only(&place.path("state/arti"), &["cache"])?;
    let cache = large.replace_arti_cache(&place.path("state"))?;
    Ok(start()?.with_caches([cache]))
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

/// Starts so many nodes with one key, and has them found a cluster.
fn start_nodes(name: String, site: &Site, count: usize) -> Result<Subject> {
    let places = Vec::from_iter((0..count).map(|_| ours::place(&site.lab)));
    let key = ours::new_key(&places[0])?;
    let config = site.config().instances(1).set("service.key", key.display());
    let mut nodes = Vec::new();
    for (number, place) in (1..).zip(&places) {
        let node = config.clone().cluster(&format!("node-{number}"), kit::free_address());
        // Machines have addresses of their own: relays bound the circuits for each.
        let node = node.with(format!("turbo.source_addresses = ['127.0.2.{number}']"));
        nodes.push(node.launch(&site.lab, place));
    }
    ours::start_together(&mut nodes)?;
    Ok(Subject::of(&name, nodes))
}

fn start_c_tor(
    name: String,
    site: &Site,
    is_single_onion: bool,
    large: Option<&LargeDirectory>,
) -> Result<Subject> {
    let cache = large.map(|large| large.c_tor_cache(&site.lab)).transpose()?;
    let mode = if is_single_onion { SINGLE_ONION_TORRC } else { "" };
    let service = site.lab.onion_service(&OnionServiceSpec {
        ports: site.ports(),
        vanguards_lite: !is_single_onion,
        extra: cache.as_ref().map(LargeCache::torrc).unwrap_or_default() + mode,
    })?;
    Ok(Subject::of_peer(name, service.hostname, vec![service.pid]).with_caches(cache))
}

/// Starts what people run today, as `rustbalance ctor generate` writes it.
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
    let place = ours::place(&site.lab);
    place.configure(site.config().text(""));
    place.write("extra", site.lab.torrc_lines());
    let stack = place.path("stack");
    let generate = format!("ctor generate --instances {daemons} --torrc-extra extra stack");
    let hostname = place.run(generate).result()?;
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
        hostname: hostname.trim().to_owned(),
        config: stack.join("onionbalance/config.yaml"),
        status_socket: stack.join("run/onionbalance.sock"),
    };
    let balance = site.lab.start_onionbalance(&frontend, &tor, "warning")?;
    roots.extend([balance.pid, balance.tor.pid()]);
    let mut subject = Subject::of_peer(name, balance.hostname, roots).with_caches(caches);
    subject.stack = Some(place);
    Ok(subject)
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
