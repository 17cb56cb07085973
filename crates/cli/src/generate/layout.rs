//! The file paths of the C tor, OnionBalance and HAProxy setup that `ctor generate` writes: either
//! all in the output directory, or at Debian's standard locations.
//!
//! The methods return the final paths, which the generated files refer to. For Debian, each file is
//! first written below the output directory ([`Layout::output_path`]), and the operator copies it
//! to its final path.

use std::path::{Path, PathBuf};

/// The paths of a generated setup.
pub(super) struct Layout {
    /// The absolute path of the output directory.
    pub(crate) root: PathBuf,
    /// Whether to use the paths of Debian's packages.
    pub(crate) debian: bool,
}

impl Layout {
    /// The name of daemon `number`, counted from 1. The name has no hyphen or underscore, because
    /// Debian's unit `tor@NAME` allows only letters and digits.
    pub(crate) fn daemon_name(number: usize) -> String {
        format!("rustbalance{number}")
    }

    /// The name of a service's key file.
    pub(crate) fn key_name(service: &str) -> String {
        format!("{service}.key")
    }

    /// Returns where the generator writes the file whose final path is `path`.
    pub(crate) fn output_path(&self, path: &Path) -> PathBuf {
        match path.strip_prefix("/") {
            Ok(below) if self.debian && !path.starts_with(&self.root) => self.root.join(below),
            _ => path.to_owned(),
        }
    }

    /// Returns the path `debian` if Debian's paths are used. Otherwise returns the path `relative`,
    /// joined to the output directory.
    fn choose(&self, relative: String, debian: String) -> PathBuf {
        if self.debian { PathBuf::from(debian) } else { self.root.join(relative) }
    }

    /// The file with the operator's next steps.
    pub(crate) fn readme(&self) -> PathBuf {
        self.root.join("README.md")
    }

    /// A daemon's torrc.
    pub(crate) fn torrc(&self, number: usize) -> PathBuf {
        let name = Layout::daemon_name(number);
        self.choose(format!("torrc.{number}"), format!("/etc/tor/instances/{name}/torrc"))
    }

    /// A daemon's `DataDirectory`.
    pub(crate) fn data_dir(&self, number: usize) -> PathBuf {
        let name = Layout::daemon_name(number);
        self.choose(format!("tor.{number}"), format!("/var/lib/tor-instances/{name}"))
    }

    /// A daemon's `HiddenServiceDir` for a service.
    pub(crate) fn service_dir(&self, number: usize, service: &str) -> PathBuf {
        self.data_dir(number).join(service)
    }

    /// The systemd drop-in file for a daemon's unit. Used only on Debian.
    pub(crate) fn drop_in(&self, number: usize) -> PathBuf {
        let name = Layout::daemon_name(number);
        PathBuf::from(format!("/etc/systemd/system/tor@{name}.service.d/rustbalance.conf"))
    }

    /// The directory of the sockets between the daemons and HAProxy. On Debian it is the runtime
    /// directory of the haproxy package.
    pub(crate) fn socket_dir(&self) -> PathBuf {
        self.choose("run".to_owned(), "/run/haproxy".to_owned())
    }

    /// The socket on which HAProxy accepts a daemon's streams for the port range that begins at
    /// `port`.
    pub(crate) fn socket(&self, number: usize, service: &str, port: u16) -> PathBuf {
        self.socket_dir().join(format!("tor{number}-{service}-{port}.sock"))
    }

    /// HAProxy's configuration.
    pub(crate) fn haproxy(&self) -> PathBuf {
        self.choose("haproxy.cfg".to_owned(), "/etc/haproxy/haproxy.cfg".to_owned())
    }

    /// OnionBalance's configuration.
    pub(crate) fn onionbalance(&self) -> PathBuf {
        let name = "onionbalance/config.yaml";
        self.choose(name.to_owned(), format!("/etc/{name}"))
    }

    /// OnionBalance's status socket.
    pub(crate) fn onionbalance_status(&self) -> PathBuf {
        self.root.join("run/onionbalance.sock")
    }

    /// A service's master key, beside OnionBalance's configuration.
    pub(crate) fn key(&self, service: &str) -> PathBuf {
        self.onionbalance().with_file_name(Layout::key_name(service))
    }

    /// The torrc of the tor daemon through which OnionBalance publishes. Not used on Debian, where
    /// OnionBalance uses the package's `tor@default`.
    pub(crate) fn publisher_torrc(&self) -> PathBuf {
        self.root.join("torrc.publisher")
    }

    /// The `DataDirectory` of OnionBalance's tor daemon.
    pub(crate) fn publisher_data(&self) -> PathBuf {
        self.root.join("tor.publisher")
    }

    /// The control socket of OnionBalance's tor daemon.
    pub(crate) fn publisher_control(&self) -> PathBuf {
        self.publisher_data().join("control")
    }
}
