//! Runs a fleet's external checks during the verification windows of one rollout, without blocking the control loop.

use std::collections::{BTreeMap, BTreeSet};

use krakend_domain::{
    CheckOutcome, CheckResult, ClusterState, ExternalCheck, Millis, Rollout, RolloutPhase,
};
use tokio::task::JoinSet;

use crate::external_check::{self, ExternalCheckContext};

/// Upper bound on the polling interval. Checks run more often in a short window, so that a result can repeat within it.
const MAX_INTERVAL_MS: u64 = 10_000;
const MIN_INTERVAL_MS: u64 = 1_000;

/// The result of one finished request to an external check.
struct CheckResponse {
    name: String,
    requested_ms: Millis,
    outcome: CheckOutcome,
    text: String,
}

/// Runs the external checks for the current batch and stores their results.
#[derive(Default)]
pub struct ExternalCheckRunner {
    /// The check definitions that `results` belong to.
    checks: BTreeMap<String, ExternalCheck>,
    results: BTreeMap<String, CheckResult>,
    in_flight: BTreeSet<String>,
    requests: JoinSet<CheckResponse>,
}

impl ExternalCheckRunner {
    pub fn results(&self) -> &BTreeMap<String, CheckResult> {
        &self.results
    }

    /// Collects results, and sends the requests that are due.
    pub fn poll(&mut self, state: &ClusterState, rollout: &Rollout, now: Millis) {
        let checks = &state.fleet_judge(&rollout.fleet).checks;
        let is_in_window = matches!(
            rollout.phase,
            RolloutPhase::Verifying | RolloutPhase::AwaitingApproval
        );
        if !is_in_window || *checks != self.checks {
            *self = Self::default();
        }
        if !is_in_window || now < rollout.warm_from_ms(state) {
            return;
        }
        self.checks.clone_from(checks);
        while let Some(Ok(it)) = self.requests.try_join_next() {
            self.in_flight.remove(&it.name);
            let result = CheckResult::after(
                self.results.get(&it.name),
                it.outcome,
                it.text,
                it.requested_ms,
            );
            self.results.insert(it.name, result);
        }
        let verify_ms = rollout.rules.verify_ms;
        let interval_ms = (verify_ms / 4).clamp(MIN_INTERVAL_MS, MAX_INTERVAL_MS);
        let window_end_ms = rollout.since_ms + verify_ms;
        for (name, check) in checks {
            let is_due = self.results.get(name).is_none_or(|last| {
                now >= last.requested_ms + interval_ms
                    || (last.requested_ms < window_end_ms && now >= window_end_ms)
            });
            let context = is_due.then(|| ExternalCheckContext::new(name, rollout, now));
            if let Some(context) = context.filter(|it| !external_check::is_premature(check, it))
                && self.in_flight.insert(name.clone())
            {
                let (name, check) = (name.clone(), check.clone());
                self.requests.spawn(async move {
                    let (outcome, text) = external_check::run(&check, &context).await;
                    CheckResponse {
                        name,
                        requested_ms: now,
                        outcome,
                        text,
                    }
                });
            }
        }
    }
}
