//! The relays of the suite `turbo`, their draws, and the rate that a model expects of a draw.

use rand::SeedableRng as _;
use rand::rngs::StdRng;
use rand::seq::SliceRandom as _;
use rustbalance_lab::Relay;
use rustbalance_lab::limited::{Assignment, RELAY_KB_MIN};

use super::SCALE;

/// The bandwidth of a relay that is drawn as a guard, in kB/s: evenly spaced quantiles, by the
/// weights in the public network's consensus of 2026-04-18.
const GUARDS_KB: [u32; 32] = [
    3700, 6100, 8100, 10000, 13000, 16000, 19000, 22000, 24000, 26000, 28000, 31000, 33000, 35000,
    38000, 40000, 43000, 45000, 47000, 50000, 53000, 56000, 59000, 64000, 68000, 72000, 77000,
    82000, 88000, 97000, 110000, 150000,
];
/// The same for a vanguard.
const VANGUARDS_KB: [u32; 64] = [
    1300, 3300, 5000, 6000, 7100, 8200, 9200, 10000, 12000, 13000, 14000, 15000, 17000, 18000,
    20000, 21000, 23000, 24000, 25000, 26000, 27000, 28000, 30000, 31000, 32000, 34000, 35000,
    36000, 37000, 38000, 39000, 40000, 42000, 43000, 43000, 45000, 45000, 47000, 48000, 49000,
    50000, 51000, 53000, 54000, 55000, 57000, 58000, 59000, 62000, 64000, 67000, 69000, 71000,
    75000, 77000, 80000, 82000, 86000, 92000, 96000, 100000, 110000, 130000, 160000,
];
/// The median of the vanguards in that consensus, scaled.
pub(super) const MEDIAN_KB: u32 = 41_000 / SCALE;

/// The scaled bandwidths of the network's guards and vanguards, in kB/s.
pub(super) struct Population {
    guards: Vec<u32>,
    vanguards: Vec<u32>,
}

/// The guards and vanguards in a random order. Each subject takes its relays from the front, so all
/// have the same first guards and the same second layer behind them.
pub(super) struct Draw<'a> {
    relays: &'a [Relay],
    /// In the order of `relays`.
    bandwidths_kb: Vec<u32>,
    /// Indices of `relays`.
    guards: Vec<usize>,
    /// The same.
    vanguards: Vec<usize>,
}

/// The indices of the guards, the second layer and the third layer of one stack or daemon.
type RelayLayers = [Vec<usize>; 3];

/// How a subject uses the relays of a draw.
#[derive(Clone, Copy)]
pub(super) struct RelayUse {
    /// Its stacks or daemons, each with two guards and four vanguards behind them.
    pub(super) clients: usize,
    /// The vanguards of each third layer: eight, or none with vanguards lite.
    pub(super) third_layer: usize,
    /// Whether small relays get fewer visitors.
    pub(super) is_weighted: bool,
}

/// What the relays of a subject allow, in kB/s.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) struct RelayLimits {
    /// The rate at which the first relay is full.
    pub(super) model_kb: f64,
    /// The bandwidth of all its guards. No steady rate can be higher.
    pub(super) guards_kb: f64,
}

impl Population {
    pub(super) fn whole() -> Population {
        let scaled = |kb: &u32| (kb / SCALE).max(RELAY_KB_MIN);
        Population {
            guards: GUARDS_KB.iter().map(scaled).collect(),
            vanguards: VANGUARDS_KB.iter().map(scaled).collect(),
        }
    }

    /// Returns the large relays that one stack needs, for a smoke run.
    pub(super) fn smallest() -> Population {
        let Population { guards, vanguards } = Population::whole();
        Population { guards: guards[30..].to_vec(), vanguards: vanguards[52..].to_vec() }
    }

    /// Returns the bandwidths of the guards, and then those of the vanguards.
    pub(super) fn bandwidths_kb(&self) -> Vec<u32> {
        [&self.guards[..], &self.vanguards[..]].concat()
    }
}

