//! Injects faults chosen by the seed. Network faults, machine faults and membership changes run concurrently, so that they
//! overlap.

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use krakend_domain::{Command, FEATURE_LEVEL};

use super::{
    machine::SimulatedMachine,
    network::MachineId,
    world::{SimulatedWorld, world},
};
use crate::{group::MEMBERSHIP_CHANGE_TIMEOUT, rt::Instant, types::MemberId};

/// How long the simulated operator waits for a response. The operation itself may take longer.
const ADMIN_TIMEOUT: Duration = Duration::from_secs(2);

/// Injects random network faults until the deadline, healing each one before the next.
pub(super) async fn inject_network_faults(
    machines: Arc<Vec<SimulatedMachine>>,
    deadline: Duration,
) {
    let world = world();
    while world.elapsed() < deadline {
        random_sleep(&world, 30..900).await;
        let machine_ids: Vec<MachineId> =
            machines.iter().map(SimulatedMachine::machine_id).collect();
        let leader = machines
            .iter()
            .find(|it| it.is_leader())
            .map(SimulatedMachine::machine_id);
        let kind = world.random(|random| random.in_range(0..8));
        let cut = match kind {
            0 => isolated(&machine_ids, leader.unwrap_or(machine_ids[0])),
            1 => isolated(
                &machine_ids,
                world.random(|random| *random.choose(&machine_ids)),
            ),
            2 => halves(&world, &machine_ids),
            3 => one_way(&world, &machine_ids),
            4 => bridge(&world, &machine_ids),
            5 | 6 => {
                let slow = random_links(&world, &machine_ids);
                world.net().set_slow(slow);
                BTreeSet::new()
            }
            _ => {
                for (one, other) in random_links(&world, &machine_ids) {
                    world.net().reset(one, other);
                }
                BTreeSet::new()
            }
        };
        world.record("network", &[kind, cut.len() as u64]);
        world.net().set_cut(cut);
        random_sleep(&world, 60..2_200).await;
        heal(&world);
    }
}

fn heal(world: &SimulatedWorld) {
    world.net().set_cut(BTreeSet::new());
    world.net().set_slow(BTreeSet::new());
}

async fn random_sleep(world: &SimulatedWorld, millis: std::ops::Range<u64>) {
    let delay = world.random(|random| random.millis(millis));
    world.sleep(delay).await;
}

pub(super) fn isolated(
    machine_ids: &[MachineId],
    one: MachineId,
) -> BTreeSet<(MachineId, MachineId)> {
    let others = machine_ids.iter().filter(|it| **it != one);
    others.flat_map(|it| [(one, *it), (*it, one)]).collect()
}

fn halves(world: &SimulatedWorld, machine_ids: &[MachineId]) -> BTreeSet<(MachineId, MachineId)> {
    let mut shuffled = machine_ids.to_vec();
    world.random(|random| random.shuffle(&mut shuffled));
    let (left, right) = shuffled.split_at(shuffled.len() / 2);
    let pairs = left
        .iter()
        .flat_map(|one| right.iter().map(move |other| (*one, *other)));
    pairs
        .flat_map(|(one, other)| [(one, other), (other, one)])
        .collect()
}

fn one_way(world: &SimulatedWorld, machine_ids: &[MachineId]) -> BTreeSet<(MachineId, MachineId)> {
    let to = world.random(|random| *random.choose(machine_ids));
    let from = machine_ids.iter().filter(|it| **it != to);
    from.map(|from| (*from, to)).collect()
}

/// Partitions the machines into two halves, except for one machine that reaches both.
fn bridge(world: &SimulatedWorld, machine_ids: &[MachineId]) -> BTreeSet<(MachineId, MachineId)> {
    let bridge_id = world.random(|random| *random.choose(machine_ids));
    let rest: Vec<MachineId> = machine_ids
        .iter()
        .copied()
        .filter(|it| *it != bridge_id)
        .collect();
    halves(world, &rest)
}

fn random_links(
    world: &SimulatedWorld,
    machine_ids: &[MachineId],
) -> BTreeSet<(MachineId, MachineId)> {
    let mut links = BTreeSet::new();
    for from in machine_ids {
        for to in machine_ids {
            if from != to && world.random(|random| random.percent(40)) {
                links.insert((*from, *to));
            }
        }
    }
    links
}

/// Injects random machine faults until the deadline.
pub(super) async fn inject_machine_faults(
    machines: Arc<Vec<SimulatedMachine>>,
    deadline: Duration,
) {
    let world = world();
    while world.elapsed() < deadline {
        random_sleep(&world, 20..900).await;
        let leader = machines.iter().find(|it| it.is_leader());
        let target = world.random(|random| random.choose(&machines).clone());
        let kind = world.random(|random| random.in_range(0..12));
        world.record("machine", &[kind, target.machine_id()]);
        match kind {
            0..=2 => restart(&world, &[target]).await,
            3 | 4 => restart(&world, &[leader.unwrap_or(&target).clone()]).await,
            5 | 6 => {
                let mut targets = machines.to_vec();
                world.random(|random| random.shuffle(&mut targets));
                let count = world.random(|random| random.in_range(2..machines.len() as u64 + 1));
                restart(&world, &targets[..count as usize]).await;
            }
            7 => pause_process(&world, leader.unwrap_or(&target)).await,
            8 => pause_process(&world, &target).await,
            9 => slow_disks(&world, &machines).await,
            10 => skew_clock(&world, leader.unwrap_or(&target)).await,
            _ => transfer_leadership(&world, leader.unwrap_or(&target), &target),
        }
    }
}

