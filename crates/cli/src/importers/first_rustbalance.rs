//! Converts the `config.toml` of "the first RustBalance", this program's predecessor (early 2026),
//! for `rustbalance import rustbalance-v0`. The old program ran on each node of a cluster, beside a
//! C tor daemon that hosted the service. It proxied each client to another onion service, the
//! *target*.
//!
//! | old table | converted to |
//! |---|---|
//! | `[master]` | the service and its key |
//! | `[target]` | a port whose backend is the target; with `use_tls`, a port without backends |
//! | `[[backends]]`, in early versions | remote instances |
//! | `[publish] max_intro_points` | `intro_points_max` |
//! | `[health] http_probe_*` | `[service.port.check]` |
//! | every other key | a warning with advice, without the key's value (module `old_keys`) |

use std::fmt::Write as _;
use std::path::{Path, PathBuf};

use rustbalance_config::address::{onion_alone, parse_backend_argument};
use rustbalance_config::load::read_file;
use rustbalance_config::problem::{ConfigError, Problem, wrong_config};
use rustbalance_config::shown::{quoted, quoted_path};
use rustbalance_onion::config::RemoteConfig;
use rustbalance_onion::limits::INTRO_POINTS_PER_INSTANCE_DEFAULT;
use rustbalance_proxy::config::BackendAddress;
use rustbalance_types::shell;
use rustbalance_vault::OnionAddress;
use toml::{Table, Value};

use super::escape::printable_path;
use super::resolve_path;
use crate::limits::{BACKEND_CONNECT_SECONDS_MAX, INTRO_POINTS_MAX, REMOTES_MAX};

mod old_keys;
#[cfg(test)]
mod tests;

/// The file that is read if the operator gives a directory.
const FILE_NAME: &str = "config.toml";

/// The old program's fixed virtual port, and its default for the target's port.
const PORT_DEFAULT: i64 = 80;

/// The settings of `config.toml` that have an equivalent in RustBalance.
#[derive(Clone, Debug)]
pub(crate) struct FirstRustBalance {
    /// The path of the imported file.
    pub(crate) file: PathBuf,
    /// The absolute path of the master key's file.
    pub(crate) key: PathBuf,
    /// The onion address in the file, which the caller compares with the key's address.
    pub(crate) onion: Option<String>,
    /// The maximum number of introduction points in a descriptor.
    intro_points_max: Option<u8>,
    /// The old `[target]`, which becomes the backend. `None` if the file has remote instances and
    /// no `[target]`.
    target: Option<OldBackend>,
    /// The HTTP path of the health check, and its timeout in seconds.
    health_check: Option<(String, i64)>,
    /// The remote instances, from `[[backends]]`.
    remotes: Vec<RemoteConfig>,
    /// One sentence for each setting that looks wrong or has no equivalent.
    pub(crate) warnings: Vec<String>,
}

/// The old `[target]`, to which clients were proxied.
#[derive(Clone, Debug, PartialEq, Eq)]
enum OldBackend {
    /// An onion service, which becomes the backend.
    Onion(BackendAddress),
    /// An onion service behind TLS. The old program spoke TLS to it; RustBalance does not.
    Tls,
    /// The target is missing, or is not an onion address with a port.
    Unknown,
}

/// Reads values from the file's tables, and collects all problems.
struct TomlReader {
    tables: Table,
    problems: Vec<Problem>,
}

impl FirstRustBalance {
    /// Reads the file `path`, or `config.toml` in the directory `path`.
    ///
    /// # Errors
    /// The file cannot be read, or has problems; the error lists all of them.
    pub(crate) fn load(path: &Path) -> Result<FirstRustBalance, ConfigError> {
        let file = if path.is_dir() { path.join(FILE_NAME) } else { path.to_owned() };
        FirstRustBalance::from_text(&read_file(&file)?, &file)
    }

