//! A cluster of programs whose key is on no disk: `examples/embed_cluster.rs`, with real clients.

use kit::{Config, Place, Process, Visitors, clock, eventually, free_address};
use support::embedded::{EmbeddedNode, KeptKey};

use crate::scene::{POW, client, lab, stir};

const KEYS: &str = "main: the keys are";
fn start(name: &'static str, key: Option<&KeptKey>) -> EmbeddedNode {
    EmbeddedNode::start(&EmbeddedNode::example(), name, &lab().arti_toml(), key)
}

#[test]
fn three_programs_outlive_the_one_that_had_the_key_and_no_disk_has_it() {
    let key = KeptKey::generate();
    let onion = key.onion();
    let [a, b, c] = [start("a", Some(&key)), start("b", None), start("c", None)];
    a.command("found");
    a.last("event main: up");
    a.admit(&b);
    a.admit(&c);
    for node in [&b, &c] {
        node.wait_for_state(KEYS, "open");
        node.wait_for_state("Roulette's level is", "calm");
        node.last("event main: up");
        assert_eq!(node.last("http://"), format!("{onion}/"));
    }
    b.last("event Roulette drew ");
    let fetch = || client().fetch_fresh(&onion, 80, "/").ok();
    let served = || assert_eq!(eventually("a page", 120, fetch).body, b"Hello\n");
    served();

    let _stirring = stir(client());
    let visitors = Visitors::with_backoff(client(), &onion, 1);
    served();
    let killed = clock::now();
    a.process.kill();
    b.last("event node \"a\" is suspect");
    b.wait_for(|out| {
        let last = out.lines().rfind(|line| line.ends_with(" publishes"))?;
        (last.contains("\"b\"") || last.contains("\"c\"")).then(String::new)
    });
    // The client's descriptor may list the dead node alone, so the first visits can fail.
    eventually("ten pages in a row", 120, || (0..10).all(|_| fetch().is_some()));
    let outage = killed..clock::now();
    // A kill may lose the visit that is under way, and those that begin until the recovery.
    let tally = visitors.finish();
    let outside = tally.failures().filter(|visit| !outage.contains(&visit.begun));
    let outside = Vec::from_iter(outside.map(|visit| visit.begun < killed));
    assert!(matches!(outside[..], [] | [true]), "{tally}");

    b.command("attack");
    b.wait_for_state("main: the effort is", "50");
    for node in [&a, &b, &c] {
        key.assert_absent(&node.place, &node.process);
        assert!(!node.process.err().contains(&onion[..56]), "the log has the address");
    }
    c.stop();
}

/// The binary joins with settings under which it would store the credentials of a sealed key.
#[test]
fn a_binary_in_a_programs_cluster_stores_neither_key_nor_credentials_also_after_a_restart() {
    let key = KeptKey::generate();
    let program = start("a", Some(&key));
    program.command("found");
    program.last("event main: up");
    let config = Config::new().with(POW).with("drain_s = 1\nvault.stored_periods = 2");
    let (config, place) = (config.node(1, "cluster", free_address()), Place::new());
    let mut binary = config.launch(lab(), &place).answering();
    let identity = binary.ask("cluster identity");
    for grant in ["credentials", "master"] {
        let order =
            format!("cluster ticket --grant {grant} --for {identity} --socket state/admin.sock");
        let ticket = program.place.rustbalance(order).ok();
        kit::assert_has(&binary.ask(format!("cluster join {ticket}")), &["in memory only"]);
        wait_until_serving(&binary, grant);
        key.assert_absent(&place, &binary);
        binary.stop(30);
        binary = config.launch(lab(), &place).answering();
        wait_until_serving(&binary, grant);
        // A node serves before it is a member again, and the next `join` needs a leader.
        binary.wait_for("the node votes again", 120, |status| {
            let cluster = &status["cluster"];
            (cluster["role"] == "leader" || cluster["role"] == "voter") && cluster["quorum"] == true
        });
        key.assert_absent(&place, &binary);
    }
}

/// Waits until the node has points, and open keys of this kind.
#[track_caller]
fn wait_until_serving(node: &Process, kind: &str) {
    node.wait_for_main("the node serves", 120, |main| {
        let has_keys = main["vault"]["kind"] == kind && main["vault"]["state"] == "open";
        has_keys && main["instances"][0]["intro_points"].as_u64() > Some(0)
    });
}
