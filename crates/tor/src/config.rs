//! Builds arti's configuration from the `[arti]` tables of RustBalance's configuration file:
//! [`ArtiSettings::check`] validates the tables, and adds RustBalance's defaults.
//!
//! These differ from arti's own defaults:
//!
//! * arti's state is in RustBalance's state directory, so `storage.*` is refused.
//! * Vanguards are `full` unless another mode is set: arti's `auto` means lite even for services.
//! * Relays are dialled over IPv4, unless `path_rules.reachable_addrs` names IPv6.
//! * No exit circuits are built preemptively, since there is no local client.
//! * arti keeps trying to download a directory, however often that fails.
//! * The circuit build timeout is fixed. If arti learned the timeout from build times, it would
//!   give up guards under load.
//! * The directory authorities are those of a later arti.
//!
//! Keys that only arti's SOCKS client reads are accepted. `without_effect` returns a message for
//! each of them.

mod authorities;
pub(crate) mod queues;
mod reachable;

use std::path::{Path, PathBuf};
use std::sync::Arc;

use arti_client::TorClientConfig;
use rustbalance_link::{OutboundProxy, ProxyScheme, ReachableAddrs};
use rustbalance_types::{permissions, trusted_group};
use tor_basic_utils::ByteQty;
use tor_chanmgr::{ChannelConfig, ChannelConfigBuilder, ProxyProtocol};
use tor_config::load::ResolutionResults;
use tor_config::sources::MustRead;
use tor_config::{ConfigurationSource, ConfigurationSources};
use tor_hscrypto::pk::HsId;
use tor_netdir::params::NetParameters;
use tor_netdoc::doc::netstatus::NetParams;
use tor_netdoc::types::policy::AddrPortPattern;

pub use self::reachable::ReachablePatterns;
use crate::limits;

/// The keys and tables that apply only to streams to exit relays, which a service never opens.
const EXIT_STREAM_KEYS: [&str; 4] = [
    "stream_timeouts",
    "address_filter.allow_onion_addrs",
    "address_filter.allow_resolving_local_addrs",
    "path_rules.long_lived_ports",
];

/// An error in the `[arti]` tables.
#[derive(Debug, thiserror::Error)]
pub enum ArtiSettingsError {
    /// The user has set a key that only RustBalance may set.
    #[error("[arti] {key}: RustBalance keeps this in its state_dir; remove the key")]
    Ours {
        /// The key below `[arti]`.
        key: String,
    },
    /// A key that arti does not know.
    #[error("[arti] {key}: no such key in arti 0.47; look for a typing error or remove it")]
    Unknown {
        /// The key below `[arti]`.
        key: String,
    },
    /// arti refuses a value, or cannot read its settings on this system.
    #[error("[arti]: {problem}")]
    Refused {
        /// The reason, and what to do.
        problem: String,
    },
    /// Other users can change the directory where arti will keep its state.
    #[error(
        "state_dir {}: {}; other users must not be able to change it or a directory above it; \
         correct the permissions, or choose another directory with --state-dir or state_dir{}",
        .path.display(),
        permissions::describe(.source),
        .source.path().map(trusted_group::advice).unwrap_or_default()
    )]
    Exposed {
        /// The state directory.
        path: PathBuf,
        /// The permission check's error.
        #[source]
        source: fs_mistrust::Error,
    },
}

/// The settings that take effect only if clients' circuits run on RustBalance's own (*native*)
/// [`crate::engine`].
#[derive(Clone, Copy, Debug)]
pub struct NativeCircuits {
    /// Whether single onion mode, which allows circuits of one hop, is switched on.
    pub is_single_onion: bool,
    /// Whether small guards and vanguards get fewer clients.
    pub has_weighted_relays: bool,
}

