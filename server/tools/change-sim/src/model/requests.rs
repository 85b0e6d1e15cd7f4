//! The promises about each request's response and its immediate effect.

use krakend_domain::{ChangeEffect, ChangeReceipt};

use super::{Checked, EndpointChange, Entry, Event, Intent, Model, Promise, require};
use crate::content::{Slot, View};
use crate::observation::{Observation, Status};
use crate::requests::Response;
use crate::step::{Actor, Enforcement, Flag, Publication, Verdict};

impl Model {
    /// Adds the entry for a request that has made a change, so that its status is observed.
    pub fn acknowledge(&mut self, event: &Event) {
        let entry = match *event {
            Event::Published {
                publication,
                response: Ok(receipt),
                ..
            } => Entry {
                flag: publication.flag,
                is_overridden: publication.overrides() && self.enforcement != Enforcement::None,
                ..Entry::new(
                    receipt,
                    publication.actor,
                    publication.slot,
                    Intent::Publish(publication.content),
                )
            },
            Event::Undid {
                actor,
                slot,
                response: Ok(receipt),
                ..
            } => Entry::new(receipt, actor, slot, Intent::Undo),
            Event::Restored {
                actor,
                target,
                response: Ok(receipt),
            } => Entry::new(receipt, actor, Slot::Platform, Intent::Restore(target)),
            Event::BeganRollout {
                actor,
                is_restart,
                receipt,
            } => {
                let intent = if is_restart {
                    Intent::Restart
                } else {
                    Intent::Gateway
                };
                Entry::new(receipt, actor, Slot::Platform, intent)
            }
            Event::Retried {
                actor,
                entry,
                receipt,
            } => {
                let failed = &self.entries[entry];
                let is_approved = failed.effect.is_some()
                    || failed
                        .approvers
                        .iter()
                        .any(|approver| *approver != failed.author);
                Entry {
                    flag: match self.enforcement {
                        Enforcement::None => failed.flag,
                        _ => Flag::Retry,
                    },
                    author: if is_approved { actor } else { failed.author },
                    billing: failed.billing,
                    has_seen_move: failed.has_seen_move,
                    ..Entry::new(receipt, actor, failed.slot, failed.intent)
                }
            }
            _ => return,
        };
        if entry.receipt.effect == ChangeEffect::Created {
            self.add_entry(entry, matches!(event, Event::Retried { .. }));
        }
    }

    fn add_entry(&mut self, mut entry: Entry, is_retry: bool) {
        if let Intent::Publish(content) = entry.intent {
            let first = self.unapproved.entry((entry.slot, content));
            entry.author = *first.or_insert(entry.author);
            if entry.slot == Slot::Platform && !is_retry {
                let result = self.with_publication(self.seen.serving, entry.slot, content);
                entry.billing = Some(EndpointChange {
                    before: self.seen.serving.get(Slot::Billing),
                    after: result.get(Slot::Billing),
                });
            }
        }
        self.entries.push(entry);
    }

    pub(super) fn check_response(&mut self, event: &Event, now: &Observation) -> Checked {
        match event {
            Event::Published {
                publication,
                is_predicted,
                response,
            } => self
                .check_publication(*publication, response, now)
                .and(require(
                    is_predicted.is_none_or(|is_predicted| is_predicted == response.is_ok()),
                    Promise::CheckPredictsPublish,
                    || format!("the check said {is_predicted:?}, and publishing {response:?}"),
                )),
            Event::Undid {
                slot,
                named,
                response,
                ..
            } => self.check_undo(*slot, *named, response, now),
            Event::Restored {
                target,
                response: Ok(receipt),
                ..
            } if *target == self.seen.serving && receipt.effect == ChangeEffect::Created => {
                let all = 0..self.seen.statuses.len();
                let rolling = all.filter(|index| self.seen.statuses[*index].is_rolling_out());
                self.require_ended(&Vec::from_iter(rolling), now)
            }
            Event::Decided {
                actor,
                verdict: Verdict::Approve,
                entry,
            } => self.approve(*actor, *entry),
            Event::Decided { entry, .. } => self.require_ended(&[*entry], now),
            Event::Aborted(entries) => self.require_ended(entries, now),
            Event::ApprovedCanary => {
                for entry in &mut self.entries {
                    entry.needs_canary_approval = false;
                }
                Ok(())
            }
            Event::LiftedBar => {
                self.has_lifted_bar = true;
                self.barred.retain(|(slot, _)| *slot != Slot::Platform);
                Ok(())
            }
            _ => Ok(()),
        }
    }

