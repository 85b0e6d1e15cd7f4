//! Decides whether a version introduced a problem.

use std::ops::Range;

use krakend_domain::{ChangeImpact, Millis, VersionRecord};

use crate::{EndpointName, FleetContext, RECENT_VERSIONS};

impl FleetContext<'_> {
    /// The period in which nodes switched to a version. Each batch of a rollout can be the one whose
    /// load shows a fault.
    pub(crate) fn arrival(self, version: &VersionRecord) -> Range<Millis> {
        let rollout = self.state.rollout_of(self.fleet, version.number);
        let ended_ms = rollout.map_or(version.published_ms, |rollout| {
            rollout.ended_ms.unwrap_or(self.now)
        });
        version.published_ms..ended_ms + 1
    }

    /// The first version that arrived while the problem began, and whose diff can affect the
    /// subject. A later one may be the attempt at a repair. A fleet's first version has no diff.
    ///
    /// A diff counts an endpoint that it does not list as changed, because a node may have its own
    /// value for a variable in the path. That does not apply to a `served_endpoint`, which a serving
    /// document lists: a version without that endpoint cannot have caused its bad responses.
    pub(crate) fn blame(
        self,
        onset: &Range<Millis>,
        served_endpoint: Option<&EndpointName>,
        can_affect: impl Fn(&ChangeImpact) -> bool,
    ) -> Option<u64> {
        let served = Vec::from_iter(self.served_versions().map(|version| version.number));
        let recent = self.state.versions(self.fleet).take(RECENT_VERSIONS);
        let suspects = recent.filter(|version| {
            if !served.contains(&version.number) && !self.had_canary(version) {
                return false;
            }
            let arrival = self.arrival(version);
            if arrival.start >= onset.end || onset.start >= arrival.end {
                return false;
            }
            if served_endpoint.is_some_and(|endpoint| self.lacks_endpoint(version, endpoint)) {
                return false;
            }
            let replaced = self.state.replaced_version(self.fleet, version.number);
            let Some(replaced) = self.state.version(self.fleet, replaced) else {
                return false;
            };
            can_affect(&self.configurations.impact(replaced, version))
        });
        suspects.last().map(|version| version.number)
    }

    /// A canary's failures are still in the statistics after its rollback.
    fn had_canary(self, version: &VersionRecord) -> bool {
        let rollout = self.state.rollout_of(self.fleet, version.number);
        rollout.is_some_and(|rollout| rollout.members().any(|member| member.ordered.is_some()))
    }

    fn lacks_endpoint(self, version: &VersionRecord, endpoint: &EndpointName) -> bool {
        let outline = self.configurations.outline(version);
        outline.is_some_and(|outline| !outline.contains_key(endpoint))
    }
}
