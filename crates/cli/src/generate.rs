//! Writes the files with which other programs serve a RustBalance configuration: several C tor
//! daemons, OnionBalance and HAProxy (the *classic setup*). Called by `rustbalance ctor generate`.
//! It starts nothing: systemd or the operator runs the programs.
//!
//! ```text
//!   streams:      clients --> tor daemons --(unix sockets, PROXY protocol)--> HAProxy --> backends
//!   descriptors:  tor daemons --(one each)--> HSDirs --> OnionBalance --(merged)--> HSDirs
//! ```
//!
//! Each daemon runs an instance of each service, with an onion address of its own. OnionBalance
//! reaches the HSDirs through one more daemon, the `publisher`. The instances' keys are made here,
//! so that OnionBalance's list of addresses is complete before a daemon has run.
//!
//! All files go into one new directory that other users cannot read, and no existing file is
//! overwritten. All checks are made before the first file is written.

mod haproxy;
mod ignored;
mod layout;
#[cfg(test)]
mod tests;
mod text;

use std::fs::OpenOptions;
use std::io::Write as _;
use std::os::unix::fs::{DirBuilderExt as _, MetadataExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};

use rustbalance_config::{FullConfig, ProxyMissing, ServiceConfig, link_restriction, torrc_lines};
use rustbalance_ctor::{HiddenService, Torrc, TorrcError, torrc};
use rustbalance_proxy::config::OverLimit;
use rustbalance_vault::{KeyError, MasterKey, file};

pub(crate) use self::haproxy::HaproxyError;
pub(crate) use self::ignored::ignored_keys;
use self::layout::Layout;
use crate::limits;

/// The options of `rustbalance ctor generate`.
#[derive(Clone, Debug)]
pub(crate) struct GenerateRequest {
    /// The directory to make; it may exist if it is empty.
    pub(crate) directory: PathBuf,
    /// The number of tor daemons. `None` means one for each CPU, but at most
    /// [`limits::CTOR_DAEMONS_PROPOSED_MAX`].
    pub(crate) daemons: Option<u16>,
    /// The numbers of the CPUs to which the daemons are pinned, in order; at least one.
    pub(crate) cpus: Vec<usize>,
    /// Whether to write the files for Debian's packages, whose daemons are created with
    /// `tor-instance-create` and run as `tor@.service`.
    pub(crate) debian: bool,
    /// Further lines to add to every torrc.
    pub(crate) extra: String,
}

/// The summary of a generated setup.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Generated {
    /// The services' addresses, with `.onion`.
    pub(crate) onions: Vec<String>,
    /// The number of tor daemons that serve clients.
    pub(crate) daemons: u16,
    /// Warnings to show to the operator.
    pub(crate) warnings: Vec<String>,
    /// The file with the next steps for the operator.
    pub(crate) readme: PathBuf,
}

/// Why the setup was not written, or was written only in part.
#[derive(Debug, thiserror::Error)]
pub(crate) enum GenerateError {
    /// HAProxy cannot serve some ports of the configuration. There is one error for each of them.
    #[error("{}", .0.iter().map(ToString::to_string).collect::<Vec<_>>().join("\n"))]
    Config(Vec<HaproxyError>),
    /// The daemons would bypass the configuration's proxy.
    #[error("--torrc-extra: {0}")]
    Proxy(#[from] ProxyMissing),
    /// On Debian, the publisher would bypass a setting for links.
    #[error(
        "OnionBalance would publish through tor@default, which does not obey {key}; generate the \
         files without --debian"
    )]
    DefaultTor {
        /// The setting.
        key: &'static str,
    },
    /// The output directory is not empty.
    #[error("{path} is not empty, and existing files are never overwritten; name a new directory")]
    NotEmpty {
        /// The directory.
        path: PathBuf,
    },
    /// The output directory belongs to another user, or other users have access to it.
    #[error(
        "{path} is open to others or belongs to another user, and would hold keys; name a \
         new directory"
    )]
    Open {
        /// The directory.
        path: PathBuf,
    },
    /// An invalid path or torrc.
    #[error(transparent)]
    Torrc(#[from] TorrcError),
    /// A key cannot be written.
    #[error(transparent)]
    Key(#[from] KeyError),
    /// A file system operation failed.
    #[error("cannot {action} {path}: {source}")]
    Io {
        /// The operation, as a verb for the message.
        action: &'static str,
        /// The file or directory.
        path: PathBuf,
        /// The operating system's error.
        #[source]
        source: std::io::Error,
    },
}

/// A file that is to be written.
struct PendingFile {
    path: PathBuf,
    /// The file's contents, which are never secret.
    text: String,
}

/// The description of the setup from which its files are generated. It holds no keys.
struct ClassicSetup<'a> {
    layout: Layout,
    services: &'a [ServiceConfig],
    /// The CPU of each daemon, so the length is the number of daemons.
    daemon_cpus: Vec<usize>,
    /// Further lines to add to every torrc.
    extra_torrc: &'a str,
}

