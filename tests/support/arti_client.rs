//! An arti client on the lab's network. arti knows an introduction point by its key: of two points
//! at one relay it uses both, where C tor uses the first alone (`hs_client.c`,
//! `find_desc_intro_point_by_legacy_id`). A lab has about as many relays as descriptors have
//! points.

use std::io;
use std::sync::Arc;
use std::time::{Duration, Instant};

use arti_client::config::BoolOrAuto;
use arti_client::{DataStream, IsolationToken, StreamPrefs, TorClient, TorClientConfig};
use rustbalance_lab::Lab;
use rustbalance_types::clock;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::time::{timeout, timeout_at};
use tor_config::sources::MustRead;
use tor_config::{ConfigurationSource, ConfigurationSources};
use tor_rtcompat::PreferredRuntime;

/// A user who shares no circuit with earlier users.
pub fn new_user() -> IsolationToken {
    IsolationToken::new()
}

/// Longest wait for an answer: arti itself gives a service's introduction points up later.
const FETCH_SECONDS_MAX: u64 = 90;

/// On loopback the client would learn to give a circuit up after 0.1 s, which a busy machine takes
/// for one. Round trips of the public network give it more than this.
const CIRCUIT_TIMEOUT: &str = "[override_net_params]\ncbtmintimeout = 1000";

/// A client with a thread of its own.
pub struct ArtiClient {
    /// What runs it.
    driver: tokio::runtime::Runtime,
    /// arti.
    client: Arc<TorClient<PreferredRuntime>>,
    /// Its files.
    _files: tempfile::TempDir,
}

/// A stream for blocking code. Dropping it sends END.
pub struct ArtiStream<'a> {
    /// The runtime of its client.
    driver: &'a tokio::runtime::Runtime,
    /// arti's stream.
    stream: DataStream,
    /// Reads fail from this time on.
    pub leaves_at: Instant,
}

impl io::Read for ArtiStream<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let read = async { timeout_at(self.leaves_at.into(), self.stream.read(buffer)).await };
        self.driver.block_on(read)?
    }
}

impl io::Write for ArtiStream<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.driver.block_on(self.stream.write_all(bytes))?;
        io::Write::flush(self).map(|()| bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        self.driver.block_on(self.stream.flush())
    }
}

/// Its configuration, from the tables that a service has for arti.
fn config(tables: &str, dir: &std::path::Path) -> TorClientConfig {
    let tables = tables.replace("[arti.", "[");
    let text = format!(
        "{tables}\n[storage]\ncache_dir = \"{0}/cache\"\nstate_dir = \"{0}/state\"\n\
         [storage.permissions]\ndangerously_trust_everyone = true\n",
        dir.display()
    );
    let mut sources = ConfigurationSources::new_empty();
    for text in [CIRCUIT_TIMEOUT.to_owned(), text] {
        sources.push_source(ConfigurationSource::from_verbatim(text), MustRead::MustRead);
    }
    let tree = sources.load().expect("the tables are TOML");
    tor_config::load::resolve_ignore_warnings(&tree).expect("the tables are arti's")
}

impl ArtiClient {
    /// One that has a directory.
    pub fn start(lab: &Lab) -> ArtiClient {
        ArtiClient::start_with(lab, "")
    }

    /// The same, with further tables below `[arti]`.
    pub fn start_with(lab: &Lab, tables: &str) -> ArtiClient {
        let files = tempfile::tempdir().expect("a temporary directory can be made");
        let config = config(&format!("{}\n{tables}", lab.arti_toml()), files.path());
        // The process's TLS provider, as every program with arti in it needs one.
        let _ = rustbalance_types::tls::provider().install_default();
        let driver = tokio::runtime::Runtime::new().expect("threads can be had");
        let client = driver.block_on(TorClient::create_bootstrapped(config));
        ArtiClient { driver, client: client.expect("arti bootstraps"), _files: files }
    }

    /// What a service answers to a GET, over a circuit that requests of this `user` alone share.
    pub fn fetch(&self, onion: &str, path: &str, user: IsolationToken) -> Result<Vec<u8>, String> {
        self.visit(onion, user, async |mut stream| {
            stream.write_all(format!("GET {path} HTTP/1.0\r\n\r\n").as_bytes()).await?;
            stream.flush().await?;
            // tor-proto 0.47 ends every stream with MISC, and reads MISC as an error itself: the
            // body is taken as it is, whatever the end looks like.
            let mut answer = Vec::new();
            let _ = stream.read_to_end(&mut answer).await;
            let head = answer.windows(4).position(|four| four == b"\r\n\r\n");
            head.map(|head| answer.split_off(head + 4)).ok_or_else(|| io::Error::other("no head"))
        })
    }

    /// Send bytes over a new circuit, and read as many meanwhile.
    pub fn echo(&self, onion: &str, bytes: &[u8]) -> Result<Vec<u8>, String> {
        self.visit(onion, new_user(), async |stream| {
            let ((mut reader, mut writer), mut back) = (stream.split(), vec![0; bytes.len()]);
            let send = async {
                writer.write_all(bytes).await?;
                writer.flush().await
            };
            tokio::try_join!(send, reader.read_exact(&mut back))?;
            Ok(back)
        })
    }

    /// Opens a stream to port 80, on the circuit of this `user`.
    pub fn stream(&self, onion: &str, user: IsolationToken) -> Result<ArtiStream<'_>, String> {
        let stream = self.visit(onion, user, async |stream| Ok(stream))?;
        let leaves_at = clock::now() + Duration::from_secs(FETCH_SECONDS_MAX);
        Ok(ArtiStream { driver: &self.driver, stream, leaves_at })
    }

    /// Open a stream to port 80, and use it.
    fn visit<T>(
        &self,
        onion: &str,
        user: IsolationToken,
        exchange: impl AsyncFnOnce(DataStream) -> io::Result<T>,
    ) -> Result<T, String> {
        let mut prefs = StreamPrefs::new();
        prefs.connect_to_onion_services(BoolOrAuto::Explicit(true));
        prefs.set_isolation(user);
        let fetched = async {
            let mut again = tokio::time::interval(Duration::from_millis(200));
            let stream = loop {
                again.tick().await;
                let stream = self.client.connect_with_prefs((onion, 80), &prefs).await;
                match stream.map_err(|error| format!("{error:?}")) {
                    // Its vanguards hear of the directory a moment after it does.
                    Err(error) if error.contains("BootstrapRequired") => {}
                    stream => break stream?,
                }
            };
            exchange(stream).await.map_err(|error| error.to_string())
        };
        let patience = Duration::from_secs(FETCH_SECONDS_MAX);
        let fetched = self.driver.block_on(async { timeout(patience, fetched).await });
        fetched.unwrap_or_else(|_| Err(format!("nothing came within {FETCH_SECONDS_MAX} s")))
    }
}
