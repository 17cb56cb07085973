//! Idle clients at the limit of open files.

use std::net::TcpStream;
use std::process::Command;

use support::service::{echo, echoes};
use support::{free_address, unfolded};

use super::{Process, RUN, place};

#[test]
fn idle_clients_leave_descriptors_to_the_process_and_the_status_names_the_limit() {
    let address = free_address();
    let tables = format!("[turbo]\ninstances = 1\n[[listen]]\naddress = '{address}'\nvirtual = 80");
    let place = place(&format!("backends = ['{}']", echo()), &tables);
    let mut command = Command::new("prlimit");
    command.current_dir(place.path("")).arg("--nofile=256").arg(support::binary()).args(RUN);
    let mut process = Process::spawn(&place, command);
    let served_client = || {
        let mut client = TcpStream::connect(address).ok()?;
        client.set_read_timeout(Some(std::time::Duration::from_secs(5))).ok()?;
        echoes(&mut client, 1).then_some(client)
    };
    process.wait_for("it serves", |_| served_client());
    let idle: Vec<TcpStream> = std::iter::from_fn(served_client).take(256).collect();
    assert!((50..=96).contains(&idle.len()), "{} clients, with two descriptors each", idle.len());

    for command in ["status", "doctor"] {
        let said = place.rustbalance(&[command, "--config", "rustbalance.toml"]);
        assert!(unfolded(&said.out).contains("the limit of 256 open files is reached"), "{said:?}");
    }
    assert!(process.read("err").contains("the limit of 256 open files"), "{}", process.read("err"));
    drop(idle);
    process.wait_for("it serves again", |_| served_client());
}