/// Writes the setup for `config`. `keys` has the master key of each service, in the order of
/// `config.services`. For a `None`, a new key is generated.
///
/// # Errors
/// After [`GenerateError::Io`] or [`GenerateError::Key`], some files may have been written. After
/// any other error, none was.
pub(crate) fn generate(
    config: &FullConfig,
    keys: Vec<Option<MasterKey>>,
    request: &GenerateRequest,
) -> Result<Generated, GenerateError> {
    let daemon_cpus = assign_cpus(request);
    let root = check_directory(&request.directory)?;
    let layout = Layout { root, debian: request.debian };
    if let Some(key) = link_restriction(config).filter(|_| request.debian) {
        return Err(GenerateError::DefaultTor { key });
    }
    let extra_torrc = &torrc_lines(config, &request.extra)?;
    let setup = ClassicSetup { layout, services: &config.services, daemon_cpus, extra_torrc };
    setup.check_sockets()?;
    let mut warnings = daemon_count_warnings(request, setup.daemon_cpus.len());
    for service in config.services.iter().filter(|service| service.settings.pow.enabled) {
        warnings.push(format!(
            "service \"{}\": there is no proof of work, as OnionBalance cannot publish a puzzle",
            service.settings.name
        ));
    }
    let haproxy = haproxy::text(&setup, &mut warnings).map_err(GenerateError::Config)?;
    let mut pending = vec![PendingFile { path: setup.layout.haproxy(), text: haproxy }];
    for number in 1..=setup.daemon_cpus.len() {
        pending.push(PendingFile { path: setup.layout.torrc(number), text: setup.torrc(number)? });
        if request.debian {
            let text = text::drop_in(setup.daemon_cpus[number - 1]);
            pending.push(PendingFile { path: setup.layout.drop_in(number), text });
        }
    }
    if !request.debian {
        let text = setup.publisher_torrc()?;
        pending.push(PendingFile { path: setup.layout.publisher_torrc(), text });
    }
    let masters: Vec<MasterKey> =
        keys.into_iter().map(|key| key.unwrap_or_else(MasterKey::generate)).collect();
    // For each service, one key for each daemon.
    let instance_keys: Vec<Vec<MasterKey>> = masters
        .iter()
        .map(|_| setup.daemon_cpus.iter().map(|_| MasterKey::generate()).collect())
        .collect();
    let yaml = setup.layout.onionbalance();
    let readme = setup.layout.readme();
    pending.push(PendingFile { path: yaml, text: text::onionbalance(&setup, &instance_keys)? });
    pending.push(PendingFile { path: readme.clone(), text: text::readme(&setup, &masters) });

    make_directory(&setup.layout.root)?;
    for file in &pending {
        write(&setup.layout.output_path(&file.path), &file.text)?;
    }
    setup.write_keys(&masters, &instance_keys)?;
    let onions = masters.iter().map(|master| master.onion_address().to_string()).collect();
    let daemons = u16::try_from(setup.daemon_cpus.len()).unwrap_or(u16::MAX);
    Ok(Generated { onions, daemons, warnings, readme })
}

