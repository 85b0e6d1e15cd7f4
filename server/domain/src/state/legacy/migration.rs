//! Turns versions, rollouts and teams' publications into changes, when the feature level is raised.

use std::collections::BTreeMap;

use crate::change::{AuthorInput, ChangeCounters, OwnerRecord};
use crate::state::{ApplyTransaction, ClusterState};
use crate::{
    ApplyRule, Approval, Change, ChangeId, ChangeKind, ChangeRequest, ChangeStatus, ContentDigests,
    FleetName, Owner, PrefixSet, ReviewStatus, Rollout, RolloutChange, RolloutPhase, RolloutReason,
    Submitter, VersionRecord, VersionStatus,
};

impl ApplyTransaction<'_> {
    pub(in crate::state) fn migrate_to_changes(&mut self) {
        // The released rules read this copy, while the state takes its new form.
        let mut old = self.state.clone();
        old.meta.feature_level = ApplyRule::Changes.level() - 1;
        for fleet in old.fleets.keys() {
            let queue = old
                .legacy_team_queues
                .get(fleet)
                .cloned()
                .unwrap_or_default();
            let counters = ChangeCounters {
                last_of_platform: 0,
                last_of_teams: queue.last_id,
                last_lost_rollout: 0,
                released_at: queue.released_at,
            };
            self.state.change_counters.insert(fleet.clone(), counters);
            self.migrate_publications(&old, fleet);
            self.migrate_versions(&old, fleet);
            if let Some(rollout) = old.latest_rollout(fleet)
                && rollout.change != RolloutChange::Version
            {
                let kind = match rollout.change {
                    RolloutChange::Gateway(kind) => ChangeKind::Gateway(kind),
                    _ => ChangeKind::Restart,
                };
                let id = self.next_change_id(fleet, &Owner::Platform);
                let request = ChangeRequest::new(kind, &rollout.author);
                let mut change = Change::new(id, request, Submitter::default(), rollout.started_ms);
                self.adopt_rollout(&old, &mut change, rollout);
                self.state.changes.insert(fleet, id, change);
                self.supersede_if_outdated(fleet, rollout.id);
            }
            self.migrate_inputs(&old, fleet);
            self.prune_changes(fleet, &Owner::Platform);
        }
        self.state.versions.rewrite();
        self.state.rollouts.rewrite();
        self.state.changes.rewrite();
        self.state.legacy_bundles.clear();
        self.state.legacy_histories.clear();
        self.state.legacy_version_teams.clear();
        self.state.legacy_judges.clear();
        self.state.legacy_reviews.clear();
        self.state.legacy_team_queues.clear();
    }

    /// The released levels may let a restart go on after a rollback, which its end would then undo.
    fn supersede_if_outdated(&mut self, fleet: &FleetName, id: u64) {
        let serving = self.state.serving_version(fleet);
        if let Some(rollout) = self.state.rollout(fleet, id)
            && rollout.is_in_progress()
            && rollout.version != serving
        {
            self.supersede(Rollout::clone(rollout), &format!("v{serving}"));
        }
    }

    fn migrate_publications(&mut self, old: &ClusterState, fleet: &FleetName) {
        let Some(queue) = old.legacy_team_queues.get(fleet) else {
            return;
        };
        for change in old.changes(fleet) {
            let mut change = Change::clone(change);
            if let Some(approval) = &mut change.approval {
                approval.is_by_author = approval.by == change.request.author;
            }
            let team = change.owner().team().unwrap_or_default().to_owned();
            if old
                .serving_change(fleet, change.owner())
                .is_some_and(|serving| serving.id == change.id)
            {
                change.previous = old.team_rollback_target(fleet, &team);
            } else if change.status == ChangeStatus::RollingOut {
                change.previous = Some(old.serving_version(fleet));
            }
            let rollout = change
                .version
                .and_then(|number| old.rollout_of(fleet, number));
            if let Some(rollout) = rollout {
                change.rollout = Some(rollout.id);
                let progress_ms = queue.batch.as_ref().map_or(0, |batch| batch.progress_ms);
                self.state.rollouts.update(fleet, &rollout.id, |rollout| {
                    rollout.changes.push(change.id);
                    rollout.progress_ms = progress_ms;
                });
            }
            self.state.changes.insert(fleet, change.id, change);
        }
    }

    /// Makes a change of each version of the platform that has its document, or is barred.
    fn migrate_versions(&mut self, old: &ClusterState, fleet: &FleetName) {
        let released_at = self.state.counters(fleet).released_at;
        for version in old.versions.of(fleet) {
            let number = version.number;
            let rollout = old.rollout_of(fleet, number);
            let replaced = old.replaced_version(fleet, number);
            let before = self
                .state
                .change_in_version(fleet, &Owner::Platform, replaced)
                .cloned();
            let mut part = before.as_ref().map(|before| before.id);
            let is_of_teams = version.has_document() && old.is_team_version(fleet, number);
            if !is_of_teams
                && (version.has_document() || rollout.is_some_and(|rollout| rollout.barred))
            {
                let id = self.next_change_id(fleet, &Owner::Platform);
                let mut change = change_of_version(old, version, id);
                // The released levels do not record which prefixes have moved, or when a team was added.
                change
                    .moved
                    .lost
                    .extend(old.teams(fleet).flat_map(|(_, team)| &team.prefixes));
                if number <= released_at {
                    change.moved.gained = PrefixSet::all_paths();
                }
                if old
                    .version(fleet, replaced)
                    .is_some_and(|replaced| replaced.digest == version.digest)
                {
                    change.previous = None;
                    change.repeats = part;
                }
                if let Some(rollout) = rollout {
                    self.adopt_rollout(old, &mut change, rollout);
                }
                part = change.repeats.or(Some(id));
                self.state.changes.insert(fleet, id, change);
            }
            self.state.versions.update(fleet, &number, |version| {
                version.parts.extend(part.map(|id| (Owner::Platform, id)));
                if is_of_teams {
                    version.teams = old.teams_changed_by(fleet, number);
                }
                if !version.has_document() {
                    version.files = None;
                    version.parts.clear();
                }
            });
        }
    }

    /// Gives the change its rollout's options, review and status.
    fn adopt_rollout(&mut self, old: &ClusterState, change: &mut Change, rollout: &Rollout) {
        let fleet = &rollout.fleet;
        change.rollout = Some(rollout.id);
        // The nodes may have refused the version that it was published on.
        change.previous = change.previous.and(Some(rollout.from));
        change.request.options = rollout.options.clone();
        change.request.judge = rollout.judge.requested.clone();
        change.request.accepted.clone_from(&rollout.accepted);
        if let Some(review) = old.review(rollout) {
            // The review may name an earlier author of the content instead of the submitter.
            let submitter = old.tokens().find(|token| token.name == rollout.author);
            change.authors = vec![review.author.clone()];
            change
                .authors
                .extend(submitter.map(|token| old.identity(token.id)));
            change.submitter.identity = Some(review.author.clone());
            if let ReviewStatus::Approved { by } = &review.status {
                change.approval = Some(Approval {
                    by: by.clone(),
                    is_by_author: false,
                });
            }
        }
        if let Some(number) = rollout.options.rollback_to
            && rollout.phase != RolloutPhase::Complete
        {
            change.request.kind = ChangeKind::Restore(number);
        }
        let is_interrupted = old
            .interrupted_rollout(fleet)
            .is_some_and(|interrupted| interrupted.id == rollout.id);
        change.status = match (rollout.phase, &rollout.reason) {
            _ if old.awaits_review(rollout) => ChangeStatus::AwaitingApproval,
            _ if is_interrupted => ChangeStatus::Queued,
            (RolloutPhase::Complete, _) => ChangeStatus::Served,
            (RolloutPhase::Superseded, _) => ChangeStatus::Withdrawn {
                by: "a later version".into(),
            },
            _ if !rollout.is_finished() && rollout.phase != RolloutPhase::RollingBack => {
                ChangeStatus::RollingOut
            }
            (_, Some(RolloutReason::Aborted { by })) => ChangeStatus::Cancelled { by: by.clone() },
            (_, reason) => ChangeStatus::Failed {
                reason: reason.as_ref().map(ToString::to_string).unwrap_or_default(),
            },
        };
        self.state.rollouts.update(fleet, &rollout.id, |rollout| {
            rollout.changes = vec![change.id];
            rollout.is_latest &= !change.status.is_waiting();
        });
        if change.status.is_waiting() {
            change.rollout = Some(self.park_rollout(fleet, change));
        }
    }

    /// A job that was unchanged before the raise is unchanged after it.
    fn migrate_inputs(&mut self, old: &ClusterState, fleet: &FleetName) {
        let mut owners = BTreeMap::<Owner, OwnerRecord>::new();
        let mut change_of_version = BTreeMap::new();
        for change in self
            .state
            .changes(fleet)
            .filter(|change| !change.request.kind.is_rollback())
        {
            if *change.owner() == Owner::Platform {
                change_of_version.insert(change.version, change.id);
                continue;
            }
            owners
                .entry(change.owner().clone())
                .or_default()
                .add_input(AuthorInput {
                    author: change.request.author.clone(),
                    digest: change.request.digests.part,
                    options: None,
                    is_job: !change.request.options.attended,
                    change: Some(change.id),
                    version: None,
                });
        }
        for version in self.state.versions.of(fleet) {
            if version.teams.is_empty() && !old.is_rollback(fleet, version.number) {
                owners
                    .entry(Owner::Platform)
                    .or_default()
                    .add_input(AuthorInput {
                        author: version.author.clone(),
                        digest: version.digest,
                        options: None,
                        // A batch whose document is gone has the author `team orders`.
                        is_job: old.is_from_pipeline(fleet, version.number)
                            && !version.author.contains(' '),
                        change: change_of_version.get(&Some(version.number)).copied(),
                        version: Some((version.number, version.digest)),
                    });
            }
        }
        for (owner, record) in owners {
            self.state.owners.insert(fleet, owner, record);
        }
    }
}

