//! Queries on the sources of fleets, and the verdict of a promotion rule.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::{PromotionRule, SourceRecord, UnprovenSource};
use crate::{
    Change, ChangeId, ChangeKind, ChangeStatus, ClusterState, Digest, FleetName, Millis, Owner,
};

/// A source is traced back through this many fleets. Fleets can promote to each other in a circle.
const MAX_ORIGINS: usize = 16;

/// A rollback of a source, in the fleet where it happened.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SourceRollback {
    pub fleet: FleetName,
    pub time_ms: Millis,
}

impl ClusterState {
    pub fn promotion_rule(&self, fleet: &FleetName) -> Option<&PromotionRule> {
        self.promotion_rules.get(fleet)
    }

    /// The fleet at the start of this one's chain of rules, which is itself if it has no rule.
    pub fn first_stage<'s>(&'s self, fleet: &'s FleetName) -> &'s FleetName {
        let mut first = fleet;
        while let Some(rule) = self.promotion_rule(first) {
            first = &rule.from;
        }
        first
    }

    pub fn fleet_variables(&self, fleet: &FleetName) -> &BTreeMap<String, String> {
        static NONE: BTreeMap<String, String> = BTreeMap::new();
        self.fleet_variables
            .get(fleet)
            .map_or(&NONE, |variables| &variables.0)
    }

    pub fn source(
        &self,
        fleet: &FleetName,
        owner: &Owner,
        digest: Digest,
    ) -> Option<&Arc<SourceRecord>> {
        self.sources.get(fleet, &(owner.clone(), digest))
    }

