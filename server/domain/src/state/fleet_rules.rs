//! What rollouts go by: a fleet's policy, its freeze, and its nodes' labels.

use super::{ClusterState, Transaction};
use crate::{
    Applied, Canary, EventKind, FleetName, Freeze, How, Labels, NodeId, NodeState, Policy,
    RecordKey, Rejected,
};

impl ClusterState {
    pub fn policy(&self, fleet: &FleetName) -> Option<&Policy> {
        self.policies.get(fleet)
    }

    pub fn freeze(&self, fleet: &FleetName) -> Option<&Freeze> {
        self.freezes.get(fleet)
    }

    pub fn labels(&self, node: NodeId) -> Option<&Labels> {
        self.labels.get(&node)
    }

    /// A misspelt label would quietly make for one canary. A fleet without nodes may yet get it.
    pub(super) fn expect_label(&self, fleet: &FleetName, policy: &Policy) -> Result<(), Rejected> {
        let key = match &policy.canary {
            Some(Canary::Each(key)) => key,
            Some(Canary::Size(_)) | None => return Ok(()),
            Some(selector) => return self.expect_selected(fleet, selector),
        };
        let mut nodes = self.nodes_of(fleet).peekable();
        if nodes.peek().is_none() || nodes.any(|it| self.label(it.id, key).is_some()) {
            return Ok(());
        }
        Err(Rejected::RolloutState(format!(
            "no node of fleet {fleet} has the label `{key}`: correct it, or add it to `labels` in the nodes' settings"
        )))
    }

    /// Another node must not silently take the place of a chosen canary.
    pub(super) fn expect_selected(
        &self,
        fleet: &FleetName,
        canary: &Canary,
    ) -> Result<(), Rejected> {
        let active = self
            .nodes_of(fleet)
            .filter(|it| it.state == NodeState::Active);
        let active: Vec<_> = active.collect();
        let missing = match canary {
            Canary::Named(names) => {
                let is_missing = |name: &&String| active.iter().all(|it| it.name != **name);
                names
                    .iter()
                    .find(is_missing)
                    .map(|it| format!("is named {it}"))
            }
            Canary::Labelled { key, value } => {
                let is_found = active
                    .iter()
                    .any(|it| canary.selects(self, it.id, &it.name));
                (!is_found).then(|| format!("has the label {key}={value}"))
            }
            Canary::Size(_) | Canary::Each(_) => None,
        };
        match missing.filter(|_| !active.is_empty()) {
            None => Ok(()),
            Some(missing) => Err(Rejected::RolloutState(format!(
                "no active node of fleet {fleet} {missing}: start it, or choose another canary with --canary"
            ))),
        }
    }

    pub fn label(&self, node: NodeId, key: &str) -> Option<&str> {
        self.labels(node)?.get(key).map(String::as_str)
    }

    pub(super) fn expect_fleet(&self, fleet: &FleetName) -> Result<(), Rejected> {
        match self.fleets.contains_key(fleet) {
            true => Ok(()),
            false => Err(Rejected::NoSuchFleet(fleet.clone())),
        }
    }

    pub(super) fn expect_unfrozen(&self, fleet: &FleetName, how: &How) -> Result<(), Rejected> {
        match self.freeze(fleet) {
            Some(freeze) if !how.attended && how.urgent.is_none() => Err(Rejected::Frozen {
                fleet: fleet.clone(),
                by: freeze.by.clone(),
                reason: freeze.reason.clone(),
            }),
            _ => Ok(()),
        }
    }
}

impl Transaction<'_> {
    /// A rollout that is under way keeps the rules that it began with.
    pub(super) fn apply_set_policy(
        &mut self,
        fleet: &FleetName,
        policy: Option<&Policy>,
        by: &str,
    ) -> Result<Applied, Rejected> {
        self.state.expect_fleet(fleet)?;
        if self.state.policy(fleet) == policy {
            return Ok(Applied::Unchanged);
        }
        let text = match policy {
            Some(policy) => {
                self.state.expect_label(fleet, policy)?;
                self.state.policies.insert(fleet.clone(), policy.clone());
                format!("{by} set the rollout policy of fleet {fleet}: {policy}")
            }
            None => {
                self.state.policies.remove(fleet);
                format!("{by} removed the rollout policy of fleet {fleet}")
            }
        };
        self.changed(RecordKey::Policy(fleet.clone()));
        self.event(EventKind::PolicyChanged, text).fleet(fleet);
        Ok(Applied::Done)
    }

    pub(super) fn apply_set_freeze(
        &mut self,
        fleet: &FleetName,
        reason: Option<&str>,
        by: &str,
    ) -> Result<Applied, Rejected> {
        self.state.expect_fleet(fleet)?;
        if self.state.freeze(fleet).map(|it| it.reason.as_str()) == reason {
            return Ok(Applied::Unchanged);
        }
        let (kind, text) = match reason {
            Some(reason) => {
                let freeze = Freeze {
                    by: by.into(),
                    reason: reason.into(),
                    since_ms: self.now,
                };
                self.state.freezes.insert(fleet.clone(), freeze);
                let colon = if reason.is_empty() { "" } else { ": " };
                let text = format!("{by} froze fleet {fleet}{colon}{reason}");
                (EventKind::FleetFrozen, text)
            }
            None => {
                self.state.freezes.remove(fleet);
                (
                    EventKind::FleetUnfrozen,
                    format!("{by} unfroze fleet {fleet}"),
                )
            }
        };
        self.changed(RecordKey::Freeze(fleet.clone()));
        self.event(kind, text).fleet(fleet);
        Ok(Applied::Done)
    }

    pub(super) fn apply_set_labels(
        &mut self,
        node_id: NodeId,
        labels: &Labels,
    ) -> Result<Applied, Rejected> {
        if !self.state.nodes.contains_key(&node_id) {
            return Err(Rejected::NoSuchNode(node_id));
        }
        let before = match labels.is_empty() {
            true => self.state.labels.remove(&node_id),
            false => self.state.labels.insert(node_id, labels.clone()),
        };
        if before.unwrap_or_default() == *labels {
            return Ok(Applied::Unchanged);
        }
        self.changed(RecordKey::Labels(node_id));
        Ok(Applied::Done)
    }

    /// For a fleet that is removed.
    pub(super) fn forget_rollouts(&mut self, fleet: &FleetName) {
        if self.state.policies.remove(fleet).is_some() {
            self.changed(RecordKey::Policy(fleet.clone()));
        }
        if self.state.freezes.remove(fleet).is_some() {
            self.changed(RecordKey::Freeze(fleet.clone()));
        }
        if self.state.fleet_judges.remove(fleet).is_some() {
            self.changed(RecordKey::FleetJudge(fleet.clone()));
        }
        if self.state.orders.remove(fleet).is_some() {
            self.changed(RecordKey::Orders(fleet.clone()));
        }
        for id in self
            .state
            .rollouts(fleet)
            .map(|it| it.id)
            .collect::<Vec<_>>()
        {
            self.forget_rollout(fleet, id);
        }
    }
}
