//! Translates the log targets of released versions, so that a directive in a configuration, in
//! `RUSTBALANCE_LOG` or of `rustbalance log` keeps selecting the same area.

/// A released target without its crate, and today's targets without `rustbalance_`. Beside the
/// areas, it has the modules that log and have another path within their crate.
const MOVED: &[(&str, &[&str])] = &[
    ("admin", &["admin"]),
    (
        "admin::serving::http::access",
        &["admin::serving::http::access", "admin::serving::http::guesses"],
    ),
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

/// The crates that the released crate `rustbalance_core` has become.
const CORE: &[&str] = &["types", "runtime", "tor"];

/// `directives` with today's targets in place of released ones. All others stay as they are.
pub(crate) fn translate(directives: &str) -> String {
    let translate_one = |directive: &str| {
        let directive = directive.trim_start();
        let (targets, rest) = match directive.strip_prefix("rustbalance_core") {
            Some(rest) if !rest.starts_with("::") => (CORE, rest),
            in_core => {
                let path = in_core.or(directive.strip_prefix("rustbalance"))?.strip_prefix("::")?;
                let rows = MOVED.iter().filter_map(|(old, new)| Some((*new, after(path, old)?)));
                rows.min_by_key(|(_, rest)| rest.len())?
            }
        };
        let each = targets.iter().map(|target| format!("rustbalance_{target}{rest}"));
        Some(each.collect::<Vec<_>>().join(","))
    };
    let all = directives.split(',').map(|one| translate_one(one).unwrap_or_else(|| one.to_owned()));
    all.collect::<Vec<_>>().join(",")
}

/// What follows `module` in `path`, if `path` is that module or lies in it.
fn after<'a>(path: &'a str, module: &str) -> Option<&'a str> {
    path.strip_prefix(module).filter(|rest| rest.is_empty() || rest.starts_with([':', '[', '=']))
}

#[cfg(test)]
mod tests {
    use super::{MOVED, translate};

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
                "rustbalance_types=off,rustbalance_runtime=off,rustbalance_tor=off",
            ),
            (
                "rustbalance::app=off",
                "rustbalance_control=off,rustbalance_node=off,rustbalance_policy=off,\
                 rustbalance_host=off",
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
    fn every_new_target_is_a_module() {
        for target in MOVED.iter().flat_map(|(_, targets)| *targets) {
            let (name, module) = target.split_once("::").unwrap_or((target, "lib"));
            let file = format!("crates/{name}/src/{}.rs", module.replace("::", "/"));
            assert!(rustbalance_lab::repository().join(&file).exists(), "{file}");
        }
    }
}
