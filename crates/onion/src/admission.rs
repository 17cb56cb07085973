//! Admits clients: turns an INTRODUCE2 into a rendezvous request, or refuses it.
//!
//! Each introduction point (`intro_point`) queues its INTRODUCE2 messages in a backlog. [`accept`]
//! takes the messages from there, on any core (`shared_backlogs`), and passes each valid request to
//! `rendezvous::dispatch`, which chooses a core to serve the client.
//!
//! **An introduction is verified in the function `accept` of [`accept`]**, in this order:
//!
//! | check | module or data that it uses |
//! |---|---|
//! | the message is not a replay | `intro_point::replay` |
//! | the MAC is valid and the message decrypts (hs-ntor) | `subcredentials`, the point's keys |
//! | a proof of work is valid and not replayed | `pow`, where the client then waits in a queue |
//! | the rendezvous point is usable | the Tor directory |
//! | the rendezvous cookie and the message are new; both are recorded | `intro_point::replay` |

pub(crate) mod accept;
pub(crate) mod client;
pub(crate) mod pow;
pub(crate) mod shared_backlogs;
pub(crate) mod subcredentials;
