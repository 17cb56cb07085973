//! The operator of a busy site: health checks behind real servers, the list of circuits, and
//! commands that hold through a reload and an upgrade.

use std::io::{BufRead as _, BufReader, Write as _};
use std::net::TcpStream;
use std::process::Command;

use kit::manual::recipe_in;
use kit::{
    Config, Json as _, NginxConfig, Place, Process, Program, Value, assert_has, echo, echoes,
    free_address, fresh_user, reaches,
};
use rustbalance_types::sync::Mutex;

use crate::scene::{POW, Steps as _, client, echoing, haproxy_that_says, lab, start};

/// While a test holds this lock, [`application`] answers nothing.
static PAUSE: Mutex<()> = Mutex::new(());

/// Starts nginx, Apache and gunicorn at these addresses. All expect a PROXY header.
fn start_servers(place: &Place, [nginx, apache, gunicorn]: [&str; 3]) -> [Program; 3] {
    let modules = ["mpm_event", "authz_core", "alias", "remoteip"]
        .map(|name| format!("LoadModule {name}_module /usr/lib/apache2/modules/mod_{name}.so\n"));
    let lines = format!(
        "ServerName site\nListen {apache}\nPidFile apache.pid\nErrorLog apache.log\n\
         User nobody\nGroup nogroup\nRemoteIPProxyProtocol On\nRedirect 204 /\n"
    );
    place.write("apache.conf", modules.concat() + &lines);
    place.write("web.py", "def page(_, start):\n    start('204 No Content', [])\n    return []\n");
    let spawn = |program: &str, arguments: &str| {
        lab().spawn(place.enter(&mut Command::new(program)).args(arguments.split(' ')))
    };
    let server = format!("server {{ listen {nginx} proxy_protocol; return 204; }}");
    [
        NginxConfig::http(&server).start(&place.path("nginx"), nginx),
        spawn("apache2", "-X -d . -f apache.conf"),
        spawn("gunicorn", &format!("--proxy-protocol --bind {gunicorn} web:page")),
    ]
}

#[test]
fn checks_pass_with_each_proxy_format_wherever_visitors_do() {
    let place = Place::new();
    let [nginx, apache, gunicorn] = [(); 3].map(|()| free_address().to_string());
    let _servers = start_servers(&place, [&nginx, &apache, &gunicorn]);
    let haproxy = haproxy_that_says("hello");
    let servers = [&nginx, &apache, &gunicorn, &haproxy];
    let mut pairs =
        servers.map(|server| ["tor", "v1", "v2"].map(|format| (server, format))).concat();
    // Debian's gunicorn reads only version 1.
    pairs.retain(|pair| *pair != (&gunicorn, "v2"));
    let mut config = Config::new().instances(1);
    for (number, (server, format)) in (81..).zip(&pairs) {
        config = config.with(format!(
            "[[service.port]]\nvirtual = {number}\nbackends = ['{server}']\n\
             proxy_protocol = '{format}'\ncheck = {{ path = '/', strict = true }}"
        ));
    }
    let service = start(&config);
    let user = fresh_user();
    for (number, pair) in (81_u16..).zip(&pairs) {
        service.wait_for_main(&format!("the check of {pair:?}"), 90, |main| {
            let backend = &main["backends"][usize::from(number - 81)];
            backend["virtual"] == number && backend["check"] == "ok" && backend["state"] == "up"
        });
        let page = client().fetch(&service.onion, number, "/", &user);
        assert!(page.as_ref().is_ok_and(|page| page.status / 100 == 2), "{pair:?}: {page:?}");
    }
}

#[test]
fn the_list_of_circuits_names_the_greedy_one_and_the_large_download_for_a_ban() {
    let service = start(&echoing());
    let open = |user: &str| service.open_as(user, 80);
    let [greedy, modest, large] = [(); 3].map(|()| fresh_user());
    let users = [&greedy; 12].into_iter().chain([&modest; 2]);
    let mut streams = Vec::from_iter(users.map(|user| service.expect(open(user))));
    // The bytes of ended streams count too.
    for _ in 0..10 {
        assert!(echoes(&mut service.expect(open(&large)), 5_000));
    }
    let listed = service.run("circuit list --count 2 --json").json();
    assert!(listed[0]["streams"] == 12 && listed.each("bytes") == [0, 100_000], "{listed}");
    let id = listed[0]["circuit"].text();
    service.ask(["circuit", "ban", id]);
    assert!(open(&greedy).is_err() && open(&modest).is_ok());
    let goes_on = Vec::from_iter(streams.iter_mut().map(|stream| echoes(stream, 5)));
    assert_eq!(goes_on, [[false; 12].as_slice(), &[true; 2]].concat());
    let table = service.ask("circuit list");
    assert!(table.lines().any(|row| row.starts_with(id) && row.ends_with("banned")), "{table}");
    service.run("admission reset").fails(1, &["[service.pow]"]);
}

fn application(mut stream: TcpStream) {
    let head = BufReader::new(&stream).lines().map_while(Result::ok);
    head.take_while(|line| !line.is_empty()).for_each(drop);
    drop(PAUSE.lock());
    let _ = stream.write_all(b"HTTP/1.0 204 No Content\r\n\r\n");
}

