//! Small troubles on a rough network, none of which may become an outage. In most, the service has
//! its defaults, every hop has a delay, and eight new clients come each second. They need root.

mod age;
mod frozen_disk;
mod hung_guard;
mod refusals;
mod take_overs;
mod uplink;
mod vanguards;
