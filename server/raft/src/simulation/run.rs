//! The main random-fault scenario, some targeted scenarios, and the helpers that all scenarios share.

use std::{
    path::{Path, PathBuf},
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use super::{
    EventTrace,
    machine::{SimulatedMachine, address},
    nemesis,
    workload::{SimulatedClient, read},
    world::{HARNESS, SimulatedWorld, world},
};
use crate::store::state_hash;

/// Longer than a group needs to serve again after all faults have ended.
const RECOVERY_TIMEOUT: Duration = Duration::from_secs(40);
const FAULT_DURATION: Duration = Duration::from_millis(3_500);
const CLIENTS: u64 = 3;

/// The result of simulating one seed.
pub(super) struct SimulationOutcome {
    pub trace: EventTrace,
    pub elapsed: Duration,
    pub result: Result<(), String>,
}

/// Runs the random-fault scenario with one seed.
pub(super) fn run(seed: u64) -> SimulationOutcome {
    SimulationOutcome::simulate(seed, |dir| random_faults_scenario(dir, seed))
}

/// Machines that form a group of three once they are started.
pub(super) fn three_machines(dir: &Path) -> Vec<SimulatedMachine> {
    let peers: Vec<String> = (1..=3).map(address).collect();
    (1..=3)
        .map(|machine_id| {
            SimulatedMachine::new(
                machine_id,
                dir.join(machine_id.to_string()),
                peers.clone(),
                3,
            )
        })
        .collect()
}

/// Creates a temporary directory, in memory if possible, because simulated files need no real durability.
fn scratch_dir() -> tempfile::TempDir {
    let memory = PathBuf::from("/dev/shm");
    let dir = if memory.is_dir() {
        tempfile::tempdir_in(memory)
    } else {
        tempfile::tempdir()
    };
    dir.expect("a directory")
}

async fn random_faults_scenario(dir: PathBuf, seed: u64) {
    let world = world();
    let voters: u64 = if seed % 4 == 3 { 5 } else { 3 };
    let joiners: u64 = if seed % 3 == 1 { 1 } else { 0 };
    let replaces_members = seed % 5 == 4;
    let peers: Vec<String> = (1..=voters).map(address).collect();
    let machines = (1..=voters + joiners).map(|machine_id| {
        let dir = dir.join(machine_id.to_string());
        let expect = if machine_id <= voters {
            voters as usize
        } else {
            1
        };
        SimulatedMachine::new(machine_id, dir, peers.clone(), expect)
    });
    let machines: Arc<Vec<SimulatedMachine>> = Arc::new(machines.collect());
    for machine in machines.iter().take(voters as usize) {
        machine.start();
        let pause = world.random(|random| random.millis(0..400));
        world.sleep(pause).await;
    }
    let stop = Arc::new(AtomicBool::new(false));
    for client in 0..CLIENTS {
        let client = SimulatedClient {
            machines: machines.clone(),
            stop: stop.clone(),
            first_operation: (client + 1) * 1_000_000,
        };
        world.spawn(HARNESS, client.run());
    }
    world.spawn(HARNESS, nemesis::raise_level_eventually(machines.clone()));
    // The delay is short enough that some groups are still forming when the faults begin.
    let quiet_period = world.random(|random| random.millis(300..1_500));
    world.sleep(quiet_period).await;
    let deadline = world.elapsed() + FAULT_DURATION;
    let join_after = world.random(|random| random.millis(0..2_000));
    let joining = async {
        world.sleep(join_after).await;
        machines.iter().for_each(SimulatedMachine::start);
    };
    let replacing = async {
        if replaces_members {
            nemesis::replace_members(machines.clone(), deadline).await;
        }
    };
    // Wait for every injector: its last fault may outlast the deadline, and the checks below assume that all faults have ended.
    futures::join!(
        nemesis::inject_network_faults(machines.clone(), deadline),
        nemesis::inject_machine_faults(machines.clone(), deadline),
        joining,
        replacing,
    );
    nemesis::repair(&world, &machines);
    if !wait_until_serving(&world, &machines).await || !wait_until_all_vote(&world, &machines).await
    {
        return;
    }
    stop.store(true, Ordering::Relaxed);
    verify_convergence(&world, &machines).await;
}

/// Waits until every manager serves a linearizable read. Returns `false` on timeout.
pub(super) async fn wait_until_serving(
    world: &SimulatedWorld,
    machines: &[SimulatedMachine],
) -> bool {
    let started = world.elapsed();
    for machine in machines {
        while read(world, machine).await.is_none() {
            if world.elapsed() > started + RECOVERY_TIMEOUT {
                let machine_id = machine.machine_id();
                world.fail(format!(
                    "recovery: machine {machine_id} does not serve {RECOVERY_TIMEOUT:?} after the last fault"
                ));
                return false;
            }
            world.sleep(Duration::from_millis(100)).await;
        }
    }
    true
}

/// Waits until the voters are exactly the current managers. Returns `false` on timeout.
pub(super) async fn wait_until_all_vote(
    world: &SimulatedWorld,
    machines: &[SimulatedMachine],
) -> bool {
    let started = world.elapsed();
    while !nemesis::all_are_voters(world, machines) {
        if world.elapsed() > started + RECOVERY_TIMEOUT {
            world.fail(format!(
                "members: after {RECOVERY_TIMEOUT:?} not all managers vote, or one does that is gone"
            ));
            return false;
        }
        world.sleep(Duration::from_millis(100)).await;
    }
    true
}

/// Replaces the manager on each machine with a new one, one machine at a time.
pub(super) fn run_with_replacements(seed: u64) -> SimulationOutcome {
    SimulationOutcome::simulate(seed, |dir| async move {
        let world = world();
        let machines = three_machines(&dir);
        machines.iter().for_each(SimulatedMachine::start);
        for machine in &machines {
            if !wait_until_all_vote(&world, &machines).await {
                return;
            }
            nemesis::replace_manager(&world, &machines, machine).await;
        }
        if wait_until_all_vote(&world, &machines).await
            && wait_until_serving(&world, &machines).await
        {
            verify_convergence(&world, &machines).await;
        }
    })
}

/// Repeatedly simulates a power loss that drops the end of a follower's log, leaving its applied state ahead of the log.
pub(super) fn run_with_lost_entries(seed: u64) -> SimulationOutcome {
    SimulationOutcome::simulate(seed, |dir| async move {
        let world = world();
        let machines = Arc::new(three_machines(&dir));
        machines.iter().for_each(SimulatedMachine::start);
        let stop = Arc::new(AtomicBool::new(false));
        let client = SimulatedClient {
            machines: machines.clone(),
            stop: stop.clone(),
            first_operation: 1_000_000,
        };
        world.spawn(HARNESS, client.run());
        for lost in [1, 5, 12] {
            world.sleep(Duration::from_secs(3)).await;
            // A leader's commits also depend on its own log, so this can only happen to a follower.
            let follower = machines.iter().find(|it| !it.is_leader());
            // The follower also loses entries that it acknowledged, which openraft treats as a bug. Restart the leader, so that
            // it forgets those acknowledgements.
            let leader = machines.iter().find(|it| it.is_leader());
            if let Some(follower) = follower {
                follower.lose_entries(lost);
                leader.inspect(|it| it.crash(false));
                leader.inspect(|it| it.start());
                follower.start();
            }
            if !wait_until_serving(&world, &machines).await {
                return;
            }
        }
        stop.store(true, Ordering::Relaxed);
        verify_convergence(&world, &machines).await;
    })
}

/// A leader adds a new member, replicates that entry only to the new member, and crashes. The other managers continue without the
/// entry.
pub(super) fn run_with_lost_join(seed: u64) -> SimulationOutcome {
    SimulationOutcome::simulate(seed, |dir| async move {
        let world = world();
        let mut machines = three_machines(&dir);
        machines.iter().for_each(SimulatedMachine::start);
        if !wait_until_serving(&world, &machines).await {
            return;
        }
        let Some(leader) = machines.iter().find(|it| it.is_leader()).cloned() else {
            return world.fail("a calm group has no leader".into());
        };
        let first = leader.machine_id();
        world.net().set_cut(nemesis::isolated(&[1, 2, 3], first));
        let newcomer = SimulatedMachine::new(4, dir.join("4"), vec![address(first)], 1);
        newcomer.start();
        while !newcomer.group().is_some_and(|(_, group)| {
            let members = group.status().members;
            members.iter().any(|it| it.id == newcomer.id())
        }) {
            if !leader.is_leader() {
                return world.fail("the newcomer is not let in by this leader".into());
            }
            world.sleep(Duration::from_millis(1)).await;
        }
        leader.crash(false);
        // Wait long enough for the other managers to elect a new leader.
        world.sleep(Duration::from_secs(4)).await;
        nemesis::repair(&world, &machines);
        machines.push(newcomer);
        if wait_until_serving(&world, &machines).await {
            verify_convergence(&world, &machines).await;
        }
    })
}

/// Waits until all managers have the same applied index, then compares their states and runs the final checks.
pub(super) async fn verify_convergence(world: &SimulatedWorld, machines: &[SimulatedMachine]) {
    let deadline = world.elapsed() + RECOVERY_TIMEOUT;
    loop {
        world.sleep(Duration::from_millis(200)).await;
        let views: Vec<_> = machines
            .iter()
            .filter_map(|it| it.group().map(|(_, group)| group.stale()))
            .collect();
        let first = views[0].applied_index;
        if views.len() == machines.len() && views.iter().all(|it| it.applied_index == first) {
            let hashes: Vec<_> = views.iter().map(|it| state_hash(&it.state)).collect();
            if hashes.iter().any(|it| *it != hashes[0]) {
                return world.fail(format!("states differ at entry {first}"));
            }
            return world.invariants().check_final_state(&views[0].state);
        }
        if world.elapsed() > deadline {
            let applied: Vec<_> = views.iter().map(|it| it.applied_index).collect();
            return world.fail(format!("recovery: the managers have applied {applied:?}"));
        }
    }
}

impl SimulationOutcome {
    /// Simulates `scenario`, which gets its own temporary directory.
    pub(super) fn simulate<F>(seed: u64, scenario: impl FnOnce(PathBuf) -> F) -> Self
    where
        F: Future<Output = ()> + Send + 'static,
    {
        let dir = scratch_dir();
        let (trace, elapsed, result) = SimulatedWorld::run(seed, scenario(dir.path().to_owned()));
        Self {
            trace,
            elapsed,
            result,
        }
    }

    /// Formats the last events, the failure reason and the command that reproduces the run.
    pub(super) fn failure_report(&self, seed: u64) -> String {
        let newest: Vec<&String> = self.trace.lines().collect();
        let first_shown = newest.len().saturating_sub(40);
        let lines: Vec<&str> = newest[first_shown..].iter().map(|it| it.as_str()).collect();
        let reason = self
            .result
            .as_ref()
            .err()
            .map_or("nothing", |it| it.as_str());
        let test = std::thread::current();
        format!(
            "{}\nseed {seed} fails after {:?}: {reason}\nagain, with all events: KRAKEND_SIM_SEED={seed} cargo test -p krakend-raft --lib {}",
            lines.join("\n"),
            self.elapsed,
            test.name().unwrap_or_default()
        )
    }
}
