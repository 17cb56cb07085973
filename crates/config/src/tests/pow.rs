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
fn the_rate_is_automatic_unless_it_is_a_number() {
    let rate = |lines: &str| good(&with(lines)).services[0].settings.pow.queue_rate;
    assert_eq!(["", "queue_rate = \"auto\""].map(rate), [None, None]);
    assert_eq!(rate("queue_rate = 250"), Some(250));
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
