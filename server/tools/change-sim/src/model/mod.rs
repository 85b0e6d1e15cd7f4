//! The promises, as invariants over requests, responses and observations. Nothing here reads the
//! product's state or calls its decisions.

mod overwrites;
mod requests;
mod transitions;

use std::collections::{BTreeMap, BTreeSet};

use krakend_domain::ChangeReceipt;

use crate::content::{Content, Slot, View};
use crate::fleet::Work;
use crate::observation::{Observation, Status};
use crate::requests::Response;
use crate::step::{Actor, Enforcement, Flag, Policy, Publication, Verdict};

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Promise {
    /// An acknowledged change serves, visibly waits, or has ended.
    Accounted,
    NothingReturnsUnasked,
    ApprovalIsRequired,
    NobodyApprovesOwnContent,
    DeclarationsCanBeApproved,
    ReviewBlocksNobody,
    FreezeHoldsPipelines,
    OwnerCanUndo,
    UndoIsExact,
    UrgentFixGoesFirst,
    FailedContentIsBarred,
    FailureStaysWithItsOwner,
    RepeatedJobChangesNothing,
    RollbackHolds,
    CheckPredictsPublish,
    StateSurvivesFailover,
    /// A change alters only its owner's endpoints, and never takes effect in part.
    OwnersStayApart,
    NumbersAreUsedOnce,
    /// A fleet with a promotion rule admits nothing that was not judged, is too young, or was rolled back.
    OnlyProvenSourcesPass,
    /// It admits a judged source in time, whatever others publish or pruning removes.
    ProvenSourcesPass,
    NothingPanics,
}

impl Promise {
    /// A wrong refusal changes nothing, so the model can still follow the sequence.
    pub(crate) fn is_about_refusals(self) -> bool {
        use Promise::{
            CheckPredictsPublish, DeclarationsCanBeApproved, OwnerCanUndo, UrgentFixGoesFirst,
        };
        matches!(
            self,
            CheckPredictsPublish | DeclarationsCanBeApproved | OwnerCanUndo | UrgentFixGoesFirst
        )
    }
}

#[derive(Clone, Debug)]
pub struct Violation {
    pub promise: Promise,
    pub detail: String,
}

type Checked = Result<(), Violation>;

pub(crate) fn require(holds: bool, promise: Promise, detail: impl FnOnce() -> String) -> Checked {
    if holds {
        return Ok(());
    }
    Err(Violation {
        promise,
        detail: detail(),
    })
}

/// The cause of the difference between two observations.
#[derive(Clone, Debug)]
pub enum Event {
    Published {
        publication: Publication,
        /// What a check said just before.
        is_predicted: Option<bool>,
        response: Response,
    },
    Undid {
        actor: Actor,
        slot: Slot,
        /// The entry that the request names, if it names one.
        named: Option<Option<usize>>,
        response: Response,
    },
    Restored {
        actor: Actor,
        target: View,
        response: Response,
    },
    /// A restart, or a change of the gateway.
    BeganRollout {
        actor: Actor,
        is_restart: bool,
        receipt: ChangeReceipt,
    },
    Retried {
        actor: Actor,
        entry: usize,
        receipt: ChangeReceipt,
    },
    Decided {
        actor: Actor,
        verdict: Verdict,
        entry: usize,
    },
    ApprovedCanary,
    /// These entries' rollout was aborted.
    Aborted(Vec<usize>),
    /// A halted rollout goes on, or its content is allowed again.
    LiftedBar,
    Worked(Work),
    Other,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Intent {
    Publish(Content),
    Undo,
    Restore(View),
    Gateway,
    Restart,
}

#[derive(Clone, Copy, Debug)]
struct EndpointChange {
    before: Option<Content>,
    after: Option<Content>,
}

/// An acknowledged request that made a change.
#[derive(Clone, Debug)]
pub struct Entry {
    pub receipt: ChangeReceipt,
    pub slot: Slot,
    pub intent: Intent,
    actor: Actor,
    pub flag: Flag,
    /// Whose content it is, which may be an earlier submitter's.
    author: Actor,
    approvers: BTreeSet<Actor>,
    is_overridden: bool,
    needs_canary_approval: bool,
    /// What served before it, and what it made of that.
    effect: Option<(View, View)>,
    /// For the platform's publication, the endpoint of `billing` before it and in it.
    billing: Option<EndpointChange>,
    /// Whether `billing` has come or gone since.
    has_seen_move: bool,
    /// Whether its team has since been removed, or the fleet has gone back.
    is_disturbed: bool,
    /// Whether it serves because the fleet has returned to a version that has it.
    is_revived: bool,
}

#[derive(Clone, Debug)]
pub struct Model {
    pub policy: Policy,
    pub enforcement: Enforcement,
    pub is_frozen: bool,
    pub has_billing_team: bool,
    pub entries: Vec<Entry>,
    /// Each job's last acknowledged publication, if that had `if_changed`.
    pub jobs: BTreeMap<(Actor, Slot), Publication>,
    pub seen: Observation,
    /// Everything that has served, oldest first, without repetitions in a row.
    history: Vec<View>,
    /// The first submitter of content that has been neither approved nor served since.
    unapproved: BTreeMap<(Slot, Content), Actor>,
    barred: BTreeSet<(Slot, Content)>,
    /// Whether an operator has ever allowed barred content again.
    has_lifted_bar: bool,
}

impl Default for Model {
    fn default() -> Self {
        Self {
            policy: Policy::None,
            enforcement: Enforcement::None,
            is_frozen: false,
            has_billing_team: false,
            entries: Vec::new(),
            jobs: BTreeMap::new(),
            seen: Observation::default(),
            history: Vec::new(),
            unapproved: BTreeMap::new(),
            barred: BTreeSet::new(),
            has_lifted_bar: false,
        }
    }
}

impl Model {
    /// The slot whose owner has this endpoint now.
    fn owner_of(&self, endpoint: Slot) -> Slot {
        match endpoint {
            Slot::Billing if !self.has_billing_team => Slot::Platform,
            own => own,
        }
    }

