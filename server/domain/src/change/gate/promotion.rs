//! Checks a change against the fleet's promotion rule.

use super::Proposal;
use crate::{ChangeKind, ChangeRequest, CommandError, UnprovenSource};

impl Proposal<'_> {
    pub(crate) fn ensure_proven(&self) -> Result<(), CommandError> {
        let Some(rule) = self.state.promotion_rule(self.fleet) else {
            return Ok(());
        };
        if self.request.options.urgent.is_some() || self.submitter.override_reason.is_some() {
            return Ok(());
        }
        self.check_sources()
            .map_err(|reason| CommandError::UnprovenSource {
                fleet: self.fleet.clone(),
                rule: rule.clone(),
                reason,
            })
    }

    fn check_sources(&self) -> Result<(), UnprovenSource> {
        let Self { state, fleet, .. } = *self;
        let check = |request: &ChangeRequest| {
            state.check_source(
                fleet,
                request.kind.owner(),
                request.digests.source,
                self.now,
            )
        };
        match self.request.kind {
            ChangeKind::Publish(_) => check(self.request),
            // A version that has never served is no way back, and brings its own publications.
            ChangeKind::Restore(number) if !state.has_served(fleet, number) => {
                let mut publications = self.predecessors();
                publications.retain(|held| matches!(held.request.kind, ChangeKind::Publish(_)));
                if publications.is_empty() {
                    return Err(UnprovenSource::NeverServed);
                }
                publications
                    .iter()
                    .try_for_each(|held| check(&held.request))
            }
            _ => Ok(()),
        }
    }
}
