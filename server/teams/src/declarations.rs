//! Confines the findings that a team declares to its own endpoints, because its batch also has those
//! of other teams.

use krakend_domain::{ExpectedFinding, FindingKind, Team};

#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum DeclarationError {
    #[error("`{0}` is about nodes, which teams share, so a team cannot declare it")]
    AboutNodes(ExpectedFinding),
    #[error("`{0}` names endpoints outside the team's prefixes")]
    Foreign(ExpectedFinding),
}

/// A declaration without an endpoint stands for all of the team's, and so does `confirms_removals`.
pub fn scope_declarations(
    team: &Team,
    declared: Vec<ExpectedFinding>,
    confirms_removals: bool,
) -> Result<Vec<ExpectedFinding>, DeclarationError> {
    let for_all = |kind| {
        team.patterns().map(move |pattern| ExpectedFinding {
            kind,
            endpoint: Some(pattern),
        })
    };
    let mut scoped = Vec::new();
    for finding in declared {
        match &finding.endpoint {
            _ if finding.kind.is_node_level() => return Err(DeclarationError::AboutNodes(finding)),
            None => scoped.extend(for_all(finding.kind)),
            Some(pattern) if team.owns_pattern(pattern) => scoped.push(finding),
            Some(_) => return Err(DeclarationError::Foreign(finding)),
        }
    }
    if confirms_removals {
        scoped.extend(for_all(FindingKind::Removed));
    }
    Ok(scoped)
}
