//! `debug bundle`: collects the state, metrics, settings and logs needed to diagnose a problem remotely into a debug archive,
//! without secrets.

mod scrub;

use std::{
    collections::BTreeMap,
    fs::File,
    io::Write,
    os::unix::fs::OpenOptionsExt,
    path::{Path, PathBuf},
    time::Duration,
};

use anyhow::{Context, bail};
use flate2::{Compression, write::GzEncoder};
use krakend_api as api;
use krakend_log::print_stderr;
use serde_json::{Value, json};

use super::{
    api_path::percent_encode,
    client::{ApiClient, ApiRequest},
    fleet_lookup::{STALE_READ, all_fleets},
    logs::format_log_lines,
    node_lookup,
    output::print_line,
    stdio::StdioTempFile,
};
use scrub::SecretScrubber;

/// The timeout of each request, so that a hung manager does not keep the other managers' data out of the archive.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(10);
const LOG_LINES: u32 = 2_000;
/// The `source` of a gateway's log lines.
const GATEWAY_LOG_SOURCE: &str = "KRAKEND";
/// The maximum number of nodes whose logs are fetched. Nodes with problems come first.
const MAX_NODE_LOGS: usize = 50;
/// A settings file is truncated to this size.
const MAX_SETTINGS_BYTES: usize = 256 << 10;

/// The paths requested from each manager, and the file in which each response is stored. Operators can read all of this data
/// anyway.
const MANAGER_ENDPOINTS: [(&str, &str); 14] = [
    ("/readyz", "readyz.txt"),
    ("/metrics", "metrics.txt"),
    ("/v1/status?consistency=stale", "status.json"),
    ("/v1/managers?consistency=stale", "managers.json"),
    ("/v1/nodes?consistency=stale", "nodes.json"),
    ("/v1/fleets?consistency=stale", "fleets.json"),
    ("/v1/license?consistency=stale", "license.json"),
    ("/v1/clock?consistency=stale", "clock.json"),
    ("/v1/feature-level?consistency=stale", "feature-level.json"),
    ("/v1/secret?consistency=stale", "secrets-by-name.json"),
    ("/v1/keyring?consistency=stale", "keyring-by-name.json"),
    (
        "/v1/events?history=true&limit=1000&consistency=stale",
        "events.json",
    ),
    ("/v1/tokens?consistency=stale", "tokens-by-name.json"),
    ("/v1/audit?limit=200&consistency=stale", "audit.json"),
];

#[derive(clap::Subcommand)]
pub enum DebugCommand {
    /// Collect state, metrics, settings and logs of all reachable managers and nodes into a .tar.gz
    ///
    /// Secrets are removed: tokens, keys, licences, passwords and credentials in URLs. In a backend's path, only what looks
    /// generated is recognised. The archive lists the configuration versions, but does not include their documents. It has the
    /// nodes' own log lines, but not their gateways', which quote clients' requests and backends' responses; `nodes log` shows those.
    Bundle {
        /// File to write; `-` writes to standard output [default: krakend-cluster-<time>.tar.gz]
        file: Option<PathBuf>,
        /// Local settings files to include, without their secrets [default: the readable ones in /etc/krakend]
        #[arg(long, value_name = "FILE")]
        settings_file: Vec<PathBuf>,
    },
}

impl DebugCommand {
    pub async fn run(self, client: &ApiClient) -> anyhow::Result<()> {
        let Self::Bundle {
            file,
            settings_file,
        } = self;
        let token = client.token().await?;
        let now = jiff::ZonedDateTime::now();
        let stem = now.strftime("krakend-cluster-%Y%m%d-%H%M%S").to_string();
        let file = file.unwrap_or_else(|| PathBuf::from(format!("{stem}.tar.gz")));
        if krakend_settings::is_stdio(&file) {
            let mut spool = StdioTempFile::for_stdout("a bundle")?;
            let writer = spool.file().try_clone()?;
            let summary = write_archive(
                DebugArchive::new(writer, stem, token.as_deref()),
                settings_file,
                client,
            )
            .await?;
            spool.copy_to_stdout()?;
            print_stderr!("{summary}");
            return Ok(());
        }
        let archive = DebugArchive::new(create_private_file(&file)?, stem, token.as_deref());
        match write_archive(archive, settings_file, client).await {
            Ok(summary) => print_line(&format!("{}: {summary}", file.display())).map(drop),
            Err(error) => {
                // Remove the partial archive: it is useless, and would block a retry with the same file name.
                let _ = std::fs::remove_file(&file);
                Err(error)
            }
        }
    }
}

/// Creates a new file that only its owner can read.
fn create_private_file(file: &Path) -> anyhow::Result<File> {
    let mut options = std::fs::OpenOptions::new();
    let open = options.write(true).create_new(true).mode(0o600).open(file);
    open.with_context(|| format!("making {}", file.display()))
}

