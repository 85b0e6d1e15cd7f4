//! Starts a team's draft from the team's source, and keeps it up to date with the team's changes.

use krakend_api::TeamEndpoints;
use leptos::prelude::*;

use super::draft::EditorDraft;
use crate::data::api::{self, RequestError};
use crate::data::drafts::TeamOrigin;
use crate::data::store::AppStore;
use crate::pure::{json_edit, route, team};

/// The team's newest source, which is that of its pending change if it has one.
pub async fn fetch_origin(fleet: &str, team: &str) -> Result<TeamOrigin, RequestError> {
    Ok(to_origin(team, fetch_endpoints(fleet, team).await?))
}

async fn fetch_endpoints(fleet: &str, team: &str) -> Result<TeamEndpoints, RequestError> {
    let path = format!(
        "/v1/fleets/{}/teams/{}/endpoints",
        route::encode(fleet),
        route::encode(team)
    );
    api::get(&path).await
}

fn to_origin(team: &str, endpoints: TeamEndpoints) -> TeamOrigin {
    TeamOrigin {
        team: team.to_owned(),
        base: endpoints.base,
        document: endpoints.document,
    }
}

/// Adds the team's later changes to the draft, and notes what the dialog must say about that.
pub async fn merge_later_changes(store: AppStore, draft: EditorDraft) -> Result<(), RequestError> {
    let Some(origin) = draft.team_origin.get_untracked() else {
        return Ok(());
    };
    let newest = fetch_endpoints(&draft.fleet.get_value(), &origin.team).await?;
    draft.merge_notices.update(|notices| {
        const LEAD: &str = "This publishes the team\u{2019}s newest endpoints,";
        notices.retain(|(lead, _)| lead != LEAD);
        if let Some(id) = newest.pending {
            notices.push((
                LEAD.to_owned(),
                format!("including change {id}, which is pending."),
            ));
        }
    });
    let newest = to_origin(&origin.team, newest);
    let text = draft.text.try_get_untracked().unwrap_or_default();
    // The check names a syntax error.
    let own = json_edit::parse(&text)
        .ok()
        .filter(serde_json::Value::is_object);
    let Some(own) = own.filter(|_| newest.base != origin.base) else {
        return Ok(());
    };
    let merged = team::merge(&origin.document, &newest.document, &own);
    draft.merge_notices.update(|notices| {
        notices.push((
            "Your draft is merged".to_owned(),
            "with the team\u{2019}s later changes.".to_owned(),
        ));
        if !merged.conflicts.is_empty() {
            notices.push((
                "It overwrites a colleague\u{2019}s change".to_owned(),
                format!("of {}.", merged.conflicts.join(", ")),
            ));
        }
    });
    draft.team_origin.set(Some(newest));
    draft.set_text(store, format!("{:#}", merged.document));
    Ok(())
}