    /// Parses and checks the text of `file`.
    ///
    /// # Errors
    /// The error lists all problems of the text.
    pub(crate) fn from_text(text: &str, file: &Path) -> Result<FirstRustBalance, ConfigError> {
        let tables = text.parse::<Table>().map_err(|error| {
            let before = error.span().and_then(|span| text.get(..span.start));
            let line = before.map(|before| before.matches('\n').count() + 1);
            let reason = format!("this is not TOML ({})", error.message().replace('\n', ", "));
            let fix = "correct the line; see https://toml.io".to_owned();
            wrong_config(file, vec![Problem::at(line, "", reason, fix)])
        })?;
        let mut reader = TomlReader { tables, problems: Vec::new() };
        let mut warnings = Vec::new();
        let key = reader.text("master", "identity_key_path").map(|path| resolve_path(file, &path));
        if key.is_none() && reader.problems.is_empty() {
            let reason = "it is missing, so there is no service to import";
            let fix = "give the config.toml of the first RustBalance";
            reader.problems.push(Problem::nowhere("master.identity_key_path", reason, fix));
        }
        let onion = reader.text("master", "onion_address").map(|text| text.to_lowercase());
        let intro_points_max = reader.integer("publish", "max_intro_points").map(|number| {
            let max = i64::from(INTRO_POINTS_MAX);
            if number > max {
                warnings.push(format!(
                    "publish.max_intro_points: C tor clients refuse a descriptor with more than \
                     {max}, so {max} it is"
                ));
            }
            u8::try_from(number.clamp(1, max)).expect("INTRO_POINTS_MAX is a u8")
        });
        let health_check = reader.health_check();
        let remotes = reader.remotes();
        let target = reader.target(&mut warnings);
        reader.warn_of_dropped_keys(&mut warnings);
        match key {
            Some(key) if reader.problems.is_empty() => Ok(FirstRustBalance {
                file: file.to_owned(),
                key,
                onion,
                intro_points_max,
                target: target.or_else(|| remotes.is_empty().then_some(OldBackend::Unknown)),
                health_check,
                remotes,
                warnings,
            }),
            _ => Err(wrong_config(file, reader.problems)),
        }
    }

    /// Returns the closest RustBalance configuration as TOML. If the old key file is not in tor's
    /// format, pass the path and the address of its converted copy as `converted_key`. The output
    /// then refers to that path, and shows the `rustbalance key import` command for the copy.
    pub(crate) fn to_toml(&self, converted_key: Option<(&Path, OnionAddress)>) -> String {
        let mut out = HEAD.to_owned();
        self.write(converted_key, &mut out).expect("writing to a String cannot fail");
        out
    }

    /// Writes the tables that follow [`HEAD`].
    fn write(
        &self,
        converted_key: Option<(&Path, OnionAddress)>,
        out: &mut String,
    ) -> std::fmt::Result {
        writeln!(out, "\n[[service]]\nname = \"main\"")?;
        match converted_key {
            None => writeln!(out, "key = {}", quoted_path(&self.key))?,
            Some((converted_key, address)) => {
                writeln!(out, "# It was a bare seed of 32 bytes. Bring it into tor's form once:")?;
                let [from, to] =
                    [&self.key, converted_key].map(|path| shell::word(printable_path(path)));
                writeln!(out, "#   rustbalance key import {from} {to} --address {address}")?;
                writeln!(out, "key = {}", quoted_path(converted_key))?;
            }
        }
        if let Some(points) = self.intro_points_max {
            writeln!(out, "# With more than 16 the vanguards add-on of some clients refuses it.")?;
            writeln!(out, "intro_points_max = {points}")?;
            if points < INTRO_POINTS_PER_INSTANCE_DEFAULT {
                writeln!(out, "intro_points_per_instance = {points}")?;
            }
        }
        if let Some(target) = &self.target {
            self.write_port(target, out)?;
        }
        for remote in &self.remotes {
            writeln!(out, "\n[[service.remote]]")?;
            writeln!(out, "address = {}", quoted(&remote.address.to_string()))?;
            writeln!(out, "name = {}", quoted(&remote.name))?;
        }
        if self.target.is_some() {
            writeln!(out, "\n[turbo]\ninstances = \"auto\"  # one for each core")
        } else {
            writeln!(out, "\n[turbo]\ninstances = 0  # the remote instances serve")
        }
    }

