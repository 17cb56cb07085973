//! Draws the next step. Each seed has only a few groups of steps, so that their steps meet within a
//! short sequence (Groce et al., "Swarm Testing", 2012). A step's weight depends on the state: an
//! edit is soon applied, advice is mostly followed, and what cannot take effect is left out.

use rand::RngExt as _;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom as _;

use super::configuration::{Route, Service};
use super::keys::FORMS;
use super::operator::{CLIENT_BY_FILE, Served, Walk};

const NAMES: [&str; 3] = ["main", "shop", "blog"];

/// Steps with their weights.
type Offers = Vec<(u32, String)>;
pub(super) type Group = fn(&State<'_>, &mut StdRng) -> Offers;

/// The facts on which the weights depend.
pub(super) struct State<'w> {
    walk: &'w Walk,
    runs: bool,
    served: Vec<Served>,
    /// Any service of the file.
    service: &'w Service,
    /// A name that the file does not have, if one is left.
    free_name: Option<&'static str>,
}

/// Returns the groups of one seed.
pub(super) fn groups(rng: &mut StdRng) -> Vec<Group> {
    let all: [Group; 10] =
        [names, clients, routes, backends, vault, imports, cluster, purges, backups, upgrades];
    let count = rng.random_range(2..=4);
    let mut groups: Vec<Group> = all.sample(rng, count).copied().collect();
    groups.push(basics);
    groups
}

pub(super) fn next(walk: &Walk, groups: &[Group], rng: &mut StdRng) -> String {
    let configuration = walk.configuration();
    let free =
        Vec::from_iter(NAMES.into_iter().filter(|name| configuration.service(name).is_none()));
    let state = State {
        walk,
        runs: walk.process.is_some(),
        served: walk.served(),
        service: configuration.services.choose(rng).expect("the last service is never removed"),
        free_name: free.choose(rng).copied(),
    };
    let offers = Vec::from_iter(groups.iter().flat_map(|group| group(&state, rng)));
    offers.choose_weighted(rng, |offer| offer.0).expect("a restart is always offered").1.clone()
}

fn offer(is_possible: bool, weight: u32, step: impl Into<String>) -> (u32, String) {
    (if is_possible { weight } else { 0 }, step.into())
}

