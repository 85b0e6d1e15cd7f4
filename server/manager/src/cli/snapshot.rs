//! Backups on the command line: `save` asks a manager, `inspect` and `restore` work on files.

use std::{
    io::Write,
    path::{Path, PathBuf},
    time::Duration,
};

use anyhow::{Context, bail};
use clap::Subcommand;
use http_body_util::BodyExt;
use krakend_cli::{
    OutputFormat,
    client::{ApiClient, ApiRequest},
    output::print_line,
    stdio::StdioTempFile,
    tables::table,
};
use krakend_domain::Digest;
use krakend_log::print_stderr;
use krakend_raft::{BackupContents, BackupMeta, RestoreOptions, read_backup, verify_backup};
use krakend_storage::{BackupFile, WrittenBackup};
use serde_json::{Value, json};

use super::{offline, user};
use crate::clock;

/// Writing a large state takes a manager a while before its first byte.
const HEAD_WITHIN: Duration = Duration::from_secs(300);
const PIECE_WITHIN: Duration = Duration::from_secs(60);
const NOT_KEPT: &str = "the download was discarded";

#[derive(Subcommand)]
pub enum Snapshot {
    /// Save everything that the group keeps to a file (admin only)
    Save {
        /// File to write; `-` writes to standard output
        file: PathBuf,
        /// Replace the file when it exists
        #[arg(long)]
        force: bool,
        /// Allow a possibly stale backup from a manager without a leader
        #[arg(long)]
        stale: bool,
    },
    /// Verify a backup and show what is in it; needs no running manager
    Inspect {
        /// The backup; `-` reads standard input
        file: PathBuf,
    },
    /// Restore a backup into an empty data directory, as a group of one; needs no running manager
    Restore {
        /// The backup; `-` reads standard input
        file: PathBuf,
        #[command(flatten)]
        place: offline::Place,
        /// The new group's epoch: nodes obey it only if it is higher than any that they have seen [default: the backup's plus one]
        #[arg(long)]
        epoch: Option<u64>,
    },
}

/// Saves a backup from a running manager.
pub async fn save(
    client: &ApiClient,
    (file, force, stale): (&Path, bool, bool),
    output: OutputFormat,
) -> anyhow::Result<()> {
    // Before anything is asked for: a name that is taken should cost nothing.
    if krakend_settings::is_stdio(file) {
        let mut held = StdioTempFile::for_stdout("a backup")?;
        fetch(client, stale, held.file()).await?;
        let (meta, written) = verify_backup(&held.path()).context(NOT_KEPT)?;
        held.copy_to_stdout()?;
        print_stderr!("{}", saved(&meta, &written, "saved", output)?);
        return Ok(());
    }
    let mut target = BackupFile::create(file, force)?;
    fetch(client, stale, &mut target).await?;
    // Read back and verified before it gets its name.
    let (meta, written) = verify_backup(target.path()).context(NOT_KEPT)?;
    target.publish(force)?;
    let name = file.display().to_string();
    print_line(&saved(&meta, &written, &name, output)?).map(drop)
}

async fn fetch(client: &ApiClient, stale: bool, to: &mut impl Write) -> anyhow::Result<()> {
    let path = match stale {
        true => "/v1/snapshot?consistency=stale",
        false => "/v1/snapshot",
    };
    let ask = ApiRequest {
        path: path.into(),
        timeout: HEAD_WITHIN,
        ..ApiRequest::default()
    };
    let answer = client.open_stream(&ask).await?;
    let mut body = answer.into_body();
    while let Some(piece) = tokio::time::timeout(PIECE_WITHIN, body.frame())
        .await
        .context("the download stalled; the backup was discarded")?
    {
        let piece = piece.context("the connection closed early; the backup was discarded")?;
        if let Some(bytes) = piece.data_ref() {
            to.write_all(bytes).context("writing the backup")?;
        }
    }
    Ok(())
}

