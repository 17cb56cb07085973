//! The examples for containers.

use std::path::Path;
use std::process::Command;

use super::file;
use support::pod::block;
use support::python::programs;

/// Validators from PyPI, which have the schemas of Compose and Kubernetes in them.
const VALIDATORS: [&str; 2] = ["check-jsonschema==0.40.0", "kubernetes-validate==1.37.0"];

/// Whether the validator takes an example, and what it says.
fn validated(validators: &Path, name: &str, text: &str) -> (bool, String) {
    let dir = tempfile::tempdir().expect("a temporary directory can be made");
    let path = dir.path().join(name);
    std::fs::write(&path, text).expect("it is writable");
    let (program, arguments): (_, &[&str]) = match name {
        "compose.yaml" => ("check-jsonschema", &["--builtin-schema", "vendor.compose-spec"]),
        _ => ("kubernetes-validate", &["--strict"]),
    };
    let output = Command::new(validators.join(program)).args(arguments).arg(path).output();
    let output = output.expect("it was installed");
    let said = [output.stdout, output.stderr].concat();
    (output.status.success(), String::from_utf8_lossy(&said).into_owned())
}

#[test]
fn the_examples_for_containers_follow_their_schemas() {
    let Some(validators) = programs("validators", &VALIDATORS) else { return };
    for (name, key) in [
        ("compose.yaml", "stop_grace_period"),
        ("kubernetes.yaml", "terminationGracePeriodSeconds"),
        ("kubernetes-cluster.yaml", "terminationGracePeriodSeconds"),
    ] {
        let text = file(&format!("packaging/container/{name}"));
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
        let example = file(&format!("packaging/container/{name}"));
        let dir = tempfile::tempdir().expect("a temporary directory can be made");
        let path = dir.path().join("rustbalance.toml");
        let text = match key {
            Some(key) => block(&example, key),
            None => {
                // Compose cannot copy a `content` into a read-only container.
                assert!(example.contains("read_only: true") && !example.contains("content:"));
                assert!(example.contains("file: ./rustbalance.toml"));
                file("packaging/container/rustbalance.toml")
            }
        };
        std::fs::write(&path, text).expect("it is writable");
        let config = rustbalance_config::FullConfig::load(&path);
        let config = config.unwrap_or_else(|error| panic!("{name}: {error}"));
        let (_, seconds) = example.split_once(patience).expect("it has one");
        let seconds: String = seconds.chars().take_while(char::is_ascii_digit).collect();
        let seconds: u64 = seconds.parse().expect("it is in seconds");
        let hand_over = if config.cluster.enabled { 20 } else { 0 };
        assert!(seconds >= hand_over + config.drain.as_secs() + 10, "{name}: {seconds} s");
    }
}
