//! Generates the text of a C tor daemon's torrc, and of the `ob_config` file in each of its hidden
//! service directories. Neither file contains a secret. [`crate::daemon`] and `cli::generate`
//! write the files.
//!
//! Each hidden service is an OnionBalance instance: it has keys of its own, and also answers for
//! the *master address*, the onion address that clients use.
//!
//! In a torrc, `"` begins a C string, and outside of such a string `#` begins a comment. A value
//! that tor would misread is therefore written as a C string, as tor itself would write it.

use std::fmt::Write as _;
use std::path::{Path, PathBuf};

use crate::limits;

/// The contents of a torrc. [`Torrc::text`] turns them into the file's text.
#[derive(Clone, Debug, Default)]
pub struct Torrc {
    /// Comments at the top, one line each.
    pub comment: Vec<String>,
    /// tor's state directory; `None`: the system's default.
    pub data_directory: Option<PathBuf>,
    /// Further options, one line each, whose values need no quotes.
    pub options: Vec<(&'static str, String)>,
    /// Further options whose value is a path, which is quoted if necessary.
    pub paths: Vec<(&'static str, PathBuf)>,
    /// The file to which tor logs at level notice; `None`: the system's default.
    pub log_file: Option<PathBuf>,
    /// The unix socket of the control port. tor writes the authentication cookie to its data
    /// directory.
    pub control_socket: Option<PathBuf>,
    /// Whether tor uploads the instances' own descriptors. OnionBalance needs that, because it
    /// fetches them from the HSDirs.
    pub publish: bool,
    /// The PID of the owning process: tor exits when that process does.
    pub owner: Option<u32>,
    /// The hidden services of this tor: one instance for each master address.
    pub services: Vec<HiddenService>,
    /// The operator's own lines, which come last and so override the others.
    pub extra: String,
}

/// An instance: a hidden service of this tor that also answers for a master address.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HiddenService {
    /// The `HiddenServiceDir`, which holds the instance's keys and its `ob_config`.
    pub directory: PathBuf,
    /// The virtual ports, and the sockets to which tor connects their streams.
    pub ports: Vec<HiddenPort>,
    /// The number of introduction points. It is clamped to the range that tor accepts.
    pub intro_points: u8,
    /// The DoS defence at the introduction points: the rate of INTRODUCE2 cells per second, and the
    /// burst.
    pub intro_dos: Option<(u32, u32)>,
    /// The maximum number of open streams on a circuit, and whether tor closes a circuit that
    /// exceeds it.
    pub streams_max: Option<(u32, bool)>,
}

/// An inclusive range of virtual ports whose streams go to one unix socket.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HiddenPort {
    /// The first port.
    pub first: u16,
    /// The last port.
    pub last: u16,
    /// The path of the unix socket.
    pub socket: PathBuf,
}

/// Why a torrc could not be made.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum TorrcError {
    /// A path that a torrc cannot contain.
    #[error("{path:?} is not valid UTF-8, which a torrc requires; choose another path")]
    NotText {
        /// The path.
        path: PathBuf,
    },
    /// A socket's path that is too long for the system.
    #[error(
        "the path of the socket {path} has {bytes} bytes and the system takes {bytes_max}; choose \
         a shorter directory",
        path = .path.display()
    )]
    SocketTooLong {
        /// The path.
        path: PathBuf,
        /// Its length.
        bytes: usize,
        /// The longest path that the kernel, or the program that listens there, accepts.
        bytes_max: usize,
    },
}

impl Torrc {
    /// Returns the text of the torrc.
    ///
    /// # Errors
    /// [`TorrcError`] if a path is not UTF-8, or is too long for a unix socket.
    pub fn text(&self) -> Result<String, TorrcError> {
        let mut text = String::new();
        for line in &self.comment {
            let _ = writeln!(text, "# {line}");
        }
        if let Some(path) = &self.data_directory {
            let _ = writeln!(text, "DataDirectory {}", quoted(as_text(path)?));
        }
        for (option, path) in &self.paths {
            let _ = writeln!(text, "{option} {}", quoted(as_text(path)?));
        }
        for (option, value) in &self.options {
            let _ = writeln!(text, "{option} {value}");
        }
        if let Some(path) = &self.log_file {
            // tor takes everything after `file` as the path, quotes included. So the whole value is
            // quoted, and not only the path.
            let line = format!("notice file {}", as_text(path)?);
            let plain = is_plain(as_text(path)?);
            let _ = writeln!(text, "Log {}", if plain { line } else { c_string(&line) });
        }
        // The service needs no SOCKS port for local programs.
        text.push_str("SocksPort 0\n");
        if let Some(path) = &self.control_socket {
            // `ControlPort unix:` is used because `ControlSocket` would split a path at its spaces.
            let _ = writeln!(text, "ControlPort {}", unix_socket_value("", path)?);
            text.push_str("CookieAuthentication 1\n");
        }
        if !self.publish {
            text.push_str("PublishHidServDescriptors 0\n");
        }
        if let Some(pid) = self.owner {
            let _ = writeln!(text, "__OwningControllerProcess {pid}");
        }
        for service in &self.services {
            service.write(&mut text)?;
        }
        if !self.extra.trim().is_empty() {
            let _ = writeln!(text, "\n# The operator's settings.\n{}", self.extra.trim_end());
        }
        Ok(text)
    }
}

