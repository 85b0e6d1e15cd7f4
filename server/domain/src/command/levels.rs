//! The feature level that each command needs.

use super::Command;
use crate::{
    ALARM_EVENT_LEVEL, ALERTING_LEVEL, AlertingCommand, BUDGET_LEVEL, IDENTITY_LEVEL,
    INCIDENT_LEVEL, JUDGE_LEVEL, NotificationCommand, PROFILE_LEVEL, RELEASED_LEVEL, ROLLOUT_LEVEL,
    RolloutPolicy,
};

impl Command {
    /// The lowest feature level at which every voter can apply this command. A leader does not propose the command below that
    /// level.
    pub fn needs_level(&self) -> u32 {
        match self {
            Self::SetNodeProfile { .. }
            | Self::RegisterNodeWith { .. }
            | Self::RevokeNode { .. }
            | Self::ReportRefusedEnrollment { .. } => PROFILE_LEVEL,
            Self::SetExternalCheck {
                check: Some(check), ..
            } if check.rejects_warnings => crate::CHECK_WARNINGS_LEVEL,
            Self::SetExternalCheck {
                check: Some(check), ..
            } if !check.headers.is_empty() => crate::CHECK_HEADERS_LEVEL,
            Self::WithJudgeOptions { .. }
            | Self::SetJudgeSettings { .. }
            | Self::SetExternalCheck { .. }
            | Self::RetryRollout(_) => JUDGE_LEVEL,
            Self::Incident(_) => INCIDENT_LEVEL,
            Self::Notification(command) => match command.as_ref() {
                NotificationCommand::SetDestination {
                    config: Some(config),
                    ..
                } => config.format.needs_level(),
                _ => INCIDENT_LEVEL,
            },
            Self::Alerting(command) => match command.as_ref() {
                AlertingCommand::SetDestination { config, .. } => {
                    config.format.needs_level().max(ALERTING_LEVEL)
                }
                _ => ALERTING_LEVEL,
            },
            Self::Team { .. } => crate::TEAM_LEVEL,
            Self::Change { .. } | Self::Promotion { .. } => crate::CHANGE_LEVEL,
            Self::SetNodeConditions(changes)
                if changes.iter().any(|(_, conditions)| {
                    conditions
                        .raised
                        .contains_key(&crate::NodeConditionKind::ClockOff)
                }) =>
            {
                crate::SAFE_DEFAULTS_LEVEL
            }
            Self::SetNodeConditions(_) => crate::CONDITION_LEVEL,
            Self::RecordInputs { .. } | Self::RequireDeclarations { .. } => crate::USAGE_LEVEL,
            Self::Catalog { .. } => crate::CATALOG_LEVEL,
            Self::RecordCaSuccession(_) => crate::SAFE_DEFAULTS_LEVEL,
            Self::Access(command) => command.change.needs_level(),
            Self::RecordSamples { .. } | Self::SetBudget(_) | Self::ConfirmBudget { .. } => {
                BUDGET_LEVEL
            }
            Self::Identity(command) => command.needs_level(),
            Self::RecordRequest(_) | Self::SetEnforcement { .. } => IDENTITY_LEVEL,
            Self::Conditional { command, .. } | Self::Overriding { command, .. } => {
                command.needs_level().max(IDENTITY_LEVEL)
            }
            Self::AdvanceRollout { step, .. } => step.needs_level(),
            Self::PublishWith { options, .. } | Self::BeginRollout { options, .. } => {
                options.policy.needs_level()
            }
            Self::SetPolicy { policy, .. } => policy
                .as_ref()
                .map_or(ROLLOUT_LEVEL, RolloutPolicy::needs_level),
            Self::DeclareFleet { .. } => 11,
            Self::ReportAlarmEvent { .. } => ALARM_EVENT_LEVEL,
            Self::SetFreeze { .. }
            | Self::SteerRollout { .. }
            | Self::SetLabels { .. }
            | Self::StoreFile { .. } => ROLLOUT_LEVEL,
            Self::ConfirmClock { .. }
            | Self::ResetClock { .. }
            | Self::ReportClock { .. }
            | Self::UseSecret { .. }
            | Self::RecordCertificate { .. }
            | Self::RenewLease { .. }
            | Self::ReportLicense { .. }
            | Self::ReportGossip { .. }
            | Self::InstallGossipKey(_)
            | Self::UseGossipKey { .. }
            | Self::RemoveGossipKey { .. }
            | Self::AcknowledgeKeyring { .. }
            | Self::SetStatisticsLimit { .. }
            | Self::ReportExport { .. }
            | Self::SetMetricsAddress { .. }
            | Self::RecordAction { .. }
            | Self::CreateScopedToken { .. }
            | Self::DrainNode { .. }
            | Self::ReportRestart { .. }
            | Self::ReportDrift { .. }
            | Self::PruneVersions { .. }
            | Self::RemoveFleet { .. }
            | Self::ReturnLease { .. } => RELEASED_LEVEL,
            Self::Audited { command, .. } => command.needs_level().max(RELEASED_LEVEL),
            Self::Idempotent { command, .. } => command.needs_level(),
            // All other commands are allowed from level 1, because a new group needs them before its feature level has been raised.
            // They include the command that raises it.
            _ => 1,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        DestinationConfig, DestinationRouting, IncidentSeverity, NotificationFormat, ResourceKey,
        SecretText,
    };

    /// The levels of each way to set a destination: plain, with a routing, and in either wrapper.
    fn needed_levels(format: NotificationFormat) -> [u32; 4] {
        let config = DestinationConfig {
            format,
            url: SecretText("https://example.org/".into()),
            key: None,
            authorization: None,
            ca_pem: None,
            dashboard_url: None,
            fleets: [].into(),
            min_severity: IncidentSeverity::Info,
        };
        let plain = Command::Notification(Box::new(NotificationCommand::SetDestination {
            name: "chat".into(),
            config: Some(config.clone()),
        }));
        let routed = Command::Alerting(Box::new(AlertingCommand::SetDestination {
            name: "chat".into(),
            routing: DestinationRouting::implied_by(&config),
            config,
        }));
        let conditional = Command::Conditional {
            resource: ResourceKey::Destination("chat".into()),
            revision: None,
            command: Box::new(plain.clone()),
        };
        let overriding = Command::Overriding {
            reason: "outage".into(),
            command: Box::new(plain.clone()),
        };
        [plain, routed, conditional, overriding].map(|command| command.needs_level())
    }

    #[test]
    fn no_command_stores_a_format_below_its_level() {
        assert_eq!(needed_levels(NotificationFormat::Slack), [12, 13, 13, 13]);
        assert_eq!(needed_levels(NotificationFormat::MicrosoftTeams), [14; 4]);
    }
}
