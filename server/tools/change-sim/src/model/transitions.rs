//! The promises about how statuses and content may change, whatever the cause.

use super::{Checked, Event, Intent, Model, Promise, require};
use crate::content::{Content, Slot, View};
use crate::fleet::Work;
use crate::observation::{Observation, Status};
use crate::step::{Actor, Enforcement, Flag, Policy};

impl Model {
    pub(super) fn check_statuses(&mut self, event: &Event, now: &Observation) -> Checked {
        for (index, status) in now.statuses.iter().copied().enumerate() {
            let before = self.last_status(index);
            if before == Some(status) {
                continue;
            }
            let entry = &self.entries[index];
            let was_open = before.is_none_or(Status::is_pending);
            require(
                was_open || !status.is_pending(),
                Promise::NothingReturnsUnasked,
                || format!("{entry:?} was {before:?}, and {status:?}"),
            )?;
            require(
                !was_open || status != Status::Unknown,
                Promise::Accounted,
                || format!("{entry:?} has vanished"),
            )?;
            // A pause holds one version. If that fails, the other teams in it go on.
            let was_paused = before == Some(Status::RollsOut { is_paused: true })
                && !matches!(
                    event,
                    Event::Worked(Work::PreparationFailed | Work::CanaryFailed)
                );
            require(
                !was_paused || !matches!(status, Status::Waits { .. }),
                Promise::NothingReturnsUnasked,
                || format!("{entry:?} was paused, and will start again"),
            )?;
            let was_waiting = was_open && !before.is_some_and(Status::is_rolling_out);
            // The fleet may return to a version that has this content, and that has passed its own checks.
            let is_restored = status == Status::Served
                && matches!(entry.intent, Intent::Publish(_))
                && self.completes_restore(now);
            if is_restored || (status == Status::Served && !was_open) {
                self.entries[index].is_revived = true;
                continue;
            }
            if was_waiting && (status.is_rolling_out() || status == Status::Served) {
                self.check_start(index, now)?;
            }
            match status {
                Status::Served if was_open => self.check_served(index, now)?,
                Status::Failed if was_open => self.check_failure(index, event)?,
                _ => {}
            }
        }
        Ok(())
    }

    fn completes_restore(&self, now: &Observation) -> bool {
        self.entries.iter().enumerate().any(|(index, entry)| {
            matches!(entry.intent, Intent::Restore(_))
                && now.statuses[index] == Status::Served
                && self.last_status(index).is_none_or(Status::is_pending)
        })
    }

    /// Whether the entry only takes something back, which no freeze and no review may delay.
    fn is_way_back(&self, index: usize) -> bool {
        let entry = &self.entries[index];
        match entry.intent {
            Intent::Undo => true,
            Intent::Publish(content) => {
                self.with_publication(self.seen.serving, entry.slot, content) == self.seen.serving
            }
            Intent::Restore(target) => {
                let is_bound =
                    self.enforcement != Enforcement::None || entry.actor == Actor::Pipeline;
                let reach = if is_bound && !self.has_fallen_back() {
                    2
                } else {
                    usize::MAX
                };
                self.history
                    .iter()
                    .rev()
                    .take(reach)
                    .any(|view| *view == target)
            }
            Intent::Gateway | Intent::Restart => false,
        }
    }

    /// After an abort or a refusal, the content that served before is further down in the history.
    fn has_fallen_back(&self) -> bool {
        self.entries.iter().any(|entry| entry.is_disturbed)
    }

    fn check_start(&mut self, index: usize, now: &Observation) -> Checked {
        let slot = self.entries[index].slot;
        if !matches!(
            self.entries[index].intent,
            Intent::Gateway | Intent::Restart
        ) {
            for older in self.entries_of(slot).filter(|older| *older < index) {
                require(
                    !now.statuses[older].is_pending(),
                    Promise::NothingReturnsUnasked,
                    || {
                        format!(
                            "{:?} can still overwrite a later change",
                            self.entries[older]
                        )
                    },
                )?;
            }
        }
        if let Some(billing) = &mut self.entries[index].billing
            && !self.has_billing_team
        {
            billing.before = self.seen.serving.get(Slot::Billing);
        }
        if let Some(billing) = self.entries[index].billing {
            let alters_billing = billing.after != billing.before
                && billing.after != self.seen.serving.get(Slot::Billing);
            require(
                !(alters_billing && self.has_billing_team),
                Promise::OwnersStayApart,
                || {
                    format!(
                        "{:?} starts, although a team has adopted its endpoint",
                        self.entries[index]
                    )
                },
            )?;
        }
        if self.is_way_back(index) {
            self.entries[index].needs_canary_approval = false;
            return Ok(());
        }
        let entry = &mut self.entries[index];
        let is_urgent = entry.flag == Flag::Now;
        let is_held = self.is_frozen && !entry.actor.is_person() && !is_urgent;
        require(!is_held, Promise::FreezeHoldsPipelines, || {
            format!("{entry:?} starts")
        })?;
        let asks_for_approval =
            self.policy == Policy::CanaryWithApproval && !is_urgent && !entry.is_overridden;
        entry.needs_canary_approval = asks_for_approval
            && slot == Slot::Platform
            && matches!(entry.intent, Intent::Publish(_))
            && self.seen.newest_version > 0;
        let is_approved = match self.enforcement {
            _ if entry.is_overridden || entry.intent == Intent::Restart => true,
            Enforcement::SecondPerson => entry
                .approvers
                .iter()
                .any(|approver| *approver != entry.author),
            _ => !asks_for_approval || slot == Slot::Platform || !entry.approvers.is_empty(),
        };
        require(is_approved, Promise::ApprovalIsRequired, || {
            format!("{entry:?} starts")
        })
    }

