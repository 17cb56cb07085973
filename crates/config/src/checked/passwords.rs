//! Finds a proxy's password in a file that every user of the machine can read: the configuration
//! file, or that of `[ctor] extra_torrc`.

use std::os::unix::fs::MetadataExt as _;
use std::path::Path;

use rustbalance_types::bounded_file::read_text;
use rustbalance_types::shell;
use rustbalance_vault::file;

use crate::full::FullConfig;
use crate::limits::CONFIG_FILE_BYTES_MAX;

/// C tor's options that have a proxy's password.
const TORRC_PASSWORDS: [&str; 3] =
    ["Socks5ProxyPassword", "HTTPSProxyAuthenticator", "HTTPProxyAuthenticator"];

/// Returns a sentence for each file from which all users can read a proxy's password.
pub fn password_problems(config: &FullConfig) -> Vec<String> {
    let proxy = config.arti.get("channel").and_then(|channel| channel.get("outbound_proxy"));
    let has_login = proxy.and_then(toml::Value::as_str).is_some_and(|url| url.contains('@'));
    let own_file = config.file.as_deref().filter(|_| has_login);
    let torrc = config.ctor.extra_torrc.as_deref().filter(|path| has_torrc_password(path));
    let exposed = own_file.into_iter().chain(torrc).filter(|path| is_world_readable(path));
    let problem = |path: &Path| {
        let quoted = shell::path(path);
        let path = path.display();
        format!(
            "{path} has a proxy's password, and all users can read it; give it to the \
             service's group, as in `chgrp rustbalance {quoted}; chmod 640 {quoted}`"
        )
    };
    exposed.map(problem).collect()
}

fn has_torrc_password(path: &Path) -> bool {
    let text = read_text(path, CONFIG_FILE_BYTES_MAX).unwrap_or_default();
    let mut options = text.lines().filter_map(|line| line.split_whitespace().next());
    options.any(|option| TORRC_PASSWORDS.iter().any(|name| name.eq_ignore_ascii_case(option)))
}

/// Whether every user can reach and read the file. A mounted secret that may hold a key is exempt.
fn is_world_readable(path: &Path) -> bool {
    let allows = |path: &Path, bit| path.metadata().is_ok_and(|found| found.mode() & bit != 0);
    let Ok(real) = path.canonicalize() else { return false };
    allows(&real, 0o004)
        && real.ancestors().skip(1).all(|directory| allows(directory, 0o001))
        && file::read(path, CONFIG_FILE_BYTES_MAX).is_err()
}
