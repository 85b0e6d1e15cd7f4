//! Skews the managers' clocks, and resets the group's time afterwards as an operator would.

use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use jiff::Timestamp;
use serde_json::{Value, json};

use super::fault_injector::FaultInjector;
use crate::http::HttpRequest;
use crate::robustness::checker::CheckResult;
use crate::wait::{PollResult, until};

const REQUEST_TIMEOUT: Duration = Duration::from_secs(2);
const ALARM_TIMEOUT: Duration = Duration::from_secs(40);
/// A process picks up a change of its fake clock within about this time.
const CLOCK_CHANGE_DELAY: Duration = Duration::from_millis(1_200);
/// A clock within this of ours counts as restored.
const CLOCK_TOLERANCE: Duration = Duration::from_secs(60);
/// The clock offsets to test: a year ahead, and a month behind.
const CLOCK_OFFSETS_S: [i64; 2] = [31_536_000, -2_592_000];

impl FaultInjector {
    /// Sets these managers' clocks `ahead_s` seconds ahead of real time. 0 restores them.
    ///
    /// # Errors
    /// A file cannot be written.
    pub async fn set_clocks(&self, managers: &[usize], ahead_s: i64) -> Result<()> {
        let machines = self.machines.lock().await;
        let mut clocks = managers
            .iter()
            .filter_map(|it| machines[*it].clock.as_ref());
        clocks.try_for_each(|clock| clock.set_offset(ahead_s))
    }

    /// Resets the group's time to the leader's clock, as the alarms instruct an operator to. Call this once all clocks are
    /// correct again. A skewed leader cannot be detected while the other managers are unavailable, and the time that it committed
    /// is held until this reset.
    ///
    /// # Errors
    /// An alarm does not clear within `timeout`.
    pub async fn reset_time(&self, timeout: Duration) -> Result<()> {
        tokio::time::sleep(CLOCK_CHANGE_DELAY).await;
        until("the group's time is right", timeout, async || {
            let leader = self.leader().await.context("nobody leads")?;
            // A reset by a clock that is still a year ahead would expire every idempotency key.
            let status = self.local_status(leader).await?;
            let now: Timestamp = status["now"].as_str().context("no time")?.parse()?;
            if now.duration_until(Timestamp::now()).unsigned_abs() > CLOCK_TOLERANCE {
                return Ok(PollResult::Pending(format!(
                    "the leader's clock says {now}"
                )));
            }
            let alarms = self.alarms(leader).await?;
            let needs_reset =
                |alarm: &&Value| matches!(alarm_kind(alarm), "clock-held" | "clock-behind");
            let Some(alarm) = alarms.iter().find(needs_reset) else {
                return Ok(PollResult::Ready(()));
            };
            let reset = HttpRequest::json("POST", "/v1/clock/reset", &json!({}));
            self.clients.send(leader, reset, REQUEST_TIMEOUT).await;
            Ok(PollResult::Pending(alarm.to_string()))
        })
        .await
    }

    /// Checks that a leader with a skewed clock hands over leadership without committing the wrong time, and that every manager
    /// raises an alarm about it. All faults must be healed first.
    pub async fn check_leader_clock_alarms(&self) -> CheckResult {
        let started = Instant::now();
        let mut violations = Vec::new();
        for ahead_s in CLOCK_OFFSETS_S {
            if let Err(error) = self.check_leader_clock_offset(ahead_s).await {
                violations.push((format!("{ahead_s:+} s: {error:#}"), Vec::new()));
            }
        }
        let took_ms = started.elapsed().as_millis();
        let summary = format!("{} wrong leaders in {took_ms} ms", CLOCK_OFFSETS_S.len());
        CheckResult::from_violations("clocks", summary, violations)
    }

    async fn check_leader_clock_offset(&self, ahead_s: i64) -> Result<()> {
        let skewed = until("somebody leads", ALARM_TIMEOUT, async || {
            Ok(PollResult::Ready(
                self.leader().await.context("nobody leads")?,
            ))
        })
        .await?;
        self.set_clocks(&[skewed], ahead_s).await?;
        let reported = until(
            "another leads, and all name it",
            ALARM_TIMEOUT,
            async || {
                let leader = self.leader().await.context("nobody leads")?;
                ensure!(leader != skewed, "manager-{} leads", skewed + 1);
                self.all_report_skew_of(Some(skewed)).await
            },
        )
        .await;
        self.set_clocks(&[skewed], 0).await?;
        reported?;
        until("no clock is named any more", ALARM_TIMEOUT, async || {
            self.all_report_skew_of(None).await
        })
        .await
    }

    /// Whether every manager's clock alarms concern only the `skewed` manager. With `None`, there must be no such alarms.
    async fn all_report_skew_of(&self, skewed: Option<usize>) -> Result<PollResult<()>> {
        for manager in self.clients.members() {
            let alarms = self.alarms(manager).await?;
            let clocks = alarms
                .iter()
                .filter(|it| alarm_kind(it).starts_with("clock-"));
            // Ignore `clock-behind`, which a manager additionally raises about itself when its clock is behind the group's time.
            let clocks: Vec<_> = clocks
                .filter(|it| alarm_kind(it) != "clock-behind")
                .collect();
            let is_expected = match skewed {
                None => clocks.is_empty(),
                Some(skewed) => clocks.len() == 1 && is_clock_alarm_for(clocks[0], skewed),
            };
            if !is_expected {
                return Ok(PollResult::Pending(format!(
                    "manager-{}: {clocks:?}",
                    manager + 1
                )));
            }
        }
        Ok(PollResult::Ready(()))
    }

    async fn local_status(&self, manager: usize) -> Result<Value> {
        let request = HttpRequest::get("/v1/status?consistency=stale");
        let status = self
            .clients
            .send(manager, request, REQUEST_TIMEOUT)
            .await
            .json();
        status.with_context(|| format!("manager-{} is silent", manager + 1))
    }

    async fn alarms(&self, manager: usize) -> Result<Vec<Value>> {
        let status = self.local_status(manager).await?;
        let alarms = status["alarms"].as_array().cloned();
        alarms.context("a status without alarms")
    }
}

fn alarm_kind(alarm: &Value) -> &str {
    alarm["kind"].as_str().unwrap_or_default()
}

/// Whether the alarm reports that this manager's clock is off.
fn is_clock_alarm_for(alarm: &Value, manager: usize) -> bool {
    let text = alarm["message"].as_str().unwrap_or_default();
    let name = format!("the clock of manager-{} is ", manager + 1);
    alarm_kind(alarm) == "clock-off" && text.starts_with(&name)
}
