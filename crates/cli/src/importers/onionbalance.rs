//! Converts the `config.yaml` of OnionBalance 0.2 or GoBalance into a RustBalance configuration.
//! The file lists *frontends*: the onion services that clients visit. Each frontend has a key, and
//! a list of instances whose introduction points it publishes. These become remote instances
//! (`[[service.remote]]`).
//!
//! ```yaml
//! services:
//! - key: frontend.key          # relative to this file
//!   instances:
//!   - address: <56 characters>.onion
//!     name: node1              # optional
//! status-socket-location: /run/onionbalance/control     # optional
//! ```
//!
//! OnionBalance ignores all other keys. The import ignores them too, with a warning for each.

use std::path::{Path, PathBuf};

use rustbalance_config::FullConfig;
use rustbalance_config::address::onion_alone;
use rustbalance_config::load::{self, read_file};
use rustbalance_config::problem::{ConfigError, Problem, wrong_config};
use rustbalance_onion::config::RemoteConfig;
use rustbalance_proxy::config::BackendAddress;

use super::resolve_path;
use super::yaml::{self, MapEntry, YamlNode, YamlValue};
use crate::limits::{CONFIGURED_SERVICES_MAX, REMOTES_MAX, SERVICE_NAME_CHARS_MAX};

#[cfg(test)]
mod tests;
mod text;

/// The contents of `config.yaml`.
#[derive(Clone, Debug)]
pub(crate) struct OnionBalance {
    file: PathBuf,
    /// The services; at least one.
    pub(crate) services: Vec<OnionBalanceService>,
    /// The path of the status socket.
    pub(crate) status_socket: Option<PathBuf>,
    /// One sentence for each ignored entry, with its line.
    pub(crate) warnings: Vec<String>,
}

/// A service of OnionBalance: the onion address that clients visit, and the instances behind it.
#[derive(Clone, Debug)]
pub(crate) struct OnionBalanceService {
    /// A generated name, because OnionBalance's services have none.
    pub(crate) name: String,
    /// The absolute path of the key file.
    pub(crate) key: PathBuf,
    /// The instances: at least one, each with a different address.
    pub(crate) instances: Vec<RemoteConfig>,
}

/// The target of virtual port 80, for the clients of the in-process instances.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum LocalPorts {
    /// Backend servers.
    Backends(Vec<BackendAddress>),
    /// RustBalance's built-in test page.
    Hello,
}

/// Instances that RustBalance runs in its own process, in addition to the instances that
/// `config.yaml` lists.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct InProcess {
    /// The number of instances; `None` means one for each core.
    pub(crate) instances: Option<u16>,
    /// The target that serves the clients of these instances.
    pub(crate) target: LocalPorts,
}

/// A map of the YAML document, with the position by which messages name it.
struct YamlMap<'n> {
    entries: &'n [MapEntry],
    line: usize,
    /// The map's dotted path, as in `services[0]`; empty for the top-level map.
    path: String,
}

/// Reads the YAML document, and collects all problems.
struct YamlReader<'a> {
    file: &'a Path,
    problems: Vec<Problem>,
    /// One sentence for each ignored entry.
    warnings: Vec<String>,
}

impl OnionBalance {
    /// Reads and checks a `config.yaml`.
    ///
    /// # Errors
    /// The file cannot be read, or has problems; the error lists all of them.
    pub(crate) fn load(file: &Path) -> Result<OnionBalance, ConfigError> {
        OnionBalance::from_text(&read_file(file)?, file)
    }

    /// Parses and checks `text`, the contents of `file`.
    ///
    /// # Errors
    /// The error lists all problems of the text.
    pub(crate) fn from_text(text: &str, file: &Path) -> Result<OnionBalance, ConfigError> {
        let document = yaml::read(text).map_err(|problem| wrong_config(file, vec![problem]))?;
        let mut reader = YamlReader { file, problems: Vec::new(), warnings: Vec::new() };
        let mut services = Vec::new();
        let mut status_socket = None;
        let keys = ["services", "status-socket-location"];
        if let Some(top) = reader.map(&document, "", &keys) {
            services = reader.services(&top);
            let location = reader.text(&top, "status-socket-location", None);
            status_socket = location.map(|(_, path)| resolve_path(Path::new(""), path));
        }
        let YamlReader { problems, warnings, .. } = reader;
        if problems.is_empty() {
            Ok(OnionBalance { file: file.to_owned(), services, status_socket, warnings })
        } else {
            Err(wrong_config(file, problems))
        }
    }

