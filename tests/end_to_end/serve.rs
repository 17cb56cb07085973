//! A stock C tor client reaches a web server through RustBalance: many fresh circuits, large
//! bodies, both directions at once, and the address's descriptor as tor reads it.

use std::collections::BTreeSet;
use std::io::{Read as _, Write as _};

use kit::{Config, Json as _, Value};
use rustbalance_lab::measure;

use crate::scene::{Site, Steps as _, at_once, client, echoing, has_published, lab, random, start};

/// Returns the links of a stack in a status.
fn links_of(status: &Value, stack: u64) -> impl Iterator<Item = &Value> {
    status["links"].list().iter().filter(move |link| link["stack"] == stack)
}

/// Returns the sum of a count over the links of a status. That of a new link is known only later.
fn sum_of_links(status: &Value, count: &str) -> u64 {
    status["links"].list().iter().filter_map(|link| link[count].as_u64()).sum()
}

#[test]
fn two_hundred_fresh_circuits_none_fails_and_both_instances_serve() {
    let site = Site::named("site");
    let hash = site.add("page", 1024);
    let service = start(&site.config());
    let tally = at_once(200, 4, || {
        let answer = client().fetch_fresh(&service.onion, 80, "/page")?;
        anyhow::ensure!(answer.sha256() == hash, "another page, with status {}", answer.status);
        Ok(())
    });
    assert_eq!(tally.lost(), 0, "{tally}\n{}", service.log());
    let main = service.main();
    let served = main["instances"].each("streams_total");
    assert_eq!(served.iter().sum::<u64>(), 200, "{main:#}");
    // A client comes over circuits of its own, or there would be fewer rendezvous.
    assert!(main["instances"].sum("rendezvous_total") >= 200, "{main:#}");
    assert!(served.iter().all(|share| (50..=150).contains(share)), "25 to 75 %: {served:?}");
    let summary = main["summary"].text();
    assert!(summary.starts_with("Aggregating 2/2 Instances. Master Onion: "), "{summary}");
}

#[test]
fn large_bodies_arrive_intact_over_tcp_and_unix_sockets() {
    let site = Site::named("site");
    let files =
        [1_000_000, 10_000_000, 100_000_000].map(|size| (size, site.add(&size.to_string(), size)));
    // A tenth of the last one is enough for the second way.
    for (backend, files) in [(site.address(), &files[..]), (site.socket(), &files[..2])] {
        let service = start(&Config::new().backends([backend]));
        for (size, hash) in files {
            let answer = client().fetch_fresh(&service.onion, 80, &format!("/{size}"));
            assert_eq!(service.expect(answer).sha256(), *hash, "{size} bytes");
        }
        let least: usize = files.iter().map(|(size, _)| size).sum();
        assert!(service.total("bytes_out_total") >= least as u64, "{}", service.report());
    }
}

#[test]
fn both_directions_at_once() {
    const BYTES: usize = 20_000_000;
    let service = start(&echoing());
    let (mut stream, sent, mut received) = (service.open(), random(BYTES), vec![0; BYTES]);
    let (mut writer, copy) = (stream.try_clone().expect("there are descriptors"), sent.clone());
    let writing = std::thread::spawn(move || writer.write_all(&copy));
    stream.read_exact(&mut received[..1]).expect("something comes back");
    // Nothing on the way holds so much.
    assert!(!writing.is_finished(), "all of it was sent before anything came back");
    stream.read_exact(&mut received[1..]).expect("everything comes back");
    writing.join().expect("the writer does not panic").expect("everything was sent");
    assert!(received == sent);
}

#[test]
fn tor_and_the_status_agree_about_the_descriptor() {
    let service = start(&Config::new());
    // `ready` comes with the first point of each instance; the others follow.
    service.wait_for_main("every point is on every HSDir", 60, |main| has_published(main, 6));
    let fetched = client().control().and_then(|mut tor| tor.fetch_descriptor(&service.onion));
    let document = service.expect(fetched);
    let is_fetched =
        |revision: &u64| document.contains(&format!("\nrevision-counter {revision}\n"));
    assert!(service.revisions().values().any(is_fetched), "{document}\n{}", service.report());
}

#[test]
fn one_link_to_a_guard_and_reactors_where_they_belong() {
    let service = start(&Config::new().instances(4));
    // Each client takes a circuit, in whose place another one is built, for some sooner or later.
    let [before, after] = [20, 60].map(|clients| {
        service.visit(clients);
        service.total("circuits_started_total")
    });
    assert!((40..90).contains(&(after - before)), "{before}, then {after} circuits");
    let connections = measure::connections_to_relays(service.pid(), lab().relays());
    assert_eq!(connections.values().max(), Some(&1), "{connections:?}");
    let links = service.status()["links"].take();
    assert!(links.each("core").iter().all(|core| *core < 4), "they run on data cores: {links:#}");
    // Every introduction point and every client is a circuit on one of them.
    let points = service.total("intro_points");
    service.wait_for("circuits are counted by link", 30, |status| {
        assert_eq!(sum_of_links(status, "creates_refused_total"), 0, "{status:#}");
        points > 0 && sum_of_links(status, "circuits") >= points
    });
    // Circuits run on the core that asked for them: each data core has asked for some.
    assert!(!service.counts("circuits_started_total").contains(&0), "{}", service.report());
    // And the kernel says so as well: every data core's thread has worked.
    let threads = measure::thread_cpu_seconds(service.pid());
    for core in 0..4 {
        assert!(threads.get(&format!("data-{core}")) > Some(&0.0), "{threads:?}");
    }
}

#[test]
fn stacks_with_source_addresses_share_guards_and_no_address() {
    let sources = ["127.0.0.51", "127.0.0.52"];
    let service =
        start(&Config::new().with(format!("[turbo]\nstacks = 2\nsource_addresses = {sources:?}")));
    service.visit(20);
    let links = measure::links(service.pid(), lab().relays());
    let [first, second] = sources.map(|source| {
        BTreeSet::from_iter(links.iter().filter(|(from, _)| from == source).map(|(_, to)| to))
    });
    // The first stack has asked for the directory as well, where it liked.
    assert!(!second.is_empty() && second.is_subset(&first), "{links:?}");
    assert_eq!(first.len() + second.len(), links.len(), "one from each address: {links:?}");
    let status = service.status();
    let guards = |stack| links_of(&status, stack).filter_map(|link| link["guard"].as_u64());
    let [first, second] = [0, 1].map(|stack| BTreeSet::from_iter(guards(stack)));
    assert!(!second.is_empty() && second.is_subset(&first), "{status:#}");
}

#[test]
fn a_stack_for_each_instance_has_guards_of_its_own() {
    let service = start(&Config::new().set("turbo.stacks", "per-instance"));
    service.visit(20);
    let status = service.status();
    // Directory fetches open links as well, but only a guard carries rendezvous.
    let busiest =
        |stack| links_of(&status, stack).max_by_key(|link| link["bytes_out_total"].as_u64());
    let [first, second] = [0, 1].map(|stack| busiest(stack).expect("each stack has a link"));
    assert_ne!(first["guard"], second["guard"], "{status:#}");
    // No cell crosses a core: a stack's link is driven by its instance's core.
    assert_eq!([&first["core"], &second["core"]], [0, 1], "{status:#}");
}
