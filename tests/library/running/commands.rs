//! The typed commands and the events of a cluster, with all nodes inside the test's process.

use std::time::Duration;

use futures::executor::block_on;
use kit::Place;
use kit::wait_until;
use rustbalance::status::{KeysState, RouletteLevel};
use rustbalance::{
    ClusterBuilder, ClusterGrant, ConfigBuilder, Error, ErrorKind, Event, Launch, PortBuilder,
    Running, ServiceBuilder,
};
use support::embedded::KeptKey;
use tokio::task::unconstrained;

/// Returns a function that starts the node, with the key if there is one.
fn node(
    place: &Place,
    name: &str,
    adapt: fn(ConfigBuilder) -> ConfigBuilder,
) -> impl Fn(Option<&KeptKey>) -> Running {
    let service = ServiceBuilder::new("main")
        .key_from_cluster()
        .authorized_clients(place.path(name).join("clients"))
        .port(PortBuilder::new(80).set("hello", true));
    let cluster = ClusterBuilder::new(kit::free_address()).name(name);
    let builder = ConfigBuilder::new(place.path(name)).service(service).cluster(cluster);
    let config = adapt(builder).build_full().expect("the settings are right");
    move |key| {
        let launch = Launch::new_full(config.clone());
        let launch =
            key.into_iter().fold(launch, |launch, key| launch.key("main", super::master(key)));
        launch.spawn_without_tor(drop).expect("the node starts").0
    }
}

async fn admit(member: &Running, joiner: &Running) -> Result<(), Error> {
    let identity = joiner.node_identity().await?;
    let ticket = member.make_ticket(&identity, ClusterGrant::Master, Duration::from_secs(600));
    joiner.join_cluster(ticket.await?.expose()).await
}

async fn wait_for(running: &Running, is_wanted: impl Fn(&Event) -> bool) {
    let mut events = running.events();
    while !is_wanted(&events.next().await.expect("the node runs")) {}
}

#[tokio::test]
async fn a_program_steers_members_clients_and_keys() -> Result<(), Error> {
    let place = Place::new();
    let key = KeptKey::generate();
    let strict = |name| node(&place, name, ConfigBuilder::require_rejoin_approval);
    let start_b = strict("b");
    let [a, b, c] = [strict("a")(Some(&key)), start_b(None), strict("c")(None)];
    a.found_cluster().await?;
    a.found_cluster().await.expect_err("the node is in a cluster");
    a.refound_cluster().await.expect_err("the cluster is not lost");
    b.join_cluster("nonsense").await.expect_err("this is no ticket");
    assert_eq!(a.set_roulette(RouletteLevel::Panic).await?.len(), 1, "one node is too few");
    let error = a.ok_to_stop().await.expect_err("no other node has the key");
    assert!(error.to_string().contains("the last open key"), "{error}");
    admit(&a, &b).await?;
    admit(&a, &c).await?;
    wait_for(&c, |event| matches!(event, Event::Roulette { level: RouletteLevel::Panic, .. }))
        .await;
    a.swap_node("a").await.expect_err("no standby has points");
    assert_eq!(a.swap_instance("main", 99).map_err(|error| error.kind()), Err(ErrorKind::Config));

    let public_key = String::from(rustbalance_vault::client_keys::generate().0);
    a.authorize_client("main", "alice", &public_key).await?;
    let key_at_c = || block_on(unconstrained(c.authorized_clients("main"))).ok()?.remove("alice");
    assert_eq!(wait_until("the client reaches c", 60, key_at_c).ok(), Some(public_key));
    c.revoke_client("main", "alice", false).await?;
    assert!(a.authorized_clients("main").await?.is_empty());

    b.stop();
    b.clone().join();
    assert_eq!(b.node_identity().await.map_err(|error| error.kind()), Err(ErrorKind::Busy));
    let b = start_b(None);
    let code = wait_until("the node asks", 60, || {
        let reason = b.full_status().services[0].vault.reason.clone()?;
        Some(reason.split_once("cluster approve ")?.1.split_once('`')?.0.to_owned())
    });
    let code = code.expect("the node needs an approval");
    // The refusal that shows the code has come from one of these.
    if a.approve_node(&code).await.is_err() {
        c.approve_node(&code).await?;
    }
    wait_for(&b, |event| matches!(event, Event::Keys { state: KeysState::Open, .. })).await;
    wait_for(&b, |event| matches!(event, Event::Quorum { reached: true, .. })).await;

    drop(c);
    let error = a.lock_cluster_keys(false).await.expect_err("a node is down");
    assert!(matches!(error.problems(), [text] if text.starts_with("c: NOT REACHED")), "{error}");
    a.evict_node("c").await?;
    a.wipe_cluster_keys().await?;
    assert!(!place.path("b/main.key").exists());
    b.leave_cluster().await?;
    wait_for(&b, |event| matches!(event, Event::Quorum { reached: false, .. })).await;
    Ok(())
}

#[tokio::test]
async fn a_key_that_is_provided_right_after_a_start_lifts_the_clusters_lock() -> Result<(), Error> {
    let place = Place::new();
    let key = KeptKey::generate();
    let start_a = node(&place, "a", |builder| builder);
    let [a, b] = [start_a(Some(&key)), node(&place, "b", |builder| builder)(None)];
    a.found_cluster().await?;
    admit(&a, &b).await?;
    a.lock_cluster_keys(true).await?;
    drop(a);
    let a = start_a(None);
    a.provide_key("main", super::master(&key))?;
    wait_for(&b, |event| matches!(event, Event::Keys { state: KeysState::Open, .. })).await;
    Ok(())
}
