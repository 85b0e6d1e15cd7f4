//! Turns a request into a change, as the gate decides.

use crate::change::{AuthorInput, OwnerRecord};
use crate::state::{ApplyTransaction, ClusterState};
use crate::{
    ApplyRule, Change, ChangeContent, ChangeEffect, ChangeId, ChangeKind, ChangeReceipt,
    ChangeRequest, ChangeStatus, CommandError, Decision, FleetName, Owner, Proposal, Repetition,
    ResourceKey, UndoTarget,
};

/// An owner remembers the last input of this many authors. Jobs are forgotten last.
const MAX_AUTHORS: usize = 100;

impl ClusterState {
    /// Whether a request that changes nothing must be written all the same, because a later job
    /// depends on its commit, its input or its source.
    pub fn needs_record_of(
        &self,
        fleet: &FleetName,
        request: &ChangeRequest,
        content: &ChangeContent,
    ) -> bool {
        let owner = request.kind.owner();
        let has_other_commit = request
            .commit
            .as_ref()
            .is_some_and(|commit| self.last_commit(fleet, owner) != Some(&commit.id));
        let is_job = request.repetition == Repetition::IfChanged;
        let has_other_input = match self.last_input(fleet, owner, &request.author) {
            Some(input) if input.digest != request.digests.input => true,
            Some(input) => is_job && input.options != Some(request.options_digest()),
            None => is_job,
        };
        let has_other_source =
            content.is_served(self, fleet) && self.renames_serving_source(fleet, request);
        self.has_rule(ApplyRule::Changes)
            && matches!(request.kind, ChangeKind::Publish(_))
            && (has_other_commit || has_other_input || has_other_source)
    }
}

