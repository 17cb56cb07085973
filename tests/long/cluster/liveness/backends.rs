//! Web servers that drop packets or hang, in a cluster without health checks.

use std::net::TcpListener;

use kit::cluster::{all, named};
use kit::{Process, fetch_page};

use super::{DrawnCluster, RECOVERY_SECONDS_MAX};
use crate::cluster::logs;
use crate::cluster::partition::{between, between_ports, drop_packets, load_rules, sent_by};

impl DrawnCluster {
    /// Returns the matches of nftables for the packets from these nodes to the web server.
    pub(super) fn packets_to_backend(&self, nodes: &[usize]) -> Vec<String> {
        let port = self.backend.port();
        nodes.iter().map(|at| format!("{} tcp dport {port}", sent_by(&self.nodes[*at]))).collect()
    }

    /// Sends new visitors, lost or not, until `is_done`.
    fn visit_until(&self, what: &str, is_done: impl Fn() -> bool) {
        self.wait_until(what, RECOVERY_SECONDS_MAX, || {
            let _ = fetch_page(&self.newcomer(), &self.onion);
            is_done()
        });
    }

    /// Asserts that the drawn node has stayed ready and published, and waits until it serves again.
    fn drawn_node_returns(&self) {
        let drawn = &self.nodes[self.drawn[0]];
        assert_eq!(drawn.status()["ready"], true, "{}", logs(&self.nodes));
        assert_eq!(named(&self.nodes, 1), self.drawn);
        assert!(cluster_works(drawn), "{}", logs(&self.nodes));
        let answered = || drawn.main()["answers"]["answered_total"].as_u64();
        let before = answered();
        self.visit_until("the drawn node serves again", || answered() > before);
    }
}

fn cluster_works(node: &Process) -> bool {
    node.run("cluster status").code == 0
}

#[test]
fn the_web_server_of_the_drawn_node_drops_packets() {
    let Some(cluster) = DrawnCluster::of(3) else { return };
    cluster.recovers_from(|| drop_packets(&cluster.packets_to_backend(&cluster.drawn)));
    drop_packets(&[]);
    cluster.drawn_node_returns();
}

#[test]
fn the_web_server_of_the_drawn_node_hangs() {
    let Some(cluster) = DrawnCluster::of(3) else { return };
    // The kernel accepts connections for a socket that nobody reads.
    let hung = TcpListener::bind("127.0.0.1:0").expect("loopback is up");
    let port = hung.local_addr().expect("the socket is bound").port();
    let packets = cluster.packets_to_backend(&cluster.drawn).remove(0);
    let redirect = format!("  {packets} redirect to :{port}\n");
    cluster.recovers_from(|| load_rules("nat", &redirect));
    drop_packets(&[]);
    cluster.drawn_node_returns();
}

#[test]
fn only_a_standby_that_is_cut_off_reaches_a_web_server() {
    let Some(cluster) = DrawnCluster::of(3) else { return };
    let standbys = cluster.standbys();
    let majority = [cluster.drawn[0], standbys[1]];
    let mut matches = between_ports(&cluster.nodes, &between(&[&majority, &[standbys[0]]]));
    matches.extend(cluster.packets_to_backend(&majority));
    cluster.recovers_from(|| drop_packets(&matches));
}

#[test]
fn cluster_status_fails_while_no_node_reaches_a_web_server() {
    let Some(cluster) = DrawnCluster::of(3) else { return };
    let nodes = &cluster.nodes;
    all(nodes, "the cluster works", cluster_works);
    drop_packets(&cluster.packets_to_backend(&[0, 1, 2]));
    cluster.visit_until("each node says so", || !nodes.iter().any(cluster_works));
    for status in nodes.iter().map(Process::status) {
        assert_eq!(status["cluster"]["unserved"][0], "main", "{}", logs(nodes));
        assert_eq!(status["ready"], true, "{}", logs(nodes));
    }
    drop_packets(&[]);
    all(nodes, "it works again, without a visitor", cluster_works);
}
