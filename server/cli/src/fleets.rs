//! `fleets …`: named sets of nodes, and how changes reach them.

use clap::Subcommand;
use http::Method;
use krakend_api as api;

use super::{
    api_path::fleet_path,
    client::{ApiClient, ApiRequest, delete},
    fleet_lookup::all_fleets,
    hint::fleet_flag,
    item::ItemNotFoundError,
    output::OutputFormat,
    policy::{EnforcementFlags, ExternalCheckCommand, FleetPolicyArgs, set_enforcement},
    removal::RemovalConfirmation,
    rollout::{self, StartRolloutArgs, WaitArgs, describe, lookup::explain_error},
    table::TextTable,
    tables::{self, format_labelled, or_dash, variant_name},
    variables::VariablesArgs,
    watch::WatchArgs,
};

#[derive(Subcommand)]
pub enum FleetsCommand {
    /// List fleets with their nodes, newest version, policy, freeze and rollout
    List(WatchArgs),
    /// Show a fleet with its versions, nodes, freeze and newest rollout
    Show {
        /// Fleet name [default: that of --fleet]
        #[arg(conflicts_with = "fleet")]
        name: Option<String>,
        /// Fleet to use
        #[arg(long, default_value = "default")]
        fleet: String,
        #[command(flatten)]
        watch: WatchArgs,
    },
    /// Create a fleet; nodes join it with a join token for that fleet
    Create {
        /// Fleet name: 1 to 63 lower-case letters, digits and hyphens, beginning with a letter
        name: String,
        /// Gateway to check configurations against until the fleet has nodes
        #[arg(long, value_enum)]
        gateway: Option<GatewayKindArg>,
    },
    /// Remove a fleet that has no nodes, with its versions, join tokens, API keys and revocations
    Remove {
        /// Fleet name
        name: String,
        #[command(flatten)]
        confirmation: RemovalConfirmation,
    },
    /// Show or change a fleet's rollout policy: canary, batches, verification and action on failure
    ///
    /// Without arguments, shows the policy, the freeze status, and the plan that a rollout would follow. Each flag changes only its
    /// own setting. A rollout in progress keeps the policy that it started with.
    Policy(FleetPolicyArgs),
    /// Show or change the values that every publication to a fleet gets for `${NAME}` and a template's `env`
    Variables(VariablesArgs),
    /// Manage the external checks that a fleet's rollouts must pass
    #[command(subcommand)]
    Check(ExternalCheckCommand),
    /// Let only an admin change or override a fleet's policy; needs an admin token
    ///
    /// Each flag changes only its own setting. Aborting, and rolling back to the previous version, always work at once.
    Enforce {
        /// Fleet to use
        #[arg(long, default_value = "default")]
        fleet: String,
        #[command(flatten)]
        flags: EnforcementFlags,
    },
    /// Let operators change and override a fleet's policy again; needs an admin token
    Unenforce {
        /// Fleet to use
        #[arg(long, default_value = "default")]
        fleet: String,
    },
    /// Block pipelines from starting rollouts; users at a terminal can still start them, and rollbacks are always allowed
    Freeze {
        /// Fleet to use
        #[arg(long, default_value = "default")]
        fleet: String,
        /// Reason to show when a request is rejected
        #[arg(
            long,
            value_name = "TEXT",
            default_value = "",
            hide_default_value = true
        )]
        reason: String,
    },
    /// Allow pipelines to start rollouts again
    Unfreeze {
        /// Fleet to use
        #[arg(long, default_value = "default")]
        fleet: String,
    },
    /// Switch a fleet to another gateway engine, following its rollout policy
    ///
    /// A change to KrakenD needs --expect for each protection that KrakenD CE ignores.
    Gateway {
        /// Gateway engine to switch to
        gateway: GatewayKindArg,
        /// Fleet to use
        #[arg(long, default_value = "default")]
        fleet: String,
        #[command(flatten)]
        wait: WaitArgs,
        #[command(flatten)]
        start: Box<StartRolloutArgs>,
    },
}

/// The gateway engine that a fleet's nodes run.
#[derive(Clone, Copy, Debug, clap::ValueEnum)]
pub enum GatewayKindArg {
    /// The KrakenD binary
    Krakend,
    /// The gateway built into krakend-node
    Embedded,
}

