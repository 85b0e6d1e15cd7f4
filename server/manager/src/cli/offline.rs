//! Commands that work on a data directory while its manager is stopped.

use std::{
    io::IsTerminal,
    path::{Path, PathBuf},
};

use anyhow::{Context, bail};
use krakend_cli::{OutputFormat, output::print_line, tables::plural};
use krakend_log::print_stderr;
use krakend_raft::{DataDirReport, NewGroup, StatisticsChoice};
use serde_json::json;
use uuid::Uuid;

use super::user;
use crate::{
    clock,
    settings::{ManagerConfig, PartialSettings},
};

/// Instructions printed after a restore or a recovery.
const NEXT_STEPS: [&str; 5] = [
    "Next steps:",
    "  1. Start this manager, with the same group secret as before.",
    "  2. Move the data directories of all other managers away, keeping the group secret, and start them: they join it empty.",
    "  3. Nodes reconnect if they know its address; otherwise add it to their `seed`.",
    "  4. Revoke again any node, join token or API token whose revocation this state lacks.",
];

/// Flags that select a manager's data directory.
#[derive(clap::Args, Clone)]
pub struct DataDirArgs {
    /// The manager's data directory [default: from its settings]
    #[arg(long, value_name = "DIR")]
    pub data_dir: Option<PathBuf>,
    /// The manager's settings file, which provides the restored manager's name and addresses [default:
    /// /etc/krakend/cluster-manager.yml, if it exists]
    #[arg(long, env = "KRAKEND_CM_SETTINGS", value_name = "FILE")]
    pub settings: Option<PathBuf>,
}

impl DataDirArgs {
    /// Loads the manager's settings, with `--data-dir` taking precedence.
    pub fn settings(&self) -> anyhow::Result<ManagerConfig> {
        let flags = PartialSettings {
            data_dir: self.data_dir.clone(),
            ..PartialSettings::default()
        };
        krakend_system::private_files::set_umask();
        Ok(ManagerConfig::load(
            flags,
            krakend_settings::variables(),
            self.settings.as_deref(),
        )?)
    }
}

/// The flag for a state that does not fit into memory or onto the disk.
#[derive(clap::Args, Clone, Copy)]
pub struct StatisticsArgs {
    /// Leave out all statistics, for a state that no longer fits; everything else is kept
    #[arg(long)]
    pub without_statistics: bool,
}

impl StatisticsArgs {
    pub fn choice(self) -> StatisticsChoice {
        if self.without_statistics {
            return StatisticsChoice::Drop;
        }
        StatisticsChoice::Keep
    }
}

/// Recovers a manager as a single-member group after the quorum is permanently lost. The manager must be stopped.
#[derive(clap::Args)]
pub struct RecoverArgs {
    #[command(flatten)]
    pub data_dir_args: DataDirArgs,
    /// Show what would happen, and change nothing
    #[arg(long)]
    pub dry_run: bool,
    /// Confirm with this group id instead of typing it at the prompt
    #[arg(long, value_name = "ID")]
    pub group_id: Option<String>,
    #[command(flatten)]
    pub statistics: StatisticsArgs,
}

impl RecoverArgs {
    pub async fn run(&self, output: OutputFormat) -> anyhow::Result<()> {
        let settings = self.data_dir_args.settings()?;
        let statistics = self.statistics.choice();
        let inspection = krakend_raft::inspect_data_dir(&settings.data_dir, statistics).await?;
        if self.dry_run {
            return output.print(&as_json(&inspection), |_| {
                format!("{}\n\nNothing was changed.", format_plan(&inspection))
            });
        }
        print_stderr!("{}", format_plan(&inspection));
        let group_id = match &self.group_id {
            Some(given) => given.clone(),
            None => prompt_for_group_id()?,
        };
        let group_id: Uuid = group_id
            .trim()
            .parse()
            .with_context(|| format!("{group_id:?} is not a group id; nothing was changed"))?;
        // The recovery loads the state again, and two may not fit into memory.
        drop(inspection);
        let (dir, author) = (&settings.data_dir, user::name());
        let recover = krakend_raft::recover(dir, group_id, &author, clock::now_ms(), statistics);
        let new_group = super::ownership::preserving_owner(dir, recover).await??;
        print_result("recovered", &new_group, None, &settings, output)
    }
}

