//! Applies the released commands as changes. A manager may have proposed one just before the raise.

use crate::state::ApplyTransaction;
use crate::{
    ChangeContent, ChangeId, ChangeKind, ChangeRequest, Command, CommandError, CommandOutput,
    ComposedVersion, ContentDigests, FleetName, JudgeOptions, Owner, Repetition, ResourceKey,
    RolloutOptions, TeamCommand,
};

impl ApplyTransaction<'_> {
    pub(super) fn apply_as_change(
        &mut self,
        command: &Command,
        judge: JudgeOptions,
    ) -> Result<CommandOutput, CommandError> {
        let (publication, upload, options, files) = match command {
            Command::Publish(publication) => (publication, None, None, None),
            Command::PublishUpload {
                upload,
                publication,
            } => (publication, Some(*upload), None, None),
            Command::PublishWith {
                publication,
                upload,
                options,
                files,
            } => (publication, *upload, Some(options.as_ref()), files.clone()),
            Command::WithJudgeOptions { options, command } => {
                return self.apply_as_change(command, JudgeOptions::clone(options));
            }
            other => return self.apply_rollout_command(other, judge),
        };
        let options = options.cloned().unwrap_or_default();
        let kind = options
            .rollback_to
            .map_or(ChangeKind::Publish(Owner::Platform), ChangeKind::Restore);
        let request = ChangeRequest {
            digests: ContentDigests::of_whole(publication.digest),
            message: publication.message.clone(),
            options,
            judge,
            repetition: Repetition::Always,
            ..ChangeRequest::new(kind, &publication.author)
        };
        let content = ChangeContent::Document(Box::new(ComposedVersion {
            publication: publication.clone(),
            upload,
            files,
        }));
        let fleet = &publication.fleet;
        let receipt = self.submit_change(fleet, &request, &content)?;
        let (number, digest) = receipt.version.unwrap_or_default();
        Ok(match receipt.rollout {
            Some(rollout) => CommandOutput::RollingOut {
                number,
                digest,
                rollout,
            },
            None => CommandOutput::Published {
                number,
                digest,
                generation: self
                    .state
                    .fleet(fleet)
                    .map_or(0, |record| record.generation),
            },
        })
    }

    pub(super) fn apply_as_team_change(
        &mut self,
        fleet: &FleetName,
        command: &TeamCommand,
    ) -> Result<CommandOutput, CommandError> {
        let id = match command {
            TeamCommand::Submit(submission) => {
                let kind = ChangeKind::Publish(Owner::Team(submission.team.clone()));
                let request = ChangeRequest {
                    digests: ContentDigests::of_whole(submission.digest),
                    message: submission.message.clone(),
                    options: RolloutOptions {
                        attended: submission.attended,
                        ..RolloutOptions::default()
                    },
                    judge: JudgeOptions {
                        expected: submission.expected.clone(),
                        ..JudgeOptions::default()
                    },
                    is_retry: submission.is_retry,
                    repetition: Repetition::Always,
                    ..ChangeRequest::new(kind, &submission.author)
                };
                let content = ChangeContent::Endpoints {
                    content: submission.content.clone(),
                    is_served: false,
                    source: None,
                };
                let receipt = self.submit_change(fleet, &request, &content)?;
                receipt.change.map_or(0, ChangeId::number)
            }
            TeamCommand::Approve { id, by } => {
                self.approve_change(fleet, ChangeId::Team(*id), by)?;
                *id
            }
            TeamCommand::Cancel { id, by } => {
                self.cancel_change(fleet, ChangeId::Team(*id), by)?;
                *id
            }
            // The manager begins again, under the new rules.
            _ => {
                return Err(CommandError::StaleResource(ResourceKey::Composition(
                    fleet.clone(),
                )));
            }
        };
        Ok(CommandOutput::TeamPublication { id })
    }
}
