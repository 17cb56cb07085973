//! Generates three of the files that `rustbalance ctor generate` writes: OnionBalance's
//! configuration, the systemd drop-in of a tor daemon, and a README for the operator.
//!
//! `tests/end_to_end/classic.rs` runs the README's shell commands exactly as they are printed.

use std::fmt::Write as _;

use rustbalance_ctor::TorrcError;
use rustbalance_types::shell;
use rustbalance_vault::MasterKey;

use super::ClassicSetup;
use super::layout::Layout;
use crate::limits;

/// The first line of a generated configuration file.
pub(super) const MADE_BY: &str = "# Made by `rustbalance ctor generate`.\n";

/// Returns OnionBalance's `config.yaml`. `instance_keys` has, for each service, the keys of its
/// instances.
pub(super) fn onionbalance(
    setup: &ClassicSetup<'_>,
    instance_keys: &[Vec<MasterKey>],
) -> Result<String, TorrcError> {
    let mut text = String::from(MADE_BY);
    if !setup.layout.debian {
        let path = setup.layout.onionbalance_status();
        let path = path.to_str().ok_or_else(|| TorrcError::NotText { path: path.clone() })?;
        let _ = writeln!(text, "status-socket-location: {}", yaml_string(path));
    }
    text.push_str("services:\n");
    for (service, keys) in setup.services.iter().zip(instance_keys) {
        let key_file = Layout::key_name(&service.settings.name);
        let _ = writeln!(text, "- key: {}\n  instances:", yaml_string(&key_file));
        for key in keys {
            let _ = writeln!(text, "  - address: {}", key.onion_address());
        }
    }
    Ok(text)
}

/// Quotes `text` for YAML. It uses JSON's syntax for strings, which is also valid YAML.
fn yaml_string(text: &str) -> String {
    serde_json::Value::from(text).to_string()
}

/// Returns the systemd drop-in that pins a tor daemon to `cpu` and raises its open file limit.
pub(super) fn drop_in(cpu: usize) -> String {
    format!("{MADE_BY}[Service]\nCPUAffinity={cpu}\nLimitNOFILE={}\n", limits::CTOR_DESCRIPTORS)
}

/// Returns the README, which tells the operator how to start and stop the generated setup.
pub(super) fn readme(setup: &ClassicSetup<'_>, masters: &[MasterKey]) -> String {
    let daemons = setup.daemon_cpus.len();
    let mut text = format!(
        "# {daemons} tor daemons, OnionBalance and HAProxy\n\n\
         Made by `rustbalance ctor generate`. Keep this directory to yourself: it holds the master \
         keys.\n\n| service | address |\n|---|---|\n"
    );
    for (service, master) in setup.services.iter().zip(masters) {
        let _ = writeln!(text, "| {} | {} |", service.settings.name, master.onion_address());
    }
    text.push('\n');
    if setup.layout.debian {
        text.push_str(&debian_instructions(setup));
    } else {
        text.push_str(&manual_instructions(setup));
    }
    let _ = write!(
        text,
        "\n## To know\n\n\
         * The daemons do not share guards: {daemons} of them are {daemons} sets of relays that \
         know this machine, and each of those is one more place from which it can be found. \
         Daemons behind one network address that meet at one guard are two connections to it, \
         which the guard's defence may refuse. `rustbalance run` has one set of guards for all its \
         instances.\n\
         * OnionBalance takes two introduction points of each daemon. Clients reject a descriptor \
         with more than {} of them, so {} daemons are the most.\n\
         * A daemon that dies stays in the published descriptor until OnionBalance has noticed: up \
         to an hour.\n\
         * The numbers of circuits in the PROXY lines are each daemon's own: two daemons may name \
         two clients alike.\n\
         * Never run this beside another publisher of the same key, such as `rustbalance run`: the \
         two would write over each other's descriptors.\n",
        limits::INTRO_POINTS_MAX,
        limits::CTOR_DAEMONS_MAX,
    );
    text
}

