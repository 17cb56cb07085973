//! What is in the files of a release: the libraries that each binary needs, the lists that name
//! them, and the documents of the image.

use std::path::Path;
use std::process::Command;

use serde_json::Value;

use super::{made, run, unpacked_archive};

/// The version of glibc in Ubuntu 22.04, the oldest system that the manual names.
const GLIBC_OLDEST: &str = "2.35";

/// Returns the bill of materials with this ending, which has to be that of `binary`.
fn bill_of_materials(ending: &str, binary: &Path) -> Value {
    let text = std::fs::read(made(ending)).expect("it is readable");
    let bill: Value = serde_json::from_slice(&text).expect("it is JSON");
    let sum = rustbalance_lab::client::sha256(&std::fs::read(binary).expect("it is readable"));
    assert_eq!(bill["metadata"]["component"]["hashes"][0]["content"], sum);
    bill
}

fn component<'a>(bill: &'a Value, name: &str) -> &'a Value {
    let components = bill["components"].as_array().expect("it has components");
    let found = components.iter().find(|component| component["name"] == name);
    found.unwrap_or_else(|| panic!("the bill of materials lacks {name}"))
}

#[test]
fn the_package_links_the_systems_libssl_and_asks_for_no_more_than_ubuntu_22_04_has() {
    let dir = tempfile::tempdir().expect("a temporary directory can be made");
    run(Command::new("dpkg-deb").arg("--extract").arg(made(".deb")).arg(dir.path()));
    let binary = dir.path().join("usr/bin/rustbalance");
    let dynamic = run(Command::new("readelf").arg("--dynamic").arg(&binary));
    assert!(dynamic.contains("[libssl.so.3]") && !dynamic.contains("PATH"), "{dynamic}");

    let depends = run(Command::new("dpkg-deb").arg("--field").arg(made(".deb")).arg("Depends"));
    let mut names = Vec::new();
    for dependency in depends.trim().split(", ") {
        let (name, version) = dependency.split_once(" (>= ").unwrap_or((dependency, "0)"));
        let oldest = match name {
            "libc6" => GLIBC_OLDEST,
            "libssl3" => "3.0.2",
            _ => "12",
        };
        let version = version.trim_end_matches(')');
        run(Command::new("dpkg").args(["--compare-versions", version, "le", oldest]));
        names.push(name);
    }
    assert_eq!(names, ["systemd", "libc6", "libgcc-s1", "libssl3"]);

    let architecture = run(Command::new("dpkg").arg("--print-architecture"));
    let bill = bill_of_materials(&format!("_{}.cdx.json", architecture.trim()), &binary);
    assert_eq!(component(&bill, "openssl")["version"], Value::Null, "the system chooses it");
}

#[test]
fn the_lists_of_the_static_binary_name_the_libraries_that_are_in_it() {
    let archive = unpacked_archive();
    let binary = archive.path().join("rustbalance");
    let bill = bill_of_materials(&format!("-{}.cdx.json", std::env::consts::ARCH), &binary);
    let licences = std::fs::read_to_string(archive.path().join("third-party-licences.txt"));
    let licences = licences.expect("it is in the archive");
    let version = |name| component(&bill, name)["version"].as_str().expect("it has a version");
    for name in ["openssl", "zlib", "glibc", "zstd-sys"] {
        assert!(licences.contains(&format!("{name} {} (", version(name))), "{name}");
    }
    assert!(licences.contains("The OpenSSL Project"));
    let (upstream, _) = version("openssl").split_once('-').expect("it has Debian's revision");
    assert!(upstream.starts_with("3.5."), "{upstream}");
    run(Command::new("grep")
        .args(["--quiet", "--fixed-strings", &format!("OpenSSL {upstream} ")])
        .arg(binary));
}

#[test]
fn no_package_is_made_of_the_static_binary() {
    let (archive, out) = (unpacked_archive(), tempfile::tempdir().expect("it can be made"));
    let refused = Command::new(concat!(env!("CARGO_MANIFEST_DIR"), "/scripts/release"))
        .arg(out.path())
        .arg("--binary")
        .arg(archive.path().join("rustbalance"))
        // The script leaves the logs of a failure there.
        .env("TMPDIR", archive.path())
        .output()
        .expect("the script can be run");
    let said = String::from_utf8_lossy(&refused.stdout);
    assert!(!refused.status.success() && said.contains("the system's libssl"), "{refused:?}");
    assert_eq!(std::fs::read_dir(out.path()).expect("it is readable").count(), 0);
}

#[test]
fn the_image_is_complete_and_runs_as_a_user_without_rights() {
    let dir = tempfile::tempdir().expect("a temporary directory can be made");
    let unpacked = Command::new("tar")
        .arg("--extract")
        .arg("--directory")
        .arg(dir.path())
        .arg("--file")
        .arg(made(".oci.tar"))
        .status();
    assert!(unpacked.expect("there is tar").success());
    let read = |name: &str| -> Value {
        let text = std::fs::read(dir.path().join(name)).expect("it is in the archive");
        serde_json::from_slice(&text).expect("it is JSON")
    };
    // Each document names the next one by its hash.
    let blob = |descriptor: &Value| {
        let digest = descriptor["digest"].as_str().expect("it has one");
        let path = format!("blobs/{}", digest.replace(':', "/"));
        let bytes = std::fs::read(dir.path().join(&path)).expect("it is in the archive");
        assert_eq!(format!("sha256:{}", rustbalance_lab::client::sha256(&bytes)), digest);
        assert_eq!(descriptor["size"], bytes.len());
        path
    };
    let manifest = read(&blob(&read("index.json")["manifests"][0]));
    let config = read(&blob(&manifest["config"]));
    assert_eq!(config["config"]["User"], "65532:65532");
    let layer = blob(&manifest["layers"][0]);
    let docker = &read("manifest.json")[0];
    assert_eq!(
        (&docker["Layers"][0], &docker["Config"]),
        (&layer.clone().into(), &blob(&manifest["config"]).into())
    );
    let list = Command::new("tar").arg("-tvzf").arg(dir.path().join(layer)).output();
    let list = String::from_utf8(list.expect("there is tar").stdout).expect("UTF-8");
    let line = |path: &str| list.lines().find(|line| line.ends_with(path)).expect("it is there");
    assert!(line(" usr/bin/rustbalance").starts_with("-rwxr-xr-x 0/0"), "{list}");
    assert!(line(" data/").starts_with("drwx------ 65532/65532"), "{list}");
}
