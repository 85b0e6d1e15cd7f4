//! Scenario: the leader is slow to apply a committed entry, while the followers apply it and serve it to readers. A later read
//! must not return an older state, on any manager.

use std::{cell::Cell, path::Path, sync::Arc, time::Duration};

use super::{
    machine::SimulatedMachine,
    run::{SimulationOutcome, three_machines, verify_convergence, wait_until_serving},
    workload::{PublishRequest, SimulatedClient, read},
    world::{ProcessId, is_running, world},
};

/// Longer than it takes for an entry to reach all disks and for the followers to learn that it is committed.
const APPLY_WAIT: Duration = Duration::from_millis(300);
const STALL_DURATION: Duration = Duration::from_millis(900);

thread_local! {
    static STALLED_PROCESS: Cell<Option<ProcessId>> = const { Cell::new(None) };
}

/// Called by the state machine before each entry. Blocks while the current process is the stalled one.
pub(crate) async fn before_applying() {
    while is_running() && STALLED_PROCESS.get() == Some(world().current_process()) {
        world().sleep(Duration::from_millis(1)).await;
    }
}

pub(super) fn run_with_late_apply(seed: u64) -> SimulationOutcome {
    let outcome = SimulationOutcome::simulate(seed, |dir| async move {
        if let Err(reason) = scenario(&dir).await {
            world().fail(reason.into());
        }
    });
    STALLED_PROCESS.set(None);
    outcome
}

async fn scenario(dir: &Path) -> Result<(), &'static str> {
    let world = world();
    let machines = three_machines(dir);
    machines.iter().for_each(SimulatedMachine::start);
    if !wait_until_serving(&world, &machines).await {
        return Ok(());
    }
    let leader = machines.iter().find(|it| it.is_leader());
    let leader = leader.ok_or("a calm group has no leader")?;
    let follower = machines
        .iter()
        .find(|it| it.machine_id() != leader.machine_id());
    let follower = follower.ok_or("there is no other manager")?;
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
    STALLED_PROCESS.set(leader.process_id());
    let reads = async {
        world.sleep(APPLY_WAIT).await;
        if applied_index(follower) <= applied_index(leader) {
            return Err("the leader has applied as much as the others");
        }
        read(&world, follower)
            .await
            .ok_or("another manager does not answer")?;
        read(&world, leader)
            .await
            .ok_or("the leader does not answer")
    };
    let end_stall = async {
        world.sleep(STALL_DURATION).await;
        STALLED_PROCESS.set(None);
    };
    let (_, read_result, ()) =
        futures::join!(client.write(request, leader.clone()), reads, end_stall);
    read_result?;
    if wait_until_serving(&world, &machines).await {
        verify_convergence(&world, &machines).await;
    }
    Ok(())
}

fn applied_index(machine: &SimulatedMachine) -> Option<u64> {
    Some(machine.group()?.1.stale().applied_index)
}