/// Crashes the machines by a kill or a power loss, and restarts them after a short or long downtime. Sometimes slows their disks
/// first.
async fn restart(world: &SimulatedWorld, machines: &[SimulatedMachine]) {
    if world.random(|random| random.percent(40)) {
        machines.iter().for_each(|it| it.set_slow_disk(true));
        random_sleep(world, 50..500).await;
    }
    let is_power_loss = world.random(|random| random.percent(60));
    machines.iter().for_each(|it| it.crash(is_power_loss));
    machines.iter().for_each(|it| it.set_slow_disk(false));
    if world.random(|random| random.percent(50)) {
        random_sleep(world, 1..60).await;
    } else {
        random_sleep(world, 200..2_500).await;
    }
    for machine in machines {
        machine.start();
        random_sleep(world, 0..30).await;
    }
}

async fn pause_process(world: &SimulatedWorld, machine: &SimulatedMachine) {
    let Some(process_id) = machine.process_id() else {
        return;
    };
    world.pause(process_id, true);
    random_sleep(world, 200..2_500).await;
    world.pause(process_id, false);
}

async fn slow_disks(world: &SimulatedWorld, machines: &[SimulatedMachine]) {
    for machine in machines {
        let slow = world.random(|random| random.percent(60));
        machine.set_slow_disk(slow);
    }
    random_sleep(world, 200..1_500).await;
    machines.iter().for_each(|it| it.set_slow_disk(false));
}

async fn skew_clock(world: &SimulatedWorld, machine: &SimulatedMachine) {
    let offset_ms = world.random(|random| random.in_range(0..7_200_000) as i64);
    let sign = world.random(|random| if random.percent(50) { 1 } else { -1 });
    machine.set_clock(sign * offset_ms);
    random_sleep(world, 300..2_000).await;
    machine.set_clock(0);
}

fn transfer_leadership(world: &SimulatedWorld, leader: &SimulatedMachine, to: &SimulatedMachine) {
    let Some((process_id, group)) = leader.group() else {
        return;
    };
    let to = to.id();
    world.spawn(process_id, async move {
        let deadline = Instant::now() + MEMBERSHIP_CHANGE_TIMEOUT;
        drop(group.transfer_leadership(to, deadline).await);
    });
}

/// Replaces random managers until the deadline. Replaces one at a time, and only while all are voters, because losing data after
/// two wiped disks would not be a bug.
pub(super) async fn replace_members(machines: Arc<Vec<SimulatedMachine>>, deadline: Duration) {
    let world = world();
    while world.elapsed() < deadline {
        random_sleep(&world, 20..300).await;
        if all_are_voters(&world, &machines) {
            let target = world.random(|random| random.choose(&machines).clone());
            replace_manager(&world, &machines, &target).await;
        }
    }
}

/// Whether the voters are exactly the managers of these machines.
pub(super) fn all_are_voters(world: &SimulatedWorld, machines: &[SimulatedMachine]) -> bool {
    let ids = machines.iter().map(|it| MemberId(it.id())).collect();
    world.invariants().are_voters(ids)
}

/// Replaces the machine's manager with a new one. Either an operator removes the old manager first, or its disk is wiped without
/// notice.
pub(super) async fn replace_manager(
    world: &SimulatedWorld,
    machines: &[SimulatedMachine],
    machine: &SimulatedMachine,
) {
    let removes_first = world.random(|random| random.percent(50));
    world.record(
        "exchange",
        &[machine.machine_id(), u64::from(removes_first)],
    );
    if removes_first {
        let via = world.random(|random| random.choose(machines).clone());
        raise_level(&via).await;
        let id = machine.id();
        let removed = via.call(ADMIN_TIMEOUT, |group| async move {
            let deadline = Instant::now() + MEMBERSHIP_CHANGE_TIMEOUT;
            group.remove(id, deadline).await
        });
        // If the removal fails, the reconciler performs it once the new manager is a voter.
        let _ = removed.await;
        // The removed manager keeps running for a while, possibly unaware of its removal.
        random_sleep(world, 0..400).await;
    }
    machine.wipe();
    random_sleep(world, 0..600).await;
    machine.start();
}

/// Raises the group to the highest feature level: immediately for most seeds, after a random delay for some, and never for a few.
pub(super) async fn raise_level_eventually(machines: Arc<Vec<SimulatedMachine>>) {
    let world = world();
    let delay = world.random(|random| match random.in_range(0..8) {
        0 => None,
        1 | 2 => Some(random.millis(0..5_000)),
        _ => Some(Duration::ZERO),
    });
    let Some(delay) = delay else { return };
    world.sleep(delay).await;
    loop {
        let target = world.random(|random| random.choose(&machines).clone());
        if raise_level(&target).await {
            return;
        }
        random_sleep(&world, 20..100).await;
    }
}

/// Tries to raise the feature level, without which a group does not remember removed managers. Fails while a voter has not
/// responded to the leader.
async fn raise_level(machine: &SimulatedMachine) -> bool {
    let raise = Command::RaiseFeatureLevel {
        level: FEATURE_LEVEL,
        by: "operator".into(),
    };
    let raised = machine.call(ADMIN_TIMEOUT, |group| async move {
        group.propose(raise, Instant::now() + ADMIN_TIMEOUT).await
    });
    matches!(raised.await, Some(Ok(_)))
}

/// Ends all faults, and restarts any stopped manager.
pub(super) fn repair(world: &SimulatedWorld, machines: &[SimulatedMachine]) {
    heal(world);
    for machine in machines {
        machine.set_clock(0);
        machine.set_slow_disk(false);
        if let Some(process_id) = machine.process_id() {
            world.pause(process_id, false);
        }
        machine.start();
    }
}
