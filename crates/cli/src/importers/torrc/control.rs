//! Converts the torrc options of the control port to `[control]`. Called by `process`.
//!
//! Unlike tor, RustBalance supports only one control listener and one password, and always requires
//! authentication. An option that conflicts with this is left out with a warning, and never makes
//! the import fail. `HashedControlPassword` is copied only if its value is a valid hash, so a plain
//! password in its place is never printed.

use std::collections::BTreeMap;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};

use rustbalance_config::ControlAddress;
use rustbalance_config::address::parse_backend;
use rustbalance_config::shown::{quoted, quoted_path};
use rustbalance_proxy::config::BackendAddress;
use rustbalance_torcontrol::HashedPassword;

use super::report::{TorrcLine, TorrcReport};
use super::values;
use crate::importers::escape::{is_printable_text, printable_path};

pub(super) const PORT: &str = "ControlPort";
pub(super) const SOCKET: &str = "ControlSocket";
pub(super) const PASSWORD: &str = "HashedControlPassword";
pub(super) const COOKIE: &str = "CookieAuthentication";
pub(super) const COOKIE_FILE: &str = "CookieAuthFile";
pub(super) const COOKIE_GROUP: &str = "CookieAuthFileGroupReadable";
pub(super) const SOCKET_GROUP: &str = "ControlSocketsGroupWritable";

/// The directory that the package's unit makes for sockets, and lets RustBalance write to.
const RUNTIME_DIRECTORY: &str = "/run/rustbalance";

/// The name of tor's cookie in its `DataDirectory`.
const TOR_COOKIE_FILE: &str = "control_auth_cookie";

/// The lines that take effect in tor, by option.
pub(super) type EffectiveLines<'lines> = BTreeMap<&'static str, Vec<&'lines TorrcLine>>;

/// A `ControlPort` or `ControlSocket` whose address RustBalance supports.
struct TorrcListener<'lines> {
    line: &'lines TorrcLine,
    address: ControlAddress,
    /// Whether the line has the flag `GroupWritable`.
    is_for_group: bool,
}

/// Why a `ControlPort` or `ControlSocket` is not converted.
#[derive(Debug, thiserror::Error)]
enum TorrcListenerError {
    #[error("RustBalance needs a port, IP:PORT or unix:PATH here")]
    Unreadable,
    #[error("RustBalance cannot make a socket at this path")]
    Path,
    #[error("RustBalance has one control port")]
    SecondListener,
    #[error("tor opens no such port without a login")]
    NoLogin,
}

/// Builds the text of `[control]`, with a comment above each key that names the torrc line from
/// which the key comes.
struct ControlTable<'a, 'lines> {
    effective: &'a EffectiveLines<'lines>,
    report: &'a mut TorrcReport,
    text: String,
}

/// Returns the comment for a control port option that is not converted, because tor keeps its
/// control port.
pub(super) fn note(option: &str) -> &'static str {
    match option {
        PORT | SOCKET => {
            "nothing: write [control] listen, if a program adds services or closes circuits"
        }
        COOKIE | COOKIE_FILE => "nothing: with a control port, write [control] cookie_file",
        PASSWORD => "nothing: with a control port, copy the value to [control] hashed_password",
        _ => "nothing: with a control port, write [control] group",
    }
}

/// Returns the table `[control]`, or `None` if the torrc has no control port that can be carried
/// over. `data_directory` is the last `DataDirectory` line.
pub(super) fn table(
    effective: &EffectiveLines<'_>,
    data_directory: Option<&TorrcLine>,
    report: &mut TorrcReport,
) -> Option<String> {
    let mut table = ControlTable { effective, report, text: "\n[control]\n".to_owned() };
    let listener = table.write_listener()?;
    let has_password = table.write_password();
    let has_cookie = table.switched_on(COOKIE).is_some();
    if !has_cookie && !has_password {
        let warning = "RustBalance has no control port without a login, so it asks for a cookie";
        table.report.warn(listener.line, warning);
    }
    if has_cookie || !has_password {
        table.write_cookie(data_directory);
    } else if let Some(line) = table.lines(COOKIE_FILE).pop() {
        table.text.push_str(&line.comment("nothing: there is no CookieAuthentication 1"));
    }
    table.write_group(&listener, has_cookie || !has_password);
    Some(table.text)
}

