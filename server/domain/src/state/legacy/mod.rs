//! What only the logs of feature levels 10 to 13 need. No manager proposes below level 14. This
//! module is frozen: such a log must replay to the same bytes in every release, faults included.
//!
//! [`rules`] says what each of those levels lacks. [`formats`] stores today's records as they do,
//! and [`migration`] runs when the level is raised. From then on, [`translation`] turns their
//! commands into changes.

mod enforcement;
mod formats;
mod forming;
mod migration;
mod publication;
mod publishing;
mod rollouts;
pub(crate) mod rules;
mod team_batches;
mod team_publications;
mod team_queue;
mod teams;
mod translation;
mod wording;

use super::ApplyTransaction;
use crate::change::PolicyBinding;
use crate::{
    ApplyRule, Command, CommandError, CommandOutput, FleetName, JudgeOptions, RolloutOptions,
    TeamCommand,
};

pub(super) use formats::VersionTeams;
pub(super) use publication::describe;
pub(super) use team_queue::TeamQueue;

/// What a command's wrappers say about it.
#[derive(Default)]
pub(super) struct LegacyOptions {
    /// The judge's options for the rollout that the command starts, if it starts one.
    judge: JudgeOptions,
    /// Set if the command must follow the fleet's policy.
    pub binding: Option<PolicyBinding>,
}

impl ApplyTransaction<'_> {
    pub(super) fn apply_released_team_command(
        &mut self,
        fleet: &FleetName,
        command: &TeamCommand,
    ) -> Result<CommandOutput, CommandError> {
        if self.state.has_rule(ApplyRule::Changes) {
            return self.apply_as_team_change(fleet, command);
        }
        self.apply_queue_command(fleet, command)
    }

    pub(super) fn apply_released_command(
        &mut self,
        command: &Command,
    ) -> Result<CommandOutput, CommandError> {
        if self.state.has_rule(ApplyRule::Changes) {
            return self.apply_as_change(command, JudgeOptions::default());
        }
        match command {
            Command::Publish(publication) => {
                self.apply_publish(publication, &RolloutOptions::default())
            }
            Command::PublishUpload {
                upload,
                publication,
            } => self.apply_publish_upload(*upload, publication, &RolloutOptions::default()),
            Command::PublishWith {
                publication,
                upload,
                options,
                files,
            } => self.publish_with_files(&publication.fleet, files.as_ref(), |this| match upload {
                Some(upload) => this.apply_publish_upload(*upload, publication, options),
                None => this.apply_publish(publication, options),
            }),
            Command::BeginRollout {
                fleet,
                gateway,
                options,
                by,
            } => self.apply_begin_rollout(fleet, *gateway, options, by),
            Command::SteerRollout {
                fleet,
                id,
                action,
                by,
                attended,
            } => self.apply_legacy_steering(fleet, *id, *action, by, *attended),
            Command::RetryRollout(retry) => self.apply_legacy_retry(retry),
            Command::WithJudgeOptions { options, command } => {
                self.legacy.judge = JudgeOptions::clone(options);
                self.run(command)
            }
            other => self.run(other),
        }
    }
}
