//! Teams in the dashboard: the merging of their drafts, and the texts of their grants and publications.

use std::collections::HashMap;

use krakend_api::{PublicationStatus, Team, VersionSummary};
use serde_json::{Value, json};

use super::json_edit::member;

/// The team that owns the endpoint with this path.
#[must_use]
pub fn owner<'t>(teams: &'t [Team], path: &str) -> Option<&'t Team> {
    teams.iter().find(|team| team.grant.owns(path))
}

fn endpoints_by_route(document: &Value) -> Vec<(String, &Value)> {
    let endpoints = member(document, "endpoints")
        .as_array()
        .into_iter()
        .flatten();
    Vec::from_iter(endpoints.map(|endpoint| {
        let text = |key| {
            member(endpoint, key)
                .as_str()
                .filter(|text| !text.is_empty())
        };
        let method = text("method").unwrap_or("GET").to_uppercase();
        let path = text("endpoint").unwrap_or_default();
        (format!("{method} {path}"), endpoint)
    }))
}

/// A draft with its team's later changes.
#[derive(Debug, PartialEq, Eq)]
pub struct MergedDraft {
    pub document: Value,
    /// The routes that both have changed. They are as in the draft.
    pub conflicts: Vec<String>,
}

/// Adds to a team's `draft` what the team has changed from `source` to `newest`.
#[must_use]
pub fn merge(source: &Value, newest: &Value, draft: &Value) -> MergedDraft {
    let mut document = draft.clone();
    // The manifest has the values of the variables, and the specs.
    if draft.get("@bundle") == source.get("@bundle")
        && let Some(manifest) = newest.get("@bundle")
    {
        document["@bundle"] = manifest.clone();
    }
    let [source, newest, own] = [source, newest, draft].map(endpoints_by_route);
    let [before, theirs, ours] = [&source, &newest, &own].map(|list| {
        HashMap::<&String, &Value>::from_iter(list.iter().map(|(route, value)| (route, *value)))
    });
    let kept = own.iter().map(|(route, endpoint)| (route, Some(endpoint)));
    let absent = newest.iter().filter(|(route, _)| !ours.contains_key(route));
    let mut merged = Vec::new();
    let mut conflicts = Vec::new();
    for (route, edited) in kept.chain(absent.map(|(route, _)| (route, None))) {
        let published = theirs.get(route);
        if edited == before.get(route) {
            merged.extend(published.copied().cloned());
            continue;
        }
        merged.extend(edited.copied().cloned());
        if published != before.get(route) && published != edited {
            conflicts.push(route.clone());
        }
    }
    document["endpoints"] = merged.into();
    MergedDraft {
        document,
        conflicts,
    }
}

/// Whether only teams have published after `source`. `versions` is newest first.
#[must_use]
pub fn has_only_team_versions_after(versions: &[VersionSummary], source: u64) -> bool {
    let last = versions
        .iter()
        .find(|version| version.number <= source || version.teams.is_empty());
    last.is_some_and(|version| version.number == source)
}

/// The label of a status, and the class of its tag.
#[must_use]
pub fn status_tag(status: PublicationStatus) -> (&'static str, &'static str) {
    match status {
        PublicationStatus::AwaitingApproval => ("awaits approval", "tag warn"),
        PublicationStatus::Queued => ("queued", "tag"),
        PublicationStatus::RollingOut => ("rolling out", "tag"),
        PublicationStatus::Served => ("served", "tag ok"),
        PublicationStatus::Failed => ("failed", "tag bad"),
        PublicationStatus::Superseded => ("superseded", "tag"),
        PublicationStatus::Cancelled => ("cancelled", "tag"),
        PublicationStatus::Reverted => ("reverted", "tag bad"),
    }
}

/// The items of a field that has one on each line, or separates them by commas.
#[must_use]
pub fn parse_list(text: &str) -> Vec<&str> {
    let items = text.split(['\n', ',']).map(str::trim);
    items.filter(|item| !item.is_empty()).collect()
}

/// Reads lines of `Name: value`.
///
/// # Errors
/// A line has no colon.
pub fn parse_headers(text: &str) -> Result<Value, &'static str> {
    let mut headers = json!({});
    for line in text.lines().filter(|line| !line.trim().is_empty()) {
        let (name, value) = line
            .split_once(':')
            .ok_or("Write each header as Name: value.")?;
        headers[name.trim()] = value.trim().into();
    }
    Ok(headers)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_outdated_draft_retains_what_a_colleague_has_published() {
        let document = |endpoints: &[(&str, u8)]| {
            let endpoints = endpoints.iter();
            let endpoints = endpoints.map(|(path, edit)| json!({"endpoint": path, "edit": edit}));
            json!({"endpoints": Value::from_iter(endpoints)})
        };
        let source = document(&[("/a", 0), ("/b", 0), ("/c", 0), ("/d", 0)]);
        let newest = document(&[("/a", 1), ("/b", 0), ("/d", 0), ("/new", 1)]);
        let draft = document(&[("/a", 0), ("/b", 2), ("/c", 0)]);
        let expected = document(&[("/a", 1), ("/b", 2), ("/new", 1)]);
        let merged = merge(&source, &newest, &draft);
        assert_eq!((merged.document, merged.conflicts.len()), (expected, 0));
        let draft = document(&[("/b", 0), ("/c", 2), ("/d", 0)]);
        let conflicts = merge(&source, &newest, &draft).conflicts;
        assert_eq!(conflicts, ["GET /c", "GET /a"]);
    }
}
