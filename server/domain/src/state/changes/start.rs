//! Lets a change wait, or starts it: with a version for all nodes at once, or with a rollout.

use crate::state::ApplyTransaction;
use crate::state::rollouts::NewRollout;
use crate::{
    Change, ChangeId, ChangeKind, ChangeStatus, CommandError, ComposedVersion, Decision, Digest,
    FailureAction, FleetName, MovedPrefixes, Proposal, Rollout, RolloutChange, RolloutReason,
    VersionHistory, VersionStatus,
};

impl ApplyTransaction<'_> {
    /// Stores a change as the gate has decided. One that lacks a version waits for the leader.
    pub(super) fn place_change(
        &mut self,
        fleet: &FleetName,
        change: Change,
        decision: &Decision,
        is_served: bool,
    ) {
        match decision {
            Decision::AwaitApproval => {
                self.hold_change(fleet, change, ChangeStatus::AwaitingApproval)
            }
            Decision::AtOnce | Decision::RollOut if self.state.can_start(fleet, &change) => {
                self.start_changes(
                    fleet,
                    vec![change],
                    *decision == Decision::AtOnce,
                    is_served,
                );
            }
            _ => self.hold_change(fleet, change, ChangeStatus::Queued),
        }
    }

    /// Decides again about a change that has waited.
    pub(super) fn advance_change(&mut self, fleet: &FleetName, change: Change) {
        match Proposal::of_stored(self.state, fleet, &change).decide() {
            Ok(decision) => self.place_change(fleet, change, &decision, false),
            Err(error) => {
                let reason = error.to_string();
                self.set_change_status(fleet, change, ChangeStatus::Failed { reason });
            }
        }
    }

    /// A change that lacks its approval does not replace one that has it.
    fn hold_change(&mut self, fleet: &FleetName, change: Change, status: ChangeStatus) {
        self.supersede_changes(fleet, &change, |older| {
            *older == ChangeStatus::AwaitingApproval || *older == status
        });
        self.set_change_status(fleet, change, status);
    }

    fn supersede_changes(
        &mut self,
        fleet: &FleetName,
        newer: &Change,
        is_replaced: impl Fn(&ChangeStatus) -> bool,
    ) {
        let own = self.state.changes_replaced_by(fleet, &newer.request.kind);
        let replaced = own.filter(|older| older.id < newer.id && is_replaced(&older.status));
        for older in Vec::from_iter(replaced.cloned()) {
            if newer.request.kind.is_rollback() {
                self.withdraw_change(fleet, &older, &newer.request);
            } else {
                self.set_change_status(
                    fleet,
                    Change::clone(&older),
                    ChangeStatus::Superseded { by: newer.id },
                );
            }
        }
    }

    pub(super) fn start_composed(
        &mut self,
        fleet: &FleetName,
        ids: &[ChangeId],
        version: &ComposedVersion,
    ) -> Result<(), CommandError> {
        let mut members = Vec::new();
        let mut is_at_once = false;
        for id in ids {
            let member = self.queued_change(fleet, *id)?;
            match Proposal::of_stored(self.state, fleet, &member).decide()? {
                Decision::RollOut => {}
                Decision::AtOnce => is_at_once = true,
                _ => {
                    return Err(member
                        .owner()
                        .error(format!("{} cannot start", member.subject())));
                }
            }
            members.push(member);
        }
        self.ensure_complete(version)?;
        let is_served = self.state.serves(fleet, version.publication.digest);
        let number = self.add_version(version, &members, true);
        for member in &mut members {
            member.version = Some(number);
            member.moved = MovedPrefixes::default();
        }
        self.start_changes(fleet, members, is_at_once || is_served, is_served);
        Ok(())
    }

    pub(super) fn ensure_complete(&self, version: &ComposedVersion) -> Result<(), CommandError> {
        if let Some(upload) = version.upload {
            self.assemble_upload(upload)?;
        }
        let files = version.files.as_deref().unwrap_or_default();
        self.state.ensure_files(&version.publication.fleet, files)
    }

    /// Creates the version of these changes, and returns its number.
    pub(super) fn add_version(
        &mut self,
        composed: &ComposedVersion,
        changes: &[Change],
        is_staged: bool,
    ) -> u64 {
        let fleet = &composed.publication.fleet;
        let mut publication = composed.publication.clone();
        publication.parent = self.state.newest_version(fleet).map(|newest| newest.digest);
        if let Some(upload) = composed.upload {
            publication.body = self.assemble_upload(upload).unwrap_or_default();
            self.remove_upload(upload);
        }
        let mut history = VersionHistory {
            status: VersionStatus::Staged,
            replaces: self.state.serving_version(fleet),
            is_rollback: changes
                .iter()
                .any(|change| change.request.kind.is_rollback()),
            from_pipeline: changes
                .iter()
                .any(|change| !change.request.options.attended),
        };
        let mut origin = history.replaces;
        if let [change] = changes
            && let ChangeKind::Restore(restored) = change.request.kind
        {
            history.from_pipeline = self.state.is_from_pipeline(fleet, restored);
            origin = change.version.unwrap_or(restored);
        }
        let parts = self
            .state
            .version(fleet, origin)
            .map(|origin| origin.parts.clone());
        if is_staged {
            // Without explicit orders, the nodes would follow the newest version.
            self.change_orders(fleet, |_, _| {});
        }
        let (number, _) = self.create_version(&publication);
        self.state.versions.update(fleet, &number, |version| {
            version.history = Some(history);
            version.files.clone_from(&composed.files);
            version.parts = parts.unwrap_or_default();
            version.teams.extend(
                changes
                    .iter()
                    .filter_map(|change| change.owner().team().map(Into::into)),
            );
        });
        self.add_parts(fleet, number, changes);
        number
    }

    fn add_parts(&mut self, fleet: &FleetName, number: u64, changes: &[Change]) {
        for change in changes
            .iter()
            .filter(|change| change.request.kind.sets_part())
        {
            self.state.versions.update(fleet, &number, |version| {
                version
                    .parts
                    .insert(change.owner().clone(), change.repeats.unwrap_or(change.id));
            });
        }
    }

    /// The members have their version, if they need one.
    fn start_changes(
        &mut self,
        fleet: &FleetName,
        mut members: Vec<Change>,
        is_at_once: bool,
        is_served: bool,
    ) {
        for member in &mut members {
            self.supersede_changes(fleet, member, ChangeStatus::is_pending);
            if matches!(member.request.kind, ChangeKind::Publish(_)) {
                self.record_way_back(fleet, member, is_served);
            }
        }
        let Some(first) = members.first().cloned() else {
            return;
        };
        // A retry takes over the version of the attempt before it.
        if let Some(number) = first.version {
            self.add_parts(fleet, number, &members);
        }
        let parked = self.parked_rollout(fleet, &first);
        let mut status = ChangeStatus::Served;
        if is_at_once {
            self.serve_at_once(fleet, &first);
        } else {
            // A parked rollout keeps its number, unless that would put it behind a later one.
            let newest = self.state.last_rollout_id(fleet);
            match parked {
                Some(parked) if parked.id == newest => {
                    self.state.rollouts.remove(fleet, &parked.id)
                }
                _ => self.end_parked_rollout(fleet, &first, &status),
            }
            let id = self.begin_rollout(fleet, self.plan_rollout(fleet, &first, &members));
            members
                .iter_mut()
                .for_each(|member| member.rollout = Some(id));
            status = ChangeStatus::RollingOut;
        }
        for member in members {
            self.set_change_status(fleet, member, status.clone());
        }
    }

    /// Publishing the part that serves leaves the way back as it is.
    fn record_way_back(&self, fleet: &FleetName, change: &mut Change, is_served: bool) {
        let number = change.version.unwrap_or_default();
        let replaced = self.state.replaced_version(fleet, number);
        let before = self
            .state
            .change_in_version(fleet, change.owner(), replaced);
        let has_same_part = if change.rules().is_batched {
            before.is_some_and(|before| {
                before.moved.gained.is_empty()
                    && before.request.digests.part == change.request.digests.part
            })
        } else {
            self.version_digest(fleet, number) == self.version_digest(fleet, replaced)
        };
        change.previous = None;
        change.repeats = None;
        if is_served || has_same_part {
            change.repeats = before.map(|before| before.id);
        } else if replaced > 0 {
            change.previous = Some(replaced);
        }
    }

    fn version_digest(&self, fleet: &FleetName, number: u64) -> Option<Digest> {
        Some(self.state.version(fleet, number)?.digest)
    }

    fn serve_at_once(&mut self, fleet: &FleetName, change: &Change) {
        let number = change.version.unwrap_or_default();
        let replaced = self.state.replaced_version(fleet, number);
        let digest = self.version_digest(fleet, number);
        if change.request.kind.is_rollback() && self.version_digest(fleet, replaced) != digest {
            self.set_version_status(fleet, replaced, VersionStatus::RolledBack);
        }
        self.set_version_status(fleet, number, VersionStatus::Ordered);
        if let Some(latest) = self.state.latest_rollout(fleet) {
            let mut latest = Rollout::clone(latest);
            // Otherwise a job that runs again would undo the rollback.
            if matches!(change.request.kind, ChangeKind::Restore(_))
                && (latest.is_in_progress() || latest.is_watched())
                && latest.change == RolloutChange::Version
                && Some(latest.digest) != digest
                && !self.state.is_team_version(fleet, latest.version)
            {
                let by = change.request.author.clone();
                latest.barred = true;
                latest.reason = Some(RolloutReason::Aborted { by });
            }
            self.supersede(latest, &format!("v{number}"));
        }
        if self.state.orders.contains_key(fleet) {
            self.order_all(fleet, number);
        }
    }

    fn plan_rollout(&self, fleet: &FleetName, first: &Change, members: &[Change]) -> NewRollout {
        let mut request = first.request.clone();
        let version = first
            .version
            .and_then(|number| self.state.version(fleet, number));
        if first.rules().is_batched {
            request.author = version
                .map(|version| version.author.clone())
                .unwrap_or_default();
            request.options.policy.approval = Some(false);
            request.options.policy.on_failure = Some(FailureAction::RollBack);
            let declared = members
                .iter()
                .flat_map(|member| &member.request.judge.expected);
            request.judge.expected = declared.cloned().collect();
        }
        NewRollout {
            change: request.kind.rollout_change(),
            version: first.version.unwrap_or(self.state.serving_version(fleet)),
            author: request.author,
            options: request.options,
            judge: request.judge,
            accepted: request.accepted,
            changes: members.iter().map(|member| member.id).collect(),
            keeps_canaries: true,
        }
    }

    /// Gives a waiting change a rollout, by which released clients show, approve and abort it.
    pub(in crate::state) fn park_rollout(&mut self, fleet: &FleetName, change: &Change) -> u64 {
        if let Some(parked) = self.parked_rollout(fleet, change) {
            return parked.id;
        }
        let planned = self.plan_rollout(fleet, change, std::slice::from_ref(change));
        let rollout = Rollout {
            is_latest: false,
            ..self.new_rollout(fleet, planned, &[])
        };
        let id = rollout.id;
        self.store_rollout(rollout);
        self.prune_rollouts(fleet);
        id
    }
}
