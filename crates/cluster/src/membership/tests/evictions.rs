//! Machines that have missed an eviction or an admission. They have no vaults, so the tests merge
//! their files.

use super::{LONGEST, Machine, cluster, cluster_that_waits, until};
use crate::command::{Name32, NamedMachine};
use crate::member::MemberError;
use crate::member::tests::run;
use crate::membership::{CommandError, MembershipStage};
use crate::ticket::Grant;

impl Machine {
    fn is_outside(&self) -> bool {
        matches!(*self.membership().stage().borrow(), MembershipStage::Outside)
    }

    fn identity(&self) -> Name32 {
        self.membership().identity()
    }

    /// Takes in what a report of `other` would bring.
    fn hear(&self, other: &Machine) {
        let theirs = other.membership().file.read(Clone::clone);
        self.membership().file.update(|stored| stored.merge(&theirs));
    }

    pub(super) fn ticket_for(&self, holder: &Machine) -> String {
        let ticket = self.membership().ticket(LONGEST, Grant::None, Some(holder.identity()));
        ticket.expect("a member makes tickets")
    }
}

#[test]
fn a_member_that_another_cluster_has_evicted_leaves_and_needs_a_later_ticket() {
    run(async {
        let machines = cluster(3).await;
        let [first, evicted, third] = &machines[..] else { panic!("there are three machines") };
        let early = [first.ticket_for(evicted), first.ticket()];
        first.membership().file.update(|stored| stored.evictions.add(evicted.identity(), 1));
        third.hear(first);
        until("it is outside", || evicted.is_outside() && first.members() == 2).await;
        for ticket in &early {
            let refused = evicted.membership().join_cluster(ticket).await;
            let is_refused = matches!(refused, Err(CommandError::Member(MemberError::NotLetIn(_))));
            assert!(is_refused, "{refused:?}");
        }
        third.membership().file.update(|stored| {
            stored.evictions.lift(evicted.identity(), [1].into());
        });
        first.hear(third);
        let later = first.ticket_for(evicted);
        evicted.membership().join_cluster(&later).await.expect("the eviction is lifted");
        until("all are back", || machines.iter().all(|machine| machine.members() == 3)).await;
    });
}

#[test]
fn a_machine_that_the_founder_has_never_heard_of_keeps_its_file_and_joins() {
    run(async {
        let mut machines = cluster_that_waits(2, LONGEST * 10).await;
        machines[1].membership().make_room().await;
        machines[1].kill().await;
        let late = Machine::new(3, LONGEST * 10);
        late.membership().join_cluster(&machines[0].ticket()).await.expect("the ticket is valid");
        until("it knows the absent one", || late.membership().endpoints().len() >= 2).await;
        late.hear(&machines[0]);
        machines[0].kill().await;
        machines[1].start();
        until("they search", || machines[1].gathers() && late.gathers()).await;
        machines[1].membership().refound_cluster().await.expect("it has lost its cluster");
        let node = machines[1].membership().new_node().await.expect("it has founded a cluster");
        until("it leads", || node.has_quorum()).await;
        let endpoint = node.member().endpoints().remove(0);
        late.membership().host.meet(&endpoint).await.expect_err("a stranger gets no answer");
        machines[1].hear(&late);
        until("it is a member", || late.members() == 2).await;
    });
}

#[test]
fn absent_machines_that_share_a_name_are_named_and_evicted_by_their_identities() {
    run(async {
        let machines = cluster(1).await;
        let membership = machines[0].membership();
        membership.file.update(|stored| {
            for (number, name) in [(2, "twin"), (3, "other"), (4, "twin")] {
                let machine = Name32([number; 32]);
                stored.known.push(machine);
                stored.names.push(NamedMachine { machine, name: name.to_owned() });
            }
        });
        let node = membership.node().expect("it is a member");
        let [first, second] = [2, 4].map(|number| String::from(Name32([number; 32])));
        assert_eq!(membership.absent_names(node.member()).away, [&first, &second, "other"]);
        assert!(node.misses_machines() && node.may_be_minority() && !node.hears_all());
        assert!(matches!(membership.evict("twin").await, Err(CommandError::SeveralNodes(_))));
        for name in [&first, "twin", "other"] {
            membership.evict(name).await.expect("the name is unique");
        }
        assert!(!node.misses_machines() && node.has_evicted_machines());
    });
}
