//! A majority of the machines goes on, however far apart they are and whichever have died.

use std::sync::Arc;
use std::time::Duration;

use super::{Worker, cluster, publisher, until};
use crate::distance::far;
use crate::limits::CLUSTER_VOTE_LINK_SECONDS;
use crate::member::tests::{machine, run, ticket};
use crate::member::{Founding, Member};
use crate::node::Waits;
use crate::pace::Pace;
use crate::ticket::Ticket;

/// Returns three members with this round trip between them.
async fn distant_cluster(pace: Pace, round_trip: Duration) -> Vec<Worker> {
    let mut workers: Vec<Worker> = Vec::new();
    for number in 1..=3 {
        let (mut host, listener) = machine(number).await;
        let address = far(listener.local_addr().expect("it is bound"), round_trip).await;
        host.arrival.addresses = vec![address.to_string()];
        host.pace = pace;
        let member = match workers.first() {
            None => Member::found(host, Founding::default(), Arc::new(listener)).await,
            Some(founder) => {
                let ticket = host.arrival.ticket.insert(ticket(founder.node.member(), 1));
                let endpoints = Ticket::read(ticket).expect("it is a ticket").endpoints;
                Member::join(host, &endpoints, Arc::new(listener)).await
            }
        };
        workers.push(Worker::new(member.expect("it is admitted"), Waits::default()));
    }
    workers
}

async fn wait_for_voters(workers: &[Worker], count: usize) {
    let knows = |worker: &Worker| {
        worker.node.member().log().voters().len() == count && worker.node.has_quorum()
    };
    until("all know the voters", || workers.iter().all(knows)).await;
}

fn distant_survivors_elect_a_leader_and_publish(pace: Pace, round_trip_ms: u64, advice: &str) {
    run(async {
        let mut workers = distant_cluster(pace, Duration::from_millis(round_trip_ms)).await;
        wait_for_voters(&workers, 3).await;
        let warning = || workers[1].node.member().warning(workers[2].node.member().id());
        until("it warns", || warning().is_some_and(|text| text.contains(advice))).await;
        let leader = || workers.iter().position(|worker| worker.node.leads());
        until("a member leads", || leader().is_some()).await;
        let leader = leader().expect("it still leads");
        workers.remove(leader).die().await;
        until("another leads", || workers.iter().any(|worker| worker.node.leads())).await;
        let announce =
            async |worker: &Worker| worker.node.announce(super::name(1), 10, vec![1]).await.is_ok();
        let announced =
            async { while !announce(&workers[publisher(&workers, None).await]).await {} };
        tokio::time::timeout(super::LONGEST, announced).await.expect("the survivors commit");
    });
}

#[test]
fn the_profile_lan_outlives_its_leader_at_a_round_trip_of_240_ms() {
    distant_survivors_elect_a_leader_and_publish(Pace::LAN, 240, "profile = \"wan\"");
}

#[test]
fn the_profile_wan_outlives_its_leader_at_a_round_trip_of_a_second() {
    distant_survivors_elect_a_leader_and_publish(Pace::WAN, 1000, "a shorter route");
}

#[test]
fn the_link_for_votes_is_free_for_the_vote_after_a_slow_pre_vote() {
    run(async {
        let workers = cluster(2).await;
        wait_for_voters(&workers, 2).await;
        let (member, other) = (workers[1].node.member(), workers[0].node.member().id());
        until("it reaches the other", || member.can_reach(other)).await;
        let link = member.log().vote_links.get(other).expect("it reports to the other");
        let pre_vote = link.lock().await;
        tokio::time::sleep(Duration::from_secs(CLUSTER_VOTE_LINK_SECONDS + 1)).await;
        drop(pre_vote);
        assert!(link.try_lock().is_ok());
    });
}

#[test]
fn of_seven_members_any_three_may_die_at_once_and_later_two_more() {
    run(async {
        let mut workers = cluster(7).await;
        wait_for_voters(&workers, 7).await;
        until("it hears all", || !workers[6].node.misses_machines()).await;
        for (deaths, voters, is_majority) in [(3, 4, true), (1, 3, false), (1, 3, false)] {
            for dead in workers.drain(..deaths) {
                dead.die().await;
            }
            until("a survivor leads", || workers.iter().any(|worker| worker.node.leads())).await;
            wait_for_voters(&workers, voters).await;
            publisher(&workers, None).await;
            let node = &workers[0].node;
            until("it counts", || node.may_be_minority() != is_majority && node.misses_machines())
                .await;
        }
    });
}

#[test]
fn members_that_hear_each_other_and_have_no_leader_have_no_quorum() {
    run(async {
        let mut workers = cluster(3).await;
        wait_for_voters(&workers, 3).await;
        workers.iter().for_each(|worker| worker.node.member().log().stop_elections());
        let leader = workers.iter().position(|worker| worker.node.leads());
        workers.remove(leader.expect("a member leads")).die().await;
        until("they know", || workers.iter().all(|worker| !worker.node.has_quorum())).await;
    });
}
