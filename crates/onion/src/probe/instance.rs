//! Visits one introduction point of a remote instance, for `external::remote`.

use rustbalance_tor::stack::CircuitPool;
use tor_netdoc::doc::hsdesc::IntroPointDesc;

use super::visit::{PointAccess as _, VisitOutcome, VisitedService};
use crate::descriptor::period::ReadKeys;
use crate::external::foreign::ForeignKeys;
use crate::external::remote::address_check::{InstanceAccess, InstanceAnswer};

impl InstanceAccess for CircuitPool {
    async fn visit_instance(&self, keys: &ForeignKeys, point: &IntroPointDesc) -> InstanceAnswer {
        let ForeignKeys { blinded, subcredential, .. } = *keys;
        let keys = ReadKeys { blinded, subcredential, reader: None };
        let service = VisitedService { keys: &keys, descriptor: None, port: None };
        match self.visit(service, std::slice::from_ref(point)).await {
            VisitOutcome::Served => InstanceAnswer::Served,
            VisitOutcome::Silent => InstanceAnswer::Silent,
            _ => InstanceAnswer::NotAsked,
        }
    }
}
