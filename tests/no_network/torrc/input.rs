//! `%include`, the bounds of what is read, and text that has to stay text.

use super::{
    SERVICE, assert_line_refused, assert_read_as_by_tor, assert_refused, follow, import, place,
    tables,
};

#[test]
fn files_are_included_in_tors_order() {
    let place = place();
    for (name, port) in
        [("d/b.conf", 2), ("d/a.conf", 1), ("d/.c.conf", 3), ("d/sub/a.conf", 4), ("d/ab.txt", 5)]
    {
        place.write(name, format!("HiddenServicePort 81 {port}"));
    }
    place.write("nested", "%include d/b.conf\nHiddenServicePort 81 6\n");
    place.link("nowhere", "d/dangling");
    let absolute = place.name("d/*/a.conf");
    for (pattern, ports) in [
        ("d", &[1, 5, 2][..]),
        ("d/*.conf", &[1, 2]),
        ("d/.*.conf", &[3]),
        ("\"d/?.c**f\"", &[1, 2]),
        ("d/a*t", &[5]),
        ("d/s*", &[4]),
        (&absolute, &[4]),
        ("nested", &[2, 6]),
    ] {
        let found = assert_read_as_by_tor(&place, &format!("{SERVICE}%include {pattern}\n"));
        let expected: Vec<_> = ports.iter().map(|port| format!("127.0.0.1:{port}")).collect();
        assert_eq!(found["service"][0]["port"][1]["backends"], expected.into(), "{pattern}");
    }
    import(&place, format!("{SERVICE}%include none/*.conf\n")).warns(&["names no file"]);
    assert_line_refused(&place, "%include none", "torrc:3: cannot read none");
    place.write("d/z.conf", "\nUseBridges 1\n");
    assert_line_refused(&place, "%include d", "d/z.conf:2: UseBridges: ");
}

#[test]
fn every_bound_ends_the_import_with_its_number() {
    let place = place();
    let refused = |lines: &str, words| assert_refused(&place, &format!("{SERVICE}{lines}"), words);
    refused("%include torrc\n", "more than 31 levels");
    place.write("empty", "");
    refused(&"%include empty\n".repeat(1024), "more than 1024 files");
    place.write("half", "#".repeat(1 << 19));
    refused("%include half\n%include half\n", "more than 1048576 bytes");
    refused(&"Log x\n".repeat(20_000), "more than 20000 options");
    refused(&"%include *.none\n".repeat(5000), "more than 10000 directory entries");
    refused(&format!("%include {}\n", "*".repeat(4097)), "too long");
    let numbered =
        |count: u32, line: &dyn Fn(u32) -> String| (1..=count).map(line).collect::<String>();
    refused(&numbered(257, &|port| format!("HiddenServicePort {port}\n")), "256 ports");
    refused(&numbered(257, &|port| format!("HiddenServicePort 80 {port}\n")), "256 targets");
    refused(&"HiddenServicePort 80\n".repeat(100), "100 such lines");
    let service = |number| format!("HiddenServiceDir s{number}\nHiddenServicePort 80\n");
    refused(&numbered(256, &service), "more than 256 services");
    refused(&"HiddenServicePort 0\n".repeat(150), "\nand 50 more problems\n");
    refused(&"HiddenServiceMaxStreams 1\n".repeat(19_000), "too large");
}

#[test]
fn only_regular_files_with_text_are_read_and_no_other_file_is_shown() {
    let place = place();
    place.shell("mkfifo -m 700 pipe");
    assert_line_refused(&place, "%include pipe", "not a regular file");
    for file in ["pipe", "site"] {
        place.rustbalance(["import", "torrc", file]).fails(78, &["not a regular file"]);
    }
    let wide: Vec<u8> = SERVICE.encode_utf16().flat_map(u16::to_le_bytes).collect();
    assert!(import(&place, wide).err.contains("save the torrc as UTF-8"));
    place.write("passwords", "me:hunter2\n");
    let said = import(&place, format!("{SERVICE}%include passwords\n"));
    assert!(said.err.starts_with("passwords:1: ") && !said.err.contains("hunter2"), "{said:?}");
}

#[test]
fn the_text_of_a_torrc_becomes_no_key_no_command_and_no_control_character() {
    let place = place();
    let is_text = |text: &str| {
        !text.contains(|one: char| (one.is_control() && one != '\n') || one == '\u{202e}')
    };
    let plain = tables(&place, SERVICE);
    place.write("d/a\n[admin]\u{1b}[2J\u{9b}\u{202e}", "HiddenServicePort \"80\\n\"\nUser x\n");
    let torrc = "HiddenServiceDir site\n%include d\n";
    assert_eq!(tables(&place, torrc), plain);
    assert!(is_text(&import(&place, torrc).out));
    for line in [
        "HiddenServiceDir \"a\\n[admin]\\x1b\"\nHiddenServicePort 80",
        "HiddenServicePort \"81 unix:/a\\n\\x1b[2J\"",
        "HiddenServicePort 81 a\u{202e}.b:1",
        "%include \"\\x1b[2J\"",
        "\u{1b}[2J 1",
    ] {
        let said = import(&place, format!("{SERVICE}{line}\n"));
        assert!(said.code == 78 && is_text(&said.err) && said.err.lines().count() == 1, "{said:?}");
    }

    let name = "it's $(touch x) `touch x` \"caf\u{e9}\"";
    std::fs::rename(place.path("site"), place.path(name)).expect("the place is ours");
    let said =
        import(&place, format!("HiddenServiceDir {name}\nHiddenServicePort 80 unix:/a\"'b\n"));
    follow(&place, &said.out).ok();
    assert!(!place.has("etc/x"), "{said:?}");
}