    /// Converts to an equivalent RustBalance configuration. The services come from OnionBalance's
    /// file. The other settings come from the RustBalance configuration file `base`, or have their
    /// defaults. Without `base`, there are in-process instances only if `in_process` is given.
    ///
    /// # Errors
    /// `base` has problems, or conflicts with the imported services.
    pub(crate) fn into_config(
        self,
        base: Option<&Path>,
        in_process: Option<&InProcess>,
    ) -> Result<FullConfig, ConfigError> {
        let mut config = load::with_imported(base, &self.to_toml(in_process), &self.file)?;
        let prefixed = |warning: String| format!("{}:{warning}", self.file.display());
        config.warnings.extend(self.warnings.into_iter().map(prefixed));
        Ok(config)
    }
}

impl YamlReader<'_> {
    fn warn(&mut self, line: usize, key: &str, text: &str) {
        self.warnings.push(format!("{line}: {key}: {text}"));
    }

    /// Returns `node` as the map at `path`, and warns of each key that is not in `known`.
    fn map<'n>(&mut self, node: &'n YamlNode, path: &str, known: &[&str]) -> Option<YamlMap<'n>> {
        let YamlValue::Map(entries) = &node.value else {
            let reason = format!("expected a map, found {}", node.value.kind());
            let fix = format!("write the keys {}", known.join(", "));
            self.problems.push(Problem::at(node.line, path, reason, fix));
            return None;
        };
        for entry in entries.iter().filter(|entry| !known.contains(&entry.key.as_str())) {
            let text = "OnionBalance does not read this key, and neither do we";
            self.warn(entry.line, &dotted_path(path, &entry.key), text);
        }
        Some(YamlMap { entries, line: node.line, path: path.to_owned() })
    }

    /// Returns the line and the text of the entry `name`. With `fix_if_missing`, the entry is
    /// required and must not be empty.
    fn text<'n>(
        &mut self,
        map: &YamlMap<'n>,
        name: &str,
        fix_if_missing: Option<&str>,
    ) -> Option<(usize, &'n str)> {
        let key = dotted_path(&map.path, name);
        let Some(entry) = map.entries.iter().find(|entry| entry.key == name) else {
            let missing = |fix: &str| Problem::at(map.line, &key, "it is missing", fix);
            self.problems.extend(fix_if_missing.map(missing));
            return None;
        };
        let kind = match &entry.value.value {
            YamlValue::Text(text) if !text.is_empty() => return Some((entry.line, text.as_str())),
            YamlValue::Null | YamlValue::Text(_) if fix_if_missing.is_none() => return None,
            YamlValue::Text(_) => "an empty text",
            other => other.kind(),
        };
        let reason = format!("there is {kind} where a text should be");
        self.problems.push(Problem::at(entry.line, &key, reason, "write it in one line"));
        None
    }

    /// Returns the elements of the list `name`. If the list is missing, empty, or longer than
    /// `length_max`, reports that and returns no elements.
    fn list<'n>(&mut self, map: &YamlMap<'n>, name: &str, length_max: usize) -> &'n [YamlNode] {
        let key = dotted_path(&map.path, name);
        let Some(entry) = map.entries.iter().find(|entry| entry.key == name) else {
            let fix = "was this file made for OnionBalance or GoBalance?";
            self.problems.push(Problem::at(map.line, &key, "it is missing", fix));
            return &[];
        };
        let reason = match &entry.value.value {
            YamlValue::List(list) if list.len() > length_max => {
                let reason = format!("there are too many {name}");
                let fix = format!("keep {length_max} of them");
                self.problems.push(Problem::at(list[length_max].line, &key, reason, fix));
                return &[];
            }
            YamlValue::List(list) if !list.is_empty() => return list,
            YamlValue::List(_) | YamlValue::Null => format!("`{name}` is empty"),
            other => format!("expected a list, found {}", other.kind()),
        };
        let fix = "write a line for each, with a dash in front";
        self.problems.push(Problem::at(entry.line, &key, reason, fix));
        &[]
    }

    /// Reads the list `services` of the document's top-level map.
    fn services(&mut self, top: &YamlMap<'_>) -> Vec<OnionBalanceService> {
        let list = self.list(top, "services", CONFIGURED_SERVICES_MAX);
        let mut services: Vec<OnionBalanceService> = Vec::new();
        for (number, node) in list.iter().enumerate() {
            let place = format!("services[{number}]");
            let Some(map) = self.map(node, &place, &["key", "instances"]) else { continue };
            let instances = self.instances(&map);
            let fix = "name the file of the frontend's key";
            let Some((line, key_file)) = self.text(&map, "key", Some(fix)) else { continue };
            let file = resolve_path(self.file, key_file);
            if services.iter().any(|service| service.key == file) {
                let reason = "another service has this key as well";
                let fix = "give all the instances to one service";
                self.problems.push(Problem::at(line, &dotted_path(&place, "key"), reason, fix));
            }
            let is_taken = |name: &str| services.iter().any(|service| service.name == name);
            let name = service_name(&file, number, is_taken);
            services.push(OnionBalanceService { name, key: file, instances });
        }
        services
    }

    /// Reads the list `instances` of one service.
    fn instances(&mut self, service: &YamlMap<'_>) -> Vec<RemoteConfig> {
        let list = self.list(service, "instances", REMOTES_MAX);
        let mut instances: Vec<RemoteConfig> = Vec::new();
        for (number, node) in list.iter().enumerate() {
            let key = format!("{}.instances[{number}]", service.path);
            let Some(map) = self.map(node, &key, &["address", "name"]) else { continue };
            let fix = "write the instance's onion address";
            let Some((line, text)) = self.text(&map, "address", Some(fix)) else { continue };
            let address_key = dotted_path(&key, "address");
            let address = match onion_alone(text) {
                Ok(address) if address.ends_with(".onion") => address,
                Ok(address) => format!("{address}.onion"),
                Err(error) => {
                    let problem = Problem::at(line, &address_key, error.reason(), error.fix());
                    self.problems.push(problem);
                    continue;
                }
            };
            let mut remote = match RemoteConfig::new(&address, number) {
                Ok(remote) => remote,
                Err(reason) => {
                    let reason = reason.to_string();
                    let fix = "copy it from the file `hostname` of the instance's HiddenServiceDir";
                    self.problems.push(Problem::at(line, &address_key, reason, fix));
                    continue;
                }
            };
            if instances.iter().any(|instance| instance.address == remote.address) {
                let text = "this instance is in the list already; once is enough";
                self.warn(line, &address_key, text);
                continue;
            }
            if let Some((_, name)) = self.text(&map, "name", None)
                && is_instance_name(name)
                && instances.iter().all(|instance| instance.name != name)
            {
                name.clone_into(&mut remote.name);
            }
            instances.push(remote);
        }
        instances
    }
}

