//! Applies what operators request of rollouts: begin, pause, resume, approve, abort and retry.

use std::sync::Arc;

use super::{ApplyTransaction, ClusterState};
use crate::change::PolicyBinding;
use crate::{
    ApplyRule, Change, ChangeContent, ChangeKind, ChangeRequest, Command, CommandError,
    CommandOutput, EventKind, JudgeOptions, Owner, Rollout, RolloutAction, RolloutChange,
    RolloutOptions, RolloutPhase, RolloutPolicy, RolloutReason, RolloutRetry,
};

/// Maximum number of findings that operators can accept for one rollout.
const MAX_ACCEPTED_FINDINGS: usize = 100;

impl ClusterState {
    pub fn allows(&self, rollout: &Rollout, action: RolloutAction) -> bool {
        match action {
            RolloutAction::Approve if self.awaits_review(rollout) => true,
            RolloutAction::Retry if self.retryable_change(rollout).is_some() => true,
            _ => rollout.allows(action),
        }
    }

    /// Whether going back from this rollout could change a team's serving endpoints. Only a manager
    /// can check those against the team's grant, as it does for a rollback.
    fn has_served_teams(&self, rollout: &Rollout) -> bool {
        let concerns_teams = |change: &Arc<Change>| {
            change.request.kind != ChangeKind::Publish(Owner::Platform) || !change.moved.is_empty()
        };
        rollout.phase == RolloutPhase::Complete
            && rollout.change == RolloutChange::Version
            && self.has_teams(&rollout.fleet)
            && self.changes_in(rollout).any(concerns_teams)
    }
}

