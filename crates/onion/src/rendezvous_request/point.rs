//! The rendezvous point that a client has chosen, and whether a circuit can end there.

use std::net::SocketAddr;

use rustbalance_types::ip;
use tor_linkspec::verbatim::VerbatimLinkSpecCircTarget;
use tor_linkspec::{EncodedLinkSpec, HasAddrs as _, LinkSpec, OwnedCircTarget};
use tor_llcrypto::pk::curve25519;
use tor_netdir::NetDir;

/// A rendezvous point, exactly as the client gave it.
pub(crate) struct RendezvousPoint {
    pub(crate) specifiers: Vec<EncodedLinkSpec>,
    pub(crate) ntor_key: curve25519::PublicKey,
}

impl RendezvousPoint {
    /// Returns the point as the last hop of a circuit; `None` if no circuit could end there.
    pub(crate) fn target(
        &self,
        netdir: &NetDir,
    ) -> Option<VerbatimLinkSpecCircTarget<OwnedCircTarget>> {
        netdir.circ_target_from_verbatim_linkspecs(&self.specifiers, &self.ntor_key).ok()
    }

    /// Returns the data core that owns the newest link (TLS connection) to this relay, if there is
    /// one. A single onion service prefers that core for the client.
    pub(crate) fn link_core(&self) -> Option<u16> {
        self.specifiers.iter().find_map(|specifier| match specifier.parse() {
            Ok(LinkSpec::Ed25519Id(relay)) => rustbalance_link::registry::link_core(&relay.into()),
            _ => None,
        })
    }

    /// Whether a circuit to the point can succeed. Relays extend circuits to private IP addresses
    /// only on a private network. So a private address is usable only if the consensus lists it for
    /// this relay, or if the operator has set `allows_local_addrs`.
    pub(crate) fn is_usable(&self, netdir: &NetDir, allows_local_addrs: bool) -> bool {
        let Some(target) = self.target(netdir) else { return false };
        let is_listed = |address| {
            netdir.by_ids(&target).is_some_and(|relay| relay.addrs().any(|addr| addr == address))
        };
        let is_reachable = |address| allows_local_addrs || is_public(address) || is_listed(address);
        *self.ntor_key.as_bytes() != [0; 32] && target.addrs().all(is_reachable)
    }
}

fn is_public(address: SocketAddr) -> bool {
    !ip::is_internal(address.ip()) && address.port() != 0
}

#[cfg(test)]
mod tests {
    use tor_linkspec::{CircTarget as _, OwnedCircTarget};
    use tor_netdir::testnet::construct_netdir;

    use super::RendezvousPoint;

    /// A point that no consensus lists.
    fn unlisted(address: &str, ntor_key: [u8; 32]) -> RendezvousPoint {
        let mut target = OwnedCircTarget::builder();
        target.ntor_onion_key(ntor_key.into()).protocols(tor_protover::Protocols::new());
        // arti requires an IPv4 address for every rendezvous point.
        let addrs =
            ["198.51.100.1:443", address].map(|text| text.parse().expect("an address")).into();
        target
            .chan_target()
            .addrs(addrs)
            .ed_identity([99; 32].into())
            .rsa_identity([99; 20].into());
        let target = target.build().expect("all fields are set");
        let specifiers = target.linkspecs().expect("valid link specifiers");
        RendezvousPoint { specifiers, ntor_key: ntor_key.into() }
    }

    #[test]
    fn a_private_address_and_an_empty_key_cost_no_circuit() {
        let netdir = construct_netdir().unwrap_if_sufficient().expect("a complete test network");
        for public in ["192.0.2.1:443", "100.128.0.1:443", "172.32.0.1:443", "[2001:db8::1]:443"] {
            assert!(unlisted(public, [7; 32]).is_usable(&netdir, false), "{public}");
            assert!(!unlisted(public, [0; 32]).is_usable(&netdir, true), "{public}");
        }
        let private = "10.0.0.1:1 127.0.0.1:1 172.16.0.1:1 192.168.0.1:1 169.254.0.1:1 0.0.0.1:1 \
            100.64.0.1:1 [::1]:1 [fd00::1]:1 [fe80::1]:1 [fec0::1]:1 [::ffff:10.0.0.1]:1 \
            192.0.2.1:0";
        for private in private.split(' ') {
            assert!(!unlisted(private, [7; 32]).is_usable(&netdir, false), "{private}");
            assert!(unlisted(private, [7; 32]).is_usable(&netdir, true), "{private}");
        }
        // The first relay of this network is at 0.0.0.3.
        let relay = netdir.relays().next().expect("the test network has relays");
        let specifiers = relay.linkspecs().expect("valid link specifiers");
        let listed = RendezvousPoint { specifiers, ntor_key: *relay.ntor_onion_key() };
        assert!(listed.is_usable(&netdir, false));
    }
}
