//! `audit collect`: copies the audit trails to a file or a log shipper, and remembers how far it got.

use std::{
    fs::OpenOptions,
    io::{self, Write as _},
    os::unix::fs::{FileExt as _, OpenOptionsExt as _},
    path::{self, Path, PathBuf},
};

use anyhow::Context as _;
use krakend_api as api;
use krakend_backup::atomic_file::{sync_parent, write_atomic};

use crate::{
    api_path::percent_encode,
    client::ApiClient,
    follow::{POLL_INTERVAL, PollRetrier},
    output::OutputFormat,
};

#[derive(clap::Args)]
pub struct CollectArgs {
    /// File that remembers the position; if it is missing or empty, begin at the oldest record
    #[arg(long, value_name = "FILE")]
    position_file: PathBuf,
    /// File to append to [default: standard output]
    #[arg(long, value_name = "FILE")]
    file: Option<PathBuf>,
    /// Wait for new records until Ctrl-C, also while no manager responds
    #[arg(short, long)]
    follow: bool,
}

impl CollectArgs {
    pub async fn run(self, client: &ApiClient, output: OutputFormat) -> anyhow::Result<()> {
        let position_file = path::absolute(&self.position_file)?;
        let mut position = String::new();
        if position_file.try_exists()? {
            let text = krakend_settings::read_text(&position_file);
            position = text
                .with_context(|| format!("reading {}", position_file.display()))?
                .trim()
                .into();
        }
        let mut retrier = PollRetrier::new(output);
        loop {
            let feed = match fetch(client, &position).await {
                Ok(feed) => feed,
                Err(error) if self.follow => {
                    retrier.back_off(error).await?;
                    continue;
                }
                Err(error) => return Err(error),
            };
            retrier.reset();
            // The records are stored first, so a crash can repeat a page but never lose one.
            self.write(&to_lines(&feed)?)?;
            if feed.position != position {
                position = feed.position;
                write_atomic(&position_file, format!("{position}\n").as_bytes())?;
            }
            if feed.has_more {
                continue;
            }
            if !self.follow {
                return Ok(());
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    /// A closed pipe is an error here, because the position must not pass unread records.
    fn write(&self, lines: &[u8]) -> anyhow::Result<()> {
        if lines.is_empty() {
            return Ok(());
        }
        match self.file.as_deref() {
            Some(file) if !krakend_settings::is_stdio(file) => {
                append_durably(file, lines).with_context(|| format!("writing {}", file.display()))
            }
            _ => {
                let mut stdout = io::stdout().lock();
                let written = stdout.write_all(lines).and_then(|()| stdout.flush());
                written.context("writing to standard output")
            }
        }
    }
}

async fn fetch(client: &ApiClient, position: &str) -> anyhow::Result<api::AuditFeed> {
    if position.is_empty() {
        return client.get("/v1/audit/feed").await;
    }
    client
        .get(&format!(
            "/v1/audit/feed?position={}",
            percent_encode(position)
        ))
        .await
}

fn to_lines(feed: &api::AuditFeed) -> anyhow::Result<Vec<u8>> {
    let gaps = feed.gaps.iter().map(serde_json::to_vec);
    let mut lines = Vec::new();
    for line in gaps.chain(feed.records.iter().map(serde_json::to_vec)) {
        lines.extend(line?);
        lines.push(b'\n');
    }
    Ok(lines)
}

/// Opens the file for each page, so that it can be rotated. A page is written whole or not at all.
fn append_durably(path: &Path, lines: &[u8]) -> anyhow::Result<()> {
    let mut file = OpenOptions::new()
        .read(true)
        .append(true)
        .create(true)
        .mode(0o600)
        .open(path)?;
    let length = file.metadata()?.len();
    // A crash may have left half a line, which the next record must not continue.
    let mut last = *b"\n";
    if length > 0 {
        file.read_exact_at(&mut last, length - 1)?;
    }
    let separator: &[u8] = if last == *b"\n" { b"" } else { b"\n" };
    let written = file.write_all(&[separator, lines].concat());
    if let Err(error) = written.and_then(|()| file.sync_all()) {
        // The write's error is the one to report.
        file.set_len(length).ok();
        return Err(error.into());
    }
    Ok(sync_parent(&path::absolute(path)?)?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_record_does_not_continue_the_half_line_of_a_crash() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("audit.jsonl");
        std::fs::write(&path, "{}\n{\"seq").unwrap();
        append_durably(&path, b"{\"seq\":2}\n").unwrap();
        append_durably(&path, b"{\"seq\":3}\n").unwrap();
        let text = std::fs::read_to_string(&path).unwrap();
        assert_eq!(text, "{}\n{\"seq\n{\"seq\":2}\n{\"seq\":3}\n");
    }
}
