//! How rollouts begin, and how many are kept.

use std::sync::Arc;

use super::{ClusterState, Transaction, plural};
use crate::rollout::effective_policy;
use crate::{
    Applied, Change, Digest, EventKind, Expectation, FleetName, GatewayKind, How, JudgeOptions,
    NodeId, OnFailure, Phase, Publication, Reason, RecordKey, Rejected, Rollout, VersionHistory,
    VersionStatus, plan_batches,
};

/// Of each fleet. Up to half of them are kept beyond their turn, because their content is refused.
const MAX_KEPT: usize = 50;

fn failed_content(failed: &Rollout) -> Rejected {
    let reason = failed.reason.as_ref().map(Reason::to_string);
    Rejected::FailedContent {
        version: failed.version,
        reason: reason.unwrap_or_default(),
        retry: failed.command("retry"),
    }
}

impl ClusterState {
    /// A fleet's rollouts, newest first.
    pub fn rollouts(&self, fleet: &FleetName) -> impl Iterator<Item = &Arc<Rollout>> {
        let all = self
            .rollouts
            .range((fleet.clone(), 0)..=(fleet.clone(), u64::MAX));
        all.rev().map(|(_, rollout)| rollout)
    }

    pub fn rollout(&self, fleet: &FleetName, id: u64) -> Option<&Arc<Rollout>> {
        self.rollouts.get(&(fleet.clone(), id))
    }

    /// The fleet's newest rollout, unless a version went to all nodes at once since.
    pub fn latest_rollout(&self, fleet: &FleetName) -> Option<&Arc<Rollout>> {
        self.rollouts(fleet).next().filter(|it| it.is_latest)
    }

    /// The newest attempt to roll a version out in stages.
    pub fn rollout_of(&self, fleet: &FleetName, version: u64) -> Option<&Arc<Rollout>> {
        (self.rollouts(fleet)).find(|it| it.change == Change::Version && it.version == version)
    }

    /// Where a staged rollout would go back to, or has: always possible, whatever a check would say today.
    pub fn way_back(&self, fleet: &FleetName) -> Option<u64> {
        let latest = self.latest_rollout(fleet)?;
        let completed = self.serving_version(fleet);
        match self.fleet(fleet)?.newest == completed {
            true => (latest.change == Change::Version).then_some(latest.from),
            false => Some(completed),
        }
    }

    fn barring_rollout(&self, fleet: &FleetName, digest: Digest) -> Option<&Rollout> {
        let mut rollouts = self.rollouts(fleet);
        rollouts
            .find(|it| it.barred && it.digest == digest)
            .map(|it| &**it)
    }

    /// The rejection that this content gets if it is published with the options that it failed with, and with `expected`.
    pub fn rejection_of_failed_content(
        &self,
        fleet: &FleetName,
        digest: Digest,
        expected: &[Expectation],
    ) -> Option<Rejected> {
        let serving = self.version(fleet, self.serving_version(fleet));
        let is_served = serving.is_some_and(|it| it.digest == digest);
        let failed = self.barring_rollout(fleet, digest).filter(|_| !is_served);
        let is_barred = |failed: &&Rollout| {
            let mut options = self.judge_options(failed).clone();
            options.expected.extend_from_slice(expected);
            !self.overrides_bar(failed, &failed.how, &options)
        };
        failed.filter(is_barred).map(failed_content)
    }

