//! Declares the findings of a job that returns to content which has served. `helm rollback` and
//! `git revert` cannot declare them themselves.

use bytes::Bytes;
use krakend_domain::{ChangeRequest, ChangeStatus, ExpectedFinding, FindingKind, Repetition};

use crate::diff::{self, NormalizedDocument};
use crate::document::parse_text;
use crate::{AdmissionContext, ComposeError, FleetComposer, PublishError};

/// `document` has the owner's new part, and the platform's.
pub async fn declare_revert<C: AdmissionContext>(
    context: &C,
    composer: FleetComposer,
    request: &mut ChangeRequest,
    document: &Bytes,
) -> Result<(), PublishError<C::Error>> {
    let FleetComposer { state, fleet } = &composer;
    let owner = request.kind.owner().clone();
    let has_served = state.changes_of(fleet, &owner).any(|earlier| {
        earlier.status == ChangeStatus::Served
            && earlier.request.digests.part == request.digests.part
    });
    // A new declaration would lift the bar, which nobody has asked for.
    let is_barred = !request.is_retry
        && state.changes_of(fleet, &owner).any(|earlier| {
            earlier.request.digests.part == request.digests.part && state.is_barred(fleet, earlier)
        });
    // Under an enforced policy, nothing is declared that nobody has written.
    let is_job = request.repetition == Repetition::IfChanged;
    if !is_job || !has_served || is_barred || state.enforcement(fleet).is_some() {
        return Ok(());
    }
    let document = document.clone();
    let compare = move || -> Result<Vec<ExpectedFinding>, ComposeError> {
        let serving = composer.document(composer.serving_version())?;
        let old = NormalizedDocument::new(parse_text(&serving)?);
        let new = NormalizedDocument::new(parse_text(&document)?);
        let is_own = |finding: &ExpectedFinding| {
            let path = finding.endpoint.as_ref().map(|pattern| &pattern.path);
            let team = path.and_then(|path| composer.state.team_of_path(&composer.fleet, path));
            team.map(String::as_str) == owner.team()
        };
        let declarable = diff::declarable(&old, &new).into_iter();
        let findings = declarable.filter_map(|change| change.expect.parse().ok());
        // Old content alone never excuses a lost protection.
        let excused = findings.filter(|finding: &ExpectedFinding| {
            finding.kind != FindingKind::RejectionsGone && is_own(finding)
        });
        Ok(excused.collect())
    };
    for finding in context.run(compare).await?? {
        if !request.judge.expected.contains(&finding) {
            request.judge.expected.push(finding);
        }
    }
    Ok(())
}
