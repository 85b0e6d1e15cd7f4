//! Describes the commands of changes for the audit trail.

use crate::state::ClusterState;
use crate::state::summary::{AuditSummary, describe_version, urgent_suffix};
use crate::{
    ChangeCommand, ChangeId, ChangeKind, ChangeReceipt, ChangeRequest, FleetName, JudgeOptions,
    Owner,
};

impl ClusterState {
    pub(in crate::state) fn summarize_change_command(
        &self,
        fleet: &FleetName,
        command: &ChangeCommand,
    ) -> AuditSummary {
        let of_change = |action: &str, id: ChangeId| {
            let subject = self.change(fleet, id).map(|change| change.subject());
            AuditSummary::new(action, subject.unwrap_or_default())
        };
        let summary = match command {
            ChangeCommand::Submit { request, .. } => self.summarize_request(fleet, request),
            ChangeCommand::Approve { id, .. } => of_change("approve-publication", *id),
            ChangeCommand::Cancel { id, .. } => of_change("cancel-publication", *id),
            ChangeCommand::Reject { id, reason, .. } => AuditSummary {
                after: Some(reason.clone()),
                ..of_change("reject-publication", *id)
            },
            _ => AuditSummary::new("write", "queue"),
        };
        AuditSummary {
            fleet: Some(fleet.clone()),
            ..summary
        }
    }

    fn summarize_request(&self, fleet: &FleetName, request: &ChangeRequest) -> AuditSummary {
        let Owner::Team(team) = request.kind.owner() else {
            let is_undo = matches!(request.kind, ChangeKind::Undo(..));
            return AuditSummary {
                before: self
                    .newest_version(fleet)
                    .map(|newest| describe_version(newest)),
                ..AuditSummary::new(
                    if is_undo {
                        "rollback-platform"
                    } else {
                        "publish"
                    },
                    "",
                )
            };
        };
        let action = if request.kind.is_rollback() {
            "rollback-team"
        } else {
            "publish-team"
        };
        AuditSummary::new(action, team)
    }
}

impl AuditSummary {
    /// Adds what became of a request.
    pub(in crate::state) fn add_receipt(
        &mut self,
        state: &ClusterState,
        request: &ChangeRequest,
        receipt: &ChangeReceipt,
    ) {
        let version = self.fleet.as_ref().zip(receipt.version);
        let version = version.and_then(|(fleet, (number, _))| state.version(fleet, number));
        let mut parts = Vec::new();
        match (request.kind.owner(), version) {
            (Owner::Platform, Some(version)) => {
                self.subject = format!("v{}", version.number);
                parts.push(describe_version(version));
                if request.judge != JudgeOptions::default() {
                    parts.push(request.judge.to_string());
                }
            }
            _ => {
                parts.push(format!("{:.12}", request.digests.part));
                parts.extend(
                    request
                        .judge
                        .expected
                        .iter()
                        .map(|finding| format!("expects {finding}")),
                );
                parts.push(request.message.clone());
            }
        }
        if let (crate::ChangeEffect::Withdrawn, Some(id)) = (receipt.effect, receipt.change) {
            parts = vec![format!("takes back change {id}")];
        }
        parts.retain(|part| !part.is_empty());
        parts.extend(
            request
                .commit
                .iter()
                .map(|commit| format!("commit {:.12}", commit.id)),
        );
        parts.extend(
            request
                .promoted_from
                .iter()
                .map(|origin| format!("from fleet {origin}")),
        );
        self.after = Some(parts.join("; ") + &urgent_suffix(&request.options));
    }
}
