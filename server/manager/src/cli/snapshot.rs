//! Backup commands: `save` downloads from a manager, while `inspect` and `restore` work on files.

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
use krakend_raft::{
    BackupContents, BackupMeta, RestoreOptions, StatisticsChoice, read_backup, verify_backup,
};
use krakend_storage::{BackupFile, WrittenBackup};
use serde_json::{Value, json};

use super::{offline, user};
use crate::clock;

/// With a large state, the manager needs a long time to write the backup before it sends the first byte.
const RESPONSE_HEADER_TIMEOUT: Duration = Duration::from_secs(300);
const CHUNK_TIMEOUT: Duration = Duration::from_secs(60);
const DISCARDED_MESSAGE: &str = "the download was discarded";

#[derive(Subcommand)]
pub enum SnapshotCommand {
    /// Save a backup of the group's entire state to a file (admin only)
    Save {
        /// File to write; `-` writes to standard output
        file: PathBuf,
        /// Overwrite the file if it exists
        #[arg(long)]
        force: bool,
        /// Allow a possibly stale backup from a manager without a leader
        #[arg(long)]
        stale: bool,
    },
    /// Verify a backup and show its contents; needs no running manager
    Inspect {
        /// Backup file; `-` reads standard input
        file: PathBuf,
    },
    /// Restore a backup into an empty data directory, as a single-member group; needs no running manager
    Restore {
        /// Backup file; `-` reads standard input
        file: PathBuf,
        #[command(flatten)]
        data_dir_args: offline::DataDirArgs,
        /// Epoch of the new group; nodes accept the group only if this is higher than any epoch that they have seen [default: the
        /// backup's epoch plus one]
        #[arg(long)]
        epoch: Option<u64>,
        #[command(flatten)]
        statistics: offline::StatisticsArgs,
    },
}

/// Saves a backup from a running manager.
pub async fn save(
    client: &ApiClient,
    file: &Path,
    force: bool,
    stale: bool,
    output: OutputFormat,
) -> anyhow::Result<()> {
    // Open the target before sending the request, so that an existing file does not waste a download.
    if krakend_settings::is_stdio(file) {
        let mut temp_file = StdioTempFile::for_stdout("a backup")?;
        fetch(client, stale, temp_file.file()).await?;
        let (meta, written) = verify_backup(&temp_file.path()).context(DISCARDED_MESSAGE)?;
        temp_file.copy_to_stdout()?;
        print_stderr!("{}", format_saved(&meta, &written, "saved", output)?);
        return Ok(());
    }
    let mut target = BackupFile::create(file, force)?;
    fetch(client, stale, &mut target).await?;
    // Read the file back and verify it before giving it its final name.
    let (meta, written) = verify_backup(target.path()).context(DISCARDED_MESSAGE)?;
    target.publish(force)?;
    let name = file.display().to_string();
    print_line(&format_saved(&meta, &written, &name, output)?).map(drop)
}

async fn fetch(client: &ApiClient, stale: bool, writer: &mut impl Write) -> anyhow::Result<()> {
    let path = if stale {
        "/v1/snapshot?consistency=stale"
    } else {
        "/v1/snapshot"
    };
    let request = ApiRequest {
        path: path.into(),
        timeout: RESPONSE_HEADER_TIMEOUT,
        ..ApiRequest::default()
    };
    let response = client.open_stream(&request).await?;
    let mut body = response.into_body();
    while let Some(chunk) = tokio::time::timeout(CHUNK_TIMEOUT, body.frame())
        .await
        .context("the download stalled; the backup was discarded")?
    {
        let chunk = chunk.context("the connection closed early; the backup was discarded")?;
        if let Some(bytes) = chunk.data_ref() {
            writer.write_all(bytes).context("writing the backup")?;
        }
    }
    Ok(())
}

fn format_saved(
    meta: &BackupMeta,
    written: &WrittenBackup,
    name: &str,
    output: OutputFormat,
) -> anyhow::Result<String> {
    let (bytes, index) = (written.bytes, meta.index);
    output.render(&metadata_json(meta, name, bytes, written.sha256), |_| {
        let (group, epoch) = (meta.group_id, meta.epoch);
        format!("{name}: {bytes} bytes, group {group}, epoch {epoch}, index {index}")
    })
}

/// Verifies a backup and prints what is in it.
pub fn inspect(file: &Path, output: OutputFormat) -> anyhow::Result<()> {
    // The statistics are counted without being loaded, so that any backup fits into memory.
    print_contents(&read(file, StatisticsChoice::Drop)?, file, output)
}

fn read(file: &Path, statistics: StatisticsChoice) -> anyhow::Result<BackupContents> {
    if !krakend_settings::is_stdio(file) {
        return Ok(read_backup(file, statistics)?);
    }
    let temp_file = StdioTempFile::from_stdin()?;
    read_backup(&temp_file.path(), statistics).map_err(|error| temp_file.replace_path_in(&error))
}

fn metadata_json(meta: &BackupMeta, name: &str, bytes: u64, sha256: [u8; 32]) -> Value {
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

fn print_contents(
    contents: &BackupContents,
    file: &Path,
    output: OutputFormat,
) -> anyhow::Result<()> {
    let meta = &contents.meta;
    // Show the licence status as of the backup's time. It may differ by the time of a restore.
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
    let mut value = metadata_json(meta, &name, contents.bytes, contents.sha256);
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
    file: &Path,
    epoch: Option<u64>,
    statistics: StatisticsChoice,
    location: &offline::DataDirArgs,
    output: OutputFormat,
) -> anyhow::Result<()> {
    let settings = location.settings()?;
    let has_variable = std::env::var_os("KRAKEND_CM_DATA_DIR").is_some_and(|it| !it.is_empty());
    if location.data_dir.is_none() && location.settings.is_none() && !has_variable {
        bail!("name the data directory with --data-dir, or the manager's settings with --settings");
    }
    let contents = read(file, statistics)?;
    let options = RestoreOptions {
        node: settings.manager_node(),
        epoch,
        user: user::name(),
        now_ms: clock::now_ms(),
    };
    let restore = krakend_raft::restore(contents, file, &settings.data_dir, options);
    let new_group = super::ownership::preserving_owner(&settings.data_dir, restore).await??;
    offline::print_result("restored", &new_group, &settings, output)
}
