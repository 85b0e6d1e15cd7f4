//! Scenario: a leader is paused while responses to its messages are in flight. The followers elect a new leader, which
//! acknowledges a write. The old leader then resumes and receives a read, followed by the outdated responses.
//! In a variant, it reaches a voter at once, whose confirmation races with the news of the election.

use std::{collections::BTreeSet, path::Path, sync::Arc, time::Duration};

use krakend_domain::Command;

use super::{
    machine::SimulatedMachine,
    nemesis,
    network::MachineId,
    run::{SimulationOutcome, three_machines, verify_convergence, wait_until_serving},
    workload::{PublishRequest, SimulatedClient, read},
    world::{SimulatedWorld, world},
};
use crate::rt::Instant;

/// Right after a divergence check has written its entry. The next check is four seconds later.
const START_TIME: Duration = Duration::from_millis(4_500);
/// Time to wait for replication. It exceeds one message delivery plus fsync on a link that is not slowed down.
const REPLICATION_WAIT: Duration = Duration::from_millis(80);
const ELECTION_WAIT: Duration = Duration::from_secs(3);
/// Time to wait for a leadership confirmation to time out.
const CONFIRMATION_WAIT: Duration = Duration::from_millis(550);

#[derive(Clone, Copy, PartialEq, Eq)]
enum VoterResponses {
    Outdated,
    Current,
}

pub(super) fn run_with_late_response(seed: u64) -> SimulationOutcome {
    simulate(seed, VoterResponses::Outdated)
}

pub(super) fn run_with_resumed_leader(seed: u64) -> SimulationOutcome {
    simulate(seed, VoterResponses::Current)
}

fn simulate(seed: u64, responses: VoterResponses) -> SimulationOutcome {
    SimulationOutcome::simulate(seed, move |dir| async move {
        if let Err(reason) = scenario(&dir, responses).await {
            world().fail(reason.into());
        }
    })
}

async fn scenario(dir: &Path, responses: VoterResponses) -> Result<(), &'static str> {
    let world = world();
    let machines = three_machines(dir);
    machines.iter().for_each(SimulatedMachine::start);
    if !wait_until_serving(&world, &machines).await {
        return Ok(());
    }
    world.sleep_until(START_TIME).await;
    let old_leader = machines.iter().find(|it| it.is_leader());
    let old_leader = old_leader.ok_or("a calm group has no leader")?;
    let others: Vec<&SimulatedMachine> = machines
        .iter()
        .filter(|it| it.machine_id() != old_leader.machine_id())
        .collect();
    let (inbound, both) = links(old_leader, &others);

    match responses {
        VoterResponses::Outdated => {
            // Replicate two entries to every follower in separate messages, while the responses are held back.
            world.net().set_cut(inbound);
            append(&world, old_leader).await?;
            append(&world, old_leader).await?;
            let logs: BTreeSet<_> = machines.iter().map(last_log).collect();
            if logs.len() != 1 {
                return Err("the entries have not arrived everywhere");
            }
        }
        // This opens the connections for confirmations.
        VoterResponses::Current => {
            read(&world, old_leader)
                .await
                .ok_or("a calm group fails a read")?;
        }
    }
    let host = old_leader.process_id().ok_or("the leader has ended")?;
    world.pause(host, true);
    world.net().set_cut(both.clone());

    let new_leader = wait_for_leader(&world, &others).await?;
    let client = SimulatedClient {
        machines: Arc::new(machines.clone()),
        stop: Arc::default(),
        first_operation: 0,
    };
    let request = PublishRequest {
        operation: 1,
        parent: None,
        is_idempotent: false,
    };
    if !client.write(request, new_leader.clone()).await {
        return Err("the new leader has acknowledged nothing");
    }
    let voter = others
        .iter()
        .find(|it| it.machine_id() != new_leader.machine_id());
    let voter = voter.ok_or("nobody else has voted")?;
    world.pause(host, false);
    let deliver_responses = async {
        let mut cut = both;
        match responses {
            VoterResponses::Outdated => world.sleep(CONFIRMATION_WAIT).await,
            VoterResponses::Current => {
                cut.remove(&(old_leader.machine_id(), voter.machine_id()));
            }
        }
        cut.remove(&(voter.machine_id(), old_leader.machine_id()));
        world.net().set_cut(cut);
        world.sleep(2 * CONFIRMATION_WAIT).await;
        nemesis::repair(&world, &machines);
    };
    futures::join!(read(&world, old_leader), deliver_responses);
    if wait_until_serving(&world, &machines).await {
        verify_convergence(&world, &machines).await;
    }
    Ok(())
}

type NetworkLinkSet = BTreeSet<(MachineId, MachineId)>;

/// Returns the links from `others` to `machine`, and the links between them in both directions.
fn links(
    machine: &SimulatedMachine,
    others: &[&SimulatedMachine],
) -> (NetworkLinkSet, NetworkLinkSet) {
    let machine = machine.machine_id();
    let machine_ids = others.iter().map(|it| it.machine_id());
    let inbound: NetworkLinkSet = machine_ids.clone().map(|other| (other, machine)).collect();
    let outbound = machine_ids.map(|other| (machine, other));
    let both = outbound.chain(inbound.iter().copied()).collect();
    (inbound, both)
}

/// Proposes an entry on the leader, and waits long enough for it to reach the followers.
async fn append(world: &SimulatedWorld, leader: &SimulatedMachine) -> Result<(), &'static str> {
    let (host, group) = leader.group().ok_or("the leader has ended")?;
    world.spawn(host, async move {
        let deadline = Instant::now() + Duration::from_secs(10);
        // The proposal's result does not matter.
        let _ = group.propose(Command::Tick, deadline).await;
    });
    world.sleep(REPLICATION_WAIT).await;
    Ok(())
}

fn last_log(machine: &SimulatedMachine) -> Option<u64> {
    machine.group()?.1.status().last_log_index
}

async fn wait_for_leader(
    world: &SimulatedWorld,
    voters: &[&SimulatedMachine],
) -> Result<SimulatedMachine, &'static str> {
    let deadline = world.elapsed() + ELECTION_WAIT;
    while world.elapsed() < deadline {
        if let Some(leader) = voters.iter().find(|it| it.is_leader()) {
            return Ok((*leader).clone());
        }
        world.sleep(Duration::from_millis(5)).await;
    }
    Err("the others elect nobody")
}
