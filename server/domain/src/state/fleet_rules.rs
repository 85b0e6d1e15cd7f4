//! The settings that govern rollouts: a fleet's policy, its freeze, and its nodes' labels.

use super::{ApplyTransaction, ClusterState};
use crate::{
    CanarySelector, CommandError, CommandOutput, EventKind, FleetName, NodeId, NodeLabels,
    NodeState, RolloutFreeze, RolloutOptions, RolloutPolicy,
};

impl ClusterState {
    /// The stored policy. [`Self::current_policy`] is the one that applies.
    pub fn policy(&self, fleet: &FleetName) -> Option<&RolloutPolicy> {
        self.policies.get(fleet)
    }

    /// A setting of release 0.4.0, which only its log entries and records need.
    pub(crate) fn requires_declarations(&self, fleet: &FleetName) -> bool {
        self.required_declarations.contains_key(fleet)
    }

    pub fn freeze(&self, fleet: &FleetName) -> Option<&RolloutFreeze> {
        self.freezes.get(fleet)
    }

    pub fn labels(&self, node: NodeId) -> Option<&NodeLabels> {
        self.labels.get(&node)
    }

    /// Rejects a canary label that no node has, because a misspelt label would silently select a single canary. A fleet without
    /// nodes passes, since its future nodes may have the label.
    pub(super) fn ensure_canary_label(
        &self,
        fleet: &FleetName,
        policy: &RolloutPolicy,
    ) -> Result<(), CommandError> {
        let key = match &policy.canary {
            Some(CanarySelector::Each(key)) => key,
            Some(CanarySelector::Size(_)) | None => return Ok(()),
            Some(selector) => return self.ensure_canary_matches(fleet, selector),
        };
        let mut nodes = self.nodes_of(fleet).peekable();
        if nodes.peek().is_none() || nodes.any(|it| self.label(it.id, key).is_some()) {
            return Ok(());
        }
        Err(CommandError::RolloutState(format!(
            "no node of fleet {fleet} has the label `{key}`: correct it, or add it to `labels` in the nodes' settings"
        )))
    }

    /// Rejects a canary name or label that matches no active node, so that another node does not silently replace the chosen
    /// canary.
    pub(super) fn ensure_canary_matches(
        &self,
        fleet: &FleetName,
        canary: &CanarySelector,
    ) -> Result<(), CommandError> {
        let active = self
            .nodes_of(fleet)
            .filter(|it| it.state == NodeState::Active);
        let active: Vec<_> = active.collect();
        let missing = match canary {
            CanarySelector::Named(names) => {
                let is_missing = |name: &&String| active.iter().all(|it| it.name != **name);
                names
                    .iter()
                    .find(is_missing)
                    .map(|it| format!("is named {it}"))
            }
            CanarySelector::Labelled { key, value } => {
                let is_found = active
                    .iter()
                    .any(|it| canary.selects(self, it.id, &it.name));
                (!is_found).then(|| format!("has the label {key}={value}"))
            }
            CanarySelector::Size(_) | CanarySelector::Each(_) => None,
        };
        match missing.filter(|_| !active.is_empty()) {
            None => Ok(()),
            Some(missing) => Err(CommandError::RolloutState(format!(
                "no active node of fleet {fleet} {missing}: start it, or choose another canary with --canary"
            ))),
        }
    }

    pub fn label(&self, node: NodeId, key: &str) -> Option<&str> {
        self.labels(node)?.get(key).map(String::as_str)
    }

    pub(crate) fn ensure_fleet(&self, fleet: &FleetName) -> Result<(), CommandError> {
        if self.fleets.contains_key(fleet) {
            Ok(())
        } else {
            Err(CommandError::NoSuchFleet(fleet.clone()))
        }
    }

