//! Teams in the dashboard: their part of a draft, and the texts of their grants and publications.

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
    }
}
