//! The classes of the relays that a stack has in use, and the bandwidth that follows from them.

use std::collections::BTreeMap;

use tor_llcrypto::pk::ed25519::Ed25519Identity;

/// The class of a relay that is as large as the network's median, or larger.
pub(super) const CLASS_MAX: u32 = 16;

/// The guards and vanguards of a stack, each with its class.
#[derive(Debug)]
pub(crate) struct StackClasses {
    /// The bandwidth of [`CLASS_MAX`], in kB/s.
    pub(super) median_kb: u32,
    /// The guards, and then each layer of vanguards.
    pub(super) layers: Vec<Vec<(Ed25519Identity, u32)>>,
}

impl StackClasses {
    /// Returns the weight of a relay at this `hop` of a path. A relay that has come into use since
    /// the last review has the lowest class until the next.
    pub(crate) fn weight(&self, hop: usize, relay: &Ed25519Identity) -> u32 {
        let mut layer = self.layers.get(hop).into_iter().flatten();
        layer.find(|(known, _)| known == relay).map_or(1, |(_, class)| *class)
    }

    /// Returns the weight of all relays at `hop` together. That of the guards is the stack's
    /// weight.
    pub(super) fn layer_weight(&self, hop: usize) -> u32 {
        self.layers[hop].iter().map(|(_, class)| class).sum()
    }
}

/// Returns the Mbit/s at which the first relay of these `stacks` is full, if each is as large as
/// its class says. The result is rounded down to a power of two. `None` if there is no stack.
pub(crate) fn estimate_mbit(stacks: &[&StackClasses], is_weighted: bool) -> Option<u64> {
    let weight = |class: u32| if is_weighted { f64::from(class) } else { 1.0 };
    let total_weight: f64 = stacks.iter().map(|stack| weight(stack.layer_weight(0))).sum();
    // For each relay, the part of its bandwidth that 1 kB/s of the process takes.
    let mut usage = BTreeMap::<Ed25519Identity, f64>::new();
    for stack in stacks {
        let stack_share = weight(stack.layer_weight(0)) / total_weight;
        for layer in &stack.layers {
            let layer_weight: f64 = layer.iter().map(|(_, class)| weight(*class)).sum();
            for (relay, class) in layer {
                let kb = f64::from(stack.median_kb) * f64::from(*class) / f64::from(CLASS_MAX);
                *usage.entry(*relay).or_default() +=
                    stack_share * weight(*class) / layer_weight / kb;
            }
        }
    }
    let mbit = 8e-3 / usage.into_values().reduce(f64::max)?;
    Some(1 << (mbit as u64).max(1).ilog2())
}

#[cfg(test)]
mod tests {
    use super::{StackClasses, estimate_mbit};

    /// Returns a stack whose relays have these classes, and the identities from `first` on. A relay
    /// of the highest class carries 328 Mbit/s.
    fn stack(first: u8, layers: [&[u32]; 2]) -> StackClasses {
        let mut numbers = first..;
        let layers = layers.map(|layer| {
            let relays = layer.iter().zip(&mut numbers);
            Vec::from_iter(relays.map(|(class, number)| ([number; 32].into(), *class)))
        });
        StackClasses { median_kb: 41_000, layers: layers.into() }
    }

    #[test]
    fn the_smallest_relay_limits_even_use_and_the_smallest_layer_limits_weighted_use() {
        let first = stack(0, [&[16, 16], &[16, 16, 8, 1]]);
        let second = stack(10, [&[16, 16], &[16; 4]]);
        let both = |stacks: &[&StackClasses]| [false, true].map(|mode| estimate_mbit(stacks, mode));
        assert_eq!(both(&[&first]), [Some(64), Some(512)], "82 and 656");
        assert_eq!(both(&[&first, &second]), [Some(128), Some(1024)], "164 and 1,312");
        assert_eq!(both(&[]), [None; 2]);
    }

    #[test]
    fn stacks_that_share_their_guards_carry_no_more_than_these() {
        let mut stacks = [0, 10].map(|first| stack(first, [&[16, 16], &[16; 4]]));
        stacks[1].layers[0] = stacks[0].layers[0].clone();
        assert_eq!(estimate_mbit(&stacks.each_ref(), true), Some(512));
    }
}