impl<'lines> ControlTable<'_, 'lines> {
    /// Writes the first listener that can be converted. `ControlPort` lines are tried before
    /// `ControlSocket` lines.
    fn write_listener(&mut self) -> Option<TorrcListener<'lines>> {
        let has_login = self.switched_on(COOKIE).is_some() || self.effective.contains_key(PASSWORD);
        let mut chosen = None;
        for line in [PORT, SOCKET].map(|option| self.lines(option)).concat() {
            let reason = match parse_listener(line, self.report) {
                Ok(None) => continue,
                Ok(Some(_)) if chosen.is_some() => TorrcListenerError::SecondListener,
                Ok(Some(listener)) if is_beyond_loopback(&listener.address) && !has_login => {
                    TorrcListenerError::NoLogin
                }
                Ok(listener) => {
                    chosen = listener;
                    continue;
                }
                Err(reason) => reason,
            };
            self.report.warn(line, format_args!("{reason}; it is left out"));
        }
        let listener = chosen?;
        self.write(listener.line, "listen", &quoted(&listener.address.to_string()));
        if is_beyond_loopback(&listener.address) {
            let warning = "this port carries logins and keys unencrypted beyond this machine";
            self.report.warn(listener.line, warning);
            self.text.push_str("listen_beyond_loopback = true\n");
        }
        if let ControlAddress::Unix(path) = &listener.address {
            self.warn_of_directory(listener.line, path);
        }
        Some(listener)
    }

    /// Writes the first hash that RustBalance can read; returns whether there is one.
    fn write_password(&mut self) -> bool {
        let mut is_written = false;
        for line in self.lines(PASSWORD) {
            if line.value.parse::<HashedPassword>().is_err() {
                let warning = "this is not what `tor --hash-password` prints; it is left out";
                self.report.warn(line, warning);
            } else if is_written {
                self.report.warn(line, "RustBalance has one password; this one is left out");
            } else {
                self.write(line, "hashed_password", &quoted(&line.value));
                is_written = true;
            }
        }
        is_written
    }

    /// Writes the cookie's path. The cookie stays where the torrc has it, because some programs
    /// have that path in their own settings, and do not ask the control port for it.
    fn write_cookie(&mut self, data_directory: Option<&TorrcLine>) {
        let named = self.lines(COOKIE_FILE).pop().and_then(|line| Some((line, path_of(line)?)));
        let in_data_directory =
            || data_directory.and_then(|line| Some((line, path_of(line)?.join(TOR_COOKIE_FILE))));
        if let Some((line, path)) = named.or_else(in_data_directory) {
            self.write(line, "cookie_file", &quoted_path(&path));
            self.warn_of_directory(line, &path);
        } else {
            let path = Path::new(RUNTIME_DIRECTORY).join("control.authcookie");
            self.text.push_str(&format!("cookie_file = {}\n", quoted_path(&path)));
        }
    }

    /// Writes the group, if tor lets its own group use the socket or the cookie.
    fn write_group(&mut self, listener: &TorrcListener<'lines>, has_cookie: bool) {
        let has_socket = matches!(listener.address, ControlAddress::Unix(_));
        // Find the torrc lines that give tor's group access to the socket, and to the cookie.
        let flag_line = listener.is_for_group.then_some(listener.line);
        let socket_line = flag_line.or(self.switched_on(SOCKET_GROUP)).filter(|_| has_socket);
        let cookie_line = self.switched_on(COOKIE_GROUP).filter(|_| has_cookie);
        let Some(line) = cookie_line.or(socket_line) else { return };
        self.write(line, "group", "\"auto\"");
        let had_only_one = cookie_line.is_none() || socket_line.is_none();
        let extent = if has_socket && has_cookie && had_only_one {
            ", which gets both the socket and the cookie"
        } else {
            ""
        };
        let warning = format!("the group is now RustBalance's{extent}; add your programs to it");
        self.report.warn(line, warning);
    }

    /// Writes `key = value`, below a comment that names the torrc's `line`.
    fn write(&mut self, line: &TorrcLine, key: &str, value: &str) {
        self.text.push_str(&format!("{}{key} = {value}\n", line.comment(key)));
    }

    /// Warns of a file whose directory probably belongs to tor.
    fn warn_of_directory(&mut self, line: &TorrcLine, file: &Path) {
        if let Some(directory) = file.parent().filter(|_| !file.starts_with(RUNTIME_DIRECTORY)) {
            let directory = printable_path(directory);
            let warning = format!(
                "RustBalance has to write to {directory}; under the package's unit, move the file \
                 to {RUNTIME_DIRECTORY}"
            );
            self.report.warn(line, warning);
        }
    }

    /// Returns the lines of `option` that take effect.
    fn lines(&self, option: &str) -> Vec<&'lines TorrcLine> {
        self.effective.get(option).cloned().unwrap_or_default()
    }

    /// Returns the line of a switch, if the switch is on.
    fn switched_on(&self, option: &str) -> Option<&'lines TorrcLine> {
        self.lines(option).pop().filter(|line| !line.clears && line.value == "1")
    }
}

