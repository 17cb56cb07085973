//! Volumes and secrets as Kubernetes, Podman and Docker mount them, with real users, groups and
//! mounts: what `trusted_group` accepts, what stays refused, and whether each advice works.

use kit::{NO_NETWORK, assert_has, assert_lacks};
use support::pod::{FS_GROUP, Pod, USERS, block, example};

use crate::common::{CHECK, hello, without_state_dir};

const USER: u32 = USERS[0];
const KEY_IN_STATE: &str = "data/rustbalance/main.key";

/// Writes a configuration with these lines at its top and in its service.
fn configure(pod: &Pod, top: &str, service: &str) {
    pod.configure(without_state_dir(&hello().with(top).service(service)));
}

fn trusting() -> String {
    format!("trusted_group = {FS_GROUP}")
}

#[track_caller]
fn accepts(pod: &Pod, user: u32) {
    pod.exec(user, CHECK).ok();
}

/// Returns the text with which `check` refuses.
#[track_caller]
fn refusal(pod: &Pod) -> String {
    let text = pod.exec(USER, CHECK).fails(78, &[]);
    assert_lacks(&text, &["${HOME}"]);
    text
}

/// Returns the part of `text` between `from` and the next `to`.
#[track_caller]
fn between<'a>(text: &'a str, from: &str, to: char) -> &'a str {
    let (_, rest) = text.split_once(from).unwrap_or_else(|| panic!("no {from:?} in {text}"));
    rest.split(to).next().unwrap_or(rest)
}

/// Returns the commands that mount the file `secret.key` at `path` as the kubelet does for
/// `subPath`, from a volume on a tmpfs or on the disk.
fn sub_path(path: &str, mode: &str, is_in_memory: bool) -> String {
    let mount = if is_in_memory { "mount -t tmpfs -o mode=3777 none kubelet" } else { "" };
    format!(
        "mkdir -p kubelet; {mount}
         file=kubelet/..2026_12_31_06_00_00.123456789/main.key
         install -D -m {mode} -g {FS_GROUP} secret.key $file
         mount -t tmpfs -o mode=755 none /run; install -D /dev/null {path}
         mount --bind -o ro $file {path}"
    )
}

/// Starts and stops the pod as `user`. Returns its address and its dashboard's token.
fn run_as(pod: &Pod, user: u32) -> (String, String) {
    pod.apply_fs_group();
    accepts(pod, user);
    let process = pod.start(user);
    let token = || pod.exec(user, "admin token --config rustbalance.toml").result().ok();
    let token = process.wait_until("there is a token", 90, token);
    (pod.stop(user, process), token)
}

/// Proves on each kind of volume that the example starts, and keeps its address when the kubelet
/// has opened the files to the group and has chosen another user.
#[test]
fn the_example_for_kubernetes_keeps_its_address_under_another_user() {
    let yaml = example("kubernetes.yaml");
    assert!(yaml.contains(&format!("fsGroup: {FS_GROUP}\n")) && !yaml.contains("initContainers"));
    let dashboard = "[admin]\nlisten = \"127.0.0.1:9180\"\n";
    for mode in ["770", "755", "777"] {
        let pod = Pod::new(mode);
        pod.configure(format!("{}{dashboard}{NO_NETWORK}", block(&yaml, "rustbalance.toml")));
        let first = run_as(&pod, USER);
        assert_eq!(run_as(&pod, USERS[1]), first, "{mode}");
        let shown = pod.exec(USER, format!("key show --trusted-group {FS_GROUP} {KEY_IN_STATE}"));
        assert!(shown.ok().starts_with(&first.0));
        pod.exec(USER, ["key", "show", KEY_IN_STATE]).fails(1, &["--trusted-group 65532"]);
    }
}

#[test]
fn a_node_of_the_example_for_a_cluster_keeps_its_identity_under_another_user() {
    let yaml = example("kubernetes-cluster.yaml");
    let mut pod = Pod::new("770");
    pod.shell("\"$0\" key new secret.key");
    pod.mounts = sub_path("/run/onion/main.key", "644", true);
    assert_has(&yaml, &["mountPath: /run/onion/main.key\n", "subPath: main.key"]);
    pod.apply_fs_group();
    for node in ["onion-2.toml", "onion-1.toml", "onion-0.toml"] {
        let config = block(&yaml, node);
        let address = between(&config, "advertise = \"", ':');
        assert!(yaml.contains(&format!("clusterIP: {address}\n")), "{node}");
        pod.configure(format!("{config}{NO_NETWORK}"));
        accepts(&pod, USER);
    }
    let process = pod.start(USER);
    pod.exec(USER, "cluster init").ok();
    let identity = pod.exec(USER, "cluster identity").ok();
    let onion = pod.stop(USER, process);
    pod.apply_fs_group();
    let process = pod.start(USERS[1]);
    assert_eq!(pod.exec(USERS[1], "cluster identity").ok(), identity);
    assert_eq!(pod.stop(USERS[1], process), onion);
}

