//! The answer, byte for byte, and a socket that writes it to each client that connects.

use std::io::Read as _;
use std::os::unix::net::UnixStream;

use rustbalance_status::{Engine, FullStatus};

use super::{answer, serve};
use crate::PathState;
use crate::serving::tests::SampleProcess;
use crate::serving::tests::sample;

/// A service with a remote instance that was seen, one that was not, and one in this process.
fn status() -> FullStatus {
    let mut status = sample();
    let service = &mut status.services[0];
    let published = service.descriptors[0].clone();
    let descriptor = |period, at: &str| {
        let mut descriptor = published.clone();
        descriptor.period = period;
        descriptor.published_at = at.to_owned();
        descriptor
    };
    // In whatever order they are: the earlier period is OnionBalance's first.
    service.descriptors =
        vec![descriptor(8, "2026-11-28T03:00:01Z"), descriptor(7, "2026-11-28T03:00:00Z")];
    let instance = service.instances[0].clone();
    let mut seen = instance.clone();
    seen.engine = Engine::Remote;
    seen.address = Some("seen.onion".to_owned());
    seen.intro_points = 3;
    seen.received_at = Some("2026-11-28T02:59:59Z".to_owned());
    seen.changed_at = Some("2026-11-27T12:00:00Z".to_owned());
    let mut unseen = seen.clone();
    unseen.address = Some("unseen.onion".to_owned());
    unseen.received_at = None;
    unseen.changed_at = None;
    let mut here = seen.clone();
    here.engine = Engine::Arti;
    here.address = None;
    service.instances = vec![seen, unseen, here];
    service.onion = "service.onion".to_owned();
    status.services.truncate(1);
    status
}

#[test]
fn the_answer_is_onionbalances_byte_for_byte() {
    let text = String::from_utf8(answer(&status())).expect("JSON is UTF-8");
    assert_eq!(
        text,
        "{\"services\": [{\"instances\": [{\"descriptorReceived\": \"2026-11-28 02:59:59\", \
         \"introPointsNum\": 3, \"introSetModified\": \"2026-11-27 12:00:00\", \
         \"onionAddress\": \"seen.onion\"}, {\"onionAddress\": \"unseen.onion\", \
         \"received\": null}], \"onionAddress\": \"service.onion\", \
         \"publishAttemptFirstDescriptor\": \"2026-11-28 03:00:00\", \
         \"publishAttemptSecondDescriptor\": \"2026-11-28 03:00:01\"}]}"
    );
}

#[test]
fn before_the_first_publication_there_is_no_time() {
    let mut status = status();
    status.services[0].descriptors.clear();
    status.services[0].instances.clear();
    let text = String::from_utf8(answer(&status)).expect("JSON is UTF-8");
    assert_eq!(
        text,
        "{\"services\": [{\"instances\": [], \"onionAddress\": \"service.onion\", \
         \"publishAttemptFirstDescriptor\": null, \"publishAttemptSecondDescriptor\": null}]}"
    );
}

/// Proves that each client that connects gets the answer without a request, as often as it
/// connects, and that the connection ends then.
#[test]
fn whoever_connects_is_told_and_the_connection_ends() {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let path = directory.path().join("control");
    let driver = tokio::runtime::Builder::new_current_thread().enable_all().build();
    driver.expect("a driver").block_on(async {
        let process = SampleProcess::default();
        let mut served = std::pin::pin!(serve(
            &path,
            PathState::Free,
            &process,
            tokio::sync::watch::channel(()).1
        ));
        // One poll binds the socket, or says why not.
        tokio::select! {
            biased;
            ended = &mut served => ended.expect("the socket can be made"),
            () = tokio::task::yield_now() => {}
        }
        let path = path.clone();
        let asked = tokio::task::spawn_blocking(move || {
            for _ in 0..3 {
                let mut told = Vec::new();
                let mut stream = UnixStream::connect(&path).expect("it listens");
                stream.read_to_end(&mut told).expect("it ends");
                assert_eq!(told, answer(&sample()));
            }
        });
        tokio::select! {
            _ = &mut served => panic!("it has ended"),
            answer = asked => answer.expect("no panic"),
        }
    });
}