impl ApplyTransaction<'_> {
    /// Applies an operator's command about a rollout, which may come with the judge's options.
    pub(super) fn apply_rollout_request(
        &mut self,
        request: &Command,
    ) -> Result<CommandOutput, CommandError> {
        let (command, judge) = match request {
            Command::WithJudgeOptions { options, command } => {
                (command.as_ref(), JudgeOptions::clone(options))
            }
            command => (command, JudgeOptions::default()),
        };
        let is_about_rollout = matches!(
            command,
            Command::BeginRollout { .. } | Command::SteerRollout { .. } | Command::RetryRollout(_)
        );
        if !is_about_rollout || !self.state.has_rule(ApplyRule::Changes) {
            return self.apply_released_command(request);
        }
        self.apply_rollout_command(command, judge)
    }

    pub(super) fn apply_rollout_command(
        &mut self,
        command: &Command,
        judge: JudgeOptions,
    ) -> Result<CommandOutput, CommandError> {
        let id = match command {
            Command::BeginRollout {
                fleet,
                gateway,
                options,
                by,
            } => {
                let request = ChangeRequest {
                    options: RolloutOptions::clone(options),
                    judge,
                    ..ChangeRequest::new(
                        gateway.map_or(ChangeKind::Restart, ChangeKind::Gateway),
                        by,
                    )
                };
                self.submit_change(fleet, &request, &ChangeContent::None)?
                    .rollout
                    .unwrap_or_default()
            }
            Command::RetryRollout(retry) => {
                let id = self.state.continued_rollout(&retry.fleet, retry.id)?.id;
                let retry = RolloutRetry {
                    id,
                    ..RolloutRetry::clone(retry)
                };
                let (failed, options) = self.prepare_retry(
                    &retry,
                    self.state
                        .binding(&retry.fleet, &self.submitter(&retry.fleet)),
                )?;
                self.retry_change(failed, options, judge, &retry.by)?
            }
            Command::SteerRollout {
                fleet,
                id,
                action,
                by,
                attended,
            } => {
                let rollout = self.rollout(fleet, self.state.continued_rollout(fleet, *id)?.id)?;
                let id = rollout.id;
                match (action, rollout.changes.first().copied()) {
                    _ if !self.state.allows(&rollout, *action) => {
                        return Err(action_not_allowed(&rollout, *action));
                    }
                    (RolloutAction::Approve, Some(change)) if rollout.is_parked() => {
                        self.approve_change(fleet, change, by)?
                    }
                    (RolloutAction::Abort, Some(change)) if rollout.is_parked() => {
                        self.cancel_change(fleet, change, by)?
                    }
                    (RolloutAction::Abort, _)
                        if self.submitter(fleet).has_grant
                            && self.state.has_served_teams(&rollout) =>
                    {
                        return Err(CommandError::TeamState(format!(
                            "{} serves, and aborting it could change teams' endpoints, which only an operator can do: undo a change with `config rollback --platform` or `--team NAME`",
                            rollout.subject()
                        )));
                    }
                    (RolloutAction::Retry, _) => {
                        self.ensure_own_rollout(&rollout)?;
                        let options = RolloutOptions {
                            attended: *attended,
                            ..inheritable_options(
                                &rollout,
                                self.state.binding(fleet, &self.submitter(fleet)),
                            )
                        };
                        let id = self.retry_change(rollout, options, judge, by)?;
                        return Ok(CommandOutput::Rollout { id });
                    }
                    _ => return self.steer_rollout(rollout, *action, by, *attended),
                }
                self.state.continued_rollout(fleet, id)?.id
            }
            other => return self.run(other),
        };
        Ok(CommandOutput::Rollout { id })
    }

    pub(super) fn steer_rollout(
        &mut self,
        mut rollout: Rollout,
        action: RolloutAction,
        by: &str,
        attended: bool,
    ) -> Result<CommandOutput, CommandError> {
        if !rollout.allows(action) {
            return Err(action_not_allowed(&rollout, action));
        }
        let id = rollout.id;
        let (it, by) = (&mut rollout, by.to_owned());
        let subject = it.subject();
        match action {
            RolloutAction::Pause => {
                let text = format!("{by} paused the rollout of {subject}");
                self.emit_rollout_event(it, EventKind::RolloutPaused, text);
                it.reason = Some(RolloutReason::Paused { by });
            }
            RolloutAction::Resume => {
                let text = format!("{by} resumed the rollout of {subject}");
                self.emit_rollout_event(it, EventKind::RolloutResumed, text);
                self.resume_rollout(it);
            }
            RolloutAction::Approve => {
                if let Some(reason) = self.state.suspicion_before_approval(it) {
                    return Err(CommandError::RolloutState(format!(
                        "cannot approve the rollout of {subject} while a regression is suspected ({reason}); wait until it is confirmed or dismissed, which takes about three minutes at most, or abort"
                    )));
                }
                self.emit_rollout_event(
                    it,
                    EventKind::RolloutResumed,
                    format!("{by} approved {subject}"),
                );
                it.reason = None;
                self.next_batch(it);
            }
            RolloutAction::Abort => {
                // Only an abort by a person, or after completion, marks the configuration as faulty. A deployment pipeline also
                // aborts when it merely times out.
                let is_judgement = attended || it.phase == RolloutPhase::Complete;
                self.fail_rollout(it, RolloutReason::Aborted { by }, is_judgement);
            }
            RolloutAction::Retry => return Err(action_not_allowed(it, action)),
        }
        self.store_rollout(rollout);
        Ok(CommandOutput::Rollout { id })
    }

    /// Resumes a paused or halted rollout. The operator has seen why it stopped, so the same reason does not stop it again.
    fn resume_rollout(&mut self, rollout: &mut Rollout) {
        let reason = rollout.reason.take();
        if rollout.phase == RolloutPhase::Halted {
            rollout.barred = false;
            self.enter(rollout, RolloutPhase::Switching);
        } else if rollout.phase == RolloutPhase::Preparing {
            rollout.since_ms = self.now;
        }
        match reason {
            None | Some(RolloutReason::Paused { .. }) => {}
            Some(reason) if reason.is_switch_failure() => {
                let nodes: Vec<_> = reason.node().map(|it| it.id).into_iter().collect();
                self.exclude_members(rollout, &nodes);
            }
            Some(reason) if rollout.accepted.len() < MAX_ACCEPTED_FINDINGS => {
                rollout.accepted.push(reason)
            }
            Some(_) => {}
        }
    }

    /// Returns the failed rollout with the finding that is accepted, and the options of its retry.
    pub(super) fn prepare_retry(
        &self,
        retry: &RolloutRetry,
        binding: Option<PolicyBinding>,
    ) -> Result<(Rollout, RolloutOptions), CommandError> {
        let mut failed = self.rollout(&retry.fleet, retry.id)?;
        if !self.state.allows(&failed, RolloutAction::Retry) {
            return Err(action_not_allowed(&failed, RolloutAction::Retry));
        }
        let subject = failed.subject();
        if !failed.is_latest && self.state.retryable_change(&failed).is_none() {
            return Err(CommandError::RolloutState(format!(
                "a newer publication followed {subject}, so no retry begins and its options would have no effect: publish the content again with them"
            )));
        }
        if retry.accept {
            let reason = failed.reason.clone().filter(RolloutReason::is_judgement);
            let reason = reason.filter(|_| failed.accepted.len() < MAX_ACCEPTED_FINDINGS);
            failed.accepted.push(reason.ok_or_else(|| {
                CommandError::RolloutState(format!(
                    "no finding stopped {subject}, so there is none to accept: retry without --accept"
                ))
            })?);
        }
        let requested = &retry.options;
        let before = inheritable_options(&failed, binding);
        let options = RolloutOptions {
            policy: requested.policy.clone().or(before.policy.clone()),
            urgent: requested.urgent.clone().or_else(|| {
                before
                    .urgent
                    .clone()
                    .filter(|_| requested.policy == RolloutPolicy::default())
            }),
            removals_confirmed: requested.removals_confirmed || before.removals_confirmed,
            attended: requested.attended,
            ..before.clone()
        };
        self.ensure_own_rollout(&failed)?;
        Ok((failed, options))
    }

    pub(super) fn ensure_own_rollout(&self, failed: &Rollout) -> Result<(), CommandError> {
        if failed.change == RolloutChange::Version
            && self.state.is_team_version(&failed.fleet, failed.version)
        {
            return Err(CommandError::TeamState(format!(
                "{} is a batch of teams, which have been told its outcome: each retries with `config publish --team NAME --retry`",
                failed.subject()
            )));
        }
        Ok(())
    }
}

