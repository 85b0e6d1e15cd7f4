//! Executes a fault plan, and records when each fault was active.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Result;
use parking_lot::Mutex;
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

use super::PartitionShape;
use super::fault_injector::FaultInjector;
use super::plan::{FaultLane, ManagerFault, ScheduledFault};
use crate::robustness::history::RunClock;
use crate::robustness::host::LinkCut;
use crate::robustness::workload::seeded_rng;

/// How long a fault that removes a disk or a voter waits for the group to be healthy enough to tolerate it. After that, the fault
/// is skipped.
const HEALTHY_GROUP_TIMEOUT: Duration = Duration::from_secs(60);
/// How long a corruption waits for a healthy group. It is shorter, because other process faults queue behind it.
const CORRUPTION_WAIT_TIMEOUT: Duration = Duration::from_secs(12);
/// How long the other managers keep writing without the paused one before they lose power.
const PAUSE_BEFORE_POWER_LOSS: Duration = Duration::from_millis(1_500);
/// How long resetting the group's time is retried while other faults continue.
const TIME_RESET_TIMEOUT: Duration = Duration::from_secs(5);
/// The number of voters that must remain after a removal.
const MIN_VOTERS: usize = 3;

/// The period during which a fault was active, for the report.
#[derive(Clone, Debug, serde::Serialize)]
pub struct FaultInterval {
    pub lane: FaultLane,
    pub what: String,
    pub from_ns: u64,
    pub to_ns: u64,
}

/// Executes a fault plan.
#[derive(Clone, Debug)]
pub struct FaultPlanExecutor {
    injector: FaultInjector,
    clock: RunClock,
    intervals: Arc<Mutex<Vec<FaultInterval>>>,
}

impl FaultPlanExecutor {
    /// Creates the executor for a run.
    pub fn new(injector: FaultInjector, clock: RunClock) -> Self {
        Self {
            injector,
            clock,
            intervals: Arc::default(),
        }
    }

    /// Executes the steps, with the lanes running concurrently, and returns when the last step ends or `stop` is cancelled. Does
    /// not heal afterwards. A step that waits for the group delays later steps in its lane. No step begins once `time` has
    /// elapsed.
    ///
    /// # Errors
    /// A system call or command fails.
    pub async fn run(
        &self,
        steps: Vec<ScheduledFault>,
        time: Duration,
        stop: &CancellationToken,
    ) -> Result<()> {
        let start = tokio::time::Instant::now();
        let mut lanes = JoinSet::new();
        for lane in FaultLane::ALL {
            let steps: Vec<_> = steps
                .iter()
                .filter(|step| step.lane == lane)
                .cloned()
                .collect();
            let (executor, stop) = (self.clone(), stop.clone());
            lanes.spawn(async move {
                for step in steps {
                    if start.elapsed() > time {
                        break;
                    }
                    let at = start + Duration::from_millis(step.at_ms);
                    tokio::select! {
                        () = tokio::time::sleep_until(at) => executor.step(&step, &stop).await?,
                        () = stop.cancelled() => break,
                    }
                }
                anyhow::Ok(())
            });
        }
        while let Some(result) = lanes.join_next().await {
            result??;
        }
        Ok(())
    }

    /// Returns the faults so far. A fault that is still active is reported as ending now.
    pub fn intervals(&self) -> Vec<FaultInterval> {
        let now = self.clock.now_ns();
        let mut intervals = self.intervals.lock().clone();
        for interval in &mut intervals {
            interval.to_ns = interval.to_ns.min(now);
        }
        intervals
    }

