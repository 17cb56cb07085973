//! The process's connection to the Tor network.
//!
//! | module | has |
//! |---|---|
//! | `stacks` | arti's guard and circuit managers |
//! | `bootstrap`, `outages` | the progress of the directory download; the end of an outage |
//! | `link_ports` | the file with the links' ports |

pub(crate) mod bootstrap;
pub(crate) mod link_ports;
pub(crate) mod outages;
pub(crate) mod stacks;
