//! The engine of `rustbalance-circuit` in a network in memory, whose relays and clients have
//! tor-proto's layers. The clock is the network's own, so no test waits.

#[path = "engine/allocator.rs"]
mod allocator;
#[path = "engine/client.rs"]
mod client;
#[path = "engine/network.rs"]
mod network;
#[path = "engine/relay.rs"]
mod relay;
#[path = "engine/visit.rs"]
mod visit;

#[path = "engine/allocations.rs"]
mod allocations;
#[path = "engine/building.rs"]
mod building;
#[path = "engine/closing.rs"]
mod closing;
#[path = "engine/flow.rs"]
mod flow;
#[path = "engine/half_closed.rs"]
mod half_closed;
#[path = "engine/hostile.rs"]
mod hostile;
#[path = "engine/points.rs"]
mod points;
#[path = "engine/simulation.rs"]
mod simulation;
