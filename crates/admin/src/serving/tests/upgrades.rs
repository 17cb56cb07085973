//! The socket in an upgrade, and after one that has failed.

use std::os::unix::fs::MetadataExt as _;
use std::os::unix::net::{UnixListener, UnixStream};
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};

use futures::FutureExt as _;
use rustbalance_types::testing::wait_until;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::sync::watch;

use super::{place, serve};
use crate::{PathState, client};

/// Serve at `path` while `work` is done, which can say that the process goes on.
fn while_served(path: &Path, work: impl AsyncFnOnce(watch::Sender<()>)) {
    let driver = tokio::runtime::Builder::new_current_thread().enable_all().build();
    driver.expect("a driver").block_on(async {
        let (resume, resumed) = watch::channel(());
        tokio::select! {
            biased;
            ended = serve(path, PathState::Free, resumed) => {
                panic!("it has ended: {ended:?}")
            }
            () = work(resume) => {}
        }
    });
}

#[test]
fn a_command_that_comes_as_the_old_process_goes_on_is_answered() {
    let (_directory, path) = place();
    let inode = || std::fs::metadata(&path).expect("the socket is there").ino();
    while_served(&path, async |resume| {
        let before = inode();
        for _ in 0..20 {
            // It waits in the listener's queue.
            let waiting = UnixStream::connect(&path).expect("it listens");
            resume.send_replace(());
            waiting.set_nonblocking(true).expect("it is open");
            let mut waiting = tokio::net::UnixStream::from_std(waiting).expect("a driver runs");
            waiting.write_all(b"{\"command\":\"status\"}\n").await.expect("it is open");
            let mut answer = String::new();
            waiting.read_to_string(&mut answer).await.expect("it is answered");
            assert!(answer.contains("services"), "{answer}");
            assert_eq!(inode(), before);
        }
    });
}

#[test]
fn the_old_process_takes_the_place_of_a_socket_that_the_new_one_has_left_open() {
    let (_directory, path) = place();
    while_served(&path, async |resume| {
        std::fs::remove_file(&path).expect("the socket is there");
        let _of_the_new_one = UnixListener::bind(&path).expect("the path is free");
        let inode = |path: &Path| std::fs::metadata(path).expect("a socket is there").ino();
        let (other, path) = (inode(&path), path.clone());
        resume.send_replace(());
        let asked = tokio::task::spawn_blocking(move || {
            wait_until("it is ours", 30, || (inode(&path) != other).then_some(()))
                .expect("the socket is made again");
            client::status(&path).expect("it answers");
        });
        asked.await.expect("no panic");
    });
}

#[test]
fn the_path_is_never_empty_while_one_process_takes_it_from_another() {
    let (_directory, path) = place();
    let driver = tokio::runtime::Builder::new_current_thread().enable_all().build();
    let driver = driver.expect("a driver");
    let _entered = driver.enter();
    let bind = |place| {
        let mut served = Box::pin(serve(&path, place, watch::channel(()).1));
        assert!(served.as_mut().now_or_never().is_none(), "the socket cannot be made");
        served
    };
    let mut serving = vec![bind(PathState::Free)];
    let is_over = AtomicBool::new(false);
    let missed = std::thread::scope(|scope| {
        let looks = scope.spawn(|| {
            let looks = (0..20_000_000).take_while(|_| !is_over.load(Ordering::Relaxed));
            looks.filter(|_| !path.exists()).count()
        });
        for _ in 0..2000 {
            serving = vec![bind(PathState::Predecessor)];
        }
        is_over.store(true, Ordering::Relaxed);
        looks.join().expect("no panic")
    });
    assert_eq!(missed, 0);
    drop(serving);
    assert!(!path.exists(), "the last one has removed it");
}