impl<'a> Draw<'a> {
    /// `relays` are in the order of [`Population::bandwidths_kb`].
    pub(super) fn new(population: &Population, relays: &'a [Relay], seed: u64) -> Draw<'a> {
        let bandwidths_kb = population.bandwidths_kb();
        let mut guards = Vec::from_iter(0..bandwidths_kb.len());
        let mut vanguards = guards.split_off(population.guards.len());
        let mut rng = StdRng::seed_from_u64(seed);
        guards.shuffle(&mut rng);
        vanguards.shuffle(&mut rng);
        Draw { relays, bandwidths_kb, guards, vanguards }
    }

    /// Returns the relays of each stack or daemon.
    pub(super) fn assignments(&self, usage: RelayUse) -> Vec<Assignment> {
        let assignment = |layers: RelayLayers| {
            let [guards, second, third] = layers
                .map(|layer| Vec::from_iter(layer.into_iter().map(|at| self.relays[at].clone())));
            Assignment { guards, second, third }
        };
        self.layers(usage).map(assignment).collect()
    }

    pub(super) fn limits(&self, usage: RelayUse) -> RelayLimits {
        limits(&Vec::from_iter(self.layers(usage)), &self.bandwidths_kb, usage.is_weighted)
    }

    /// Returns the layers of each stack or daemon. If the vanguards do not suffice for all, a third
    /// layer overlaps the second layers of the next stacks.
    fn layers(&self, usage: RelayUse) -> impl Iterator<Item = RelayLayers> {
        let each = 4 + usage.third_layer;
        let step = each.min(self.vanguards.len() / usage.clients);
        (0..usage.clients).map(move |client| {
            let vanguards = self.vanguards.iter().cycle().skip(client * step).take(each);
            let mut second = Vec::from_iter(vanguards.copied());
            let third = second.split_off(4);
            [self.guards[2 * client..][..2].to_vec(), second, third]
        })
    }
}

/// Returns the limits of stacks or daemons on relays with these bandwidths. The weights are the
/// classes of docs/reference/capacity.md.
fn limits(clients: &[RelayLayers], bandwidths_kb: &[u32], is_weighted: bool) -> RelayLimits {
    let weight = |hop: usize, relay: usize| {
        let size = f64::from(bandwidths_kb[relay]) / f64::from(MEDIAN_KB);
        match hop {
            _ if !is_weighted => 1.0,
            0 if size < 0.5 => 0.25,
            0 => 1.0,
            _ => size.log2().round().clamp(-4.0, 0.0).exp2(),
        }
    };
    let layer_weight = |hop, layer: &[usize]| layer.iter().map(|at| weight(hop, *at)).sum::<f64>();
    let total: f64 = clients.iter().map(|layers| layer_weight(0, &layers[0])).sum();
    let mut shares = vec![0.0; bandwidths_kb.len()];
    for layers in clients {
        let client_share = layer_weight(0, &layers[0]) / total;
        for (hop, layer) in layers.iter().enumerate() {
            for &relay in layer {
                shares[relay] += client_share * weight(hop, relay) / layer_weight(hop, layer);
            }
        }
    }
    let full_at = bandwidths_kb.iter().zip(shares).map(|(kb, share)| f64::from(*kb) / share);
    let guards = clients.iter().flat_map(|layers| &layers[0]);
    RelayLimits {
        model_kb: full_at.fold(f64::INFINITY, f64::min),
        guards_kb: guards.map(|guard| f64::from(bandwidths_kb[*guard])).sum(),
    }
}

#[cfg(test)]
mod tests {
    use super::{RelayLimits, limits};

    #[test]
    fn the_model_is_full_with_the_smallest_relay_or_with_the_smallest_weighted_layer() {
        let bandwidths_kb = [&[1000, 1000, 205, 820, 820, 820][..], &[2000; 8]].concat();
        let stack = [[0..2, 2..6, 6..14].map(Vec::from_iter)];
        let expected = |model_kb| RelayLimits { model_kb, guards_kb: 2000.0 };
        assert_eq!(limits(&stack, &bandwidths_kb, false), expected(820.0));
        assert_eq!(limits(&stack, &bandwidths_kb, true), expected(2000.0));
    }

    #[test]
    fn a_vanguard_of_two_stacks_carries_the_bytes_of_both() {
        let stacks =
            [[0..1, 2..3, 3..4], [1..2, 3..4, 2..3]].map(|stack| stack.map(Vec::from_iter));
        assert_eq!(limits(&stacks, &[1000, 1000, 600, 900], false).model_kb, 600.0);
    }
}
