//! `HiddenServiceOnionBalanceInstance` and the file `ob_config`.

use super::{CLIENT, SERVICE, assert_refused, import_without, place, tables, tor};
use crate::common::{ONION as MASTER, OTHER_ONION as OTHER};

fn torrc() -> String {
    format!("{SERVICE}HiddenServiceOnionBalanceInstance 1\n")
}

#[test]
fn an_instance_of_onionbalance_keeps_the_master_addresses_of_its_ob_config() {
    let place = place();
    let lines = format!(
        "# ours\r\nMasterOnionAddress {MASTER} \r\nmasteronionaddress {OTHER} # old\r\n\
         MasterOnionAddress {MASTER}"
    );
    for start in ["\u{feff}", ""] {
        place.write("site/ob_config", format!("{start}{lines}"));
        let found = tables(&place, torrc());
        assert_eq!(found["service"][0]["master_onion_addresses"], vec![MASTER, OTHER].into());
    }
    assert!(tor(&place, "--verify-config").is_some(), "tor reads the file too");
    let found = tables(&place, format!("{SERVICE}HiddenServiceOnionBalanceInstance 0\n"));
    assert_eq!(found["service"][0].get("master_onion_addresses"), None, "tor ignores the file");
}

#[test]
fn a_wrong_ob_config_is_refused_with_its_line() {
    let place = place();
    for (text, words) in [
        (String::new(), "has no MasterOnionAddress"),
        (format!("\nMasterOnionAddress {}", &MASTER[1..]), "ob_config:2: this is no onion address"),
        (MASTER.to_owned(), "ob_config:1: "),
        (format!("OnionAddress {MASTER}"), "ob_config:1: this file has no other option"),
    ] {
        place.write("site/ob_config", text);
        assert_refused(&place, &torrc(), words);
    }
}

#[test]
fn the_puzzle_and_the_clients_of_an_instance_are_refused_with_the_reason() {
    let place = place();
    place.write("site/ob_config", format!("MasterOnionAddress {MASTER}\n"));
    let with_puzzle = format!("{}HiddenServicePoWDefensesEnabled 1\n", torrc());
    let errors = assert_refused(&place, &with_puzzle, "no client would solve it");
    kit::assert_has(&errors, &["--without HiddenServicePoWDefensesEnabled"]);
    import_without(&place, "HiddenServicePoWDefensesEnabled").ok();
    place.write("site/authorized_clients/alice.auth", CLIENT);
    assert_refused(&place, &torrc(), "a private instance");
}
