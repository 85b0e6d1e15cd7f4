//! Takes one step in the simulated fleet, and gives the model what came of it.

use std::collections::BTreeSet;

use krakend_domain::{
    ChangeId, Command, GatewayKind, MIN_KEEP_VERSIONS, MINUTE_MS, NewEpoch, NewEpochReason,
    PolicyEnforcement, RolloutAction, Team, TeamCommand,
};
use uuid::Uuid;

use crate::content::{HOST, Slot};
use crate::fleet::{SimulatedFleet, active_nodes, fleet};
use crate::group::{Caller, Replica};
use crate::model::{Event, Intent, Model, Promise, Violation, require};
use crate::observation::{Status, observe, rollout_of};
use crate::promotion::{PromotionModel, add_production};
use crate::recording::{LogItem, hash};
use crate::step::{Actor, Enforcement, Flag, Publication, Step, Verdict};
use crate::{PlantedFault, requests};

/// More steps of the leader without any time passing are a livelock.
const MAX_WORK: usize = 300;

type Taken = Result<(), Violation>;

#[derive(Default)]
pub struct Runner {
    simulated: SimulatedFleet,
    model: Model,
    promotion: PromotionModel,
    backup: Option<(Replica, Model, PromotionModel)>,
    epoch: u64,
    /// Unlike the model, users remember these across a restore.
    used_ids: BTreeSet<ChangeId>,
    is_tracing: bool,
}

impl Runner {
    /// Ends every sequence, so that whatever can still happen does.
    pub const DRAIN: [Step; 5] = [
        Step::SetFreeze(false),
        Step::SetTraffic(true),
        Step::SetNodes(2),
        Step::WaitMinutes(8),
        Step::Failover,
    ];

    pub fn new(planted: Option<PlantedFault>) -> Self {
        let mut runner = Self::default();
        runner.simulated.group.planted = planted;
        runner.epoch = 1;
        runner
    }

    pub fn with_trace(mut self) -> Self {
        self.is_tracing = true;
        self
    }

    pub fn with_recording(mut self) -> Self {
        self.simulated.group.log = Some(Vec::new());
        self
    }

    pub fn bootstrap(&mut self) {
        self.simulated.group.bootstrap();
        self.set_team(Slot::Orders, true);
        add_production(&mut self.simulated.group);
    }

    pub fn log_entries(&self) -> u64 {
        self.simulated.group.index
    }

    pub fn into_log(self) -> Vec<LogItem> {
        self.simulated.group.log.unwrap_or_default()
    }

    pub fn take(&mut self, step: Step) -> Taken {
        if self.is_tracing {
            println!("{step:?}");
        }
        let taken = match step {
            Step::Work(limit) => self.work(limit).map(drop),
            Step::WaitMinutes(minutes) => self.wait(minutes),
            Step::Failover => {
                self.simulated.leading_since_ms = self.simulated.group.now;
                let is_whole = self.simulated.group.reload();
                require(is_whole, Promise::StateSurvivesFailover, || {
                    "a record was not stored".into()
                })
                .and_then(|()| self.report(&Event::Other))
            }
            step => {
                let event = self.request(step).unwrap_or(Event::Other);
                self.report(&event)
            }
        };
        self.simulated
            .group
            .record(|state| LogItem::Hash(hash(state)));
        taken
    }

    fn report(&mut self, event: &Event) -> Taken {
        let known = self.model.entries.len();
        self.model.acknowledge(event);
        if let Some(id) = self
            .model
            .entries
            .get(known)
            .and_then(|entry| entry.receipt.change)
        {
            require(
                self.used_ids.insert(id),
                Promise::NumbersAreUsedOnce,
                || format!("{id} was another change before the restore"),
            )?;
        }
        let receipts = self.model.entries.iter().map(|entry| entry.receipt);
        let now = observe(&mut self.simulated, receipts);
        if self.is_tracing
            && (now != self.model.seen || !matches!(event, Event::Worked(_) | Event::Other))
        {
            println!("    {event:?}\n    {now:?}");
        }
        let has_traffic = !self.simulated.is_quiet;
        let time = self.simulated.group.now;
        self.promotion
            .observe(&self.model, event, &now, has_traffic, time);
        self.model.check(event, now)
    }

    /// Returns whether nothing is left to do.
    fn work(&mut self, limit: usize) -> Result<bool, Violation> {
        for _ in 0..limit {
            match self.simulated.work() {
                Some(work) => self.report(&Event::Worked(work))?,
                None => return Ok(true),
            }
        }
        Ok(false)
    }

