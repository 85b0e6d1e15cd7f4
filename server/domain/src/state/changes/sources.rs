//! Records how each owner's sources fare in a fleet: how long they serve, which tests they pass,
//! and whether they are rolled back.

use std::cmp::Reverse;

use crate::promotion::ServicePause;
use crate::state::{ApplyTransaction, ClusterState};
use crate::{
    Change, ChangeId, ChangeKind, ChangeRequest, ChangeStatus, Digest, FleetName, Owner, PrefixSet,
    Proposal, RolloutPhase, RolloutReason, SourceDocument, SourceRecord, Verification,
};

/// An owner retains this many sources in each fleet.
const MAX_SOURCES: usize = 100;
/// Of these, only the newest retain their document, so that they can be promoted after a rollback.
const MAX_SOURCE_DOCUMENTS: usize = 10;

/// A source whose change the current entry has taken back.
pub(in crate::state) struct RevertedSource {
    fleet: FleetName,
    id: (Owner, Digest),
}

impl ClusterState {
    /// Whether a request for content that serves already names another source.
    pub(crate) fn renames_serving_source(
        &self,
        fleet: &FleetName,
        request: &ChangeRequest,
    ) -> bool {
        let owner = request.kind.owner();
        if request.digests.source.is_none() || self.serving_change(fleet, owner).is_none() {
            return false;
        }
        let serving = self.serving_source(fleet, owner);
        serving.is_none_or(|serving| {
            Some(serving.digest) != request.digests.source || !serving.gained.is_empty()
        })
    }

    fn verification_of(&self, fleet: &FleetName, change: &Change) -> Verification {
        let rollout = change.rollout.and_then(|id| self.rollout(fleet, id));
        let Some(rollout) = rollout.filter(|rollout| {
            rollout.phase == RolloutPhase::Complete && rollout.members().next().is_some()
        }) else {
            return Verification::default();
        };
        let is_failure_accepted = rollout
            .accepted
            .iter()
            .any(|reason| matches!(reason, RolloutReason::NotPrepared { .. }));
        Verification {
            is_judged: rollout.rules.verify_ms > 0 && !rollout.is_unjudged(),
            has_passed_specs: change.request.digests.specs.is_some() && !is_failure_accepted,
        }
    }

    fn next_source_position(&self, fleet: &FleetName, owner: &Owner) -> u64 {
        let positions = self.sources_of(fleet, owner).map(|source| source.position);
        positions.max().unwrap_or(0) + 1
    }

    /// The stored record of the request's source, or a new one.
    fn source_of_request(
        &self,
        fleet: &FleetName,
        request: &ChangeRequest,
        change: ChangeId,
    ) -> Option<SourceRecord> {
        let ChangeKind::Publish(owner) = &request.kind else {
            return None;
        };
        let digest = request.digests.source?;
        if let Some(stored) = self.source(fleet, owner, digest) {
            return Some(SourceRecord::clone(stored));
        }
        Some(SourceRecord {
            owner: owner.clone(),
            digest,
            position: self.next_source_position(fleet, owner),
            change,
            commit: request.commit.as_ref().map(|commit| commit.id.clone()),
            origin: None,
            specs: request.digests.specs,
            is_template: request.digests.is_template,
            document: None,
            gained: PrefixSet::default(),
            serving_since_ms: None,
            earlier_service_ms: None,
            verification: Verification::default(),
            rolled_back_ms: None,
            pause: ServicePause::default(),
        })
    }

    /// Adds what a request knows about the source that goes into service.
    fn describe_source(
        &self,
        fleet: &FleetName,
        source: &mut SourceRecord,
        request: &ChangeRequest,
        document: Option<&SourceDocument>,
    ) {
        if let Some(commit) = &request.commit {
            source.commit = Some(commit.id.clone());
        }
        let of_rule = self.promotion_rule(fleet).map(|rule| &rule.from);
        if let Some(origin) = request.promoted_from.as_ref().or(of_rule) {
            source.origin = Some(origin.clone());
        }
        if document.is_some() {
            source.document = document.cloned();
        }
    }
}