impl ClassicSetup<'_> {
    /// Checks that HAProxy can listen on the sockets to which the daemons will connect. The last
    /// daemon's sockets have the longest paths.
    fn check_sockets(&self) -> Result<(), TorrcError> {
        let last = self.daemon_cpus.len();
        self.services.iter().try_for_each(|service| {
            service.ports.iter().try_for_each(|port| {
                let socket = self.layout.socket(last, &service.settings.name, port.virtual_first);
                torrc::check_socket(&socket, limits::HAPROXY_SOCKET_PATH_BYTES_MAX)
            })
        })
    }

    /// Returns the torrc of daemon `number`, counted from 1.
    fn torrc(&self, number: usize) -> Result<String, TorrcError> {
        let services = self.services.iter().map(|service| HiddenService {
            directory: self.layout.service_dir(number, &service.settings.name),
            ports: service
                .ports
                .iter()
                .map(|port| torrc::HiddenPort {
                    first: port.virtual_first,
                    last: port.virtual_last,
                    socket: self.layout.socket(number, &service.settings.name, port.virtual_first),
                })
                .collect(),
            intro_points: service.settings.intro_points_per_instance,
            intro_dos: service.settings.intro_dos.map(|dos| (dos.rate_per_second, dos.burst)),
            streams_max: service
                .circuit_limits
                .streams_max
                .map(|streams| (streams, service.circuit_limits.over == OverLimit::Close)),
        });
        let comment = vec![
            format!(
                "Daemon {number} of {}, made by `rustbalance ctor generate`.",
                self.daemon_cpus.len()
            ),
            "Its own onion addresses are known to OnionBalance alone; clients never see them."
                .to_owned(),
        ];
        let torrc = Torrc {
            comment,
            publish: true,
            services: services.collect(),
            extra: self.extra_torrc.to_owned(),
            ..self.base_torrc(&self.layout.data_dir(number))
        };
        torrc.text()
    }

    /// Returns the torrc of the daemon through which OnionBalance fetches and uploads descriptors.
    fn publisher_torrc(&self) -> Result<String, TorrcError> {
        let data = self.layout.publisher_data();
        let torrc = Torrc {
            comment: vec!["OnionBalance fetches and publishes through this one.".to_owned()],
            control_socket: Some(self.layout.publisher_control()),
            publish: true,
            extra: self.extra_torrc.to_owned(),
            ..self.base_torrc(&data)
        };
        torrc.text()
    }

    /// Returns the options that all daemons need: the data directory `data`, a PID file, a log file
    /// and `RunAsDaemon`. On Debian it returns none, because the package's defaults cover them.
    fn base_torrc(&self, data: &Path) -> Torrc {
        if self.layout.debian {
            return Torrc::default();
        }
        let log = data.join("notice.log");
        Torrc {
            data_directory: Some(data.to_owned()),
            paths: vec![("PidFile", data.join("pid"))],
            options: vec![("RunAsDaemon", "1".to_owned())],
            log_file: Some(log),
            ..Torrc::default()
        }
    }

    /// Writes the master keys, and each daemon's `HiddenServiceDir`s with the instances' keys.
    /// Except on Debian, also creates the directories for the publisher's data and the sockets.
    fn write_keys(
        &self,
        masters: &[MasterKey],
        instance_keys: &[Vec<MasterKey>],
    ) -> Result<(), GenerateError> {
        for ((service, master), keys) in self.services.iter().zip(masters).zip(instance_keys) {
            master
                .create_new(&self.layout.output_path(&self.layout.key(&service.settings.name)))?;
            for (index, key) in keys.iter().enumerate() {
                let final_path = self.layout.service_dir(index + 1, &service.settings.name);
                let directory = self.layout.output_path(&final_path);
                make_directory(&directory)?;
                key.create_new(&directory.join("hs_ed25519_secret_key"))?;
                let public = key.onion_address().to_tor_public_file_bytes();
                file::create_new(&directory.join("hs_ed25519_public_key"), &public)?;
                write(&directory.join("hostname"), &format!("{}\n", key.onion_address()))?;
                let ob_config = torrc::ob_config(&master.onion_address().to_string());
                write(&directory.join("ob_config"), &ob_config)?;
            }
        }
        if !self.layout.debian {
            make_directory(&self.layout.publisher_data())?;
            make_directory(&self.layout.socket_dir())?;
        }
        Ok(())
    }
}

