//! The services of the process, and what belongs to each of them.
//!
//! | module | has |
//! |---|---|
//! | `registry` | the list of running services, which every core watches |
//! | `added` | the services that are added and removed at run time |
//! | `clients` | their authorized clients |
//! | `frontend` | what is refused for an instance of an OnionBalance |
//! | `counts`, `visits` | the sums of their counters, which outlast a reload |
//! | `served`, `hostname_files` | the record of each address; the files with addresses |
//! | `handlers` | backends in the program |
//! | `test_circuits` | the circuits of a program's test |

pub(crate) mod added;
pub(crate) mod clients;
pub(crate) mod counts;
pub(crate) mod frontend;
pub(crate) mod handlers;
pub(crate) mod hostname_files;
pub mod registry;
pub(crate) mod served;
pub(crate) mod test_circuits;
pub(crate) mod visits;