    /// Whether a publication goes to all nodes at once, or why it goes nowhere.
    fn goes_at_once(
        &self,
        asked: &Publication,
        how: &How,
        options: &JudgeOptions,
    ) -> Result<bool, Rejected> {
        let fleet = &asked.fleet;
        let completed = self.version(fleet, self.serving_version(fleet));
        let has_served = |number| {
            let rollout = self.rollout_of(fleet, number);
            let is_untried = || {
                let status = self.version_status(fleet, number);
                matches!(status, VersionStatus::Staged | VersionStatus::Refused)
            };
            rollout.is_none_or(|it| it.phase == Phase::Complete)
                && !(self.tracks_serving() && is_untried())
        };
        if how.back_to.is_some_and(has_served)
            || completed.is_some_and(|it| it.digest == asked.digest)
        {
            return Ok(true);
        }
        // What failed on requests for the endpoints that it removes is another matter once that is confirmed.
        let is_excused = |it: &Rollout| {
            let is_new = how.removals_confirmed && !it.how.removals_confirmed;
            (is_new && matches!(it.reason, Some(Reason::ClientErrors { .. })))
                || self.overrides_bar(it, how, options)
        };
        let failed = self.barring_rollout(fleet, asked.digest);
        if let Some(failed) = failed.filter(|it| !is_excused(it)) {
            return Err(failed_content(failed));
        }
        self.expect_unfrozen(fleet, how)?;
        self.expect_canary(fleet, Change::Version, how)?;
        let is_staged = self.policy(fleet).is_some()
            || how.wants_stages()
            || self.latest_rollout(fleet).is_some_and(|it| !it.is_over());
        // Before the first version there is nothing to compare with, and nothing to go back to.
        Ok(completed.is_none() || !is_staged)
    }

    /// Whether a publisher has reacted to a failure. A pipeline that merely runs again has the same options as before.
    fn overrides_bar(&self, failed: &Rollout, how: &How, asked: &JudgeOptions) -> bool {
        let halts = |it: &How| it.policy.on_failure == Some(OnFailure::Halt);
        let (before, now) = (
            self.judge_options(failed),
            self.complete_options(&failed.fleet, asked),
        );
        let is_judged_otherwise = now.settings != before.settings
            || now.expected.iter().any(|it| !before.expected.contains(it));
        let has_finding = failed.reason.as_ref().and_then(Reason::finding).is_some();
        self.has_judge_options()
            && (how.urgent.is_some()
                || (halts(how) && !halts(&failed.how))
                || (has_finding && is_judged_otherwise))
    }

    pub(super) fn expect_canary(
        &self,
        fleet: &FleetName,
        change: Change,
        how: &How,
    ) -> Result<(), Rejected> {
        self.expect_label(fleet, &how.policy)?;
        let canary = effective_policy(self, (fleet, change), how).canary;
        canary.map_or(Ok(()), |it| self.expect_selected(fleet, &it))
    }
}

