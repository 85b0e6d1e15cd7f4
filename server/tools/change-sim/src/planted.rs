//! Faults that are planted between a manager and the log, to show that the model finds them.

use krakend_domain::{
    ChangeCommand, ChangeContent, ChangeKind, ChangeRequest, ClusterState, Command, Digest,
};
use krakend_publishing::document::digest_of;

use crate::content::{Content, Slot};
use crate::fleet::fleet;
use crate::step::Actor;

#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub enum PlantedFault {
    PipelinesCountAsPeople,
    AllInputsLookAlike,
    EveryPublicationIsARetry,
    ApproverIsMistaken,
    UndoRestoresTheWholeVersion,
    AllSourcesLookAlike,
}

impl PlantedFault {
    pub(crate) fn tamper(
        self,
        state: &ClusterState,
        actor: &mut Option<Actor>,
        command: &mut Command,
    ) {
        let Command::Change { command, .. } = command else {
            return;
        };
        match command.as_mut() {
            ChangeCommand::Submit { request, content } => match self {
                Self::PipelinesCountAsPeople => request.options.attended = true,
                Self::AllInputsLookAlike => request.digests.input = Digest::default(),
                Self::AllSourcesLookAlike => {
                    request.digests.source = digest_of(&Content(0).document(Slot::Platform)).ok()
                }
                Self::EveryPublicationIsARetry => request.is_retry = true,
                Self::UndoRestoresTheWholeVersion => use_whole_version(state, request, content),
                Self::ApproverIsMistaken => {}
            },
            ChangeCommand::Approve { .. } if self == Self::ApproverIsMistaken => {
                *actor = Some(Actor::Script);
            }
            _ => {}
        }
    }
}

fn use_whole_version(state: &ClusterState, request: &ChangeRequest, content: &mut ChangeContent) {
    if let ChangeKind::Undo(owner, _) = &request.kind
        && let ChangeContent::Document(composed) = content
        && let Some(number) = state.previous_part(&fleet(), owner)
        && let Some(previous) = state.version(&fleet(), number)
    {
        composed.publication.body = previous.body.clone();
        composed.publication.digest = previous.digest;
        composed.publication.size_bytes = previous.size_bytes;
    }
}
