//! The terms of a virtual hop, the layer between a service and its client, for either end and on
//! both circuit engines.

use tor_netdir::params::{FromInt32Saturating, NetParameters};
use tor_protover::Protocols;

use crate::window_cap::WindowCap;

/// The value of the consensus parameter `cc_alg` that selects Vegas congestion control.
pub const VEGAS: i32 = 2;

/// Returns the capabilities of the virtual hop: congestion control if the client asked for it, and
/// nothing else. `RELAY_CRYPT_CGO` must never be among them, and we do not advertise it: tor-proto
/// 0.47 always uses `HsV3` encryption for the virtual hop, so the two ends would disagree.
pub fn capabilities(congestion_control: bool) -> Protocols {
    if congestion_control {
        [tor_protover::named::FLOWCTRL_CC].into_iter().collect()
    } else {
        Protocols::new()
    }
}

/// Returns the parameters of the virtual hop: those of the consensus, with the windows below `cap`,
/// and with C tor's default for slow start in place of arti's. The default matters, because the
/// public network's consensus does not set this parameter. By default, C tor grows its congestion
/// window by 100% in each round trip, and arti by 50%.
pub fn params(params: &NetParameters, cap: WindowCap) -> NetParameters {
    /// arti's default of `cc_cwnd_inc_pct_ss`.
    const ARTI_PERCENT: i32 = 50;
    /// C tor's default, `CWND_INC_PCT_SS_DFLT`.
    const C_TOR_PERCENT: i32 = 100;
    let mut params = params.clone();
    cap.apply(&mut params);
    if params.cc_cwnd_inc_pct_ss.as_percent().get() == ARTI_PERCENT {
        params.cc_cwnd_inc_pct_ss = FromInt32Saturating::from_saturating(C_TOR_PERCENT);
    }
    params
}

#[cfg(test)]
mod tests {
    #[test]
    fn slow_start_is_that_of_c_tor_unless_the_consensus_has_another() {
        let percent = |line: &str| {
            let params =
                super::NetParameters::from_map(&line.parse().expect("they are parameters"));
            super::params(&params, super::WindowCap::Overridden)
                .cc_cwnd_inc_pct_ss
                .as_percent()
                .get()
        };
        assert_eq!((percent("cc_alg=2"), percent("cc_cwnd_inc_pct_ss=75")), (100, 75));
    }
}
