//! `key import` of a `HiddenServiceDir`, and of a key as tor's control port prints it.

use std::fs::{File, Permissions};
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _, chown, symlink};

use base64::Engine as _;
use support::program::{NO_NETWORK, Place};

use super::{CLIENT, directory, place, write};

/// tor's key.
const KEY: &str = "site/hs_ed25519_secret_key";

/// A user that is not the test's.
const TORS_USER: u32 = 54_321;

/// The contents of a file.
fn read(place: &Place, name: &str) -> Vec<u8> {
    std::fs::read(place.path(name)).expect("it was written")
}

/// Change a file's mode.
fn chmod(place: &Place, name: &str, mode: u32) {
    std::fs::set_permissions(place.path(name), Permissions::from_mode(mode)).expect("it is ours");
}

/// The import of `site` fails, says this, and leaves nothing.
fn assert_refused(place: &Place, words: &str) {
    let said = place.rustbalance(&["key", "import", "site", "copy/master.key"]);
    assert!(said.code == 1 && said.err.contains(words), "{words}: {said:?}");
    assert!(!place.path("copy").exists(), "{words}");
}

#[test]
fn a_private_services_copy_has_its_clients_and_is_not_served_to_everybody() {
    let place = place();
    let hostname = read(&place, "site/hostname");
    let said = place.rustbalance(&["key", "import", "site", "public/master.key"]);
    assert_eq!(read(&place, "site/hostname"), hostname, "scripts go on reading tor's file");
    assert_eq!((said.out.into_bytes(), said.err), (hostname, String::new()));
    assert!(!place.path("public/authorized_clients").exists());

    write(&place, "site/authorized_clients/one.auth", CLIENT);
    let said = place.rustbalance(&["key", "import", "site", "copy/master.key"]);
    assert!(said.code == 0 && said.err.contains("[service.clients]"), "{said:?}");
    assert!(read(&place, "copy/master.key") == read(&place, KEY), "the import changed the key");
    assert_eq!(read(&place, "copy/authorized_clients/one.auth"), CLIENT.as_bytes());
    place.configure(&format!(
        "state_dir = \"state\"\n[[service]]\nkey = \"copy/master.key\"\n[[service.port]]\n\
         virtual = 80\nhello = true\n{NO_NETWORK}"
    ));
    let said = place.rustbalance(&["check", "--config", "rustbalance.toml"]);
    assert!(said.code == 78 && said.err.contains("one.auth"), "{said:?}");

    let again = place.rustbalance(&["key", "import", "site", "copy/master.key"]);
    assert_eq!((again.code, again.out.as_bytes()), (0, &read(&place, "site/hostname")[..]));
    assert_eq!(place.rustbalance(&["key", "new", "copy/other.key"]).code, 0);
    for (file, words) in [
        ("copy/other.key", "not overwritten"),
        ("copy/b.key", "of its own"),
        // This copy was made while the service was public.
        ("public/master.key", "differ from tor's"),
    ] {
        let said = place.rustbalance(&["key", "import", "site", file]);
        assert!(said.code == 1 && said.err.contains(words), "{said:?}");
    }
    assert!(place.path("copy/authorized_clients/one.auth").exists());
    assert!(!place.path("copy/b.key").exists());
}

#[test]
fn root_copies_the_directory_of_tors_user_and_no_key_of_another() {
    if !nix::unistd::geteuid().is_root() {
        return rustbalance_lab::skipped("only root can give a file to another user");
    }
    let place = place();
    chown(place.path("site"), Some(TORS_USER), None).expect("root may");
    assert_refused(&place, "another owner");
    chown(place.path(KEY), Some(TORS_USER), None).expect("root may");
    let said = place.rustbalance(&["key", "import", KEY, "master.key"]);
    assert!(said.code == 1 && said.err.contains("give its directory"), "{said:?}");
    let said = place.rustbalance(&["key", "import", "site", "copy/master.key"]);
    assert_eq!(said.out.as_bytes(), read(&place, "site/hostname"), "{said:?}");
    let copy = place.path("copy/master.key").metadata().expect("it was made");
    assert_eq!((copy.uid(), copy.mode() & 0o777), (0, 0o600));
}

#[test]
fn a_directory_that_is_not_as_tor_leaves_it_is_refused() {
    let place = place();
    chmod(&place, "site", 0o770);
    assert_refused(&place, "chmod 700");
    chmod(&place, "site", 0o750);
    chmod(&place, KEY, 0o640);
    assert_refused(&place, "chmod 600");
    chmod(&place, KEY, 0o600);
    let client = place.path("site/authorized_clients/one.auth");
    symlink("../hs_ed25519_secret_key", &client).expect("a new link");
    assert_refused(&place, "one.auth\": this is no line");
    std::fs::remove_file(&client).expect("it is ours");
    directory(&place, "site/authorized_clients/one.auth");
    assert_refused(&place, "not a regular file");
    write(&place, "site/hostname", format!("{}.onion\n", "a".repeat(56)));
    assert_refused(&place, "the address of the key");
    std::fs::rename(place.path(KEY), place.path("site/private_key")).expect("it is ours");
    assert_refused(&place, "version 2");
}

#[test]
fn a_key_of_the_control_port_is_read_from_a_file_or_standard_input_and_never_shown() {
    let place = place();
    let key = read(&place, KEY);
    let blob = base64::engine::general_purpose::STANDARD.encode(&key[32..]);
    let import = |text: &str, file: &str| {
        write(&place, "reply", text);
        chmod(&place, "reply", 0o600);
        let said = place.rustbalance(&["key", "import", "reply", file]);
        assert!(!format!("{said:?}").contains(&blob[..20]), "the key is printed");
        said
    };
    for (text, file) in [
        (format!("ED25519-V3:{blob}"), "a.key"),
        (format!("\u{feff}ed25519-v3:{}\r\n", blob.trim_end_matches('=')), "b.key"),
        (format!("250-ServiceID=x\r\n250-PrivateKey=ED25519-V3:{blob}\r\n250 OK\r\n"), "c.key"),
    ] {
        let said = import(&text, file);
        assert!(said.code == 0 && read(&place, file) == key, "{said:?}");
    }
    let mut command = place.command(&["key", "import", "-", "d.key"]);
    let output = command.stdin(File::open(place.path("reply")).expect("it is there")).output();
    assert_eq!(output.expect("the binary was built").stdout, read(&place, "site/hostname"));

    for (text, words) in [
        (format!("ED25519-V3:{}", &blob[..80]), "64 bytes"),
        (format!("ED25519-V3:{blob}\n").repeat(2), "several"),
        (format!("ED25519-V3:{}==", "A".repeat(86)), "scalar"),
    ] {
        let said = import(&text, "e.key");
        assert!(said.code == 1 && said.err.contains(words), "{said:?}");
    }
    let said = place.rustbalance(&["key", "import", &format!("ED25519-V3:{blob}"), "e.key"]);
    assert!(said.code == 1 && said.err.contains("standard input"), "it is taken as an argument");
    assert!(!said.err.contains(&blob[..20]) && !place.path("e.key").exists());
}
