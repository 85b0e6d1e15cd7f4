//! Compares an edit with the fleet's recent versions: it must not drop a change that was made after
//! its base, and should not bring back an endpoint that has just failed.

use std::sync::Arc;

use krakend_domain::{ClusterState, Digest, FindingSubject, FleetName, Rollout};
use krakend_gateway::{Finding, FindingSeverity};

use crate::{
    diff::{DocumentDigests, DocumentPart},
    document::{DocumentError, raw_document},
};

/// An endpoint gets a warning if it failed in one of this many of the newest rollouts.
const RECENT_ROLLOUTS: usize = 5;
const MAX_NAMED_CHANGES: usize = 20;

/// An edit lacks something that was published after its base.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "your edit started from v{base}, and would drop what {author} published in v{version}: {}. Merge that version into your edit, and name {version} as the base",
    list(.changes)
)]
pub struct DroppedChanges {
    pub base: u64,
    pub version: u64,
    pub author: String,
    pub changes: Vec<String>,
}

pub struct FleetHistory<'a> {
    pub state: &'a ClusterState,
    pub fleet: &'a FleetName,
}

impl FleetHistory<'_> {
    /// Whether [`Self::warnings`] can find anything. Most publications need not be parsed again.
    pub fn has_cause_for_warnings(&self) -> bool {
        self.unfinished_rollout().is_some() || self.recent_failures().next().is_some()
    }

    /// Checks the edit against the serving version and the one that is rolling out. A version that
    /// failed has no claim.
    pub fn dropped_changes(
        &self,
        base: u64,
        edit: &DocumentDigests,
    ) -> Result<Option<DroppedChanges>, DocumentError> {
        let in_progress = self
            .unfinished_rollout()
            .filter(|rollout| rollout.is_in_progress());
        let live = in_progress.map(|rollout| rollout.version).into_iter();
        let live = live.chain([self.state.serving_version(self.fleet)]);
        for version in live.filter(|version| *version > base) {
            let changes = self.changes_missing_from(edit, base, version)?;
            if !changes.is_empty() {
                return Ok(Some(DroppedChanges {
                    base,
                    version,
                    author: self.author(version),
                    changes,
                }));
            }
        }
        Ok(None)
    }

    /// A version whose document is gone gives no warning.
    pub fn warnings(&self, edit: &DocumentDigests, digest: Digest) -> Vec<Finding> {
        let mut warnings = Vec::from_iter(self.replaced_rollout_warning(edit));
        for rollout in self.recent_failures() {
            let failed = self.state.version(self.fleet, rollout.version);
            // The same document as a whole is refused, which has a warning of its own.
            if failed.is_some_and(|failed| failed.digest != digest) {
                warnings.extend(self.returning_endpoints_warning(rollout, edit));
            }
        }
        warnings
    }

    fn replaced_rollout_warning(&self, edit: &DocumentDigests) -> Option<Finding> {
        let version = self.unfinished_rollout()?.version;
        let serving = self.state.serving_version(self.fleet);
        let changes = self.changes_missing_from(edit, serving, version).ok()?;
        if changes.is_empty() {
            return None;
        }
        let author = self.author(version);
        let message = format!(
            "when it starts, this replaces the unfinished rollout of v{version}, and drops what {author} did in it: {}",
            list(&changes)
        );
        Some(warning("drops-rollout", message))
    }

    fn returning_endpoints_warning(
        &self,
        rollout: &Rollout,
        edit: &DocumentDigests,
    ) -> Option<Finding> {
        let reason = rollout.reason.as_ref()?;
        let failed = self.digests(rollout.version).ok()?;
        let mut suspects = failed.differences(&self.digests(rollout.from).ok()?);
        suspects.retain(|part| matches!(part, DocumentPart::Endpoint { .. }));
        if let Some(FindingSubject::Endpoint { method, path }) = reason.subject() {
            let blamed = DocumentPart::Endpoint {
                path: path.clone(),
                method: method.clone(),
            };
            suspects.retain(|part| *part == blamed);
        }
        let serving = self.digests(self.state.serving_version(self.fleet)).ok()?;
        suspects.retain(|part| edit.agrees_on(&failed, part) && !edit.agrees_on(&serving, part));
        if suspects.is_empty() {
            return None;
        }
        let message = format!(
            "{}: the same as in v{}, which failed its rollout: {reason}",
            list(&Vec::from_iter(suspects.iter().map(ToString::to_string))),
            rollout.version
        );
        Some(warning("failed-endpoint", message))
    }

    /// Describes the changes from `base` to `version` that the edit does not have.
    fn changes_missing_from(
        &self,
        edit: &DocumentDigests,
        base: u64,
        version: u64,
    ) -> Result<Vec<String>, DocumentError> {
        let base = self.digests(base)?;
        let later = self.digests(version)?;
        let changed = base.differences(&later).into_iter();
        // The edit has the teams' endpoints that serve, which may be newer.
        let is_own = |part: &DocumentPart| match part {
            DocumentPart::Endpoint { path, .. } => {
                self.state.team_of_path(self.fleet, path).is_none()
            }
            _ => true,
        };
        let missing = changed.filter(|part| is_own(part) && !edit.agrees_on(&later, part));
        Ok(missing
            .map(|part| base.describe_change(&later, &part))
            .collect())
    }

    /// An interrupted batch of teams is queued again, so it loses nothing.
    fn unfinished_rollout(&self) -> Option<&Arc<Rollout>> {
        self.state.rollouts(self.fleet).find(|rollout| {
            !rollout.is_finished()
                && rollout.version != rollout.from
                && !self.state.is_team_version(self.fleet, rollout.version)
        })
    }

    fn recent_failures(&self) -> impl Iterator<Item = &Arc<Rollout>> {
        let rollouts = self.state.rollouts(self.fleet);
        let own =
            rollouts.filter(|rollout| !self.state.is_team_version(self.fleet, rollout.version));
        own.take(RECENT_ROLLOUTS).filter(|rollout| {
            rollout.has_failed()
                && rollout
                    .reason
                    .as_ref()
                    .is_some_and(|reason| reason.is_judgement())
        })
    }

    fn digests(&self, number: u64) -> Result<DocumentDigests, DocumentError> {
        if number == 0 {
            return Ok(DocumentDigests::default());
        }
        let version =
            self.state
                .version(self.fleet, number)
                .ok_or_else(|| DocumentError::Pruned {
                    fleet: self.fleet.clone(),
                    number,
                })?;
        Ok(DocumentDigests::new(&raw_document(version)?))
    }

    fn author(&self, number: u64) -> String {
        let version = self.state.version(self.fleet, number);
        version
            .map(|version| version.author.clone())
            .unwrap_or_default()
    }
}

fn warning(code: &'static str, message: String) -> Finding {
    Finding::new(FindingSeverity::Warning, code, String::new(), message)
}

fn list(items: &[String]) -> String {
    if items.len() <= MAX_NAMED_CHANGES {
        return items.join(", ");
    }
    let more = items.len() - MAX_NAMED_CHANGES;
    format!("{} and {more} more", items[..MAX_NAMED_CHANGES].join(", "))
}
