//! Small troubles on a rough network, none of which may become an outage. The service has its
//! defaults, every hop has a delay, and eight new clients come each second. The tests need root.

mod age;
mod bandwidth;
mod bottleneck;
mod dead_node;
mod far_backend;
mod frozen_disk;
mod full_link;
mod hung_guard;
mod refusals;
mod slow_guards;
mod stall;
mod take_overs;
mod uplink;
mod vanguards;
mod waits;
