//! `managers …`: changes the group's membership.

use clap::Subcommand;
use krakend_api as api;
use krakend_settings::parse_duration;

use super::{
    api_path::percent_encode,
    client::{ApiClient, ApiRequest},
    item::{ItemNotFoundError, format_fields},
    output::OutputFormat,
    removal::RemovalConfirmation,
    tables,
    watch::WatchArgs,
};

#[derive(Subcommand)]
pub enum ManagersCommand {
    /// List managers with their roles and lag; the same as `managers` without a subcommand
    List(WatchArgs),
    /// Show a manager with its addresses, its lag and its last error
    Show {
        /// Manager name or id
        manager: String,
        #[command(flatten)]
        watch: WatchArgs,
    },
    /// Invite a new manager, and print the setup instructions for its machine
    Add {
        /// How long the invitation is valid, for example 1h
        #[arg(long, value_name = "TIME", default_value = "1h", value_parser = parse_duration)]
        ttl: u64,
    },
    /// Remove a manager from the group, by name or id
    Remove {
        /// Manager name or id
        manager: String,
        #[command(flatten)]
        confirmation: RemovalConfirmation,
    },
    /// Promote a new manager to voter without waiting for it to be stable
    Promote {
        /// Manager name or id
        manager: String,
    },
    /// Make another manager the leader
    TransferLeadership {
        /// Name or id of the new leader [default: the most up-to-date manager]
        manager: Option<String>,
    },
}

/// Runs a `managers` subcommand.
pub async fn run_managers(
    client: &ApiClient,
    command: ManagersCommand,
    output: OutputFormat,
) -> anyhow::Result<()> {
    match command {
        ManagersCommand::List(watch) => {
            let path = "/v1/managers";
            watch
                .show_path(client, path, output, tables::managers)
                .await
        }
        ManagersCommand::Show { manager, watch } => {
            let show = || async { output.render(&find(client, &manager).await?, format_fields) };
            watch.show(output, show).await
        }
        ManagersCommand::Add { ttl } => {
            let body = serde_json::json!({ "ttl_s": ttl });
            let response = client
                .request(ApiRequest::post("/v1/managers", &body))
                .await?;
            let response: api::ManagerInvitation = serde_json::from_slice(&response)?;
            output.print(&response, format_invitation)
        }
        ManagersCommand::Remove {
            manager,
            confirmation,
        } => {
            let path = format!("/v1/managers/{}", percent_encode(&manager));
            confirmation.delete(client, &path).await?;
            let text = format!(
                "removed {manager} from the group; stop it, save the `backups` in its data directory, and delete the rest"
            );
            output.print_confirmation("remove-manager", &manager, &text)
        }
        ManagersCommand::Promote { manager } => {
            let path = format!("/v1/managers/{}/promote", percent_encode(&manager));
            client
                .request(ApiRequest::post(path, &serde_json::json!({})))
                .await?;
            output.print_confirmation(
                "promote-manager",
                &manager,
                &format!("{manager} has a vote"),
            )
        }
        ManagersCommand::TransferLeadership { manager } => {
            let body = serde_json::json!({ "to": manager });
            let transfer = client
                .request(ApiRequest::post("/v1/leadership", &body))
                .await?;
            let transfer: api::LeadershipTransfer = serde_json::from_slice(&transfer)?;
            output.print(&transfer, |transfer| {
                format!("{} leads", transfer.leader_name)
            })
        }
    }
}

async fn find(client: &ApiClient, name_or_id: &str) -> anyhow::Result<api::Manager> {
    let list: api::ManagerList = client.get("/v1/managers").await?;
    let managers = list.managers.iter();
    let found = managers.filter(|manager| manager.id == name_or_id || manager.name == name_or_id);
    match Vec::from_iter(found).as_slice() {
        [manager] => Ok((*manager).clone()),
        [] => {
            let names = list.managers.iter().map(|manager| manager.name.as_str());
            Err(
                ItemNotFoundError::new("manager", name_or_id, "managers list")
                    .with_known(names)
                    .into(),
            )
        }
        _ => anyhow::bail!(
            "several managers are called {name_or_id}: name one by its id, see `managers list`"
        ),
    }
}

fn format_invitation(invitation: &api::ManagerInvitation) -> String {
    format!(
        "On the new manager's machine, until {}:\n\n  /etc/krakend/manager-join-token (mode 0600)\n    {}\n\n  /etc/krakend/cluster-manager.yml\n    advertise: <its name or address>\n    join: [{}]\n\nThen start krakend-cluster-manager there. It joins as a learner and becomes a voter once it has been stable for ten seconds.",
        invitation.expires_at,
        invitation.token,
        invitation.join.join(", ")
    )
}
