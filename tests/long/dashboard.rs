//! The metrics and the API against other programs: Grafana's model of dashboards, nginx's log, and
//! schemathesis, which sends what the API's description allows and much that it does not.

use std::path::Path;
use std::process::Command;

use rustbalance_lab::client::fresh_user;
use rustbalance_lab::{Lab, Size, free_port};
use support::python;
use support::service::{Service, Spec, state_dir, sum_of_instances};

/// Run a program to its end; what it wrote.
fn run(command: &mut Command) -> String {
    let output = command.output().unwrap_or_else(|error| panic!("{command:?}: {error}"));
    let text = [output.stdout, output.stderr].concat();
    let text = String::from_utf8_lossy(&text).into_owned();
    assert!(output.status.success(), "{command:?}\n{text}");
    text
}

/// The header that opens a service's API and metrics.
fn bearer(service: &Service) -> String {
    let token = std::fs::read_to_string(state_dir(service).join("admin.token"));
    format!("Authorization: Bearer {}", token.expect("it was made at the start").trim())
}

/// Prints what Grafana's own description of dashboards does not have of ours: what is lost when it
/// is read and written again. An exported file has more at its top.
const MODEL: &str = r#"
import json, sys
from grafana_foundation_sdk.cog import encoder, plugins
from grafana_foundation_sdk.models.dashboard import Dashboard

def compare(ours, theirs, path):
    if isinstance(ours, dict) and isinstance(theirs, dict):
        for key in ours:
            compare(ours[key], theirs.get(key), f"{path}/{key}")
    elif isinstance(ours, list) and isinstance(theirs, list) and len(ours) == len(theirs):
        for index, pair in enumerate(zip(ours, theirs)):
            compare(*pair, f"{path}/{index}")
    elif ours != theirs:
        print(f"{path}: {ours} is {theirs}")

plugins.register_default_plugins()
ours = {key: value for key, value in json.load(sys.stdin).items() if not key.startswith("__")}
compare(ours, json.loads(encoder.JSONEncoder().encode(Dashboard.from_json(ours))), "")
"#;

/// Proves that the dashboard for Grafana is one by Grafana's own description.
#[test]
fn grafana_knows_every_field_of_its_dashboard() {
    let sdk = "grafana-foundation-sdk==1769699998!10.1.0";
    let Some(programs) = python::programs("grafana", &[sdk]) else { return };
    let root = Path::new(env!("CARGO_MANIFEST_DIR"));
    let lost = |text: &str| {
        let file = tempfile::NamedTempFile::new().expect("a temporary file can be made");
        std::fs::write(file.path(), text).expect("it is ours");
        let stdin = file.reopen().expect("it is there");
        run(Command::new(programs.join("python")).args(["-c", MODEL]).stdin(stdin))
    };
    let text = std::fs::read_to_string(root.join("packaging/monitoring/grafana.json"));
    let text = text.expect("it is there");
    assert_eq!(lost(&text), "");
    assert!(lost(&text.replace("\"gridPos\"", "\"gridPlace\"")).contains("gridPlace"));
}

/// Proves that metrics, status and the backend's own log count alike.
#[test]
fn metrics_and_status_have_as_many_streams_as_nginx_has_requests() {
    let lab = Lab::shared(Size::Full).expect("a lab can be had");
    let client = lab.client("counted").expect("a client starts");
    let root = tempfile::tempdir().expect("a temporary directory can be made");
    std::fs::create_dir(root.path().join("logged")).expect("it is ours");
    std::fs::write(root.path().join("logged/page"), "Hello").expect("it is ours");
    let nginx = lab.nginx(root.path()).expect("nginx starts");
    let port = free_port().expect("the system has ports");
    let turbo_lines = format!("[admin]\nlisten = \"127.0.0.1:{port}\"");
    let backends = vec![nginx.address.to_string()];
    let service = Service::start(&lab, &Spec { backends, turbo_lines, ..Spec::default() });
    for _ in 0..20 {
        client.fetch(&service.onion, 80, "/logged/page", &fresh_user()).expect("it serves");
    }
    let logged = std::fs::read_to_string(&nginx.access_log).expect("nginx has a log");
    assert_eq!(logged.lines().count(), 20, "{logged}");
    let status = service.service_status();
    let told = sum_of_instances(&status, "streams_total");
    let metrics = format!("http://127.0.0.1:{port}/metrics");
    let mut scrape = Command::new("curl");
    let scraped = run(scrape.args(["--silent", "--fail", "--header", &bearer(&service), &metrics]));
    let values = scraped.lines().filter(|line| line.starts_with("rustbalance_streams_total{"));
    let values = values.filter_map(|line| line.rsplit(' ').next()?.parse::<f64>().ok());
    assert_eq!((told, values.sum::<f64>()), (20, 20.0), "{status:#}\n{scraped}");
}

/// Proves that no request that can be made from the API's own description, right or wrong, leads to
/// a server error or to an answer that the description does not have; nor is a wrong one taken.
#[test]
fn schemathesis_finds_the_api_as_it_is_described() {
    let lab = Lab::shared(Size::Small).expect("a lab can be had");
    let packages = ["schemathesis==4.32.5"];
    let Some(programs) = python::programs("schemathesis", &packages) else { return };
    let port = free_port().expect("the system has ports");
    let turbo_lines = format!("[admin]\nlisten = \"127.0.0.1:{port}\"");
    let service = Service::start(&lab, &Spec { instances: 1, turbo_lines, ..Spec::default() });
    let mut command = Command::new(programs.join("st"));
    command.args(["run", "--no-color", "--header", &bearer(&service), "--max-examples", "50"]);
    // A right type can still be no circuit's id, and `{}` no order: refused with a reason.
    command.args(["--exclude-checks", "positive_data_acceptance"]);
    // HSDirs are asked, each time.
    command.args(["--request-timeout", "180"]);
    command.arg(format!("http://127.0.0.1:{port}/api/v1/openapi.json"));
    eprintln!("{}", run(command.current_dir(state_dir(&service))));
    assert_eq!(service.service_status()["state"], "ready", "{}", service.log());
}
