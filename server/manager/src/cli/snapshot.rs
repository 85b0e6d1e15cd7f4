//! The backup commands that work on files: `snapshot inspect` and `snapshot restore`.

use std::{
    fs::File,
    path::{Path, PathBuf},
};

use anyhow::{Context as _, bail};
use clap::Subcommand;
use krakend_cli::{
    OutputFormat,
    snapshot::{RemoteSnapshotCommand, metadata_json},
    stdio::StdioTempFile,
    tables::table,
};
use krakend_domain::{ActiveSecretRecord, Digest};
use krakend_raft::{
    ADMIN_TOKEN_FILE, BackupContents, RestoreOptions, StatisticsChoice, decrypt_backup, read_backup,
};
use serde_json::json;

use super::{offline, user};
use crate::{
    app::existing_secrets,
    clock,
    trust::{SecretRing, joined_ids},
};

#[derive(Subcommand)]
pub enum SnapshotCommand {
    #[command(flatten)]
    Remote(RemoteSnapshotCommand),
    /// Verify a backup and show its contents; needs no running manager
    Inspect {
        #[command(flatten)]
        backup: BackupArgs,
    },
    /// Restore a backup into an empty data directory, as a single-member group; needs no running manager
    Restore(RestoreArgs),
}

#[derive(clap::Args)]
pub struct RestoreArgs {
    #[command(flatten)]
    backup: BackupArgs,
    #[command(flatten)]
    data_dir_args: offline::DataDirArgs,
    /// Epoch of the new group; nodes accept the group only if this is higher than any epoch that they have seen [default: the
    /// backup's epoch plus one]
    #[arg(long)]
    epoch: Option<u64>,
    /// Restore although the backup was made under another group secret, such as before a rotation
    #[arg(long)]
    other_secret: bool,
    #[command(flatten)]
    statistics: offline::StatisticsArgs,
}

#[derive(clap::Args)]
pub struct BackupArgs {
    /// Backup file; `-` reads standard input
    file: PathBuf,
    /// File with the age key of an encrypted backup; `-` reads standard input
    #[arg(long, value_name = "FILE")]
    identity: Option<PathBuf>,
}

/// Verifies a backup and prints what is in it.
pub fn inspect(backup: &BackupArgs, output: OutputFormat) -> anyhow::Result<()> {
    // The statistics are counted without being loaded, so that any backup fits into memory.
    print_contents(&read(backup, StatisticsChoice::Drop)?, &backup.file, output)
}

fn read(backup: &BackupArgs, statistics: StatisticsChoice) -> anyhow::Result<BackupContents> {
    let BackupArgs { file, identity } = backup;
    let is_piped = krakend_settings::is_stdio(file);
    if is_piped && identity.as_deref().is_some_and(krakend_settings::is_stdio) {
        bail!("the backup and its key cannot both come from standard input");
    }
    let piped = is_piped.then(StdioTempFile::from_stdin).transpose()?;
    let path = piped.as_ref().map_or(file.clone(), StdioTempFile::path);
    let Some(identity) = identity else {
        return read_backup(&path, statistics).map_err(|error| match &piped {
            Some(piped) => piped.replace_path_in(&error),
            None => error.into(),
        });
    };
    let keys = if krakend_settings::is_stdio(identity) {
        Path::new("/dev/stdin")
    } else {
        identity
    };
    let keys = krakend_settings::read_text(keys)
        .with_context(|| format!("reading {}", identity.display()))?;
    let encrypted = File::open(&path).with_context(|| format!("opening {}", file.display()))?;
    let mut plain = StdioTempFile::new()?;
    decrypt_backup(encrypted, &keys, plain.file())?;
    read_backup(&plain.path(), statistics).context("reading the decrypted backup")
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
pub async fn restore(args: &RestoreArgs, output: OutputFormat) -> anyhow::Result<()> {
    let location = &args.data_dir_args;
    let settings = location.settings()?;
    let has_variable = std::env::var_os("KRAKEND_CM_DATA_DIR").is_some_and(|it| !it.is_empty());
    if location.data_dir.is_none() && location.settings.is_none() && !has_variable {
        bail!("name the data directory with --data-dir, or the manager's settings with --settings");
    }
    let contents = read(&args.backup, args.statistics.choice())?;
    let ring = existing_secrets(&settings)?
        .map(|secrets| SecretRing::new(secrets, &ActiveSecretRecord::default()))
        .transpose()?;
    if let (Some(ring), Some(in_use)) = (&ring, contents.state.secret().in_use)
        && !ring.contains(in_use)
        && !args.other_secret
    {
        bail!(
            "the backup was made under the group secret {in_use}, and this manager has {}, so nodes would not trust it: install that secret. If the nodes have followed a rotation since, pass --other-secret",
            joined_ids(&ring.ids())
        );
    }
    let admin_token = new_admin_token(ring.as_ref(), contents.state.meta().feature_level);
    let has_admin_token = admin_token.is_some();
    let options = RestoreOptions {
        node: settings.manager_node(),
        epoch: args.epoch,
        user: user::name(),
        now_ms: clock::now_ms(),
        admin_token,
    };
    let restore = krakend_raft::restore(contents, &args.backup.file, &settings.data_dir, options);
    let new_group = super::ownership::preserving_owner(&settings.data_dir, restore).await??;
    let token_file = has_admin_token.then(|| settings.data_dir.join(ADMIN_TOKEN_FILE));
    offline::print_result(
        "restored",
        &new_group,
        token_file.as_deref(),
        &settings,
        output,
    )
}

/// The token is random, because whoever was an admin may have the group secret. A state without
/// reviews gets none, because nothing could end the suspension.
fn new_admin_token(ring: Option<&SecretRing>, feature_level: u32) -> Option<String> {
    if feature_level < krakend_domain::OLDEST_LEVEL {
        return None;
    }
    let bytes: [u8; 32] = rand::random();
    Some(match ring {
        Some(ring) => ring.in_use().format_token(&bytes, feature_level),
        None => format!("kcm_{}", Digest(bytes)),
    })
}
