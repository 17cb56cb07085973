//! A node without protections publishes for nodes that have them.

use std::sync::Arc;
use std::time::Duration;

use rustbalance_vault::client_keys::{ClientEntry, generate};
use tor_checkable::Timebound as _;
use tor_netdoc::doc::hsdesc::HsDesc;

use super::world::{HOUR, MINUTE, QUIET, World, seed};
use crate::descriptor::period::ReadKeys;
use crate::descriptor::tests::point;
use crate::instance_table::ClusterTerms;
use crate::instance_table::external_instance::ExternalConfig;
use crate::publish::publisher::PublisherEvent;
use crate::status::Engine;
use crate::{Instances, ServiceSettings};

impl World {
    /// Set the first process's terms, and let their round pass.
    fn set_terms(&mut self, terms: ClusterTerms) {
        self.processes[&0].service.table.set_cluster_terms(terms);
        self.apply_all(|| PublisherEvent::Points);
        self.pass(MINUTE * 2);
    }

    /// The first process's last descriptor as a client without a key reads it, if that works.
    fn read_publicly(&self) -> Option<HsDesc> {
        let live = self.processes[&0].publisher.periods.live.last().expect("a period is live");
        let text = live.round.as_ref().expect("the period was published").first_document();
        let keys = ReadKeys { reader: None, ..live.period.keys.read_keys() };
        Some(keys.decrypt(text).ok()?.dangerously_assume_timely())
    }
}

#[cfg(feature = "pow")]
#[test]
fn the_puzzle_of_other_nodes_is_published_and_renewed_before_it_expires() {
    use tor_netdoc::doc::hsdesc::pow::PowParams;

    let mut world = World::new(QUIET, seed());
    world.pass(MINUTE * 5);
    assert!(world.read_publicly().expect("the service is public").pow_params().is_empty());
    world.set_terms(ClusterTerms { pow_effort: Some(77), ..ClusterTerms::default() });
    for _ in 0..60 {
        let read = world.read_publicly().expect("the service is public");
        let [PowParams::V1(params)] = read.pow_params() else { panic!("there is one puzzle") };
        assert_eq!(u32::from(params.suggested_effort()), 77);
        let (_, bounds) = params.seed().clone().dangerously_into_parts();
        assert!(bounds.end() > Some(world.now().wall + Duration::from_secs(600)), "{:?}", world.at);
        world.pass(HOUR / 12);
    }
    world.set_terms(ClusterTerms::default());
    assert!(world.read_publicly().expect("the service is public").pow_params().is_empty());
}

#[test]
fn the_descriptor_is_private_before_the_clients_are_known_and_public_once_all_nodes_are() {
    let mut world = World::new(QUIET, seed());
    world.pass(MINUTE * 5);
    world.set_terms(ClusterTerms { is_private: Some(true), ..ClusterTerms::default() });
    assert!(world.read_publicly().is_none());
    let entry = ClientEntry::default().changed(Some(generate().0), false, 1);
    let _ = world.processes[&0].service.clients.merge(&[("alice".to_owned(), entry)].into());
    world.set_terms(ClusterTerms::default());
    assert!(world.read_publicly().is_none(), "a node that has not reported may have named them");
    world.set_terms(ClusterTerms { is_private: Some(false), ..ClusterTerms::default() });
    assert!(world.read_publicly().is_some());
}

/// While its key is locked, the generation from before a reload goes on publishing, and all nodes
/// may still report the service as public.
#[test]
fn a_public_generation_publishes_no_public_descriptor_once_its_address_is_private() {
    let mut world = World::new(QUIET, seed());
    world.pass(MINUTE * 5);
    let state_dir = tempfile::tempdir().expect("a temporary directory");
    let clients_directory = Some(state_dir.path().join("clients"));
    let settings = ServiceSettings { clients_directory, ..ServiceSettings::for_tests("main") };
    let private = Instances::new(1, 1).create_service(settings, Vec::new(), Arc::default(), None);
    let public = &world.processes[&0].service;
    private.configure_clients(public, state_dir.path(), "main").expect("the directory is writable");
    world.set_terms(ClusterTerms { is_private: Some(false), ..ClusterTerms::default() });
    assert!(world.read_publicly().is_none());
}

#[test]
fn a_node_that_is_left_out_publishes_the_points_and_the_mode_of_the_others() {
    let mut world = World::new(QUIET, seed());
    world.pass(MINUTE * 5);
    let service = &world.processes[&0].service;
    let label = "node-b".to_owned();
    let other = service.table.add_external(ExternalConfig {
        engine: Engine::Node,
        label,
        address: None,
        weight: 1,
    });
    service.table.set_external_points(&other, vec![point(200)], None);
    // Even a standby's points come before those of this node.
    service.table.set_external_selected(&other, false);
    let is_single_onion = Some(true);
    world.set_terms(ClusterTerms { is_left_out: true, is_single_onion, ..ClusterTerms::default() });
    let read = world.read_publicly().expect("the service is public");
    let [listed] = read.intro_points() else { panic!("{:?}", read.intro_points().len()) };
    assert_eq!(listed.ipt_sid_key(), other.points()[0].ipt_sid_key());
    assert!(read.is_single_onion_service());
}
