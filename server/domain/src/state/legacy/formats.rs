//! The first formats of versions, rollouts and teams' changes. What versions and rollouts have gained
//! since is stored in side records, with keys of their own.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::publication::TeamPublication;
use crate::record::{decode, encode};
use crate::rollout::RolloutJudgeRecord;
use crate::state::{ApplyTransaction, ClusterState};
use crate::table::{FirstFormat, Format};
use crate::{
    ApplyRule, Change, ChangeId, Digest, FleetName, Millis, Owner, RecordDecodeError, RecordKey,
    ResolvedRolloutPolicy, Rollout, RolloutBatch, RolloutChange, RolloutOptions, RolloutPhase,
    RolloutReason, VersionRecord,
};

/// Declares a first format, and its conversions from and to a record that has only gained fields.
macro_rules! first_format {
    ($first:ident of $record:ident { $($field:ident: $type:ty,)* } gained { $($gained:ident),* }) => {
        #[derive(Clone, Serialize, Deserialize)]
        pub(crate) struct $first {
            $($field: $type,)*
        }

        impl FirstFormat for $first {}

        impl Format for $record {
            const VERSION: u8 = 2;
            const LEVEL: u32 = ApplyRule::Changes.level();
            type Previous = $first;

            fn migrate(first: $first) -> Self {
                Self {
                    $($field: first.$field,)*
                    $($gained: Default::default(),)*
                }
            }

            fn downgrade(&self) -> $first {
                $first {
                    $($field: self.$field.clone(),)*
                }
            }
        }
    };
}

first_format! {
    FirstVersionRecord of VersionRecord {
        fleet: FleetName,
        number: u64,
        digest: Digest,
        parent: Option<Digest>,
        generation: u64,
        author: String,
        message: String,
        published_ms: Millis,
        size_bytes: u64,
        body: Bytes,
    } gained { history, files, parts, teams }
}

first_format! {
    FirstRollout of Rollout {
        fleet: FleetName,
        id: u64,
        revision: u64,
        change: RolloutChange,
        version: u64,
        digest: Digest,
        from: u64,
        author: String,
        options: RolloutOptions,
        rules: ResolvedRolloutPolicy,
        batches: Vec<RolloutBatch>,
        batch_index: usize,
        phase: RolloutPhase,
        since_ms: Millis,
        started_ms: Millis,
        ended_ms: Option<Millis>,
        watched_until_ms: Option<Millis>,
        reason: Option<RolloutReason>,
        accepted: Vec<RolloutReason>,
        barred: bool,
        is_latest: bool,
    } gained { judge, changes, progress_ms }
}

impl FirstFormat for TeamPublication {}

impl Format for Change {
    const VERSION: u8 = 2;
    const LEVEL: u32 = ApplyRule::Changes.level();
    type Previous = TeamPublication;

    fn migrate(publication: TeamPublication) -> Self {
        publication.into()
    }

    fn downgrade(&self) -> TeamPublication {
        self.into()
    }
}

/// The id of each team's publication in a version.
pub(super) type VersionTeams = BTreeMap<String, u64>;

pub(super) fn teams_in(version: &VersionRecord) -> VersionTeams {
    let parts = version.parts.iter();
    parts
        .filter_map(|(owner, id)| Some((owner.team()?.to_owned(), id.number())))
        .collect()
}

pub(in crate::state) fn side_keys(key: &RecordKey) -> Vec<RecordKey> {
    match key {
        RecordKey::Version(fleet, number) => {
            let kinds = [
                RecordKey::Bundle,
                RecordKey::VersionHistory,
                RecordKey::VersionTeams,
            ];
            kinds.map(|kind| kind(fleet.clone(), *number)).into()
        }
        RecordKey::Rollout(fleet, id) => vec![RecordKey::RolloutJudge(fleet.clone(), *id)],
        _ => Vec::new(),
    }
}