impl HiddenService {
    /// Appends this service's torrc lines to `text`.
    fn write(&self, text: &mut String) -> Result<(), TorrcError> {
        let _ = writeln!(text, "\nHiddenServiceDir {}", quoted(as_text(&self.directory)?));
        text.push_str("HiddenServiceVersion 3\n");
        for ports in &self.ports {
            for port in ports.first..=ports.last {
                let target = unix_socket_value(&format!("{port} "), &ports.socket)?;
                let _ = writeln!(text, "HiddenServicePort {target}");
            }
        }
        text.push_str("HiddenServiceOnionBalanceInstance 1\n");
        text.push_str("HiddenServiceExportCircuitID haproxy\n");
        let points =
            self.intro_points.clamp(limits::CTOR_INTRO_POINTS_MIN, limits::INTRO_POINTS_MAX);
        let _ = writeln!(text, "HiddenServiceNumIntroductionPoints {points}");
        if let Some((rate, burst)) = self.intro_dos {
            let _ = writeln!(
                text,
                "HiddenServiceEnableIntroDoSDefense 1\n\
                 HiddenServiceEnableIntroDoSRatePerSec {rate}\n\
                 HiddenServiceEnableIntroDoSBurstPerSec {burst}"
            );
        }
        if let Some((streams, close_circuit)) = self.streams_max {
            // tor accepts at most 65535 for `HiddenServiceMaxStreams`.
            let streams = streams.min(u32::from(u16::MAX));
            let _ = writeln!(
                text,
                "HiddenServiceMaxStreams {streams}\nHiddenServiceMaxStreamsCloseCircuit {}",
                u8::from(close_circuit)
            );
        }
        Ok(())
    }
}

/// Returns the text of an instance's `ob_config` file, which names the master address that the
/// instance also answers for (tor's `hs_ob.c`). `master` must include the suffix `.onion`.
pub fn ob_config(master: &str) -> String {
    format!("MasterOnionAddress {master}\n")
}

/// Returns `path` as a string; fails if it is not UTF-8.
fn as_text(path: &Path) -> Result<&str, TorrcError> {
    path.to_str().ok_or_else(|| TorrcError::NotText { path: path.to_owned() })
}

/// Checks that a socket's path is at most `bytes_max` bytes long.
///
/// # Errors
/// [`TorrcError::SocketTooLong`].
pub fn check_socket(path: &Path, bytes_max: usize) -> Result<(), TorrcError> {
    let bytes = path.as_os_str().len();
    if bytes > bytes_max {
        return Err(TorrcError::SocketTooLong { path: path.to_owned(), bytes, bytes_max });
    }
    Ok(())
}

/// Returns the option value `{prefix}unix:{path}`, quoted if necessary.
fn unix_socket_value(prefix: &str, path: &Path) -> Result<String, TorrcError> {
    check_socket(path, limits::UNIX_SOCKET_PATH_BYTES_MAX)?;
    let path = as_text(path)?;
    if is_plain(path) {
        return Ok(format!("{prefix}unix:{path}"));
    }
    // Quoted twice: the socket's path is quoted, and so is a value that contains quotes.
    Ok(c_string(&format!("{prefix}unix:{}", c_string(path))))
}

/// Returns `value` unchanged if it needs no quotes, and otherwise as a C string.
fn quoted(value: &str) -> String {
    if is_plain(value) { value.to_owned() } else { c_string(value) }
}

/// Whether tor reads `value` correctly without quotes.
fn is_plain(value: &str) -> bool {
    let plain = |c: char| c.is_ascii_graphic() && !matches!(c, '"' | '#' | '\\');
    !value.is_empty() && value.chars().all(plain)
}

/// Quotes `value` as a C string, using only the escapes that tor's `unescape_string` knows.
fn c_string(value: &str) -> String {
    let mut text = String::from("\"");
    for c in value.chars() {
        match c {
            '"' | '\\' => text.extend(['\\', c]),
            '\n' => text.push_str("\\n"),
            '\r' => text.push_str("\\r"),
            '\t' => text.push_str("\\t"),
            c if c.is_ascii_control() => {
                let _ = write!(text, "\\{:03o}", u32::from(c));
            }
            c => text.push(c),
        }
    }
    text.push('"');
    text
}

