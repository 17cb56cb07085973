//! What is taken from a descriptor that another service has signed.

use std::time::Duration;

use rustbalance_types::clock;
use rustbalance_vault::MasterKey;
use tor_linkspec::{EncodedLinkSpec, LinkSpecType};
use tor_netdir::params::NetParameters;
use tor_netdir::testnet::construct_netdir;
use tor_netdoc::doc::hsdesc::IntroPointDesc;

use super::{ForeignError, ForeignKeys, usable};
use crate::descriptor::period::PeriodKeys;
use crate::descriptor::tests::{period, point};
use crate::descriptor::{Offer, build};

/// `point` with other link specifiers.
fn with(point: &IntroPointDesc, specifiers: Vec<EncodedLinkSpec>) -> IntroPointDesc {
    IntroPointDesc::builder()
        .link_specifiers(specifiers)
        .ipt_kp_ntor(*point.ipt_ntor_key())
        .kp_hs_ipt_sid(point.ipt_sid_key().clone())
        .kp_hss_ntor(point.svc_ntor_key().clone())
        .build()
        .expect("every field is set")
}

#[test]
fn of_hostile_points_those_that_clients_can_use_are_left() {
    let good: Vec<IntroPointDesc> = (0..3).map(point).collect();
    let long = EncodedLinkSpec::new(LinkSpecType::from(99), vec![0; 200]);
    let many = vec![EncodedLinkSpec::new(LinkSpecType::from(99), vec![0; 2]); 9];
    let mut offered = good.clone();
    offered.push(good[0].clone());
    offered.push(with(&point(3), vec![long]));
    offered.push(with(&point(4), many));
    assert_eq!(usable(&offered, |_| true).len(), 3);
    assert!(usable(&offered, |_| false).is_empty());
    let flood: Vec<IntroPointDesc> = (0..60).map(point).collect();
    assert_eq!(usable(&flood, |_| true).len(), 20);
}

#[test]
fn a_descriptor_is_read_by_its_address_alone_and_nobody_elses_is() {
    let period = period();
    let master = MasterKey::generate();
    let netdir = construct_netdir().unwrap_if_sufficient();
    let netdir = netdir.unwrap_or_else(|_| panic!("it has all it needs"));
    let points: Vec<_> = (0..3).map(|number| (0, point(number))).collect();
    let address = master.onion_address();
    let own = PeriodKeys::derive(&master.into(), period).expect("any key can be blinded");
    let now = clock::wall();
    let params = NetParameters::default();
    let keys = ForeignKeys::derive(address, period).expect("an address");
    for congestion_control in [Some(31), None] {
        let offer = Offer { congestion_control };
        let built = build(&own, &points, 7, &offer, &params, now, &mut rand::rng())
            .expect("it can be built");
        // These points have no relay identities, so no client could use them.
        let found = keys.read(built.text(), &netdir, now);
        assert!(matches!(found, Err(ForeignError::NoPoint)), "{found:?}");
        let later = now + Duration::from_secs(60 * 3600);
        let found = keys.read(built.text(), &netdir, later);
        assert!(matches!(found, Err(ForeignError::Expired)), "{found:?}");
        let address = MasterKey::generate().onion_address();
        let other = ForeignKeys::derive(address, period).expect("an address");
        let found = other.read(built.text(), &netdir, now);
        assert!(matches!(found, Err(ForeignError::Invalid(_))), "{found:?}");
    }
}