impl FleetsCommand {
    pub fn changed_fleet(&self) -> Option<&str> {
        match self {
            Self::List(_) | Self::Show { .. } | Self::Create { .. } | Self::Remove { .. } => None,
            Self::Policy(policy) => policy.changed_fleet(),
            Self::Variables(variables) => variables.changed_fleet(),
            Self::Check(check) => check.changed_fleet(),
            Self::Enforce { fleet, .. }
            | Self::Unenforce { fleet }
            | Self::Freeze { fleet, .. }
            | Self::Unfreeze { fleet }
            | Self::Gateway { fleet, .. } => Some(fleet),
        }
    }

    pub async fn run(self, client: &ApiClient, output: OutputFormat) -> anyhow::Result<()> {
        match self {
            Self::List(watch) => {
                let list = || async { output.render(&all_fleets(client, "").await?, table) };
                watch.show(output, list).await
            }
            Self::Show { name, fleet, watch } => {
                let name = name.unwrap_or(fleet);
                let show = || async { output.render(&find(client, &name).await?, format_details) };
                watch.show(output, show).await
            }
            Self::Create { name, gateway } => create(client, &name, gateway, output).await,
            Self::Remove { name, confirmation } => {
                confirmation.delete(client, &fleet_path(&name, "")).await?;
                let text = format!(
                    "removed fleet {name} with its versions, join tokens, API keys and revocations"
                );
                output.print_confirmation("remove-fleet", &name, &text)
            }
            Self::Variables(variables) => variables.run(client, output).await,
            Self::Check(checks) => {
                explain_error(client, checks.fleet(), checks.run(client, output).await).await
            }
            Self::Policy(policy) => {
                let fleet = policy.fleet.clone();
                explain_error(client, &fleet, policy.run(client, output).await).await
            }
            Self::Enforce { fleet, flags } => {
                explain_error(
                    client,
                    &fleet,
                    set_enforcement(client, &fleet, Some(flags), output).await,
                )
                .await
            }
            Self::Unenforce { fleet } => {
                explain_error(
                    client,
                    &fleet,
                    set_enforcement(client, &fleet, None, output).await,
                )
                .await
            }
            Self::Freeze { fleet, reason } => {
                explain_error(client, &fleet, freeze(client, &fleet, reason, output).await).await
            }
            Self::Unfreeze { fleet } => {
                let result = delete(client, &fleet_path(&fleet, "/freeze")).await;
                explain_error(client, &fleet, result).await?;
                let text = format!("fleet {fleet} is not frozen: pipelines can start rollouts");
                output.print_confirmation("unfreeze-fleet", &fleet, &text)
            }
            Self::Gateway {
                gateway,
                fleet,
                wait,
                start,
            } => {
                let gateway = Some(match gateway {
                    GatewayKindArg::Krakend => api::GatewayKind::Krakend,
                    GatewayKindArg::Embedded => api::GatewayKind::Embedded,
                });
                if gateway == Some(api::GatewayKind::Krakend) {
                    confirm_lost_features(client, &fleet).await?;
                }
                rollout::start_without_version(client, &fleet, gateway, &start, wait, output).await
            }
        }
    }
}

/// Warns about the features that KrakenD CE lacks, and prompts a user at a terminal. The manager
/// refuses the protections among them that are not declared.
async fn confirm_lost_features(client: &ApiClient, fleet: &str) -> anyhow::Result<()> {
    let path = fleet_path(fleet, "/embedded-features");
    let features = client.get::<api::EmbeddedFeatures>(&path).await?.features;
    for feature in &features {
        krakend_log::print_stderr!("warning: {feature}");
    }
    if !features.is_empty()
        && rollout::is_interactive_caller()
        && !crate::prompt::confirm("Switch anyway?")?
    {
        anyhow::bail!("nothing was changed");
    }
    Ok(())
}

async fn create(
    client: &ApiClient,
    name: &str,
    gateway: Option<GatewayKindArg>,
    output: OutputFormat,
) -> anyhow::Result<()> {
    let gateway = match gateway {
        None => "",
        Some(GatewayKindArg::Krakend) => "?gateway=krakend",
        Some(GatewayKindArg::Embedded) => "?gateway=embedded",
    };
    let request = ApiRequest {
        method: Method::PUT,
        path: fleet_path(name, gateway),
        ..ApiRequest::default()
    };
    client.request(request).await?;
    let text = format!("fleet {name} is ready; add nodes with `token create-join --fleet {name}`");
    output.print_confirmation("create-fleet", name, &text)
}