#[cfg(test)]
mod tests {
    use std::path::{Path, PathBuf};

    use super::{HiddenPort, HiddenService, Torrc, TorrcError, ob_config, quoted};

    /// One service, below this directory.
    fn torrc(directory: &Path) -> Torrc {
        Torrc {
            comment: vec!["A test.".to_owned()],
            data_directory: Some(directory.join("data")),
            log_file: Some(directory.join("data/log")),
            control_socket: Some(directory.join("control")),
            services: vec![HiddenService {
                directory: directory.join("service"),
                ports: vec![HiddenPort {
                    first: 80,
                    last: 81,
                    socket: directory.join("front.sock"),
                }],
                // Fewer than tor's minimum.
                intro_points: 1,
                intro_dos: Some((25, 200)),
                streams_max: Some((100, true)),
            }],
            extra: "HeartbeatPeriod 1 hour".to_owned(),
            ..Torrc::default()
        }
    }

    #[test]
    fn a_torrc_says_all_that_an_instance_needs() {
        let text = torrc(Path::new("/a")).text().expect("it can be written");
        assert_eq!(
            text,
            "# A test.\nDataDirectory /a/data\nLog notice file /a/data/log\n\
             SocksPort 0\nControlPort unix:/a/control\n\
             CookieAuthentication 1\nPublishHidServDescriptors 0\n\n\
             HiddenServiceDir /a/service\nHiddenServiceVersion 3\n\
             HiddenServicePort 80 unix:/a/front.sock\n\
             HiddenServicePort 81 unix:/a/front.sock\n\
             HiddenServiceOnionBalanceInstance 1\nHiddenServiceExportCircuitID haproxy\n\
             HiddenServiceNumIntroductionPoints 3\nHiddenServiceEnableIntroDoSDefense 1\n\
             HiddenServiceEnableIntroDoSRatePerSec 25\n\
             HiddenServiceEnableIntroDoSBurstPerSec 200\nHiddenServiceMaxStreams 100\n\
             HiddenServiceMaxStreamsCloseCircuit 1\n\n\
             # The operator's settings.\nHeartbeatPeriod 1 hour\n"
        );
    }

    #[test]
    fn values_that_tor_would_misread_are_quoted() {
        assert_eq!(quoted("/var/lib/tor"), "/var/lib/tor");
        assert_eq!(quoted("/a b"), "\"/a b\"");
        assert_eq!(quoted("/a#b"), "\"/a#b\"");
        assert_eq!(quoted("/a\"\\\n\u{1}"), "\"/a\\\"\\\\\\n\\001\"");
        assert_eq!(quoted(""), "\"\"");
    }

    #[test]
    fn a_path_that_cannot_be_named_is_refused() {
        let long = PathBuf::from(format!("/{}", "x".repeat(100)));
        let error = torrc(&long).text().expect_err("the socket's path is too long");
        assert!(matches!(error, TorrcError::SocketTooLong { bytes: 109, .. }), "{error}");
        use std::os::unix::ffi::OsStrExt as _;
        let odd = Path::new(std::ffi::OsStr::from_bytes(b"/\xff"));
        assert!(matches!(torrc(odd).text(), Err(TorrcError::NotText { .. })));
    }

    /// An address with a valid checksum, which tor verifies.
    const MASTER: &str = "4a2zwxetkje5lwvahfv75arzrctn6bznkwmosvfyobmyv2fc3idbpwyd.onion";

    /// A real tor reads the file, with a directory whose name has every character that needs
    /// quotes.
    #[test]
    fn tor_takes_it() {
        use std::os::unix::fs::DirBuilderExt as _;
        let root = tempfile::tempdir().expect("a temporary directory");
        let odd = root.path().join("a \"b\" #c\\d ä");
        for name in ["data", "service"] {
            let mut builder = std::fs::DirBuilder::new();
            builder.recursive(true).mode(0o700).create(odd.join(name)).expect("a directory");
        }
        std::fs::write(odd.join("service/ob_config"), ob_config(MASTER)).expect("a file");
        let file = root.path().join("torrc");
        std::fs::write(&file, torrc(&odd).text().expect("a torrc")).expect("a file");
        let tor = crate::find_program(Path::new("tor")).expect("scripts/setup installs tor");
        let tor = std::process::Command::new(tor)
            .args(["--defaults-torrc", "/dev/null", "--verify-config", "-f"])
            .arg(&file)
            .output()
            .expect("tor can be started");
        let said = String::from_utf8_lossy(&tor.stdout);
        assert!(tor.status.success(), "{said}");
        assert!(!said.contains("[warn]") || said.contains("running Tor as root"), "{said}");
    }
}