/// Sends so many requests on one stream of `user`, and returns the status of each answer.
fn ask(service: &Process, user: &str, requests: usize) -> impl Iterator<Item = u16> + use<> {
    let mut stream = service.expect(service.open_as(user, 81));
    let request = "HEAD / HTTP/1.1\r\nHost: site\r\n\r\n";
    stream.write_all(request.repeat(requests).as_bytes()).expect("the stream is open");
    let lines = BufReader::new(stream).lines().map_while(Result::ok);
    lines.filter_map(|line| line.strip_prefix("HTTP/1.1 ")?[..3].parse().ok())
}

#[test]
fn the_recipe_for_nginx_limits_each_circuit_by_itself_and_logs_an_address_to_ban() {
    let (application, address) = (kit::backend(application), free_address().to_string());
    let block = |language, change| {
        let changes = [("127.0.0.1:8080", &*address), change];
        recipe_in("docs/tasks/backends.md", "Limits by circuit in nginx", language, &changes)
    };
    let place = Place::new();
    let server = block("nginx", ("127.0.0.1:3000", &application));
    let nginx = NginxConfig::http(&server).start(&place.path(""), &address);
    let service = start(&Config::new().with(block("toml", ("= 80\n", "= 81\n"))));
    let [hasty, greedy, modest] = [(); 3].map(|()| fresh_user());

    let held = PAUSE.lock();
    let waiting = Vec::from_iter((0..20).map(|_| ask(&service, &greedy, 1)));
    let refused = || nginx.log().matches("limiting conn").count();
    service.wait_until("four are refused", 90, || refused() == 4);
    let mut other = ask(&service, &modest, 1);
    drop(held);
    let statuses = waiting.into_iter().filter_map(|mut statuses| statuses.next());
    assert_eq!(statuses.filter(|status| *status == 204).count(), 16);
    assert_eq!(other.next(), Some(204));

    let mut flood = ask(&service, &hasty, 400);
    let statuses = Vec::from_iter(flood.by_ref().take(400));
    assert!(statuses[..50] == [204; 50] && statuses.contains(&429), "{statuses:?}");
    assert_eq!(ask(&service, &modest, 1).next(), Some(204));
    let log = nginx.log();
    let logged = log.rsplit("client: ").next().and_then(|rest| rest.split(',').next());
    service.ask(["circuit", "ban", logged.expect("nginx logs the client")]);
    let has_ended = |main: &Value| main["circuits"]["ended_operator_total"] == 1;
    service.wait_for_main("the open stream ends", 90, has_ended);
    assert_eq!(flood.next(), None);
}

#[track_caller]
fn wait_until_commands_hold(service: &Process, rate: u32) {
    service.wait_for_main("the commands hold", 90, |main| {
        main["pow_queue_rate"] == rate
            && main["tightened"]["effort"] == 12
            && main["pow"]["suggested_effort"].as_u64() >= Some(12)
            && main["backends"][0]["state"] == "maintenance"
    });
}

#[test]
fn a_tightening_and_a_maintenance_outlive_a_reload_and_an_upgrade() {
    let [first, second] = [echo(), echo()];
    let config = Config::new().instances(1).backends([&first, &second]).with("drain_s = 600");
    let config = config.with(POW).service("pow.queue_rate = 100");
    let service = start(&config);
    service.ask(["backend", "maintenance", &first]);
    service.ask("admission tighten --rate 20 --effort 12 --for 3000");
    let said = service.ask("admission tighten --rate 50 --effort 9 --for 10");
    assert!(said.starts_with("main: at most 20 new clients a second, effort 12 "), "{said}");
    wait_until_commands_hold(&service, 20);
    // A C tor client solves the puzzle only if its descriptor has the effort.
    service.wait_until("a solution", 90, || {
        let lab = lab().handle().expect("the lab runs");
        reaches(&lab.client("tightened").expect("a client starts"), &service.onion)
            && service.main()["pow"]["verified_total"].number() > 0
    });
    let user = fresh_user();
    let open = || service.open_as(&user, 80);
    let mut kept = service.expect(open());

    service.reload(&config.service("pow.queue_rate = 10"));
    wait_until_commands_hold(&service, 10);

    // An upgrade is refused until the reload has ended.
    service.wait_until("an upgrade", 90, || service.run("upgrade").code == 0);
    let new = service.serving().expect("a process serves");
    service.adopt(new);
    assert_ne!(new, service.pid());
    wait_until_commands_hold(&service, 10);
    assert_has(&service.ask("status"), &["admission is tightened"]);
    // The circuit is the old process's, and the command goes to the new one.
    assert!(open().is_ok());
    service.ask(["backend", "drain", &second]);
    assert!(open().is_err() && echoes(&mut kept, 10));
    service.ask("admission reset");
    service.wait_for_main("the reset", 90, |main| {
        main["tightened"].is_null() && main["pow"]["suggested_effort"] == 0
    });
}
