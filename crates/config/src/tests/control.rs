//! `[control]`.

use super::{MINIMAL, good, problem};
use crate::explain::explain;
use crate::restart::differences;

/// What `tor --hash-password` has printed.
pub(super) const HASH: &str = "16:D0804BF81D1EDF8760F39503556721D23C5AA9887793EA98B19476ADA1";

fn with(lines: &str) -> String {
    format!("{MINIMAL}[control]\n{lines}\n")
}

#[test]
fn the_control_port_is_off_by_default_and_never_open_or_without_a_login() {
    assert_eq!(good(MINIMAL).control.listen, None);
    assert!(good("[control]\nlisten = \"[::1]:9051\"\ncookie_file = \"c\"").services.is_empty());
    let refusal = |lines: &str| problem(&with(lines), 6, "control.listen");
    assert!(refusal("listen = \"127.0.0.1:9051\"").contains("has no login"));
    for address in ["0.0.0.0:9051", "192.0.2.1:9051", "[::]:9051", "unix:@name", "localhost:9051"] {
        let text = refusal(&format!("listen = \"{address}\"\ncookie_file = \"cookie\""));
        assert!(text.contains("needs a loopback IP address"), "{text}");
    }
    let shared = "listen = \"unix:/a\"\ncookie_file = \"cookie\"\n[admin]\nsocket = \"/a\"";
    assert!(refusal(shared).contains("[admin] has this address"));
}

#[test]
fn a_password_and_its_hash_are_never_printed_and_a_new_hash_is_reported() {
    let line = |hash: &str| with(&format!("hashed_password = \"{hash}\""));
    for wrong in ["hunter2", &HASH[..60], &HASH[3..], &HASH.replace("8760", "87FF")] {
        let text = problem(&line(wrong), 6, "control.hashed_password");
        assert!(text.contains("tor --hash-password") && !text.contains(wrong), "{text}");
    }
    let config = good(&line(HASH));
    let printed = format!("{}{config:?}", explain(&config));
    assert!(printed.contains("hashed_password = \"[redacted]\"") && !printed.contains(&HASH[3..]));
    assert_eq!(differences(&config, &good(&line(&HASH.replace('A', "B")))), ["[control]"]);
}

#[test]
fn a_listener_beyond_loopback_and_host_names_are_choices_with_a_warning() {
    let chosen = "cookie_file = \"c\"\nlisten_beyond_loopback = true";
    let listen = |address: &str| with(&format!("listen = \"{address}\"\n{chosen}"));
    assert_eq!(good(&listen("127.0.0.1:9051")).warnings, [""; 0]);
    for address in ["0.0.0.0:9051", "192.0.2.1:9051", "[::]:9051"] {
        let warnings = good(&listen(address)).warnings.concat();
        assert!(warnings.contains(address) && warnings.contains("keys unencrypted"), "{warnings}");
    }
    let shared = format!("{}[admin]\nlisten = \"127.0.0.1:9051\"", listen("0.0.0.0:9051"));
    assert!(problem(&shared, 6, "control.listen").contains("[admin] has this address"));
    let config = good(&with("allow_hostnames = [\"App\"]"));
    assert_eq!(config.control.host_names, ["app"]);
    assert!(config.warnings.concat().contains("past Tor"), "{:?}", config.warnings);
}

#[test]
fn a_group_has_a_name_or_a_number_or_is_that_of_the_process() {
    let own = nix::unistd::getegid().as_raw();
    for (value, id) in [("\"root\"", 0), ("4711", 4711), ("\"auto\"", own)] {
        assert_eq!(good(&with(&format!("group = {value}"))).control.group, Some(id));
    }
    for (value, words) in [("\"no-such-group\"", "no group"), ("4294967295", "out of range")] {
        let text = problem(&with(&format!("group = {value}")), 6, "control.group");
        assert!(text.contains(words), "{text}");
    }
}

#[test]
fn the_printed_configuration_has_the_same_control_keys() {
    let config = good(&with(
        "group = 7\nallow_hostnames = [\"a\", \"b\"]\ndefault_pow_queue_rate = 77\n\
         default_streams_per_circuit_max = 1\ndefault_streams_per_circuit_per_second = 2\n\
         default_bytes_per_circuit_per_second = 3\ndefault_over_limit = \"close\"",
    ));
    assert_eq!(good(&explain(&config)).control, config.control);
}
