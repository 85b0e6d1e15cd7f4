//! Refuses a publication that takes a protection or an input in use away without declaring that.

use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::Bytes;
use krakend_domain::{
    Change, ChangeId, ChangeKind, ChangeRequest, ChangeStatus, ClusterState, Decision,
    ExpectedFinding, FindingKind, FleetName, JudgeOptions, Owner,
};
use krakend_gateway::{ConfigReport, Finding, FindingSeverity};

use crate::diff::{self, Consequence, ConsequenceKind, FleetUsage, NormalizedDocument};
use crate::document::parse_text;
use crate::submission::Submission;
use crate::{AdmissionContext, ComposeError, FleetComposer, PublishError};

const MAX_LISTED_LOSSES: usize = 20;
const MAX_WARNINGS: usize = 200;

/// The consequences that lack their declarations. Never empty.
#[derive(Debug)]
pub struct UndeclaredLosses(pub Vec<Consequence>);

impl std::fmt::Display for UndeclaredLosses {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("each of these losses needs a declaration; correct the mistakes, and declare the rest by flag or in the directory's file `expect`:")?;
        for loss in self.0.iter().take(MAX_LISTED_LOSSES) {
            write!(f, "\n  {}", loss.with_flag())?;
        }
        match self.0.len().saturating_sub(MAX_LISTED_LOSSES) {
            0 => Ok(()),
            more => write!(f, "\n  and {more} more, which `config diff --file` lists"),
        }
    }
}

/// Compares `document`, which has the owner's new part and the platform's, with what serves.
pub async fn consequences<C: AdmissionContext>(
    context: &C,
    composer: FleetComposer,
    owner: Owner,
    document: Bytes,
    shows_client_names: bool,
) -> Result<Vec<Consequence>, PublishError<C::Error>> {
    let serving = composer.serving_version();
    if serving == 0 {
        return Ok(Vec::new());
    }
    let now = context.now_ms();
    let compare = move || -> Result<_, ComposeError> {
        let old = match owner.team() {
            Some(team) => {
                let composition = composer.serving()?;
                let endpoints = composition.team(team).cloned().unwrap_or_default();
                composition.with_platform(team, endpoints).into_document()
            }
            None => composer.document(serving)?,
        };
        let old = NormalizedDocument::with_defaults(parse_text(&old)?);
        let new = NormalizedDocument::with_defaults(parse_text(&document)?);
        let usage = FleetUsage {
            state: &composer.state,
            fleet: &composer.fleet,
            now,
            shows_client_names,
        };
        Ok(diff::consequences(&old, &new, usage))
    };
    Ok(context.run(compare).await??)
}

/// Whether the submission must declare its losses. An urgent or overriding change need not.
pub fn must_declare<C: AdmissionContext>(
    context: &C,
    state: &ClusterState,
    submission: &Submission,
) -> bool {
    let Submission { fleet, request, .. } = submission;
    request.options.urgent.is_none()
        && context.submitter(state, fleet).override_reason.is_none()
        && !matches!(
            submission.decide(context, state),
            Ok(Decision::Unchanged(_))
        )
}

/// Going back is never held up: content that has served may lose inputs, and the owner's previous content protections too.
pub fn undeclared(
    state: &ClusterState,
    fleet: &FleetName,
    request: &ChangeRequest,
    consequences: &[Consequence],
) -> Option<UndeclaredLosses> {
    let changes = state.changes_of(fleet, request.kind.owner());
    let served = changes.filter(|change| change.status == ChangeStatus::Served);
    let mut served = Vec::from_iter(served.map(|change| change.request.digests.part));
    served.dedup();
    let age = served.iter().position(|part| *part == request.digests.part);
    let is_way_back = |kind| age.is_some_and(|age| age <= 1 || kind == FindingKind::LostInput);
    uncovered(&request.judge, consequences, is_way_back)
}

/// The consequences that need a declaration, and that `options` do not declare.
pub fn uncovered(
    options: &JudgeOptions,
    consequences: &[Consequence],
    is_exempt: impl Fn(FindingKind) -> bool,
) -> Option<UndeclaredLosses> {
    let declared = declarations(options, consequences);
    let undeclared = consequences.iter().filter(|consequence| {
        consequence.declaration.as_ref().is_some_and(|needed| {
            !is_exempt(needed.kind) && !declared.iter().any(|known| known.covers(needed))
        })
    });
    let undeclared = Vec::from_iter(undeclared.cloned());
    (!undeclared.is_empty()).then_some(UndeclaredLosses(undeclared))
}