fn pick(words: &[&'static str], rng: &mut StdRng) -> &'static str {
    words.choose(rng).expect("there are words")
}

fn basics(state: &State<'_>, _: &mut StdRng) -> Offers {
    let State { walk, runs, free_name, .. } = *state;
    let is_alone = walk.configuration().services.len() == 1;
    let add = format!("add {}", free_name.unwrap_or_default());
    vec![
        offer(true, 3, "restart"),
        offer(!runs && walk.refusal.is_none(), 40, "restart"),
        offer(walk.is_edited, 10, "restart"),
        offer(walk.is_checked, 30, "restart"),
        offer(runs, 1, "reload"),
        offer(runs && walk.is_edited, 8, "reload"),
        offer(runs && walk.is_edited, 8, "journal-reload"),
        offer(walk.is_edited && !walk.is_checked, 4, "check"),
        offer(runs, 1, "kill"),
        offer(walk.refusal.is_some(), 70, "follow"),
        offer(free_name.is_some(), if is_alone { 3 } else { 1 }, add),
    ]
}

fn names(state: &State<'_>, _: &mut StdRng) -> Offers {
    let Service { name, key, .. } = state.service;
    let has_room = state.free_name.is_some();
    let free = state.free_name.unwrap_or_default();
    let has_file = state.walk.key_path(state.service).exists();
    vec![
        offer(has_room, 8, format!("rename {name} {free}")),
        offer(has_room, 2, format!("copy {name} {free}")),
        offer(state.walk.configuration().services.len() > 1, 3, format!("remove {name}")),
        offer(key.is_none() && has_file, 4, format!("name-key {name}")),
        offer(key.is_some(), 3, format!("unname-key {name}")),
    ]
}

fn clients(state: &State<'_>, rng: &mut StdRng) -> Offers {
    let name = &state.service.name;
    let is_private = state.service.directory().is_some();
    let directory = pick(&["clients", "clients", "clients", "others"], rng);
    let free = state.free_name.unwrap_or_default();
    let mut offers = vec![
        offer(true, if is_private { 1 } else { 12 }, format!("private {name} {directory}")),
        offer(is_private, 3, format!("public {name}")),
        offer(is_private && state.free_name.is_some(), 4, format!("copy {name} {free}")),
        offer(is_private, 2, format!("client-file {directory}")),
    ];
    for one in state.served.iter().filter(|one| one.table.directory().is_some()) {
        let name = &one.table.name;
        let address = state.walk.model.addresses.get(&one.onion);
        for client in ["alice", "bob", CLIENT_BY_FILE] {
            let is_admitted = address.is_some_and(|address| address.required.contains(client));
            let is_new = !is_admitted && client != CLIENT_BY_FILE;
            offers.push(offer(is_new, 4, format!("client-add {client} {name}")));
            offers.push(offer(is_admitted, 4, format!("client-remove {client} {name}")));
        }
    }
    offers
}

fn routes(state: &State<'_>, rng: &mut StdRng) -> Offers {
    let configuration = state.walk.configuration();
    let route = configuration.route();
    let source = format!("source {}", pick(&["2", "3"], rng));
    vec![
        offer(route != Route::Proxy, 4, "proxy on"),
        offer(route == Route::Proxy, 5, "proxy off"),
        offer(true, if route == Route::Direct { 6 } else { 1 }, source),
        offer(route != Route::Direct, 5, "source off"),
        offer(configuration.has_direct_links, 4, "direct-links off"),
    ]
}

fn backends(state: &State<'_>, _: &mut StdRng) -> Offers {
    let for_service = |one: &Served| {
        let address = state.walk.model.addresses.get(&one.onion);
        if address.is_some_and(|address| address.is_in_maintenance) {
            offer(true, 1, format!("ready {}", one.table.name))
        } else {
            offer(one.table.has_backend, 6, format!("maintenance {}", one.table.name))
        }
    };
    state.served.iter().map(for_service).collect()
}

fn vault(state: &State<'_>, rng: &mut StdRng) -> Offers {
    let State { walk, served, .. } = state;
    let has_sealed = served.iter().any(Served::is_sealed);
    let has_plain = served.iter().any(|one| one.is_open() && !one.is_sealed());
    let has_locked = served.iter().any(|one| !one.is_open());
    let used = Vec::from_iter(walk.model.keys.values().filter_map(|key| key.passphrase.as_deref()));
    let passphrase = used.choose(rng).copied().unwrap_or("first");
    let next = if has_sealed { pick(&["first", "second", "second"], rng) } else { "first" };
    let add = format!("add {}", state.free_name.unwrap_or_default());
    let weight = if has_plain { 5 } else { 2 };
    vec![
        offer(has_plain && !has_locked && walk.other_node.is_none(), 10, format!("seal {next}")),
        offer(has_sealed && has_locked, 14, format!("unlock {passphrase}")),
        offer(has_sealed && !has_locked, weight, "lock"),
        offer(has_sealed, weight, "wipe"),
        offer(has_sealed && served.len() == 1 && state.free_name.is_some(), 8, add),
    ]
}

fn imports(state: &State<'_>, rng: &mut StdRng) -> Offers {
    // All forms are of one key, which only one service can have.
    let has_it = |service: &Service| service.key_file().contains("keys/");
    let mut services = state.walk.configuration().services.iter();
    let is_free = has_it(state.service) || !services.any(has_it);
    vec![offer(is_free, 6, format!("import {} {}", pick(&FORMS, rng), state.service.name))]
}

fn cluster(state: &State<'_>, _: &mut StdRng) -> Offers {
    let walk = state.walk;
    let has_table = walk.configuration().has_cluster;
    let is_member = walk.model.is_member;
    let is_node = state.runs && is_member && walk.editions[walk.started_with].has_cluster;
    let has_sealed = state.served.iter().any(Served::is_sealed);
    vec![
        offer(state.runs && !is_member, 10, "init"),
        offer(is_node && !has_sealed && walk.other_node.is_none(), 3, "join"),
        offer(is_node, if has_sealed { 8 } else { 1 }, "leave"),
        offer(has_table, 3, "cluster-table off"),
        offer(is_member && !has_table, 2, "cluster-table on"),
    ]
}

fn purges(state: &State<'_>, _: &mut StdRng) -> Offers {
    vec![offer(state.runs && !state.walk.is_edited, 5, "purge")]
}

fn backups(state: &State<'_>, _: &mut StdRng) -> Offers {
    let has_backup = state.walk.backup.is_some();
    let has_state = state.walk.place.has("state");
    vec![
        offer(has_state, if has_backup { 2 } else { 5 }, "backup"),
        offer(has_backup && has_state, 6, "lose"),
        offer(has_backup, if has_state { 1 } else { 300 }, "restore"),
    ]
}

fn upgrades(state: &State<'_>, _: &mut StdRng) -> Offers {
    vec![offer(state.runs, if state.walk.is_edited { 14 } else { 1 }, "upgrade")]
}
