//! The promises of a promotion rule. The simulated fleet stands for staging, and a second fleet
//! takes only what has served there.

use std::collections::BTreeMap;

use krakend_domain::{
    ChangeContent, ChangeKind, ChangeRequest, Command, FleetName, MINUTE_MS, Millis,
    PromotionCommand, PromotionRule, Proposal, Submitter, Team, TeamCommand,
};
use krakend_publishing::document::digest_of;

use crate::content::{Content, Slot};
use crate::fleet::{Work, fleet};
use crate::group::Group;
use crate::model::{Event, Intent, Model, Promise, Violation, require};
use crate::observation::{Observation, Status};
use crate::step::{Flag, Policy};

const MIN_SERVED_MS: Millis = 5 * MINUTE_MS;
/// The team `billing` comes and goes, and its history with it.
const SLOTS: [Slot; 2] = [Slot::Platform, Slot::Orders];

fn production() -> FleetName {
    "production".parse().expect("a name")
}

pub fn add_production(group: &mut Group) {
    let by = || String::from("admin");
    group.must(Command::CreateFleet {
        name: production(),
        by: by(),
    });
    let team = TeamCommand::SetTeam {
        name: "orders".into(),
        team: Some(Team::default()),
        by: by(),
    };
    group.must(team.in_fleet(&production()));
    let rule = Some(PromotionRule {
        from: fleet(),
        min_served_ms: MIN_SERVED_MS,
        accepts_specs: false,
    });
    group.must(PromotionCommand::SetRule { rule, by: by() }.in_fleet(&production()));
}

/// Whether the one decision lets this content into production now.
fn is_admitted(group: &Group, slot: Slot, content: Content) -> bool {
    let mut request = ChangeRequest::new(ChangeKind::Publish(slot.owner()), "pipeline");
    request.digests.source = digest_of(&content.document(slot)).ok();
    let production = production();
    let submitter = Submitter::default();
    Proposal::new(
        group.state(),
        &production,
        &request,
        &submitter,
        &ChangeContent::None,
    )
    .at(group.now)
    .decide()
    .is_ok()
}

/// All that users have seen of one content in staging.
#[derive(Clone, Debug, Default)]
struct ContentHistory {
    earlier_service_ms: Millis,
    serving_since_ms: Option<Millis>,
    /// It has been in a rollout while clients sent requests.
    may_be_judged: bool,
    /// It serves through a rollout that had a window, nodes and requests throughout.
    is_judged: bool,
    is_rolled_back: bool,
}

#[derive(Clone, Debug, Default)]
pub struct PromotionModel {
    histories: BTreeMap<(Slot, Content), ContentHistory>,
    /// The entries from this one on have had a window, nodes and requests throughout.
    first_judged_entry: usize,
    /// Time counts only while staging has an active node.
    has_nodes_since_ms: Option<Millis>,
}

impl PromotionModel {
    /// A change of the nodes, the policy or the traffic leaves open whether a pending change is judged.
    pub fn disturb(&mut self, model: &Model) {
        self.first_judged_entry = model.entries.len();
    }

    /// `model` still has the observation from before the event.
    pub fn observe(
        &mut self,
        model: &Model,
        event: &Event,
        seen: &Observation,
        has_traffic: bool,
        now: Millis,
    ) {
        if !has_traffic
            || matches!(model.policy, Policy::None | Policy::Default)
            || seen.ordered.is_empty()
        {
            self.disturb(model);
        }
        for slot in SLOTS {
            let before = model.seen.serving.get(slot);
            let after = seen.serving.get(slot);
            if before == after {
                continue;
            }
            if let Some(content) = before {
                let history = self.histories.entry((slot, content)).or_default();
                history.earlier_service_ms += now - history.serving_since_ms.take().unwrap_or(now);
                history.is_judged = false;
                history.is_rolled_back = matches!(
                    event,
                    Event::Undid { .. } | Event::Worked(Work::WatchFailed)
                );
            }
            if let Some(content) = after {
                let history = self.histories.entry((slot, content)).or_default();
                history.serving_since_ms = Some(now);
                history.is_rolled_back = false;
            }
        }
        for (index, entry) in model.entries.iter().enumerate() {
            let Intent::Publish(content) = entry.intent else {
                continue;
            };
            let history = self.histories.entry((entry.slot, content)).or_default();
            let was_rolling_out = model
                .seen
                .statuses
                .get(index)
                .is_some_and(|status| status.is_rolling_out());
            history.may_be_judged |= was_rolling_out && has_traffic;
            let has_arrived = model.seen.serving.get(entry.slot) != Some(content)
                && seen.serving.get(entry.slot) == Some(content);
            let is_ordinary = entry.flag == Flag::None && index >= self.first_judged_entry;
            if was_rolling_out && has_arrived && is_ordinary && matches!(event, Event::Worked(_)) {
                history.is_judged = true;
            }
            let has_failed_canary = was_rolling_out
                && seen.statuses[index] == Status::Failed
                && matches!(event, Event::Worked(Work::CanaryFailed));
            history.is_rolled_back |= has_failed_canary && history.serving_since_ms.is_none();
        }
    }

    pub fn check(&mut self, group: &Group) -> Result<(), Violation> {
        let has_nodes = !crate::fleet::active_nodes(group.state()).is_empty();
        let since_ms = self.has_nodes_since_ms.unwrap_or(group.now);
        self.has_nodes_since_ms = has_nodes.then_some(since_ms);
        let with_nodes_ms = self.has_nodes_since_ms.map_or(0, |since| group.now - since);
        for (&(slot, content), history) in &self.histories {
            // The source of such a content depends on whether `billing` exists.
            if !SLOTS.contains(&slot)
                || (slot == Slot::Platform && content.billing_endpoint().is_some())
            {
                continue;
            }
            let current_ms = history
                .serving_since_ms
                .map_or(0, |since| group.now - since);
            let may_pass = history.may_be_judged
                && !history.is_rolled_back
                && history.earlier_service_ms + current_ms >= MIN_SERVED_MS;
            let must_pass = history.is_judged && current_ms.min(with_nodes_ms) >= MIN_SERVED_MS;
            let is_admitted = is_admitted(group, slot, content);
            let detail = || format!("{content:?} of {slot:?} at {}: {history:?}", group.now);
            require(
                may_pass || !is_admitted,
                Promise::OnlyProvenSourcesPass,
                detail,
            )?;
            require(
                is_admitted || !must_pass,
                Promise::ProvenSourcesPass,
                detail,
            )?;
        }
        Ok(())
    }
}