/// Fills and finishes the archive, and returns a one-line summary of its contents.
async fn write_archive(
    mut archive: DebugArchive,
    settings_file: Vec<PathBuf>,
    client: &ApiClient,
) -> anyhow::Result<String> {
    collect(client, &mut archive).await?;
    let settings = if settings_file.is_empty() {
        ["cluster-manager.yml", "service.yml"]
            .map(|name| Path::new("/etc/krakend").join(name))
            .to_vec()
    } else {
        settings_file
    };
    for path in settings {
        archive.add_settings(&path)?;
    }
    let (files, removed) = archive.finish()?;
    Ok(format!("{files} files; {removed} secrets were removed"))
}

/// A debug archive (`.tar.gz`) that is being written.
struct DebugArchive {
    tar: tar::Builder<GzEncoder<File>>,
    stem: String,
    scrubber: SecretScrubber,
    files: u32,
    /// The items that could not be collected, each with the reason.
    missing: Vec<Value>,
    mtime: u64,
}

impl DebugArchive {
    fn new(writer: File, stem: String, token: Option<&str>) -> Self {
        let gzip = GzEncoder::new(writer, Compression::default());
        let since = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH);
        Self {
            tar: tar::Builder::new(gzip),
            stem,
            scrubber: SecretScrubber::new(token),
            files: 0,
            missing: Vec::new(),
            mtime: since.map_or(0, |since| since.as_secs()),
        }
    }

    fn add(&mut self, name: &str, content: &[u8]) -> anyhow::Result<()> {
        let text = self
            .scrubber
            .scrub_response(&String::from_utf8_lossy(content));
        self.append(name, &text)
    }

    fn append(&mut self, name: &str, text: &str) -> anyhow::Result<()> {
        let mut header = tar::Header::new_gnu();
        header.set_size(text.len() as u64);
        header.set_mode(0o600);
        header.set_mtime(self.mtime);
        let path = format!("{}/{name}", self.stem);
        self.tar
            .append_data(&mut header, path, text.as_bytes())
            .context("writing the bundle")?;
        self.files += 1;
        Ok(())
    }

    fn record_missing(&mut self, item: &str, reason: &str) {
        self.missing.push(json!({ "what": item, "why": reason }));
    }

    fn add_settings(&mut self, path: &Path) -> anyhow::Result<()> {
        let name = path.file_name().unwrap_or_default().to_string_lossy();
        match krakend_settings::read(path) {
            Ok(mut text) => {
                text.truncate(MAX_SETTINGS_BYTES);
                let text = self.scrubber.scrub(&String::from_utf8_lossy(&text));
                self.append(&format!("settings/{name}"), &text)
            }
            Err(error) => {
                self.record_missing(&path.display().to_string(), &error.to_string());
                Ok(())
            }
        }
    }

    /// Finishes the archive. Returns the number of files written and the number of secrets removed.
    fn finish(mut self) -> anyhow::Result<(u32, u64)> {
        let about = json!({
            "made_at": jiff::Timestamp::now().to_string(),
            "program": env!("CARGO_PKG_VERSION"),
            "missing": self.missing,
        });
        self.add(
            "about.json",
            serde_json::to_string_pretty(&about)?.as_bytes(),
        )?;
        let (files, removed) = (self.files, self.scrubber.removed());
        let mut gzip = self.tar.into_inner().context("writing the bundle")?;
        gzip.flush()?;
        gzip.finish()?.sync_all().context("writing the bundle")?;
        Ok((files, removed))
    }
}

async fn collect(client: &ApiClient, archive: &mut DebugArchive) -> anyhow::Result<()> {
    let mut first_reachable = None;
    for (name, server) in discover_managers(client).await {
        let manager = client.pinned_to(&server);
        let mut responded = false;
        for (path, file) in MANAGER_ENDPOINTS {
            match get(&manager, path).await {
                Ok(body) => {
                    responded = true;
                    archive.add(&format!("managers/{name}/{file}"), &body)?;
                }
                Err(error) => {
                    archive.record_missing(&format!("{server}{path}"), &error.to_string())
                }
            }
        }
        match manager
            .get::<api::ManagerLog>(&format!("/v1/log?lines={LOG_LINES}"))
            .await
        {
            Ok(log) => {
                let text = format_log_lines(&log.lines);
                archive.add(&format!("managers/{name}/log.txt"), text.as_bytes())?;
            }
            Err(error) => archive.record_missing(&format!("{server}/v1/log"), &error.to_string()),
        }
        if responded && first_reachable.is_none() {
            first_reachable = Some(manager);
        }
    }
    let Some(manager) = first_reachable else {
        bail!("no manager answered, so there is nothing to collect");
    };
    collect_group_wide(&manager, archive).await
}

