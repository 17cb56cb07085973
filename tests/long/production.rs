//! The tutorial `docs/tutorials/production.md`, word for word, as root on a machine with systemd.

use std::collections::BTreeSet;

use kit::{Json as _, Lab, Program};

use crate::cluster::tutorial::container::{CONFIG, Container};
use crate::common::{full, new_client, own_lab};

const PAGE: &str = include_str!("../../docs/tutorials/production.md");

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
    let Some([mut machine]) = Container::in_own_network(["server"]) else { return };
    let lab = own_lab(full());
    machine.boot(&lab);
    machine.append(CONFIG, &lab.arti_toml());
    machine.does("systemctl enable --now rustbalance");
    let onion = machine.status()["services"][0]["onion"].text().to_owned();

    let (mut screen, mut web_servers) = (String::new(), Vec::new());
    for block in PAGE.split("```").skip(1).step_by(2) {
        match block.split_once('\n') {
            Some(("nginx", settings)) => web_servers.push(start_nginx(&lab, settings)),
            Some(("toml", text)) => {
                kit::write(machine.path(CONFIG), [text, &lab.arti_toml()].concat())
            }
            Some(("sh", lines)) => screen.extend(lines.lines().map(|line| machine.does(line))),
            _ => panic!("the test cannot run this block: {block}"),
        }
    }

    let client = new_client(&lab, "visitor");
    let mut answers = BTreeSet::new();
    machine.wait_until("both backends have served a visitor", 180, || {
        answers.extend(client.fetch_fresh(&onion, 80, "/").map(|page| page.body));
        answers.len() == 2
    });
    assert_eq!(answers, BTreeSet::from([b"8080".to_vec(), b"8081".to_vec()]));
    let service = &machine.status()["services"][0];
    assert_eq!(service["pow"]["enabled"], true, "{service}");
    assert_eq!(service["backends"][0]["check"], "ok", "{service}");
    assert!(screen.contains("http://rustbalance.localhost:9180"), "{screen}");
    machine.does("curl --fail --silent http://127.0.0.1:9180/readyz");
}

/// The page's settings have a block `events`, so they cannot go into a [`kit::NginxConfig`].
fn start_nginx(lab: &Lab, settings: &str) -> Program {
    let file = lab.dir().join("nginx.conf");
    kit::write(&file, format!("{settings}{WEB_SERVERS}"));
    let mut nginx = lab.command("nginx");
    let nginx = lab.spawn(nginx.args(["-e", "stderr", "-p"]).arg(lab.dir()).arg("-c").arg(&file));
    let listens = kit::wait_until("nginx", 15, || lab.dir().join("nginx.pid").metadata().ok());
    assert!(listens.is_ok(), "{}", nginx.log());
    nginx
}
