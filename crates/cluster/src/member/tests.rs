//! Machines that join each other on loopback.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use rustbalance_types::clock;
use tokio::net::{TcpListener, TcpSocket};

use super::{Founding, Host, Member, MemberError};
use crate::command::{Command, Outcome};
use crate::keys::join::tests::Shop;
use crate::link::tests::identity;
use crate::link::{Link, Route};
use crate::pace::Pace;
use crate::protocol::{Arrival, Report, ReportAnswer, Request};
use crate::ticket::{Grant, Ticket, TicketError};

/// Run this on a runtime of its own.
pub(crate) fn run<F: Future<Output = ()>>(test: F) {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    runtime.expect("there is a runtime").block_on(test);
}

/// A machine that listens on loopback.
pub(crate) async fn machine(number: u8) -> (Host, TcpListener) {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("loopback is there");
    let address = listener.local_addr().expect("it is bound").to_string();
    let name = format!("node-{number}");
    let addresses = vec![address];
    let arrival = Arrival { ticket: None, name, addresses, weight: 1, services: Vec::new() };
    let no_state = Path::new("/nonexistent");
    (Host::new(identity(number), arrival, Pace::LAN, Arc::new(Shop), no_state), listener)
}

/// The only member of a new cluster.
pub(crate) async fn founder() -> Member {
    let (one, listener) = machine(1).await;
    Member::found(one, Founding::default(), Arc::new(listener)).await.expect("it is alone")
}

/// A ticket of this member's.
pub(crate) fn ticket(member: &Member, signer: u8) -> String {
    let (lifetime, now) = (Duration::from_secs(600), clock::wall());
    let place = (member.endpoints(), member.current().last());
    let ticket = Ticket::new(
        (member.cluster_id(), member.machine()),
        lifetime,
        (Grant::None, None),
        place,
        now,
    );
    ticket.expect("it grants nothing").sign(&identity(signer)).expect("it can sign")
}

/// A machine joins with this ticket.
pub(crate) async fn join(number: u8, ticket: &str) -> Result<Member, MemberError> {
    let (mut host, listener) = machine(number).await;
    let endpoints = Ticket::read(ticket).expect("it is one").endpoints;
    host.arrival.ticket = Some(ticket.to_owned());
    Member::join(host, &endpoints, Arc::new(listener)).await
}

/// Have a command committed, as soon as a member leads.
pub(crate) async fn propose(member: &Member, command: &Command) -> Outcome {
    let mut again = tokio::time::interval(Duration::from_millis(50));
    for _ in 0..1200 {
        again.tick().await;
        match member.propose(command).await {
            Ok((_, outcome)) => return outcome,
            Err(MemberError::Refused(refusal)) => return Outcome::Refused(refusal),
            Err(_) => {}
        }
    }
    panic!("nobody leads");
}

#[test]
fn what_is_no_question_to_a_member_ends_the_link_and_is_counted() {
    run(async {
        let (one, listener) = machine(1).await;
        let address = listener.local_addr().expect("it is bound").to_string();
        let founder = Member::found(one, Founding::default(), Arc::new(listener)).await;
        let founder = founder.expect("it is alone");
        // The second is one, of another cluster.
        for (count, text) in [(1, "noise"), (2, "Lives")] {
            let link = Link::connect(&address, &identity(2), identity(1).public()).await;
            let mut link = link.expect("it listens");
            let astray = Route { cluster: [9; 16], from: 0, to: 0 };
            link.write(astray, &text).await.expect("it reads");
            assert!(link.read::<()>(u32::MAX).await.is_err());
            assert_eq!(founder.wrong_frames.load(Ordering::Relaxed), count, "{text}");
        }
    });
}

/// Proves that a ticket is worth nothing to a machine that has stolen it, be it a member or not.
#[test]
fn a_stolen_ticket_lets_nobody_in_and_brings_no_keys() {
    run(async {
        let founder = founder().await;
        let (lifetime, now) = (Duration::from_secs(600), clock::wall());
        let place = (founder.endpoints(), founder.current().last());
        let grant = (Grant::Master, Some(identity(2).public()));
        let stolen =
            Ticket::new((founder.cluster_id(), founder.machine()), lifetime, grant, place, now);
        let stolen = stolen.expect("it names a machine").sign(&identity(1)).expect("it can sign");

        let thief = join(3, &stolen).await.map(|member| member.id());
        assert!(
            matches!(thief, Err(MemberError::NotLetIn(why)) if why.contains("another machine"))
        );
        let member = join(3, &ticket(&founder, 1)).await.expect("this one is its own");
        let keys = member.ask_for_keys(&stolen, vec!["main".to_owned()]).await;
        assert!(matches!(keys, Err(MemberError::NoKeys(why)) if why.contains("another machine")));
        join(2, &stolen).await.expect("the ticket was not used");
    });
}

