//! Checks the guarantees of the LAN timers ([`crate::RaftTimers::lan`]) in simulated time: a partitioned leader is replaced
//! quickly, and lesser faults cause no election.

use std::{collections::BTreeSet, path::Path, sync::Arc, time::Duration};

use tokio::sync::oneshot;

use super::{
    machine::SimulatedMachine,
    nemesis,
    run::{SimulationOutcome, three_machines, wait_until_serving},
    workload::{PublishRequest, SimulatedClient},
    world::world,
};
use crate::group::LeadershipStatus;

/// Upper bound on the duration of an election.
const ELECTION_WAIT: Duration = Duration::from_secs(3);

pub(super) const WRITE: PublishRequest = PublishRequest {
    operation: 1,
    parent: None,
    is_idempotent: true,
};

/// A situation that should not cause an election.
#[derive(Clone, Copy, Debug)]
pub(super) enum ElectionScenario {
    /// The leader's process is paused for this long.
    Pause(Duration),
    /// One fsync on the leader takes this long.
    Stall(Duration),
    /// The group receives no requests for this long.
    Idle(Duration),
    /// A follower is partitioned for ten seconds.
    IsolateFollower(FollowerIsolation),
}

/// Describes the temporary partition of a follower.
#[derive(Clone, Copy, Debug)]
pub(super) struct FollowerIsolation {
    /// Whether the follower still receives messages from the other managers.
    pub(super) can_receive: bool,
    /// Whether the follower's messages still reach the other managers.
    pub(super) can_send: bool,
    /// Whether the follower runs a pre-vote before starting a new term.
    pub(super) uses_pre_vote: bool,
}

const ISOLATION_DURATION: Duration = Duration::from_secs(10);

/// Partitions the leader without closing its connections, and measures how long a write through another manager then takes.
pub(super) fn run_with_silent_partition(seed: u64) -> (SimulationOutcome, Duration) {
    let (sender, mut receiver) = oneshot::channel();
    let outcome = SimulationOutcome::simulate(seed, |dir| async move {
        match time_write_after_partition(&dir).await {
            Ok(elapsed) => drop(sender.send(elapsed)),
            Err(reason) => world().fail(reason.into()),
        }
    });
    (outcome, receiver.try_recv().unwrap_or(Duration::MAX))
}

async fn time_write_after_partition(dir: &Path) -> Result<Duration, &'static str> {
    let world = world();
    let (machines, leader) = start_stable_group(three_machines(dir)).await?;
    let machine_ids: Vec<_> = machines.iter().map(SimulatedMachine::machine_id).collect();
    let cut = nemesis::isolated(&machine_ids, leader.machine_id());
    let others = machines
        .into_iter()
        .filter(|it| it.machine_id() != leader.machine_id());
    let client = client(others.collect());
    let machine = world.random(|random| random.choose(&client.machines).clone());
    world.net().set_cut(cut);
    let started = world.elapsed();
    if client.write(WRITE, machine).await {
        Ok(world.elapsed() - started)
    } else {
        Err("the write is not acknowledged")
    }
}

/// Runs the scenario, and fails if it causes an election.
pub(super) fn run_election_scenario(seed: u64, scenario: ElectionScenario) -> SimulationOutcome {
    SimulationOutcome::simulate(seed, move |dir| async move {
        if let Err(reason) = check_leader_survives(&dir, scenario).await {
            world().fail(reason);
        }
    })
}

async fn check_leader_survives(dir: &Path, scenario: ElectionScenario) -> Result<(), String> {
    let world = world();
    let (machines, leader) = start_stable_group(three_machines(dir)).await?;
    let before = leadership_views(&machines);
    match scenario {
        ElectionScenario::Pause(duration) => {
            let host = leader.process_id().ok_or("the leader has ended")?;
            world.pause(host, true);
            world.sleep(duration).await;
            world.pause(host, false);
        }
        ElectionScenario::Stall(duration) => {
            leader.stall_disk(duration);
            if !client(machines.clone()).write(WRITE, leader).await {
                return Err("the write is not acknowledged".into());
            }
            world.sleep(duration).await;
        }
        ElectionScenario::Idle(duration) => world.sleep(duration).await,
        ElectionScenario::IsolateFollower(isolation) => {
            isolate_follower(&machines, isolation).await?
        }
    }
    world.sleep(ELECTION_WAIT).await;
    let after = leadership_views(&machines);
    if before == after {
        Ok(())
    } else {
        Err(format!(
            "elections: after {scenario:?} it is {after:?}, and was {before:?}"
        ))
    }
}

/// Partitions a follower from the other managers, and later heals the partition.
async fn isolate_follower(
    machines: &[SimulatedMachine],
    isolation: FollowerIsolation,
) -> Result<(), &'static str> {
    let world = world();
    let followers: Vec<_> = machines.iter().filter(|it| !it.is_leader()).collect();
    let follower = world.random(|random| *random.choose(&followers));
    if !isolation.uses_pre_vote {
        let (_, group) = follower.group().ok_or("a follower has ended")?;
        group.skip_pre_vote();
    }
    let machine_ids: Vec<_> = machines.iter().map(SimulatedMachine::machine_id).collect();
    let mut cut = nemesis::isolated(&machine_ids, follower.machine_id());
    cut.retain(|(from, _)| {
        if *from == follower.machine_id() {
            !isolation.can_send
        } else {
            !isolation.can_receive
        }
    });
    world.net().set_cut(cut);
    world.sleep(ISOLATION_DURATION).await;
    world.net().set_cut(BTreeSet::new());
    Ok(())
}

/// Starts the machines and waits until their group serves reads. Returns the machines and the leader.
pub(super) async fn start_stable_group(
    machines: Vec<SimulatedMachine>,
) -> Result<(Vec<SimulatedMachine>, SimulatedMachine), &'static str> {
    let world = world();
    machines.iter().for_each(SimulatedMachine::start);
    if !wait_until_serving(&world, &machines).await {
        return Err("the group does not begin");
    }
    // A random pause, so that each seed continues at a different point between two heartbeats.
    let pause = world.random(|random| random.millis(1_000..1_200));
    world.sleep(pause).await;
    let leader = machines.iter().find(|it| it.is_leader()).cloned();
    let leader = leader.ok_or("a calm group has no leader")?;
    Ok((machines, leader))
}

pub(super) fn client(machines: Vec<SimulatedMachine>) -> SimulatedClient {
    SimulatedClient {
        machines: Arc::new(machines),
        stop: Arc::default(),
        first_operation: 0,
    }
}

/// Returns each manager's view of the current leader and term.
pub(super) fn leadership_views(machines: &[SimulatedMachine]) -> Vec<Option<LeadershipStatus>> {
    let leadership_views = |machine: &SimulatedMachine| {
        let (_, group) = machine.group()?;
        let now = *group.leadership().borrow();
        Some(now)
    };
    machines.iter().map(leadership_views).collect()
}
