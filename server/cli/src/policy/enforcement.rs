//! `fleets enforce` and `fleets unenforce`.

use krakend_api as api;

use super::{format::format_policy, lookup::fetch};
use crate::{
    api_path::fleet_path,
    client::{ApiClient, delete},
    output::OutputFormat,
    resource_update::update,
};

#[derive(clap::Args)]
pub struct EnforcementFlags {
    /// Also let no node prepare a version until another person than its author has run `queue approve`; disable with --second-person=false
    #[arg(long, value_name = "BOOL", num_args = 0..=1, default_missing_value = "true", require_equals = true, hide_possible_values = true)]
    second_person: Option<bool>,
    /// Let publishers send requests through unpublished drafts on the nodes, with `config try`; disable with --allow-trials=false
    #[arg(long, value_name = "BOOL", num_args = 0..=1, default_missing_value = "true", require_equals = true, hide_possible_values = true)]
    allow_trials: Option<bool>,
}

impl EnforcementFlags {
    fn apply_to(&self, stored: Option<api::Enforcement>) -> api::Enforcement {
        let stored = stored.unwrap_or_default();
        api::Enforcement {
            second_person: self.second_person.unwrap_or(stored.second_person),
            allow_trials: self.allow_trials.unwrap_or(stored.allow_trials),
        }
    }
}

/// Enforces a fleet's policy, or stops enforcing it if `flags` is `None`, and prints the policy.
pub async fn set_enforcement(
    client: &ApiClient,
    fleet: &str,
    flags: Option<EnforcementFlags>,
    output: OutputFormat,
) -> anyhow::Result<()> {
    let path = fleet_path(fleet, "/policy/enforcement");
    match flags {
        Some(flags) => {
            update(client, &path, |stored| Ok(flags.apply_to(stored))).await?;
        }
        None => delete(client, &path).await?,
    }
    output.print(&fetch(client, fleet).await?, format_policy)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::test_support::parse_args;

    #[test]
    fn each_flag_changes_only_its_own_setting() {
        let mut enforcement = None;
        for (line, second_person, allow_trials) in [
            ("--second-person", true, false),
            ("--allow-trials", true, true),
            ("", true, true),
            ("--second-person=false", false, true),
            ("--allow-trials=false", false, false),
        ] {
            let flags: EnforcementFlags = parse_args(line).expect("flags");
            enforcement = Some(flags.apply_to(enforcement));
            assert_eq!(
                enforcement,
                Some(api::Enforcement {
                    second_person,
                    allow_trials
                }),
                "{line}"
            );
        }
    }
}
