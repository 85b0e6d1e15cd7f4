//! Checks the guarantees of the WAN timers ([`crate::RaftTimers::wan`]) for managers on several sites: a leader survives a
//! partition of a few seconds, and is replaced if the partition lasts.

use std::{collections::BTreeSet, path::Path, time::Duration};

use super::{
    elections::{leadership_views, start_stable_group},
    machine::SimulatedMachine,
    nemesis,
    run::{SimulationOutcome, three_machines},
    world::world,
};
use crate::timers::RaftTimers;

/// Latency between two sites. The round trip corresponds to sites on opposite sides of the world.
const ONE_WAY_LATENCY: Duration = Duration::from_millis(150);
const IDLE_DURATION: Duration = Duration::from_secs(60);
/// Less than the five seconds without responses after which a leader stops its heartbeats to allow an election.
const SHORT_PARTITION: Duration = Duration::from_secs(3);
/// Longer than the ten seconds that a follower may wait before it starts an election.
const FAILOVER_WAIT: Duration = Duration::from_secs(12);

pub(super) fn run_multi_site(seed: u64, timers: RaftTimers) -> SimulationOutcome {
    SimulationOutcome::simulate(seed, move |dir| async move {
        if let Err(reason) = scenario(&dir, timers).await {
            world().fail(reason);
        }
    })
}

async fn scenario(dir: &Path, timers: RaftTimers) -> Result<(), String> {
    let world = world();
    world.net().set_base_latency(ONE_WAY_LATENCY);
    let machines = three_machines(dir);
    machines.iter().for_each(|it| it.set_timers(timers));
    let (machines, leader) = start_stable_group(machines).await?;
    let before = leadership_views(&machines);
    world.sleep(IDLE_DURATION).await;
    let machine_ids: Vec<_> = machines.iter().map(SimulatedMachine::machine_id).collect();
    let cut = nemesis::isolated(&machine_ids, leader.machine_id());
    world.net().set_cut(cut.clone());
    world.sleep(SHORT_PARTITION).await;
    world.net().set_cut(BTreeSet::new());
    world.sleep(FAILOVER_WAIT).await;
    let after = leadership_views(&machines);
    if before != after {
        return Err(format!("elections: it is {after:?}, and was {before:?}"));
    }
    world.net().set_cut(cut);
    world.sleep(FAILOVER_WAIT).await;
    let mut others = machines
        .iter()
        .filter(|it| it.machine_id() != leader.machine_id());
    if others.any(SimulatedMachine::is_leader) {
        Ok(())
    } else {
        Err("nobody succeeds a leader that is cut off".into())
    }
}