    fn require_ended(&self, entries: &[usize], now: &Observation) -> Checked {
        for index in entries {
            let status = now.statuses[*index];
            require(!status.is_pending(), Promise::NothingReturnsUnasked, || {
                format!("{:?} was taken back, and {status:?}", self.entries[*index])
            })?;
        }
        Ok(())
    }

    fn approve(&mut self, actor: Actor, index: usize) -> Checked {
        let entry = &mut self.entries[index];
        entry.approvers.insert(actor);
        if let Intent::Restore(target) = entry.intent {
            self.unapproved.retain(|(slot, content), author| {
                target.get(*slot) != Some(*content) || *author == actor
            });
        }
        if let Intent::Publish(content) = entry.intent
            && actor != entry.author
        {
            self.unapproved.remove(&(entry.slot, content));
        }
        require(
            self.enforcement == Enforcement::None
                || (actor != entry.author && actor != entry.actor),
            Promise::NobodyApprovesOwnContent,
            || format!("{actor:?} approved {entry:?}"),
        )
    }

    fn check_publication(
        &mut self,
        publication: Publication,
        response: &Response,
        now: &Observation,
    ) -> Checked {
        let Publication {
            actor,
            slot,
            content,
            flag,
            ..
        } = publication;
        let is_repeat = self.jobs.get(&(actor, slot)) == Some(&publication) && flag != Flag::Retry;
        require(
            !is_repeat || (response.is_ok() && *now == self.seen),
            Promise::RepeatedJobChangesNothing,
            || format!("it got {response:?}"),
        )?;
        let result = self.with_publication(self.seen.serving, slot, content);
        let receipt = match response {
            Ok(receipt) => receipt,
            Err(refusal) => {
                let has_reviewer = self.enforcement == Enforcement::SecondPerson;
                require(
                    !(has_reviewer && refusal.is_about_declarations),
                    Promise::DeclarationsCanBeApproved,
                    || refusal.text.clone(),
                )?;
                let edits_team = slot == Slot::Platform
                    && self.has_billing_team
                    && content.billing_endpoint().is_some()
                    && content.billing_endpoint() != result.get(Slot::Billing);
                let is_valid = result.team_without_host().is_none()
                    && !edits_team
                    && result.get(Slot::Platform).is_some()
                    && self.owner_of(slot) == slot;
                let is_urgent = flag == Flag::Now && actor == Actor::Admin;
                return require(
                    !(is_urgent && is_valid),
                    Promise::UrgentFixGoesFirst,
                    || refusal.text.clone(),
                );
            }
        };
        let previous_input = self.jobs.remove(&(actor, slot));
        if publication.if_changed {
            self.jobs.insert((actor, slot), publication);
        }
        if receipt.effect == ChangeEffect::Created {
            let was_barred = self.barred.contains(&(slot, content));
            let is_lifted = !matches!(flag, Flag::None | Flag::Override | Flag::EvenIfUnchanged);
            require(
                !was_barred || is_lifted || result == self.seen.serving,
                Promise::FailedContentIsBarred,
                || format!("{content:?} of {slot:?} has failed its canary"),
            )?;
        }
        if receipt.effect != ChangeEffect::Unchanged {
            self.check_overwrite(publication)?;
        }
        let may_be_repeat = publication.if_changed
            && receipt.effect == ChangeEffect::Unchanged
            && previous_input.is_none_or(|previous| previous.content == content);
        if may_be_repeat {
            return Ok(());
        }
        let pending = self.pending_of(slot);
        if result == self.seen.serving {
            let others = pending
                .into_iter()
                .filter(|index| self.entries[*index].intent != Intent::Publish(content));
            return self.require_ended(&Vec::from_iter(others), now);
        }
        let is_pending = pending
            .iter()
            .any(|index| self.entries[*index].intent == Intent::Publish(content));
        require(
            receipt.effect == ChangeEffect::Created || is_pending,
            Promise::Accounted,
            || format!("{content:?} is called unchanged, but neither serves nor waits"),
        )
    }

