//! Introduction: keeps introduction points up, and turns an INTRODUCE2 into a rendezvous request.
//!
//! ```text
//!   points --> intro_point --INTRODUCE2--> backlog --> accept --> rendezvous::dispatch
//! ```
//!
//! **An introduction is verified in the function `accept` of [`accept`]**, in this order:
//!
//! | check | with |
//! |---|---|
//! | the message is no replay | `intro_point::replay` |
//! | the MAC holds and the message decrypts (hs-ntor) | `subcredentials`, the point's keys |
//! | a proof of work is right and new | `pow`; the client then waits for its turn |
//! | the rendezvous point is usable | the directory |
//! | the rendezvous cookie and the message are new, and are remembered | `intro_point::replay` |

pub mod accept;
pub(crate) mod client;
pub mod points;
pub(crate) mod pow;
pub(crate) mod reservations;
pub(crate) mod subcredentials;
