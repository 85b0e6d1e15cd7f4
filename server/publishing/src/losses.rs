//! Refuses a publication that takes a protection or an input in use away without declaring that, if the fleet's policy says so.

use bytes::Bytes;
use krakend_domain::{
    ChangeRequest, ChangeStatus, ClusterState, Decision, ExpectedFinding, FindingKind, FleetName,
    JudgeOptions, Owner,
};
use krakend_gateway::{ConfigReport, Finding, FindingSeverity};

use crate::diff::{self, Consequence, FleetUsage, NormalizedDocument};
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
        f.write_str("the fleet's policy needs a declaration for each of these; correct the mistakes, and declare the rest by flag or in the directory's file `expect`:")?;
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
        let old = NormalizedDocument::new(parse_text(&old)?);
        let new = NormalizedDocument::new(parse_text(&document)?);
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

/// Whether the submission must declare its losses. An urgent or overriding change skips the policy, and this rule with it.
pub fn must_declare<C: AdmissionContext>(
    context: &C,
    state: &ClusterState,
    submission: &Submission,
) -> bool {
    let Submission { fleet, request, .. } = submission;
    state.requires_declarations(fleet)
        && request.options.urgent.is_none()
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
    let undeclared = consequences.iter().filter(|consequence| {
        consequence
            .declaration
            .as_ref()
            .is_some_and(|needed| !is_way_back(needed.kind) && !is_declared(&request.judge, needed))
    });
    let undeclared = Vec::from_iter(undeclared.cloned());
    (!undeclared.is_empty()).then_some(UndeclaredLosses(undeclared))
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
    let others = consequences
        .iter()
        .take(MAX_WARNINGS)
        .filter(|found| !undeclared.contains(found));
    let others = others.map(|found| warning(found.kind.name(), found.description.clone()));
    ConfigReport::from_findings(refused.chain(others).take(MAX_WARNINGS).collect())
}

/// A declaration for the service must not excuse the losses of every endpoint.
fn is_declared(options: &JudgeOptions, needed: &ExpectedFinding) -> bool {
    let Some(endpoint) = &needed.endpoint else {
        return options.expects(needed.kind, None);
    };
    let method = endpoint.method.as_deref().unwrap_or_default();
    options.expects_by_name(needed.kind, method, &endpoint.path)
}
