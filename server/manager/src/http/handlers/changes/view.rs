//! Converts changes to their API representation.

use std::collections::BTreeMap;

use krakend_api::{self as api, ChangeAction, PublicationStatus};
use krakend_domain::{
    Change, ChangeId, ChangeKind, ChangeStatus, ClusterState, FleetName, Verification,
};

use crate::clock::rfc3339;

/// Presents changes with their places in one fleet's queue.
pub struct QueueView<'a> {
    state: &'a ClusterState,
    fleet: &'a FleetName,
    positions: BTreeMap<ChangeId, u32>,
}

impl<'a> QueueView<'a> {
    pub fn new(state: &'a ClusterState, fleet: &'a FleetName) -> Self {
        let mut positions = BTreeMap::new();
        for (position, batch) in (1..).zip(state.queued_batches(fleet)) {
            positions.extend(batch.iter().map(|member| (member.id, position)));
        }
        Self {
            state,
            fleet,
            positions,
        }
    }

    pub fn to_api(&self, change: &Change) -> api::Change {
        let request = &change.request;
        let (action, summary) = describe_action(&request.kind);
        let mut expected = Vec::from_iter(request.judge.expected.iter().map(ToString::to_string));
        if request.options.removals_confirmed {
            expected.push("removed".into());
        }
        let blocker = self.state.blocker(self.fleet, change);
        api::Change {
            id: change.id.to_string(),
            fleet: self.fleet.to_string(),
            team: change.owner().team().map(Into::into),
            action,
            summary,
            message: request.message.clone(),
            author: request.author.clone(),
            commit: request.commit.as_ref().map(|commit| commit.id.clone()),
            source_digest: request.digests.source.map(|digest| digest.to_string()),
            promoted_from: request.promoted_from.as_ref().map(ToString::to_string),
            serving: self.serving_verification(change),
            expected,
            urgent: request.options.urgent.clone(),
            is_overridden: change.submitter.override_reason.is_some(),
            approved_by: change.approval.as_ref().map(|approval| approval.by.clone()),
            submitted_at: rfc3339(change.submitted_ms),
            status: to_api_status(&change.status),
            status_since: rfc3339(change.status_since_ms),
            description: change.describe(),
            is_barred: self.state.is_barred(self.fleet, change),
            version: change.version,
            rollout: change.rollout,
            position: self.positions.get(&change.id).copied(),
            waits_for: blocker.map(|blocker| blocker.to_string()),
        }
    }

    fn serving_verification(&self, change: &Change) -> Option<api::Verification> {
        if !self.state.serves_content_of(self.fleet, change) {
            return None;
        }
        let source = self.state.serving_source(self.fleet, change.owner());
        let verification = source.map(|source| source.verification);
        Some(to_api_verification(verification.unwrap_or_default()))
    }
}

pub fn to_api_verification(verification: Verification) -> api::Verification {
    api::Verification {
        judged: verification.is_judged,
        passed_specs: verification.has_passed_specs,
    }
}

fn describe_action(kind: &ChangeKind) -> (ChangeAction, String) {
    match kind {
        ChangeKind::Publish(owner) => (
            ChangeAction::Publish,
            format!("replace the part of {owner}"),
        ),
        ChangeKind::Undo(owner, _) => (
            ChangeAction::Undo,
            format!("undo the last change of {owner}"),
        ),
        ChangeKind::Restore(number) => (
            ChangeAction::Restore,
            format!("return the whole fleet to v{number}"),
        ),
        ChangeKind::Gateway(kind) => (
            ChangeAction::Gateway,
            format!("switch every node to {}", kind.name()),
        ),
        ChangeKind::Restart => (ChangeAction::Restart, "restart every gateway".into()),
    }
}

fn to_api_status(status: &ChangeStatus) -> PublicationStatus {
    match status {
        ChangeStatus::AwaitingApproval => PublicationStatus::AwaitingApproval,
        ChangeStatus::Queued => PublicationStatus::Queued,
        ChangeStatus::RollingOut => PublicationStatus::RollingOut,
        ChangeStatus::Served => PublicationStatus::Served,
        ChangeStatus::Failed { .. } | ChangeStatus::Rejected { .. } => PublicationStatus::Failed,
        // A pipeline would react to a failure with another rollback.
        ChangeStatus::Superseded { .. } | ChangeStatus::Withdrawn { .. } => {
            PublicationStatus::Superseded
        }
        ChangeStatus::Cancelled { .. } => PublicationStatus::Cancelled,
        ChangeStatus::Reverted { .. } => PublicationStatus::Reverted,
    }
}
