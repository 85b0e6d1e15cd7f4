//! Managers whose clocks are wrong, and what the operator does about what they wrote.

use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use serde_json::{Value, json};

use super::fault_injector::FaultInjector;
use crate::http::HttpRequest;
use crate::robustness::checker::CheckResult;
use crate::wait::{PollResult, until};

const REQUEST_TIMEOUT: Duration = Duration::from_secs(2);
const ALARM_TIMEOUT: Duration = Duration::from_secs(40);
/// Until a program has seen that its clock was moved.
const CLOCK_CHANGE_DELAY: Duration = Duration::from_millis(1_200);
/// A year ahead, and a month behind.
const CLOCK_OFFSETS_S: [i64; 2] = [31_536_000, -2_592_000];

impl FaultInjector {
    /// Moves the clocks of these so many seconds ahead of the right one; 0 ends it.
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

    /// With all clocks right again: what the alarms ask of the operator, who sets the group's time to that of its leader. A minority that
    /// leads while others are away can be told from nobody, and what it wrote is held until then.
    ///
    /// # Errors
    /// An alarm stays.
    pub async fn reset_time(&self, timeout: Duration) -> Result<()> {
        tokio::time::sleep(CLOCK_CHANGE_DELAY).await;
        until("the group's time is right", timeout, async || {
            let leader = self.leader().await.context("nobody leads")?;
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

    /// With everything healed: a leader whose clock goes wrong hands on, every manager names it, and it has written nothing.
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

    /// Whether the clock alarms of every manager are about this one alone.
    async fn all_report_skew_of(&self, skewed: Option<usize>) -> Result<PollResult<()>> {
        for manager in self.clients.members() {
            let alarms = self.alarms(manager).await?;
            let clocks = alarms
                .iter()
                .filter(|it| alarm_kind(it).starts_with("clock-"));
            // Its own word on a time that it is behind comes on top.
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

    async fn alarms(&self, manager: usize) -> Result<Vec<Value>> {
        let request = HttpRequest::get("/v1/status?consistency=stale");
        let status = self
            .clients
            .send(manager, request, REQUEST_TIMEOUT)
            .await
            .json();
        let status = status.with_context(|| format!("manager-{} is silent", manager + 1))?;
        let alarms = status["alarms"].as_array().cloned();
        alarms.context("a status without alarms")
    }
}

fn alarm_kind(alarm: &Value) -> &str {
    alarm["kind"].as_str().unwrap_or_default()
}

/// Whether it says that this manager's clock is off.
fn is_clock_alarm_for(alarm: &Value, manager: usize) -> bool {
    let text = alarm["message"].as_str().unwrap_or_default();
    let name = format!("the clock of manager-{} is ", manager + 1);
    alarm_kind(alarm) == "clock-off" && text.starts_with(&name)
}
