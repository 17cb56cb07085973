//! Which process a command reaches when several configurations have no `state_dir`.

use super::{NO_NETWORK, Place, Process, answer, with_mounts};

#[test]
fn a_command_reaches_only_the_process_of_the_named_configuration() {
    let place = Place::new();
    let config = format!(
        "[turbo]\ninstances = 2\n[[service]]\n[[service.port]]\n\
         virtual = 80\nhello = true\n{NO_NETWORK}"
    );
    let named = format!("state_dir = \"/var/lib/rustbalance\"\n{config}");
    for (name, text) in [("main.toml", &config), ("shop.toml", &config), ("named.toml", &named)] {
        std::fs::write(place.path(name), text).expect("the directory is writable");
    }
    std::os::unix::fs::symlink("main.toml", place.path("link.toml")).expect("the name is free");
    let command = |line: &str| {
        let arguments: Vec<&str> = line.split(' ').collect();
        with_mounts(&place, "mkdir -p lib; mount --bind lib /var/lib", &arguments)
    };
    let status = |state_dir: &str| {
        rustbalance_admin::client::status(&place.path(&format!("lib/{state_dir}/admin.sock"))).ok()
    };
    let turbo = |state_dir| status(state_dir).map(|status| status.turbo_status.enabled);
    let mut main = Process::begin(&place, &mut command("run --config main.toml"));
    main.wait_for("the main process answers", |_| status("rustbalance"));

    for line in
        ["turbo off --no-wait", "vault wipe --yes", "upgrade", "admin token", "run --take-over"]
    {
        let refused = answer(&mut command(&format!("{line} --config shop.toml")));
        assert!(refused.code == 78 && refused.err.contains("another configuration"), "{refused:?}");
    }
    for file in ["main.toml", "link.toml", "named.toml"] {
        assert_eq!(answer(&mut command(&format!("status --config {file}"))).code, 0, "{file}");
    }

    // As rustbalance@shop.service starts it.
    let start = "run --config shop.toml --state-dir /var/lib/rustbalance-shop";
    let mut shop = Process::begin(&place, &mut command(start));
    shop.wait_for("the instance answers", |_| status("rustbalance-shop"));
    assert_eq!(answer(&mut command("turbo off --no-wait --config shop.toml")).code, 0);
    assert_eq!((turbo("rustbalance"), turbo("rustbalance-shop")), (Some(true), Some(false)));
}