    /// Writes the `[[service.port]]` for `target`, and its health check if the old file had one.
    fn write_port(&self, target: &OldBackend, out: &mut String) -> std::fmt::Result {
        writeln!(out, "\n[[service.port]]\nvirtual = {PORT_DEFAULT}")?;
        match target {
            OldBackend::Onion(address) => {
                out.push_str(ONION_BACKEND_COMMENT);
                writeln!(out, "backends = [{}]", quoted(&address.to_string()))?;
            }
            OldBackend::Tls => out.push_str(BACKENDS_IF_TLS),
            OldBackend::Unknown => out.push_str(BACKENDS_IF_NO_TARGET),
        }
        let Some((path, seconds)) = &self.health_check else { return Ok(()) };
        writeln!(out, "\n[service.port.check]\nkind = \"http\"\npath = {}", quoted(path))?;
        let max = i64::try_from(BACKEND_CONNECT_SECONDS_MAX).expect("the limit fits an i64");
        let seconds = (*seconds).clamp(1, max);
        match target {
            // The old timeout is too short to build a circuit. Leave `timeout_s` out, so that the
            // longer default for onion backends applies.
            OldBackend::Onion(_) => {
                writeln!(out, "# http_probe_timeout_secs was {seconds}; here 60")
            }
            _ => writeln!(out, "timeout_s = {seconds}"),
        }
    }
}

/// The comment above a backend that is an onion service.
const ONION_BACKEND_COMMENT: &str = "\
# [target]: another onion service. Where its server is on this machine or beside it, name that
# in its place, as in \"127.0.0.1:8080\": it saves a second way through Tor.
";

/// The empty list of backends, with advice, that is printed if the target used TLS.
const BACKENDS_IF_TLS: &str = "\
# [target] had use_tls: the first RustBalance spoke TLS to it. RustBalance passes bytes as they
# are, so name a server that speaks HTTP itself, as in \"127.0.0.1:8080\"; or write virtual = 443
# and the target as ADDRESS.onion:443, and clients speak TLS with it. Until then this file is
# refused.
backends = []
";

/// The empty list of backends, with advice, that is printed if there is no valid target.
const BACKENDS_IF_NO_TARGET: &str = "\
# There is no [target] with an onion address. Name the server itself here, as in \"127.0.0.1:8080\":
# until then this file is refused.
backends = []
";

/// The comment at the top of the output.
const HEAD: &str = "\
# Made from the first RustBalance's configuration by `rustbalance import rustbalance-v0`. What is
# different:
#
# * No tor beside it, no control port, no SOCKS port: RustBalance is its own Tor client.
# * It rewrote HTTP: Host, Location, the domains of cookies. RustBalance changes no byte, so the
#   server has to answer to the service's own address.
# * It wrote secret keys into its log at the level info. Each reader of that log may have the
#   service's key: then make a new one (rustbalance key new), which is a new address.
# * [node], [coordination] and [wireguard] are not converted. End the old nodes, and run this on one
#   machine; other machines then join with `rustbalance cluster`.
# * Its revision counters were three times the time, far above those of tor: HSDirs refuse anything
#   lower for up to two days. RustBalance asks them for theirs and goes on from there.
";

impl TomlReader {
    fn value(&self, table: &str, key: &str) -> Option<&Value> {
        self.tables.get(table)?.get(key)
    }

    fn report_wrong_type(&mut self, table: &str, key: &str, expected: &str) {
        let reason = format!("this is not {expected}");
        let key = format!("{table}.{key}");
        self.problems.push(Problem::nowhere(&key, reason, "correct it or take it out"));
    }

    fn text(&mut self, table: &str, key: &str) -> Option<String> {
        match self.value(table, key)? {
            Value::String(text) if !text.is_empty() => return Some(text.clone()),
            _ => self.report_wrong_type(table, key, "a text in quotes"),
        }
        None
    }

