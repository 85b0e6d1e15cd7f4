//! Reads the queue of a manager of release 0.3, which knows only teams' publications.

use krakend_api as api;

use super::ChangeId;
use crate::client::ApiClient;

pub async fn list(client: &ApiClient, fleet: &str, path: &str) -> anyhow::Result<api::ChangeList> {
    let list: api::PublicationList = client.get(path).await?;
    let publications = list.publications.into_iter();
    Ok(api::ChangeList {
        changes: publications
            .map(|publication| to_change(fleet, publication))
            .collect(),
        next_cursor: list.next_cursor,
    })
}

pub async fn review(
    client: &ApiClient,
    fleet: &str,
    id: ChangeId,
) -> anyhow::Result<api::ChangeReview> {
    let change = to_change(fleet, client.get(&id.released_path(fleet, "")).await?);
    let mut diff = None;
    if change.status.is_pending() {
        diff = client.get(&id.released_path(fleet, "/diff")).await?;
    }
    Ok(api::ChangeReview {
        change,
        diff,
        approval_refusal: None,
    })
}

fn to_change(fleet: &str, publication: api::Publication) -> api::Change {
    api::Change {
        id: publication.id.to_string(),
        fleet: fleet.into(),
        action: if publication.is_rollback {
            api::ChangeAction::Undo
        } else {
            api::ChangeAction::Publish
        },
        summary: format!("replace the part of team {}", publication.team),
        team: Some(publication.team),
        message: publication.message,
        author: publication.author,
        commit: None,
        source_digest: None,
        promoted_from: None,
        serving: None,
        expected: Vec::new(),
        urgent: None,
        is_overridden: false,
        approved_by: publication.approved_by,
        submitted_at: publication.submitted_at,
        status: publication.status,
        status_since: publication.status_since,
        description: publication.description,
        is_barred: false,
        version: publication.version,
        rollout: None,
        position: publication.position,
        waits_for: publication.waits_for,
    }
}
