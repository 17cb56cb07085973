//! The server with a process in memory, for what C tor cannot be asked or does differently.
//! `tests/no_network/control_port.rs` compares the other replies with C tor's.

use std::pin::pin;
use std::task::{Context, Waker};

use rustbalance_types::log_book::Entries;
use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader};

use crate::fuzzing::{MockProcess, SERVICE_IDS, address, secrets};
use crate::limits::{CONTROL_CONNECTIONS_MAX, CONTROL_EVENTS_MAX, CONTROL_LINE_BYTES_MAX};
use crate::session::{ControlSession, OnionOwners};
use crate::{ControlEvent, ControlServer, ListedOnion, NetworkState, UploadEvent, UploadStage};

const LOGIN: &str = "AUTHENTICATE \"pw\"\n";

/// The replies to a script, after whose end the controller sends nothing more.
async fn replies(process: &MockProcess, script: &str) -> String {
    let server = ControlServer::new(process);
    let mut written = Vec::new();
    let stream = tokio::io::join(script.as_bytes(), &mut written);
    server.serve(server.slot().await, stream, &secrets()).await;
    String::from_utf8(written).expect("replies are text")
}

/// An event about an upload for the first service.
fn upload(stage: UploadStage) -> ControlEvent {
    ControlEvent::Upload(UploadEvent {
        address: address(SERVICE_IDS[0]),
        hsdir: [0xab; 20],
        nickname: "relay".to_owned(),
        hsdir_index: [0xcd; 32],
        blinded_key: [0; 32],
        stage,
    })
}

#[tokio::test]
async fn every_argument_of_add_onion_reaches_the_process() {
    let process = MockProcess::new();
    let client = "QUQPACMJGCTVI5ELPXOLIPXXLIG36OQNEY4BV5HLUSUY5KU3JZVA";
    let script = format!(
        "AUTHENTICATE {}\nADD_ONION NEW:BEST Port=80 Port=80,81 Port=82,::1 Port=83,[::1]:84 \
         Port=85,localhost:86 Port=87,unix:/a MaxStreams=3 PoWDefensesEnabled=1 PoWQueueRate=4 \
         PoWQueueBurst=5 ClientAuthV3={client} Flags=V3Auth,Detach,MaxStreamsCloseCircuit\n\
         ADD_ONION NEW:BEST Port=1,App.Internal Port=2,app.internal:3 \
         Flags=Detach,PoWDefensesEnabled\n",
        "63".repeat(32)
    );
    replies(&process, &script).await;
    let calls = &process.state().calls;
    let ports = "[(80, Tcp(127.0.0.1:80)), (80, Tcp(127.0.0.1:81)), (82, Tcp([::1]:82)), \
                 (83, Tcp([::1]:84)), (85, Tcp(127.0.0.1:86)), (87, Unix(\"/a\"))]";
    let rest = "is_detached: true, streams_max: 3, closes_circuit: true, has_pow: Some(true), \
                pow_queue_rate: Some(4), pow_queue_burst: Some(5)";
    for part in [ports, "clients: [ClientKey([133, 32, ", rest] {
        assert!(calls[0].contains(part), "{part}: {calls:?}");
    }
    let names = "[(1, Name(\"app.internal\", 1)), (2, Name(\"app.internal\", 3))]";
    assert!(calls[1].contains("has_pow: Some(true)") && calls[1].contains(names), "{calls:?}");
}

