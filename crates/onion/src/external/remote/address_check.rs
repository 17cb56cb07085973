//! Checks that a remote instance answers for our address. A C tor that lacks
//! `HiddenServiceOnionBalanceInstance`, or has another address in its `ob_config`, has a descriptor
//! and live points like any other. But it cannot decrypt our clients' introductions, and drops
//! them.
//!
//! One visit under our address normally settles the question. If it gets no answer, the instance
//! may also be flooded. So it then gets several visits under our address and as many under its own,
//! all at once. An instance cannot tell these apart before it decrypts them, so a flood hits both
//! alike.

use futures::future::join_all;
use tor_netdoc::doc::hsdesc::IntroPointDesc;

use crate::external::foreign::ForeignKeys;
use crate::limits;

/// A client's way to a remote instance.
pub(crate) trait InstanceAccess {
    /// Visits `point` as a client of the address that `keys` belong to. The visit ends at the
    /// rendezvous, so the instance's backend sees nothing of it.
    async fn visit_instance(&self, keys: &ForeignKeys, point: &IntroPointDesc) -> InstanceAnswer;
}

/// The end of a visit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum InstanceAnswer {
    /// The instance has come to the rendezvous.
    Served,
    /// It has not come in time.
    Silent,
    /// The introduction was not sent, or the point's relay has refused it.
    NotAsked,
}

/// The address under which a visit introduces itself.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum VisitedAddress {
    Service,
    Instance,
}

/// Whether an instance answers for our address, as far as checks have shown.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum AddressVerdict {
    /// Nothing shows that it does not. The instance is published, also before the first check and
    /// in a flood, so that no start waits for a visit.
    #[default]
    Answers,
    /// Every visit under the instance's own address has got through, and none under ours.
    OwnAddressOnly,
}

impl AddressVerdict {
    /// Returns why the instance must not be published, if so.
    pub(super) fn objection(self) -> Option<&'static str> {
        match self {
            AddressVerdict::Answers => None,
            AddressVerdict::OwnAddressOnly => Some(
                "it answers only for its own address: its torrc needs \
                 HiddenServiceOnionBalanceInstance 1, and its ob_config this service's address as \
                 MasterOnionAddress",
            ),
        }
    }
}

/// Performs a check, and returns the verdict that replaces `previous`. `visit` gets the address to
/// use, and a number by which it chooses the point.
pub(super) async fn check<F: Future<Output = InstanceAnswer>>(
    previous: AddressVerdict,
    visit: impl Fn(VisitedAddress, usize) -> F,
) -> AddressVerdict {
    if visit(VisitedAddress::Service, 0).await == InstanceAnswer::Served {
        return AddressVerdict::Answers;
    }
    if previous == AddressVerdict::OwnAddressOnly {
        return previous;
    }
    let pairs = (0..limits::ADDRESS_CHECK_VISITS).map(|number| {
        let ours = visit(VisitedAddress::Service, number);
        futures::future::join(ours, visit(VisitedAddress::Instance, number))
    });
    let outcomes = join_all(pairs).await;
    if outcomes.iter().all(|pair| *pair == (InstanceAnswer::Silent, InstanceAnswer::Served)) {
        AddressVerdict::OwnAddressOnly
    } else {
        AddressVerdict::Answers
    }
}

#[cfg(test)]
mod tests {
    use super::AddressVerdict::{Answers, OwnAddressOnly};
    use super::InstanceAnswer::{NotAsked, Served, Silent};
    use super::{VisitedAddress, check};

    #[test]
    fn only_an_instance_that_serves_its_own_address_without_fail_is_blamed() {
        let (silent, served) = ([Silent; 4], [Served; 4]);
        let flooded = [Silent, Served, Served, Silent];
        for (previous, ours, own, expected) in [
            (Answers, served, silent, Answers),
            (Answers, flooded, served, Answers),
            (Answers, silent, served, OwnAddressOnly),
            (Answers, silent, silent, Answers),
            (Answers, [NotAsked; 4], [NotAsked; 4], Answers),
            (Answers, silent, flooded, Answers),
            (Answers, [NotAsked; 4], served, Answers),
            (OwnAddressOnly, silent, silent, OwnAddressOnly),
            (OwnAddressOnly, served, served, Answers),
        ] {
            let visit = |address, number: usize| {
                std::future::ready(match address {
                    VisitedAddress::Service => ours[number],
                    VisitedAddress::Instance => own[number],
                })
            };
            let verdict = futures::executor::block_on(check(previous, visit));
            assert_eq!(verdict, expected, "{previous:?} {ours:?} {own:?}");
        }
    }
}
