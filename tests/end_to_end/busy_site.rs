//! The operator of a busy site: health checks behind real servers, the list of circuits, and
//! commands that hold through a reload and an upgrade.

use std::path::Path;
use std::process::{Command, Stdio};

use nix::sys::signal::Signal;
use rustbalance_lab::client::fresh_user;
use rustbalance_lab::{Lab, free_port, wait_until};
use serde_json::{Value, json};

use crate::backends::{haproxy_that_says, rustbalance};
use crate::service::{Service, Spec, echo, echoes, reaches};
use crate::upgrading::serving;

/// Runs a command that has to succeed, and returns its output.
fn run(service: &Service, line: &str) -> String {
    let (worked, said) = rustbalance(service, &Vec::from_iter(line.split(' ')));
    assert!(worked, "{line}: {said}");
    said
}

fn wait_for(service: &Service, what: &str, holds: impl Fn(&Value) -> bool) {
    wait_until(what, 90, || holds(&service.service_status()).then_some(()))
        .unwrap_or_else(|error| panic!("{error}: {:#}\n{}", service.status(), service.log()));
}

/// Starts nginx, Apache and gunicorn, which all expect a PROXY header. Returns their addresses.
fn start_servers(lab: &Lab, dir: &Path) -> [String; 3] {
    let addresses = [(); 3].map(|()| format!("127.0.0.1:{}", free_port().expect("a free port")));
    let [nginx, apache, gunicorn] = &addresses;
    let module =
        |name| format!("LoadModule {name}_module /usr/lib/apache2/modules/mod_{name}.so\n");
    let modules = ["mpm_event", "authz_core", "alias", "remoteip"].map(module).concat();
    let nginx = format!(
        "daemon off; master_process off; pid nginx.pid; events {{}} http {{ access_log off;\n\
         server {{ listen {nginx} proxy_protocol; return 204; }} }}"
    );
    let apache = format!(
        "{modules}ServerName site\nListen {apache}\nPidFile apache.pid\nErrorLog apache.log\n\
         User nobody\nGroup nogroup\nRemoteIPProxyProtocol On\nRedirect 204 /\n"
    );
    let application = "def page(_, start):\n    start('204 No Content', [])\n    return []\n";
    for (file, text, line) in [
        ("nginx.conf", &*nginx, "nginx -p . -c nginx.conf -e stderr"),
        ("apache.conf", &apache, "apache2 -X -d . -f apache.conf"),
        ("web.py", application, &format!("gunicorn --proxy-protocol --bind {gunicorn} web:page")),
    ] {
        std::fs::write(dir.join(file), text).expect("a file can be written");
        let (program, arguments) = line.split_once(' ').expect("a program and arguments");
        let mut command = Command::new(program);
        command
            .args(arguments.split(' '))
            .current_dir(dir)
            .stdout(Stdio::null())
            .stderr(Stdio::null());
        let pid = command.spawn().expect("scripts/setup installs the server").id();
        lab.keep(pid).expect("the lab is writable");
    }
    addresses
}

#[test]
fn checks_pass_with_each_proxy_format_wherever_visitors_do() {
    let (lab, client) = crate::lab();
    let dir = tempfile::tempdir().expect("a temporary directory can be made");
    let [nginx, apache, gunicorn] = start_servers(lab, dir.path());
    let (_haproxy, haproxy) = haproxy_that_says(lab, "hello");
    let servers = [&nginx, &apache, &gunicorn, &haproxy.to_string()];
    let mut pairs =
        servers.map(|server| ["tor", "v1", "v2"].map(|format| (server, format))).concat();
    // Debian's gunicorn reads only version 1.
    pairs.retain(|pair| *pair != (&gunicorn, "v2"));
    let port = |(number, (server, format)): (u16, &(&String, &str))| {
        format!(
            "[[service.port]]\nvirtual = {number}\nbackends = [{server:?}]\n\
             proxy_protocol = {format:?}\n[service.port.check]\npath = \"/\"\nstrict = true\n"
        )
    };
    let service_lines = (81..).zip(&pairs).map(port).collect();
    let service = Service::start(lab, &Spec { instances: 1, service_lines, ..Spec::default() });
    let user = fresh_user();
    for (number, pair) in (81..).zip(&pairs) {
        wait_for(&service, &format!("the check of {pair:?}"), |status| {
            let backend = &status["backends"][usize::from(number - 81)];
            backend["virtual"] == number && backend["check"] == "ok" && backend["state"] == "up"
        });
        let page = client.fetch(&service.onion, number, "/", &user);
        assert!(page.as_ref().is_ok_and(|page| page.status / 100 == 2), "{pair:?}: {page:?}");
    }
}