    pub(crate) fn ensure_unfrozen(
        &self,
        fleet: &FleetName,
        options: &RolloutOptions,
    ) -> Result<(), CommandError> {
        match self.freeze(fleet) {
            Some(freeze) if !options.attended && options.urgent.is_none() => {
                Err(CommandError::Frozen {
                    fleet: fleet.clone(),
                    by: freeze.by.clone(),
                    reason: freeze.reason.clone(),
                })
            }
            _ => Ok(()),
        }
    }
}

pub(super) fn describe_declarations(is_required: bool) -> &'static str {
    if is_required { "required" } else { "optional" }
}

impl ApplyTransaction<'_> {
    /// Sets or removes a fleet's policy. A rollout in progress keeps the rules that it started with.
    pub(super) fn apply_set_policy(
        &mut self,
        fleet: &FleetName,
        policy: Option<&RolloutPolicy>,
        by: &str,
    ) -> Result<CommandOutput, CommandError> {
        self.state.ensure_fleet(fleet)?;
        if self.state.policy(fleet) == policy {
            return Ok(CommandOutput::Unchanged);
        }
        let text = match policy {
            Some(policy) => {
                self.state.ensure_canary_label(fleet, policy)?;
                self.state.policies.insert(fleet.clone(), policy.clone());
                format!("{by} set the rollout policy of fleet {fleet}: {policy}")
            }
            None => {
                self.state.policies.remove(fleet);
                format!("{by} removed the rollout policy of fleet {fleet}")
            }
        };
        self.emit(EventKind::PolicyChanged, text).fleet(fleet);
        Ok(CommandOutput::Done)
    }

    pub(super) fn apply_require_declarations(
        &mut self,
        fleet: &FleetName,
        is_required: bool,
        by: &str,
    ) -> Result<CommandOutput, CommandError> {
        self.state.ensure_fleet(fleet)?;
        if self.state.requires_declarations(fleet) == is_required {
            return Ok(CommandOutput::Unchanged);
        }
        if is_required {
            self.state.required_declarations.insert(fleet.clone(), ());
        } else {
            self.state.required_declarations.remove(fleet);
        }
        let status = describe_declarations(is_required);
        let text = format!("{by} made declarations of losses {status} in fleet {fleet}");
        self.emit(EventKind::PolicyChanged, text).fleet(fleet);
        Ok(CommandOutput::Done)
    }

    pub(super) fn apply_set_freeze(
        &mut self,
        fleet: &FleetName,
        reason: Option<&str>,
        by: &str,
    ) -> Result<CommandOutput, CommandError> {
        self.state.ensure_fleet(fleet)?;
        if self.state.freeze(fleet).map(|it| it.reason.as_str()) == reason {
            return Ok(CommandOutput::Unchanged);
        }
        let (kind, text) = match reason {
            Some(reason) => {
                let freeze = RolloutFreeze {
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
        self.emit(kind, text).fleet(fleet);
        Ok(CommandOutput::Done)
    }

    pub(super) fn apply_set_labels(
        &mut self,
        node_id: NodeId,
        labels: &NodeLabels,
    ) -> Result<CommandOutput, CommandError> {
        if !self.state.nodes.contains_key(&node_id) {
            return Err(CommandError::NoSuchNode(node_id));
        }
        let labels = Some(labels.clone()).filter(|labels| !labels.is_empty());
        if !self.state.labels.set(node_id, labels) {
            return Ok(CommandOutput::Unchanged);
        }
        Ok(CommandOutput::Done)
    }

    /// Deletes the policy, freeze, judge settings, orders and rollouts of a fleet that is being removed.
    pub(super) fn remove_rollout_state(&mut self, fleet: &FleetName) {
        self.state.policies.remove(fleet);
        self.state.freezes.remove(fleet);
        self.state.fleet_judges.remove(fleet);
        self.state.enforcements.remove(fleet);
        self.state.required_declarations.remove(fleet);
        self.state.orders.remove(fleet);
        self.state.rollouts.remove_fleet(fleet);
        self.remove_legacy_records(fleet);
    }
}