fn prompt_for_group_id() -> anyhow::Result<String> {
    let input = std::io::stdin();
    if !input.is_terminal() {
        bail!("nothing was changed: repeat it with --group-id ID, or from a terminal");
    }
    print_stderr!("\nType the group's id to continue:");
    let mut line = String::new();
    input.read_line(&mut line)?;
    Ok(line)
}

fn format_plan(inspection: &DataDirReport) -> String {
    let state = &inspection.state;
    let committed = match inspection.committed_index {
        Some(index) => format!("known committed up to {index}"),
        None => "none is known committed".into(),
    };
    let mut lines = vec![
        format!("Directory   {}", inspection.data_dir.display()),
        format!(
            "Group       {}, epoch {}",
            inspection.group_id, inspection.epoch
        ),
        format!("Manager     {}", inspection.manager_id),
        format!(
            "Log         last entry {} of term {}; {committed}",
            inspection.last_index, inspection.last_term
        ),
        format!(
            "Kept        {} entries not known to have reached a quorum; they count as committed",
            inspection.unconfirmed_entries()
        ),
        format!(
            "State       {}, {}, {}, generation {}",
            plural(state.nodes().count() as u32, "node"),
            plural(state.fleets().count() as u32, "fleet"),
            plural(state.tokens().count() as u32, "token"),
            inspection.generation
        ),
    ];
    for member in inspection.dropped_members() {
        let voter = if member.voter { "voter" } else { "learner" };
        lines.push(format!(
            "Dropped     {} ({}, {voter}, {})",
            member.node.name, member.id, member.node.raft_address
        ));
    }
    lines.push(
        "Lost        entries that a quorum acknowledged and that never reached this directory: run --dry-run on every directory that is left, and recover the one with the highest term, then the last entry".into(),
    );
    lines.push(format!(
        "Afterwards  a group of one under a new id, epoch {}: nodes obey it, the dropped managers are refused by name and join again with empty directories",
        inspection.epoch + 1
    ));
    lines.join("\n")
}

fn as_json(inspection: &DataDirReport) -> serde_json::Value {
    let dropped: Vec<_> = inspection
        .dropped_members()
        .map(|it| {
            json!({
                "id": it.id,
                "name": it.node.name,
                "raft_address": it.node.raft_address,
                "voter": it.voter,
            })
        })
        .collect();
    json!({
        "data_dir": inspection.data_dir.display().to_string(),
        "group_id": inspection.group_id,
        "manager_id": inspection.manager_id,
        "epoch": inspection.epoch,
        "generation": inspection.generation,
        "last_index": inspection.last_index,
        "last_term": inspection.last_term,
        "committed_index": inspection.committed_index,
        "uncertain_entries": inspection.unconfirmed_entries(),
        "dropped": dropped,
        "nodes": inspection.state.nodes().count(),
        "changed": false,
    })
}

/// Prints the result of a restore or recovery, and the operator's next steps.
pub fn print_result(
    action: &str,
    new_group: &NewGroup,
    admin_token_file: Option<&Path>,
    settings: &ManagerConfig,
    output: OutputFormat,
) -> anyhow::Result<()> {
    if output != OutputFormat::Table {
        let value = json!({
            "data_dir": settings.data_dir.display().to_string(),
            "group_id": new_group.group_id,
            "former_group_id": new_group.former_group_id,
            "epoch": new_group.epoch,
            "index": new_group.index,
            "manager_id": new_group.manager_id,
            "archive": new_group.archive.as_ref().map(|path| path.display().to_string()),
            "admin_token_file": admin_token_file.map(|path| path.display().to_string()),
            "changed": true,
        });
        return output.print(&value, |_| String::new());
    }
    let mut lines = vec![format!(
        "{action} into {}: group {}, epoch {} (before: group {})",
        settings.data_dir.display(),
        new_group.group_id,
        new_group.epoch,
        new_group.former_group_id
    )];
    if let Some(archive) = &new_group.archive {
        lines.push(format!(
            "The former content is kept in {}; remove it when all is well.",
            archive.display()
        ));
    }
    lines.extend(NEXT_STEPS.map(str::to_owned));
    if let Some(file) = admin_token_file {
        lines.push(format!(
            "  5. Run `snapshot review --confirm`. Until then the backup's tokens and sign-in rules are suspended, so use the new admin token in {}.",
            file.display()
        ));
    }
    print_line(&lines.join("\n")).map(drop)
}