/// Collects the data that is the same on every manager: version lists and node logs.
async fn collect_group_wide(client: &ApiClient, archive: &mut DebugArchive) -> anyhow::Result<()> {
    let fleets = all_fleets(client, STALE_READ).await;
    for fleet in fleets.map(|list| list.fleets).unwrap_or_default() {
        let name = percent_encode(&fleet.name);
        let path = format!("/v1/fleets/{name}/versions?consistency=stale");
        match get(client, &path).await {
            Ok(body) => archive.add(&format!("fleets/{name}-versions.json"), &body)?,
            Err(error) => archive.record_missing(&path, &error.to_string()),
        }
    }
    let mut nodes = node_lookup::fetch_all_stale(client)
        .await
        .unwrap_or_default();
    nodes.retain(|node| node.state == api::NodeState::Active);
    // Sort nodes with a problem first.
    nodes.sort_by_key(|node| {
        node.refusal.is_none() && node.ready != Some(false) && node.drift.is_none()
    });
    for node in nodes.iter().take(MAX_NODE_LOGS) {
        let path = format!("/v1/nodes/{}/log?lines={LOG_LINES}", node.id);
        match client.get::<api::NodeLog>(&path).await {
            Ok(mut log) => {
                log.lines.retain(|it| it.source != GATEWAY_LOG_SOURCE);
                let text = format_log_lines(&log.lines);
                let name = sanitize_file_name(&node.name);
                archive.add(
                    &format!("nodes/{name}-{}.log", &node.id[..8]),
                    text.as_bytes(),
                )?;
            }
            Err(error) => archive.record_missing(&path, &error.to_string()),
        }
    }
    if nodes.len() > MAX_NODE_LOGS {
        let omitted = format!("{} more", nodes.len() - MAX_NODE_LOGS);
        archive.record_missing("logs of nodes", &omitted);
    }
    Ok(())
}

/// Returns each manager once, as (directory, address): the configured servers, plus the group members that they report.
async fn discover_managers(client: &ApiClient) -> Vec<(String, String)> {
    // Keyed by id, because managers on the same host may share a name.
    let mut by_id = BTreeMap::new();
    let scheme = match client.servers().first() {
        Some(server) if server.starts_with("https://") => "https",
        _ => "http",
    };
    for server in client.servers() {
        let manager = client.pinned_to(server);
        if let Ok(status) = manager
            .get::<api::GroupStatus>("/v1/status?consistency=stale")
            .await
        {
            let name = sanitize_file_name(&status.answered_by_name);
            by_id.insert(status.answered_by, (name, server.clone()));
        }
    }
    let response = client
        .get::<api::ManagerList>("/v1/managers?consistency=stale")
        .await;
    for manager in response.map(|list| list.managers).unwrap_or_default() {
        let server = format!("{scheme}://{}", manager.http_address);
        let name = sanitize_file_name(&manager.name);
        by_id.entry(manager.id).or_insert((name, server));
    }
    assign_directories(by_id)
}

/// Names a directory for each manager. Managers that share a name get a prefix of their id appended.
fn assign_directories(by_id: BTreeMap<String, (String, String)>) -> Vec<(String, String)> {
    let names: Vec<_> = by_id.values().map(|(name, _)| name.clone()).collect();
    let is_duplicate = |name: &String| names.iter().filter(|it| *it == name).count() > 1;
    let named = by_id.into_iter().map(|(id, (name, server))| {
        let directory = if is_duplicate(&name) {
            format!("{name}-{}", id.get(..8).unwrap_or(&id))
        } else {
            name
        };
        (directory, server)
    });
    named.collect()
}

async fn get(client: &ApiClient, path: &str) -> anyhow::Result<Vec<u8>> {
    let request = ApiRequest {
        path: path.into(),
        timeout: RESPONSE_TIMEOUT,
        ..ApiRequest::default()
    };
    client.request(request).await
}

/// Turns `name` into a safe path component.
fn sanitize_file_name(name: &str) -> String {
    let is_safe = |c: char| c.is_ascii_alphanumeric() || matches!(c, '-' | '_' | '.');
    let name: String = name
        .chars()
        .map(|c| if is_safe(c) { c } else { '_' })
        .take(80)
        .collect();
    match name.trim_matches('.') {
        "" => "unnamed".into(),
        name => name.into(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn managers_of_one_name_have_a_directory_each() {
        let manager = |id: &str, name: &str| (id.to_owned(), (name.to_owned(), id.to_owned()));
        let found = [
            manager("11111111-a", "host"),
            manager("22222222-b", "host"),
            manager("33333333-c", "other"),
        ];
        let names = assign_directories(found.into())
            .into_iter()
            .map(|(name, _)| name);
        let expected = ["host-11111111", "host-22222222", "other"];
        assert_eq!(names.collect::<Vec<_>>(), expected);
    }
}