impl Transaction<'_> {
    pub(super) fn apply_publish(
        &mut self,
        asked: &Publication,
        how: &How,
    ) -> Result<Applied, Rejected> {
        let fleet = &asked.fleet;
        let at_once = self.state.goes_at_once(asked, how, &self.judge_options)?;
        self.state.expect_parent(asked)?;
        let mut history = VersionHistory {
            status: VersionStatus::Staged,
            replaces: self.state.serving_version(fleet),
            is_rollback: how.back_to.is_some(),
        };
        if !at_once {
            // So that the nodes stay where they are.
            self.change_orders(fleet, |_, _| {});
            let (number, _) = self.add_published(asked);
            self.store_history(fleet, number, history);
            let what = (Change::Version, number, asked.digest);
            let how = &self.inherit_options(asked, how);
            self.lift_bars(fleet, asked.digest);
            return Ok(Applied::RollingOut {
                number,
                digest: asked.digest,
                rollout: self.begin_rollout(fleet, what, how, &asked.author),
            });
        }
        let (number, generation) = self.add_published(asked);
        history.status = VersionStatus::Ordered;
        self.store_history(fleet, number, history);
        let replaced = self.state.version(fleet, history.replaces);
        if history.is_rollback && replaced.is_some_and(|it| it.digest != asked.digest) {
            self.set_version_status(fleet, history.replaces, VersionStatus::RolledBack);
        }
        if self.state.orders.contains_key(fleet) {
            self.give_way(asked, how, number);
            self.order_all(fleet, number);
        }
        Ok(Applied::Published {
            number,
            digest: asked.digest,
            generation,
        })
    }

    /// Publishing the content of a running rollout again must not skip that rollout's canary, windows or approval.
    fn inherit_options(&mut self, asked: &Publication, how: &How) -> How {
        let running = self.state.latest_rollout(&asked.fleet).filter(|it| {
            it.change == Change::Version && it.is_under_way() && it.digest == asked.digest
        });
        let running = running.filter(|_| self.state.tracks_serving() && how.urgent.is_none());
        let Some(running) = running.cloned() else {
            return how.clone();
        };
        self.inherit_judge_options(&running);
        How {
            policy: how.policy.clone().or(running.how.policy.clone()),
            ..how.clone()
        }
    }

    /// From here on the new attempt decides about this content.
    fn lift_bars(&mut self, fleet: &FleetName, digest: Digest) {
        let barred = self.state.rollouts(fleet);
        let barred = barred.filter(|it| it.barred && it.digest == digest);
        let barred = barred.filter(|_| self.state.has_judge_options());
        for mut rollout in barred.map(|it| Rollout::clone(it)).collect::<Vec<_>>() {
            rollout.barred = false;
            self.keep_rollout(rollout);
        }
    }

    /// The rollouts' part in a version that goes to all nodes at once. Who goes back has a reason, which a repeated pipeline must not undo.
    fn give_way(&mut self, asked: &Publication, how: &How, number: u64) {
        let rollouts = self.state.rollouts(&asked.fleet);
        let touched =
            rollouts.filter(|it| it.is_latest || (it.barred && it.digest == asked.digest));
        for mut rollout in touched.map(|it| Rollout::clone(it)).collect::<Vec<_>>() {
            let is_live = rollout.is_under_way() || rollout.is_watched();
            if rollout.digest == asked.digest {
                rollout.barred = false;
            } else if how.back_to.is_some() && is_live && rollout.change == Change::Version {
                rollout.barred = true;
                let by = asked.author.clone();
                rollout.reason = Some(Reason::Aborted { by });
            }
            self.supersede(rollout, &format!("v{number}"));
        }
    }

    pub(super) fn apply_begin_rollout(
        &mut self,
        fleet: &FleetName,
        gateway: Option<GatewayKind>,
        how: &How,
        by: &str,
    ) -> Result<Applied, Rejected> {
        self.state.expect_fleet(fleet)?;
        self.state.expect_unfrozen(fleet, how)?;
        let change = gateway.map_or(Change::Restart, Change::Gateway);
        self.state.expect_canary(fleet, change, how)?;
        if let Some(other) = self.state.latest_rollout(fleet).filter(|it| !it.is_over()) {
            return Err(Rejected::RolloutState(format!(
                "{} is still being rolled out: wait for it, or end it with `{}`",
                other.subject(),
                other.command("abort")
            )));
        }
        let number = self.state.serving_version(fleet);
        let Some(version) = self.state.version(fleet, number) else {
            let text = format!("fleet {fleet} has no version yet: publish one first");
            return Err(Rejected::RolloutState(text));
        };
        let id = self.begin_rollout(fleet, (change, number, version.digest), how, by);
        Ok(Applied::Rollout { id })
    }

    /// Takes the place of the rollout before. Of that one's nodes all but the canaries go back first, so that there are never orders
    /// for three versions.
    pub(super) fn begin_rollout(
        &mut self,
        fleet: &FleetName,
        (change, version, digest): (Change, u64, Digest),
        how: &How,
        author: &str,
    ) -> u64 {
        let before = self
            .state
            .rollouts(fleet)
            .next()
            .map(|it| Rollout::clone(it));
        let id = before.as_ref().map_or(1, |it| it.id + 1);
        let before = before.filter(|it| it.is_latest);
        let half_done = before.as_ref().filter(|it| {
            it.change == Change::Version && (it.is_under_way() || it.phase == Phase::Halted)
        });
        let canaries = half_done.map(canaries).unwrap_or_default();
        let plan = plan_batches(self.state, (fleet, change), how, &canaries);
        let rollout = Rollout {
            fleet: fleet.clone(),
            id,
            revision: 0,
            change,
            version,
            digest,
            from: self.state.serving_version(fleet),
            author: author.into(),
            how: how.clone(),
            rules: plan.rules,
            batches: plan.batches,
            at: 0,
            phase: Phase::Preparing,
            since_ms: self.now,
            started_ms: self.now,
            ended_ms: None,
            watched_until_ms: None,
            reason: None,
            accepted: Vec::new(),
            barred: false,
            is_latest: true,
        };
        if let Some(half_done) = half_done {
            let is_carried = |id| rollout.members().any(|it| it.carried && it.id == id);
            self.order_back(half_done, |it| {
                !canaries.contains(&it.id) || !is_carried(it.id)
            });
        }
        if let Some(before) = before {
            self.supersede(before, &rollout.subject());
        }
        self.store_judge_options(&rollout);
        self.tell(&rollout, EventKind::RolloutStarted, beginning(&rollout));
        self.keep_rollout(rollout);
        self.keep_few_rollouts(fleet);
        id
    }

    fn supersede(&mut self, mut rollout: Rollout, by: &str) {
        rollout.is_latest = false;
        rollout.watched_until_ms = None;
        if !rollout.is_over() {
            if rollout.phase == Phase::RollingBack {
                rollout.phase = Phase::RolledBack;
            } else {
                rollout.phase = Phase::Superseded;
                let text = format!("the rollout of {} gave way to {by}", rollout.subject());
                self.tell(&rollout, EventKind::RolloutAdvanced, text);
            }
            rollout.ended_ms = Some(self.now);
        }
        self.keep_rollout(rollout);
    }

    pub(super) fn tell(&mut self, rollout: &Rollout, kind: EventKind, text: String) {
        let event = self.event(kind, text);
        event.fleet(&rollout.fleet).version(rollout.version);
    }

    pub(super) fn keep_rollout(&mut self, mut rollout: Rollout) {
        rollout.revision += 1;
        let (fleet, id) = (rollout.fleet.clone(), rollout.id);
        self.changed(RecordKey::Rollout(fleet.clone(), id));
        self.state.rollouts.insert((fleet, id), Arc::new(rollout));
    }

    pub(super) fn forget_rollout(&mut self, fleet: &FleetName, id: u64) {
        if (self.state.rollout_judges.remove(&(fleet.clone(), id))).is_some() {
            self.changed(RecordKey::RolloutJudge(fleet.clone(), id));
        }
        self.state.rollouts.remove(&(fleet.clone(), id));
        self.changed(RecordKey::Rollout(fleet.clone(), id));
    }

    fn keep_few_rollouts(&mut self, fleet: &FleetName) {
        let all: Vec<_> = self.state.rollouts(fleet).collect();
        if all.len() <= MAX_KEPT {
            return;
        }
        let spares_barred = all.iter().filter(|it| it.barred).count() <= MAX_KEPT / 2;
        let oldest = all.iter().rev().find(|it| !(it.barred && spares_barred));
        if let Some(id) = oldest.map(|it| it.id) {
            self.forget_rollout(fleet, id);
        }
    }
}

/// Those that have an order for another version than the last completed one.
fn canaries(rollout: &Rollout) -> Vec<NodeId> {
    let first = rollout.batches.first().filter(|_| rollout.rules.has_canary);
    let members = first.into_iter().flat_map(|it| it.members());
    let switched = members.filter(|it| it.ordered.is_some() || it.carried);
    switched.map(|it| it.id).collect()
}

fn beginning(rollout: &Rollout) -> String {
    let (author, subject) = (&rollout.author, rollout.subject());
    let nodes = plural(rollout.members().count(), "node");
    let steps = match (&rollout.how.urgent, rollout.batches.len()) {
        (Some(reason), _) => format!(" without a canary: {reason}"),
        (None, ..=1) => String::new(),
        (None, steps) => format!(" in {steps} steps"),
    };
    format!("{author} started rolling out {subject} to {nodes}{steps}")
}
