//! The backup commands that need a running manager. `snapshot save` downloads a backup, and verifies it.

use std::{
    io::{Seek as _, Write},
    path::{Path, PathBuf},
    time::Duration,
};

use anyhow::Context;
use http_body_util::BodyExt;
use krakend_backup::{BackupFile, BackupMeta, WrittenBackup, verify_backup};
use krakend_log::print_stderr;
use serde_json::{Value, json};

use crate::{
    client::{ApiClient, ApiRequest},
    output::{OutputFormat, print_line},
    restore_review,
    stdio::StdioTempFile,
};

/// With a large state, the manager needs a long time to write the backup before it sends the first byte.
const RESPONSE_HEADER_TIMEOUT: Duration = Duration::from_secs(300);
const CHUNK_TIMEOUT: Duration = Duration::from_secs(60);
const DISCARDED_MESSAGE: &str = "the download was discarded";

#[derive(clap::Subcommand)]
pub enum RemoteSnapshotCommand {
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
    /// List the credentials and versions that a restore has brought back (admin only)
    Review {
        /// Confirm the review, which lets the backup's tokens and sign-in rules work again
        #[arg(long)]
        confirm: bool,
    },
}

impl RemoteSnapshotCommand {
    pub async fn run(self, client: &ApiClient, output: OutputFormat) -> anyhow::Result<()> {
        match self {
            Self::Save { file, force, stale } => save(client, &file, force, stale, output).await,
            Self::Review { confirm } => restore_review::run(client, confirm, output).await,
        }
    }
}

async fn save(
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
        temp_file.file().rewind()?;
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

/// The fields that `snapshot save` and `snapshot inspect` have in common.
pub fn metadata_json(meta: &BackupMeta, name: &str, bytes: u64, sha256: [u8; 32]) -> Value {
    let time = jiff::Timestamp::UNIX_EPOCH.saturating_add(Duration::from_millis(meta.time_ms));
    let time = time.unwrap_or(jiff::Timestamp::MAX);
    json!({
        "file": name,
        "bytes": bytes,
        "sha256": hex::encode(sha256),
        "group_id": meta.group_id,
        "epoch": meta.epoch,
        "generation": meta.generation,
        "index": meta.index,
        "term": meta.term,
        "time": format!("{time:.3}"),
        "version": meta.version,
        "managers": meta.managers,
    })
}
