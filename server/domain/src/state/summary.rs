//! Describes commands for the audit trail: the subject before and after the command, in one line each and without secrets.

use super::fleet_rules::describe_declarations;
use super::{ClusterState, enforcement::describe_enforcement};
use crate::{
    Command, CommandOutput, FleetName, JoinRole, LicenseClaims, ManagerChange, Millis, NewToken,
    NodeId, NodeRecord, RolloutOptions, RolloutPolicy, TokenRecord, VersionRecord, format_date,
};

/// The human-readable part of an audit record.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct AuditSummary {
    pub action: String,
    pub subject: String,
    pub fleet: Option<FleetName>,
    pub before: Option<String>,
    pub after: Option<String>,
}

impl AuditSummary {
    pub fn new(action: &str, subject: impl Into<String>) -> Self {
        Self {
            action: action.into(),
            subject: subject.into(),
            ..Self::default()
        }
    }

    fn fleet(mut self, fleet: &FleetName) -> Self {
        self.fleet = Some(fleet.clone());
        self
    }

    fn with_before(mut self, text: Option<String>) -> Self {
        self.before = text;
        self
    }

    fn with_after(mut self, text: impl Into<String>) -> Self {
        self.after = Some(text.into());
        self
    }

    pub fn of_new_token(token: &NewToken) -> Self {
        let mut after = format!("{}{}", describe_token(&token.record), token.scope);
        if token.is_isolated {
            after.push_str(", isolated");
        }
        if let Some(grant) = token.grant {
            after = format!("{after}, grant {}", grant.name());
        }
        for team in token.teams.names() {
            after = format!("{after}, team {team}");
        }
        Self::new("create-token", &token.record.name).with_after(after)
    }

    /// Adds how the command deviates from the fleet's policy. A long message gives way to this, so
    /// that it cannot hide a deviation beyond the record's limit.
    pub fn add_deviations(&mut self, command: &Command, override_reason: Option<&str>) {
        const MAX_DESCRIPTION_CHARS: usize = 60;
        let options = match command.without_judge_options() {
            Command::PublishWith { options, .. } | Command::BeginRollout { options, .. } => {
                Some(options.as_ref())
            }
            Command::RetryRollout(retry) => Some(&retry.options),
            _ => command.change_request().map(|request| &request.options),
        };
        let mut deviations = Vec::new();
        if let Some(reason) = override_reason {
            deviations.push(format!("overrides the enforced policy: {reason}"));
        }
        deviations.extend(options.and_then(RolloutOptions::describe_deviations));
        let is_urgent = options.is_some_and(|options| options.urgent.is_some());
        let has_judge_options = matches!(command, Command::WithJudgeOptions { .. })
            || command
                .change_request()
                .is_some_and(|request| request.judge != Default::default());
        if deviations.is_empty() && !is_urgent && !has_judge_options {
            return;
        }
        let mut after = self.after.take().unwrap_or_default();
        let message = command
            .publication()
            .map(|publication| &publication.message);
        if let Some(message) = message.or(command.change_request().map(|request| &request.message))
            && let Some((end, _)) = message.char_indices().nth(MAX_DESCRIPTION_CHARS)
        {
            after = after.replacen(message, &format!("{}…", &message[..end]), 1);
        }
        if !after.is_empty() {
            deviations.insert(0, after);
        }
        self.after = Some(deviations.join("; "));
    }

    /// Adds the details that are known only after the command has been applied.
    pub fn complete(
        mut self,
        state: &ClusterState,
        command: &Command,
        output: &CommandOutput,
        now: Millis,
    ) -> Self {
        match (command, output) {
            (Command::WithJudgeOptions { options, command }, _) => {
                self = self.complete(state, command, output, now);
                let prefix = self.after.map(|it| it + "; ").unwrap_or_default();
                self.after = Some(format!("{prefix}{options}"));
            }
            (
                _,
                CommandOutput::Published { number, .. } | CommandOutput::RollingOut { number, .. },
            ) => {
                self.subject = format!("v{number}");
                let version = command
                    .publication()
                    .and_then(|it| state.version(&it.fleet, *number));
                let urgent_suffix = match command {
                    Command::PublishWith { options, .. } => urgent_suffix(options),
                    _ => String::new(),
                };
                self.after = version.map(|it| describe_version(it) + &urgent_suffix);
            }
            (_, CommandOutput::Change(receipt)) => {
                if let Some(request) = command.change_request() {
                    self.add_receipt(state, request, receipt);
                }
            }
            (_, CommandOutput::ClockSet { from_ms, to_ms }) => {
                self.before = Some(format_time(*from_ms));
                self.after = Some(format_time(*to_ms));
            }
            (
                Command::RegisterNode(registration)
                | Command::RegisterNodeWith { registration, .. },
                _,
            ) => {
                self.after = state.node(registration.node_id).map(describe_node);
            }
            (
                Command::LeaveNode { node_id, .. }
                | Command::SetNodeState { node_id, .. }
                | Command::ReturnLease { node_id, .. },
                _,
            ) => self.after = state.node(*node_id).map(describe_node),
            (Command::RaiseFeatureLevel { .. }, _) => {
                self.after = Some(format!("level {}", state.meta.feature_level));
            }
            (Command::BeginEpoch(_), _) => self.after = Some(describe_group(state)),
            (Command::UseSecret { id, .. }, _) => {
                self.after = Some(format!("{id} since {}", format_date(now)));
            }
            _ => {}
        }
        self
    }
}

