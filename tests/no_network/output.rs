//! A command's output suits its reader: a log, a person, or another program.

use crate::common::{configured, hello};

#[test]
fn a_log_gets_no_onion_address_and_a_script_does() {
    let place = configured(hello());
    let onion = "a".repeat(56);
    let journal = "JOURNAL_STREAM=$(stat -c %d:%i log)";
    for (variable, is_log) in [
        ("", false),
        (journal, true),
        ("MAINPID=1", true),
        ("DPKG_MAINTSCRIPT_NAME=postinst", true),
    ] {
        for command in ["reload --socket ", "check --config ", "status --"] {
            let log = place.shell(&format!(
                "touch log; {variable} \"$0\" {command}{onion}.onion > log 2>&1 || cat log"
            ));
            assert_eq!(log.contains("[redacted].onion"), is_log, "{variable} {command}: {log}");
            assert_eq!(log.contains(&onion), !is_log, "{variable} {command}: {log}");
        }
    }
}

#[test]
fn a_message_has_no_direction_override() {
    let said = configured(hello()).shell("\"$0\" reload --socket 'a\u{202e}b' 2>&1 || true");
    assert!(said.contains(r"a\u{202e}b"), "{said}");
}

#[test]
fn haproxy_gets_no_path_that_it_would_misread() {
    let place = configured(hello().backends(["unix:/run/a,b.sock"]));
    place.run("ctor generate a,b").fails(78, &["HAProxy", "','"]);
    place.run("ctor generate a$X").fails(78, &["HAProxy", "'$'"]);
    place.run("ctor generate out").ok();
    place.shell("PATH=$PATH:/usr/sbin haproxy -c -f out/haproxy.cfg");
    let place = configured(hello().backends(["unix:/run/$X.sock"]));
    place.run("ctor generate out").fails(78, &["HAProxy", "'$'"]);
}
