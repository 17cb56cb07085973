//! What `[arti]` means beside the other tables. `tor::ArtiSettings` checks its keys.

use super::Config;

/// A warning for each parameter of the circuit timeout that `[arti]` sets.
pub(super) fn warnings(arti: &toml::Table) -> impl Iterator<Item = String> {
    let params = arti.get("override_net_params").and_then(toml::Value::as_table);
    let names = params.into_iter().flat_map(toml::Table::keys);
    names.filter(|name| name.starts_with("cbt")).map(|name| {
        format!(
            "[arti.override_net_params] {name:?}: remove the key; RustBalance switches arti's \
             circuit timeout off, because with a short one load makes arti give up guards"
        )
    })
}

impl Config {
    /// What is wrong with C tor daemons that have these further lines in their `torrc`: arti's
    /// links go through a proxy, and theirs would not.
    pub(crate) fn proxy_problem(&self, torrc: &str) -> Option<String> {
        let proxy = self.arti.get("channel")?.get("outbound_proxy")?.as_str()?;
        let is_proxy = |option: &str| {
            let known = ["Socks4Proxy", "Socks5Proxy", "HTTPSProxy", "TCPProxy"];
            known.iter().any(|known| known.eq_ignore_ascii_case(option))
        };
        let mut options = torrc.lines().filter_map(|line| line.split_whitespace().next());
        let problem = "C tor does not read [arti.channel] outbound_proxy, and would dial guards \
                       directly; write Socks5Proxy, Socks4Proxy or HTTPSProxy into this file";
        (!proxy.trim().is_empty() && !options.any(is_proxy)).then(|| problem.to_owned())
    }
}