    async fn step(&self, step: &ScheduledFault, stop: &CancellationToken) -> Result<()> {
        let duration = Duration::from_millis(step.lasts_ms);
        let wait = async || {
            let _ = tokio::time::timeout(duration, stop.cancelled()).await;
        };
        match &step.fault {
            ManagerFault::Partition { shape, victim } => {
                let victims = self.injector.resolve(std::slice::from_ref(victim)).await;
                let victim = victims.first().copied().unwrap_or(0);
                let cuts = self.cuts(*shape, victim).await;
                let interval = self.begin_interval(step.lane, &format!("{shape:?}"), &[victim]);
                self.injector.set_cuts(cuts).await?;
                wait().await;
                self.injector.set_cuts(BTreeSet::new()).await?;
                self.end_interval(interval);
            }
            ManagerFault::Loss { victims, percent } => {
                let managers = self.injector.resolve(victims).await;
                let interval =
                    self.begin_interval(step.lane, &format!("Loss of {percent} % at"), &managers);
                self.injector.set_packet_loss(&managers, *percent).await?;
                wait().await;
                self.injector.set_packet_loss(&managers, 0).await?;
                self.end_interval(interval);
            }
            ManagerFault::Kill { victims } => {
                let managers = self.injector.resolve(victims).await;
                let interval = self.begin_interval(step.lane, "Kill", &managers);
                self.injector.kill(&managers).await?;
                wait().await;
                self.injector.start(&managers).await?;
                self.end_interval(interval);
            }
            ManagerFault::Power { victims, paused } => {
                let paused = self.injector.resolve(paused.as_slice()).await;
                let mut managers = self.injector.resolve(victims).await;
                managers.retain(|number| !paused.contains(number));
                let label = match paused.first() {
                    Some(number) => format!("Power past sleeping {}, of", number + 1),
                    None => "Power".into(),
                };
                let interval = self.begin_interval(step.lane, &label, &managers);
                if !paused.is_empty() {
                    self.injector.set_paused(&paused, true).await?;
                    let _ = tokio::time::timeout(PAUSE_BEFORE_POWER_LOSS, stop.cancelled()).await;
                }
                // Seed from the step, so that the plan alone determines which unsynced data survives.
                let mut rng = seeded_rng(step.at_ms, step.lasts_ms as usize);
                self.injector.lose_power(&managers, &mut rng).await?;
                wait().await;
                self.injector.start(&managers).await?;
                self.injector.set_paused(&paused, false).await?;
                self.end_interval(interval);
            }
            ManagerFault::UnsyncedRestart => {
                let healthy = self.injector.lock_when_healthy(CORRUPTION_WAIT_TIMEOUT);
                let Some(_guard) = healthy.await else {
                    return Ok(());
                };
                let Some(leader) = self.injector.leader().await else {
                    return Ok(());
                };
                let interval = self.begin_interval(step.lane, "Unsynced restart under", &[leader]);
                let mut rng = seeded_rng(step.at_ms, step.lasts_ms as usize);
                let history = self.injector.restart_unsynced(leader, &mut rng);
                tokio::join!(history, wait()).0?;
                self.injector.start(&[leader]).await?;
                self.end_interval(interval);
            }
            ManagerFault::Corrupt { victim } => {
                let Some(_guard) = self
                    .injector
                    .lock_when_healthy(CORRUPTION_WAIT_TIMEOUT)
                    .await
                else {
                    return Ok(());
                };
                let victim = self.injector.resolve(std::slice::from_ref(victim)).await;
                let victim = victim.first().copied().unwrap_or(0);
                let interval = self.begin_interval(step.lane, "Corrupt", &[victim]);
                let mut rng = seeded_rng(step.at_ms, step.lasts_ms as usize);
                let corruption = self.injector.corrupt(victim, &mut rng).await?;
                wait().await;
                self.injector.repair(victim, corruption.as_ref()).await?;
                self.end_interval(interval);
            }
            ManagerFault::Wipe { victim } => {
                let Some(_guard) = self.injector.lock_when_healthy(HEALTHY_GROUP_TIMEOUT).await
                else {
                    return Ok(());
                };
                let victim = self.injector.resolve(std::slice::from_ref(victim)).await[0];
                let interval = self.begin_interval(step.lane, "Wipe", &[victim]);
                self.injector.wipe(victim).await?;
                wait().await;
                self.injector.start(&[victim]).await?;
                self.injector
                    .wait_until_healthy(HEALTHY_GROUP_TIMEOUT)
                    .await;
                self.end_interval(interval);
            }
            ManagerFault::Join { by_hand } => {
                let _guard = self.injector.destructive_fault_lock.lock().await;
                let Some(number) = self.injector.spare_host().await else {
                    return Ok(());
                };
                let interval = self.begin_interval(step.lane, "Join", &[number]);
                self.injector.join(number, *by_hand, &self.clock).await?;
                self.end_interval(interval);
            }
            ManagerFault::Leave { victim } => {
                let Some(_guard) = self.injector.lock_when_healthy(HEALTHY_GROUP_TIMEOUT).await
                else {
                    return Ok(());
                };
                if self.injector.deployed().await.len() <= MIN_VOTERS {
                    return Ok(());
                }
                let victim = self.injector.resolve(std::slice::from_ref(victim)).await[0];
                let interval = self.begin_interval(step.lane, "Leave", &[victim]);
                self.injector.leave(victim).await?;
                self.end_interval(interval);
            }
            ManagerFault::Lead { to } => {
                let to = self.injector.resolve(std::slice::from_ref(to)).await[0];
                let interval = self.begin_interval(step.lane, "Lead", &[to]);
                self.injector.transfer_leadership(to).await;
                self.end_interval(interval);
            }
            ManagerFault::Clock { victims, ahead_s } => {
                let managers = self.injector.resolve(victims).await;
                let label = format!("Clock {ahead_s:+} s at");
                let interval = self.begin_interval(step.lane, &label, &managers);
                self.injector.set_clocks(&managers, *ahead_s).await?;
                wait().await;
                self.injector.set_clocks(&managers, 0).await?;
                self.end_interval(interval);
                // This may fail, because there may be no leader now. It only has to succeed after the last fault.
                let _ = self.injector.reset_time(TIME_RESET_TIMEOUT).await;
            }
            ManagerFault::Pause { victims } => {
                let managers = self.injector.resolve(victims).await;
                let interval = self.begin_interval(step.lane, "Pause", &managers);
                self.injector.set_paused(&managers, true).await?;
                wait().await;
                self.injector.set_paused(&managers, false).await?;
                self.end_interval(interval);
            }
        }
        Ok(())
    }

    /// Computes the partition's cuts among the deployed managers. Spare hosts stay connected to all others.
    async fn cuts(&self, shape: PartitionShape, victim: usize) -> BTreeSet<LinkCut> {
        let members = self.injector.deployed().await;
        let position = members.iter().position(|number| *number == victim);
        let cuts = shape.cuts(position.unwrap_or(0), members.len());
        cuts.into_iter()
            .map(|(from, to)| (members[from], members[to]))
            .collect()
    }

    fn begin_interval(&self, lane: FaultLane, label: &str, managers: &[usize]) -> usize {
        let names: Vec<_> = managers
            .iter()
            .map(|number| format!("{}", number + 1))
            .collect();
        let mut intervals = self.intervals.lock();
        intervals.push(FaultInterval {
            lane,
            what: format!("{label} {}", names.join(",")),
            from_ns: self.clock.now_ns(),
            to_ns: u64::MAX,
        });
        intervals.len() - 1
    }

    fn end_interval(&self, interval: usize) {
        let now = self.clock.now_ns();
        self.intervals.lock()[interval].to_ns = now;
    }
}
