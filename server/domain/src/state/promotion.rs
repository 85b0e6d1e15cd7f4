//! Stores a fleet's promotion rule and its variables.

use std::collections::{BTreeMap, BTreeSet};

use super::summary::AuditSummary;
use super::{ApplyTransaction, ClusterState};
use crate::{
    CommandError, CommandOutput, EventKind, FleetName, FleetVariables, PromotionCommand,
    PromotionRule,
};

impl ClusterState {
    pub(super) fn summarize_promotion_command(
        &self,
        fleet: &FleetName,
        command: &PromotionCommand,
    ) -> AuditSummary {
        let summary = match command {
            PromotionCommand::SetRule { rule, .. } => AuditSummary {
                before: self.promotion_rule(fleet).map(ToString::to_string),
                after: rule.as_ref().map(ToString::to_string),
                ..AuditSummary::new("set-promotion-rule", fleet.as_str())
            },
            PromotionCommand::SetVariables { variables, .. } => {
                let stored = self.fleet_variables(fleet);
                let names = self.changed_variables(fleet, variables);
                let list = |values: &BTreeMap<String, String>| {
                    let pairs = names
                        .iter()
                        .filter_map(|name| Some(format!("{name}={}", values.get(name)?)));
                    Some(Vec::from_iter(pairs).join(", ")).filter(|text| !text.is_empty())
                };
                AuditSummary {
                    before: list(stored),
                    after: list(&variables.0),
                    ..AuditSummary::new("set-variables", fleet.as_str())
                }
            }
            PromotionCommand::CopyFiles { .. } => AuditSummary::new("write", "files"),
        };
        AuditSummary {
            fleet: Some(fleet.clone()),
            ..summary
        }
    }

    /// The names whose value these variables add, alter or remove.
    fn changed_variables(&self, fleet: &FleetName, variables: &FleetVariables) -> Vec<String> {
        let stored = self.fleet_variables(fleet);
        let names = BTreeSet::from_iter(stored.keys().chain(variables.0.keys()));
        let changed = names
            .into_iter()
            .filter(|name| stored.get(*name) != variables.0.get(*name));
        changed.cloned().collect()
    }
}

impl ApplyTransaction<'_> {
    pub(super) fn apply_promotion_command(
        &mut self,
        fleet: &FleetName,
        command: &PromotionCommand,
    ) -> Result<CommandOutput, CommandError> {
        self.state.ensure_fleet(fleet)?;
        match command {
            PromotionCommand::SetRule { rule, by } => {
                self.set_promotion_rule(fleet, rule.as_ref(), by)
            }
            PromotionCommand::SetVariables { variables, by } => {
                Ok(self.set_variables(fleet, variables, by))
            }
            PromotionCommand::CopyFiles { from, files } => self.copy_files(from, fleet, files),
        }
    }

    fn set_promotion_rule(
        &mut self,
        fleet: &FleetName,
        rule: Option<&PromotionRule>,
        by: &str,
    ) -> Result<CommandOutput, CommandError> {
        if self.state.promotion_rule(fleet) == rule {
            return Ok(CommandOutput::Unchanged);
        }
        let text = match rule {
            Some(rule) => {
                self.state.ensure_fleet(&rule.from)?;
                self.ensure_no_cycle(fleet, &rule.from)?;
                self.state
                    .promotion_rules
                    .insert(fleet.clone(), rule.clone());
                format!("{by} let fleet {fleet} take {rule}")
            }
            None => {
                self.state.promotion_rules.remove(fleet);
                format!("{by} removed the promotion rule of fleet {fleet}")
            }
        };
        self.emit(EventKind::PolicyChanged, text).fleet(fleet);
        Ok(CommandOutput::Done)
    }

    /// In a cycle of rules, no fleet could be the first to serve a source.
    fn ensure_no_cycle(&self, fleet: &FleetName, from: &FleetName) -> Result<(), CommandError> {
        let mut origin = Some(from);
        while let Some(earlier) = origin {
            if earlier == fleet {
                return Err(CommandError::RolloutState(format!(
                    "fleet {fleet} would have to serve each source before it gets it: name a fleet that does not depend on it"
                )));
            }
            origin = self.state.promotion_rule(earlier).map(|rule| &rule.from);
        }
        Ok(())
    }

    fn set_variables(
        &mut self,
        fleet: &FleetName,
        variables: &FleetVariables,
        by: &str,
    ) -> CommandOutput {
        let names = self.state.changed_variables(fleet, variables);
        if names.is_empty() {
            return CommandOutput::Unchanged;
        }
        if variables.0.is_empty() {
            self.state.fleet_variables.remove(fleet);
        } else {
            self.state
                .fleet_variables
                .insert(fleet.clone(), variables.clone().into());
        }
        let text = format!(
            "{by} changed variables of fleet {fleet}: {}",
            names.join(", ")
        );
        self.emit(EventKind::PolicyChanged, text).fleet(fleet);
        CommandOutput::Done
    }

    /// Another fleet's rule stays, and admits nothing new: removing a fleet must not open it.
    pub(super) fn remove_promotion_state(&mut self, fleet: &FleetName) {
        self.state.promotion_rules.remove(fleet);
        self.state.fleet_variables.remove(fleet);
        self.drop_orphaned_sources();
    }
}