fn change_of_version(old: &ClusterState, version: &VersionRecord, id: ChangeId) -> Change {
    let VersionRecord { fleet, number, .. } = version;
    let kind = if old.is_rollback(fleet, *number) {
        ChangeKind::Undo(Owner::Platform, None)
    } else {
        ChangeKind::Publish(Owner::Platform)
    };
    let mut request = ChangeRequest::new(kind, &version.author);
    request.digests = ContentDigests::of_whole(version.digest);
    request.message.clone_from(&version.message);
    request.options.attended = !old.is_from_pipeline(fleet, *number);
    let status = match old.version_status(fleet, *number) {
        VersionStatus::Staged => ChangeStatus::Withdrawn {
            by: "a later version".into(),
        },
        VersionStatus::Refused => ChangeStatus::Failed {
            reason: "the nodes refused it".into(),
        },
        _ => ChangeStatus::Served,
    };
    Change {
        status,
        version: Some(*number),
        previous: Some(old.replaced_version(fleet, *number)).filter(|replaced| *replaced > 0),
        ..Change::new(id, request, Submitter::default(), version.published_ms)
    }
}

impl ClusterState {
    /// The versions that must keep their documents, so that a manager can recognise the platform's jobs.
    pub(crate) fn inputs_known_as_a_whole(&self, fleet: &FleetName) -> Vec<u64> {
        let Some(record) = self.owners.get(fleet, &Owner::Platform) else {
            return Vec::new();
        };
        let jobs = record
            .inputs
            .iter()
            .filter(|input| input.is_job && self.has_teams(fleet));
        let whole =
            jobs.filter_map(|input| input.version.filter(|(_, digest)| *digest == input.digest));
        whole.map(|(number, _)| number).collect()
    }

    /// The versions from below the level that may have this author's last input, or barred content.
    /// Their digests cover the teams' endpoints too, so only a manager can compare a part with them.
    pub fn versions_known_as_a_whole(&self, fleet: &FleetName, author: &str) -> Vec<u64> {
        let input = self.last_input(fleet, &Owner::Platform, author);
        let own =
            input.and_then(|input| input.version.filter(|(_, digest)| *digest == input.digest));
        let changes = self.changes_of(fleet, &Owner::Platform);
        let barred = changes.filter(|change| {
            change.request.digests.source.is_none() && self.is_barred(fleet, change)
        });
        let own = own.map(|(number, _)| number);
        own.into_iter()
            .chain(barred.filter_map(|change| change.version))
            .collect()
    }
}
