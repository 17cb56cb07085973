//! The answer to bad input: a sentence with the place, the key, the reason and the fix, exit code
//! 78 for a configuration and 64 for a command line. A start that is refused writes nothing.

use kit::{NO_NETWORK, Place, assert_has, assert_lacks};
use support::seccomp::without_connections;

use crate::common::{assert_line, assert_only_says, hello, listener, service};

/// The start of a right configuration; what is wrong goes in place of a line, or after it.
const SERVICE: &str = "state_dir = \"state\"
[[service]]
name = \"main\"
key = \"master.key\"
[[service.port]]
virtual = 80
backends = [\"127.0.0.1:8080\"]
";

/// Returns a place with this configuration, and with the key of [`SERVICE`].
fn place(text: &str) -> Place {
    let place = Place::new();
    place.new_key("master.key");
    place.configure(format!("{text}{NO_NETWORK}"));
    place
}

/// Asserts that `work` changes no name, mode, time of change or content below the place.
#[track_caller]
fn writes_nothing(place: &Place, work: impl FnOnce()) {
    let script = "find . -mindepth 1 -printf '%p %m %C@\\n' -type f -readable -exec cksum {} ';'";
    let before = place.shell(script);
    work();
    assert_eq!(place.shell(script), before, "something was written");
}

/// Asserts that `run` with these flags ends with 78, says `words` in one line, and writes nothing.
fn run_refuses(place: &Place, flags: &str, words: &[&str]) {
    writes_nothing(place, || assert_only_says(place.run(format!("run {flags}")), 78, words));
}

/// Asserts the same of `run` and of `check`, which also names the configuration's file.
fn both_refuse(place: &Place, words: &[&str]) {
    let with_file = [words, &["rustbalance.toml"]].concat();
    without_connections(|| {
        writes_nothing(place, || assert_line(&place.run("check").fails(78, &[]), &with_file));
        run_refuses(place, "", words);
    });
}

/// Asserts that both refuse [`SERVICE`] with one line changed.
fn both_refuse_line(line: &str, instead: &str, words: &[&str]) {
    assert_has(SERVICE, &[line]);
    both_refuse(&place(&SERVICE.replace(line, instead)), words);
}

/// Asserts that both refuse [`SERVICE`] with `more` at its end.
fn both_refuse_more(more: &str, words: &[&str]) {
    both_refuse(&place(&format!("{SERVICE}{more}\n")), words);
}

/// Asserts that both refuse [`SERVICE`] once `script` has spoiled its key, `$key`.
fn both_refuse_key(script: &str, words: &[&str]) {
    let place = place(SERVICE);
    place.shell(&format!("key=master.key; {script}"));
    both_refuse(&place, &[&["service \"main\"", "master.key"], words].concat());
}

/// Asserts that `run` refuses [`SERVICE`] once `script` has spoiled its state directory.
fn run_refuses_state(script: &str, words: &[&str]) {
    let place = place(SERVICE);
    place.shell(&format!("mkdir -m 700 state; {script}"));
    run_refuses(&place, "", &[&["state_dir", "state"], words].concat());
}

#[test]
fn the_configuration_that_these_tests_spoil_is_right() {
    let (_backend, address) = listener();
    let place = place(&SERVICE.replace("127.0.0.1:8080", &address));
    writes_nothing(&place, || {
        assert_eq!(place.run("check").warns(&[]), "");
        let explained = place.run("check --explain");
        assert_eq!(explained.err, "");
        assert_has(&explained.ok(), &["drain_s = 30"]);
    });
}

#[test]
fn a_key_that_does_not_exist_is_named_with_its_line_and_the_one_that_was_meant() {
    let unknown = "there is no such key";
    for (line, instead, number, key, meant) in [
        ("state_dir", "sate_dir", 1, "sate_dir", "state_dir"),
        (
            "name = \"main\"",
            "intro_point_max = 16",
            3,
            "service[0].intro_point_max",
            "intro_points_max",
        ),
        ("virtual = 80", "virtual = 80\nvirtul = 81", 7, "service[0].port[0].virtul", "virtual"),
    ] {
        let at = format!("rustbalance.toml:{number}:");
        both_refuse_line(line, instead, &[&at, key, unknown, meant]);
    }
    both_refuse_more("[turboo]", &["rustbalance.toml:8:", "turboo", unknown, "turbo"]);
}

#[test]
fn a_key_below_arti_that_does_not_exist_or_is_ours_is_named() {
    let misspelt = "path_rules.ipv4_subnet_family_prefxi";
    for (more, key, reason, fix) in [
        ("[arti.path_rules]\nipv4_subnet_family_prefxi = 33", misspelt, "no such key", "remove"),
        ("[arti.no_such_table]\nx = 1", "no_such_table", "no such key", "remove"),
        ("[arti.storage]\ncache_dir = '/var/cache'", "storage", "state_dir", "remove the key"),
    ] {
        both_refuse_more(more, &["rustbalance.toml", &format!("[arti] {key}"), reason, fix]);
    }
}

#[test]
fn a_value_below_arti_that_arti_refuses_is_named() {
    both_refuse_more("[arti.vanguards]\nmode = 'some'", &["rustbalance.toml", "vanguards.mode"]);
}

#[test]
fn a_file_that_is_no_toml_or_not_there_is_refused_with_the_place() {
    both_refuse_more("[turbo", &["rustbalance.toml:8:", "this is not TOML", "correct the line"]);
    let words = ["rustbalance.toml", "cannot read", "give the path of a readable file"];
    both_refuse(&Place::new(), &words);
}

#[test]
fn an_address_that_is_none_or_a_host_name_is_refused_with_what_to_write() {
    let key = "service[0].port[0].backends[0]";
    for (address, reason, fix) in [
        ("backend.example:8080", "this is a host name", "write an IP address"),
        ("8080", "there is no IP address", "write 127.0.0.1:8080"),
        ("127.0.0.1", "there is no port", "write 127.0.0.1:"),
        ("http://127.0.0.1:8080/", "this is a URL", "write 127.0.0.1:8080"),
        ("/run/app.sock", "this is a path", "write unix:/run/app.sock"),
        ("127.0.0.1:0", "there is no port 0", "1 to 65535"),
        ("127.0.0.1:65536", "there is no port 65536", "1 to 65535"),
        ("", "the address is empty", "write one such as"),
    ] {
        both_refuse_line("127.0.0.1:8080", address, &["rustbalance.toml:7:", key, reason, fix]);
    }
}

#[test]
fn a_port_or_a_number_out_of_range_is_refused_with_the_range() {
    let words = ["rustbalance.toml:6:", "service[0].port[0].virtual", "write"];
    for port in ["0", "65536", "-1", "'0-80'", "'8000-70000'", "'90-80'", "'http'"] {
        both_refuse_line("virtual = 80", &format!("virtual = {port}"), &words);
    }
    let words = ["rustbalance.toml:3:", "intro_points_max", "21 is out of range", "from 1 to 20"];
    both_refuse_line("name = \"main\"", "intro_points_max = 21", &words);
    let words = ["rustbalance.toml:9:", "turbo.instances", "0 instances serve no client", "from 1"];
    both_refuse_more("[turbo]\ninstances = 0", &words);
}

#[test]
fn a_dashboard_without_an_address_or_on_a_sites_own_is_refused() {
    both_refuse_more("[admin]\nonion = true", &["rustbalance.toml:9:", "admin.onion", "listen"]);
    both_refuse_more("[admin]\nlisten = '127.0.0.1:8080'", &["leads to the dashboard"]);
}

#[test]
fn the_control_port_is_no_backend() {
    let place = Place::new();
    place.link(".", "link");
    let unix = |name: &str| format!("unix:{}", place.name(name));
    for (listen, backend) in [
        ("127.0.0.1:9051", "127.0.0.1:9051"),
        ("127.0.0.1:9051", "localhost:9051"),
        ("127.0.0.1:9051", "[::ffff:127.0.0.1]:9051"),
        (&unix("control"), &unix("control")),
        (&unix("control"), &unix("link/control")),
    ] {
        let config = hello().set("control.listen", listen).set("control.cookie_file", "cookie");
        place.configure(config.backends([backend]));
        both_refuse(&place, &["control.listen", "leads to the control port"]);
    }
}

#[test]
fn an_admin_socket_that_cannot_be_made_is_refused_before_anything_is_written() {
    let place = place(SERVICE);
    let _taken = std::os::unix::net::UnixListener::bind(place.path("taken.sock")).expect("a path");
    for (socket, words) in [
        ("no-such-directory/admin.sock", &["admin socket", "no-such-directory"][..]),
        ("master.key", &["master.key", "not a socket", "[admin] socket"]),
        (&"a".repeat(120), &["rustbalance.toml:9:", "admin.socket", "shorter path"]),
        ("taken.sock", &["taken.sock", "in use", "[admin] socket"]),
    ] {
        let socket = place.name(socket);
        place.configure(format!("{SERVICE}[admin]\nsocket = '{socket}'\n{NO_NETWORK}"));
        run_refuses(&place, "", words);
    }
}

#[test]
fn a_key_that_others_can_read_or_replace_is_refused() {
    both_refuse_key("chmod 644 $key", &["others may read", "0644", "chmod 600"]);
    both_refuse_key("chmod 640 $key", &["others may read", "0640", "chmod 600"]);
    let words = ["must be g-w,o-w", "others may replace the key", "chmod go-w"];
    both_refuse_key("chmod 777 .", &words);
}

#[test]
fn a_key_that_cannot_be_read_is_refused() {
    let words =
        ["there is no such file", "nearest folder", "correct the path", "rustbalance key new"];
    both_refuse_key("rm $key", &words);
    let words = ["this is not a regular file", "give the path of a key file"];
    both_refuse_key("rm $key; mkdir $key", &words);
    if nix::unistd::geteuid().is_root() {
        // Root can read everything, and still refuses a key that another user may change.
        let words = ["belongs to user 65534", "sudo -u '#65534' rustbalance"];
        both_refuse_key("chown 65534 $key", &words);
    } else {
        both_refuse_key("chmod 0 $key", &["cannot open it", "give this user the right"]);
    }
}

#[test]
fn a_file_that_is_no_key_is_refused_and_says_what_it_is() {
    let public = r"printf '== ed25519v1-public: type0 ==\0\0\0' > $key";
    for (script, reason, fix) in [
        ("printf short > $key", "it has 5 bytes", "give another file"),
        (": > $key", "it has 0 bytes", "give another file"),
        ("truncate -s 95 $key", "this one has 95", "copy it again from its backup"),
        (public, "this is a public key", "hs_ed25519_secret_key"),
        ("truncate -s 64 $key; truncate -s 96 $key", "the nonce prefix", "do not use this key"),
    ] {
        both_refuse_key(script, &[reason, fix]);
    }
}

#[test]
fn one_key_for_two_services_is_refused_even_as_two_files() {
    let place = place(&format!("{SERVICE}{}", service("second", "key = 'copy.key'")));
    place.shell("cp -p master.key copy.key");
    let words = ["service \"second\"", "its key is the one of service \"main\"", "of its own"];
    both_refuse(&place, &words);
}

#[test]
fn a_state_directory_of_another_format_is_refused() {
    run_refuses_state("echo 2 > state/format", &["format 2", "use the newer version"]);
    let words = ["format 4000000000000", "newer version"];
    run_refuses_state("echo 4000000000000 > state/format", &words);
}

#[test]
fn a_state_directory_that_is_not_ours_alone_is_refused() {
    run_refuses_state("chmod 755 state", &["open to other users (mode 755)", "chmod 700"]);
    run_refuses_state("chmod 730 state", &["open to other users (mode 730)", "chmod 700"]);
    run_refuses_state("rmdir state; touch state", &["is not a directory", "name another one"]);
    if nix::unistd::geteuid().is_root() {
        let words = ["another user (uid 65534)", "sudo -u '#65534' rustbalance"];
        run_refuses_state("chown 65534 state", &words);
    } else {
        kit::skipped_in_part("this user is not root");
    }
}

#[test]
fn a_state_directory_below_one_that_others_can_change_is_refused() {
    let place = place(SERVICE);
    place.shell("mkdir -m 777 shared");
    run_refuses(&place, "--state-dir shared/state", &["state_dir", "shared", "above it"]);
}

#[test]
fn the_command_lines_own_state_directory_is_held_to_the_same() {
    let place = place(SERVICE);
    place.shell("mkdir -m 750 open");
    run_refuses(&place, "--state-dir open", &["state_dir", "open", "chmod 700"]);
}

#[test]
fn more_instances_than_cores_are_only_warned_of() {
    let place = place(&format!("{SERVICE}[turbo]\ninstances = 256\n"));
    let said = without_connections(|| place.run("check")).warns(&[]);
    assert_line(&said, &["rustbalance.toml", "warning", "turbo.instances", "256 instances"]);
    assert_lacks(&said, &["introduction points"]);
}

#[test]
fn a_wrong_command_line_is_64_and_touches_nothing() {
    let place = Place::new();
    for (arguments, words) in [
        ("frobnicate", "frobnicate"),
        ("run", "--config <FILE>"),
        ("run --hello --state-dir s --bogus", "--bogus"),
        ("run --backend backend.example:80 --state-dir s", "host name"),
        ("run --hello --instances 0 --state-dir s", "1..=256"),
        ("run --hello --backend 127.0.0.1:80", "cannot be used with"),
        ("key new", "<FILE>"),
        ("check", "--config <FILE>"),
    ] {
        assert_only_says(without_connections(|| place.rustbalance(arguments)), 64, &[words]);
    }
    assert_eq!(place.shell("ls -A"), "");
}

#[test]
fn help_and_version_are_0() {
    let place = Place::new();
    let help = place.rustbalance("--help");
    assert_eq!(help.err, "");
    assert_has(&help.ok(), &["rustbalance run --backend 127.0.0.1:8080"]);
    let version = format!("rustbalance {}\n", env!("CARGO_PKG_VERSION"));
    assert_eq!(place.rustbalance("--version").ok(), version);
    for command in ["run", "check", "doctor", "import", "key", "status", "descriptor"] {
        place.rustbalance([command, "--help"]).ok();
    }
}

/// Proves that OnionBalance's file is refused as ours is: with its own line, and nothing written.
#[test]
fn a_wrong_onionbalance_configuration_is_refused_by_all_who_read_it() {
    const RUN: &str = "run --state-dir state --onionbalance config.yaml";
    const READERS: [&str; 5] = [
        "import onionbalance config.yaml",
        "import gobalance config.yaml",
        "check --onionbalance config.yaml",
        "run --state-dir state --onionbalance",
        RUN,
    ];
    let place = Place::new();
    let refuses = |command: &str, words: &[&str]| {
        let answer = || without_connections(|| place.rustbalance(command));
        writes_nothing(&place, || assert_only_says(answer(), 78, words));
    };
    let yaml = |address| format!("services:\n- key: a.key\n  instances:\n  - address: {address}\n");
    for command in READERS {
        refuses(command, &["config.yaml: cannot read", "give the path"]);
    }
    place.write("config.yaml", yaml("x.onion"));
    for command in READERS {
        refuses(command, &["config.yaml:4:", "services[0].instances[0].address", "hostname"]);
    }
    refuses("import rustbalance-v0 .", &["config.toml: cannot read"]);

    let instance = place.new_key("instance.key");
    place.write("config.yaml", yaml(&instance));
    refuses(RUN, &["a.key", "there is no such file"]);
    refuses(&format!("{RUN} --instances 2"), &["--instances", "--backend"]);
}

#[test]
fn status_of_nothing_says_what_to_do() {
    let place = Place::new();
    for command in ["status", "status --json", "descriptor show"] {
        let answer = place.rustbalance(format!("{command} --socket none.sock"));
        assert_only_says(answer, 1, &["none.sock", "is it running", "--socket", "--config"]);
    }
    let answer = place.rustbalance("status --config none.toml");
    assert_only_says(answer, 78, &["none.toml", "cannot read"]);
}

#[test]
fn a_key_goes_round_and_is_never_overwritten() {
    let place = Place::new();
    let onion = place.new_key("new.key");
    assert!(onion.len() == 62 && onion.ends_with(".onion"), "{onion}");
    let imported = place.rustbalance("key import new.key imported.key");
    assert_eq!((imported.code, imported.out.trim()), (0, &*onion), "{}", imported.err);
    for name in ["new.key", "imported.key"] {
        assert_eq!(place.rustbalance(["key", "show", name]).ok().lines().next(), Some(&*onion));
        assert_eq!(place.mode(name), 0o600, "{name}");
    }
    assert!(place.bytes("new.key") == place.bytes("imported.key"), "the import changed the key");
    place.new_key("other.key");
    writes_nothing(&place, || {
        let again = place.rustbalance("key import new.key imported.key");
        assert_eq!((again.code, again.out, again.err), (0, imported.out, imported.err));
        for command in ["key new new.key", "key import other.key new.key"] {
            let words = ["new.key", "not overwritten", "choose another name"];
            assert_only_says(place.rustbalance(command), 1, &words);
        }
    });
}

#[test]
fn fewer_instances_on_the_command_line_than_a_standby_needs_are_refused() {
    let place = place(&format!("{SERVICE}[turbo]\ninstances = 2\n[hydra]\nstandby = 1\n"));
    run_refuses(&place, "--instances 1", &["hydra.standby", "1 of the 1 instances"]);
}
