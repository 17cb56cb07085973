//! What a process waits for after SIGTERM.

use std::io::{Read as _, Write as _};
use std::sync::mpsc;
use std::time::Duration;

use kit::{Config, Signal, backend, echoes, fresh_user, pause, reaches, send_signal};

use crate::clients::authorized;
use crate::scene::{
    NATIVE, PRIVATE, Steps as _, client, echoing, lab, newcomer, side_by_side, start,
};

#[test]
fn new_clients_are_served_until_the_streams_from_before_the_signal_have_ended() {
    let service = start(&echoing().with("drain_s = 300"));
    let mut early = service.open();
    service.signal(Signal::SIGTERM);
    service.wait_for_state("draining", 30);
    pause(Duration::from_secs(4));
    assert!(service.ended().is_none(), "{}", service.log());
    assert!((0..5).all(|_| reaches(client(), &service.onion)), "{}", service.log());
    let mut late = service.open();
    assert!(echoes(&mut early, 1000) && echoes(&mut late, 1000));
    drop(early);
    assert!(service.wait(60).success(), "the late stream does not keep it");
}

#[test]
fn a_stopping_process_takes_changes_of_its_clients_and_ends_after_drain_s() {
    let service = echoing().with("drain_s = 20").with(PRIVATE).start(lab());
    let alice = authorized(&service.ask("client add alice"));
    let _idle = service.wait_until("the client is served", 120, || {
        alice.control().ok()?.fetch_descriptor(&service.onion).ok()?;
        alice.stream(&service.onion, 80, &fresh_user()).ok()
    });
    service.signal(Signal::SIGTERM);
    service.wait_for_state("draining", 30);
    service.ask("client remove alice --keep-circuits");
    assert_eq!(service.main()["clients"]["count"], 0);
    assert!(service.wait(60).success(), "an idle stream keeps it for drain_s only");
}

#[test]
fn a_drain_waits_until_a_stalled_client_has_acknowledged_its_body() {
    /// More than a SENDME acknowledges, and less than the first window.
    static BODY: [u8; 55_000] = [7; 55_000];
    side_by_side([false, true], |serves_new| {
        let client = newcomer("stalled");
        let (accepted, connections) = mpsc::sync_channel(1);
        let config = Config::new().backends([backend(move |stream| drop(accepted.send(stream)))]);
        let lines = format!("drain_s = 300\ndrain_serves_new = {serves_new}");
        let service = config.with(NATIVE).with(lines).start(lab());
        let mut stream = service.expect(client.stream(&service.onion, 80, &fresh_user()));
        send_signal(client.pid(), Signal::SIGSTOP);
        connections.recv().expect("the stream is open").write_all(&BODY).expect("there is room");
        service.signal(Signal::SIGTERM);
        pause(Duration::from_secs(6));
        let ended = service.ended();
        send_signal(client.pid(), Signal::SIGCONT);
        assert!(ended.is_none(), "{}", service.log());
        let mut body = Vec::new();
        stream.read_to_end(&mut body).expect("the stream ends in order");
        assert!(body == BODY && service.wait(60).success());
    });
}
