//! `rustbalance ctor generate`: the commands of its README, as they stand there, start the stack,
//! and the stack serves a page through OnionBalance, C tor and HAProxy.

use std::path::Path;

use kit::{Lab, LabOptions, Place, has_ended, wait_until};
use rustbalance_lab::client::random_file;

/// A name that every reader of it has to quote.
const STACK: &str = "a \"stack\" #1";

/// Returns the commands below a heading of the README.
fn commands<'r>(readme: &'r str, heading: &str) -> &'r str {
    let section = readme.split(&format!("## {heading}\n")).nth(1).expect("there is a section");
    let block = section.split("```sh\n").nth(1).and_then(|rest| rest.split("```").next());
    block.expect("there are commands")
}

/// Returns the processes that were started in a directory, by the files that they left.
fn pids(stack: &Path) -> Vec<u32> {
    let files =
        ["run/haproxy.pid", "onionbalance/pid", "tor.1/pid", "tor.2/pid", "tor.publisher/pid"];
    let pid = |file| std::fs::read_to_string(stack.join(file)).ok()?.trim().parse().ok();
    files.into_iter().filter_map(pid).collect()
}

/// Waits for a condition, and shows the ends of the stack's logs if it does not come.
fn wait_for<T>(stack: &Path, what: &str, seconds: u64, find: impl FnMut() -> Option<T>) -> T {
    wait_until(what, seconds, find).unwrap_or_else(|error| {
        let logs = ["onionbalance/log", "tor.1/notice.log"].map(|name| {
            let text = std::fs::read_to_string(stack.join(name)).unwrap_or_default();
            Vec::from_iter(text.lines().rev().take(15)).join("\n")
        });
        panic!("{error}\n{}", logs.join("\n\n"))
    })
}

#[test]
fn the_generated_stack_serves_as_its_readme_says() {
    // On a test network the README runs OnionBalance's test mode, which has periods of 8 minutes.
    let lab = Lab::start(LabOptions { quiet: true, ..LabOptions::default() });
    let (lab, place) = (lab.expect("a lab starts"), Place::new());
    let hash = random_file(&place.path(""), "page", 100_000).expect("the directory is writable");
    let backend = lab.nginx(&place.path("")).expect("nginx starts").address.to_string();
    place.write("extra", lab.torrc_lines());
    let mut generate = place.command("ctor generate --instances 2 --backend");
    generate.args([&backend, "--torrc-extra", &place.name("extra"), &place.name(STACK)]);
    let made = kit::Answer::of(&mut generate);
    kit::assert_has(&made.err, &["guards of its own"]);
    let (onion, stack) = (made.ok(), place.path(STACK));
    let readme = kit::read(stack.join("README.md"));

    place.shell(commands(&readme, "Start"));
    let running = pids(&stack);
    running.iter().for_each(|pid| lab.keep(*pid).expect("the process runs"));
    assert_eq!(running.len(), 5, "{running:?}");
    let client = lab.client("classic").expect("a client starts");
    let fetch = || client.fetch_fresh(onion.trim(), 80, "/page").ok();
    assert_eq!(wait_for(&stack, "OnionBalance has published", 240, fetch).sha256(), hash);
    place.shell(commands(&readme, "Stop"));
    wait_for(&stack, "all of it ends", 60, || running.iter().all(has_ended).then_some(()));
}