/// Proves that a machine which the others cannot reach gets no vote: a single one could agree on
/// nothing any more.
#[test]
fn a_machine_that_cannot_be_reached_does_not_stop_the_one_that_lets_it_in() {
    run(async {
        let founder = founder().await;
        let text = ticket(&founder, 1);
        let (mut host, listener) = machine(2).await;
        // A port that no process listens on while this is bound.
        let closed = TcpSocket::new_v4().expect("there is room");
        closed.bind(([127, 0, 0, 1], 0).into()).expect("loopback is there");
        let address = closed.local_addr().expect("it is bound");
        host.arrival.addresses = vec![address.to_string()];
        host.arrival.ticket = Some(text.clone());
        let endpoints = Ticket::read(&text).expect("it is one").endpoints;
        let mut joins = tokio::spawn(async move {
            Member::join(host, &endpoints, Arc::new(listener)).await.is_ok()
        });
        let mut state = founder.state();
        state.wait_for(|now| now.members().len() == 2).await.expect("it is let in");
        let joined = tokio::time::timeout(Duration::from_secs(3), &mut joins).await;
        assert!(joined.is_err(), "it is still tried");
        let renew = Command::Renew { token: 7 };
        let renewed = tokio::time::timeout(Duration::from_secs(5), founder.propose(&renew)).await;
        assert!(matches!(renewed, Ok(Err(MemberError::Refused(_)))), "nothing is agreed on");
        joins.abort();
    });
}

#[test]
fn machines_join_with_tickets_and_go_on_without_their_founder() {
    run(async {
        let founder = founder().await;
        let first = ticket(&founder, 1);
        let second = join(2, &first).await.expect("it has a ticket");
        let used = join(3, &first).await.map(|member| member.id());
        assert!(matches!(used, Err(MemberError::NotLetIn(why)) if why.contains("used before")));
        let forged = Ticket::read(&ticket(&founder, 7));
        assert_eq!(forged, Err(TicketError::Altered), "somebody else has signed it");
        // Any member makes tickets, and any takes them.
        let third = join(3, &ticket(&second, 2)).await.expect("it has a ticket");
        let assign = Command::Assign { expect: None, to: third.id() };
        let Outcome::Assigned(token) = propose(&third, &assign).await else { panic!("who?") };

        founder.end().await;
        let begun = clock::now();
        let renewed = propose(&second, &Command::Renew { token }).await;
        assert_eq!(renewed, Outcome::Done, "after {:?}", clock::since(begun));
        let gone = Command::Remove { member: founder.id() };
        assert_eq!(propose(&third, &gone).await, Outcome::Done);
        let mut state = second.state();
        state.wait_for(|state| state.members().len() == 2).await.expect("it lives");
    });
}

#[test]
fn a_member_before_0_6_0_is_named_and_its_services_are_refused() {
    run(async {
        let founder = founder().await;
        let member = join(2, &ticket(&founder, 1)).await.expect("it has a ticket");
        let endpoint = founder.endpoints().remove(0);
        let peer = super::peer(endpoint.machine, &endpoint.addresses);
        let mut client = member.client_for(founder.id(), peer);
        let serves = serde_json::json!({ "Serves": [{
            "onion": "a.onion", "instances": 1, "percent": 100, "congestion_control": true,
            "usual_introductions": 0, "accepted": null, "lacks_points": false, "points": ["point"],
        }] });
        let timeout = Duration::from_secs(60);
        for (pace, is_refused) in [(None, true), (Some(founder.pace()), false)] {
            let report = Report { pace, ..Report::default() };
            let report =
                Request::Report { report, last: 0, clock_ms: 0, clients: 0, traffic: None };
            client.ask::<ReportAnswer>(&report, timeout).await.expect("it is answered");
            client.ask::<()>(&serves, timeout).await.expect("it is answered");
            assert_eq!(founder.served().borrow()[&member.id()].is_empty(), is_refused);
            let warning = founder.warning(member.id());
            assert_eq!(warning.is_some_and(|text| text.contains("before 0.6.0")), is_refused);
            assert_eq!(founder.voters().len(), 2, "without its vote it would publish alone");
        }
    });
}
