//! The inputs of one simulated run.

use krakend_limiter::{LimiterConfig, Micros, SECOND};

/// Faults begin at this time, after the initial burst has been admitted.
pub const FAULT_TIME: Micros = 5 * SECOND;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fault {
    None,
    /// The node that owns the measured key is killed.
    OwnerKilled,
    /// Every node is replaced by a new one within four seconds.
    PodsReplaced,
    /// A fifth of all packets is lost from the start.
    PacketLoss,
    /// A third of the nodes is cut off from the others.
    Partition,
    /// No packet of the limiter arrives, while gossip still works.
    UdpBlocked,
}

/// Requests for one key arrive at random times (Poisson), on random nodes or on a single one.
#[derive(Clone, Copy, Debug)]
pub struct Scenario {
    pub seed: u64,
    pub nodes: usize,
    pub per_second: f64,
    pub capacity: u64,
    /// The offered rate, as a multiple of the limit.
    pub load: f64,
    pub is_on_one_node: bool,
    pub seconds: u64,
    pub fault: Fault,
    /// Further requests a second, each with a new key.
    pub flood_per_second: f64,
    pub config: LimiterConfig,
}

impl Scenario {
    /// A healthy fleet with twice its limit of 1,000 a second offered, evenly.
    pub fn new(seed: u64, nodes: usize) -> Self {
        Self {
            seed,
            nodes,
            per_second: 1_000.0,
            capacity: 1_000,
            load: 2.0,
            is_on_one_node: false,
            seconds: 15,
            fault: Fault::None,
            flood_per_second: 0.0,
            config: LimiterConfig::default(),
        }
    }
}