async fn freeze(
    client: &ApiClient,
    fleet: &str,
    reason: String,
    output: OutputFormat,
) -> anyhow::Result<()> {
    let body = serde_json::to_value(api::FreezeRequest { reason })?;
    let request = ApiRequest {
        method: Method::PUT,
        ..ApiRequest::post(fleet_path(fleet, "/freeze"), &body)
    };
    client.request(request).await?;
    let text = format!(
        "fleet {fleet} is frozen until `fleets unfreeze{}`: pipelines cannot start rollouts; people at a terminal can, and anybody can roll back",
        fleet_flag(fleet)
    );
    output.print_confirmation("freeze-fleet", fleet, &text)
}

async fn find(client: &ApiClient, name: &str) -> anyhow::Result<api::Fleet> {
    let fleets = all_fleets(client, "").await?.fleets;
    if let Some(fleet) = fleets.iter().find(|fleet| fleet.name == name) {
        return Ok(fleet.clone());
    }
    let names = fleets.iter().map(|fleet| fleet.name.as_str());
    Err(ItemNotFoundError::new("fleet", name, "fleets list")
        .with_known(names)
        .into())
}

fn format_details(fleet: &api::Fleet) -> String {
    let version = |number: Option<u64>| or_dash(number.map(|number| format!("v{number}")));
    let mut nodes = fleet.nodes.to_string();
    if let Some(live) = &fleet.live_nodes {
        nodes += &format!(
            " ({} live: {} up to date, {} refusing, {} draining)",
            live.total, live.applied, live.refused, live.draining
        );
    }
    let mut gateway = or_dash(fleet.gateway.map(variant_name));
    if !fleet.running_gateways.is_empty() {
        let running = Vec::from_iter(fleet.running_gateways.iter().map(variant_name));
        gateway += &format!(" (nodes run {})", running.join(", "));
    }
    let mut newest = version(fleet.version);
    if fleet.serves_well {
        newest += ", serves well";
    }
    let policy = if fleet.has_policy {
        format!("staged; see `fleets policy{}`", fleet_flag(&fleet.name))
    } else {
        "none: all nodes get a version at once".into()
    };
    let rows = [
        ("Fleet", fleet.name.clone()),
        ("Nodes", nodes),
        ("Gateway", gateway),
        ("Serving", version(fleet.completed_version)),
        ("Newest", newest),
        ("Digest", or_dash(fleet.digest.as_ref())),
        ("Generation", fleet.generation.to_string()),
        ("Rollback to", version(fleet.roll_back_to)),
        ("Policy", policy),
        (
            "Frozen",
            or_dash(fleet.freeze.as_ref().map(tables::format_freeze)),
        ),
        (
            "Rollout",
            or_dash(fleet.rollout.as_ref().map(describe::status_line)),
        ),
    ];
    format_labelled(rows.map(|(label, text)| (label, text.replace(char::is_control, " "))))
}

fn table(list: &api::FleetList) -> String {
    let mut table = TextTable::new(&[
        "fleet", "nodes", "version", "policy", "frozen", "rollout", "digest",
    ]);
    for fleet in &list.fleets {
        let version = match (fleet.version, fleet.completed_version) {
            (Some(newest), Some(completed)) if completed != newest => {
                format!("{newest} ({completed} serves)")
            }
            (newest, _) => or_dash(newest),
        };
        let rollout = fleet.rollout.as_ref().map(|it| {
            let (change, phase) = (describe::change(it), tables::phase_name(it.phase));
            format!("{change} {phase}")
        });
        table.add_row([
            fleet.name.clone(),
            fleet.nodes.to_string(),
            version,
            or_dash(fleet.has_policy.then_some("staged")),
            or_dash(fleet.freeze.as_ref().map(|it| format!("by {}", it.by))),
            or_dash(rollout),
            or_dash(fleet.digest.clone()),
        ]);
    }
    table.to_string()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::test_support;

    #[test]
    fn the_list_tells_policy_freeze_and_rollout_in_a_few_words() {
        let edge = api::Fleet {
            name: "edge".into(),
            nodes: 3,
            version: Some(2),
            completed_version: Some(1),
            has_policy: true,
            freeze: Some(api::Freeze {
                by: "maria".into(),
                reason: String::new(),
                since: "t".into(),
            }),
            rollout: Some(test_support::summary(api::RolloutPhase::RolledBack, &[])),
            ..api::Fleet::default()
        };
        let text = table(&api::FleetList {
            fleets: vec![edge],
            next_cursor: None,
        });
        let row = "edge   3      2 (1 serves)  staged  by maria  v2 rolled back  -";
        assert!(text.ends_with(row), "{text}");
    }
}