    /// Long waits go on in longer steps.
    fn wait(&mut self, minutes: u64) -> Taken {
        let mut passed = 0;
        loop {
            let is_at_rest = self.work(MAX_WORK)?;
            require(is_at_rest, Promise::Accounted, || {
                "the leader never comes to rest".into()
            })?;
            self.model.check_at_rest()?;
            self.promotion.check(&self.simulated.group)?;
            if passed >= minutes {
                return Ok(());
            }
            let step = if passed < 8 { 1 } else { 16 };
            passed += step;
            self.simulated.group.now += step * MINUTE_MS;
            self.simulated.group.must(Command::Tick);
        }
    }

    /// Returns `None` if the step has nothing to act on, or only changes the circumstances.
    fn request(&mut self, step: Step) -> Option<Event> {
        let group = &mut self.simulated.group;
        match step {
            Step::Publish(publication) => Some(self.publish(publication, false)),
            Step::CheckAndPublish(publication) => Some(self.publish(publication, true)),
            Step::Revert { actor, slot } => {
                let content = self.model.seen.serving.get(slot)?;
                Some(self.publish(Publication::plain(actor, slot, content), false))
            }
            Step::Republish { actor, pick } => {
                let earlier =
                    self.model
                        .entries
                        .iter()
                        .rev()
                        .filter_map(|entry| match entry.intent {
                            Intent::Publish(content) => {
                                Some(Publication::plain(actor, entry.slot, content))
                            }
                            _ => None,
                        });
                let publication = choose(earlier.take(4), pick)?;
                Some(self.publish(publication, pick % 3 == 0))
            }
            Step::RepeatJob { pick } => {
                let jobs = self
                    .model
                    .jobs
                    .values()
                    .filter(|job| job.flag != Flag::Retry);
                let job = *choose(jobs, pick)?;
                Some(self.publish(job, false))
            }
            Step::Undo {
                actor,
                slot,
                names_serving,
            } => {
                let id = requests::serving_change(group.state(), slot).filter(|_| names_serving);
                let mut entries = self.model.entries.iter();
                let named = id.map(|id| entries.position(|entry| entry.receipt.change == Some(id)));
                let response = requests::undo(group, actor, slot, id);
                Some(Event::Undid {
                    actor,
                    slot,
                    named,
                    response,
                })
            }
            Step::Restore { actor, distance } => {
                let state = group.state();
                let number = match distance {
                    Some(distance) => self.model.seen.newest_version.checked_sub(distance)?,
                    None => state.serving_version(&fleet()),
                };
                if !state.version(&fleet(), number)?.has_document() {
                    return None;
                }
                let response = requests::restore(group, actor, number);
                let target = self.simulated.view(number);
                Some(Event::Restored {
                    actor,
                    target,
                    response,
                })
            }
            Step::Decide {
                actor,
                verdict,
                pick,
            } => {
                let statuses = self.model.seen.statuses.iter().enumerate();
                let open = statuses.filter(|(_, status)| match verdict {
                    Verdict::Approve | Verdict::Reject => **status == Status::AwaitsApproval,
                    Verdict::Cancel => status.is_pending(),
                });
                let (entry, _) = choose(open, pick)?;
                let receipt = self.model.entries[entry].receipt;
                let is_done = requests::decide(group, actor, verdict, receipt);
                is_done.then_some(Event::Decided {
                    actor,
                    verdict,
                    entry,
                })
            }
            Step::Steer { actor, action } => self.steer(actor, action),
            Step::ChangeGateway { actor } | Step::Restart { actor } => {
                let is_restart = matches!(step, Step::Restart { .. });
                let nodes = active_nodes(group.state());
                let current = nodes
                    .first()
                    .map_or(GatewayKind::Embedded, |node| node.gateway);
                let gateway = (!is_restart).then(|| current.other());
                let receipt = requests::begin_rollout(group, actor, gateway).ok()?;
                Some(Event::BeganRollout {
                    actor,
                    is_restart,
                    receipt,
                })
            }
            step => {
                self.arrange(step);
                None
            }
        }
    }

    fn publish(&mut self, publication: Publication, checks_first: bool) -> Event {
        let group = &mut self.simulated.group;
        Event::Published {
            publication,
            is_predicted: checks_first.then(|| requests::check(group, publication)),
            response: requests::publish(group, publication),
        }
    }

