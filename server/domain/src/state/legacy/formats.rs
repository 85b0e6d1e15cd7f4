//! The first formats of versions, rollouts and teams' changes. What versions and rollouts have gained
//! since is stored in side records, with keys of their own.

use std::collections::BTreeMap;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::publication::TeamPublication;
use crate::rollout::RolloutJudgeRecord;
use crate::state::{ApplyTransaction, ClusterState};
use crate::table::{FirstFormat, Format};
use crate::{
    ApplyRule, Change, ChangeId, Digest, FleetName, Millis, Owner, RecordKey,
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
pub(crate) type VersionTeams = BTreeMap<String, u64>;

pub(super) fn teams_in(version: &VersionRecord) -> VersionTeams {
    let parts = version.parts.iter();
    parts
        .filter_map(|(owner, id)| Some((owner.team()?.to_owned(), id.number())))
        .collect()
}

impl ClusterState {
    /// Follows the changes of these versions and rollouts. The lists of files and teams of a removed
    /// version stay until the next tick.
    pub(in crate::state) fn store_side_records(&mut self, changed: &[RecordKey]) {
        for key in changed {
            match key {
                RecordKey::Version(fleet, number) => {
                    let key = (fleet.clone(), *number);
                    let Some(version) = self.versions.get(fleet, number) else {
                        self.legacy_histories.remove(&key);
                        continue;
                    };
                    let teams = Some(teams_in(version)).filter(|teams| !teams.is_empty());
                    self.legacy_version_teams.set(key.clone(), teams);
                    self.legacy_bundles.set(key.clone(), version.files.clone());
                    self.legacy_histories.set(key, version.history);
                }
                RecordKey::Rollout(fleet, id) => {
                    let judge = self
                        .rollouts
                        .get(fleet, id)
                        .map(|rollout| rollout.judge.clone());
                    let judge = judge.filter(|judge| **judge != RolloutJudgeRecord::default());
                    self.legacy_judges.set((fleet.clone(), *id), judge);
                }
                _ => {}
            }
        }
    }

    /// Copies the loaded side records into their versions and rollouts.
    pub(in crate::state) fn attach_side_records(&mut self) {
        if self.has_rule(ApplyRule::Changes) {
            return;
        }
        for (fleet, number, version) in self.versions.clone().iter() {
            let key = (fleet.clone(), *number);
            let teams = self.legacy_version_teams.get(&key).into_iter().flatten();
            let version = VersionRecord {
                files: self.legacy_bundles.get(&key).cloned(),
                history: self.legacy_histories.get(&key).cloned(),
                parts: teams
                    .map(|(team, id)| (Owner::Team(team.clone()), ChangeId::Team(*id)))
                    .collect(),
                ..VersionRecord::clone(version)
            };
            self.versions.load(fleet, *number, version);
        }
        for ((fleet, id), judge) in self.legacy_judges.iter() {
            if let Some(rollout) = self.rollouts.get(fleet, id) {
                let rollout = Rollout {
                    judge: judge.clone(),
                    ..Rollout::clone(rollout)
                };
                self.rollouts.load(fleet, *id, rollout);
            }
        }
    }
}

impl ApplyTransaction<'_> {
    /// Drops the lists of files and teams of the versions that have no document. No watcher wakes.
    pub(in crate::state) fn prune_side_records(&mut self) {
        if self.state.has_rule(ApplyRule::Changes) {
            return;
        }
        let versions = self.state.versions.clone();
        let is_gone = |(fleet, number): &(FleetName, u64)| versions.get(fleet, number).is_none();
        self.state
            .legacy_bundles
            .remove_where(|key, _| is_gone(key));
        self.state
            .legacy_version_teams
            .remove_where(|key, _| is_gone(key));
        for (fleet, number, version) in versions.iter() {
            if !version.has_document() && (version.files.is_some() || !version.parts.is_empty()) {
                let pruned = VersionRecord {
                    files: None,
                    parts: BTreeMap::new(),
                    ..VersionRecord::clone(version)
                };
                self.state.versions.insert_quietly(fleet, *number, pruned);
            }
        }
    }

    pub(in crate::state) fn remove_legacy_records(&mut self, fleet: &FleetName) {
        self.state
            .legacy_reviews
            .remove_where(|(own, _), _| own == fleet);
        self.state.legacy_team_queues.remove(fleet);
    }

    pub(in crate::state) fn remove_review(&mut self, fleet: &FleetName, id: u64) {
        self.state.legacy_reviews.remove(&(fleet.clone(), id));
    }
}