/// The options that a retry takes over. Under a binding policy it takes no deviations, because an
/// admin may have allowed them only for the failed rollout.
pub(super) fn inheritable_options(
    failed: &Rollout,
    binding: Option<PolicyBinding>,
) -> RolloutOptions {
    if binding.is_none() {
        return failed.options.clone();
    }
    RolloutOptions {
        rollback_to: failed.options.rollback_to,
        needs_preparing: failed.options.needs_preparing,
        ..RolloutOptions::default()
    }
}

pub(super) fn action_not_allowed(rollout: &Rollout, action: RolloutAction) -> CommandError {
    let status = match rollout.phase {
        _ if rollout.is_paused() => "is paused",
        RolloutPhase::Preparing | RolloutPhase::Switching => "is under way",
        RolloutPhase::Verifying => "is being verified",
        RolloutPhase::AwaitingApproval => "awaits approval",
        RolloutPhase::Halted => "has halted",
        RolloutPhase::RollingBack => "is going back",
        RolloutPhase::RolledBack => "was rolled back",
        RolloutPhase::Complete => "is complete",
        RolloutPhase::Superseded => "gave way to a newer one",
    };
    let allowed = RolloutAction::ALL
        .into_iter()
        .filter(|it| rollout.allows(*it));
    let allowed: Vec<_> = allowed.map(RolloutAction::verb).collect();
    let advice = match (allowed.as_slice(), action, rollout.phase) {
        ([], RolloutAction::Abort, RolloutPhase::Complete) => match rollout.change {
            RolloutChange::Version => "; `config rollback` goes back".into(),
            RolloutChange::Gateway(_) => "; `fleets gateway` changes the engine again".into(),
            RolloutChange::Restart => String::new(),
        },
        ([first @ .., last], ..) if first.len() > 1 => {
            format!("; you can {} or {last} it", first.join(", "))
        }
        ([], ..) => String::new(),
        (allowed, ..) => format!("; you can {} it", allowed.join(" or ")),
    };
    let (verb, subject) = (action.verb(), rollout.subject());
    CommandError::RolloutState(format!(
        "cannot {verb} the rollout of {subject}, which {status}{advice}"
    ))
}