/// Finds a queued change that would lose a protection without declaring it, because others have changed the fleet since it was
/// submitted. `document` is the version that is composed of the members.
pub async fn find_undeclared_member<C: AdmissionContext>(
    context: &C,
    composer: &FleetComposer,
    members: &[Arc<Change>],
    document: &Bytes,
) -> Result<Option<(ChangeId, UndeclaredLosses)>, PublishError<C::Error>> {
    let FleetComposer { state, fleet } = composer;
    let mut lost = consequences(
        context,
        composer.clone(),
        Owner::Platform,
        document.clone(),
        false,
    )
    .await?;
    lost.retain(|loss| loss.kind == ConsequenceKind::LostProtection);
    for member in members {
        let request = &member.request;
        if !matches!(request.kind, ChangeKind::Publish(_))
            || request.options.urgent.is_some()
            || member.submitter.override_reason.is_some()
        {
            continue;
        }
        let is_own = |loss: &&Consequence| {
            let endpoint = loss
                .declaration
                .as_ref()
                .and_then(|needed| needed.endpoint.as_ref());
            let team = endpoint.and_then(|endpoint| state.team_of_path(fleet, &endpoint.path));
            members.len() == 1 || team.map(String::as_str) == member.owner().team()
        };
        let own = Vec::from_iter(lost.iter().filter(is_own).cloned());
        if let Some(losses) = undeclared(state, fleet, request, &own) {
            return Ok(Some((member.id, losses)));
        }
    }
    Ok(None)
}

pub fn to_warnings(
    consequences: &[Consequence],
    undeclared: Option<&UndeclaredLosses>,
) -> ConfigReport {
    let undeclared = undeclared.map_or(&[][..], |losses| &losses.0);
    let warning =
        |code, message| Finding::new(FindingSeverity::Warning, code, String::new(), message);
    let refused = undeclared
        .iter()
        .map(|loss| warning("undeclared-loss", loss.with_flag()));
    let is_refused = |found: &&Consequence| undeclared.contains(found);
    let listed = consequences.iter().take(MAX_WARNINGS);
    let others = listed.filter(|found| !is_refused(found));
    let others = others.map(|found| warning(found.kind.name(), found.description.clone()));
    let mut warnings = Vec::from_iter(refused.chain(others).take(MAX_WARNINGS - 1));
    if let Some(last) = consequences
        .last()
        .filter(|_| consequences.len() > warnings.len())
    {
        let more = consequences.len() - warnings.len();
        let message = format!(
            "and {more} more, which `config diff --file` lists; a declaration may end with `*`"
        );
        warnings.push(warning(last.kind.name(), message));
    }
    ConfigReport::from_findings(warnings)
}

/// A declaration, and whether its path is a pattern.
struct Declaration<'a> {
    finding: &'a ExpectedFinding,
    is_pattern: bool,
}

/// The flag that a loss of the route `/api/*` prints names that route, and must not excuse the others below `/api`.
fn declarations<'a>(options: &'a JudgeOptions, losses: &[Consequence]) -> Vec<Declaration<'a>> {
    let endpoints = losses
        .iter()
        .flat_map(|loss| &loss.declaration)
        .flat_map(|needed| &needed.endpoint);
    let routes = BTreeSet::from_iter(endpoints.map(|endpoint| &endpoint.path));
    let declaration = |finding: &'a ExpectedFinding| Declaration {
        finding,
        is_pattern: !finding
            .endpoint
            .iter()
            .any(|endpoint| routes.contains(&endpoint.path)),
    };
    options.expected.iter().map(declaration).collect()
}

impl Declaration<'_> {
    /// A declaration for the service does not excuse the losses of every endpoint.
    fn covers(&self, needed: &ExpectedFinding) -> bool {
        let is_same_subject = match (&self.finding.endpoint, &needed.endpoint) {
            (None, None) => true,
            (Some(declared), Some(lost)) => {
                declared.matches(lost.method.as_deref().unwrap_or_default(), &lost.path)
                    && (self.is_pattern || declared.path == lost.path)
            }
            _ => false,
        };
        self.finding.kind == needed.kind && is_same_subject
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn undeclared_routes(lost: &[&str], declared: &str) -> Vec<String> {
        let losses = lost.iter().map(|route| Consequence {
            kind: ConsequenceKind::LostProtection,
            description: (*route).into(),
            declaration: format!("lost-protection:{route}").parse().ok(),
        });
        let mut request = ChangeRequest::new(ChangeKind::Publish(Owner::Platform), "maria");
        request.judge.expected.push(declared.parse().unwrap());
        let found = undeclared(
            &ClusterState::default(),
            &FleetName::default_fleet(),
            &request,
            &Vec::from_iter(losses),
        );
        found
            .into_iter()
            .flat_map(|losses| losses.0)
            .map(|loss| loss.description)
            .collect()
    }

    #[test]
    fn a_declaration_covers_only_what_it_names() {
        let both = ["GET /api/*", "GET /api/admin"];
        assert_eq!(
            undeclared_routes(&both, "lost-protection:GET /api/*"),
            both[1..]
        );
        assert_eq!(undeclared_routes(&both, "lost-protection:/api*"), [""; 0]);
        for other in [
            "lost-protection",
            "lost-input:/api*",
            "lost-protection:POST /api*",
        ] {
            assert_eq!(undeclared_routes(&both, other), both, "{other}");
        }
    }
}
