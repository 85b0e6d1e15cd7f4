//! `fleets variables`: the values that every publication to a fleet gets.

use std::collections::BTreeMap;

use anyhow::ensure;
use krakend_api as api;
use krakend_bundle::{ReferenceKind, references_in};
use krakend_log::print_stderr;

use crate::{
    api_path::fleet_path, client::ApiClient, configuration::parse_variable, hint::fleet_flag,
    output::OutputFormat, resource_update::update, tables::table,
};

#[derive(clap::Args)]
pub struct VariablesArgs {
    /// Variables to set; the others stay [default: only list them]
    #[arg(value_name = "NAME=VALUE", value_parser = parse_variable)]
    values: Vec<(String, String)>,
    /// Variable to remove; can be repeated
    #[arg(long, value_name = "NAME")]
    unset: Vec<String>,
    /// Fleet to use
    #[arg(long, default_value = "default")]
    fleet: String,
}

impl VariablesArgs {
    pub fn changed_fleet(&self) -> Option<&str> {
        if self.values.is_empty() && self.unset.is_empty() {
            return None;
        }
        Some(&self.fleet)
    }

    pub async fn run(self, client: &ApiClient, output: OutputFormat) -> anyhow::Result<()> {
        let path = fleet_path(&self.fleet, "/variables");
        if self.changed_fleet().is_some() {
            update(client, &path, |stored| {
                self.apply_to(stored.unwrap_or_default())
            })
            .await?;
            if output == OutputFormat::Table {
                print_stderr!(
                    "what serves stays as it is: each owner gets these values with its next publication or promotion, and `config sources` shows who has old ones"
                );
            }
        }
        let stored: api::FleetVariables = client.get(&path).await?;
        output.print(&stored, |stored| self.format(stored))
    }

    fn apply_to(&self, mut stored: api::FleetVariables) -> anyhow::Result<api::FleetVariables> {
        for name in &self.unset {
            let removed = stored.variables.remove(name);
            ensure!(
                removed.is_some(),
                "fleet {} has no variable {name}",
                self.fleet
            );
        }
        stored.variables.extend(self.values.iter().cloned());
        Ok(stored)
    }

    fn format(&self, stored: &api::FleetVariables) -> String {
        if stored.variables.is_empty() {
            return format!(
                "fleet {} has no variables; `fleets variables NAME=VALUE{}` sets one",
                self.fleet,
                fleet_flag(&self.fleet)
            );
        }
        let mut rows = table(&["NAME", "VALUE"]);
        for (name, value) in &stored.variables {
            rows.add_row([name.clone(), value.clone()]);
        }
        rows.to_string()
    }
}

/// A fleet's variables, for reading a configuration.
#[derive(Default)]
pub struct FleetValues(pub BTreeMap<String, String>);

impl FleetValues {
    pub async fn fetch(client: &ApiClient, fleet: &str) -> anyhow::Result<Self> {
        let stored: api::FleetVariables = client.get(&fleet_path(fleet, "/variables")).await?;
        Ok(Self(stored.variables))
    }

    pub fn select(&self, is_wanted: impl Fn(&str) -> bool) -> BTreeMap<String, String> {
        let mut selected = self.0.clone();
        selected.retain(|name, _| is_wanted(name));
        selected
    }

    /// Those that a `${NAME}` in one of the texts refers to.
    pub fn referenced_in<'t>(
        &self,
        texts: impl Iterator<Item = &'t str>,
    ) -> BTreeMap<String, String> {
        let references = texts.flat_map(references_in);
        references
            .filter(|reference| reference.kind != ReferenceKind::Secret)
            .filter_map(|reference| self.0.get_key_value(reference.name))
            .map(|(name, value)| (name.clone(), value.clone()))
            .collect()
    }
}