/// A checked arti configuration.
#[derive(Clone, Debug)]
pub struct ArtiSettings {
    /// The configuration that arti's link, guard and circuit managers and the directory read.
    config: TorClientConfig,
    /// Network parameters that override those of the consensus.
    pub(crate) override_net_params: NetParams<i32>,
    /// The settings of links to relays (`channel`), without the proxy.
    pub(crate) channel: ChannelConfig,
    /// `channel.outbound_proxy`. The links use it without arti.
    pub(crate) proxy: Option<OutboundProxy>,
    /// Whether circuits may end at private addresses (`address_filter.allow_local_addrs`).
    pub(crate) allows_local_addrs: bool,
    /// The addresses at which relays are dialled (`path_rules.reachable_addrs`).
    pub(crate) reachable: ReachablePatterns,
    /// The memory quota for arti's queues of circuits and streams (`system.memory`).
    memory: tor_memquota::Config,
    /// Whether the user has set `system.memory`.
    memory_is_set: bool,
    /// The bytes of the process's memory budget that the queues may hold. `Some` only if
    /// [`ArtiSettings::bounded`] has computed `memory` from this number.
    pub(crate) budget_bytes_max: Option<u64>,
    /// Whether another process may hold the lock on arti's state.
    pub(crate) shares_state: bool,
    /// The value of `system.memory.max`, if it is a number of bytes.
    configured_bytes_max: Option<u64>,
    /// The value of `channel.padding`.
    padding: String,
    /// `None` if clients' circuits run on arti.
    native: Option<NativeCircuits>,
}

impl ArtiSettings {
    /// Check `tables` (the contents of `[arti]`) and add our defaults. Writes no file.
    ///
    /// `state_dir` is RustBalance's state directory. Without `native`, all circuits run on arti.
    ///
    /// # Errors
    /// One error for each key that is wrong.
    pub fn check(
        tables: &toml::Table,
        state_dir: &Path,
        native: Option<NativeCircuits>,
    ) -> Result<ArtiSettings, Vec<ArtiSettingsError>> {
        let mut errors = Vec::new();
        let mut table = tables.clone();
        if table.remove("storage").is_some() {
            errors.push(ArtiSettingsError::Ours { key: "storage".to_owned() });
        }
        // Check the proxy's URL here, because arti's error would print it with its password.
        let proxy = value_at(tables, "channel.outbound_proxy").and_then(toml::Value::as_str);
        if proxy.is_some_and(|url| !url.trim().is_empty() && url.parse::<ProxyProtocol>().is_err())
        {
            table.remove("channel");
            let problem = "channel.outbound_proxy has to be socks5://, socks4:// or http://, then \
                           USER:PASSWORD@ if needed, an IP address and a port";
            errors.push(refused_value(problem.to_owned()));
        }
        put_defaults(&mut table, state_dir);
        match resolve(&table, ReachablePatterns::of(tables)) {
            Ok(settings) if errors.is_empty() => Ok(ArtiSettings { native, ..settings }),
            Ok(_) => Err(errors),
            Err(more) => {
                errors.extend(more);
                Err(errors)
            }
        }
    }

    /// Returns the addresses at which relays are dialled.
    pub fn reachable(&self) -> &[AddrPortPattern] {
        self.reachable.in_force()
    }

    /// Returns [`Self::reachable`] and the proxy, in the form in which links check them.
    pub fn reachable_addrs(&self) -> ReachableAddrs {
        let proxy = self.proxy.clone();
        let patterns = self.reachable().to_vec();
        let allows =
            move |relay: &_| patterns.iter().any(|allowed| allowed.matches_sockaddr(relay));
        ReachableAddrs { allows: Arc::new(allows), has_ipv6: self.reachable.has_ipv6(), proxy }
    }

    /// Lets another process hold the lock on arti's state. This process only reads the state until
    /// the other one has exited.
    #[must_use]
    pub fn sharing_state(self) -> ArtiSettings {
        ArtiSettings { shares_state: true, ..self }
    }

    /// Returns the memory quota for arti's queues of circuits and streams.
    pub fn memory(&self) -> &tor_memquota::Config {
        &self.memory
    }

    /// Limits the data in the queues of circuits to `bytes`, unless the user has set
    /// `system.memory`.
    #[must_use]
    pub fn bounded(mut self, bytes: u64) -> ArtiSettings {
        if !self.memory_is_set
            && let Some(memory) = queues::quota(bytes, 0)
        {
            self.memory = memory;
            self.budget_bytes_max = Some(bytes);
        }
        self
    }

    /// Returns how many bytes the queues of circuits may hold: the limit from [`Self::bounded`], or
    /// else the user's `system.memory.max`.
    pub(crate) fn data_bytes_max(&self) -> Option<u64> {
        self.budget_bytes_max.or(self.configured_bytes_max)
    }