impl ApplyTransaction<'_> {
    /// Runs before a change gets this status. The clock is left to [`Self::follow_sources`].
    pub(super) fn note_source(
        &mut self,
        fleet: &FleetName,
        change: &Change,
        status: &ChangeStatus,
    ) {
        let request = &change.request;
        if change.status == ChangeStatus::Served && *status != ChangeStatus::Served {
            // Several sources can have given this content.
            self.take_back_sources(fleet, change.owner(), |source| source.change == change.id);
        }
        let Some(mut source) = self.state.source_of_request(fleet, request, change.id) else {
            return;
        };
        if *status == ChangeStatus::Served {
            let document = change.source.as_ref();
            // The serving part stays that of the earlier change.
            if change.repeats.is_some()
                && Proposal::of_stored(self.state, fleet, change)
                    .ensure_proven()
                    .is_ok()
            {
                return self.rename_serving_source(fleet, request, document);
            }
            source.gained = change.moved.gained.clone();
            self.state
                .describe_source(fleet, &mut source, request, document);
            return self.store_source(fleet, source);
        }
        if change.status == ChangeStatus::Served || self.state.is_barred(fleet, change) {
            let digest = source.digest;
            self.store_source(fleet, source);
            self.take_back_sources(fleet, change.owner(), |source| source.digest == digest);
        }
    }

    /// A new source can give the content that serves already, as after the edit of a template's
    /// branch for another fleet. It has then passed the same tests, and its time begins now.
    pub(super) fn rename_serving_source(
        &mut self,
        fleet: &FleetName,
        request: &ChangeRequest,
        document: Option<&SourceDocument>,
    ) {
        let owner = request.kind.owner();
        let Some(change) = self.state.serving_change(fleet, owner).cloned() else {
            return;
        };
        let Some(mut source) = self.state.source_of_request(fleet, request, change.id) else {
            return;
        };
        self.state
            .describe_source(fleet, &mut source, request, document);
        source.gained = PrefixSet::default();
        let serving = self.state.serving_source(fleet, owner);
        let verification = serving.map(|serving| serving.verification);
        self.begin_service(fleet, source, change.id, verification.unwrap_or_default());
    }

    /// Starts and stops the sources' clocks as the serving version has changed.
    pub(super) fn follow_sources(&mut self, fleet: &FleetName) {
        let serving = self.state.version(fleet, self.state.serving_version(fleet));
        let mut parts = serving
            .map(|serving| serving.parts.clone())
            .unwrap_or_default();
        for source in Vec::from_iter(self.state.serving_sources(fleet).cloned()) {
            match parts.get(&source.owner) {
                Some(id) if *id == source.change => drop(parts.remove(&source.owner)),
                Some(_) => {}
                None => self.end_service(fleet, &source.owner),
            }
        }
        // A version retains the parts of teams that have been removed.
        parts.retain(|owner, _| self.state.ensure_owner(fleet, owner).is_ok());
        for (owner, id) in parts {
            let digest = self.state.source_of_part(fleet, &owner, id);
            let Some(source) = digest.and_then(|digest| self.state.source(fleet, &owner, digest))
            else {
                self.end_service(fleet, &owner);
                continue;
            };
            let change = self.state.changes.get(fleet, &id);
            let verification = change.map(|change| self.state.verification_of(fleet, change));
            let source = SourceRecord::clone(source);
            self.begin_service(fleet, source, id, verification.unwrap_or_default());
        }
    }

    /// Stops the clocks of the serving sources that prove nothing now, and restarts the others.
    pub(super) fn pause_sources(&mut self, fleet: &FleetName) {
        for source in Vec::from_iter(self.state.serving_sources(fleet).cloned()) {
            let mut pause = source.pause;
            let obstacle = self.state.service_obstacle(fleet, &source, self.now);
            match (obstacle, pause.since_ms) {
                (Some(obstacle), None) => {
                    let earliest_ms = source.serving_since_ms.unwrap_or(0) + pause.ended_ms;
                    pause.since_ms = Some(obstacle.since_ms.max(earliest_ms));
                }
                (None, Some(since_ms)) => {
                    pause.ended_ms += self.now.saturating_sub(since_ms);
                    pause.since_ms = None;
                }
                _ => continue,
            }
            let id = (source.owner.clone(), source.digest);
            self.state
                .sources
                .update(fleet, &id, |source| source.pause = pause);
        }
    }

    /// Runs last in an entry, because a source that still serves has only lost a change of its values.
    pub(super) fn mark_reverted_sources(&mut self) {
        while let Some(RevertedSource { fleet, id }) = self.reverted_sources.pop() {
            if self
                .state
                .sources
                .get(&fleet, &id)
                .is_none_or(|source| source.is_serving())
            {
                continue;
            }
            let now = self.now;
            self.state
                .sources
                .update(&fleet, &id, |source| source.rolled_back_ms = Some(now));
            let (owner, digest) = id;
            self.fail_unproven_changes(&owner, digest);
        }
    }

    /// Ends the source's pending changes that a rule now refuses, so that no canary carries it on.
    fn fail_unproven_changes(&mut self, owner: &Owner, digest: Digest) {
        let fleets = self
            .state
            .promotion_rules
            .iter()
            .map(|(fleet, ..)| fleet.clone());
        for fleet in Vec::from_iter(fleets) {
            let pending = self.state.changes_of(&fleet, owner).filter(|change| {
                change.status.is_pending() && change.request.digests.source == Some(digest)
            });
            for change in Vec::from_iter(pending.cloned()) {
                let Err(refusal) = Proposal::of_stored(self.state, &fleet, &change).ensure_proven()
                else {
                    continue;
                };
                let reason = refusal.to_string();
                self.set_change_status(
                    &fleet,
                    Change::clone(&change),
                    ChangeStatus::Failed { reason },
                );
                self.leave_rollout(&fleet, &change, "the promotion rule");
            }
        }
    }

    fn begin_service(
        &mut self,
        fleet: &FleetName,
        mut source: SourceRecord,
        change: ChangeId,
        verification: Verification,
    ) {
        if !source.is_serving() {
            self.end_service(fleet, &source.owner);
            if source.rolled_back_ms.take().is_some() {
                // It must prove itself again.
                source.earlier_service_ms = None;
                source.verification = Verification::default();
            } else if source.has_served() {
                // A return to an earlier source is a rollback, also if it is published.
                self.take_back_sources(fleet, &source.owner, |later| {
                    later.position > source.position
                });
            }
            source.serving_since_ms = Some(self.now);
            source.position = self.state.next_source_position(fleet, &source.owner);
        }
        source.change = change;
        source.verification.is_judged |= verification.is_judged;
        source.verification.has_passed_specs |= verification.has_passed_specs;
        self.store_source(fleet, source);
    }

    fn end_service(&mut self, fleet: &FleetName, owner: &Owner) {
        let Some(serving) = self.state.serving_source(fleet, owner) else {
            return;
        };
        let ended = SourceRecord {
            serving_since_ms: None,
            earlier_service_ms: Some(serving.served_ms(self.now)),
            pause: ServicePause::default(),
            ..SourceRecord::clone(serving)
        };
        self.store_source(fleet, ended);
    }

    fn take_back_sources(
        &mut self,
        fleet: &FleetName,
        owner: &Owner,
        is_affected: impl Fn(&SourceRecord) -> bool,
    ) {
        for source in self.state.sources_of(fleet, owner) {
            if source.rolled_back_ms.is_none() && is_affected(source) {
                self.reverted_sources.push(RevertedSource {
                    fleet: fleet.clone(),
                    id: (owner.clone(), source.digest),
                });
            }
        }
    }

    fn store_source(&mut self, fleet: &FleetName, source: SourceRecord) {
        let owner = source.owner.clone();
        let id = (owner.clone(), source.digest);
        let is_new = self.state.sources.get(fleet, &id).is_none();
        self.state.sources.insert(fleet, id, source);
        if is_new {
            self.prune_sources(fleet, &owner);
        }
    }

    /// A source stays for as long as any fleet serves it, so that none forgets a rollback.
    fn prune_sources(&mut self, fleet: &FleetName, owner: &Owner) {
        let mut sources = Vec::from_iter(self.state.sources_of(fleet, owner).cloned());
        sources.sort_by_key(|source| Reverse((source.is_serving(), source.position)));
        let with_document = sources.iter().filter(|source| source.document.is_some());
        for source in with_document.skip(MAX_SOURCE_DOCUMENTS) {
            let id = (owner.clone(), source.digest);
            self.state
                .sources
                .update(fleet, &id, |source| source.document = None);
        }
        for source in sources.iter().skip(MAX_SOURCES) {
            if !self.serves_anywhere(owner, source.digest) {
                self.state
                    .sources
                    .remove(fleet, &(owner.clone(), source.digest));
            }
        }
    }

    fn serves_anywhere(&self, owner: &Owner, digest: Digest) -> bool {
        self.state.fleets.keys().any(|fleet| {
            let source = self.state.source(fleet, owner, digest);
            source.is_some_and(|source| source.is_serving())
        })
    }

    pub(in crate::state) fn note_gained_prefixes(
        &mut self,
        fleet: &FleetName,
        owner: &Owner,
        prefixes: &[&String],
    ) {
        if prefixes.is_empty() {
            return;
        }
        let sources = self.state.sources_of(fleet, owner);
        for digest in Vec::from_iter(sources.map(|source| source.digest)) {
            self.state
                .sources
                .update(fleet, &(owner.clone(), digest), |source| {
                    source.gained.extend(prefixes.iter().copied());
                });
        }
    }

    /// Drops the sources of removed teams and fleets. One that serves elsewhere retains its origin
    /// and its rollback, on which that fleet depends, and proves nothing.
    pub(in crate::state) fn drop_orphaned_sources(&mut self) {
        let all = self.state.sources.iter();
        let orphans =
            all.filter(|(fleet, (owner, _), _)| self.state.ensure_owner(fleet, owner).is_err());
        let orphans = Vec::from_iter(orphans.map(|(fleet, id, _)| (fleet.clone(), id.clone())));
        for (fleet, id) in &orphans {
            self.state.sources.update(fleet, id, |source| {
                source.serving_since_ms = None;
                source.pause = ServicePause::default();
                source.earlier_service_ms = None;
                source.verification = Verification::default();
                source.document = None;
                // A later fleet of this name numbers its changes from 1 again.
                source.change = ChangeId::Team(0);
            });
        }
        for (fleet, id) in &orphans {
            let (owner, digest) = id;
            if !self.serves_anywhere(owner, *digest) {
                self.state.sources.remove(fleet, id);
            }
        }
    }
}
