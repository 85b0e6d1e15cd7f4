//! Managers on several sites, and what the timers for them promise ([`crate::Timers::wan`]): a leader that is cut off for some
//! seconds stays leader, and one that is cut off for good is succeeded.

use std::{collections::BTreeSet, path::Path, time::Duration};

use super::{
    elections::{leadership_views, start_stable_group},
    machine::SimulatedMachine,
    nemesis,
    run::{SimulationOutcome, three_machines},
    world::world,
};
use crate::timers::RaftTimers;

/// From one site to another; there and back it is as far as around half the world.
const ONE_WAY_LATENCY: Duration = Duration::from_millis(150);
const IDLE_DURATION: Duration = Duration::from_secs(60);
/// A leader that nobody has answered for five seconds stops its heartbeats, so that there can be another.
const SHORT_PARTITION: Duration = Duration::from_secs(3);
/// A follower waits for up to ten seconds, and then asks the others.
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
    match others.any(SimulatedMachine::is_leader) {
        true => Ok(()),
        false => Err("nobody succeeds a leader that is cut off".into()),
    }
}
