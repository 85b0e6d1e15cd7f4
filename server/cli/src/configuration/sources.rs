//! `config sources`: shows owners against fleets.

use krakend_api::{self as api, PromotionReadiness};

use crate::{
    api_path::with_query,
    client::ApiClient,
    output::OutputFormat,
    tables::{or_dash, table, variant_name},
    watch::WatchArgs,
};

#[derive(clap::Args)]
pub struct SourcesArgs {
    /// Only list this team's sources
    #[arg(long)]
    team: Option<String>,
    #[command(flatten)]
    watch: WatchArgs,
}

impl SourcesArgs {
    pub async fn run(self, client: &ApiClient, output: OutputFormat) -> anyhow::Result<()> {
        let path = with_query("/v1/sources", &[("team", self.team)]);
        self.watch
            .show_path(client, &path, output, format_overview)
            .await
    }
}

fn format_overview(overview: &api::SourceOverview) -> String {
    if overview.owners.is_empty() {
        return "no sources: no fleet has a version, or none has this team".into();
    }
    let mut rows = table(&["OWNER", "FLEET", "SERVES", "TESTED", "WAITS", "NEXT"]);
    for owner in &overview.owners {
        for fleet in &overview.fleets {
            let Some(status) = owner.fleets.get(&fleet.name) else {
                continue;
            };
            let serving = status.serving.as_ref();
            rows.add_row([
                owner.team.clone().unwrap_or("(platform)".into()),
                fleet.name.clone(),
                or_dash(serving.map(format_serving)),
                or_dash(serving.map(|serving| serving.verification.describe())),
                or_dash(status.pending.as_ref().map(format_pending)),
                or_dash(
                    status
                        .promotion
                        .as_ref()
                        .map(|promotion| format_promotion(owner, promotion)),
                ),
            ]);
        }
    }
    rows.to_string()
}

fn format_serving(serving: &api::ServingSource) -> String {
    let mut text = serving.label();
    if let Some(fleet) = &serving.rolled_back_in {
        text += &format!(" (rolled back in {fleet})");
    }
    if !serving.outdated_variables.is_empty() {
        text += &format!(" (old {})", serving.outdated_variables.join(", "));
    }
    text
}

fn format_pending(change: &api::Change) -> String {
    let status = variant_name(change.status).replace('_', " ");
    match &change.commit {
        Some(commit) => format!("{commit:.8}, change {}: {status}", change.id),
        None => format!("change {}: {status}", change.id),
    }
}

fn format_promotion(owner: &api::OwnerSources, promotion: &api::PromotionStatus) -> String {
    let api::PromotionStatus {
        from, description, ..
    } = promotion;
    let offered = owner
        .fleets
        .get(from)
        .and_then(|origin| origin.serving.as_ref());
    match offered {
        Some(offered) if promotion.readiness != PromotionReadiness::UpToDate => {
            format!("{} of {from}: {description}", offered.label())
        }
        _ => format!("{description} with {from}"),
    }
}