#[tokio::test]
async fn what_the_process_would_not_do_as_asked_is_refused() {
    let process = MockProcess::new();
    process.state().is_single_onion = true;
    let add = "ADD_ONION NEW:BEST Flags=NonAnonymous";
    for (command, refusal) in [
        (&*format!("{add} Port=80,unix:/a"), "512 Invalid VIRTPORT/TARGET: a unix socket needs"),
        (&format!("{add} Port=80,example.org:80"), "512 Invalid VIRTPORT/TARGET: [control] allow"),
        (&format!("{add} Port=80,app.internal:0"), "512 Invalid VIRTPORT/TARGET\r"),
        (&format!("{add} Port=80 Flags=V3Auth ClientAuthV3={}", "A".repeat(52)), "512 Cannot"),
        ("ADD_ONION NEW:BEST Port=80", "512 Tor is in non-anonymous hidden service mode"),
        ("CLOSECIRCUIT 7 IfUnused", "552 Unrecognized flag"),
        ("SETCONF HiddenServiceDir=/a", "510 Unrecognized command \"SETCONF\""),
        ("+LOADCONF\nCLOSECIRCUIT 7\n.", "510 Unrecognized command \"+LOADCONF\""),
        ("SETEVENTS HS_DESC CIRC_BW", "552 Unrecognized event \"CIRC_BW\""),
        ("GETCONF DataDirectory", "552 Unrecognized configuration key"),
        ("SIGNAL SHUTDOWN", "552 Unrecognized signal code"),
        (&format!("GETINFO{}", " version".repeat(65)), "512 Bad arguments to GETINFO"),
        (&"x".repeat(CONTROL_LINE_BYTES_MAX), "500 Line too long."),
    ] {
        let text = replies(&process, &format!("{LOGIN}{command}\n")).await;
        assert!(text.starts_with(&format!("250 OK\r\n{refusal}")), "{text}");
        assert_eq!(text.lines().count(), 2, "{text}");
    }
    assert_eq!(process.state().calls, [""; 0]);
}

#[tokio::test]
async fn commands_count_when_the_controller_has_closed_without_reading() {
    let process = MockProcess::new();
    let server = ControlServer::new(&process);
    let (mut controller, stream) = tokio::io::duplex(1024);
    controller.write_all(b"authenticate \"pw\"\nclosecircuit 7\n").await.expect("there is room");
    drop(controller);
    server.serve(server.slot().await, stream, &secrets()).await;
    assert_eq!(process.state().calls, ["close 7"]);
}

#[tokio::test]
async fn a_service_ends_with_its_connection_also_after_a_refused_removal() {
    let process = MockProcess::new();
    process.state().removals_to_refuse = 1;
    let add = "ADD_ONION NEW:BEST Port=80";
    replies(&process, &format!("{LOGIN}{add}\n{add} Flags=Detach\n")).await;
    let left = Vec::from_iter(process.state().services.iter().map(|service| service.address));
    assert_eq!(left, [address(SERVICE_IDS[1])]);
}

#[tokio::test]
async fn an_address_belongs_to_the_connection_that_has_added_it_last() {
    let process = &MockProcess::new();
    let secrets = secrets();
    let owners = OnionOwners::default();
    let mut sessions =
        [0, 1].map(|number| ControlSession::new(&process, &secrets, &owners, number));
    for session in &mut sessions {
        // As `rustbalance service remove` does.
        process.state().services.clear();
        session.answer(LOGIN.as_bytes()).await;
        session.answer(b"ADD_ONION NEW:BEST Port=80").await;
    }
    let refusal = sessions[0].answer(format!("DEL_ONION {}", SERVICE_IDS[0]).as_bytes()).await;
    assert_eq!(*refusal.expect("it is answered").text, "552 Unknown Onion Service id\r\n");
    for (session, left) in sessions.iter().zip([1, 0]) {
        assert!(session.remove_owned_services().await);
        assert_eq!(process.state().services.len(), left);
    }
}

