//! `check` and `doctor` try the local backends with their own rights, and only warn.

use std::net::TcpListener;
use std::os::linux::net::SocketAddrExt as _;
use std::os::unix::net::{SocketAddr, UnixListener};
use std::os::unix::process::CommandExt as _;
use std::process::Command;

use socket2::{Domain, Socket, Type};

use super::refusals::shell;
use super::{OTHER_USER, Place, answer, as_another_user, configure};

#[test]
fn a_backend_that_does_not_accept_this_user_is_a_warning() {
    let place = Place::new();
    let tcp = TcpListener::bind("127.0.0.1:0").expect("loopback has ports");
    let port = tcp.local_addr().expect("it is bound").port();
    // Bound and not listening: the port is ours, and refuses.
    let closed = Socket::new(Domain::IPV4, Type::STREAM, None).expect("descriptors are left");
    closed.bind(&std::net::SocketAddr::from(([127, 0, 0, 1], 0)).into()).expect("a free port");
    let closed_address = closed.local_addr().ok().and_then(|address| address.as_socket());
    let closed_address = closed_address.expect("it is bound").to_string();
    let name = format!("rustbalance-test-{}", std::process::id());
    let abstract_address = SocketAddr::from_abstract_name(&name).expect("the name is short");
    let _abstract = UnixListener::bind_addr(&abstract_address).expect("the name is free");
    let _private = UnixListener::bind(place.path("private.sock")).expect("the path is free");
    shell(&place, "chmod 600 private.sock");
    let backends = [
        format!("127.0.0.1:{port}"),
        format!("localhost:{port}"),
        format!("unix:@{name}"),
        closed_address.clone(),
        "unix:private.sock".to_owned(),
        "unix:missing.sock".to_owned(),
    ];
    configure(&place, &format!("backends = {backends:?}"), "[turbo]\ninstances = 1");
    let binary = as_another_user(&place);
    let says = |name: &str| {
        let mut command = Command::new(&binary);
        command.args([name, "--config", "rustbalance.toml"]).current_dir(place.path(""));
        answer(command.uid(OTHER_USER))
    };

    let (check, doctor) = (says("check"), says("doctor"));
    assert_eq!((check.code, check.err.matches("cannot connect").count()), (0, 3), "{check:?}");
    assert_eq!(doctor.out.matches("ok    backend ").count(), 3, "{doctor:?}");
    assert_eq!(doctor.out.matches("warn  backend ").count(), 3, "{doctor:?}");
    for (address, cause) in [
        (closed_address.as_str(), "Connection refused"),
        ("private.sock", "Permission denied"),
        ("missing.sock", "No such file"),
    ] {
        let words = format!("{address} as uid {OTHER_USER}: {cause}");
        assert!(check.err.contains(&words) && doctor.out.contains(&words), "{check:?}{doctor:?}");
    }

    assert!(check.err.contains("let this user write to the socket"), "{check:?}");
    shell(&place, &format!("chown {OTHER_USER} private.sock"));
    closed.listen(8).expect("it is bound");
    assert_eq!(says("check").err.matches("cannot connect").count(), 1);
}