impl ClusterState {
    pub(in crate::state) fn encode_legacy_record(&self, key: &RecordKey) -> Option<Vec<u8>> {
        if self.has_rule(ApplyRule::Changes) {
            return None;
        }
        if let Some(unattached) = self.legacy.unattached.get(key) {
            return Some(unattached.to_vec());
        }
        match key {
            RecordKey::Bundle(fleet, number) => {
                self.version(fleet, *number)?.files.as_ref().map(encode)
            }
            RecordKey::VersionHistory(fleet, number) => {
                self.version(fleet, *number)?.history.as_ref().map(encode)
            }
            RecordKey::VersionTeams(fleet, number) => {
                let teams = teams_in(self.version(fleet, *number)?);
                (!teams.is_empty()).then(|| encode(&teams))
            }
            RecordKey::RolloutJudge(fleet, id) => {
                let judge = &self.rollout(fleet, *id)?.judge;
                (**judge != RolloutJudgeRecord::default()).then(|| encode(judge))
            }
            RecordKey::RolloutReview(fleet, id) => {
                self.legacy.reviews.get(&(fleet.clone(), *id)).map(encode)
            }
            RecordKey::TeamQueue(fleet) => self.legacy.team_queues.get(fleet).map(encode),
            _ => None,
        }
    }

    pub(in crate::state) fn load_legacy_record(
        &mut self,
        key: RecordKey,
        value: &Bytes,
    ) -> Result<(), RecordDecodeError> {
        let legacy = &mut self.legacy;
        match &key {
            RecordKey::RolloutReview(fleet, id) => drop(
                legacy
                    .reviews
                    .insert((fleet.clone(), *id), decode(&key, value)?),
            ),
            RecordKey::TeamQueue(fleet) => drop(
                legacy
                    .team_queues
                    .insert(fleet.clone(), decode(&key, value)?),
            ),
            _ => drop(legacy.unattached.insert(key, value.clone())),
        }
        Ok(())
    }

    /// Moves the loaded side records into their versions and rollouts.
    pub(in crate::state) fn attach_side_records(&mut self) -> Result<(), RecordDecodeError> {
        for (key, value) in std::mem::take(&mut self.legacy.unattached) {
            if let RecordKey::RolloutJudge(fleet, id) = &key {
                let judge = decode(&key, &value)?;
                self.rollouts
                    .update(fleet, id, |rollout| rollout.judge = judge);
                continue;
            }
            let (RecordKey::Bundle(fleet, number)
            | RecordKey::VersionHistory(fleet, number)
            | RecordKey::VersionTeams(fleet, number)) = &key
            else {
                continue;
            };
            let Some(mut version) = self
                .version(fleet, *number)
                .map(|version| VersionRecord::clone(version))
            else {
                self.legacy.unattached.insert(key, value);
                continue;
            };
            match key {
                RecordKey::Bundle(..) => version.files = Some(decode(&key, &value)?),
                RecordKey::VersionHistory(..) => version.history = Some(decode(&key, &value)?),
                _ => {
                    let teams = decode::<VersionTeams>(&key, &value)?.into_iter();
                    version
                        .parts
                        .extend(teams.map(|(team, id)| (Owner::Team(team), ChangeId::Team(id))));
                }
            }
            self.versions.load(fleet, *number, version);
        }
        self.rollouts.take_changed();
        Ok(())
    }

    /// As much of a version as its own record holds.
    pub(in crate::state) fn without_side_records(
        &self,
        version: &Arc<VersionRecord>,
    ) -> Arc<VersionRecord> {
        if self.has_rule(ApplyRule::Changes) {
            return version.clone();
        }
        Arc::new(VersionRecord::migrate(version.downgrade()))
    }

    /// The keys that one kind of side record can have, in order.
    fn side_keys_of_versions(
        &self,
        kind: fn(FleetName, u64) -> RecordKey,
    ) -> impl Iterator<Item = RecordKey> {
        let mut keys = Vec::new();
        if !self.has_rule(ApplyRule::Changes) {
            let sample = std::mem::discriminant(&kind(FleetName::default_fleet(), 0));
            keys.extend(
                self.versions
                    .iter()
                    .map(|(fleet, number, _)| kind(fleet.clone(), *number)),
            );
            keys.extend(
                self.legacy
                    .unattached
                    .keys()
                    .filter(|key| std::mem::discriminant(*key) == sample)
                    .cloned(),
            );
            keys.sort();
        }
        keys.into_iter()
    }

