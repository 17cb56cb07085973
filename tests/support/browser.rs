//! The dashboard's steps in Chromium.

use std::process::Command;

use rustbalance_lab::{repository, require, skipped};

/// The command that runs `tests/browser/dashboard.mjs`, whose head names its environment. `None`
/// where there is no browser; the test then counts as skipped.
pub fn dashboard_steps() -> Option<Command> {
    let directory = repository().join("tests/browser");
    let has_chromium = std::env::var_os("CHROMIUM").is_some() || require(&["chromium"]).is_ok();
    let has_modules = directory.join("node_modules/.package-lock.json").exists();
    if !has_chromium || !has_modules || require(&["node"]).is_err() {
        skipped("there is no Chromium, Node.js or Playwright: scripts/setup installs them");
        return None;
    }
    let mut node = Command::new("node");
    node.arg("dashboard.mjs").current_dir(directory);
    Some(node)
}