    /// What the fleet serves after this publication.
    fn with_publication(&self, view: View, slot: Slot, content: Content) -> View {
        let mut view = view.with(slot, Some(content));
        if slot == Slot::Platform && !self.has_billing_team {
            view = view.with(Slot::Billing, content.billing_endpoint());
        }
        view
    }

    /// The status at the last observation, or `None` for an entry that is newer.
    fn last_status(&self, entry: usize) -> Option<Status> {
        self.seen.statuses.get(entry).copied()
    }

    /// The owner's entries that change its part, oldest first.
    fn entries_of(&self, slot: Slot) -> impl DoubleEndedIterator<Item = usize> {
        (0..self.seen.statuses.len()).filter(move |index| {
            let entry = &self.entries[*index];
            entry.slot == slot && !matches!(entry.intent, Intent::Gateway | Intent::Restart)
        })
    }

    fn pending_of(&self, slot: Slot) -> Vec<usize> {
        let own = self.entries_of(slot);
        own.filter(|index| self.seen.statuses[*index].is_pending())
            .collect()
    }

    pub fn set_policy(&mut self, policy: Policy) {
        self.policy = policy;
        // A rollout that has had no node yet follows the new policy.
        for entry in &mut self.entries {
            entry.needs_canary_approval &= policy == Policy::CanaryWithApproval;
        }
    }

    pub fn set_billing_team(&mut self, exists: bool) {
        if self.has_billing_team == exists {
            return;
        }
        self.has_billing_team = exists;
        self.jobs.retain(|(_, slot), _| *slot != Slot::Billing);
        self.barred.retain(|(slot, _)| *slot != Slot::Billing);
        self.unapproved
            .retain(|(slot, _), _| *slot != Slot::Billing);
        for entry in &mut self.entries {
            entry.has_seen_move = true;
            entry.is_disturbed |= !exists && entry.slot == Slot::Billing;
        }
    }

    /// Checks the observation after an event that [`Self::acknowledge`] has been given.
    pub fn check(&mut self, event: &Event, now: Observation) -> Checked {
        let checked = self
            .check_response(event, &now)
            .and_then(|()| self.check_statuses(event, &now))
            .and_then(|()| self.check_content(event, &now));
        if self.history.last() != Some(&now.serving) {
            self.history.push(now.serving);
        }
        self.seen = now;
        checked
    }

    /// Checks what waits while neither the leader nor a node has anything to do.
    pub fn check_at_rest(&self) -> Checked {
        let statuses = &self.seen.statuses;
        let is_busy = statuses.iter().any(|status| status.is_rolling_out());
        for (entry, status) in self.entries.iter().zip(statuses) {
            let Status::Waits {
                has_reason,
                is_paused: false,
            } = *status
            else {
                continue;
            };
            let is_held = self.is_frozen && !entry.actor.is_person();
            let promise = if statuses.contains(&Status::AwaitsApproval) {
                Promise::ReviewBlocksNobody
            } else {
                Promise::Accounted
            };
            require(is_busy || is_held, promise, || {
                format!("{entry:?} waits for nothing")
            })?;
            require(has_reason, Promise::Accounted, || {
                format!("{entry:?} waits without a reason")
            })?;
            let is_behind_urgent = self
                .entries
                .iter()
                .zip(statuses)
                .any(|(other, status)| other.flag == Flag::Now && status.is_rolling_out());
            require(
                entry.flag != Flag::Now || is_behind_urgent,
                Promise::UrgentFixGoesFirst,
                || format!("{entry:?} waits"),
            )?;
        }
        Ok(())
    }
}
