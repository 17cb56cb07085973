//! Re-exports that keep the paths of earlier releases under `rustbalance::ctor` working. In
//! `A as B`, `A` is the current name and `B` the released one. *Ctor* stands for the managed C tor
//! daemons.

pub use rustbalance_ctor::{
    Carried, Close, DaemonReport, DaemonReport as Heard, DaemonSettings, HiddenPort, HiddenService,
    Torrc, TorrcError, find_program,
};

pub mod control {
    pub use rustbalance_ctor::control::{Control, ControlError};
}

pub mod daemon {
    pub use rustbalance_ctor::daemon::{
        Carried, Close, DaemonReport, DaemonReport as Heard, DaemonSettings, run,
    };
}

pub mod torrc {
    pub use rustbalance_ctor::torrc::{
        HiddenPort, HiddenService, Torrc, TorrcError, check_socket, ob_config,
    };
}