    /// Returns the value of `channel.padding`.
    pub fn padding(&self) -> &str {
        &self.padding
    }

    /// Whether clients' circuits run on RustBalance's own circuit engine.
    pub fn has_native_circuits(&self) -> bool {
        self.native.is_some()
    }

    /// Whether circuits of one hop may be built.
    pub fn is_single_onion(&self) -> bool {
        self.native.is_some_and(|native| native.is_single_onion)
    }

    /// Whether small guards and vanguards get fewer clients.
    pub fn has_weighted_relays(&self) -> bool {
        self.native.is_some_and(|native| native.has_weighted_relays)
    }

    /// The configuration in the form that arti's managers take.
    pub fn config(&self) -> &TorClientConfig {
        &self.config
    }

    /// Check the directory where arti will keep its state: no other user may be able to change
    /// `state_dir` or a directory above it. Creates nothing; a missing directory is fine.
    ///
    /// # Errors
    /// [`ArtiSettingsError::Exposed`].
    pub fn check_state_dir(&self, state_dir: &Path) -> Result<(), ArtiSettingsError> {
        let checked = match trusted_group::get() {
            Some(group) => check_with_group(state_dir, group),
            None => self.config.fs_mistrust().verifier().require_directory().check(state_dir),
        };
        match checked {
            Ok(()) | Err(fs_mistrust::Error::NotFound(_)) => Ok(()),
            Err(source) => Err(ArtiSettingsError::Exposed { path: state_dir.to_owned(), source }),
        }
    }

    /// The vanguard mode in force: `full`, `lite` or `disabled`.
    pub fn vanguards(&self) -> String {
        let config: &tor_guardmgr::VanguardConfig = self.config.as_ref();
        config.mode().to_string()
    }
}

/// Returns a message for each key that arti accepts but that has no effect.
pub fn without_effect(table: &toml::Table) -> impl Iterator<Item = String> {
    let exit_stream_keys =
        EXIT_STREAM_KEYS.into_iter().filter(|key| value_at(table, key).is_some());
    // arti ignores an unknown network parameter, and offers no list of the known ones. So each name
    // is set to `i32::MIN` and to `i32::MAX`. It is unknown if both give the same parameters.
    let params_with = |name: &str, value: i32| {
        let params: NetParams<i32> = [(name, value)].into_iter().collect();
        format!("{:?}", NetParameters::from_map(&params))
    };
    let params = value_at(table, "override_net_params").and_then(toml::Value::as_table);
    let params = params.into_iter().flat_map(toml::Table::keys);
    let unknown =
        params.filter(move |name| params_with(name, i32::MIN) == params_with(name, i32::MAX));
    exit_stream_keys
        .map(|key| format!("{key} is for a Tor client's streams, and has no effect here"))
        .chain(unknown.map(|name| format!("override_net_params has {name:?}, which arti ignores")))
}

/// Checks that only root, this user and `group` can change `state_dir` or a directory above it.
fn check_with_group(state_dir: &Path, group: u32) -> Result<(), fs_mistrust::Error> {
    let mistrust =
        fs_mistrust::Mistrust::builder().ignore_environment().trust_group(group).build()?;
    permissions::verify(mistrust.verifier().require_directory(), state_dir)
}

/// Returns the value of a dotted key, if it is set.
fn value_at<'table>(table: &'table toml::Table, key: &str) -> Option<&'table toml::Value> {
    let mut steps = key.split('.');
    let first = table.get(steps.next()?)?;
    steps.try_fold(first, |value, step| value.get(step))
}

/// Set `table[path] = value` unless the user has set it.
fn put_default(table: &mut toml::Table, path: &[&str], value: toml::Value) {
    let Some((key, parents)) = path.split_last() else { return };
    let mut current = table;
    for step in parents {
        let child = current
            .entry((*step).to_owned())
            .or_insert_with(|| toml::Value::Table(toml::Table::new()));
        let toml::Value::Table(child) = child else { return };
        current = child;
    }
    current.entry((*key).to_owned()).or_insert(value);
}

