//! Sets aside the findings that a publisher has declared or an operator has accepted.

use std::collections::{BTreeMap, BTreeSet};

use super::assessment::FindingCertainty;
use super::measure::{Finding, FindingCollector};
use super::target::{JudgeTarget, JudgeTargets};
use super::{JudgeInput, JudgeNote};
use crate::rollout::{FindingKind, FindingSubject, RolloutReason};

/// The findings that count, in the order of the tests.
#[derive(Default)]
pub(super) struct UnexcusedFindings {
    pub confirmed: Option<RolloutReason>,
    /// Includes the confirmed findings that the group's feature level cannot store.
    pub suspected: Vec<RolloutReason>,
    pub possible_overload: Option<RolloutReason>,
    pub notes: Vec<JudgeNote>,
}

pub(super) fn apply(
    input: &JudgeInput<'_>,
    targets: &JudgeTargets<'_>,
    measured: FindingCollector,
) -> UnexcusedFindings {
    let all = targets.endpoints.iter().chain(&targets.backends);
    let by_subject = BTreeMap::from_iter(all.map(|target| (&target.subject, target)));
    let is_excused = |reason: &RolloutReason| {
        let target = reason.subject().and_then(|subject| by_subject.get(subject));
        reason.finding_kind().is_some_and(|kind| match target {
            Some(target) => target.is_expected(input, kind),
            None => input.accepts(kind, reason.subject()),
        })
    };
    let mut remaining = UnexcusedFindings {
        possible_overload: measured.possible_overload,
        ..UnexcusedFindings::default()
    };
    let mut noted = BTreeSet::new();
    for Finding { reason, certainty } in measured.findings {
        let is_confirmed = certainty == FindingCertainty::Confirmed;
        match (is_excused(&reason), is_confirmed) {
            (true, true) if noted.insert(reason.subject().cloned()) => {
                remaining.notes.push(JudgeNote::Expected(reason));
            }
            (true, _) => {}
            (false, true) => drop(remaining.confirmed.get_or_insert(reason)),
            (false, false) => remaining.suspected.push(reason),
        }
    }
    remaining.notes.extend(measured.notes);
    remaining
}

impl JudgeInput<'_> {
    pub(super) fn excludes(&self, path: &str, method: &str) -> bool {
        let mut patterns = self.options.settings.exclude.iter();
        patterns.any(|it| it.matches(method, path))
    }

    pub(super) fn is_removal_declared(&self, path: &str, method: &str) -> bool {
        self.rollout.options.removals_confirmed
            || (self.options).expects(FindingKind::Removed, Some((method, path)))
    }

    /// Whether a finding that concerns no single endpoint is tolerated, because the publisher declared it as expected or an
    /// operator accepted it.
    pub(super) fn accepts(&self, kind: FindingKind, subject: Option<&FindingSubject>) -> bool {
        let is_same =
            |it: &RolloutReason| it.finding_kind() == Some(kind) && it.subject() == subject;
        self.options.expects(kind, None) || self.rollout.accepted.iter().any(is_same)
    }
}

impl JudgeTarget<'_> {
    /// Whether the predicate `exempts` (path, method) covers this endpoint or backend. A changed backend is exempt only if all
    /// its `endpoints` are, because its calls are not counted per endpoint, and exempting one must not hide a regression in
    /// another.
    pub fn is_exempt(&self, exempts: impl Fn(&str, &str) -> bool) -> bool {
        let mut exempt = self.endpoints.iter().map(|it| exempts(it.0, it.1));
        if self.impact.is_changed {
            !self.endpoints.is_empty() && exempt.all(|it| it)
        } else {
            exempt.any(|it| it)
        }
    }

    /// Whether the publisher declared, or an operator accepted, a finding of this kind for this endpoint or backend, or for the
    /// endpoints that call the backend.
    pub fn is_expected(&self, input: &JudgeInput<'_>, kind: FindingKind) -> bool {
        let accepted = input.rollout.accepted.iter();
        let accepted = accepted.filter(|it| it.finding_kind() == Some(kind));
        let accepted: Vec<_> = accepted.filter_map(RolloutReason::subject).collect();
        let covers_target = |subject: &&FindingSubject| match subject {
            // If the configurations could not be read, it is unknown which endpoints call a backend. A finding accepted for any
            // endpoint then covers the backend.
            FindingSubject::Endpoint { .. } => self.endpoints.is_empty(),
            FindingSubject::AllEndpoints => matches!(self.subject, FindingSubject::Backend(_)),
            FindingSubject::AllBackends | FindingSubject::Backend(_) => **subject == self.subject,
        };
        let is_named = |path: &str, method: &str| {
            let (path, method) = (path.to_owned(), method.to_owned());
            input.options.expects_by_name(kind, &method, &path)
                || accepted.contains(&&FindingSubject::Endpoint { method, path })
        };
        // A finding that is declared as expected on all endpoints does not cover a removed endpoint, because that would hide a
        // mistyped path.
        (input.options.expects(kind, None) && !self.impact.is_removed)
            || accepted.iter().any(covers_target)
            || self.is_exempt(is_named)
    }
}