    fn integer(&mut self, table: &str, key: &str) -> Option<i64> {
        match self.value(table, key)? {
            Value::Integer(number) => return Some(*number),
            _ => self.report_wrong_type(table, key, "a whole number"),
        }
        None
    }

    /// Returns the health check's path and its timeout in seconds, if checks were enabled.
    fn health_check(&mut self) -> Option<(String, i64)> {
        let enabled = self.value("health", "http_probe_enabled").and_then(Value::as_bool);
        if enabled != Some(true) {
            return None;
        }
        let path = self.text("health", "http_probe_path").unwrap_or_else(|| "/health".to_owned());
        Some((path, self.integer("health", "http_probe_timeout_secs").unwrap_or(5)))
    }

    /// Reads `[[backends]]` as remote instances. A repeated address is skipped.
    fn remotes(&mut self) -> Vec<RemoteConfig> {
        let Some(list) = self.tables.get("backends").cloned() else { return Vec::new() };
        let Some(list) = list.as_array().filter(|list| list.len() <= REMOTES_MAX) else {
            let reason = format!("it is no list of at most {REMOTES_MAX} instances");
            let fix = format!("write up to {REMOTES_MAX} tables [[backends]]");
            self.problems.push(Problem::nowhere("backends", reason, fix));
            return Vec::new();
        };
        let mut remotes: Vec<RemoteConfig> = Vec::new();
        for (number, backend) in list.iter().enumerate() {
            let key = format!("backends[{number}].onion_address");
            let address = backend.get("onion_address").and_then(Value::as_str).unwrap_or_default();
            let address = match onion_alone(address) {
                Ok(address) => address,
                Err(error) => {
                    self.problems.push(Problem::nowhere(&key, error.reason(), error.fix()));
                    continue;
                }
            };
            match RemoteConfig::new(&address, number) {
                Ok(remote) if remotes.iter().all(|earlier| earlier.address != remote.address) => {
                    remotes.push(remote);
                }
                Ok(_) => {}
                Err(reason) => {
                    let fix = "write the instance's address, <56 characters>.onion";
                    self.problems.push(Problem::nowhere(&key, reason.to_string(), fix));
                }
            }
        }
        remotes
    }

    /// Reads `[target]`. Returns `None` if the table is missing, or its port is not a number.
    fn target(&mut self, warnings: &mut Vec<String>) -> Option<OldBackend> {
        self.tables.get("target")?;
        let address = self.text("target", "onion_address");
        let port = match self.value("target", "port") {
            None => PORT_DEFAULT,
            Some(_) => self.integer("target", "port")?,
        };
        let tls = self.value("target", "use_tls").cloned();
        if !matches!(tls, None | Some(Value::Boolean(_))) {
            self.report_wrong_type("target", "use_tls", "true or false");
        }
        if tls == Some(Value::Boolean(true)) {
            let text = "target.use_tls: RustBalance passes bytes as they are and speaks no TLS; \
                        the printed file says what can be named in its place";
            warnings.push(text.to_owned());
            return Some(OldBackend::Tls);
        }
        let backend = format!("{}:{port}", address.unwrap_or_default().to_lowercase());
        match parse_backend_argument(&backend) {
            Ok(address @ BackendAddress::Onion { .. }) => Some(OldBackend::Onion(address)),
            _ => {
                let text = "target: onion_address and port are not an onion address with a port; \
                            name the server itself in `backends`";
                warnings.push(text.to_owned());
                Some(OldBackend::Unknown)
            }
        }
    }

    /// Adds a warning with advice for each key that has no equivalent.
    fn warn_of_dropped_keys(&self, warnings: &mut Vec<String>) {
        warnings.extend(old_keys::warnings(&self.tables));
        if self.tables.contains_key("backends") {
            warnings.push(
                "backends: each needs `HiddenServiceOnionBalanceInstance 1` in its torrc, and \
                 the service's address in its ob_config"
                    .to_owned(),
            );
        }
    }
}
