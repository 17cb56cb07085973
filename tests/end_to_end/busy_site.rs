//! The operator of a busy site: health checks behind real servers, the list of circuits, and
//! commands that hold through a reload and an upgrade.

use std::io::{BufRead as _, BufReader, Write as _};
use std::path::Path;
use std::process::{Command, Stdio};
use std::sync::Arc;

use nix::sys::signal::Signal;
use rustbalance_lab::client::fresh_user;
use rustbalance_lab::{Lab, free_port, wait_until};
use rustbalance_types::sync::Mutex;
use serde_json::{Value, json};
use support::manual::recipe_in;
use support::nginx::Nginx;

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
    let mut streams: Vec<_> = streams.collect::<Result<_, _>>().expect("the service serves");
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
    let goes_on = Vec::from_iter(streams.iter_mut().map(|stream| echoes(stream, 5)));
    assert_eq!(goes_on, [[false; 12].as_slice(), &[true; 2]].concat());
    let table = run(&service, "circuit list");
    assert!(table.lines().any(|row| row.starts_with(id) && row.ends_with("banned")), "{table}");
    let (worked, said) = rustbalance(&service, &["admission", "reset"]);
    assert!(!worked && said.contains("[service.pow]"), "{said}");
}

#[test]
fn the_recipe_for_nginx_limits_each_circuit_by_itself_and_logs_an_address_to_ban() {
    let (lab, client) = crate::lab();
    // While the test holds this lock, the application answers nothing.
    let pause = Arc::new(Mutex::new(()));
    let paused = Arc::clone(&pause);
    let application = rustbalance_lab::backend(move |mut stream| {
        let head = BufReader::new(&stream).lines().map_while(Result::ok);
        head.take_while(|line| !line.is_empty()).for_each(drop);
        drop(paused.lock());
        let _ = stream.write_all(b"HTTP/1.0 204 No Content\r\n\r\n");
    });
    let application = application.expect("loopback has ports");
    let address = support::free_address().to_string();
    let block = |language, changes: &[_]| {
        recipe_in("docs/tasks/backends.md", "Limits by circuit in nginx", language, changes)
    };
    let dir = tempfile::tempdir().expect("a temporary directory can be made");
    let server =
        block("nginx", &[("127.0.0.1:8080", &*address), ("127.0.0.1:3000", &*application)]);
    let nginx = Nginx::start(dir.path(), &server, &address);
    let service_lines = block("toml", &[("= 80\n", "= 81\n"), ("127.0.0.1:8080", &*address)]);
    let service = Service::start(lab, &Spec { service_lines, ..Spec::default() });
    let [hasty, greedy, modest] = [(); 3].map(|()| fresh_user());
    let ask = |user: &str, requests: usize| {
        let mut stream = client.stream(&service.onion, 81, user).expect("the service serves");
        let request = "HEAD / HTTP/1.1\r\nHost: site\r\n\r\n";
        stream.write_all(request.repeat(requests).as_bytes()).expect("the stream is open");
        let lines = BufReader::new(stream).lines().map_while(Result::ok);
        lines.filter_map(|line| line.strip_prefix("HTTP/1.1 ")?[..3].parse::<u16>().ok())
    };

    let held = pause.lock();
    let waiting = Vec::from_iter((0..20).map(|_| ask(&greedy, 1)));
    wait_for(&service, "four are refused", |_| nginx.log().matches("limiting conn").count() == 4);
    let mut other = ask(&modest, 1);
    drop(held);
    let statuses = waiting.into_iter().filter_map(|mut statuses| statuses.next());
    assert_eq!(statuses.filter(|status| *status == 204).count(), 16);
    assert_eq!(other.next(), Some(204));

    let mut flood = ask(&hasty, 400);
    let statuses = Vec::from_iter(flood.by_ref().take(400));
    assert!(statuses[..50] == [204; 50] && statuses.contains(&429), "{statuses:?}");
    assert_eq!(ask(&modest, 1).next(), Some(204));
    let log = nginx.log();
    let logged = log.rsplit("client: ").next().and_then(|rest| rest.split(',').next());
    run(&service, &format!("circuit ban {}", logged.expect("nginx logs the client")));
    wait_for(&service, "the open stream ends", |status| {
        status["circuits"]["ended_operator_total"] == 1
    });
    assert_eq!(flood.next(), None);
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