fn put_defaults(table: &mut toml::Table, state_dir: &Path) {
    let arti_dir = state_dir.join("arti");
    // A literal path: `~` and `${...}` in a directory's name are not expanded.
    let literal = |path: &Path| {
        let entry = ("literal".to_owned(), path.display().to_string().into());
        toml::Value::Table(toml::Table::from_iter([entry]))
    };
    put_default(table, &["storage", "state_dir"], literal(&arti_dir.join("state")));
    put_default(table, &["storage", "cache_dir"], literal(&arti_dir.join("cache")));
    // arti can trust a group, but neither a directory of an earlier user nor a volume that
    // everybody may write to. So with a trusted group arti checks only the files that it opens, and
    // `check_with_group` checks the way to them.
    if let Some(group) = trusted_group::get() {
        put_default(table, &["storage", "permissions", "trust_group"], i64::from(group).into());
        put_default(table, &["storage", "permissions", "dangerously_trust_everyone"], true.into());
    }
    put_default(table, &["vanguards", "mode"], "full".into());
    reachable::narrow_to_ipv4(table);
    // No local client asks for exits: build no circuits in advance.
    put_default(table, &["preemptive_circuits", "disable_at_threshold"], 0.into());
    let no_ports = toml::Value::Array(Vec::new());
    put_default(table, &["preemptive_circuits", "initial_predicted_ports"], no_ports);
    // Use a long, fixed circuit build timeout (`cbt`), because arti blames the guard when the
    // timeout expires. Code that requests a circuit has its own timeout. See `super::guards`.
    let timeout = i64::try_from(limits::GUARD_ANSWER_MS_MAX).unwrap_or(i64::MAX);
    put_default(table, &["override_net_params", "cbtdisabled"], 1.into());
    put_default(table, &["override_net_params", "cbtinitialtimeout"], timeout.into());
    // arti forgets `cbtdisabled` for a moment when it gets the lock on its state after an upgrade.
    // It must not build a circuit to measure then, since such a circuit has no vanguards.
    put_default(table, &["override_net_params", "cbtmaxopencircs"], 0.into());
    // The consensus cannot switch congestion control off, and CGO with it (tor's ticket 41361).
    // The value 2 selects Vegas, for both engines.
    put_default(table, &["override_net_params", "cc_alg"], 2.into());
    // arti accepts a list of authorities only if a list of fallback directories is set too.
    if value_at(table, "tor_network.authorities.v3idents").is_none() {
        put_default(table, &["tor_network", "authorities", "v3idents"], authorities::identities());
        put_default(table, &["tor_network", "fallback_caches"], authorities::fallback_caches());
    }
}

/// Returns the error for a value that arti refuses for this reason.
fn refused_value(reason: String) -> ArtiSettingsError {
    ArtiSettingsError::Refused { problem: reason + "; correct the value, or remove the key" }
}

/// Let arti read and check the tables.
fn resolve(
    table: &toml::Table,
    reachable: ReachablePatterns,
) -> Result<ArtiSettings, Vec<ArtiSettingsError>> {
    let refused = |problem| vec![refused_value(problem)];
    // arti makes the same lookup while it reads its settings, and panics if the lookup fails.
    fs_mistrust::Mistrust::builder().build().map_err(|error| {
        let problem = format!(
            "cannot look up this user and its group to check permissions: {error}; make \
             /etc/passwd and /etc/group readable (they may be empty)"
        );
        vec![ArtiSettingsError::Refused { problem }]
    })?;
    let text = toml::to_string(table).map_err(|error| refused(error.to_string()))?;
    let mut sources = ConfigurationSources::new_empty();
    sources.push_source(ConfigurationSource::from_verbatim(text), MustRead::MustRead);
    let tree = sources.load().map_err(|error| refused(report(&error)))?;
    let resolved: ResolutionResults<TorClientConfig> =
        tor_config::load::resolve_return_results(&tree, &Default::default())
            .map_err(|error| refused(report(&error)))?;
    let unknown: Vec<_> = resolved
        .unrecognized
        .iter()
        .map(|key| ArtiSettingsError::Unknown { key: key.to_string() })
        .collect();
    if !unknown.is_empty() {
        return Err(unknown);
    }
    let config = resolved.value;
    let (memory, memory_is_set) = queue_memory(table).map_err(|error| vec![error])?;
    let directory = config.dir_mgr_config().map_err(|error| refused(report(&error)))?;
    let override_net_params = directory.override_net_params;
    let (channel, proxy) = channel_and_proxy(table).map_err(|error| vec![error])?;
    let allows_local_addrs = value_at(table, "address_filter.allow_local_addrs");
    let allows_local_addrs = allows_local_addrs.and_then(toml::Value::as_bool).unwrap_or(false);
    let memory_max = value_at(table, "system.memory.max").cloned();
    let memory_max = memory_max.and_then(|bytes| bytes.try_into::<ByteQty>().ok());
    let padding = value_at(table, "channel.padding").and_then(toml::Value::as_str);
    Ok(ArtiSettings {
        config,
        override_net_params,
        channel,
        proxy,
        allows_local_addrs,
        reachable,
        memory,
        memory_is_set,
        budget_bytes_max: None,
        shares_state: false,
        configured_bytes_max: memory_max.map(|bytes| bytes.as_usize() as u64),
        padding: padding.unwrap_or("normal").to_owned(),
        native: None,
    })
}