/// Starts the summary of a command, from the state before the command is applied.
pub(super) fn summarize(state: &ClusterState, command: &Command) -> AuditSummary {
    match command {
        Command::Publish(publication)
        | Command::PublishUpload { publication, .. }
        | Command::PublishWith { publication, .. } => {
            let newest = state.newest_version(&publication.fleet);
            AuditSummary::new("publish", "")
                .fleet(&publication.fleet)
                .with_before(newest.map(|it| describe_version(it)))
        }
        Command::CreateFleet { name, .. } => AuditSummary::new("create-fleet", name.as_str())
            .fleet(name)
            .with_after("a fleet without a version"),
        Command::DeclareFleet { name, gateway, .. } => {
            let declared = state.declared_gateway(name);
            AuditSummary::new("create-fleet", name.as_str())
                .fleet(name)
                .with_before(declared.map(|it| format!("for {}", it.name())))
                .with_after(format!("for {}", gateway.name()))
        }
        Command::RemoveFleet { name, .. } => {
            let newest = state.newest_version(name).map(|it| describe_version(it));
            AuditSummary::new("remove-fleet", name.as_str())
                .fleet(name)
                .with_before(newest.or(Some("a fleet without a version".into())))
        }
        Command::InstallLicense(record) => {
            AuditSummary::new("install-license", record.claims.subscriber.as_str())
                .with_before(describe_license(state))
                .with_after(describe_claims(state, &record.claims))
        }
        Command::RemoveLicense { .. } => AuditSummary::new("remove-license", "licence")
            .with_before(describe_license(state))
            .with_after("the free version"),
        Command::CreateToken(record) | Command::CreateScopedToken { record, .. } => {
            let scope = match command {
                Command::CreateScopedToken { scope, .. } => scope.to_string(),
                _ => String::new(),
            };
            AuditSummary::new("create-token", record.name.as_str())
                .with_after(format!("{}{scope}", describe_token(record)))
        }
        Command::RevokeToken { id, .. } => match state.tokens.get(id) {
            Some(token) => AuditSummary::new("revoke-token", token.name.as_str())
                .with_before(Some(describe_stored_token(state, token))),
            None => AuditSummary::new("revoke-join-token", id.to_string()),
        },
        Command::CreateJoinToken(record) => {
            let uses = record.max_uses;
            let until = format_date(record.expires_ms);
            match record.role {
                JoinRole::Node => AuditSummary::new("create-join-token", record.id.to_string())
                    .fleet(&record.fleet)
                    .with_after(format!(
                        "for {}, until {until}",
                        state.format_node_count(uses)
                    )),
                JoinRole::Manager => AuditSummary::new("invite-manager", record.id.to_string())
                    .with_after(format!("for one manager, until {until}")),
            }
        }
        Command::ConfirmClock { .. } => AuditSummary::new("confirm-clock", "the group's time"),
        Command::ConfirmBudget { statistics_bytes } => {
            AuditSummary::new("confirm-budget", "statistics")
                .with_before(Some(format!("{} bytes", state.series_meta.max_bytes)))
                .with_after(format!("{statistics_bytes} bytes"))
        }
        Command::ResetClock { .. } => AuditSummary::new("reset-clock", "the group's time"),
        Command::RaiseFeatureLevel { .. } => {
            AuditSummary::new("raise-feature-level", "feature level")
                .with_before(Some(format!("level {}", state.meta.feature_level)))
        }
        Command::UseSecret { .. } => AuditSummary::new("rotate-secret", "group secret")
            .with_before(state.secret.in_use.map(|id| id.to_string())),
        Command::InstallGossipKey(record) => {
            AuditSummary::new("install-gossip-key", record.id.to_string())
                .with_after("accepted, not in use")
        }
        Command::UseGossipKey { id, .. } => {
            AuditSummary::new("use-gossip-key", key_name(*id)).with_after("in use")
        }
        Command::RemoveGossipKey { id, .. } => {
            AuditSummary::new("remove-gossip-key", key_name(*id))
                .with_after("not accepted any more")
        }
        Command::ChangeManager { name, change, .. } => {
            let (action, after) = match change {
                ManagerChange::Promoted => ("promote-manager", "a voter"),
                ManagerChange::Removed => ("remove-manager", "no member"),
                ManagerChange::Moved => ("move-manager", "reached elsewhere"),
                ManagerChange::MadeLeader => ("transfer-leadership", "the leader"),
            };
            AuditSummary::new(action, name.as_str()).with_after(after)
        }
        Command::BeginEpoch(new) => {
            let action = match new.cause {
                crate::NewEpochReason::Restored => "restore-group",
                crate::NewEpochReason::Recovered => "recover-group",
            };
            AuditSummary::new(action, "group").with_before(Some(describe_group(state)))
        }
        Command::RecordAction {
            action,
            subject,
            after,
        } => {
            let mut summary = AuditSummary::new(action, subject.as_str());
            summary.after.clone_from(after);
            summary
        }
        Command::Identity(command) => state.summarize_identity_command(command),
        Command::Incident(command) => state.summarize_incident_command(command),
        Command::Alerting(command) => state.summarize_alerting_command(command),
        Command::Team { fleet, command } => state.summarize_team_command(fleet, command),
        Command::Change { fleet, command } => state.summarize_change_command(fleet, command),
        Command::Access(command) => state.summarize_access_command(command),
        Command::Notification(command) => state.summarize_notification_command(command),
        command => summarize_rollout_command(state, command),
    }
}

