//! Makes a seed decide all chance in a run. Raft's timeouts, tokio's `select!` and the order of
//! hash tables all begin with the C library's `getrandom`, so this program has its own.

use std::cell::Cell;
use std::time::Duration;

use tracing_subscriber::filter::Targets;
use tracing_subscriber::fmt::format::Writer;
use tracing_subscriber::layer::SubscriberExt as _;
use tracing_subscriber::util::SubscriberInitExt as _;

thread_local! {
    static STATE: Cell<u64> = const { Cell::new(0) };
}

/// Runs `work` on a new thread, all of whose random numbers follow from `seed`.
pub(crate) fn with_seed<T: Send>(seed: u64, work: impl FnOnce() -> T + Send) -> T {
    log_if_asked();
    std::thread::scope(|scope| {
        let seeded = || {
            STATE.set(seed);
            work()
        };
        // Without optimisation, the futures of a node are large.
        let thread = std::thread::Builder::new().stack_size(64 << 20).spawn_scoped(scope, seeded);
        let result = thread.expect("a thread can be started").join();
        result.unwrap_or_else(|panic| std::panic::resume_unwind(panic))
    })
}

/// A filter with hash tables would change the run.
fn log_if_asked() {
    let Ok(filter) = std::env::var("RUSTBALANCE_LOG") else { return };
    let timer: fn(&mut Writer<'_>) -> std::fmt::Result =
        |writer| write!(writer, "{:8.2}", crate::world::now().as_secs_f64());
    let lines = tracing_subscriber::fmt::layer().with_timer(timer).with_ansi(false);
    let targets: Targets =
        format!("turmoil=info,liveness=info,{filter}").parse().expect("a filter");
    let _ = tracing_subscriber::registry().with(targets).with(lines).try_init();
}

/// Returns a random time between so many milliseconds.
pub(crate) fn ms(range: std::ops::RangeInclusive<u64>) -> Duration {
    Duration::from_millis(rand::random_range(range))
}

/// SplitMix64.
fn next_byte() -> u8 {
    let mut word = STATE.get().wrapping_add(0x9e37_79b9_7f4a_7c15);
    STATE.set(word);
    word = (word ^ (word >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    word = (word ^ (word >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    (word >> 56) as u8
}

/// # Safety
/// `buffer` must be valid for writing `length` bytes, as getrandom(2) demands.
#[expect(unsafe_code, reason = "replaces a function of the C library")]
#[unsafe(no_mangle)]
unsafe extern "C" fn getrandom(buffer: *mut u8, length: usize, _flags: u32) -> isize {
    for at in 0..length {
        // SAFETY: `at` is below `length`, and the caller may write that many bytes.
        unsafe { buffer.add(at).write(next_byte()) };
    }
    length.cast_signed()
}