    fn check_undo(
        &self,
        slot: Slot,
        named: Option<Option<usize>>,
        response: &Response,
        now: &Observation,
    ) -> Checked {
        let before = self.seen.serving;
        let pending = self.pending_of(slot);
        if named.is_none() && !pending.is_empty() {
            require(response.is_ok(), Promise::OwnerCanUndo, || {
                format!("{response:?}")
            })?;
            require(now.serving == before, Promise::UndoIsExact, || {
                format!(
                    "undoing a pending change turned {before:?} into {:?}",
                    now.serving
                )
            })?;
            return self.require_ended(&pending, now);
        }
        let undone = named.unwrap_or_else(|| self.entries_of(slot).next_back());
        let expected = undone.and_then(|index| self.without_entry(index));
        let Err(refusal) = response else {
            let is_undo_again =
                undone.is_some_and(|index| self.entries[index].intent == Intent::Undo);
            let was_refused =
                undone.is_some_and(|index| self.seen.statuses[index] == Status::Failed);
            let is_revived = undone.is_some_and(|index| self.entries[index].is_revived);
            // The nodes' refusal may have defeated an undo, which can then be repeated.
            let mut others = Slot::ALL
                .into_iter()
                .filter(|other| self.owner_of(*other) != slot);
            let spares_others = others.all(|other| now.serving.get(other) == before.get(other));
            let is_exact = match expected {
                Some(expected) => now.serving == expected && spares_others,
                None if named == Some(None) || is_revived || (is_undo_again && was_refused) => {
                    spares_others
                }
                None => now.serving == before,
            };
            require(is_exact, Promise::UndoIsExact, || {
                format!(
                    "{before:?} became {:?} instead of {expected:?}",
                    now.serving
                )
            })?;
            require(
                now.ordered.iter().all(|view| *view == now.serving),
                Promise::UndoIsExact,
                || format!("the nodes are ordered to serve {:?}", now.ordered),
            )?;
            return self.require_ended(&pending, now);
        };
        let (Some(index), Some(expected)) = (undone, expected) else {
            return Ok(());
        };
        if self.entries[index].is_disturbed
            || expected == before
            || expected.get(Slot::Platform).is_none()
        {
            return Ok(());
        }
        let entry = &self.entries[index];
        let alters_billing = entry
            .effect
            .is_some_and(|(earlier, _)| earlier.get(Slot::Billing) != before.get(Slot::Billing));
        let is_billing_own =
            !self.has_billing_team || expected.get(Slot::Billing) != before.get(Slot::Billing);
        if slot == Slot::Platform
            && entry.has_seen_move
            && alters_billing
            && is_billing_own
            && refusal.text.contains(Slot::Billing.path())
        {
            return Ok(());
        }
        let conflict = expected.team_without_host();
        let is_named =
            conflict.is_some_and(|team| team == slot || refusal.text.contains(team.path()));
        require(is_named, Promise::OwnerCanUndo, || refusal.text.clone())
    }

    /// What would serve without this publication, if it serves.
    fn without_entry(&self, index: usize) -> Option<View> {
        let entry = &self.entries[index];
        let (before, after) = entry.effect?;
        if self.seen.statuses[index] != Status::Served
            || !matches!(entry.intent, Intent::Publish(_))
        {
            return None;
        }
        let mut view = self.seen.serving;
        for endpoint in Slot::ALL {
            // A team shares its version with others, and the platform does not.
            let is_own = entry.slot == Slot::Platform || entry.slot == endpoint;
            if is_own && before.get(endpoint) != after.get(endpoint) {
                view = view.with(endpoint, before.get(endpoint));
            }
        }
        Some(view)
    }
}

impl Entry {
    fn new(receipt: ChangeReceipt, actor: Actor, slot: Slot, intent: Intent) -> Self {
        Self {
            receipt,
            slot,
            intent,
            actor,
            flag: Flag::None,
            author: actor,
            approvers: Default::default(),
            is_overridden: false,
            needs_canary_approval: false,
            effect: None,
            billing: None,
            has_seen_move: false,
            is_disturbed: false,
            is_revived: false,
        }
    }
}
