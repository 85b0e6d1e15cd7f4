//! Scenarios with faults during group formation, before a majority has committed anything.

use std::{path::Path, sync::Arc, time::Duration};

use super::{
    machine::{SimulatedMachine, address},
    nemesis,
    run::{SimulationOutcome, verify_convergence, wait_until_all_vote, wait_until_serving},
    world::{SimulatedWorld, world},
};

/// Longer than the initiator needs to persist the group id.
const GROUP_ID_TIMEOUT: Duration = Duration::from_secs(20);
const FAULT_DURATION: Duration = Duration::from_millis(3_000);

/// Which manager loses its disk when the initiator crashes, and restarts with a new id.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum WipeTarget {
    Initiator,
    /// A manager other than the initiator. Its new id is the lowest of all.
    Another,
}

/// Crashes the initiator after it has persisted the group id, but before the group's first entry.
pub(super) fn run_interrupted(seed: u64, target: WipeTarget) -> SimulationOutcome {
    SimulationOutcome::simulate(seed, move |dir| async move {
        let world = world();
        let machines = machines(&dir, 3);
        machines.iter().for_each(|it| it.set_slow_disk(true));
        machines.iter().for_each(SimulatedMachine::start);
        let Some(initiator) = wait_for_initiator(&world, &machines).await else {
            return world.fail("nobody begins a group".into());
        };
        initiator.crash(true);
        match target {
            WipeTarget::Initiator => initiator.wipe(),
            WipeTarget::Another => {
                let others = machines.iter().filter(|it| it.id() != initiator.id());
                let others: Vec<&SimulatedMachine> = others.collect();
                let other = world.random(|random| *random.choose(&others));
                other.wipe();
                while other.id() > initiator.id() {
                    other.wipe();
                }
            }
        }
        machines.iter().for_each(|it| it.set_slow_disk(false));
        heal_and_verify(&world, &machines).await;
    })
}

/// Waits for the first manager that has a group id, and returns its machine.
async fn wait_for_initiator<'a>(
    world: &SimulatedWorld,
    machines: &'a [SimulatedMachine],
) -> Option<&'a SimulatedMachine> {
    let deadline = world.elapsed() + GROUP_ID_TIMEOUT;
    while world.elapsed() < deadline {
        let has_group_id =
            |it: &&SimulatedMachine| it.group().is_some_and(|(_, it)| it.group_id().is_some());
        if let Some(machine) = machines.iter().find(has_group_id) {
            return Some(machine);
        }
        world.sleep(Duration::from_micros(100)).await;
    }
    None
}

/// Injects the usual network and machine faults during formation, and wipes a minority of the disks.
pub(super) fn run_forming_with_faults(seed: u64) -> SimulationOutcome {
    SimulationOutcome::simulate(seed, move |dir| async move {
        let world = world();
        let machines = Arc::new(machines(&dir, if seed % 4 == 3 { 5 } else { 3 }));
        let deadline = world.elapsed() + FAULT_DURATION;
        machines.iter().for_each(SimulatedMachine::start);
        futures::join!(
            nemesis::inject_network_faults(machines.clone(), deadline),
            nemesis::inject_machine_faults(machines.clone(), deadline),
            lose_disks(&world, &machines),
        );
        heal_and_verify(&world, &machines).await;
    })
}

fn machines(dir: &Path, count: u64) -> Vec<SimulatedMachine> {
    let peers: Vec<String> = (1..=count).map(address).collect();
    let machine = |machine_id: u64| {
        let dir = dir.join(machine_id.to_string());
        SimulatedMachine::new(machine_id, dir, peers.clone(), count as usize)
    };
    (1..=count).map(machine).collect()
}

async fn lose_disks(world: &SimulatedWorld, machines: &[SimulatedMachine]) {
    for _ in 0..machines.len() / 2 {
        let pause = world.random(|random| random.millis(0..1_500));
        world.sleep(pause).await;
        let machine = world.random(|random| random.choose(machines).clone());
        machine.wipe();
        machine.start();
    }
}

/// Ends all faults, and verifies that there is one group in which every manager is a voter.
async fn heal_and_verify(world: &SimulatedWorld, machines: &[SimulatedMachine]) {
    nemesis::repair(world, machines);
    if wait_until_serving(world, machines).await && wait_until_all_vote(world, machines).await {
        verify_convergence(world, machines).await;
    }
}
