//! `master_onion_addresses`, and what it cannot stand beside.

use super::{MINIMAL, good, problem, problems};
use crate::builder::{ConfigBuilder, PortBuilder, ServiceBuilder};
use crate::limits::MASTER_ADDRESSES_MAX;

const MASTER: &str = "25njqamcweflpvkl73j4szahhihoc4xt3ktcgjnpaingr5yhkenl5sid.onion";
const OTHER: &str = "pg6mmjiyjmcrsslvykfwnntlaru7p5svn6y2ymmju6nubxndf4pscryd.onion";

/// A service with these `masters` in line 2, and with `lines` from line 4 on.
fn with(masters: &[&str], lines: &str) -> String {
    format!(
        "[[service]]\nmaster_onion_addresses = {masters:?}\n\
         port = [{{ virtual = 80, hello = true }}]\n{lines}\n"
    )
}

#[test]
fn each_master_address_counts_once_and_a_wrong_one_is_refused() {
    let masters = |text: &str| {
        let config = good(text);
        Vec::from_iter(config.services[0].settings.master_addresses.iter().map(ToString::to_string))
    };
    assert_eq!(masters(MINIMAL), [""; 0]);
    assert_eq!(masters(&with(&[], "intro_instances = 2")), [""; 0]);
    let pasted = format!(" {}", MASTER.to_uppercase());
    assert_eq!(masters(&with(&[MASTER, OTHER, &pasted], "")), [MASTER, OTHER]);
    for wrong in ["", &MASTER.replace("25n", "26n"), &format!("http://{MASTER}/")] {
        problem(&with(&[wrong], ""), 2, "service[0].master_onion_addresses[0]");
    }
    let too_many = problems(&with(&[MASTER; MASTER_ADDRESSES_MAX + 1], ""));
    assert_eq!(too_many[0].reason, "there are too many master addresses");
}

#[test]
fn what_cannot_work_under_onionbalance_is_refused_with_the_reason() {
    let remote = format!("remote = [{{ address = '{OTHER}' }}]");
    for (lines, key, reason) in [
        ("pow.enabled = true", "service[0].pow.enabled", "no client would solve it"),
        ("clients.directory = 'c'", "service[0].clients.directory", "a private instance"),
        ("intro_instances = 2", "service[0].intro_instances", "one instance keeps the points"),
        (&remote, "service[0].remote[0]", "do not answer for the master address"),
        ("[ctor]\ninstances = 1", "ctor.instances", "do not answer for the master address"),
        ("[cluster]\nenabled = true", "cluster.enabled", "a cluster closes"),
        ("[hydra]\nstandby = 1", "hydra.standby", "a swap closes"),
        ("[hydra]\nmode = 'auto'", "hydra.mode", "a swap closes"),
    ] {
        let found = problems(&with(&[MASTER], lines));
        let is_it = |one: &crate::Problem| one.key == key && one.reason.contains(reason);
        assert!(found.iter().any(is_it), "{lines}: {found:#?}");
    }
    good(&with(&[MASTER], "intro_instances = 1\npow.enabled = false\n[hydra]\nmode = 'manual'"));
}

#[test]
fn hydra_stays_for_the_other_services_with_a_warning() {
    let other = MINIMAL.replace("[[service]]", "[[service]]\nname = 'other'");
    let config = good(&with(&[MASTER], &format!("{other}[hydra]\nstandby = 1")));
    assert!(config.warnings[0].starts_with("hydra.standby does not apply"), "{config:?}");
}

#[test]
fn the_builder_has_the_same_rules() {
    let service = ServiceBuilder::new("main")
        .set("master_onion_addresses", vec![MASTER])
        .port(PortBuilder::new(80).backend("127.0.0.1:80"));
    let build = |service| ConfigBuilder::new("/srv/state").service(service).build_full();
    let config = build(service.clone()).expect("it is an instance");
    assert_eq!(config.services[0].settings.master_addresses.len(), 1);
    let refused = build(service.authorized_clients("clients")).expect_err("it is private");
    assert!(refused.to_string().contains("a private instance"), "{refused}");
}
