//! Converts the directory's relays and consensus parameters to the types of the circuit engine.
//! Handshakes and parameters are chosen exactly as arti chooses them, so that a relay cannot tell
//! the engine's circuits from arti's.

use rustbalance_circuit::handshake::{HandshakeKind, RelayKeys};
use rustbalance_circuit::{Hop, Parameters, VegasParameters};
use tor_bytes::Writer as _;
use tor_linkspec::{CircTarget, LinkSpecType};
use tor_netdir::params::NetParameters;
use tor_protover::named;

use crate::virtual_hop::VEGAS;

/// Returns the keys, handshake and link specifiers with which a circuit is extended to `relay`;
/// `None` if they are incomplete or cannot be encoded.
pub(super) fn hop(relay: &impl CircTarget, params: &NetParameters) -> Option<Hop> {
    let supports = |protocol| relay.protovers().supports_named_subver(protocol);
    let handshake = if !supports(named::RELAY_NTORV3) || relay.ed_identity().is_none() {
        HandshakeKind::Ntor
    } else if params.cc_alg.get() != VEGAS || !supports(named::FLOWCTRL_CC) {
        HandshakeKind::NtorV3
    } else if supports(named::RELAY_NEGOTIATE_SUBPROTO) && supports(named::RELAY_CRYPT_CGO) {
        HandshakeKind::NtorV3Cgo
    } else {
        HandshakeKind::NtorV3Congestion
    };
    let mut specifiers = relay.linkspecs().ok()?;
    if !bool::from(params.extend_by_ed25519_id) {
        specifiers.retain(|specifier| specifier.lstype() != LinkSpecType::ED25519ID);
    }
    let mut link_specifiers = vec![u8::try_from(specifiers.len()).ok()?];
    specifiers.iter().try_for_each(|specifier| link_specifiers.write(specifier)).ok()?;
    let keys = RelayKeys {
        ed_identity: relay.ed_identity().map_or([0; 32], |identity| (*identity).into()),
        rsa_identity: relay.rsa_identity()?.as_bytes().try_into().ok()?,
        ntor_key: *relay.ntor_onion_key().as_bytes(),
    };
    let sendme_inc = u8::try_from(params.cc_sendme_inc.get()).ok()?;
    Some(Hop { keys, handshake, link_specifiers, sendme_inc })
}

/// Returns the flow-control parameters for the virtual hop between service and client.
/// `congestion_control` is whether the client has asked for congestion control.
///
/// `is_direct` means that the service's side of the circuit has only one hop (single onion mode).
/// The whole circuit is then about as long as one to an exit, so it gets the Vegas parameters of
/// exit circuits, as in C tor.
pub(super) fn parameters(
    params: &NetParameters,
    congestion_control: bool,
    is_direct: bool,
) -> Parameters {
    let mut vegas = VegasParameters {
        sendme_inc: params.cc_sendme_inc.get_u32(),
        cwnd_init: params.cc_cwnd_init.get_u32(),
        cwnd_min: params.cc_cwnd_min.get_u32(),
        cwnd_max: params.cc_cwnd_max.get_u32(),
        cwnd_inc: params.cc_cwnd_inc.get_u32(),
        cwnd_inc_rate: params.cc_cwnd_inc_rate.get_u32(),
        cwnd_inc_pct_ss: params.cc_cwnd_inc_pct_ss.as_percent().get_u32(),
        cwnd_full_gap: params.cc_cwnd_full_gap.get_u32(),
        cwnd_full_minpct: params.cc_cwnd_full_minpct.as_percent().get_u32(),
        cwnd_full_per_cwnd: params.cc_cwnd_full_per_cwnd.get() != 0,
        ss_max: params.cc_ss_max.get_u32(),
        sscap: params.cc_vegas_sscap_onion.get_u32(),
        alpha: params.cc_vegas_alpha_onion.get_u32(),
        beta: params.cc_vegas_beta_onion.get_u32(),
        gamma: params.cc_vegas_gamma_onion.get_u32(),
        delta: params.cc_vegas_delta_onion.get_u32(),
        ewma_cwnd_pct: params.cc_ewma_cwnd_pct.as_percent().get_u32(),
        ewma_max: params.cc_ewma_max.get_u32(),
        ewma_ss: params.cc_ewma_ss.get_u32(),
        rtt_reset_pct: params.cc_rtt_reset_pct.as_percent().get_u32(),
        xoff_client: params.cc_xoff_client.get_u32(),
        xoff_exit: params.cc_xoff_exit.get_u32(),
        xon_rate: params.cc_xon_rate.get_u32(),
    };
    if is_direct {
        vegas.sscap = params.cc_vegas_sscap_exit.get_u32();
        vegas.alpha = params.cc_vegas_alpha_exit.get_u32();
        vegas.beta = params.cc_vegas_beta_exit.get_u32();
        vegas.gamma = params.cc_vegas_gamma_exit.get_u32();
        vegas.delta = params.cc_vegas_delta_exit.get_u32();
    }
    Parameters {
        fixed_window: params.circuit_window.get_u32(),
        vegas: (congestion_control && params.cc_alg.get() == VEGAS).then_some(vegas),
    }
}
