//! Translates the log targets of earlier releases into the current ones. A target is the module
//! path in a filter directive such as `rustbalance_proxy=debug`, so it changes when code moves.
//! With the translation, an old directive still selects the same code. `logging` applies it to
//! `[log] level`, to `RUSTBALANCE_LOG` and to the argument of `rustbalance log`.

/// The prefix of RustBalance's log targets since release 9a7d4dd.
const PREFIX: &str = "rustbalance_";

/// Release 9a7d4dd split the code into crates. This table maps each earlier target to its targets
/// in that release. The old targets are written without their crate name, the new ones without
/// [`PREFIX`]. A submodule is listed only if it logs and was renamed.
const SPLIT_INTO_CRATES: &[(&str, &[&str])] = &[
    ("admin", &["admin"]),
    ("app", &["control", "node", "policy", "host"]),
    ("app::cluster::naming", &["control::cluster::selection"]),
    ("app::cluster::sisters", &["control::cluster::peers"]),
    ("app::desk", &["node::admin_handler"]),
    ("app::roster", &["control::registry"]),
    ("app::turbo", &["control::turbo", "host::sizing::choice"]),
    ("app::turbo::choice", &["host::sizing::choice"]),
    ("app::wellness", &["control::health"]),
    ("base", &["types"]),
    ("cli", &["cli"]),
    ("cluster", &["cluster"]),
    ("cluster::gathering", &["cluster::rediscovery"]),
    ("cluster::life", &["cluster::membership"]),
    ("cluster::life::keeping", &["cluster::membership::storing"]),
    ("cluster::node::naming", &["cluster::node::selection"]),
    ("config", &["config"]),
    ("ctor", &["ctor"]),
    ("generate", &["config::generate"]),
    ("onion", &["onion"]),
    ("onion::hsdir", &["onion::publish::hsdir"]),
    ("onion::introduction", &["onion::intro::accept"]),
    ("onion::points", &["onion::intro::points"]),
    ("onion::pow", &["onion::intro::pow"]),
    ("onion::published", &["onion::publish::published"]),
    ("onion::publisher", &["onion::publish::publisher"]),
    ("onion::publisher::witness", &["onion::publish::publisher::partition_probe"]),
    ("onion::remote", &["onion::external::remote"]),
    ("plane", &["proxy"]),
    ("plane::front", &["proxy::listener"]),
    ("runtime", &["runtime"]),
    ("tor", &["tor"]),
    ("vault", &["vault"]),
];

/// The crates into which `rustbalance_core` was split.
const CORE_CRATES: &[&str] = &["types", "runtime", "tor"];

/// Maps the path of a crate or module in release 9a7d4dd or ac3aea46 to its current path.
const MOVED_MODULES: &[(&str, &str)] = &[
    ("admin::serving::http::access", "admin::serving::http::guesses"),
    ("admin::serving::succession", "admin::serving::upgrade"),
    ("cluster::member::answering", "cluster::member::answers"),
    ("cluster::member::reporting", "cluster::member::reports"),
    ("cluster::membership::storing", "cluster::membership::storage"),
    ("cluster::vault", "cluster::keys::vault"),
    ("components::cores_io", "components::cores"),
    ("control", "components"),
    ("control::cluster::keys", "components::keys::transfer"),
    ("control::stored", "components::keys::stored_credentials"),
    ("control::vault", "components::keys::vault"),
    ("control::vault::handed", "components::keys::vault::cluster"),
    ("control::vault::storing", "components::keys::vault::renewal"),
    ("node::admin_handler::links", "node::lifecycle::upgrade::links"),
    ("node::admin_handler::revocations", "node::lifecycle::upgrade::revocations"),
    ("node::admin_handler::succession", "node::lifecycle::upgrade"),
    ("node::admin_handler::upgrade", "node::lifecycle::upgrade"),
    ("node::defence", "components::outages"),
    ("node::hostname_files", "components::hostname_files"),
    ("node::launch", "node::lifecycle::service_options"),
    ("node::start", "node::lifecycle::start"),
    ("onion::external::remote::probe", "onion::external::remote::point_probe"),
    ("onion::intro", "onion::admission"),
    ("onion::intro::points", "onion::point_manager"),
    ("onion::publish::published", "onion::publish::history"),
    ("onion::publish::publisher::announcing", "onion::publish::publisher::cluster_rounds"),
    ("onion::publish::publisher::outside", "onion::publish::publisher::event_loop"),
    ("onion::publish::publisher::uploading", "onion::publish::publisher::uploads"),
    ("onion::publish::publisher::verification", "onion::publish::publisher::verifier"),
    ("runtime::rtcompat::creates", "link::creates"),
];

/// Returns `directives` with current targets in place of those of earlier releases. Other
/// directives are unchanged.
pub(crate) fn translate(directives: &str) -> String {
    let split = |directive: &str| split_by_crate(directive).unwrap_or_else(|| directive.to_owned());
    follow_moves(&directives.split(',').map(split).collect::<Vec<_>>().join(","))
}

/// Translates a directive from before release 9a7d4dd into directives of 9a7d4dd. Returns `None`
/// for any other directive.
fn split_by_crate(directive: &str) -> Option<String> {
    let directive = directive.trim_start();
    let (targets, rest) = match directive.strip_prefix("rustbalance_core") {
        Some(rest) if !rest.starts_with("::") => (CORE_CRATES, rest),
        in_core => {
            let path = in_core.or(directive.strip_prefix("rustbalance"))?.strip_prefix("::")?;
            longest_match(SPLIT_INTO_CRATES, path)?
        }
    };
    let directives = targets.iter().map(|target| format!("{PREFIX}{target}{rest}"));
    Some(directives.collect::<Vec<_>>().join(","))
}