/// The pipe is so small that the old server pauses in the middle of a reply, with commands unread.
#[tokio::test]
async fn a_paused_connection_goes_on_in_another_process_with_its_bytes_events_and_services() {
    let [old, new] = [(); 2].map(|()| MockProcess::new());
    let secrets = secrets();
    let old_server = ControlServer::new(&old);
    let (mut commands, commands_end) = tokio::io::duplex(1024);
    let (replies, replies_end) = tokio::io::duplex(16);
    let mut stream = tokio::io::join(commands_end, replies_end);
    let mut replies = BufReader::new(replies).lines();
    let script = format!(
        "{LOGIN}SETEVENTS HS_DESC\nADD_ONION NEW:BEST Port=80 Flags=DiscardPK\nCLOSECIRCUIT 7\nGET"
    );
    commands.write_all(script.as_bytes()).await.expect("there is room");
    let mut next = async || replies.next_line().await.expect("it is in memory").expect("a line");
    let slot = old_server.slot().await;
    let (state, ()) = tokio::join!(old_server.serve(slot, &mut stream, &secrets), async {
        assert_eq!([next().await, next().await], ["250 OK"; 2]);
        while old.state().services.is_empty() {
            tokio::task::yield_now().await;
        }
        old_server.pause();
    });
    assert_eq!(old.state().calls.len(), 1, "the service stays, and no circuit is closed");

    let bound = |id| ListedOnion { address: address(id), is_detached: false };
    new.state().services = SERVICE_IDS.map(bound).to_vec();
    let server = ControlServer::new(&new);
    let missed = [ControlEvent::Liveness(true), upload(UploadStage::Accepted)];
    let adopted = server.adopt(&state.expect("it has paused"), &missed).expect("a state");
    server.remove_unclaimed_services(&secrets).await;
    assert_eq!(new.state().calls, [format!("remove {}.onion", SERVICE_IDS[1])]);
    commands.write_all(b"INFO onions/current\nQUIT\n").await.expect("there is room");
    let id = SERVICE_IDS[0];
    let expected = format!(
        "250-ServiceID={id}\n250 OK\n650 HS_DESC UPLOADED {id} UNKNOWN ${}~relay\n250 OK\n\
         250-onions/current={id}\n250 OK\n250 closing connection",
        "AB".repeat(20)
    );
    let slot = server.slot().await;
    tokio::join!(server.resume(slot, &mut stream, &secrets, adopted), async {
        for line in expected.lines() {
            assert_eq!(next().await, line);
        }
    });
    assert_eq!(new.state().calls[1..], ["close 7".to_owned(), format!("remove {id}.onion")]);
}

#[tokio::test]
async fn a_change_waits_for_an_upgrade_and_other_commands_do_not() {
    let process = &MockProcess::new();
    let (secrets, owners) = (secrets(), OnionOwners::default());
    let mut session = ControlSession::new(&process, &secrets, &owners, 0);
    process.state().is_frozen = true;
    for line in [LOGIN, "GETINFO version"] {
        assert!(session.answer(line.as_bytes()).await.is_some(), "{line}");
    }
    let delete = format!("DEL_ONION {}", SERVICE_IDS[0]);
    for line in ["add_onion NEW:BEST Port=80", "SIGNAL RELOAD", &delete] {
        assert!(session.answer(line.as_bytes()).await.is_none(), "{line}");
    }
    assert_eq!(process.state().calls, [""; 0]);
}

#[tokio::test]
async fn a_slow_controller_gets_the_newest_events_until_the_server_pauses() {
    let process = MockProcess::new();
    let server = ControlServer::new(&process);
    let secrets = secrets();
    let (controller, stream) = tokio::io::duplex(1024);
    let controller = async {
        let mut controller = BufReader::new(controller);
        let script = format!("{LOGIN}SETEVENTS HS_DESC\n");
        controller.write_all(script.as_bytes()).await.expect("there is room");
        controller.read_exact(&mut [0; 2 * "250 OK\r\n".len()]).await.expect("two replies");
        let ends = [UploadStage::Accepted, UploadStage::Refused, UploadStage::Failed];
        for stage in [UploadStage::Begun; CONTROL_EVENTS_MAX].into_iter().chain(ends) {
            process.events.send(upload(stage)).expect("the session has subscribed");
        }
        let mut lines = controller.lines();
        let mut events = Vec::new();
        while let Some(line) = lines.next_line().await.expect("the stream is in memory") {
            if line.ends_with("UNEXPECTED") {
                server.pause();
            }
            events.push(line);
        }
        events
    };
    let (_, events) = tokio::join!(server.serve(server.slot().await, stream, &secrets), controller);
    let place = format!("{} UNKNOWN ${}~relay", SERVICE_IDS[0], "AB".repeat(20));
    let newest = [
        format!("650 HS_DESC UPLOAD {place} {} HSDIR_INDEX={}", "A".repeat(43), "CD".repeat(32)),
        format!("650 HS_DESC UPLOADED {place}"),
        format!("650 HS_DESC FAILED {place} REASON=UPLOAD_REJECTED"),
        format!("650 HS_DESC FAILED {place} REASON=UNEXPECTED"),
    ];
    assert_eq!(events[CONTROL_EVENTS_MAX - 4..], newest);
}