/// Returns the README's instructions for a setup that stays in the output directory and is started
/// by hand.
fn manual_instructions(setup: &ClassicSetup<'_>) -> String {
    let root = shell::path(&setup.layout.root);
    let mut text = String::from(
        "| file | what |\n|---|---|\n\
         | `torrc.1` ... | one daemon each; its keys and state are in `tor.1` ... |\n\
         | `torrc.publisher` | the tor that OnionBalance works through |\n\
         | `onionbalance/` | OnionBalance's configuration, and the master keys |\n\
         | `haproxy.cfg` | from the daemons' sockets to the backends |\n\n\
         It needs tor, OnionBalance and HAProxy: `apt-get install tor onionbalance haproxy`, and \
         runs as the user who owns this directory.\n\n## Start\n\n```sh\n",
    );
    let _ = writeln!(text, "cd {root}");
    text.push_str("haproxy -D -p run/haproxy.pid -f haproxy.cfg\n");
    for (index, cpu) in setup.daemon_cpus.iter().enumerate() {
        let _ = writeln!(text, "taskset -c {cpu} tor --quiet -f torrc.{}", index + 1);
    }
    text.push_str(
        "tor --quiet -f torrc.publisher\n\
         # OnionBalance ends at once where its tor has no consensus yet.\n\
         until grep -q 'Bootstrapped 100%' tor.publisher/notice.log; do sleep 1; done\n",
    );
    let testnet = if is_test_network(setup.extra_torrc) { " --is-testnet" } else { "" };
    let _ = write!(
        text,
        "nohup onionbalance{testnet} --socket tor.publisher/control \\\n    \
         --config onionbalance/config.yaml > onionbalance/log 2>&1 < /dev/null &\n\
         echo $! > onionbalance/pid\n```\n\n"
    );
    text.push_str(
        "The address answers some minutes later, when OnionBalance has fetched the daemons' \
         descriptors. `tor.1/notice.log` ... and `onionbalance/log` say how far it is, and \
         `run/onionbalance.sock` tells OnionBalance's status to each client that connects.\n\n\
         ## Stop\n\n```sh\n",
    );
    let _ = write!(
        text,
        "cd {root}\nkill $(cat tor.*/pid run/haproxy.pid)\n\
         # It keeps nothing on disk, and does not always end at SIGTERM (0.2.2).\n\
         kill -KILL $(cat onionbalance/pid)\n```\n"
    );
    text
}

/// Returns the README's instructions for a setup that is installed at the paths of Debian's
/// packages and run by systemd.
fn debian_instructions(setup: &ClassicSetup<'_>) -> String {
    let root = shell::path(&setup.layout.root);
    let names: Vec<String> = (1..=setup.daemon_cpus.len()).map(Layout::daemon_name).collect();
    let units: Vec<String> = names.iter().map(|name| format!("tor@{name}")).collect();
    let names = names.join(" ");
    let units = units.join(" ");
    let mut text = String::from(
        "The directories here are those of a Debian system with `apt-get install tor onionbalance \
         haproxy`. `tor@default`, which that starts, is the tor that OnionBalance works \
         through.\n\n## Install\n\nAs root; `-b` keeps what was there before, with a `~` behind \
         its name:\n\n```sh\n",
    );
    let _ = write!(
        text,
        "cd {root}\nfor n in {names}; do\n    tor-instance-create \"$n\"\n    \
         install -b -m 0644 \"etc/tor/instances/$n/torrc\" \"/etc/tor/instances/$n/torrc\"\n    \
         cp -R \"var/lib/tor-instances/$n/.\" \"/var/lib/tor-instances/$n/\"\n    \
         chown -R \"_tor-$n:_tor-$n\" \"/var/lib/tor-instances/$n\"\n    \
         install -D -m 0644 \"etc/systemd/system/tor@$n.service.d/rustbalance.conf\" \\\n        \
         \"/etc/systemd/system/tor@$n.service.d/rustbalance.conf\"\ndone\n\
         install -b -m 0644 etc/haproxy/haproxy.cfg /etc/haproxy/haproxy.cfg\n\
         install -b -m 0644 etc/onionbalance/config.yaml /etc/onionbalance/config.yaml\n"
    );
    for service in setup.services {
        let key = Layout::key_name(&service.settings.name);
        let _ = writeln!(
            text,
            "install -m 0600 -o onionbalance -g onionbalance \\\n    etc/onionbalance/{key} \
             /etc/onionbalance/{key}"
        );
    }
    let _ = write!(
        text,
        "```\n\n## Start\n\n```sh\nsystemctl daemon-reload\nsystemctl restart haproxy\n\
         systemctl enable --now {units}\nsystemctl restart onionbalance\n```\n\n\
         The address answers some minutes later, when OnionBalance has fetched the daemons' \
         descriptors. `journalctl -u 'tor@rustbalance*'` and `/var/log/onionbalance/log` say how \
         far it is. OnionBalance ends at once where `tor@default` has no consensus yet: start it \
         again then. Afterwards remove this directory, or keep it where keys are kept.\n\n\
         ## Stop\n\n```sh\nsystemctl disable --now {units}\nsystemctl stop onionbalance\n```\n",
    );
    text
}

/// Whether the operator's extra torrc lines set `TestingTorNetwork 1`. OnionBalance then needs the
/// option `--is-testnet`.
fn is_test_network(extra_torrc: &str) -> bool {
    extra_torrc.lines().any(|line| {
        let mut words = line.split_whitespace();
        words.next().is_some_and(|word| word.eq_ignore_ascii_case("TestingTorNetwork"))
            && words.next() == Some("1")
    })
}

#[cfg(test)]
mod tests {
    use super::{is_test_network, yaml_string};

    #[test]
    fn words_are_quoted_for_their_readers() {
        assert_eq!(yaml_string("/a \"b\""), "\"/a \\\"b\\\"\"");
    }

    #[test]
    fn a_network_of_ones_own_is_seen() {
        assert!(is_test_network("# a\nTestingTorNetwork 1\n"));
        assert!(!is_test_network("TestingTorNetwork 0\n#TestingTorNetwork 1"));
    }
}