/// Parses `ControlPort [ADDRESS:]PORT|unix:PATH|auto [FLAGS]` or `ControlSocket PATH [FLAGS]`.
/// Returns `None` for port 0, which opens nothing.
fn parse_listener<'lines>(
    line: &'lines TorrcLine,
    report: &mut TorrcReport,
) -> Result<Option<TorrcListener<'lines>>, TorrcListenerError> {
    let value = line.value.trim_ascii();
    // Only a quoted path may have a space, and no flag has a quote.
    let quoted_end = value.rfind('"').filter(|_| value.starts_with("unix:\"")).map(|at| at + 1);
    let (place, flags) =
        value.split_at(quoted_end.or(value.find([' ', '\t'])).unwrap_or(value.len()));
    if values::integer(place) == Some(0) {
        return Ok(None);
    }
    if !is_printable_text(place) {
        return Err(TorrcListenerError::Unreadable);
    }
    let address = if line.is(SOCKET) || place.starts_with("unix:") {
        let text = format!("unix:{}", place.strip_prefix("unix:").unwrap_or(place));
        match parse_backend(&text, &std::env::current_dir().unwrap_or_default(), &[]) {
            Ok(BackendAddress::Unix(path)) if path.to_str().is_some_and(is_printable_text) => {
                ControlAddress::Unix(path)
            }
            _ => return Err(TorrcListenerError::Path),
        }
    } else {
        ControlAddress::Tcp(parse_tcp(place).ok_or(TorrcListenerError::Unreadable)?)
    };
    let has_flag =
        |name: &str| flags.split_ascii_whitespace().any(|flag| flag.eq_ignore_ascii_case(name));
    if has_flag("WorldWritable") {
        report.warn(line, "WorldWritable is left out; name the programs' group in [control] group");
    }
    Ok(Some(TorrcListener { line, address, is_for_group: has_flag("GroupWritable") }))
}

/// Parses `[ADDRESS:]PORT`. The only host name is `localhost`, and an address has no zone.
fn parse_tcp(text: &str) -> Option<SocketAddr> {
    let (host, port) = text.rsplit_once(':').unwrap_or(("localhost", text));
    let port = values::port(port)?;
    if host.eq_ignore_ascii_case("localhost") {
        return Some((Ipv4Addr::LOCALHOST, port).into());
    }
    let address = SocketAddr::new(values::ip_address(host)?, port);
    parse_backend(&address.to_string(), Path::new(""), &[]).is_ok().then_some(address)
}

fn is_beyond_loopback(address: &ControlAddress) -> bool {
    matches!(address, ControlAddress::Tcp(address) if !address.ip().is_loopback())
}

/// Returns a line's value as an absolute path; `None` if it has none, or an unprintable one.
fn path_of(line: &TorrcLine) -> Option<PathBuf> {
    let is_usable = !line.clears && is_printable_text(&line.value);
    std::path::absolute(&line.value).ok().filter(|_| is_usable)
}
