//! What the API and the forms do.

use serde_json::{Value, json};

use super::{Served, while_served};
use crate::serving::tests::sample;

/// Ask the API with the token: the status code and the JSON.
fn ask(served: &Served, what: &str, body: &str) -> (u16, Value) {
    let answered = served.ask(what, &[&served.bearer()], body);
    let json = serde_json::from_str(&answered.body);
    (answered.status, json.unwrap_or_else(|error| panic!("{what}: {error}: {answered:?}")))
}

#[test]
fn the_status_is_the_status_document_and_parts_of_it_can_be_asked_for() {
    while_served(|served| {
        let (code, status) = ask(served, "GET /api/v1/status", "");
        let document = serde_json::to_value(sample()).expect("JSON");
        assert_eq!((code, status), (200, document));
        let (_, published) = ask(served, "GET /api/v1/descriptors", "");
        assert_eq!(published[0]["descriptors"][0]["revision"], 123);
        let numbers = |what: &str| {
            let (_, events) = ask(served, what, "");
            events.as_array().map(|all| all.iter().map(|one| one["number"].clone()).collect())
        };
        assert_eq!(numbers("GET /api/v1/events"), Some(vec![json!(1), json!(2), json!(3)]));
        assert_eq!(numbers("GET /api/v1/events?after=2"), Some(vec![json!(3)]));
        assert_eq!(ask(served, "GET /api/v1/events?after=x", "").0, 400);
        let (code, document) = ask(served, "GET /api/v1/openapi.json", "");
        assert_eq!((code, &document["info"]["title"]), (200, &json!("RustBalance")));
        let text = document.to_string();
        assert!(!text.contains(&served.token) && !text.contains("example.onion"));
    });
}

#[test]
fn every_request_of_the_document_is_answered() {
    while_served(|served| {
        let (_, document) = ask(served, "GET /api/v1/openapi.json", "");
        let paths = document["paths"].as_object().expect("an object").clone();
        assert!(paths.len() >= 13, "{paths:?}");
        for (path, ways) in paths {
            for way in ways.as_object().expect("an object").keys() {
                let what = format!("{} {path}", way.to_uppercase());
                let (code, answer) = ask(served, &what, "nonsense");
                let is_missing = answer["detail"] == "there is no such page";
                assert!(code != 405 && !is_missing, "{what}: {code} {answer}");
            }
        }
    });
}

/// A request, its body, the status code, and a field of the answer with its value.
const ORDERS: &str = r#"PUT /api/v1/turbo | {"instances":4} | 200 | instances | 4
PUT /api/v1/turbo | {"enabled":true,"cores":2} | 200 | enabled | true
PUT /api/v1/turbo | {"enabled":false,"instances":4} | 200 | instances | 4
POST /api/v1/turbo/reset |  | 200 | instances | 4
PUT /api/v1/turbo | {"instances":100} | 400 | detail | "there can be 1 to 99 instances"
PUT /api/v1/turbo | {"enabled":false,"instances":0} | 400 | status | 400
PUT /api/v1/turbo | {"instances":99} | 500 | detail | "disk full"
PUT /api/v1/turbo | {} | 400 | status | 400
PUT /api/v1/turbo | nonsense | 400 | title | "Bad Request"
PUT /api/v1/turbo | [true] | 400 | detail | "the body is not a JSON object"
POST /api/v1/hydra/swap | {"instance":7} | 404 | status | 404
POST /api/v1/backends/order | {"address":"127.0.0.1:8080","order":"drain"} | 200 | changed | 1
POST /api/v1/backends/order | {"address":"a","order":"drain"} | 404 | status | 404
POST /api/v1/backends/order | {"address":"a","order":"explode"} | 400 | status | 400
POST VERDICT | {"circuit":"1/42","verdict":"banned","seconds":600} | 200 | done | true
POST VERDICT | {"circuit":"1/43","verdict":"banned","seconds":600} | 404 | status | 404
POST VERDICT | {"circuit":"1/42","verdict":"banned","seconds":86401} | 400 | status | 400
POST /api/v1/circuits/close | {"circuit":"1/42"} | 200 | done | true
POST /api/v1/circuits/close | {"circuit":"1/43"} | 404 | detail | "there is no open circuit 1/43"
POST /api/v1/circuits/close | {"circuit":"x"} | 400 | status | 400
GET /api/v1/log |  | 409 | status | 409
PUT /api/v1/log | {"level":"info"} | 403 | detail | ELSEWHERE
POST /api/v1/vault/order | {"order":"wipe"} | 403 | detail | ELSEWHERE
POST /api/v1/cluster/order | {"order":"leave"} | 403 | detail | ELSEWHERE
POST /api/v1/descriptors/verify | {"service":"defect"} | 500 | detail | DEFECT
POST /api/v1/descriptors/verify | {"service":"x"} | 404 | detail | "there is no service x""#;

