//! Re-exports that keep the paths of earlier releases under `rustbalance::runtime` working. In
//! `A as B`, `A` is the current name and `B` the released one.

pub use rustbalance_link::{
    Attempts, CoreGroup, CoreRuntime, Failures, circuits_started, connect_attempts, open_links,
};
pub use rustbalance_runtime::{
    CoreHandle, CoreId, Driver, Full, Io, IoChoice, LookUpCounts, Mailbox, Sleep, current_core,
    sleep, sleep_until, spawn, timeout,
};

pub mod core {
    pub use rustbalance_link::group::{SpawnCount, SpawnKind};
    pub use rustbalance_link::{
        CoreGroup, LinkRecord, circuits_started, connect_attempts, open_links,
    };
    pub use rustbalance_runtime::core::{CoreHandle, CoreId, current_core};
}

pub mod driver {
    pub use rustbalance_runtime::driver::{Driver, Io, IoChoice, choose};
}

pub mod executor {
    pub use rustbalance_runtime::executor::spawn;
}

pub mod kernel_socket {
    pub use rustbalance_runtime::kernel_socket::{KernelSocket, Pipe};
}

pub mod link_stream {
    pub use rustbalance_link::stream::{LinkStream, check_source};
}

pub mod mailbox {
    pub use rustbalance_runtime::mailbox::{Full, Mailbox};
}

pub mod memory {
    pub use rustbalance_runtime::memory::{
        Resident, available_bytes, held_bytes, refuse_huge_pages, resident, with_huge_pages,
    };
}

pub mod net {
    pub use rustbalance_runtime::net::{
        ReadHalf, Stream, WriteHalf, connect, connect_tcp, connect_unix, look_up, look_ups,
        next_connection,
    };
}

pub mod pinning {
    pub use rustbalance_host::compat::plan_on;
    pub use rustbalance_host::cpus::{Plan, cpus_beside, plan, quota_cpus};
    pub use rustbalance_runtime::pinning::{
        PinError, available_cores, pin_current_thread, pin_process, unpin_current_thread,
    };
}

pub mod ring {
    pub use rustbalance_runtime::ring::probe::probe;
    pub use rustbalance_runtime::ring::{
        Interest, Listener, ProbeError, RemoteQueue as Office, Socket, Watched, explain, in_flight,
        probe_rings, received_bytes,
    };
}

pub mod rtcompat {
    pub use rustbalance_link::rtcompat::{
        CoreRuntime, NoListener, NoStreams, NoUdpSocket, ThreadHandle,
    };
}

pub mod spare {
    pub use rustbalance_runtime::spare::Spare;
}

#[cfg(feature = "fault-injection")]
pub mod testing {
    pub use rustbalance_runtime::testing::{engines, on_ring, spin_until};
}

pub mod time {
    pub use rustbalance_runtime::time::{
        Elapsed, Sleep, Timeout, cached_now as now, sleep, sleep_until, timeout, uptime,
    };
}
