//! The options of the control port become `[control]`.

use kit::{Config, Process};
use support::controller::{Controller, LOGIN, cookie_login, hashed_password};

use super::{SERVICE, assert_read_as_by_tor, assert_refused, import, place, tables};

const DEFAULT_COOKIE: &str = "cookie_file = '/run/rustbalance/control.authcookie'";

#[test]
fn a_torrc_with_only_a_control_port_becomes_the_table() {
    let place = place();
    let hash = hashed_password();
    let here = place.name("");
    let cookie = format!("CookieAuthentication 1\nCookieAuthFile {here}cookie");
    for (torrc, keys) in [
        (
            format!("ControlPort 9051\nHashedControlPassword {hash}"),
            format!("listen = '127.0.0.1:9051'\nhashed_password = '{hash}'"),
        ),
        (
            format!("ControlPort [::1]:9051\nCookieAuthentication 1\nDataDirectory {here}tor"),
            format!("listen = '[::1]:9051'\ncookie_file = '{here}tor/control_auth_cookie'"),
        ),
        (
            format!("ControlPort 0.0.0.0:9051\n{cookie}\nCookieAuthFileGroupReadable 1"),
            format!(
                "listen = '0.0.0.0:9051'\nlisten_beyond_loopback = true\n\
                 cookie_file = '{here}cookie'\ngroup = 'auto'"
            ),
        ),
        (
            format!("ControlPort unix:\"{here}a b\" GroupWritable\n{cookie}"),
            format!("listen = 'unix:{here}a b'\ncookie_file = '{here}cookie'\ngroup = 'auto'"),
        ),
        (
            format!("ControlSocket {here}s\nControlSocketsGroupWritable 1\n{cookie}"),
            format!("listen = 'unix:{here}s'\ncookie_file = '{here}cookie'\ngroup = 'auto'"),
        ),
    ] {
        let found = assert_read_as_by_tor(&place, &format!("{torrc}\n"));
        assert_eq!(Ok(found), format!("[control]\n{keys}").parse(), "{torrc}");
        assert_eq!(tables(&place, format!("{SERVICE}{torrc}\n")), tables(&place, SERVICE));
    }
}

#[test]
fn what_the_control_port_cannot_have_is_left_out_with_a_warning() {
    let place = place();
    let expected = format!("[control]\nlisten = '127.0.0.1:9051'\n{DEFAULT_COOKIE}");
    for (torrc, words) in [
        ("ControlPort 9051", "it asks for a cookie"),
        ("ControlPort auto\nControlPort localhost:9051", "torrc:1: ControlPort: RustBalance needs"),
        ("ControlSocket /s WorldWritable\nControlPort 9051", "has one control port"),
        ("ControlPort 0.0.0.0:1\nControlPort 9051", "no such port without a login"),
        ("ControlPort 9051\nHashedControlPassword hunter2", "tor --hash-password"),
    ] {
        let said = import(&place, format!("{torrc}\n"));
        assert!(said.err.contains(words) && !format!("{said:?}").contains("hunter2"), "{said:?}");
        assert_eq!(said.out.parse::<toml::Table>(), expected.parse(), "{said:?}");
    }
    for torrc in ["ControlPort auto\n", "ControlPort 0\n", "ControlPort 9051\n/ControlPort\n"] {
        assert_refused(&place, torrc, "no ControlPort or ControlSocket with a fixed address");
        assert_eq!(tables(&place, format!("{SERVICE}{torrc}")), tables(&place, SERVICE));
    }
    assert_refused(&place, "ControlPort 9051\nUseBridges 1\n", "`--without UseBridges`");
}

/// Follows the migration page for a program that appends services to its torrc.
#[test]
fn an_imported_control_port_serves_and_a_reload_takes_services_from_a_new_import() {
    let place = place();
    place.directory("run");
    let mut torrc = format!(
        "ControlSocket run/control\nCookieAuthentication 1\nCookieAuthFile run/cookie\n\
         HashedControlPassword {}\n",
        hashed_password()
    );
    let control = import(&place, &torrc).out;
    place.configure(Config::bare().with(&control));
    let process = Process::start(&place);
    let address = format!("unix:{}", place.name("run/control"));
    let mut controller = Controller::logged_in(&address, LOGIN);
    Controller::logged_in(&address, &cookie_login(&place.path("run/cookie")));
    let added = controller.add("NEW:BEST Port=80");

    torrc += "HiddenServiceDir site\nHiddenServicePort 80\n";
    let printed = import(&place, &torrc).out.replace("site/master.key", "copy/master.key");
    let onion = place.read("site/hostname");
    let serves = |onion: &str| process.status().to_string().contains(onion);
    assert_eq!(controller.ask("SIGNAL RELOAD"), "250 OK\r\n");
    assert!(!serves(onion.trim()), "a reload reads no torrc");
    place.rustbalance("key import site copy/master.key").ok();
    place.configure(Config::bare().with(printed + &control));
    assert_eq!(controller.ask("SIGNAL RELOAD"), "250 OK\r\n");
    assert!(serves(onion.trim()) && serves(&added));
}
