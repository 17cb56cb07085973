//! What is in the files of a release: the libraries that each binary needs, the lists that name
//! them, and the documents of the image.

use std::process::Command;

use kit::{Answer, Json as _, Place, Value, assert_has};
use rustbalance_lab::client::sha256;

use super::{made, unpacked_archive};

/// The version of glibc in Ubuntu 22.04, the oldest system that the manual names.
const GLIBC_OLDEST: &str = "2.35";

/// Returns the bill of materials with this ending, which has to be that of `binary`.
fn bill_of_materials(ending: &str, binary: &[u8]) -> Value {
    let bill: Value = kit::read(made(ending)).parse().expect("the bill is JSON");
    assert_eq!(bill["metadata"]["component"]["hashes"][0]["content"], sha256(binary));
    bill
}

fn component<'a>(bill: &'a Value, name: &str) -> &'a Value {
    let found = bill["components"].list().iter().find(|component| component["name"] == name);
    found.unwrap_or_else(|| panic!("the bill of materials lacks {name}"))
}

#[test]
fn the_package_links_the_systems_libssl_and_asks_for_no_more_than_ubuntu_22_04_has() {
    let (place, package) = (Place::new(), made(".deb"));
    place.shell(&format!("dpkg-deb --extract {package:?} ."));
    let dynamic = place.shell("readelf --dynamic usr/bin/rustbalance");
    assert!(dynamic.contains("[libssl.so.3]") && !dynamic.contains("PATH"), "{dynamic}");

    let depends = place.shell(&format!("dpkg-deb --field {package:?} Depends"));
    let mut names = Vec::new();
    for dependency in depends.trim().split(", ") {
        let (name, version) = dependency.split_once(" (>= ").unwrap_or((dependency, "0)"));
        let oldest = match name {
            "libc6" => GLIBC_OLDEST,
            "libssl3" => "3.0.2",
            _ => "12",
        };
        let version = version.trim_end_matches(')');
        place.shell(&format!("dpkg --compare-versions '{version}' le {oldest}"));
        names.push(name);
    }
    assert_eq!(names, ["systemd", "libc6", "libgcc-s1", "libssl3"]);

    let ending = format!("_{}.cdx.json", place.shell("dpkg --print-architecture").trim());
    let bill = bill_of_materials(&ending, &place.bytes("usr/bin/rustbalance"));
    assert_eq!(component(&bill, "openssl")["version"], Value::Null, "the system chooses it");
}

#[test]
fn the_lists_of_the_static_binary_name_the_libraries_that_are_in_it() {
    let archive = unpacked_archive();
    let ending = format!("-{}.cdx.json", std::env::consts::ARCH);
    let bill = bill_of_materials(&ending, &archive.bytes("rustbalance"));
    let licences = archive.read("third-party-licences.txt");
    let version = |name| component(&bill, name)["version"].text();
    for name in ["openssl", "zlib", "glibc", "zstd-sys"] {
        assert!(licences.contains(&format!("{name} {} (", version(name))), "{name}");
    }
    assert!(licences.contains("The OpenSSL Project"));
    let (upstream, _) =
        version("openssl").split_once('-').expect("the version has Debian's revision");
    assert!(upstream.starts_with("3.5."), "{upstream}");
    archive.shell(&format!("grep --quiet --fixed-strings 'OpenSSL {upstream} ' rustbalance"));
}

#[test]
fn no_package_is_made_of_the_static_binary() {
    let (archive, out) = (unpacked_archive(), Place::new());
    let mut release = Command::new(kit::repository().join("scripts/release"));
    release.arg(out.path("")).arg("--binary").arg(archive.path("rustbalance"));
    // The script leaves the logs of a failure there.
    let refused = Answer::of(release.env("TMPDIR", archive.path("")));
    assert_ne!(refused.code, 0);
    assert_has(&refused.out, &["the system's libssl"]);
    assert_eq!(out.shell("ls -A"), "");
}

#[test]
fn the_image_is_complete_and_runs_as_a_user_without_rights() {
    let image = Place::new();
    image.shell(&format!("tar --extract --file {:?}", made(".oci.tar")));
    let read = |name: &str| image.read(name).parse::<Value>().expect("the document is JSON");
    // Each document names the next one by its hash.
    let blob = |descriptor: &Value| {
        let path = format!("blobs/{}", descriptor["digest"].text().replace(':', "/"));
        let bytes = image.bytes(&path);
        assert_eq!(descriptor["digest"], format!("sha256:{}", sha256(&bytes)));
        assert_eq!(descriptor["size"], bytes.len());
        path
    };
    let manifest = read(&blob(&read("index.json")["manifests"][0]));
    let config = read(&blob(&manifest["config"]));
    assert_eq!(config["config"]["User"], "65532:65532");
    let layer = blob(&manifest["layers"][0]);
    let docker = &read("manifest.json")[0];
    assert_eq!(docker["Layers"][0], layer);
    assert_eq!(docker["Config"], blob(&manifest["config"]));
    let list = image.shell(&format!("tar -tvzf {layer}"));
    let line =
        |path: &str| list.lines().find(|line| line.ends_with(path)).expect("the list has the path");
    assert!(line(" usr/bin/rustbalance").starts_with("-rwxr-xr-x 0/0"), "{list}");
    assert!(line(" data/").starts_with("drwx------ 65532/65532"), "{list}");
}
