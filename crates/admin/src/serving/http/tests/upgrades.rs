//! What the dashboard of an upgrade's new process gets from the old process.

use std::io::Write as _;
use std::os::unix::net::UnixStream;
use std::sync::Arc;
use std::time::Duration;

use rustbalance_types::clock;
use serde_json::json;

use crate::serving::http::Dashboard;
use crate::serving::http::site::Site;
use crate::serving::http::token::{ADMIN_TOKEN, Token};
use crate::serving::tests::SampleProcess;

#[tokio::test]
async fn the_last_counts_pass_and_so_do_logins_unless_the_token_was_replaced() {
    for is_replaced in [false, true] {
        let directory = tempfile::tempdir().expect("a temporary directory");
        let process = Arc::new(SampleProcess::default());
        let [old, new] = [Arc::clone(&process), Arc::default()]
            .map(|process| Dashboard::new(process, directory.path()));
        let start =
            |dashboard| Site::new(([127, 0, 0, 1], 0).into(), dashboard).expect("it is ours");
        let key = Token::parse(&start(&old).logins.begin(None, clock::now())).expect("a token");
        if is_replaced {
            std::fs::remove_file(directory.path().join(ADMIN_TOKEN)).expect("it was made");
        }
        start(&new);

        let (mut near, far) = UnixStream::pair().expect("the system has sockets");
        near.set_nonblocking(true).and(far.set_nonblocking(true)).expect("they are sockets");
        near.write_all(b"{\"of_a_later_release\":1}\n").expect("there is room");
        old.pass_logins(&near).expect("there is room");
        *process.introductions.lock() = 3;
        let mut passing = Box::pin(old.pass_counts(near));
        let waited = tokio::time::timeout(Duration::from_millis(10), &mut passing).await;
        waited.expect_err("it sends until it is dropped");
        *process.introductions.lock() = 7;
        drop(passing);

        let far = tokio::net::UnixStream::from_std(far).expect("a runtime runs");
        new.receive(far).await.expect("the connection has ended in good order");
        assert_eq!(new.logins.touch(&key, clock::now()).is_none(), is_replaced);
        let counts = json!(new.history.lock().take_counts());
        assert_eq!(counts["process"][0][1][0], 7, "{counts}");
        std::fs::remove_file(directory.path().join(ADMIN_TOKEN)).expect("it was made");
        assert!(start(&new).logins.touch(&key, clock::now()).is_none(), "a later token ends it");
    }
}
