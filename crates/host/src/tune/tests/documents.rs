//! What is made from `tuning/*.toml`: the file for sysctl.d(5), and the table of the documentation.
//! A test fails where one differs from the data; with `RUSTBALANCE_BLESS=1` in the environment it
//! writes them instead.

use crate::tune::attribute::display_text;
use crate::tune::profile::{Profile, Setting, SettingKind};
use crate::tune::value::AllowedChange;

/// What the file for sysctl.d(5) begins with.
const HEAD: &str = "\
# Made from tuning/*.toml by a test: change those, and run the test with RUSTBALANCE_BLESS=1.
#
# For machines whose files are managed (Ansible, images): copy this to
# /etc/sysctl.d/00-rustbalance.conf, and run `sysctl --system`. Of two files that set a key, the one
# whose name sorts last wins, so under that name this file lowers no value of another file. Where
# you can run a program, `rustbalance tune apply` does more: it never lowers a value that is to be
# raised, keeps the originals, and cares for interrupts and clock rates as well. A \"-\" before a
# key skips it where the kernel does not have it.
";

/// Sysctls that the file leaves out: without any file a machine has the profile's value or more, so
/// a line could only lower them. systemd raises `fs.nr_open` by itself.
const AT_LEAST_BY_DEFAULT: [&str; 1] = ["fs.nr_open"];

/// What begins and ends the part of the page that is made.
const MARKS: [&str; 2] = ["<!-- settings -->", "<!-- end of what is made from tuning/ -->"];

/// Proves that an operator who installs the file gets the same values as one who runs `tune`, and
/// that the page has all.
#[test]
fn the_file_for_sysctl_d_and_the_page_say_what_the_data_says() {
    let root = rustbalance_types::testing::repository();
    let read = |path: &str| std::fs::read_to_string(root.join(path)).unwrap_or_default();
    let profile = Profile::built_in();
    let (file, page) = ("tuning/sysctl.d/60-rustbalance.conf", "docs/reference/tuning.md");
    for (path, made) in [(file, sysctl_file(&profile)), (page, with_table(&read(page), &profile))] {
        if std::env::var_os("RUSTBALANCE_BLESS").is_some() {
            std::fs::write(root.join(path), &made).expect("the repository can be written");
        }
        let says = "is not as tuning/*.toml says: run this test with RUSTBALANCE_BLESS=1";
        assert!(read(path) == made, "{path} {says}");
    }
}

/// The sysctls, for sysctl.d(5).
fn sysctl_file(profile: &Profile) -> String {
    let is_set =
        |one: &&Setting| one.kind == SettingKind::Sysctl && one.direction != AllowedChange::Report;
    let line = |one: &Setting| {
        let value = one.value.as_ref().map(|value| one.notation().format(value));
        format!("\n# {}\n-{} = {}\n", one.why, one.name, value.expect("a sysctl has one"))
    };
    let is_needed = |one: &&Setting| !AT_LEAST_BY_DEFAULT.contains(&one.name.as_str());
    let lines: String =
        profile.settings.iter().filter(is_set).filter(is_needed).map(line).collect();
    format!("{HEAD}{lines}")
}

/// The page, with its table made again.
fn with_table(page: &str, profile: &Profile) -> String {
    let [begin, end] = MARKS;
    let (before, rest) = page.split_once(begin).expect("the page has a place for the table");
    let (_, after) = rest.split_once(end).expect("what is made has an end");
    let row = |one: &Setting| {
        let value = match (&one.value, one.kind) {
            (Some(value), _) => format!("`{}`", display_text(one.notation(), value)),
            (None, SettingKind::Irqbalance | SettingKind::Boot | SettingKind::Node) => {
                "our CPUs".to_owned()
            }
            (None, SettingKind::Listeners) => "local ports of the configuration".to_owned(),
            (None, SettingKind::Transmit) => "each CPU its queue".to_owned(),
            (None, _) => "free CPUs of the card's node".to_owned(),
        };
        let direction = format!("{:?}", one.direction).to_lowercase();
        let [why, danger] = [&one.why, &one.danger].map(|text| text.replace('|', "\\|"));
        format!("| `{}` | {direction} | {value} | {why} | {danger} |\n", one.name)
    };
    let rows: String = profile.settings.iter().map(row).collect();
    let head = "| setting | | value | why | danger |\n|---|---|---|---|---|\n";
    format!("{before}{begin}\n\n{head}{rows}\n{end}{after}")
}