#[tokio::test]
async fn the_state_of_the_network_is_told_in_tors_words() {
    let process = MockProcess::new();
    let keys = "status/bootstrap-phase status/circuit-established network-liveness";
    for (bootstrap_percent, is_live, phase, has_circuits, liveness) in [
        (40, true, "40 TAG=loading_descriptors SUMMARY=\"Loading relay descriptors\"", 0, "up"),
        (100, true, "100 TAG=done SUMMARY=\"Done\"", 1, "up"),
        (100, false, "100 TAG=done SUMMARY=\"Done\"", 0, "down"),
    ] {
        process.state().network = NetworkState { bootstrap_percent, is_live };
        let expected = format!(
            "250 OK\r\n250-status/bootstrap-phase=NOTICE BOOTSTRAP PROGRESS={phase}\r\n\
             250-status/circuit-established={has_circuits}\r\n\
             250-network-liveness={liveness}\r\n250 OK\r\n"
        );
        assert_eq!(replies(&process, &format!("{LOGIN}GETINFO {keys}\n")).await, expected);
    }
}

#[tokio::test]
async fn a_controller_gets_only_its_events_and_a_line_of_the_log_stays_one_line() {
    let process = MockProcess::new();
    let server = ControlServer::new(&process);
    let secrets = secrets();
    let (mut controller, stream) = tokio::io::duplex(1024);
    let controller = async {
        let script = format!("{LOGIN}SETEVENTS circ STATUS_CLIENT WARN\n");
        controller.write_all(script.as_bytes()).await.expect("there is room");
        controller.read_exact(&mut [0; 2 * "250 OK\r\n".len()]).await.expect("two replies");
        let log = Entries::new();
        log.add(tracing::Level::INFO, None, "not wanted");
        log.add(tracing::Level::WARN, None, &format!("{}.onion\r\n250 OK", SERVICE_IDS[0]));
        let ready = NetworkState { bootstrap_percent: 100, is_live: true };
        let log = log.after(0).into_iter().map(ControlEvent::Log);
        for event in ready.events_since(NetworkState::default()).into_iter().chain(log) {
            process.events.send(event).expect("the session has subscribed");
        }
        let mut lines = BufReader::new(controller).lines();
        for expected in [
            "650 STATUS_CLIENT NOTICE BOOTSTRAP PROGRESS=100 TAG=done SUMMARY=\"Done\"",
            "650 STATUS_CLIENT NOTICE CIRCUIT_ESTABLISHED",
            "650 WARN [redacted].onion  250 OK",
        ] {
            assert_eq!(
                lines.next_line().await.expect("it is in memory").as_deref(),
                Some(expected)
            );
        }
    };
    tokio::join!(server.serve(server.slot().await, stream, &secrets), controller);
}

#[tokio::test]
async fn a_further_connection_waits_for_a_slot_and_a_failed_login_keeps_its_slot() {
    let process = MockProcess::new();
    let server = ControlServer::new(&process);
    let secrets = secrets();
    let mut slots = Vec::new();
    for _ in 0..CONTROL_CONNECTIONS_MAX {
        slots.push(tokio::task::unconstrained(server.slot()).await);
    }
    let (mut controller, stream) = tokio::io::duplex(1024);
    controller.write_all(b"AUTHENTICATE \"guess\"\n").await.expect("there is room");
    let mut served = pin!(server.serve(slots.pop().expect("a slot"), stream, &secrets));
    let mut refusal = String::new();
    tokio::select! {
        biased;
        read = controller.read_to_string(&mut refusal) => read.expect("the stream is in memory"),
        _ = &mut served => panic!("the slot was given back at once"),
    };
    assert!(refusal.starts_with("515 "), "{refusal}");
    let mut next = pin!(server.slot());
    assert!(next.as_mut().poll(&mut Context::from_waker(Waker::noop())).is_pending());
    served.await;
    next.await;
}
