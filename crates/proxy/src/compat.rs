//! Keeps a method of an earlier release working, by forwarding it to the current one.

use std::collections::BTreeSet;

use crate::ServiceProxy;
use crate::config::{PortConfig, ResolvedPort};

impl ServiceProxy {
    /// Like [`ServiceProxy::set_ports`]. A port range gets C tor's format of the PROXY line if its
    /// first port is in `tor_line_ports`.
    #[doc(hidden)]
    pub fn set_ports_and_tor_lines(&self, ports: Vec<PortConfig>, tor_line_ports: &BTreeSet<u16>) {
        let resolve = |config: PortConfig| ResolvedPort {
            has_tor_line: tor_line_ports.contains(&config.virtual_first),
            ..config.into()
        };
        self.set_resolved_ports(ports.into_iter().map(resolve).collect());
    }
}