    pub(in crate::state) fn bundle_keys(&self) -> impl Iterator<Item = RecordKey> {
        self.side_keys_of_versions(RecordKey::Bundle)
    }

    pub(in crate::state) fn history_keys(&self) -> impl Iterator<Item = RecordKey> {
        self.side_keys_of_versions(RecordKey::VersionHistory)
    }

    pub(in crate::state) fn version_team_keys(&self) -> impl Iterator<Item = RecordKey> {
        self.side_keys_of_versions(RecordKey::VersionTeams)
    }

    pub(in crate::state) fn rollout_judge_keys(&self) -> impl Iterator<Item = RecordKey> {
        self.rollouts
            .iter()
            .map(|(fleet, id, _)| RecordKey::RolloutJudge(fleet.clone(), *id))
    }

    pub(in crate::state) fn review_keys(&self) -> impl Iterator<Item = RecordKey> {
        self.legacy
            .reviews
            .keys()
            .map(|(fleet, id)| RecordKey::RolloutReview(fleet.clone(), *id))
    }

    pub(in crate::state) fn team_queue_keys(&self) -> impl Iterator<Item = RecordKey> {
        self.legacy
            .team_queues
            .keys()
            .cloned()
            .map(RecordKey::TeamQueue)
    }
}

impl ApplyTransaction<'_> {
    /// Retains the lists of files and teams of a version whose record is about to be removed.
    pub(in crate::state) fn detach_side_records(&mut self, fleet: &FleetName, number: u64) {
        for kind in [RecordKey::Bundle, RecordKey::VersionTeams] {
            let key = kind(fleet.clone(), number);
            if let Some(value) = self.state.encode_legacy_record(&key) {
                self.state.legacy.unattached.insert(key, value.into());
            }
        }
    }

    /// Drops the lists of files and teams of the versions that have no document. No watcher wakes.
    pub(in crate::state) fn prune_side_records(&mut self) {
        if self.state.has_rule(ApplyRule::Changes) {
            return;
        }
        for (key, _) in std::mem::take(&mut self.state.legacy.unattached) {
            self.mark_changed_unique(key);
        }
        let all = self.state.versions.iter().map(|(_, _, version)| version);
        let stale = all.filter(|version| {
            !version.has_document() && (version.files.is_some() || !version.parts.is_empty())
        });
        for version in Vec::from_iter(stale.cloned()) {
            let VersionRecord { fleet, number, .. } = version.as_ref();
            self.mark_changed_unique(RecordKey::Bundle(fleet.clone(), *number));
            self.mark_changed_unique(RecordKey::VersionTeams(fleet.clone(), *number));
            let pruned = VersionRecord {
                files: None,
                parts: BTreeMap::new(),
                ..VersionRecord::clone(&version)
            };
            self.state.versions.load(fleet, *number, pruned);
        }
    }

    pub(in crate::state) fn remove_legacy_records(&mut self, fleet: &FleetName) {
        let reviews = self
            .state
            .legacy
            .reviews
            .keys()
            .filter(|(own, _)| own == fleet);
        for id in Vec::from_iter(reviews.map(|(_, id)| *id)) {
            self.remove_review(fleet, id);
        }
        if self.state.legacy.team_queues.remove(fleet).is_some() {
            self.mark_changed(RecordKey::TeamQueue(fleet.clone()));
        }
    }

    pub(in crate::state) fn remove_review(&mut self, fleet: &FleetName, id: u64) {
        if self
            .state
            .legacy
            .reviews
            .remove(&(fleet.clone(), id))
            .is_some()
        {
            self.mark_changed(RecordKey::RolloutReview(fleet.clone(), id));
        }
    }
}
