//! Checks a service that is added while the process runs, or the ports that a program gives to a
//! service, as if they were in the configuration file.

use std::path::Path;

use rustbalance_proxy::config::PortConfig;
use toml::{Table, Value};

use super::{admin, arti};
use crate::explain::write_ports;
use crate::full::FullConfig;
use crate::problem::{ConfigError, Problem, wrong_config};
use crate::service::ServiceConfig;
use crate::settings::DASHBOARD_SERVICE;
use crate::shown::quoted;

/// The configuration keys that an added service must not have. They would put its secret key or its
/// address on a disk, or on another machine.
const KEYS_REFUSED: [&str; 5] =
    ["key", "credentials", "hostname_file", "remote", "master_onion_addresses"];

/// Check the `[[service]]` table of a service that is to be added to a process with this
/// configuration. Relative paths start at `base`. By default, only one instance keeps the
/// service's introduction points.
///
/// # Errors
/// [`ConfigError::Wrong`] with every problem.
pub fn check_added(
    config: &FullConfig,
    table: &Table,
    base: &Path,
) -> Result<ServiceConfig, ConfigError> {
    if let Some(key) = KEYS_REFUSED.iter().find(|key| table.contains_key(**key)) {
        let problem = Problem::nowhere(key, "only a configured service has this key", "remove it");
        return Err(wrong_config(base, vec![problem]));
    }
    let file = Table::from_iter([
        ("state_dir".to_owned(), Value::from(&*config.state_dir.to_string_lossy())),
        ("service".to_owned(), Value::from(vec![table.clone()])),
    ]);
    let mut checked = FullConfig::from_value(&file, base)?;
    let mut service = checked.services.pop().expect("a checked table is a service");
    let problems = conflicts(config, &service);
    if !problems.is_empty() {
        return Err(wrong_config(base, problems));
    }
    config.share_with(&mut service);
    service.intro_instances.get_or_insert(1);
    Ok(service)
}

/// Check `ports` as a reload would, if the file gave them to the service `name`. Returns a service
/// that has only these ports.
///
/// # Errors
/// [`ConfigError::Wrong`] with every problem.
pub fn check_ports(
    config: &FullConfig,
    name: &str,
    ports: &[PortConfig],
) -> Result<ServiceConfig, ConfigError> {
    let mut text = format!("[service]\nname = {}\n", quoted(name));
    write_ports(ports, &mut text).expect("writing to a String cannot fail");
    let file: Table = text.parse().expect("each value is written as TOML");
    let table = file["service"].as_table().expect("the text begins with this table");
    let base = Path::new(".");
    let service = check_added(config, table, base)?;
    let listens = config.listens.iter().filter(|listen| listen.service == name);
    let mut needed = listens.filter_map(|listen| listen.virtual_port);
    let Some(port) = needed.find(|port| !service.has_port(*port)) else { return Ok(service) };
    let reason = format!("a [[listen]] leads to port {port}");
    Err(wrong_config(base, vec![Problem::nowhere("port", reason, "keep that port")]))
}

/// Returns the conflicts between `service` and the tables `[admin]`, `[control]` and `[arti]`.
fn conflicts(config: &FullConfig, service: &ServiceConfig) -> Vec<Problem> {
    let services = std::slice::from_ref(service);
    let mut problems = Vec::new();
    if service.settings.name == DASHBOARD_SERVICE {
        let reason = "this is the name of the dashboard's service";
        problems.push(Problem::nowhere("name", reason, "choose another name"));
    }
    problems.extend(admin::socket_problem(&config.admin, &config.state_dir, services));
    problems.extend(arti::onion_backend_problem(&config.arti, services));
    admin::check_backends(&config.admin, &config.control, services, &mut problems);
    problems
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::{FullConfig, check_added};
    use crate::explain::explain;

    const FILE: &str = "/etc/rustbalance.toml";

    /// A process without a service.
    const PROCESS: &str = "state_dir = '/srv/state'\nadded_services_max = 256\n\
        [admin]\nlisten = '127.0.0.1:9180'\n[defence]\nclose_overused = true\n\
        [control]\nlisten = '127.0.0.1:9051'\ncookie_file = '/srv/cookie'\n\
        [single_onion]\nenabled = true\nlocation_is_public = true\n";

    fn process() -> FullConfig {
        FullConfig::from_text(PROCESS, Path::new(FILE)).expect("the file asks for added services")
    }

    fn table(keys: &str, backend: &str) -> toml::Table {
        let text = format!("{keys}\n[[port]]\nvirtual = 80\nbackends = ['{backend}']");
        text.parse().expect("the text is TOML")
    }

    #[test]
    fn an_added_service_has_the_defences_and_the_mode_of_a_process_without_services() {
        let printed = FullConfig::from_text(&explain(&process()), Path::new(FILE));
        for config in [process(), printed.expect("the printed configuration parses")] {
            let checked = check_added(&config, &table("", "127.0.0.1:80"), Path::new("/"));
            let service = checked.expect("the table is right");
            assert!(service.settings.defence.closes_overused);
            assert!(service.settings.single_onion.is_some());
            assert_eq!(service.intro_instances, Some(1));
        }
    }

    #[test]
    fn an_added_service_has_no_key_file_and_does_not_lead_to_the_process_itself() {
        for (keys, backend, expected) in [
            ("key = '/srv/a.key'", "127.0.0.1:80", "key: only a configured service"),
            ("master_onion_addresses = []", "127.0.0.1:80", "only a configured service"),
            ("name = 'a b'", "127.0.0.1:80", "name: \"a b\" is not a valid"),
            ("", "127.0.0.1:9180", "leads to the dashboard"),
            ("", "localhost:9051", "leads to the control port"),
            ("", "unix:/srv/state/admin.sock", "a socket of RustBalance itself"),
        ] {
            let refused = check_added(&process(), &table(keys, backend), Path::new("/"));
            let text = refused.expect_err(expected).to_string();
            assert!(text.contains(expected), "{text}");
        }
    }
}
