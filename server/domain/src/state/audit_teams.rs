//! Finds the team that a command concerns, whose members may read its audit record.

use super::ClusterState;
use crate::{AlertingCommand, ChangeCommand, Command, TeamCommand};

impl ClusterState {
    /// Call it before the command is applied.
    pub(super) fn team_of_command(&self, command: &Command) -> Option<String> {
        let team = match command {
            Command::Change { fleet, command } => match command.as_ref() {
                ChangeCommand::Submit { request, .. } => request.kind.owner().team(),
                ChangeCommand::Approve { id, .. }
                | ChangeCommand::Reject { id, .. }
                | ChangeCommand::Cancel { id, .. } => self.change(fleet, *id).ok()?.owner().team(),
                _ => None,
            },
            Command::Team { command, .. } => match command.as_ref() {
                TeamCommand::SetTeam { name, .. } => Some(name.as_str()),
                _ => None,
            },
            Command::Incident(command) => self.team_of_incident(command.operator_target()?),
            Command::Alerting(command) => match command.as_ref() {
                AlertingCommand::SetObjective {
                    fleet,
                    name,
                    objective,
                } => {
                    let stored = self.objective(fleet, name).map(AsRef::as_ref);
                    self.team_of_objective(fleet, objective.as_ref().or(stored)?)
                        .map(String::as_str)
                }
                AlertingCommand::AddSilence(silence) => silence.matchers.team(),
                AlertingCommand::EndSilence { id } => self.label_silence(*id).ok()?.matchers.team(),
                _ => None,
            },
            _ => None,
        };
        team.map(Into::into)
    }
}
