//! The forwards that have code of their own do what the released items did.

#![expect(deprecated, reason = "the forwards are what is tested")]

use std::io::{BufRead as _, BufReader, Write as _};
use std::os::unix::net::UnixListener;
use std::sync::Arc;
use std::time::Duration;

use rustbalance::admin::client::{AskError, request};
use rustbalance::config::builder::{ConfigBuilder, PortBuilder, ServiceBuilder};
use rustbalance::onion::right::Reason;
use rustbalance::onion::{Service, ServiceSettings};

#[test]
fn the_fields_of_a_configured_service_are_its_settings() {
    let service = ServiceBuilder::new("shop").port(PortBuilder::new(80).handler("app"));
    let mut config = ConfigBuilder::new("state").service(service).build().expect("it is valid");
    let service = &mut config.services[0];
    assert_eq!(service.name, "shop");
    service.streams_per_circuit_max = 7;
    assert_eq!(service.settings.streams_per_circuit_max, 7);
}

#[test]
fn request_sends_one_line_and_tells_an_answer_from_a_refusal() {
    let directory = tempfile::tempdir().expect("a directory can be made");
    let path = directory.path().join("admin.sock");
    let ask = |command| request(&path, command, Duration::from_secs(60));
    assert!(matches!(ask("status"), Err(AskError::NotListening { .. })));

    let listener = UnixListener::bind(&path).expect("the path is free");
    let server = std::thread::spawn(move || {
        ["{\"version\":1}\n", "{\"error\":\"unknown\"}\n"].map(|answer| {
            let (mut stream, _) = listener.accept().expect("the client connects");
            let mut line = String::new();
            BufReader::new(&stream).read_line(&mut line).expect("the client writes");
            stream.write_all(answer.as_bytes()).expect("the client reads");
            line
        })
    });
    assert_eq!(ask("status").expect("it is answered")["version"], 1);
    assert!(matches!(ask("other"), Err(AskError::Refused { text, .. }) if text == "unknown"));
    let lines = server.join().expect("the server does not panic");
    assert_eq!(lines, ["{\"command\":\"status\"}\n", "{\"command\":\"other\"}\n"]);
}

#[test]
fn a_service_is_handed_over_and_loses_one_instance() {
    let service = Service::new(ServiceSettings::new("shop"), 2, Vec::new(), Arc::default());
    for handed_over in [true, false] {
        service.set_handed_over(handed_over);
        assert_eq!(service.is_handed_over(), handed_over);
        assert_eq!(service.publish_right.is_withheld(Reason::HandedOver), handed_over);
    }
    service.seats().iter().for_each(|seat| seat.set_alive(true));
    service.note_instance_down(1);
    let alive: Vec<bool> = service.seats().iter().map(|seat| seat.is_alive()).collect();
    assert_eq!(alive, [true, false]);
}

#[test]
fn generate_reads_the_key_of_the_service() {
    use rustbalance::app::generate::{GenerateError, Request, generate};

    let directory = tempfile::tempdir().expect("a directory can be made");
    let private = std::os::unix::fs::PermissionsExt::from_mode(0o700);
    std::fs::set_permissions(directory.path(), private).expect("the directory is ours");
    let (key, file) = (rustbalance::vault::MasterKey::generate(), directory.path().join("a.key"));
    key.create_new(&file).expect("the file is new");
    let service = ServiceBuilder::new("shop").key(&file);
    let service = service.port(PortBuilder::new(80).backend("127.0.0.1:8080"));
    let config = ConfigBuilder::new(directory.path().join("state")).service(service);
    let config = config.build().expect("it is valid");
    let request = Request {
        directory: directory.path().join("stack"),
        daemons: Some(1),
        cpus: vec![0],
        debian: false,
        extra: String::new(),
    };
    let report = generate(&config, &request).expect("the stack is made");
    assert_eq!(report.onions, [key.onion_address().to_string()]);
    let again = generate(&config, &request).expect_err("the directory has files");
    assert!(matches!(again, GenerateError::NotEmpty { .. }), "{again}");
    assert!(again.to_string().contains("stack is not empty"), "{again}");
}
