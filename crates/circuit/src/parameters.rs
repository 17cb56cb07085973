//! The consensus's parameters for flow control (param-spec; proposal 324).

/// The flow-control parameters between the service and one client, on the circuit's virtual hop.
/// Windows and thresholds are in cells.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Parameters {
    /// `circwindow`: the window without congestion control.
    pub fixed_window: u32,
    /// The parameters of congestion control. `None` if the client has not asked for congestion
    /// control, or `cc_alg` is not Vegas.
    pub vegas: Option<VegasParameters>,
}

/// The consensus parameters `cc_*` of Vegas congestion control. Where the consensus has one value
/// for exits and another for onion services, the field holds the value for onion services.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[expect(missing_docs, reason = "each field has the name of its parameter")]
pub struct VegasParameters {
    pub sendme_inc: u32,
    pub cwnd_init: u32,
    pub cwnd_min: u32,
    pub cwnd_max: u32,
    pub cwnd_inc: u32,
    pub cwnd_inc_rate: u32,
    pub cwnd_inc_pct_ss: u32,
    pub cwnd_full_gap: u32,
    pub cwnd_full_minpct: u32,
    pub cwnd_full_per_cwnd: bool,
    pub ss_max: u32,
    pub sscap: u32,
    pub alpha: u32,
    pub beta: u32,
    pub gamma: u32,
    pub delta: u32,
    pub ewma_cwnd_pct: u32,
    pub ewma_max: u32,
    pub ewma_ss: u32,
    pub rtt_reset_pct: u32,
    pub xoff_client: u32,
    pub xoff_exit: u32,
    pub xon_rate: u32,
}

impl VegasParameters {
    /// The values of the public Tor network, for tests and benchmarks.
    pub const PUBLIC_NETWORK: VegasParameters = VegasParameters {
        sendme_inc: 31,
        cwnd_init: 124,
        cwnd_min: 124,
        cwnd_max: i32::MAX.unsigned_abs(),
        cwnd_inc: 1,
        cwnd_inc_rate: 31,
        cwnd_inc_pct_ss: 100,
        cwnd_full_gap: 4,
        cwnd_full_minpct: 25,
        cwnd_full_per_cwnd: true,
        ss_max: 5000,
        sscap: 475,
        alpha: 186,
        beta: 372,
        gamma: 248,
        delta: 434,
        ewma_cwnd_pct: 50,
        ewma_max: 10,
        ewma_ss: 2,
        rtt_reset_pct: 100,
        xoff_client: 500,
        xoff_exit: 500,
        xon_rate: 500,
    };
}