fn summarize_rollout_command(state: &ClusterState, command: &Command) -> AuditSummary {
    let fleet_summary =
        |action, fleet: &FleetName| AuditSummary::new(action, fleet.as_str()).fleet(fleet);
    match command {
        Command::SetPolicy { fleet, policy, .. } => {
            let describe = |it: Option<&RolloutPolicy>| {
                it.map_or("all at once".into(), RolloutPolicy::to_string)
            };
            fleet_summary("set-policy", fleet)
                .with_before(Some(describe(state.policy(fleet))))
                .with_after(describe(policy.as_ref()))
        }
        Command::SetEnforcement {
            fleet, enforcement, ..
        } => fleet_summary("set-enforcement", fleet)
            .with_before(Some(describe_enforcement(state.enforcement(fleet)).into()))
            .with_after(describe_enforcement(*enforcement)),
        Command::RequireDeclarations {
            fleet, is_required, ..
        } => {
            fleet_summary("set-declarations", fleet).with_after(describe_declarations(*is_required))
        }
        Command::Promotion { fleet, command } => state.summarize_promotion_command(fleet, command),
        Command::SetFreeze { fleet, reason, .. } => match reason {
            Some(reason) => fleet_summary("freeze-fleet", fleet).with_after(reason),
            None => fleet_summary("unfreeze-fleet", fleet),
        },
        Command::BeginRollout {
            fleet,
            gateway,
            options,
            ..
        } => match gateway {
            Some(kind) => fleet_summary("change-gateway", fleet)
                .with_after(kind.name().to_owned() + &urgent_suffix(options)),
            None => fleet_summary("restart-fleet", fleet)
                .with_after(format!("every gateway{}", urgent_suffix(options))),
        },
        Command::SteerRollout {
            fleet, id, action, ..
        } => {
            let rollout = state.rollout(fleet, *id);
            let subject = rollout.map(|it| it.subject()).unwrap_or_default();
            AuditSummary::new(&format!("{}-rollout", action.verb()), subject)
                .fleet(fleet)
                .with_before(rollout.and_then(|it| Some(it.reason.as_ref()?.to_string())))
        }
        Command::WithJudgeOptions { command, .. } => summarize(state, command),
        Command::RetryRollout(retry) => {
            let rollout = state.rollout(&retry.fleet, retry.id);
            let subject = rollout.map(|it| it.subject()).unwrap_or_default();
            let accepted = if retry.accept {
                "accepts the finding"
            } else {
                "a new attempt"
            };
            AuditSummary::new("retry-rollout", subject)
                .fleet(&retry.fleet)
                .with_before(rollout.and_then(|it| Some(it.reason.as_ref()?.to_string())))
                .with_after(accepted.to_owned() + &urgent_suffix(&retry.options))
        }
        Command::SetJudgeSettings {
            fleet, settings, ..
        } => fleet_summary("set-policy", fleet)
            .with_before(Some(state.fleet_judge(fleet).settings.describe()))
            .with_after(settings.describe()),
        Command::SetExternalCheck {
            fleet, name, check, ..
        } => {
            let action = if check.is_some() {
                "set-check"
            } else {
                "remove-check"
            };
            AuditSummary::new(action, name).fleet(fleet)
        }
        command => summarize_node_command(state, command),
    }
}