    /// Acts on the newest rollout, as the command line does without a number.
    fn steer(&mut self, actor: Actor, action: RolloutAction) -> Option<Event> {
        let group = &mut self.simulated.group;
        let state = group.state().clone();
        let rollout = state.rollouts(&fleet()).next()?.clone();
        let entries = self.model.entries.iter().enumerate();
        let members =
            entries.filter(|(_, entry)| rollout_of(&state, entry.receipt) == Some(rollout.id));
        let members = Vec::from_iter(members.map(|(index, _)| index));
        let receipt = requests::steer(group, actor, action, rollout.id).ok()?;
        match action {
            RolloutAction::Approve if state.awaits_review(&rollout) => Some(Event::Decided {
                actor,
                verdict: Verdict::Approve,
                entry: *members.first()?,
            }),
            // Approving a window without traffic also approves the canary.
            RolloutAction::Approve => Some(Event::ApprovedCanary),
            RolloutAction::Abort => Some(Event::Aborted(members)),
            RolloutAction::Retry if receipt.rollout != Some(rollout.id) => Some(Event::Retried {
                actor,
                entry: *members.first()?,
                receipt,
            }),
            RolloutAction::Retry | RolloutAction::Resume => Some(Event::LiftedBar),
            RolloutAction::Pause => None,
        }
    }

    fn arrange(&mut self, step: Step) {
        let by = String::from("admin");
        let group = &mut self.simulated.group;
        match step {
            Step::SetPolicy(policy) => {
                self.model.set_policy(policy);
                let policy = policy.to_stored();
                group.must(Command::SetPolicy {
                    fleet: fleet(),
                    policy,
                    by,
                });
            }
            Step::SetEnforcement(enforcement) => {
                self.model.enforcement = enforcement;
                let enforcement = (enforcement != Enforcement::None).then_some(PolicyEnforcement {
                    needs_second_person: enforcement == Enforcement::SecondPerson,
                    allows_trials: false,
                });
                group.must(Command::SetEnforcement {
                    fleet: fleet(),
                    enforcement,
                    by,
                });
            }
            Step::SetFreeze(is_frozen) => {
                self.model.is_frozen = is_frozen;
                let reason = is_frozen.then(|| "sale".into());
                group.must(Command::SetFreeze {
                    fleet: fleet(),
                    reason,
                    by,
                });
            }
            Step::SetBillingTeam(exists) => {
                let is_stored = self.set_team(Slot::Billing, exists);
                if is_stored {
                    self.model.set_billing_team(exists);
                }
            }
            Step::SetNodes(count) => {
                self.promotion.disturb(&self.model);
                self.simulated.set_nodes(count);
            }
            Step::SetTraffic(has_traffic) => self.simulated.is_quiet = !has_traffic,
            Step::Prune => {
                group.must(Command::PruneVersions {
                    fleet: fleet(),
                    keep: MIN_KEEP_VERSIONS,
                });
            }
            Step::Backup => {
                group.record(|_| LogItem::Backup);
                self.backup = Some((
                    group.replica.clone(),
                    self.model.clone(),
                    self.promotion.clone(),
                ));
            }
            Step::RestoreBackup => self.restore_backup(),
            _ => {}
        }
    }

    fn set_team(&mut self, slot: Slot, exists: bool) -> bool {
        let team = Team {
            prefixes: [slot.path().into()].into(),
            hosts: [HOST.into()].into(),
            ..Team::default()
        };
        let command = TeamCommand::SetTeam {
            name: slot.path()[1..].into(),
            team: exists.then_some(team),
            by: "admin".into(),
        };
        let admin = Caller::new(&mut self.simulated.group, Some(Actor::Admin), false);
        admin.send(None, command.in_fleet(&fleet())).is_ok()
    }

    fn restore_backup(&mut self) {
        let Some((replica, model, promotion)) = self.backup.clone() else {
            return;
        };
        let group = &mut self.simulated.group;
        group.record(|_| LogItem::RestoreBackup);
        group.replica = replica;
        self.model = model;
        self.promotion = promotion;
        self.epoch += 1;
        group.now += MINUTE_MS;
        self.simulated.leading_since_ms = group.now;
        group.must(Command::BeginEpoch(NewEpoch {
            group_id: Uuid::from_u128(self.epoch.into()),
            epoch: self.epoch,
            cause: NewEpochReason::Restored,
            manager_id: Uuid::nil(),
            message: "restored".into(),
        }));
    }
}

fn choose<T>(options: impl Iterator<Item = T>, pick: usize) -> Option<T> {
    let mut options = Vec::from_iter(options);
    if options.is_empty() {
        return None;
    }
    Some(options.swap_remove(pick % options.len()))
}
