//! `HiddenServiceOnionBalanceInstance` and the file `ob_config`.

use super::{CLIENT, SERVICE, assert_refused, import, place, tables, tor, write};

const MASTER: &str = "25njqamcweflpvkl73j4szahhihoc4xt3ktcgjnpaingr5yhkenl5sid.onion";
const OTHER: &str = "pg6mmjiyjmcrsslvykfwnntlaru7p5svn6y2ymmju6nubxndf4pscryd.onion";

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
        write(&place, "site/ob_config", format!("{start}{lines}"));
        let found = tables(&place, torrc());
        assert_eq!(found["service"][0]["master_onion_addresses"], vec![MASTER, OTHER].into());
    }
    assert!(tor(&place, &["--verify-config"]).is_some(), "tor reads the file too");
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
        write(&place, "site/ob_config", text);
        assert_refused(&place, &torrc(), words);
    }
}

#[test]
fn the_puzzle_and_the_clients_of_an_instance_are_refused_with_the_reason() {
    let place = place();
    write(&place, "site/ob_config", format!("MasterOnionAddress {MASTER}\n"));
    let said = import(&place, format!("{}HiddenServicePoWDefensesEnabled 1\n", torrc()));
    assert!(said.code == 78 && said.err.contains("no client would solve it"), "{said:?}");
    let without = ["import", "torrc", "torrc", "--without", "HiddenServicePoWDefensesEnabled"];
    assert!(said.err.contains(&without[3..].join(" ")), "{said:?}");
    assert_eq!(place.rustbalance(&without).code, 0);
    write(&place, "site/authorized_clients/alice.auth", CLIENT);
    assert_refused(&place, &torrc(), "a private instance");
}