fn saved(
    meta: &BackupMeta,
    written: &WrittenBackup,
    name: &str,
    output: OutputFormat,
) -> anyhow::Result<String> {
    let (bytes, index) = (written.bytes, meta.index);
    output.render(&head(meta, name, bytes, written.sha256), |_| {
        let (group, epoch) = (meta.group_id, meta.epoch);
        format!("{name}: {bytes} bytes, group {group}, epoch {epoch}, index {index}")
    })
}

/// Verifies a backup and prints what is in it.
pub fn inspect(file: &Path, output: OutputFormat) -> anyhow::Result<()> {
    show(&read(file)?, file, output)
}

fn read(file: &Path) -> anyhow::Result<BackupContents> {
    if !krakend_settings::is_stdio(file) {
        return Ok(read_backup(file)?);
    }
    let held = StdioTempFile::from_stdin()?;
    read_backup(&held.path()).map_err(|error| held.replace_path_in(&error))
}

fn head(meta: &BackupMeta, name: &str, bytes: u64, sha256: [u8; 32]) -> Value {
    json!({
        "file": name,
        "bytes": bytes,
        "sha256": Digest(sha256).to_string(),
        "group_id": meta.group_id,
        "epoch": meta.epoch,
        "generation": meta.generation,
        "index": meta.index,
        "term": meta.term,
        "time": clock::rfc3339(meta.time_ms),
        "version": meta.version,
        "managers": meta.managers,
    })
}

fn show(contents: &BackupContents, file: &Path, output: OutputFormat) -> anyhow::Result<()> {
    let meta = &contents.meta;
    // The licence as it stood then: when the backup is used, time will tell.
    let license = contents.state.license_status(meta.time_ms);
    let level = &license.limits.level;
    let kinds: serde_json::Map<_, _> = contents
        .kinds
        .iter()
        .map(|(kind, size)| {
            let size = json!({ "count": size.count, "bytes": size.bytes });
            ((*kind).to_owned(), size)
        })
        .collect();
    let name = file.display().to_string();
    let mut value = head(meta, &name, contents.bytes, contents.sha256);
    value["license_level"] = level.clone().into();
    value["max_nodes"] = license.limits.max_nodes.into();
    value["kinds"] = kinds.into();
    output.print(&value, |_| {
        [
            format!("File        {name}, {} bytes", contents.bytes),
            format!("SHA-256     {}, verified", Digest(contents.sha256)),
            format!("Group       {}, epoch {}", meta.group_id, meta.epoch),
            format!(
                "Position    index {}, term {}, generation {}",
                meta.index, meta.term, meta.generation
            ),
            format!("Time        {}", clock::rfc3339(meta.time_ms)),
            format!(
                "Managers    {} (version {})",
                meta.managers.join(", "),
                meta.version
            ),
            format!("Licence     {level}, {} nodes", license.limits.max_nodes),
            format!("\n{}", backup_kinds(&contents.kinds)),
        ]
        .join("\n")
    })
}

fn backup_kinds(
    kinds: &std::collections::BTreeMap<&'static str, krakend_raft::RecordKindStats>,
) -> String {
    let mut table = table(&["kind", "count", "bytes"]);
    for (kind, size) in kinds {
        table.add_row([
            (*kind).to_owned(),
            size.count.to_string(),
            size.bytes.to_string(),
        ]);
    }
    table.to_string()
}

/// Restores a backup into an empty data directory.
pub async fn restore(
    (file, epoch): (&Path, Option<u64>),
    place: &offline::Place,
    output: OutputFormat,
) -> anyhow::Result<()> {
    let settings = place.settings()?;
    let has_variable = std::env::var_os("KRAKEND_CM_DATA_DIR").is_some_and(|it| !it.is_empty());
    if place.data_dir.is_none() && place.settings.is_none() && !has_variable {
        bail!("name the data directory with --data-dir, or the manager's settings with --settings");
    }
    let contents = read(file)?;
    let order = RestoreOptions {
        node: settings.manager_node(),
        epoch,
        user: user::name(),
        now_ms: clock::now_ms(),
    };
    let restore = krakend_raft::restore(contents, file, &settings.data_dir, order);
    let founded = super::ownership::keeping_owner(&settings.data_dir, restore).await??;
    offline::tell("restored", &founded, &settings, output)
}
