//! The basic fault operations on managers, and a supervisor that restarts managers that exit.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use anyhow::Result;
use rand::rngs::StdRng;
use tokio::sync::Mutex;
use tokio_util::sync::CancellationToken;

use super::corruption::CorruptionOutcome;
use super::plan::FaultTarget;
use crate::robustness::history::RunClock;
use crate::robustness::host::{LabNetwork, LinkCut, ManagerMachine, UnexpectedExit};
use crate::robustness::workload::ClientContext;

const LEADER_LOOKUP_TIMEOUT: Duration = Duration::from_millis(700);
/// The delay before an exited manager is restarted, as under a process supervisor.
const RESTART_DELAY: Duration = Duration::from_secs(1);

/// Injects faults into the managers. Clones share the same state.
#[derive(Clone, Debug)]
pub struct FaultInjector {
    pub machines: Arc<Mutex<Vec<ManagerMachine>>>,
    pub network: LabNetwork,
    pub(super) clients: ClientContext,
    pub(super) unexpected_exits: Arc<Mutex<Vec<UnexpectedExit>>>,
    /// Held during a fault that removes a disk or a voter. Two such faults at once could legitimately lose data.
    pub(super) destructive_fault_lock: Arc<Mutex<()>>,
    /// The path of the group secret file.
    pub(super) secret: PathBuf,
    pub(super) corruptions: Arc<Mutex<Vec<CorruptionOutcome>>>,
    empty_joins: Arc<AtomicUsize>,
}

impl FaultInjector {
    /// Creates an injector for these managers.
    pub fn new(
        machines: Vec<ManagerMachine>,
        network: LabNetwork,
        clients: ClientContext,
        secret: PathBuf,
    ) -> Self {
        Self {
            machines: Arc::new(Mutex::new(machines)),
            network,
            clients,
            unexpected_exits: Arc::default(),
            destructive_fault_lock: Arc::default(),
            secret,
            corruptions: Arc::default(),
            empty_joins: Arc::default(),
        }
    }

    /// How many managers joined or rejoined the group with an empty disk.
    pub fn empty_joins(&self) -> usize {
        self.empty_joins.load(Ordering::Relaxed)
    }

    pub(super) fn count_empty_join(&self) {
        self.empty_joins.fetch_add(1, Ordering::Relaxed);
    }

    /// Returns the numbers of the managers that should be running.
    pub async fn deployed(&self) -> Vec<usize> {
        let machines = self.machines.lock().await;
        let all = machines.iter().enumerate();
        all.filter(|(_, machine)| machine.deployed)
            .map(|(number, _)| number)
            .collect()
    }

    /// Resolves fault targets to the numbers of currently deployed managers. Target numbers wrap around, so that a spare host is
    /// never chosen.
    pub async fn resolve(&self, targets: &[FaultTarget]) -> Vec<usize> {
        let deployed = self.deployed().await;
        let leader = if targets.iter().any(|target| target.leader) {
            self.leader().await
        } else {
            None
        };
        let mut managers: Vec<_> = targets
            .iter()
            .map(|target| {
                let number = deployed[target.number % deployed.len()];
                leader.filter(|_| target.leader).unwrap_or(number)
            })
            .collect();
        managers.sort_unstable();
        managers.dedup();
        managers
    }

    /// Returns the leader reported by the manager with the highest term.
    pub(super) async fn leader(&self) -> Option<usize> {
        self.clients.leader(LEADER_LOOKUP_TIMEOUT).await
    }

    /// Applies these cuts, and heals all other links between managers.
    ///
    /// # Errors
    /// The kernel rejects a change.
    pub async fn set_cuts(&self, cuts: BTreeSet<LinkCut>) -> Result<()> {
        let network = self.network.clone();
        tokio::task::spawn_blocking(move || network.set_manager_cuts(&cuts)).await?
    }

    /// Drops `percent` percent of the packets from other hosts to each of these managers. 0 turns the loss off.
    ///
    /// # Errors
    /// The kernel rejects the rule.
    pub async fn set_packet_loss(&self, managers: &[usize], percent: u8) -> Result<()> {
        let (network, hosts) = (self.network.clone(), managers.to_vec());
        tokio::task::spawn_blocking(move || network.set_packet_loss(&hosts, percent)).await?
    }

    /// Kills these managers with SIGKILL.
    ///
    /// # Errors
    /// A process cannot be killed.
    pub async fn kill(&self, managers: &[usize]) -> Result<()> {
        let mut machines = self.machines.lock().await;
        for number in managers {
            machines[*number].kill().await?;
        }
        Ok(())
    }

    /// Simulates a simultaneous power loss on these managers. All disks lose power before any process exit is awaited.
    ///
    /// # Errors
    /// A process cannot be killed.
    pub async fn lose_power(&self, managers: &[usize], rng: &mut StdRng) -> Result<()> {
        let mut machines = self.machines.lock().await;
        for number in managers {
            machines[*number].cut_power()?;
        }
        for number in managers {
            machines[*number].lose_power(rng).await?;
        }
        Ok(())
    }

    /// Starts any of these managers that are not running.
    ///
    /// # Errors
    /// A process cannot be started.
    pub async fn start(&self, managers: &[usize]) -> Result<()> {
        let mut machines = self.machines.lock().await;
        for number in managers {
            machines[*number].start()?;
        }
        Ok(())
    }

    /// Pauses these managers with SIGSTOP, or resumes them with SIGCONT.
    ///
    /// # Errors
    /// A signal cannot be sent.
    pub async fn set_paused(&self, managers: &[usize], paused: bool) -> Result<()> {
        let mut machines = self.machines.lock().await;
        for number in managers {
            machines[*number].set_paused(paused)?;
        }
        Ok(())
    }

    /// Undoes all faults, so that every manager is connected and running.
    ///
    /// # Errors
    /// A system call or command fails.
    pub async fn heal(&self) -> Result<()> {
        self.set_cuts(BTreeSet::new()).await?;
        let all: Vec<usize> = (0..self.clients.servers.len()).collect();
        self.set_packet_loss(&all, 0).await?;
        self.set_clocks(&all, 0).await?;
        self.set_paused(&all, false).await?;
        self.start(&all).await
    }

    /// Records and restarts managers that exit on their own, like a process supervisor.
    pub async fn supervise(self, clock: RunClock, stop: CancellationToken) {
        while !stop.is_cancelled() {
            let mut machines = self.machines.lock().await;
            let mut to_restart = Vec::new();
            for (number, machine) in machines.iter_mut().enumerate() {
                if machine.is_changing_membership {
                    continue;
                }
                if machine.is_corrupted {
                    // A corrupted manager may refuse to start, or repair itself and need one more restart. `repair` records the
                    // outcome when the fault ends.
                    if machine.claim_restart_after_corruption() {
                        to_restart.push(number);
                    }
                    continue;
                }
                if let Some(status) = machine.take_exit_status() {
                    to_restart.push(number);
                    self.unexpected_exits.lock().await.push(UnexpectedExit {
                        machine: machine.name.clone(),
                        how: status,
                        at_ns: clock.now_ns(),
                    });
                }
            }
            drop(machines);
            let _ = tokio::time::timeout(RESTART_DELAY, stop.cancelled()).await;
            if !to_restart.is_empty()
                && let Err(error) = self.start(&to_restart).await
            {
                eprintln!("starting again what had ended by itself: {error:#}");
            }
        }
    }

    /// Returns the unexpected manager exits so far.
    pub async fn unexpected_exits(&self) -> Vec<UnexpectedExit> {
        self.unexpected_exits.lock().await.clone()
    }
}