/// Returns the dotted path of the entry `name` in the map whose path is `parent`.
fn dotted_path(parent: &str, name: &str) -> String {
    if parent.is_empty() { name.to_owned() } else { format!("{parent}.{name}") }
}

/// Whether `name` is valid for a remote instance. The prefix `remote-` is reserved for the names
/// that RustBalance generates.
fn is_instance_name(name: &str) -> bool {
    let fits = name.chars().count() <= SERVICE_NAME_CHARS_MAX;
    fits && !name.chars().any(char::is_control) && !name.starts_with("remote-")
}

/// Names a service after its key file. Falls back to `service-N` if the file's name is invalid, is
/// taken, or is long enough to be an onion address, which must not appear in logs and file names.
fn service_name(key: &Path, number: usize, is_taken: impl Fn(&str) -> bool) -> String {
    let stem = key.file_stem().and_then(|stem| stem.to_str()).unwrap_or_default();
    let is_name_char = |c: char| c.is_ascii_alphanumeric() || c == '_' || c == '-';
    // The length limit excludes onion addresses, which have 56 characters.
    let is_valid = (1..=32).contains(&stem.len()) && !stem.starts_with('-');
    if is_valid && stem.chars().all(is_name_char) && !is_taken(stem) {
        return stem.to_owned();
    }
    let numbered = |number: usize| format!("service-{number}");
    let free = (number + 1..).map(numbered).find(|name| !is_taken(name));
    free.expect("there are more numbers than services")
}
