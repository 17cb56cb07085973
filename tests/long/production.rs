//! The tutorial `docs/tutorials/production.md`, word for word, as root on a machine with systemd.

use std::collections::BTreeSet;
use std::process::Command;

use nix::sched::{CloneFlags, unshare};
use rustbalance_lab::{Lab, LabOptions, Size, skipped, wait_until};

use crate::cluster::tutorial::container::Container;

const PAGE: &str = include_str!("../../docs/tutorials/production.md");
const CONFIG: &str = "etc/rustbalance/rustbalance.toml";

/// The rest of `nginx.conf`: the page's two web servers, each of which answers with its port.
const WEB_SERVERS: &str = "daemon off; master_process off; pid nginx.pid;
    http {
        access_log off;
        server { listen 127.0.0.1:8080; listen 127.0.0.1:8081; return 200 $server_port; }
    }";

/// Proves that the page's blocks, in their order, lead from the package's running service to the
/// same address with two checked backends, proof of work and the dashboard.
#[test]
fn the_production_tutorial_ends_with_two_backends_that_serve() {
    let prepare = || -> std::io::Result<Container> {
        unshare(CloneFlags::CLONE_NEWNET)?;
        Container::new("server")
    };
    let mut machine = match prepare() {
        Ok(machine) => machine,
        Err(refused) => return skipped(format!("no namespaces or no cgroup: {refused}")),
    };
    let loopback = Command::new("ip").args(["link", "set", "lo", "up"]).status();
    assert!(loopback.expect("iproute2 is installed").success());
    let options = LabOptions { size: Size::Full, quiet: true, ..LabOptions::default() };
    let lab = Lab::start(options).expect("loopback is up");
    machine.boot(&lab);
    let configure = |text: &str| {
        let text = format!("{text}{}", lab.arti_toml());
        std::fs::write(machine.path(CONFIG), text).expect("there is room");
    };
    configure(&std::fs::read_to_string(machine.path(CONFIG)).expect("the package has it"));
    machine.does("systemctl enable --now rustbalance");
    let onion = service_status(&machine)["onion"].as_str().expect("it runs").to_owned();

    let mut screen = String::new();
    for block in PAGE.split("```").skip(1).step_by(2) {
        match block.split_once('\n') {
            Some(("nginx", settings)) => start_nginx(&lab, settings),
            Some(("toml", text)) => configure(text),
            Some(("sh", lines)) => screen.extend(lines.lines().map(|line| machine.does(line))),
            _ => panic!("the test cannot run this block: {block}"),
        }
    }

    let client = lab.client("visitor").expect("a client starts");
    let mut answers = BTreeSet::new();
    wait_until("both backends have served a visitor", 180, || {
        answers.insert(client.fetch_fresh(&onion, 80, "/").ok()?.body);
        (answers.len() == 2).then_some(())
    })
    .unwrap_or_else(|error| panic!("{error}\n{}", service_status(&machine)));
    assert_eq!(answers, BTreeSet::from([b"8080".to_vec(), b"8081".to_vec()]));
    let service = service_status(&machine);
    assert_eq!(service["pow"]["enabled"], true, "{service}");
    assert_eq!(service["backends"][0]["check"], "ok", "{service}");
    assert!(screen.contains("http://rustbalance.localhost:9180"), "{screen}");
    machine.does("curl --fail --silent http://127.0.0.1:9180/readyz");
}

fn start_nginx(lab: &Lab, settings: &str) {
    let file = lab.dir().join("nginx.conf");
    std::fs::write(&file, format!("{settings}{WEB_SERVERS}")).expect("there is room");
    let mut nginx = lab.command("nginx");
    nginx.args(["-e", "stderr", "-p"]).arg(lab.dir()).arg("-c").arg(&file);
    let (_, log) = lab.spawn_logged(&mut nginx).expect("nginx is installed");
    wait_until("nginx listens", 15, || lab.dir().join("nginx.pid").exists().then_some(()))
        .unwrap_or_else(|error| panic!("{error}\n{}", log.text()));
}

fn service_status(machine: &Container) -> serde_json::Value {
    let socket = machine.path("var/lib/rustbalance/admin.sock");
    let status = rustbalance_admin::client::status_of_any_version(&socket);
    status.unwrap_or_default()["services"][0].clone()
}
