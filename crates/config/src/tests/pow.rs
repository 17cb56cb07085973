//! `[service.pow]`, and what it cannot stand beside.

use super::{MINIMAL, good, problem};

/// A service with these lines in the table, which begins at line 5.
fn with(lines: &str) -> String {
    format!("{MINIMAL}[service.pow]\n{lines}\n")
}

#[test]
fn it_is_off_by_default_and_the_burst_follows_the_rate() {
    let pow = |text: &str| good(text).services[0].settings.pow;
    assert_eq!(pow(MINIMAL), Default::default());
    assert_eq!((pow(MINIMAL).enabled, pow(MINIMAL).queue_burst), (false, 2500));
    assert_eq!(pow(&with("queue_rate = 5")).queue_burst, 50);
    problem(&with("queue_rate = 0"), 6, "service[0].pow.queue_rate");
    problem(&with("queue_burst = 249"), 6, "service[0].pow.queue_burst");
}

#[test]
fn the_automatic_rate_is_carried_printed_and_refused_by_a_released_entry_point() {
    let text = with("queue_rate = \"auto\"");
    let file = std::path::Path::new("/etc/rustbalance.toml");
    let full = crate::FullConfig::from_text(&text, file).expect("the value is right");
    assert!(full.extension.service(&full.services[0].settings.name).is_queue_rate_auto);
    assert!(crate::explain::explain(&full).contains("queue_rate = \"auto\""));
    let refused = crate::Config::from_text(&text, file).expect_err("`Config` has no such value");
    assert_eq!(refused.problems()[0].key, "service[0].pow.queue_rate");
    problem(&with("queue_rate = \"fast\""), 6, "service[0].pow.queue_rate");
}

#[test]
#[cfg(feature = "pow")]
fn it_is_refused_beside_instances_that_know_only_their_own_seeds() {
    let onion = "25njqamcweflpvkl73j4szahhihoc4xt3ktcgjnpaingr5yhkenl5sid.onion";
    let remote = format!("[[service.remote]]\naddress = \"{onion}\"");
    assert!(good(&with("enabled = true")).services[0].settings.pow.enabled);
    for beside in ["[ctor]\ninstances = 1", &remote] {
        good(&with(&format!("enabled = false\n{beside}")));
        let said =
            problem(&with(&format!("enabled = true\n{beside}")), 6, "service[0].pow.enabled");
        assert!(said.contains("only their own seeds"), "{said}");
    }
}
