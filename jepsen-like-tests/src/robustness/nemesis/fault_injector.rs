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
/// As a supervisor would wait before it starts a program again.
const RESTART_DELAY: Duration = Duration::from_secs(1);

/// Everything that can be done to the managers. Clones share it.
#[derive(Clone, Debug)]
pub struct FaultInjector {
    pub machines: Arc<Mutex<Vec<ManagerMachine>>>,
    pub network: LabNetwork,
    pub(super) clients: ClientContext,
    pub(super) unexpected_exits: Arc<Mutex<Vec<UnexpectedExit>>>,
    /// Held by whoever takes a disk or a vote away: one at a time, or data may be lost legitimately.
    pub(super) destructive_fault_lock: Arc<Mutex<()>>,
    /// The group's secret.
    pub(super) secret: PathBuf,
    pub(super) corruptions: Arc<Mutex<Vec<CorruptionOutcome>>>,
    empty_joins: Arc<AtomicUsize>,
}

impl FaultInjector {
    /// Hands on these machines.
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

    /// How many managers came to the group with an empty disk.
    pub fn empty_joins(&self) -> usize {
        self.empty_joins.load(Ordering::Relaxed)
    }

    pub(super) fn count_empty_join(&self) {
        self.empty_joins.fetch_add(1, Ordering::Relaxed);
    }

    /// Numbers of the managers that are to run.
    pub async fn deployed(&self) -> Vec<usize> {
        let machines = self.machines.lock().await;
        let all = machines.iter().enumerate();
        all.filter(|(_, machine)| machine.deployed)
            .map(|(number, _)| number)
            .collect()
    }

    /// Numbers of those that are meant, as things stand now. Where hosts are without a manager, another one is meant.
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

    /// Who leads by the word of the managers: the one of the highest term.
    pub(super) async fn leader(&self) -> Option<usize> {
        self.clients.leader(LEADER_LOOKUP_TIMEOUT).await
    }

    /// Cuts, and lets everything else through.
    ///
    /// # Errors
    /// The kernel refuses.
    pub async fn set_cuts(&self, cuts: BTreeSet<LinkCut>) -> Result<()> {
        let network = self.network.clone();
        tokio::task::spawn_blocking(move || network.set_manager_cuts(&cuts)).await?
    }

    /// Of 100 packets from other hosts to each of these, so many get lost; 0 ends it.
    ///
    /// # Errors
    /// The kernel refuses.
    pub async fn set_packet_loss(&self, managers: &[usize], percent: u8) -> Result<()> {
        let (network, hosts) = (self.network.clone(), managers.to_vec());
        tokio::task::spawn_blocking(move || network.set_packet_loss(&hosts, percent)).await?
    }

    /// kill -9.
    ///
    /// # Errors
    /// The system refuses.
    pub async fn kill(&self, managers: &[usize]) -> Result<()> {
        let mut machines = self.machines.lock().await;
        for number in managers {
            machines[*number].kill().await?;
        }
        Ok(())
    }

    /// Power loss of all of them at the same moment: first nothing reaches a disk any more, then nobody runs.
    ///
    /// # Errors
    /// The system refuses.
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

    /// Starts those that do not run.
    ///
    /// # Errors
    /// The program cannot be started.
    pub async fn start(&self, managers: &[usize]) -> Result<()> {
        let mut machines = self.machines.lock().await;
        for number in managers {
            machines[*number].start()?;
        }
        Ok(())
    }

    /// SIGSTOP or SIGCONT.
    ///
    /// # Errors
    /// The system refuses.
    pub async fn set_paused(&self, managers: &[usize], paused: bool) -> Result<()> {
        let mut machines = self.machines.lock().await;
        for number in managers {
            machines[*number].set_paused(paused)?;
        }
        Ok(())
    }

    /// Everything connected, everybody running.
    ///
    /// # Errors
    /// The system refuses.
    pub async fn heal(&self) -> Result<()> {
        self.set_cuts(BTreeSet::new()).await?;
        let all: Vec<usize> = (0..self.clients.servers.len()).collect();
        self.set_packet_loss(&all, 0).await?;
        self.set_clocks(&all, 0).await?;
        self.set_paused(&all, false).await?;
        self.start(&all).await
    }

    /// Starts again what ended by itself, as a supervisor does, and takes note of it.
    pub async fn supervise(self, clock: RunClock, stop: CancellationToken) {
        while !stop.is_cancelled() {
            let mut machines = self.machines.lock().await;
            let mut to_restart = Vec::new();
            for (number, machine) in machines.iter_mut().enumerate() {
                if machine.is_changing_membership {
                    continue;
                }
                if machine.is_corrupted {
                    // It may refuse, or mend itself and want to be started once more; whoever damaged it looks at the end.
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

    /// Those that ended by themselves so far.
    pub async fn unexpected_exits(&self) -> Vec<UnexpectedExit> {
        self.unexpected_exits.lock().await.clone()
    }
}
