//! The subcredentials of a service that is an instance of an OnionBalance.

use rustbalance_vault::OnionAddress;

use super::world::{DAY, HOUR, QUIET, World, seed};
use crate::external::foreign::ForeignKeys;

#[test]
fn the_cores_know_three_periods_of_each_master_address_at_every_hour() {
    let masters: [OnionAddress; 2] = [
        "25njqamcweflpvkl73j4szahhihoc4xt3ktcgjnpaingr5yhkenl5sid.onion",
        "pg6mmjiyjmcrsslvykfwnntlaru7p5svn6y2ymmju6nubxndf4pscryd.onion",
    ]
    .map(|text| text.parse().expect("it is an address"));
    let mut world = World::new(QUIET, seed());
    let process = world.processes.get_mut(&0).expect("it runs");
    process.publisher.periods.masters = masters.to_vec();
    world.pass(DAY);
    for _ in 0..48 {
        world.pass(HOUR);
        let known = world.processes[&0].service.subcredentials.get();
        let now = world.view.netdir.as_ref().expect("there is a directory").hs_time_period();
        let before = now.prev().expect("it is not the first");
        for master in masters {
            let is_known = [before.prev(), Some(before), Some(now), now.next()].map(|period| {
                let keys = ForeignKeys::derive(master, period.expect("there is such a period"));
                let wanted = keys.expect("the address is a key").subcredential;
                known.iter().any(|one| one.as_ref() == wanted.as_ref())
            });
            assert_eq!(is_known, [false, true, true, true], "at {:?}", world.at);
        }
    }
}