/// Replaces each target of release 9a7d4dd with its current path.
///
/// A target also selects its submodules. If a submodule has since moved to another parent, the new
/// target no longer selects it. This function then adds a directive for the submodule's new path.
fn follow_moves(directives: &str) -> String {
    let rename = |directive: &str| match target_and_rest(directive) {
        Some((target, rest)) => format!("{PREFIX}{}{rest}", current_path(target)),
        None => directive.to_owned(),
    };
    let mut translated: Vec<String> = directives.split(',').map(rename).collect();
    let given_targets = || directives.split(',').filter_map(target_and_rest);
    for (old, new) in MOVED_MODULES {
        let enclosing = given_targets().filter(|(target, _)| strip_module(old, target).is_some());
        let Some((target, rest)) = enclosing.max_by_key(|(target, _)| target.len()) else {
            continue;
        };
        let has_moved_out = strip_module(new, &current_path(target)).is_none();
        if has_moved_out && given_targets().all(|(target, _)| target != *new) {
            translated.push(format!("{PREFIX}{new}{rest}"));
        }
    }
    translated.join(",")
}

/// Splits a directive into its target and what follows the target, such as `=debug`. The target is
/// returned without [`PREFIX`]. Returns `None` if the directive lacks that prefix.
fn target_and_rest(directive: &str) -> Option<(&str, &str)> {
    let directive = directive.trim_start().strip_prefix(PREFIX)?;
    Some(directive.split_at(directive.find(['[', '=']).unwrap_or(directive.len())))
}

/// Returns the current path of a module of release 9a7d4dd.
fn current_path(path: &str) -> String {
    let (module, rest) = longest_match(MOVED_MODULES, path).unwrap_or((path, ""));
    format!("{module}{rest}")
}

/// Finds the row of `table` whose module is the longest prefix of `path`. Returns the row's value,
/// and the rest of `path` after that module.
fn longest_match<'a, T: Copy>(table: &[(&str, T)], path: &'a str) -> Option<(T, &'a str)> {
    let rows = table.iter().filter_map(|(old, new)| Some((*new, strip_module(path, old)?)));
    rows.min_by_key(|(_, rest)| rest.len())
}

/// Returns the rest of `path` after `module`, if `path` is that module or a submodule of it.
fn strip_module<'a>(path: &'a str, module: &str) -> Option<&'a str> {
    path.strip_prefix(module).filter(|rest| rest.is_empty() || rest.starts_with([':', '[', '=']))
}

#[cfg(test)]
mod tests {
    use super::{MOVED_MODULES, SPLIT_INTO_CRATES, current_path, translate};

    #[test]
    fn a_released_target_selects_the_same_area() {
        for (released, today) in [
            ("warn,rustbalance::plane=debug", "warn,rustbalance_proxy=debug"),
            ("rustbalance::plane::health", "rustbalance_proxy::health"),
            ("rustbalance::plane::front[a]=off", "rustbalance_proxy::listener[a]=off"),
            ("rustbalance::tor=info", "rustbalance_tor=info"),
            ("rustbalance_core::runtime::ring=info", "rustbalance_runtime::ring=info"),
            (
                "rustbalance::onion::publisher::round=debug,rustbalance::onion=off",
                "rustbalance_onion::publish::publisher::round=debug,rustbalance_onion=off",
            ),
            (
                "rustbalance_core=off",
                "rustbalance_types=off,rustbalance_runtime=off,rustbalance_tor=off,\
                 rustbalance_link::creates=off",
            ),
            (
                "rustbalance::app=off",
                "rustbalance_components=off,rustbalance_node=off,rustbalance_policy=off,\
                 rustbalance_host=off,rustbalance_components::outages=off,\
                 rustbalance_components::hostname_files=off",
            ),
        ] {
            assert_eq!(translate(released), today);
            assert_eq!(translate(today), today);
        }
        for other in ["", "rustbalance=debug,tor_netdir=error", "rustbalance::planet=debug"] {
            assert_eq!(translate(other), other);
        }
    }

    #[test]
    fn a_target_of_9a7d4dd_selects_the_same_modules() {
        // `@` stands for the prefix.
        for (released, today) in [
            ("warn,@control=debug", "warn,@components=debug"),
            ("@control::hydra[a]=off", "@components::hydra[a]=off"),
            ("@control::vault::storing", "@components::keys::vault::renewal"),
            ("@cluster::vault::exchange=debug", "@cluster::keys::vault::exchange=debug"),
            ("@cluster=debug", "@cluster=debug"),
            ("rustbalance::cluster::life::keeping=off", "@cluster::membership::storage=off"),
            (
                "@control::cluster=debug,@control=off",
                "@components::cluster=debug,@components=off,@components::keys::transfer=debug",
            ),
            (
                "@control::cluster::keys=off,@control::cluster=debug",
                "@components::keys::transfer=off,@components::cluster=debug",
            ),
        ] {
            let [released, today] = [released, today].map(|text| text.replace('@', super::PREFIX));
            assert_eq!(translate(&released), today);
            assert_eq!(translate(&today), today);
        }
    }

    #[test]
    fn every_new_target_is_a_module() {
        let split = SPLIT_INTO_CRATES.iter().flat_map(|(_, targets)| *targets);
        for released in split.chain(MOVED_MODULES.iter().map(|(old, _)| old)) {
            let target = current_path(released);
            let (name, module) = target.split_once("::").unwrap_or((&target, "lib"));
            let file = format!("crates/{name}/src/{}.rs", module.replace("::", "/"));
            assert!(rustbalance_types::testing::repository().join(&file).exists(), "{file}");
        }
    }
}
