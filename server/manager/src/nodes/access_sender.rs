//! Sends a node the changes of its fleet's API keys and revocations. They precede every version in a session, so a new node has
//! them before it serves.

use krakend_domain::FleetName;
use krakend_proto::{node as wire, node::manager_message::Message as OutgoingMessage};
use tonic::Status;

use super::{
    NodeServiceContext,
    session::{SessionSender, send_message},
};

/// Bounds the memory of a session's send queue while a new node gets a long list.
const ENTRIES_PER_MESSAGE: usize = 250;

/// Tracks what one session has sent.
pub(super) struct AccessSender {
    fleet: FleetName,
    /// The node's state. `None` if its release has no access list.
    cursor: Option<wire::AccessCursor>,
    sent_edition_rule: Option<bool>,
}

impl AccessSender {
    pub fn new(fleet: FleetName, hello: &wire::Hello) -> Self {
        Self {
            fleet,
            cursor: hello.access.clone(),
            sent_edition_rule: None,
        }
    }

    pub fn fleet(&self) -> &FleetName {
        &self.fleet
    }

    pub async fn send_changes(
        &mut self,
        context: &NodeServiceContext,
        out: &SessionSender,
    ) -> Result<(), Status> {
        let Some(known) = &self.cursor else {
            return Ok(());
        };
        let current = context.group.inspect(|state| {
            let meta = state.meta();
            let forbids = !state.allows_community_edition(&self.fleet);
            Some((
                meta.group_id?,
                meta.epoch,
                state.access_list(&self.fleet),
                forbids,
            ))
        });
        let Some((group_id, epoch, list, forbids_community_edition)) = current else {
            return Ok(());
        };
        let revision = list.meta().revision;
        let is_same_list =
            known.group_id == group_id.as_bytes()[..] && known.fleet == self.fleet.as_str();
        let has_rule = self.sent_edition_rule == Some(forbids_community_edition);
        let is_reverted = is_same_list && list.is_reverted_from(known.revision, known.changed_ms);
        let is_same_list = is_same_list && !is_reverted;
        // A node can be ahead of a manager that has no leader.
        if is_same_list && (known.revision > revision || (known.revision == revision && has_rule)) {
            return Ok(());
        }
        let is_full = !is_same_list || !list.has_changes_after(known.revision);
        let mut records = list
            .changes_after(if is_full { 0 } else { known.revision })
            .peekable();
        let cursor = wire::AccessCursor {
            group_id: group_id.as_bytes().to_vec().into(),
            epoch,
            fleet: self.fleet.to_string(),
            revision,
            changed_ms: list.changed_ms_at(revision),
        };
        loop {
            let entries = records
                .by_ref()
                .take(ENTRIES_PER_MESSAGE)
                .map(|it| (&it.entry).into())
                .collect();
            let is_last = records.peek().is_none();
            let changes = wire::AccessChanges {
                entries,
                cursor: is_last.then(|| cursor.clone()),
                is_full,
                is_reverted,
                forbids_community_edition,
            };
            send_message(out, OutgoingMessage::AccessChanges(changes)).await?;
            if is_last {
                break;
            }
        }
        (self.cursor, self.sent_edition_rule) = (Some(cursor), Some(forbids_community_edition));
        Ok(())
    }
}
