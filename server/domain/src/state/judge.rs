//! Stores each fleet's judge settings and external checks, and reads each rollout's judge options.

use std::sync::LazyLock;

use super::{ApplyTransaction, ClusterState};
use crate::rollout::STATISTICS_TIMEOUT_MS;
use crate::{
    ApplyRule, ClusterEvent, CommandError, CommandOutput, ComparisonDetails, EventKind,
    ExternalCheck, FleetJudgeConfig, FleetName, JudgeOptions, JudgeSettings, MAX_EXTERNAL_CHECKS,
    Millis, Rollout, RolloutPhase, RolloutReason,
};

static DEFAULT_FLEET_JUDGE: LazyLock<FleetJudgeConfig> = LazyLock::new(FleetJudgeConfig::default);

impl ClusterState {
    pub fn fleet_judge(&self, fleet: &FleetName) -> &FleetJudgeConfig {
        self.fleet_judges.get(fleet).unwrap_or(&DEFAULT_FLEET_JUDGE)
    }

    pub fn judge_options<'r>(&self, rollout: &'r Rollout) -> &'r JudgeOptions {
        &rollout.judge.options
    }

    /// Returns the batch index and the details of the rollout's latest comparison.
    pub fn comparison_details<'r>(
        &self,
        rollout: &'r Rollout,
    ) -> Option<&'r (usize, ComparisonDetails)> {
        rollout.judge.details.as_ref()
    }

    /// The regression that the judge suspects while the rollout awaits approval. Approval is refused until it is settled.
    pub fn suspicion_before_approval<'r>(&self, rollout: &'r Rollout) -> Option<&'r RolloutReason> {
        let (_, details) = self.comparison_details(rollout)?;
        details
            .suspicion()
            .filter(|_| rollout.phase == RolloutPhase::AwaitingApproval)
    }

    /// Whether the rollout's stored comparison predates the recent election of the leader of `term`. It then misses the failures
    /// during the time without a leader, so approval waits for the new leader's first comparison, or until that is overdue.
    pub fn is_unjudged_since_election(&self, rollout: &Rollout, term: u64, now: Millis) -> bool {
        let Some(stored) = rollout.comparison() else {
            return false;
        };
        let is_unrecorded = (self.meta.leader).is_some_and(|(_, recorded)| recorded < term);
        let is_recent = |it: &&ClusterEvent| {
            it.time_ms >= stored.until_ms && it.time_ms + STATISTICS_TIMEOUT_MS > now
        };
        let mut events = self.events().take_while(is_recent);
        is_unrecorded || events.any(|it| it.kind == EventKind::LeaderElected)
    }

    /// Fills the settings that `requested` leaves unset with the fleet's settings.
    pub(crate) fn effective_judge_options(
        &self,
        fleet: &FleetName,
        requested: &JudgeOptions,
    ) -> JudgeOptions {
        JudgeOptions {
            settings: (requested.settings.clone()).or(self.fleet_judge(fleet).settings.clone()),
            expected: requested.expected.clone(),
        }
    }

    pub(crate) fn has_judge_options(&self) -> bool {
        self.has_rule(ApplyRule::JudgeOptions)
    }
}

impl ApplyTransaction<'_> {
    /// Sets a fleet's judge settings. A rollout in progress keeps the settings that it started with.
    pub(super) fn apply_set_judge_settings(
        &mut self,
        fleet: &FleetName,
        settings: &JudgeSettings,
        by: &str,
    ) -> Result<CommandOutput, CommandError> {
        let text = format!(
            "{by} set the judge of fleet {fleet}: {}",
            settings.describe()
        );
        self.change_fleet_judge(fleet, text, |it| it.settings = settings.clone())
    }

    /// Sets or removes an external check. This also affects a rollout in progress, so that a faulty check can be corrected while
    /// it is pausing the rollout.
    pub(super) fn apply_set_external_check(
        &mut self,
        fleet: &FleetName,
        name: &str,
        check: Option<&ExternalCheck>,
        by: &str,
    ) -> Result<CommandOutput, CommandError> {
        let checks = &self.state.fleet_judge(fleet).checks;
        if check.is_some() && checks.len() >= MAX_EXTERNAL_CHECKS && !checks.contains_key(name) {
            return Err(CommandError::RolloutState(format!(
                "fleet {fleet} has {MAX_EXTERNAL_CHECKS} external checks, which is the limit: remove one"
            )));
        }
        let verb = if check.is_some() { "set" } else { "removed" };
        let text = format!("{by} {verb} the external check {name} of fleet {fleet}");
        self.change_fleet_judge(fleet, text, |it| match check {
            Some(check) => drop(it.checks.insert(name.into(), check.clone())),
            None => drop(it.checks.remove(name)),
        })
    }

    fn change_fleet_judge(
        &mut self,
        fleet: &FleetName,
        event: String,
        change: impl FnOnce(&mut FleetJudgeConfig),
    ) -> Result<CommandOutput, CommandError> {
        self.state.ensure_fleet(fleet)?;
        let mut judge = self.state.fleet_judge(fleet).clone();
        change(&mut judge);
        if judge == *self.state.fleet_judge(fleet) {
            return Ok(CommandOutput::Unchanged);
        }
        if judge == FleetJudgeConfig::default() {
            self.state.fleet_judges.remove(fleet);
        } else {
            self.state.fleet_judges.insert(fleet.clone(), judge);
        }
        self.emit(EventKind::PolicyChanged, event).fleet(fleet);
        Ok(CommandOutput::Done)
    }
}