/// The refusal of a command about keys over TCP.
const ELSEWHERE: &str = "\"only the admin socket accepts this request\"";

/// What is answered where our own code panics.
const DEFECT: &str = "\"internal error; see RustBalance's log\"";

#[test]
fn commands_are_applied_and_a_refusal_is_a_problem_document() {
    while_served(|served| {
        for line in ORDERS.lines() {
            let [what, body, code, key, value] =
                line.split(" | ").collect::<Vec<_>>().try_into().expect("five columns");
            let what = what.replace("VERDICT", "/api/v1/circuits/verdict");
            let value = value.replace("ELSEWHERE", ELSEWHERE).replace("DEFECT", DEFECT);
            let (found, answered) = ask(served, &what, body.trim());
            let value: Value = serde_json::from_str(&value).expect("JSON");
            assert_eq!((found.to_string(), &answered[key]), (code.to_owned(), &value), "{line}");
        }
        let orders = served.source.commands.lock().clone();
        assert_eq!(orders, ["Set(4)", "On", "Off", "Reset", "Drain None None"]);
        let (code, verified) = ask(served, "POST /api/v1/descriptors/verify", "");
        assert_eq!((code, &verified[0]["service"]), (200, &json!("main")));
    });
}

#[test]
fn taking_a_backend_out_asks_first_and_putting_it_back_does_not() {
    while_served(|served| {
        let (cookie, csrf) = served.log_in();
        let send = |order: &str, more: &str| {
            let fields = format!(
                "csrf={csrf}&service=main&port=80&address=127.0.0.1%3A8080&order={order}{more}"
            );
            served.form("/actions/backend", &cookie, &fields)
        };
        let asked = send("drain", "");
        assert_eq!(asked.status, 200);
        for field in
            ["confirmed\" value=\"yes\"", "127.0.0.1:8080", "order\" value=\"drain\"", &csrf]
        {
            assert!(asked.body.contains(field), "{field}: {}", asked.body);
        }
        assert!(served.source.commands.lock().is_empty());
        assert_eq!(send("drain", "&confirmed=yes").status, 303);
        assert_eq!(send("ready", "").status, 303);
        assert_eq!(send("explode", "&confirmed=yes").status, 303);
        let page = served.ask("GET /", &[&cookie], "").body;
        assert!(page.contains("The form has no valid backend"), "{page}");
        let orders = served.source.commands.lock().clone();
        assert_eq!(orders, ["Drain Some(\"main\") Some(80)", "Ready Some(\"main\") Some(80)"]);
    });
}

#[test]
fn roulette_and_swaps_are_asked_for_first() {
    while_served(|served| {
        let (cookie, csrf) = served.log_in();
        for (action, fields) in
            [("/actions/roulette", "level=calm"), ("/actions/swap", "service=main&instance=0")]
        {
            let asked = served.form(action, &cookie, &format!("csrf={csrf}&{fields}"));
            assert_eq!(asked.status, 200);
            assert!(asked.body.contains("confirmed\" value=\"yes\""), "{}", asked.body);
            let fields = format!("csrf={csrf}&{fields}&confirmed=yes");
            assert_eq!(served.form(action, &cookie, &fields).status, 303);
            let page = served.ask("GET /", &[&cookie], "").body;
            assert!(page.contains("Nothing has changed"), "{page}");
        }
        assert_eq!(served.form("/actions/roulette", &cookie, &format!("csrf={csrf}")).status, 303);
    });
}

#[test]
fn metrics_come_in_the_form_that_is_asked_for() {
    while_served(|served| {
        let media_type = |accept: &str| {
            let answered = served.ask("GET /metrics", &[&served.bearer(), accept], "");
            assert_eq!(answered.header("vary"), Some("accept"));
            answered.header("content-type").unwrap_or_default().to_owned()
        };
        assert!(media_type("Accept: */*").starts_with("text/plain; version=0.0.4"));
        let open = "Accept: application/openmetrics-text;version=1.0.0,text/plain;q=0.5";
        assert!(media_type(open).starts_with("application/openmetrics-text"));
    });
}
