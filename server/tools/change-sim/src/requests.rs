//! Sends people's and pipelines' requests to the product, as the API's handlers do.

use krakend_domain::{
    ChangeCommand, ChangeEffect, ChangeId, ChangeKind, ChangeReceipt, ChangeRequest, ClusterState,
    Command, CommandError, CommandOutput, ExpectedFinding, FailureAction, FindingKind, GatewayKind,
    PolicyViolation, Repetition, RolloutAction, RolloutOptions,
};
use krakend_publishing::{self as publishing, Draft, PublishError};

use crate::content::Slot;
use crate::fleet::fleet;
use crate::group::{Caller, Group, RequestError, complete, name};
use crate::step::{Actor, Flag, Publication, Verdict};

#[derive(Clone, Debug)]
pub struct Refusal {
    pub text: String,
    pub is_about_declarations: bool,
}

pub type Response = Result<ChangeReceipt, Refusal>;

impl From<RequestError> for Refusal {
    fn from(error: RequestError) -> Self {
        Self {
            text: error.to_string(),
            is_about_declarations: matches!(
                error,
                PublishError::Rejected(CommandError::PolicyEnforced {
                    violation: PolicyViolation::Declaration,
                    ..
                })
            ),
        }
    }
}

impl From<CommandError> for Refusal {
    fn from(error: CommandError) -> Self {
        RequestError::from(error).into()
    }
}

fn request(kind: ChangeKind, actor: Actor) -> ChangeRequest {
    let mut request = ChangeRequest::new(kind, &name(actor));
    request.options.attended = actor.is_person();
    request
}

fn draft(state: &ClusterState, publication: Publication) -> Draft {
    let Publication {
        actor,
        slot,
        content,
        ..
    } = publication;
    let mut request = request(ChangeKind::Publish(slot.owner()), actor);
    if publication.if_changed {
        request.repetition = Repetition::IfChanged;
    }
    match publication.flag {
        Flag::None | Flag::Override => {}
        Flag::Now => request.options.urgent = Some("outage".into()),
        Flag::Expect => request.judge.expected.push(ExpectedFinding {
            kind: FindingKind::Errors,
            endpoint: slot.path().parse().ok(),
        }),
        Flag::Retry => request.is_retry = true,
        Flag::HaltOnFailure => request.options.policy.on_failure = Some(FailureAction::Halt),
        Flag::EvenIfUnchanged => request.repetition = Repetition::Always,
    }
    Draft {
        fleet: fleet(),
        body: content.document(slot).into(),
        request,
        parent: state.newest_version(&fleet()).map(|newest| newest.digest),
        base: None,
        allow_warnings: false,
    }
}

pub fn publish(group: &mut Group, publication: Publication) -> Response {
    let draft = draft(group.state(), publication);
    let caller = Caller::new(group, Some(publication.actor), publication.overrides());
    Ok(complete(publishing::publish(&caller, &draft))?.change)
}

/// Whether a check expects the publication to be acknowledged.
pub fn check(group: &mut Group, publication: Publication) -> bool {
    let draft = draft(group.state(), publication);
    let caller = Caller::new(group, Some(publication.actor), publication.overrides());
    complete(publishing::check(&caller, &draft, false))
        .is_ok_and(|prediction| prediction.decision.is_ok())
}

pub fn undo(group: &mut Group, actor: Actor, slot: Slot, named: Option<ChangeId>) -> Response {
    let request = request(ChangeKind::Undo(slot.owner(), named), actor);
    let caller = Caller::new(group, Some(actor), false);
    Ok(complete(publishing::undo(&caller, &fleet(), &request))?.change)
}

pub fn restore(group: &mut Group, actor: Actor, version: u64) -> Response {
    let request = request(ChangeKind::Restore(version), actor);
    let caller = Caller::new(group, Some(actor), false);
    Ok(complete(publishing::restore(&caller, &fleet(), &request, None))?.change)
}

/// Uses the rollout's route where that is all that the receipt names.
pub fn decide(group: &mut Group, actor: Actor, verdict: Verdict, receipt: ChangeReceipt) -> bool {
    let by = name(actor);
    let Some(id) = receipt.change else {
        let action = match verdict {
            Verdict::Approve => RolloutAction::Approve,
            Verdict::Reject | Verdict::Cancel => RolloutAction::Abort,
        };
        return steer(group, actor, action, receipt.rollout.unwrap_or(0)).is_ok();
    };
    let command = match verdict {
        Verdict::Approve => ChangeCommand::Approve { id, by },
        Verdict::Reject => ChangeCommand::Reject {
            id,
            by,
            reason: "no".into(),
        },
        Verdict::Cancel => ChangeCommand::Cancel { id, by },
    };
    let command = command.in_fleet(&fleet());
    Caller::new(group, Some(actor), false)
        .send(None, command)
        .is_ok()
}

pub fn steer(group: &mut Group, actor: Actor, action: RolloutAction, id: u64) -> Response {
    let command = Command::SteerRollout {
        fleet: fleet(),
        id,
        action,
        by: name(actor),
        attended: actor.is_person(),
    };
    rollout_response(group, actor, command)
}

pub fn begin_rollout(group: &mut Group, actor: Actor, gateway: Option<GatewayKind>) -> Response {
    let options = RolloutOptions {
        attended: actor.is_person(),
        ..RolloutOptions::default()
    };
    let command = Command::BeginRollout {
        fleet: fleet(),
        gateway,
        options: Box::new(options),
        by: name(actor),
    };
    rollout_response(group, actor, command)
}

fn rollout_response(group: &mut Group, actor: Actor, command: Command) -> Response {
    let output = Caller::new(group, Some(actor), false).send(None, command)?;
    let CommandOutput::Rollout { id } = output else {
        panic!("the API cannot respond with {output:?}");
    };
    Ok(ChangeReceipt {
        effect: ChangeEffect::Created,
        change: None,
        version: None,
        rollout: Some(id),
    })
}

/// The id with which the API names the change that an owner's serving part comes from.
pub fn serving_change(state: &ClusterState, slot: Slot) -> Option<ChangeId> {
    let change = state.serving_change(&fleet(), &slot.owner())?;
    Some(change.id)
}
