//! Checks the guarantees of the timers at their longest round trip: the group keeps its leader and commits, a leader survives a
//! short partition, and is replaced if the partition lasts.

use std::{collections::BTreeSet, path::Path, time::Duration};

use super::{
    elections::{WRITE, client, leadership_views, start_stable_group},
    machine::SimulatedMachine,
    nemesis,
    run::{SimulationOutcome, three_machines},
    world::world,
};
use crate::timers::RaftTimers;

const IDLE_DURATION: Duration = Duration::from_secs(60);
/// Longer than the ten seconds that a follower may wait before it starts an election.
const FAILOVER_WAIT: Duration = Duration::from_secs(12);

/// One more election timeout, and the election.
const SPLIT_VOTE_WAIT: Duration = Duration::from_secs(7);

pub(super) fn run_multi_site(
    seed: u64,
    timers: RaftTimers,
    short_partition: Duration,
) -> SimulationOutcome {
    SimulationOutcome::simulate(seed, move |dir| async move {
        if let Err(reason) = scenario(&dir, timers, short_partition).await {
            world().fail(reason);
        }
    })
}

async fn scenario(dir: &Path, timers: RaftTimers, short_partition: Duration) -> Result<(), String> {
    let world = world();
    world.net().set_base_latency(timers.max_round_trip / 2);
    let machines = three_machines(dir);
    machines.iter().for_each(|it| it.set_timers(timers));
    let (machines, leader) = start_stable_group(machines).await?;
    let before = leadership_views(&machines);
    world.sleep(IDLE_DURATION).await;
    if !client(machines.clone()).write(WRITE, leader.clone()).await {
        return Err("the write is not acknowledged".into());
    }
    let (_, group) = leader.group().ok_or("the leader has ended")?;
    if group
        .status()
        .members
        .iter()
        .any(|member| member.reachable != Some(true))
    {
        return Err("a distant member counts as unreachable".into());
    }
    let machine_ids: Vec<_> = machines.iter().map(SimulatedMachine::machine_id).collect();
    let cut = nemesis::isolated(&machine_ids, leader.machine_id());
    world.net().set_cut(cut.clone());
    world.sleep(short_partition).await;
    world.net().set_cut(BTreeSet::new());
    world.sleep(FAILOVER_WAIT).await;
    let after = leadership_views(&machines);
    if before != after {
        return Err(format!("elections: it is {after:?}, and was {before:?}"));
    }
    world.net().set_cut(cut);
    world.sleep(FAILOVER_WAIT).await;
    let first_term = before.iter().flatten().map(|view| view.term).max();
    let term = leadership_views(&machines)
        .iter()
        .flatten()
        .map(|view| view.term)
        .max();
    if term > first_term {
        // An election has begun in time, but its vote may be split.
        world.sleep(SPLIT_VOTE_WAIT).await;
    }
    let mut others = machines
        .iter()
        .filter(|it| it.machine_id() != leader.machine_id());
    if others.any(SimulatedMachine::is_leader) {
        Ok(())
    } else {
        Err("nobody succeeds a leader that is cut off".into())
    }
}