/// Proves that the setting in the refusal makes each volume usable, also one of the local-path
/// provisioner, to which the kubelet does not apply `fsGroup`.
#[test]
fn a_volume_is_refused_without_the_setting_that_the_refusal_names() {
    for (mode, has_fs_group) in [("770", true), ("777", true), ("777", false)] {
        let pod = Pod::new(mode);
        if has_fs_group {
            pod.apply_fs_group();
        }
        configure(&pod, "", "");
        let text = refusal(&pod);
        assert_has(&text, &[&format!("{:?}", pod.place.name("data"))]);
        let group = between(&text, "trusted_group = ", ' ');
        configure(&pod, &format!("trusted_group = {group}"), "");
        pod.start_and_stop(USER);
        // What the process makes is closed to the group, too.
        pod.shell("test -z \"$(find volume/rustbalance -maxdepth 1 -perm /077)\"");
    }
}

#[test]
fn a_trusted_group_opens_nothing_to_other_users() {
    let pod = Pod::new("770");
    configure(&pod, &trusting(), "");
    pod.apply_fs_group();
    pod.start_and_stop(USER);
    let key = "volume/rustbalance/main.key";
    for (damage, repair, words) in [
        (format!("chmod o+r {key}"), format!("chmod o-r {key}"), "others may read or write it"),
        (format!("chgrp 0 {key}"), String::new(), "others may read or write it"),
        (format!("chown 4321:0 {key}"), format!("chown {USER} {key}"), "belongs to user 4321"),
        ("chmod o+x volume/*".into(), "chmod o-x volume/*".into(), "open to other users"),
        ("chgrp 0 volume/*".into(), String::new(), "open to other users"),
        ("chgrp 0 volume".into(), String::new(), "must not be able to change it"),
        // Everybody may write only to a mount point.
        ("chmod 777 .".into(), "chmod 755 .".into(), "must not be able to change it"),
    ] {
        pod.apply_fs_group();
        accepts(&pod, USER);
        pod.shell(&damage);
        assert_has(&refusal(&pod), &[words]);
        pod.shell(&repair);
    }
    // Neither the state nor a key may be where everybody can make files.
    pod.apply_fs_group();
    pod.shell(&format!("chmod o+rwx volume; cp -p {key} volume"));
    configure(&pod, &trusting(), "key = \"data/main.key\"");
    assert!(refusal(&pod).contains("everybody may make files"));
    configure(&pod, &format!("{}\nstate_dir = \"data\"", trusting()), "");
    let state_dir = between(&refusal(&pod), "so name ", ' ').to_owned();
    configure(&pod, &format!("{}\nstate_dir = {state_dir:?}", trusting()), "");
    accepts(&pod, USER);
    for wrong in ["-1", "4294967295", "\"users\""] {
        configure(&pod, &format!("trusted_group = {wrong}"), "");
        assert!(refusal(&pod).contains("trusted_group: "), "{wrong}");
    }
}

#[test]
fn a_secret_with_sub_path_is_read_only_from_memory() {
    let mut pod = Pod::new("1777");
    pod.shell("\"$0\" key new secret.key");
    configure(&pod, "", "key = \"/run/onion/main.key\"");
    for mode in ["644", "440"] {
        pod.mounts = sub_path("/run/onion/main.key", mode, true);
        assert_has(&pod.exec(USER, format!("{CHECK} --explain")).ok(), &["Kubernetes: "]);
    }
    // When the secret changes, the kubelet removes the directory from which the file is mounted.
    pod.mounts.push_str("\nrm -r kubelet/..2026*");
    accepts(&pod, USER);
    for (mode, is_in_memory) in [("644", false), ("664", true)] {
        pod.mounts = sub_path("/run/onion/main.key", mode, is_in_memory);
        let text = refusal(&pod);
        assert!(text.contains("mount a Secret") && !text.contains("chmod"), "{text}");
    }
}

#[test]
fn the_refusal_of_podmans_secret_has_the_option_that_mends_it() {
    let mut pod = Pod::new("1777");
    pod.shell("\"$0\" key new secret.key; chmod 444 secret.key");
    configure(&pod, "", "key = \"/run/secrets/main.key\"");
    pod.mounts = "mount -t tmpfs -o mode=755 none /run; mkdir /run/secrets
        mount -t tmpfs -o mode=755 none /run/secrets; touch /run/secrets/main.key
        mount --bind secret.key /run/secrets/main.key"
        .to_owned();
    let text = refusal(&pod);
    assert_lacks(&text, &["chmod"]);
    assert_eq!(between(&text, "`--secret ", '`'), format!("main.key,uid={USER},mode=0400"));
    pod.shell(&format!("chown {USER} secret.key; chmod 400 secret.key"));
    accepts(&pod, USER);
}

#[test]
fn both_advices_for_a_key_of_root_and_a_group_leave_it_readable() {
    let pod = Pod::new("1777");
    pod.shell(&format!("\"$0\" key new a.key; chgrp {FS_GROUP} a.key; chmod 640 a.key"));
    configure(&pod, "", "key = \"a.key\"");
    let text = refusal(&pod);
    assert!(text.contains(&trusting()), "{text}");
    configure(&pod, &trusting(), "key = \"a.key\"");
    accepts(&pod, USER);
    configure(&pod, "", "key = \"a.key\"");
    pod.shell(between(&text, "run `", '`'));
    accepts(&pod, USER);
}

#[test]
fn the_advice_after_a_restore_without_owners_lets_the_service_start() {
    let pod = Pod::new("1777");
    configure(&pod, "", "");
    let onion = pod.start_and_stop(USER);
    pod.shell("chown -R 0:0 volume");
    pod.shell(between(&refusal(&pod), "run: ", ';'));
    assert_eq!(pod.start_and_stop(USER), onion);
}