impl ApplyTransaction<'_> {
    pub(in crate::state) fn submit_change(
        &mut self,
        fleet: &FleetName,
        request: &ChangeRequest,
        content: &ChangeContent,
    ) -> Result<ChangeReceipt, CommandError> {
        let submitter = self.submitter(fleet);
        let proposal = Proposal::new(self.state, fleet, request, &submitter, content);
        let decision = proposal.decide()?;
        let is_served = proposal.is_served;
        // A source that has served here is exempt from the promotion rule, so it must pass that first.
        let names_serving_source = is_served && proposal.ensure_proven().is_ok();
        if let Decision::Unchanged(receipt) = decision {
            if self.state.needs_record_of(fleet, request, content) {
                self.record_input(fleet, request, receipt);
                if names_serving_source {
                    self.rename_serving_source(fleet, request, content.source_document());
                }
            }
            return Ok(receipt);
        }
        let predecessors = Vec::from_iter(proposal.predecessors().into_iter().cloned());
        let authors = proposal.authors();
        self.ensure_content(fleet, request, content, &decision)?;
        if names_serving_source {
            self.rename_serving_source(fleet, request, content.source_document());
        }
        if decision == Decision::Withdraw {
            let owner = request.kind.owner();
            let withdrawn = self
                .state
                .pending_change(fleet, owner)
                .map(|change| change.id);
            self.withdraw_changes(fleet, request);
            let serving = self
                .state
                .serving_receipt(fleet, owner, ChangeEffect::Withdrawn);
            self.record_input(fleet, request, serving);
            return Ok(ChangeReceipt {
                change: withdrawn,
                ..serving
            });
        }
        let id = self.next_change_id(fleet, request.kind.owner());
        let mut change = Change {
            authors,
            source: content.source_document().cloned(),
            ..Change::new(id, request.clone(), submitter, self.now)
        };
        for earlier in &predecessors {
            self.prepare_new_attempt(fleet, &mut change, earlier);
        }
        if request.options.urgent.is_some() {
            change.group = id.number();
        }
        if is_served || request.kind.is_rollback() {
            self.take_back(fleet, &mut change, is_served);
        }
        match content {
            ChangeContent::None => {}
            ChangeContent::Retry(earlier) => {
                let earlier = self.state.change(fleet, *earlier)?;
                change.version = earlier.version;
                change.moved = earlier.moved.clone();
            }
            ChangeContent::Endpoints { content, .. } => change.endpoints = content.clone(),
            ChangeContent::Document(version) => {
                let number =
                    self.add_version(version, &[change.clone()], decision != Decision::AtOnce);
                change.version = Some(number);
            }
        }
        self.place_change(fleet, change, &decision, is_served);
        let receipt =
            self.state
                .receipt(fleet, self.state.change(fleet, id)?, ChangeEffect::Created);
        // A retry of a rollout has no input of its own.
        if !matches!(content, ChangeContent::Retry(_)) {
            self.record_input(fleet, request, receipt);
        }
        self.prune_changes(fleet, request.kind.owner());
        Ok(receipt)
    }

    /// Everything that can still fail, because a rejected command must change nothing.
    fn ensure_content(
        &self,
        fleet: &FleetName,
        request: &ChangeRequest,
        content: &ChangeContent,
        decision: &Decision,
    ) -> Result<(), CommandError> {
        match content {
            ChangeContent::Document(version) => {
                if !matches!(request.kind, ChangeKind::Undo(..)) {
                    self.state.ensure_parent(&version.publication)?;
                }
                self.ensure_complete(version)
            }
            ChangeContent::Endpoints { content, .. } => {
                self.state.ensure_files(fleet, &content.files)
            }
            // The manager expected that no content would be needed.
            ChangeContent::None
                if crate::Rules::of(&request.kind).has_content
                    && *decision != Decision::Withdraw =>
            {
                Err(CommandError::StaleResource(ResourceKey::Composition(
                    fleet.clone(),
                )))
            }
            ChangeContent::Retry(earlier) => self.state.change(fleet, *earlier).map(drop),
            ChangeContent::None => Ok(()),
        }
    }

    pub(in crate::state) fn next_change_id(
        &mut self,
        fleet: &FleetName,
        owner: &Owner,
    ) -> ChangeId {
        let mut counters = self.state.counters(fleet);
        let id = match owner {
            Owner::Platform => {
                counters.last_of_platform += 1;
                ChangeId::Platform(counters.last_of_platform)
            }
            Owner::Team(_) => {
                counters.last_of_teams += 1;
                ChangeId::Team(counters.last_of_teams)
            }
        };
        self.state.change_counters.insert(fleet.clone(), counters);
        id
    }

    fn prepare_new_attempt(&self, fleet: &FleetName, change: &mut Change, earlier: &Change) {
        if self.state.is_barred(fleet, earlier) {
            // Content that has failed before rolls out alone, so that it costs no other team a rollout.
            change.group = change.id.number();
        }
        // Publishing pending content again must not skip its canary. But an admin may have allowed
        // those options only for that change.
        let is_bound = self.state.binding(fleet, &change.submitter).is_some();
        let request = &mut change.request;
        if earlier.status.is_pending()
            && request.kind == earlier.request.kind
            && request.options.urgent.is_none()
            && !is_bound
        {
            request.options.policy = request.options.policy.clone().or(earlier
                .request
                .options
                .policy
                .clone());
            request.judge = request.judge.clone().or(earlier.request.judge.clone());
        }
    }

    /// Ends what a rollback, or a publication of what serves, is directed against.
    fn take_back(&mut self, fleet: &FleetName, change: &mut Change, is_served: bool) {
        if let ChangeKind::Undo(owner, named) = &change.request.kind
            && let Ok(UndoTarget::Version { number, undone }) =
                self.state.undo_target(fleet, owner, *named)
        {
            change.previous = Some(number);
            let own = self.state.changes_of(fleet, owner);
            let reverted = own.filter(|own| {
                own.status == ChangeStatus::Served && own.repeats.unwrap_or(own.id) == undone
            });
            for undone in Vec::from_iter(reverted.cloned()) {
                let undone = Change {
                    is_barred: true,
                    ..Change::clone(&undone)
                };
                let version = self.state.fleet(fleet).map_or(0, |record| record.newest) + 1;
                self.set_change_status(fleet, undone, ChangeStatus::Reverted { version });
            }
        }
        // Returning to the serving version has no other purpose than to end the rollout.
        if is_served && matches!(change.request.kind, ChangeKind::Restore(_)) {
            let rolling = self
                .state
                .changes(fleet)
                .filter(|other| other.status == ChangeStatus::RollingOut);
            for other in Vec::from_iter(rolling.cloned()) {
                self.withdraw_change(fleet, &other, &change.request);
            }
        }
    }

    pub(super) fn withdraw_change(
        &mut self,
        fleet: &FleetName,
        change: &Change,
        request: &ChangeRequest,
    ) {
        // Otherwise a job that runs again would undo the rollback.
        let is_barred =
            change.is_barred || (request.kind.is_rollback() && change.rules().has_content);
        let by = request.author.clone();
        let change = Change {
            is_barred,
            ..change.clone()
        };
        self.set_change_status(fleet, change, ChangeStatus::Withdrawn { by });
    }

    fn withdraw_changes(&mut self, fleet: &FleetName, request: &ChangeRequest) {
        let own = self.state.changes_replaced_by(fleet, &request.kind);
        for change in Vec::from_iter(own.filter(|change| change.status.is_pending()).cloned()) {
            self.withdraw_change(fleet, &change, request);
            self.leave_rollout(fleet, &change, &request.author);
        }
    }

    fn record_input(&mut self, fleet: &FleetName, request: &ChangeRequest, receipt: ChangeReceipt) {
        let ChangeKind::Publish(owner) = &request.kind else {
            return;
        };
        let stored = self.state.owners.get(fleet, owner);
        let mut record =
            stored.map_or_else(OwnerRecord::default, |record| OwnerRecord::clone(record));
        if let Some(commit) = &request.commit {
            record.commit = Some(commit.id.clone());
            record.source_of_commit = request.digests.source;
        }
        record.add_input(AuthorInput {
            author: request.author.clone(),
            digest: request.digests.input,
            options: Some(request.options_digest()),
            is_job: request.repetition == Repetition::IfChanged,
            change: receipt.change,
            version: receipt.version,
        });
        self.state.owners.insert(fleet, owner.clone(), record);
    }
}

impl OwnerRecord {
    pub(crate) fn add_input(&mut self, input: AuthorInput) {
        self.inputs.retain(|other| other.author != input.author);
        if self.inputs.len() >= MAX_AUTHORS {
            let oldest_person = self.inputs.iter().rposition(|other| !other.is_job);
            self.inputs.remove(oldest_person.unwrap_or(MAX_AUTHORS - 1));
        }
        self.inputs.insert(0, input);
    }
}
