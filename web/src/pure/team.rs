//! Teams in the dashboard: their part of a draft, and the texts of their grants and publications.

use std::collections::HashMap;

use krakend_api::{PublicationStatus, Team, TeamGrant, VersionSummary};
use serde_json::{Value, json};

use super::json_edit::member;

/// The team that owns the endpoint with this path.
#[must_use]
pub fn owner<'t>(teams: &'t [Team], path: &str) -> Option<&'t Team> {
    teams.iter().find(|team| team.grant.owns(path))
}

/// The document that a team would publish: its endpoints in the draft, and the draft's variables.
#[must_use]
pub fn own_document(draft: &Value, grant: &TeamGrant) -> Value {
    let all = member(draft, "endpoints").as_array().into_iter().flatten();
    let own = all
        .filter(|endpoint| grant.owns(member(endpoint, "endpoint").as_str().unwrap_or_default()));
    let mut document = json!({ "endpoints": own.cloned().collect::<Value>() });
    if let Some(variables) = draft["@bundle"].get("variables") {
        document["@bundle"] = json!({ "variables": variables });
    }
    document
}

/// Whether `draft` differs from `source` outside the team's endpoints.
#[must_use]
pub fn has_foreign_edits(source: &Value, draft: &Value, grant: &TeamGrant) -> bool {
    let [source, draft] = [source, draft].map(|document| {
        let mut rest = document.clone();
        if let Some(endpoints) = rest.get_mut("endpoints").and_then(Value::as_array_mut) {
            endpoints.retain(|endpoint| {
                !grant.owns(member(endpoint, "endpoint").as_str().unwrap_or_default())
            });
        }
        rest
    });
    source != draft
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

/// Adds to a team's `draft` what the team has changed from `source` to `newest`.
///
/// # Errors
/// Both have changed the same endpoints. The error lists their routes.
pub fn merge(source: &Value, newest: &Value, draft: &Value) -> Result<Value, Vec<String>> {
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
        } else if published == before.get(route) || published == edited {
            merged.extend(edited.copied().cloned());
        } else {
            conflicts.push(route.clone());
        }
    }
    if !conflicts.is_empty() {
        return Err(conflicts);
    }
    let mut document = draft.clone();
    document["endpoints"] = merged.into();
    Ok(document)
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
    fn a_team_s_document_has_only_its_endpoints_and_the_variables() {
        let grant = TeamGrant {
            prefixes: vec!["/orders".into()],
            ..TeamGrant::default()
        };
        let draft = json!({
            "version": 3,
            "endpoints": [{"endpoint": "/orders-admin"}, {"endpoint": "/orders/{id}"}],
            "@bundle": {"variables": {"A": "1"}, "files": {}},
        });
        let expected = json!({"endpoints": [{"endpoint": "/orders/{id}"}], "@bundle": {"variables": {"A": "1"}}});
        assert_eq!(own_document(&draft, &grant), expected);
        let mut edited = draft.clone();
        edited["endpoints"][1]["timeout"] = "1s".into();
        assert!(!has_foreign_edits(&draft, &edited, &grant));
        edited["timeout"] = "1s".into();
        assert!(has_foreign_edits(&draft, &edited, &grant));
    }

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
        assert_eq!(merge(&source, &newest, &draft), Ok(expected));
        let draft = document(&[("/b", 0), ("/c", 2), ("/d", 0)]);
        let conflicts = merge(&source, &newest, &draft).unwrap_err();
        assert_eq!(conflicts, ["GET /c", "GET /a"]);
    }
}
