//! The examples for containers.

use std::path::Path;
use std::process::Command;

use kit::{Answer, Place};
use support::pod::{block, example};
use support::python::programs;
use support::seccomp::without_connections;

/// Validators from PyPI, which have the schemas of Compose and Kubernetes in them.
const VALIDATORS: [&str; 2] = ["check-jsonschema==0.40.0", "kubernetes-validate==1.37.0"];

/// Whether the validator takes an example, and what it says.
fn validated(validators: &Path, name: &str, text: &str) -> (bool, String) {
    let place = Place::new();
    let (program, arguments): (_, &[&str]) = match name {
        "compose.yaml" => ("check-jsonschema", &["--builtin-schema", "vendor.compose-spec"]),
        _ => ("kubernetes-validate", &["--strict"]),
    };
    let mut validator = Command::new(validators.join(program));
    let answer = Answer::of(validator.args(arguments).arg(place.write(name, text)));
    (answer.code == 0, answer.out + &answer.err)
}

#[test]
fn the_examples_for_containers_follow_their_schemas() {
    let Some(validators) = programs("validators", &VALIDATORS) else { return };
    for (name, key) in [
        ("compose.yaml", "stop_grace_period"),
        ("kubernetes.yaml", "terminationGracePeriodSeconds"),
        ("kubernetes-cluster.yaml", "terminationGracePeriodSeconds"),
    ] {
        let text = example(name);
        let (valid, said) = validated(&validators, name, &text);
        assert!(valid, "{name}: {said}");
        let (valid, said) = validated(&validators, name, &text.replace(key, "patience"));
        assert!(!valid && said.contains("patience"), "a wrong key is found in {name}: {said}");
    }
}

#[test]
fn the_examples_have_a_right_configuration_and_stop_later_than_it_drains() {
    for (name, key, patience) in [
        ("compose.yaml", None, "stop_grace_period: "),
        ("kubernetes.yaml", Some("rustbalance.toml"), "terminationGracePeriodSeconds: "),
        ("kubernetes-cluster.yaml", Some("onion-0.toml"), "terminationGracePeriodSeconds: "),
    ] {
        let yaml = example(name);
        let text = key.map(|key| block(&yaml, key)).unwrap_or_else(|| {
            // Compose cannot copy a `content` into a read-only container.
            assert!(yaml.contains("read_only: true") && !yaml.contains("content:"));
            assert!(yaml.contains("file: ./rustbalance.toml"));
            example("rustbalance.toml")
        });
        let place = Place::new();
        place.new_key("main.key");
        place.configure(text.replace("/run/onion/main.key", "main.key") + kit::NO_NETWORK);
        let explained = without_connections(|| place.run("check --explain --state-dir state")).ok();
        let config: toml::Table = explained.parse().expect("the effective configuration is TOML");
        let (_, seconds) = yaml.split_once(patience).expect("the example has the key");
        let seconds: String = seconds.chars().take_while(char::is_ascii_digit).collect();
        let seconds: i64 = seconds.parse().expect("the value is in seconds");
        let hand_over = if config["cluster"]["enabled"] == true.into() { 20 } else { 0 };
        let drain = config["drain_s"].as_integer().expect("defaults are filled in");
        assert!(seconds >= hand_over + drain + 10, "{name}: {seconds} s");
    }
}