    fn check_served(&mut self, index: usize, now: &Observation) -> Checked {
        let slot = self.entries[index].slot;
        let mut effect = Some((self.seen.serving, now.serving));
        // Publishing what serves leaves nothing to undo.
        if matches!(self.entries[index].intent, Intent::Publish(_)) && self.is_way_back(index) {
            effect = None;
            self.entries[index].is_revived = false;
        }
        // The version from before an older change may have been pruned.
        if matches!(self.entries[index].intent, Intent::Restore(_)) {
            for entry in self
                .entries
                .iter_mut()
                .filter(|entry| entry.effect.is_some())
            {
                entry.is_disturbed = true;
            }
        }
        let entry = &mut self.entries[index];
        entry.effect = effect;
        require(
            !entry.needs_canary_approval,
            Promise::ApprovalIsRequired,
            || format!("{entry:?} went past its canary"),
        )?;
        let is_on_nodes = match entry.intent {
            Intent::Publish(content) => {
                self.unapproved.remove(&(slot, content));
                self.barred.remove(&(slot, content));
                now.serving.get(slot) == Some(content)
            }
            Intent::Restore(target) => now.serving == target,
            _ => true,
        };
        require(is_on_nodes, Promise::Accounted, || {
            format!(
                "{entry:?} is called served, and the fleet has {:?}",
                now.serving
            )
        })
    }

    fn check_failure(&mut self, index: usize, event: &Event) -> Checked {
        let entry = &self.entries[index];
        let Intent::Publish(content) = entry.intent else {
            return Ok(());
        };
        let is_at_fault = match event {
            Event::Worked(Work::CanaryFailed) => {
                self.barred.insert((entry.slot, content));
                content.fails_canary()
            }
            Event::Worked(Work::PreparationFailed) => {
                content.is_refused_by_nodes() || self.seen.serving.is_refused_by_nodes()
            }
            _ => true,
        };
        require(is_at_fault, Promise::FailureStaysWithItsOwner, || {
            format!("{entry:?} has failed")
        })
    }

    /// Content reaches a node or the whole fleet only because an open request asks for it.
    pub(super) fn check_content(&mut self, event: &Event, now: &Observation) -> Checked {
        let goes_back = matches!(
            event,
            Event::Aborted(_) | Event::Worked(Work::NodesRefused | Work::WatchFailed)
        );
        for slot in Slot::ALL {
            let was_exposed = |content: Option<Content>| {
                let mut views = self.seen.ordered.iter().chain([&self.seen.serving]);
                views.any(|view| view.get(slot) == content)
            };
            let on_nodes = now.ordered.iter().map(|view| view.get(slot));
            let mut arrivals = Vec::from_iter(on_nodes.filter(|content| !was_exposed(*content)));
            if now.serving.get(slot) != self.seen.serving.get(slot) {
                arrivals.push(now.serving.get(slot));
            }
            for content in arrivals {
                let has_served = self.history.iter().any(|view| view.get(slot) == content);
                require(
                    (goes_back && has_served) || self.is_asked_for(slot, content, now),
                    Promise::NothingReturnsUnasked,
                    || format!("{content:?} of {slot:?} has reached the nodes"),
                )?;
            }
        }
        let is_restore = self.entries.iter().enumerate().any(|(index, entry)| {
            matches!(entry.intent, Intent::Restore(_))
                && self.last_status(index).is_none_or(Status::is_pending)
        });
        if now.serving != self.seen.serving && (goes_back || is_restore) {
            self.note_going_back(now.serving);
        }
        Ok(())
    }

    fn note_going_back(&mut self, serving: View) {
        for slot in Slot::ALL {
            if serving.get(slot) == self.seen.serving.get(slot) {
                continue;
            }
            let owner = self.owner_of(slot);
            for entry in self
                .entries
                .iter_mut()
                .filter(|entry| entry.slot == owner && entry.effect.is_some())
            {
                entry.is_disturbed = true;
            }
            if let Some(content) = serving.get(slot) {
                self.barred.remove(&(slot, content));
                self.unapproved.remove(&(slot, content));
            }
        }
    }

    fn is_asked_for(&self, slot: Slot, content: Option<Content>, now: &Observation) -> bool {
        self.entries.iter().enumerate().any(|(index, entry)| {
            let status = now.statuses[index];
            let is_active = status.is_rolling_out()
                || (status == Status::Served
                    && self.last_status(index).is_none_or(Status::is_pending));
            let has_content = match entry.intent {
                Intent::Publish(own) if entry.slot == slot => content == Some(own),
                Intent::Publish(_) => {
                    slot == Slot::Billing
                        && entry.billing.is_some_and(|billing| {
                            billing.after == content
                                && (billing.before != content || !self.has_billing_team)
                        })
                }
                // What an undo may restore is checked with its response.
                Intent::Undo => entry.slot == self.owner_of(slot),
                Intent::Restore(target) => target.get(slot) == content,
                Intent::Gateway | Intent::Restart => false,
            };
            is_active && has_content
        })
    }
}