/// Returns arti's settings of `channel` without `outbound_proxy`, and that proxy.
fn channel_and_proxy(
    table: &toml::Table,
) -> Result<(ChannelConfig, Option<OutboundProxy>), ArtiSettingsError> {
    let read = |keys: toml::Table| {
        let builder: Result<ChannelConfigBuilder, toml::de::Error> = keys.try_into();
        let builder = builder.map_err(|error| refused_value(error.message().to_owned()))?;
        builder.build().map_err(|error| refused_value(report(&error)))
    };
    let keys = value_at(table, "channel").and_then(toml::Value::as_table);
    let mut keys = keys.cloned().unwrap_or_default();
    let proxy = match read(keys.clone())?.outbound_proxy().cloned() {
        None => None,
        Some(ProxyProtocol::Socks { version, auth, addr }) => {
            Some(OutboundProxy { address: addr, scheme: ProxyScheme::Socks(version, auth) })
        }
        Some(ProxyProtocol::HttpConnect { addr, credentials }) => {
            let login = credentials
                .map(|login| format!("{}:{}", login.username, login.password.unwrap_or_default()));
            Some(OutboundProxy { address: addr, scheme: ProxyScheme::Http(login) })
        }
        Some(_) => return Err(refused_value("outbound_proxy has an unknown scheme".to_owned())),
    };
    keys.remove("outbound_proxy");
    Ok((read(keys)?, proxy))
}

/// Returns the quota of `system.memory`, and whether the user has set it. The default is C tor's
/// `MaxMemInQueues` for this machine. The table is parsed again here, because arti checks it but
/// does not expose the result.
fn queue_memory(table: &toml::Table) -> Result<(tor_memquota::Config, bool), ArtiSettingsError> {
    let configured = value_at(table, "system.memory");
    let builder = match configured {
        Some(memory) => {
            memory.clone().try_into().map_err(|error| refused_value(error.to_string()))?
        }
        None => tor_memquota::ConfigBuilder::default(),
    };
    let memory = builder.build().map_err(|error| refused_value(report(&error)))?;
    Ok((memory, configured.is_some()))
}

/// Returns why `text` is not a valid `<56 characters>.onion`, or `None` if it is valid.
pub fn onion_address_problem(text: &str) -> Option<String> {
    text.parse::<HsId>().err().map(|error| report(&error))
}

/// Formats an error and its causes as one line.
pub fn report(error: &dyn std::error::Error) -> String {
    let mut text = error.to_string();
    let mut cause = error.source();
    while let Some(error) = cause {
        let more = error.to_string();
        if !text.contains(&more) {
            text.push_str(": ");
            text.push_str(&more);
        }
        cause = error.source();
    }
    text
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::ArtiSettings;

    #[test]
    fn only_the_operator_can_switch_congestion_control_off() {
        for (text, expected) in [("", 2), ("override_net_params.cc_alg = 0", 0)] {
            let table: toml::Table = text.parse().expect("it is TOML");
            let settings =
                ArtiSettings::check(&table, Path::new("/srv/state"), None).expect("it is right");
            // The directory applies these to the parameters of each consensus.
            let directory = settings.config().dir_mgr_config().expect("it is complete");
            assert_eq!(directory.override_net_params.get("cc_alg"), Some(&expected), "{text}");
        }
    }
}
