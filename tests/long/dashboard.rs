//! The metrics and the API against other programs: Grafana's model of dashboards, nginx's log, and
//! schemathesis, which sends what the API's description allows and much that it does not.

use std::fs::File;
use std::process::Command;

use kit::{Config, Json as _, Place, Process, free_address, fresh_user, read, repository};
use support::python;

use crate::common::{full_lab, new_client, run, small_lab, website};

/// The header that opens a service's API and metrics.
fn bearer(service: &Process) -> String {
    format!("Authorization: Bearer {}", read(service.state("admin.token")).trim())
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
    let place = Place::new();
    let lost = |text: &str| {
        let stdin = File::open(place.write("grafana.json", text)).expect("the file was written");
        run(Command::new(programs.join("python")).args(["-c", MODEL]).stdin(stdin))
    };
    let text = read(repository().join("packaging/monitoring/grafana.json"));
    assert_eq!(lost(&text), "");
    assert!(lost(&text.replace("\"gridPos\"", "\"gridPlace\"")).contains("gridPlace"));
}

/// Proves that metrics, status and the backend's own log count alike.
#[test]
fn metrics_and_status_have_as_many_streams_as_nginx_has_requests() {
    let lab = full_lab();
    let client = new_client(&lab, "counted");
    let (nginx, admin) = (website(&lab, &[("logged/page", b"Hello")]), free_address());
    let service = Config::new().backends([nginx.address]).set("admin.listen", admin).start(&lab);
    for _ in 0..20 {
        service.expect(client.fetch(&service.onion, 80, "/logged/page", &fresh_user()));
    }
    let logged = read(&nginx.access_log);
    assert_eq!(logged.lines().count(), 20, "{logged}");
    let status = service.main();
    let told = status["instances"].sum("streams_total");
    let metrics = format!("http://{admin}/metrics");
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
    let lab = small_lab();
    let packages = ["schemathesis==4.32.5"];
    let Some(programs) = python::programs("schemathesis", &packages) else { return };
    let admin = free_address();
    let service = Config::new().instances(1).set("admin.listen", admin).start(&lab);
    let mut command = Command::new(programs.join("st"));
    command.args(["run", "--no-color", "--header", &bearer(&service), "--max-examples", "50"]);
    // A right type can still be no circuit's id, and `{}` no order: refused with a reason.
    command.args(["--exclude-checks", "positive_data_acceptance"]);
    // HSDirs are asked, each time.
    command.args(["--request-timeout", "180"]);
    command.arg(format!("http://{admin}/api/v1/openapi.json"));
    eprintln!("{}", run(command.current_dir(service.state(""))));
    assert_eq!(service.main()["state"], "ready", "{}", service.log());
}
