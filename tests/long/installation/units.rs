//! The systemd units: how confined they are, and that the template is the same unit.

use std::process::Command;

use kit::{Answer, Place};

use super::file;

/// Highest rating of `systemd-analyze security` (0 to 10, 0 is the most confined) that is promised.
const EXPOSURE_MAX: f64 = 2.0;

/// What `systemd-analyze security` says of a unit under this name: the rating, and the open points.
fn analyzed(name: &str, text: &str) -> (f64, Vec<String>) {
    let place = Place::new();
    let mut analyze = Command::new("systemd-analyze");
    analyze.args(["security", "--offline=true", "--no-pager"]).env("LANG", "C.UTF-8");
    let Answer { out: text, err: error, .. } = Answer::of(analyze.arg(place.write(name, text)));
    let rating = text.lines().find_map(|line| {
        let words = line.split_once(&format!("for {name}: "))?.1;
        words.split_whitespace().next()?.parse().ok()
    });
    let rating = rating.unwrap_or_else(|| panic!("no rating: {text}{error}"));
    let open = text.lines().filter_map(|line| line.strip_prefix('✗')?.split_whitespace().next());
    (rating, open.map(str::to_owned).collect())
}

#[test]
fn the_units_are_confined_and_each_open_point_has_its_reason_in_the_documentation() {
    let documentation = file("docs/reference/systemd.md");
    for name in ["rustbalance.service", "rustbalance@.service"] {
        let unit = file(&format!("packaging/systemd/{name}"));
        let (rating, mut open) = analyzed(&name.replace('@', "@shop"), &unit);
        assert!(rating < EXPOSURE_MAX, "{name}: {rating}");
        let told = format!("rates the unit {rating:.1} of 10");
        assert!(documentation.contains(&told), "docs/reference/systemd.md does not say: {told}");
        let rows =
            documentation.lines().filter_map(|line| line.strip_prefix("| `")?.split_once("` |"));
        let mut reasons: Vec<String> = rows
            .map(|(point, _)| point.replace("\\|", "|"))
            .filter(|point| open.contains(point))
            .collect();
        open.sort();
        reasons.sort();
        assert_eq!(reasons, open, "{name}: the documentation gives the reason of each open point");
    }
}

#[test]
fn the_template_is_the_same_unit_with_names_of_its_own() {
    let settings = |path: &str| -> Vec<String> {
        let text = file(path)
            .replace("rustbalance-%i", "rustbalance")
            .replace("%i.toml", "rustbalance.toml");
        let text = text.replace("every core: %i", "every core");
        text.lines().filter(|line| !line.starts_with('#')).map(str::to_owned).collect()
    };
    let [one, template] = ["rustbalance.service", "rustbalance@.service"]
        .map(|name| settings(&format!("packaging/systemd/{name}")));
    assert_eq!(template, one);
}

/// OpenSSL says nothing if it cannot find `openssl.cnf`, and then may send another ClientHello than
/// the machine's tor. `ProtectSystem=` leaves the file readable; these settings could hide it.
#[test]
fn the_unit_hides_no_configuration_of_openssl() {
    let unit = file("packaging/systemd/rustbalance.service");
    for hiding in ["Inaccessible", "TemporaryFileSystem=", "Bind", "Root", "NoExecPaths="] {
        assert!(!unit.contains(&format!("\n{hiding}")), "{hiding}");
    }
    assert!(!unit.contains("OPENSSL_"));
}
