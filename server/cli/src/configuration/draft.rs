//! The flags that `config publish` and `config check` share, so that a check sends the same request.

use std::path::PathBuf;

use krakend_api as api;

use super::{
    commit::CommitArgs,
    expectations,
    export_base::ExportedFile,
    source::{ConfigSourceArgs, ConfigWithFiles},
};
use crate::{
    api_path::fleet_path,
    changes::fetch_owner,
    client::ApiClient,
    output::{EXIT_USAGE, ExitCodeError, OutputFormat},
    policy,
    rollout::StartRolloutArgs,
};

pub const CONFIRM_REMOVALS: &str = "confirm_removals=true";
pub const ALLOW_WARNINGS: &str = "allow_warnings=true";

#[derive(clap::Args)]
pub struct DraftArgs {
    /// Configuration file, or a directory with the configuration and the files that it references; `-` reads standard input
    pub file: PathBuf,
    /// Fleet to use
    #[arg(long, default_value = "default")]
    pub fleet: String,
    /// Description to show in the version list
    #[arg(short, long, default_value = "", hide_default_value = true)]
    pub message: String,
    /// Version that your edit started from; publishing fails only if the edit would drop a later change. With --team, the digest
    /// that `config export --team` prints [default: the version that this file was exported from]
    #[arg(long, value_name = "VERSION")]
    pub base: Option<String>,
    /// Replace only this team's endpoints, through the fleet's queue; the file has nothing but `endpoints`
    #[arg(long)]
    pub team: Option<String>,
    /// Publish content again although it has failed a canary, or was rejected or rolled back, or would replace another
    /// author's fix
    #[arg(long)]
    retry: bool,
    /// If the fleet enforces a policy, leave out the flags that override it instead of failing
    #[arg(long, help_heading = policy::HEADING)]
    defer_to_policy: bool,
    #[command(flatten)]
    commit: CommitArgs,
    /// Remove endpoints without confirmation, and do not count requests for them against a staged rollout; confirmation is only
    /// requested at a terminal
    #[arg(short, long)]
    pub yes: bool,
    #[command(flatten)]
    pub start: Box<StartRolloutArgs>,
    #[command(flatten)]
    pub reading: Box<ConfigSourceArgs>,
}

pub struct Draft {
    pub source: ConfigWithFiles,
    /// The query parameters, except the message, a team's base, the rollout flags and the confirmation of removals.
    pub parameters: Vec<String>,
}

impl DraftArgs {
    pub async fn find_export(&self, client: &ApiClient) -> anyhow::Result<Option<ExportedFile>> {
        ExportedFile::find(client, &self.file, &self.fleet, self.team.as_deref()).await
    }

    /// Takes the base of an exported file, unless `--base` names one. With `--commit`, Git has
    /// merged the later changes.
    pub async fn imply_base(&mut self, client: &ApiClient) -> anyhow::Result<()> {
        if self.base.is_none()
            && self.commit.commit.is_none()
            && let Some(exported) = self.find_export(client).await?
        {
            self.base = exported.base_argument(client).await?;
        }
        Ok(())
    }

    /// Reads the files, and adds their declarations to the rollout flags.
    pub async fn read(
        &mut self,
        client: &ApiClient,
        if_changed: bool,
        output: OutputFormat,
    ) -> anyhow::Result<Draft> {
        let fleet = self.fleet.as_str();
        self.start
            .expect
            .extend(expectations::read_from_directory(&self.file)?);
        if self.team.is_some() && self.start.changes_rollout() {
            let text = "teams share their rollouts, so only the fleet's policy applies: leave out the rollout flags, except --expect and --now";
            return Err(ExitCodeError::with_code(EXIT_USAGE, text));
        }
        if self.defer_to_policy {
            let stored = policy::lookup::fetch(client, fleet).await?;
            if stored.enforcement.is_some() {
                self.start.defer_to_policy();
            }
        }
        let source = self.reading.read(client, &self.file, fleet, output).await?;
        let mut parameters = Vec::new();
        if self.commit.commit.is_some() {
            let owner = fetch_owner(client, fleet, self.team.as_deref()).await?;
            parameters = self.commit.query_parameters(&owner, &self.file, output)?;
        }
        if self.retry {
            parameters.push("retry=true".into());
        }
        if if_changed {
            parameters.push("if_changed=true".into());
        }
        if self.reading.allow_warnings {
            parameters.push(ALLOW_WARNINGS.into());
        }
        if let (Some(base), None) = (&self.base, &self.team) {
            parameters.push(format!("base={}", self.base_version(client, base).await?));
        }
        Ok(Draft { source, parameters })
    }

    async fn base_version(&self, client: &ApiClient, base: &str) -> anyhow::Result<u64> {
        let number = super::parse_version(base).map_err(|cause| {
            ExitCodeError::with_code(EXIT_USAGE, format!("--base {base}: {cause}"))
        })?;
        // A manager that does not know `base` would ignore it. This path is as new as it.
        let teams = fleet_path(&self.fleet, "/teams?limit=1");
        client.get::<api::TeamList>(&teams).await?;
        Ok(number)
    }
}