#[test]
fn the_list_of_circuits_names_the_greedy_one_and_the_large_download_for_a_ban() {
    let (lab, client) = crate::lab();
    let service = Service::start(lab, &Spec { backends: vec![echo()], ..Spec::default() });
    let open = |user: &str| client.stream(&service.onion, 80, user);
    let [greedy, modest, large] = [(); 3].map(|()| fresh_user());
    let streams = [&greedy; 12].into_iter().chain([&modest; 2]).map(|user| open(user));
    let _streams: Vec<_> = streams.collect::<Result<_, _>>().expect("the service serves");
    // The bytes of ended streams count too.
    for _ in 0..10 {
        assert!(echoes(&mut open(&large).expect("the service serves"), 5_000));
    }
    let listed: Value =
        serde_json::from_str(&run(&service, "circuit list --count 2 --json")).expect("JSON");
    assert_eq!(
        [&listed[0]["streams"], &listed[0]["bytes"], &listed[2]],
        [&json!(12), &json!(0), &Value::Null]
    );
    assert_eq!(listed[1]["bytes"], 100_000, "{listed}");
    let id = listed[0]["circuit"].as_str().expect("an id");
    run(&service, &format!("circuit ban {id}"));
    assert!(open(&greedy).is_err() && open(&modest).is_ok());
    let table = run(&service, "circuit list");
    assert!(
        table.lines().nth(1).is_some_and(|row| row.starts_with(id) && row.ends_with("banned")),
        "{table}"
    );
    let (worked, said) = rustbalance(&service, &["admission", "reset"]);
    assert!(!worked && said.contains("[service.pow]"), "{said}");
}

#[test]
fn a_tightening_and_a_maintenance_outlive_a_reload_and_an_upgrade() {
    let (lab, client) = crate::lab();
    let [first, second] = [echo(), echo()];
    let spec = |rate: u32| Spec {
        instances: 1,
        backends: vec![first.clone(), second.clone()],
        service_lines: format!("[service.pow]\nenabled = true\nqueue_rate = {rate}\n"),
        top_lines: "drain_s = 600".to_owned(),
        ..Spec::default()
    };
    let service = Service::start(lab, &spec(100));
    run(&service, &format!("backend maintenance {first}"));
    run(&service, "admission tighten --rate 20 --effort 12 --for 3000");
    let said = run(&service, "admission tighten --rate 50 --effort 9 --for 10");
    assert!(said.starts_with("main: at most 20 new clients a second, effort 12 "), "{said}");
    let holds = |rate: u32| {
        move |status: &Value| {
            status["pow_queue_rate"] == rate
                && status["tightened"]["effort"] == 12
                && status["pow"]["suggested_effort"].as_u64() >= Some(12)
                && status["backends"][0]["state"] == "maintenance"
        }
    };
    wait_for(&service, "the commands hold", holds(20));
    // A C tor client solves the puzzle only if its descriptor has the effort.
    wait_for(&service, "a solution", |_| {
        let lab = lab.handle().expect("the lab runs");
        reaches(&lab.client("tightened").expect("a client starts"), &service.onion)
            && service.service_status()["pow"]["verified_total"].as_u64() > Some(0)
    });
    let user = fresh_user();
    let open = || client.stream(&service.onion, 80, &user);
    let mut kept = open().expect("the service serves");

    service.configure(lab, &spec(10));
    service.signal(Signal::SIGHUP);
    wait_for(&service, "the new generation has them", holds(10));

    // An upgrade is refused until the reload has ended.
    wait_for(&service, "an upgrade", |_| rustbalance(&service, &["upgrade"]).0);
    let new = serving(&service).and_then(|pid| u32::try_from(pid).ok()).expect("a process serves");
    lab.keep(new).expect("the lab is writable");
    assert_ne!(new, service.pid());
    wait_for(&service, "the new process has them", holds(10));
    assert!(run(&service, "status").contains("admission is tightened"));
    // The circuit is the old process's, and the command goes to the new one.
    assert!(open().is_ok());
    run(&service, &format!("backend drain {second}"));
    assert!(open().is_err() && echoes(&mut kept, 10));
    run(&service, "admission reset");
    wait_for(&service, "the reset", |status| {
        status["tightened"].is_null() && status["pow"]["suggested_effort"] == 0
    });
}
