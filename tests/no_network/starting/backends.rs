//! `check` and `doctor` try the local backends with their own rights, and only warn.

use std::os::linux::net::SocketAddrExt as _;
use std::os::unix::net::{SocketAddr, UnixListener};

use kit::{Answer, Place, assert_has};
use socket2::{Domain, Socket, Type};

use super::OTHER_USER;
use crate::common::{CHECK, DOCTOR, as_user, hello, listener};

#[test]
fn a_backend_that_does_not_accept_this_user_is_a_warning() {
    let place = Place::new();
    let (_tcp, open) = listener();
    // Bound and not listening: the port is ours, and refuses.
    let closed = kit::free_address();
    let socket = Socket::new(Domain::IPV4, Type::STREAM, None).expect("descriptors are left");
    socket.bind(&closed.into()).expect("the port is free");
    let name = format!("rustbalance-test-{}", std::process::id());
    let abstract_address = SocketAddr::from_abstract_name(&name).expect("the name is short");
    let _abstract = UnixListener::bind_addr(&abstract_address).expect("the name is free");
    let _private = UnixListener::bind(place.path("private.sock")).expect("the path is free");
    place.set_mode("private.sock", 0o600);
    let (by_name, closed) = (open.replace("127.0.0.1", "localhost"), closed.to_string());
    let unix = ["unix:private.sock", "unix:missing.sock", &format!("unix:@{name}")];
    place.configure(hello().backends([[&*open, &by_name, &closed], unix].concat()));
    let says = |command| Answer::of(&mut as_user(&place, OTHER_USER, command));

    let check = says(CHECK).warns(&["let this user write to the socket"]);
    let doctor = says(DOCTOR).out;
    assert_eq!(check.matches("cannot connect").count(), 3, "{check}");
    assert_eq!(doctor.matches("ok    backend ").count(), 3, "{doctor}");
    assert_eq!(doctor.matches("warn  backend ").count(), 3, "{doctor}");
    for (address, cause) in [
        (&*closed, "Connection refused"),
        ("private.sock", "Permission denied"),
        ("missing.sock", "No such file"),
    ] {
        let words = format!("{address} as uid {OTHER_USER}: {cause}");
        assert_has(&check, &[&words]);
        assert_has(&doctor, &[&words]);
    }

    place.shell(&format!("chown {OTHER_USER} private.sock"));
    socket.listen(8).expect("the socket is bound");
    assert_eq!(says(CHECK).err.matches("cannot connect").count(), 1);
}
