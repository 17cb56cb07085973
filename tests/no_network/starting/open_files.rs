//! Idle clients at the limit of open files.

use kit::{Process, assert_has, echo, echoes, free_address};
use support::unfolded;

use crate::common::{RUN, configured, connect, hello, under};

#[test]
fn idle_clients_leave_descriptors_to_the_process_and_the_status_names_the_limit() {
    let address = free_address();
    let place = configured(hello().backends([echo()]).listen(address));
    let process = Process::spawn(&place, &mut under(&place, "prlimit --nofile=256", RUN));
    let served_client = || connect(address).filter(|mut client| echoes(&mut client, 1));
    process.wait_until("a client is served", 90, served_client);
    let idle = Vec::from_iter(std::iter::from_fn(served_client).take(256));
    assert!((50..=96).contains(&idle.len()), "{} clients, with two descriptors each", idle.len());

    for command in ["status", "doctor"] {
        assert_has(&unfolded(&place.run(command).out), &["the limit of 256 open files is reached"]);
    }
    process.wait_for_log("the limit of 256 open files", 90);
    drop(idle);
    process.wait_until("a client is served again", 90, served_client);
}