    /// The owner's retained sources, in no particular order.
    pub fn sources_of(
        &self,
        fleet: &FleetName,
        owner: &Owner,
    ) -> impl Iterator<Item = &Arc<SourceRecord>> + use<'_> {
        let first = (owner.clone(), Digest([0; 32]));
        let last = (owner.clone(), Digest([u8::MAX; 32]));
        self.sources.range(fleet, first..=last)
    }

    pub fn serving_sources(
        &self,
        fleet: &FleetName,
    ) -> impl Iterator<Item = &Arc<SourceRecord>> + use<'_> {
        self.sources.of(fleet).filter(|source| source.is_serving())
    }

    pub fn serving_source(&self, fleet: &FleetName, owner: &Owner) -> Option<&Arc<SourceRecord>> {
        self.sources_of(fleet, owner)
            .find(|source| source.is_serving())
    }

    /// The newest commit that is known to have this source. Most commits change no source.
    pub fn commit_of<'s>(&'s self, fleet: &FleetName, source: &'s SourceRecord) -> Option<&'s str> {
        match self.owners.get(fleet, &source.owner) {
            Some(owner) if owner.source_of_commit == Some(source.digest) => owner.commit.as_deref(),
            _ => source.commit.as_deref(),
        }
    }

    /// The source that this commit has brought to the fleet. Either id may be abbreviated.
    pub fn source_of_commit(&self, fleet: &FleetName, owner: &Owner, id: &str) -> Option<Digest> {
        let is_same = |known: &str| known.starts_with(id) || id.starts_with(known);
        if self.last_commit(fleet, owner).is_some_and(is_same) {
            return self.owners.get(fleet, owner)?.source_of_commit;
        }
        let of_change = self.changes_of(fleet, owner).find(|change| {
            let commit = change.request.commit.as_ref();
            commit.is_some_and(|commit| is_same(&commit.id))
        });
        if let Some(change) = of_change {
            return change.request.digests.source;
        }
        self.sources_of(fleet, owner)
            .find(|source| source.commit.as_deref().is_some_and(is_same))
            .map(|source| source.digest)
    }

    /// The source of the part that this change has set. An undo has that of the part which it
    /// brought back.
    pub fn source_of_part(&self, fleet: &FleetName, owner: &Owner, id: ChangeId) -> Option<Digest> {
        let recorded = self
            .sources_of(fleet, owner)
            .filter(|source| source.change == id);
        if let Some(newest) = recorded.max_by_key(|source| source.position) {
            return Some(newest.digest);
        }
        let change = self.changes.get(fleet, &id)?;
        if !matches!(change.request.kind, ChangeKind::Undo(..)) {
            return change.request.digests.source;
        }
        let restored = *self.version(fleet, change.previous?)?.parts.get(owner)?;
        if restored >= id {
            return None;
        }
        self.source_of_part(fleet, owner, restored)
    }

    /// Whether the owner's serving part has this change's content, be it through a later change.
    pub fn serves_content_of(&self, fleet: &FleetName, change: &Change) -> bool {
        let owner = change.owner();
        let Some(serving) = self.serving_change(fleet, owner) else {
            return false;
        };
        let digests = &change.request.digests;
        let is_restored = serving.request.kind.is_rollback()
            && change.status == ChangeStatus::Served
            && self
                .serving_source(fleet, owner)
                .is_some_and(|source| Some(source.digest) == digests.source);
        let is_repeated =
            change.rules().has_content && serving.request.digests.input == digests.input;
        serving.id == change.repeats.unwrap_or(change.id) || is_repeated || is_restored
    }

    /// Finds a rollback of the source in this fleet, or in one that it has come through.
    pub fn find_rollback(
        &self,
        fleet: &FleetName,
        owner: &Owner,
        digest: Digest,
    ) -> Option<SourceRollback> {
        let mut fleet = fleet;
        for _ in 0..MAX_ORIGINS {
            let source = self.source(fleet, owner, digest)?;
            if let Some(time_ms) = source.rolled_back_ms {
                let fleet = fleet.clone();
                return Some(SourceRollback { fleet, time_ms });
            }
            let of_rule = self.promotion_rule(fleet).map(|rule| &rule.from);
            fleet = source.origin.as_ref().or(of_rule)?;
        }
        None
    }

    /// Checks a source against the fleet's promotion rule, if it has one.
    pub fn check_source(
        &self,
        fleet: &FleetName,
        owner: &Owner,
        digest: Option<Digest>,
        now: Millis,
    ) -> Result<(), UnprovenSource> {
        let Some(rule) = self.promotion_rule(fleet) else {
            return Ok(());
        };
        let digest = digest.ok_or(UnprovenSource::NeverServed)?;
        if let Some(rollback) = self.find_rollback(&rule.from, owner, digest) {
            return Err(UnprovenSource::RolledBack(rollback.fleet));
        }
        // A return to an earlier source, as by `git revert`, or the serving one with other values.
        let own = self.source(fleet, owner, digest);
        if own.is_some_and(|own| own.has_served() && own.rolled_back_ms.is_none()) {
            return Ok(());
        }
        if self.fleet(&rule.from).is_none() {
            return Err(UnprovenSource::NoOrigin);
        }
        let source = self.source(&rule.from, owner, digest);
        let Some(source) = source.filter(|source| source.has_served()) else {
            return Err(UnprovenSource::NeverServed);
        };
        let verdict = rule.check(source, self.decision_time(now));
        match self.service_obstacle(&rule.from, source, now) {
            Some(obstacle) if verdict != Err(UnprovenSource::NotJudged) => Err(obstacle.reason),
            _ => verdict,
        }
    }
}

impl PromotionRule {
    fn check(&self, source: &SourceRecord, now: Millis) -> Result<(), UnprovenSource> {
        let verification = source.verification;
        if !(verification.is_judged || (self.accepts_specs && verification.has_passed_specs)) {
            return Err(UnprovenSource::NotJudged);
        }
        let served_ms = source.served_ms(now);
        if served_ms >= self.min_served_ms {
            return Ok(());
        }
        if !source.is_serving() {
            return Err(UnprovenSource::Replaced { served_ms });
        }
        Err(UnprovenSource::TooSoon {
            served_ms,
            remaining_ms: (self.min_served_ms - served_ms).next_multiple_of(1_000),
        })
    }
}