pub(super) fn urgent_suffix(options: &RolloutOptions) -> String {
    let reason = options.urgent.as_ref();
    reason.map_or_else(String::new, |it| format!("; skips canary and freeze: {it}"))
}

fn summarize_node_command(state: &ClusterState, command: &Command) -> AuditSummary {
    match command {
        Command::RegisterNode(registration) | Command::RegisterNodeWith { registration, .. } => {
            AuditSummary::new("register-node", registration.name.as_str())
                .fleet(&registration.fleet)
                .with_before(state.node(registration.node_id).map(describe_node))
        }
        Command::EnrollNode {
            node_id, token_id, ..
        } => AuditSummary::new("enroll-node", node_id.to_prefixed_string())
            .with_after(format!("with token {token_id}")),
        Command::EnrollManager { token_id, .. } => {
            AuditSummary::new("enroll-manager", "a new manager")
                .with_after(format!("with token {token_id}"))
        }
        Command::LeaveNode {
            node_id,
            hold_seat: true,
        }
        | Command::ReturnLease { node_id, .. } => node_summary(state, "node-left", *node_id),
        Command::LeaveNode { node_id, .. } => node_summary(state, "remove-node", *node_id),
        Command::RevokeNode { node_id } => {
            node_summary(state, "remove-node", *node_id).with_after("revoked")
        }
        Command::SetNodeState { node_id, to, .. } => {
            let action = format!("node-{}", format!("{to:?}").to_ascii_lowercase());
            node_summary(state, &action, *node_id)
        }
        Command::DrainNode {
            node_id, draining, ..
        } => {
            if *draining {
                node_summary(state, "drain-node", *node_id).with_after("takes no new traffic")
            } else {
                node_summary(state, "undrain-node", *node_id).with_after("takes traffic")
            }
        }
        Command::ReportRestart {
            node_id, problem, ..
        } => {
            let summary = node_summary(state, "restart-gateway", *node_id);
            match problem {
                None => summary.with_after("restarted"),
                Some(problem) => summary.with_after(format!("not restarted: {problem}")),
            }
        }
        _ => AuditSummary::new("write", ""),
    }
}

fn node_summary(state: &ClusterState, action: &str, id: NodeId) -> AuditSummary {
    let node = state.node(id);
    let name = node.map_or_else(|| id.to_prefixed_string(), |node| node.name.clone());
    let summary = AuditSummary::new(action, name).with_before(node.map(describe_node));
    match node {
        Some(node) => summary.fleet(&node.fleet),
        None => summary,
    }
}

pub(super) fn describe_version(version: &VersionRecord) -> String {
    let (number, digest) = (version.number, version.digest);
    match version.message.as_str() {
        "" => format!("v{number} {digest:.12}"),
        message => format!("v{number} {digest:.12}: {message}"),
    }
}

fn describe_node(node: &NodeRecord) -> String {
    let state = format!("{:?}", node.state).to_ascii_lowercase();
    match &node.applied {
        Some(applied) => format!("{state}, v{}", applied.number),
        None => state,
    }
}

fn describe_license(state: &ClusterState) -> Option<String> {
    state
        .license
        .as_ref()
        .map(|it| describe_claims(state, &it.claims))
}

fn describe_claims(state: &ClusterState, claims: &LicenseClaims) -> String {
    let (level, nodes, until) = (
        &claims.level,
        state.format_node_count(claims.max_nodes),
        format_date(claims.expires_ms),
    );
    format!("{level}, {nodes}, until {until}")
}

/// A token with grants has a role only for the form of its record.
fn describe_stored_token(state: &ClusterState, token: &TokenRecord) -> String {
    if state.meta.feature_level < crate::SAFE_DEFAULTS_LEVEL {
        return describe_token(token);
    }
    describe_rights(&state.grants_of(token).to_string(), token)
}

fn describe_token(token: &TokenRecord) -> String {
    describe_rights(token.role.name(), token)
}

fn describe_rights(role: &str, token: &TokenRecord) -> String {
    match token.expires_ms {
        Some(expires) => format!("{role}, until {}", format_date(expires)),
        None => format!("{role}, until revoked"),
    }
}

fn key_name(id: Option<crate::GossipKeyId>) -> String {
    id.map_or("initial".into(), |id| id.to_string())
}

fn format_time(time_ms: Millis) -> String {
    let second_of_day = time_ms % 86_400_000 / 1_000;
    let (hours, minutes, seconds) = (
        second_of_day / 3_600,
        second_of_day / 60 % 60,
        second_of_day % 60,
    );
    format!(
        "{}T{hours:02}:{minutes:02}:{seconds:02}Z",
        format_date(time_ms)
    )
}

fn describe_group(state: &ClusterState) -> String {
    let group = state.meta.group_id.unwrap_or_default();
    format!("group {group}, epoch {}", state.meta.epoch)
}
