//! The dashboard's steps in a browser.

use std::io::{BufRead as _, BufReader, Write as _};
use std::process::{Command, Stdio};

use rustbalance_lab::{repository, require, skipped};

/// The command that runs `tests/browser/dashboard.mjs`, whose head names its arguments and its
/// environment. `browser` is `chromium` or `firefox-esr`. `None` where that is missing; the test
/// then counts as skipped.
pub fn dashboard_steps(browser: &str) -> Option<Command> {
    let directory = repository().join("tests/browser");
    let path = std::env::var(browser.trim_end_matches("-esr").to_uppercase());
    let has_browser = path.is_ok() || require(&[browser]).is_ok();
    let has_modules = directory.join("node_modules/.package-lock.json").exists();
    if !has_browser || !has_modules || require(&["node"]).is_err() {
        skipped(format!("there is no {browser}, Node.js or Playwright: run scripts/setup"));
        return None;
    }
    let mut node = Command::new("node");
    node.args(["dashboard.mjs", browser]).current_dir(directory);
    Some(node)
}

/// Runs the steps, and calls `act` with each thing that they want done to the process. Returns
/// their summary, as an error if one has failed.
pub fn run(node: &mut Command, mut act: impl FnMut(&str)) -> Result<String, String> {
    let piped = node.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::inherit());
    let mut child = piped.spawn().expect("node runs");
    let (mut answers, lines) = child.stdin.take().zip(child.stdout.take()).expect("they are pipes");
    let mut printed = String::new();
    for line in BufReader::new(lines).lines().map_while(Result::ok) {
        if let Some(action) = line.strip_prefix("please ") {
            act(action);
            answers.write_all(b"done\n").expect("it waits for the answer");
        } else {
            printed.extend([&line, "\n"]);
        }
    }
    if child.wait().expect("it is our child").success() { Ok(printed) } else { Err(printed) }
}
