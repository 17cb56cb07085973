//! A cluster of programs whose key is on no disk: `examples/embed_cluster.rs`, with real clients.

use std::path::PathBuf;

use rustbalance_lab::wait_until;
use rustbalance_types::clock;
use support::embedded::{EmbeddedNode, KeptKey};
use support::program::Place;
use support::running::Process;

use crate::recovery::Fetched;

const KEYS: &str = "main: the keys are";
const NO_FILES: [PathBuf; 0] = [];

#[test]
fn three_programs_outlive_the_one_that_had_the_key_and_no_disk_has_it() {
    let (lab, client) = crate::lab();
    let key = KeptKey::generate();
    let onion = key.master().onion_address().to_string();
    let start =
        |name, key| EmbeddedNode::start(&EmbeddedNode::example(), name, &lab.arti_toml(), key);
    let [mut a, mut b, mut c] = [start("a", Some(&key)), start("b", None), start("c", None)];
    a.command("found");
    a.last("event main: up");
    a.admit(&mut b);
    a.admit(&mut c);
    for node in [&b, &c] {
        node.wait_for_state(KEYS, "open");
        node.wait_for_state("Roulette's level is", "calm");
        node.last("event main: up");
        assert_eq!(node.last("http://"), format!("{onion}/"));
    }
    b.last("event Roulette drew ");
    let served = || {
        let page = wait_until("a page", 120, || client.fetch_fresh(&onion, 80, "/").ok());
        assert_eq!(page.expect("a node serves").body, b"Hello\n");
    };
    served();

    // Otherwise a relay may go on acknowledging introductions for a point that has closed.
    let _stirring = client.stirring(lab.relays()).expect("tor answers");
    let begun = clock::now();
    let (outage, visits) = Fetched::during(client, &onion, || {
        served();
        let killed = clock::since(begun);
        a.kill();
        b.last("event node \"a\" is suspect");
        b.wait_for(|out| {
            let last = out.lines().rfind(|line| line.ends_with(" publishes"))?;
            (last.contains("\"b\"") || last.contains("\"c\"")).then(String::new)
        });
        // The client's descriptor may list the dead node alone, so the first visits can fail.
        let in_a_row = || (0..10).all(|_| client.fetch_fresh(&onion, 80, "/").is_ok());
        wait_until("ten pages in a row", 120, || in_a_row().then_some(())).expect("b or c serves");
        killed..clock::since(begun)
    });
    // A kill may lose the visit that is under way, and those that begin until the recovery.
    let outside = visits.failed.iter().filter(|(at, _)| !outage.contains(at));
    let outside = Vec::from_iter(outside.map(|(at, _)| *at < outage.start));
    assert!(matches!(outside[..], [] | [true]), "{outage:?}: {visits:?}");

    b.command("attack");
    b.wait_for_state("main: the effort is", "50");
    for node in [&a, &b, &c] {
        assert_eq!(key.copies_in(&node.place.path("")), NO_FILES);
        assert!(!node.read("err").contains(&onion[..56]), "the log has the address");
    }
    c.stop();
}

/// The binary joins with settings under which it would store the credentials of a sealed key.
#[test]
fn a_binary_in_a_programs_cluster_stores_neither_key_nor_credentials_also_after_a_restart() {
    let (lab, _) = crate::lab();
    let key = KeptKey::generate();
    let arti = lab.arti_toml();
    let mut program = EmbeddedNode::start(&EmbeddedNode::example(), "a", &arti, Some(&key));
    program.command("found");
    program.last("event main: up");
    let run = |place: &Place, line: &str| {
        let line = format!("{line} --socket state/admin.sock");
        let answer = place.rustbalance(&line.split_whitespace().collect::<Vec<_>>());
        assert_eq!(answer.code, 0, "{answer:?}");
        answer.out
    };
    let place = Place::new();
    place.configure(&format!(
        "state_dir = 'state'\ndrain_s = 1\nvault.stored_periods = 2\nturbo.instances = 1\n\
         [cluster]\nenabled = true\nname = 'b'\nlisten = '{}'\n\
         [[service]]\nname = 'main'\nkey = 'cluster'\npow.enabled = true\n\
         port = [{{ virtual = 80, hello = true }}]\n{arti}",
        support::free_address()
    ));
    let mut binary = Process::start(&place);
    let identity = run(&place, "cluster identity");
    for grant in ["credentials", "master"] {
        let ticket =
            run(&program.place, &format!("cluster ticket --grant {grant} --for {identity}"));
        assert!(run(&place, &format!("cluster join {ticket}")).contains("in memory only"));
        wait_until_serving(&binary, grant);
        assert_eq!(key.copies_in(&place.path("")), NO_FILES);
        binary.signal(nix::sys::signal::Signal::SIGTERM);
        binary.end();
        binary = Process::start(&place);
        wait_until_serving(&binary, grant);
        // A node serves before it is a member again, and the next `join` needs a leader.
        let is_member = || {
            let cluster = &binary.status()?["cluster"];
            let has_role = ["leader", "voter"].iter().any(|role| cluster["role"] == *role);
            (has_role && cluster["quorum"] == true).then_some(())
        };
        assert!(wait_until("it votes again", 120, is_member).is_ok(), "{:?}", binary.status());
        assert_eq!(key.copies_in(&place.path("")), NO_FILES);
    }
}

/// Waits until the node has points, and open keys of this kind.
fn wait_until_serving(process: &Process<'_>, kind: &str) {
    let serves = || {
        let service = &process.status()?["services"][0];
        let has_keys = service["vault"]["kind"] == kind && service["vault"]["state"] == "open";
        (has_keys && service["instances"][0]["intro_points"].as_u64()? > 0).then_some(())
    };
    assert!(wait_until("the node serves", 120, serves).is_ok(), "{}", process.read("err"));
}
