//! The configurations of `docs/tutorials/production.md`, for `steady` and `crowd`.

use std::path::Path;

use anyhow::{Context as _, Result};
use kit::{Config, Lab, NginxConfig};

use crate::processes::{start_server, wait};
use crate::site::WEB;

/// The manual's two web servers, and the one that joins when a site scales.
pub(crate) const BACKENDS: [&str; 3] = ["127.0.0.1:8080", "127.0.0.1:8081", "127.0.0.1:8082"];

/// Returns RustBalance's configuration.
pub(crate) fn config() -> Result<Config> {
    Ok(Config::bare().with(block("toml")?))
}

/// Returns the ports of a C tor with the same backends.
pub(crate) fn c_tor_ports() -> Vec<(u16, String)> {
    BACKENDS[..2].iter().map(|backend| (WEB, (*backend).to_owned())).collect()
}

/// Starts an nginx in `dir` that is sized as the manual says, with these further lines.
pub(crate) fn start_nginx(lab: &Lab, dir: &Path, main: &str, http: &str) -> Result<()> {
    rustbalance_lab::require(&["nginx"])?;
    let sizing = block("nginx")?;
    let (top, events) = sizing.split_once("events {").context("the recipe has no events")?;
    let main = &format!("{top}user root; {main}");
    let config = NginxConfig { main, events: events.trim_end().trim_end_matches('}'), http };
    start_server(lab, config.write(dir, lab.command("nginx").current_dir(dir)), &dir.join("log"))?;
    // nginx writes this file after it has opened its ports, which are in another namespace.
    wait("nginx listens", || dir.join("nginx.pid").exists())
        .with_context(|| kit::read(dir.join("log")))
}

/// Returns the first block of this language on the page.
fn block(language: &str) -> Result<String> {
    let page = std::fs::read_to_string(kit::repository().join("docs/tutorials/production.md"))?;
    let block =
        page.split_once(&format!("```{language}\n")).and_then(|(_, rest)| rest.split_once("```"));
    Ok(block.with_context(|| format!("production.md has no {language} block"))?.0.to_owned())
}