/// Chooses the number of daemons, and returns the CPU of each. CPUs are assigned round-robin.
fn assign_cpus(request: &GenerateRequest) -> Vec<usize> {
    let cpus = if request.cpus.is_empty() { &[0][..] } else { &request.cpus };
    let default_count = cpus.len().min(usize::from(limits::CTOR_DAEMONS_PROPOSED_MAX));
    let daemons = request.daemons.map_or(default_count, usize::from).max(1);
    (0..daemons).map(|index| cpus[index % cpus.len()]).collect()
}

/// Returns the warnings that follow from the number of daemons.
fn daemon_count_warnings(request: &GenerateRequest, daemons: usize) -> Vec<String> {
    let mut warnings = Vec::new();
    let cpus = request.cpus.len();
    if request.daemons.is_none() && cpus > daemons {
        warnings.push(format!(
            "this machine has {cpus} CPUs and gets {daemons} daemons; --instances makes up to {}, \
             the most that fit into a descriptor that clients accept",
            limits::CTOR_DAEMONS_MAX
        ));
    }
    if daemons > 1 {
        warnings.push(format!(
            "each of the {daemons} daemons chooses guards of its own, so that {daemons} times as \
             many relays as with one know this machine"
        ));
    }
    warnings
}

/// Checks the output directory, and returns its absolute path. The directory must either not exist
/// yet, or be empty and accessible only to the current user.
fn check_directory(path: &Path) -> Result<PathBuf, GenerateError> {
    let failed = |action, source| GenerateError::Io { action, path: path.to_owned(), source };
    match std::fs::symlink_metadata(path) {
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => {
            let absolute = std::path::absolute(path).map_err(|error| failed("name", error))?;
            let (Some(parent), Some(name)) = (absolute.parent(), absolute.file_name()) else {
                return Err(failed("name", std::io::ErrorKind::InvalidFilename.into()));
            };
            let parent = parent.canonicalize().map_err(|error| failed("make", error))?;
            Ok(parent.join(name))
        }
        Err(error) => Err(failed("inspect", error)),
        Ok(metadata) if !metadata.is_dir() => {
            Err(GenerateError::NotEmpty { path: path.to_owned() })
        }
        Ok(metadata) => {
            let mut entries = std::fs::read_dir(path).map_err(|error| failed("read", error))?;
            if entries.next().is_some() {
                return Err(GenerateError::NotEmpty { path: path.to_owned() });
            }
            let is_owned = metadata.uid() == nix::unistd::geteuid().as_raw();
            if !is_owned || metadata.mode() & 0o077 != 0 {
                return Err(GenerateError::Open { path: path.to_owned() });
            }
            path.canonicalize().map_err(|error| failed("name", error))
        }
    }
}

/// Creates a directory and its missing parents, accessible only to the current user.
fn make_directory(path: &Path) -> Result<(), GenerateError> {
    std::fs::DirBuilder::new()
        .recursive(true)
        .mode(0o700)
        .create(path)
        .map_err(|source| GenerateError::Io { action: "make", path: path.to_owned(), source })
}

/// Writes a new file that only the current user can read, and creates its directory if necessary.
fn write(path: &Path, text: &str) -> Result<(), GenerateError> {
    if let Some(parent) = path.parent() {
        make_directory(parent)?;
    }
    let mut options = OpenOptions::new();
    options
        .write(true)
        .create_new(true)
        .mode(0o600)
        .open(path)
        .and_then(|mut file| file.write_all(text.as_bytes()))
        .map_err(|source| GenerateError::Io { action: "write", path: path.to_owned(), source })
}
