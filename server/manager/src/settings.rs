//! Settings: flag, then environment (`KRAKEND_CM_<KEY>`), then file. Read in this one place.

use std::{
    net::IpAddr,
    path::{Path, PathBuf},
};

use krakend_raft::ManagerNode;
use krakend_settings::{SettingsDiagnostics, SettingsSources, host_and_port, list, listen_address};
use serde::Deserialize;

use crate::log::LogFormat;

pub use krakend_settings::{InvalidSettingsError, SettingsError};

mod backups;
mod fleet_files;
mod health;
mod https;
mod influx;
mod partial;
mod proxies;
mod snapshots;

pub use backups::BackupSettings;
pub use fleet_files::FleetFile;
pub use https::{Https, HttpsMode};
pub use influx::InfluxSettings;
pub use partial::Partial;
pub use proxies::Network;

const SOURCES: SettingsSources = SettingsSources {
    program: "krakend-cluster-manager",
    prefix: "KRAKEND_CM_",
    file: "/etc/krakend/cluster-manager.yml",
    // Those of the command line, and secrets.
    other_variables: &[
        "server",
        "token",
        "token_file",
        "ca_file",
        "profile",
        "config",
        "output",
        "settings",
        "secret",
        "join_token",
        "admin_token",
        "license",
        "join_secret",
        "fleet_token",
    ],
    secrets: &[
        ("secret", "secret_file"),
        ("join_token", "join_token_file"),
        ("admin_token", "admin_token_file"),
        ("join_secret", "join_secret_file"),
        ("fleet_token", "fleet_token_file"),
        ("influx_token", "influx_token_file"),
    ],
};
/// Largest document that can be set.
const MAX_DOCUMENT_BYTES: usize = 16 << 20;
const HTTP_PORT: u16 = 9897;
pub const NODE_PORT: u16 = 7000;
const MANAGER_PORT: u16 = 7001;

/// How far the managers are from each other.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize, clap::ValueEnum)]
#[serde(rename_all = "lowercase")]
pub enum TimersProfile {
    #[default]
    Lan,
    Wan,
}

/// Settings that hold.
#[derive(Clone, Debug)]
pub struct Settings {
    pub name: String,
    pub data_dir: PathBuf,
    pub listen_http: String,
    pub listen_nodes: String,
    pub listen_managers: String,
    pub listen_dns: Option<String>,
    pub advertise: String,
    /// Nobody has written `advertise`.
    pub advertises_host_name: bool,
    pub peers: Vec<String>,
    pub bootstrap_expect: usize,
    pub join: Vec<String>,
    pub join_token_file: PathBuf,
    pub managers: krakend_domain::AutopilotSettings,
    pub secret_file: PathBuf,
    pub license_key_file: Option<PathBuf>,
    pub admin_token_file: Option<PathBuf>,
    pub license_file: Option<PathBuf>,
    pub join_secret_files: Vec<FleetFile>,
    pub fleet_token_files: Vec<FleetFile>,
    pub https: Https,
    pub trusted_proxies: Vec<Network>,
    pub timers: TimersProfile,
    pub grace_ms: u64,
    pub reap_ms: u64,
    pub lease_ms: u64,
    pub certificate_life_ms: u64,
    pub backups: Option<BackupSettings>,
    pub statistics_max_bytes: u64,
    pub keep_versions: u32,
    pub influx: Option<InfluxSettings>,
    pub health: krakend_domain::HealthLimits,
    pub max_document_bytes: usize,
    pub disk_reserve_bytes: Option<u64>,
    pub snapshots: krakend_raft::SnapshotSettings,
    pub metrics_open: bool,
    pub log_format: LogFormat,
    pub log_level: String,
    /// What was given and does nothing.
    pub warnings: Vec<String>,
}

impl Settings {
    /// This manager's name, and the addresses at which others reach it.
    pub fn manager_node(&self) -> ManagerNode {
        ManagerNode {
            name: self.name.clone(),
            raft_address: self.advertised(&self.listen_managers),
            node_address: self.advertised(&self.listen_nodes),
            http_address: self.advertised(&self.listen_http),
        }
    }

    /// Reads and merges. `file`: named by the user, so it must exist; otherwise the default file may be missing.
    ///
    /// # Errors
    /// All that is wrong.
    pub fn load(
        flags: Partial,
        environment: impl IntoIterator<Item = (String, String)>,
        file: Option<&Path>,
    ) -> Result<Self, InvalidSettingsError> {
        let mut found = SettingsDiagnostics::default();
        let from_file = SOURCES.read_file(file, &mut found);
        let from_environment = SOURCES.read_environment(environment, &mut found);
        let given = flags.or(from_environment).or(from_file);
        let mut settings = given.resolve(&mut found);
        settings.warnings = std::mem::take(&mut found.warnings);
        found.finish(settings)
    }

    /// `advertise` with the port of a listen address.
    pub fn advertised(&self, listen: &str) -> String {
        let port = listen.rsplit_once(':').map_or("0", |(_, port)| port);
        format!("{}:{port}", self.advertise)
    }
}

impl Partial {
    /// What cannot hold is found, and something stands in for it.
    fn resolve(self, found: &mut SettingsDiagnostics) -> Settings {
        let host_name = gethostname::gethostname().to_string_lossy().into_owned();
        let listen = self.listen.clone().filter(|it| !it.trim().is_empty());
        let listen = listen.map(|it| found.value_or_default(host("listen", &it)));
        let listen = listen.unwrap_or_else(every_address);
        let mut port = |key, given: Option<String>, usual: u16| match given {
            Some(given) => {
                let address = listen_address(&given, &listen, usual);
                found.value_or_default(address.map_err(|reason| wrong(key, &given, reason)))
            }
            None => format!("{listen}:{usual}"),
        };
        let listen_http = port("listen_http", self.listen_http.clone(), HTTP_PORT);
        let listen_nodes = port("listen_nodes", self.listen_nodes.clone(), NODE_PORT);
        let listen_managers = port(
            "listen_managers",
            self.listen_managers.clone(),
            MANAGER_PORT,
        );
        let listen_dns = self.listen_dns.clone();
        let listen_dns = listen_dns.map(|given| port("listen_dns", Some(given), 53));
        let every = ["0.0.0.0", "[::]"].contains(&listen.as_str());
        let advertise = self.advertise.clone().filter(|it| !it.trim().is_empty());
        let advertises_host_name = advertise.is_none() && every;
        let advertise = match advertise {
            Some(given) => found.value_or_default(host("advertise", &given)),
            None if every => host_name.clone(),
            None => listen,
        };
        let data_dir = self.data_dir.clone();
        let data_dir = data_dir.filter(|it| !it.as_os_str().is_empty());
        let data_dir = data_dir.unwrap_or_else(|| "/var/lib/krakend-cluster-manager".into());
        let peers = addresses("peers", self.peers.as_deref(), MANAGER_PORT, found);
        let join = addresses("join", self.join.as_deref(), NODE_PORT, found);
        let bootstrap_expect = self.bootstrap_expect.unwrap_or(1);
        found.value_or_default(check_group(bootstrap_expect, &peers, &join));
        let log_level = self.log_level.as_deref().unwrap_or("info");
        let level = krakend_log::parse_level(log_level);
        let level = level.map_err(|error| wrong("log_level", log_level, error.advice()));
        Settings {
            name: (self.name.clone())
                .filter(|it| !it.trim().is_empty())
                .unwrap_or(host_name),
            listen_http,
            listen_nodes,
            listen_managers,
            listen_dns,
            advertise,
            advertises_host_name,
            peers,
            bootstrap_expect,
            join,
            join_token_file: (self.join_token_file.clone())
                .unwrap_or_else(|| "/etc/krakend/manager-join-token".into()),
            managers: krakend_domain::AutopilotSettings {
                promote_after_ms: self.promote_after_s.unwrap_or(10).saturating_mul(1000),
                dead_after_ms: match self.dead_manager_after_s.unwrap_or(86_400) {
                    0 => None,
                    seconds => Some(seconds.saturating_mul(1000)),
                },
                min_voters: self.min_voters.unwrap_or(3),
            },
            secret_file: (self.secret_file.clone())
                .unwrap_or_else(|| data_dir.join("group-secret")),
            data_dir,
            https: found.value_or_default(https::resolve(&self)),
            trusted_proxies: found
                .value_or_default(proxies::resolve(self.trusted_proxies.as_deref())),
            grace_ms: self.grace_s.unwrap_or(60).saturating_mul(1000),
            reap_ms: self.reap_s.unwrap_or(259_200).saturating_mul(1000),
            lease_ms: self.lease_s.unwrap_or(604_800).saturating_mul(1000),
            certificate_life_ms: found.value_or_default(certificate_life(self.certificate_life_s)),
            backups: found.value_or_default(backups::resolve(&self)),
            statistics_max_bytes: self
                .statistics_max_bytes
                .unwrap_or(krakend_domain::DEFAULT_STATISTICS_BYTES)
                .max(krakend_domain::MIN_STATISTICS_BYTES),
            keep_versions: self
                .keep_versions
                .unwrap_or(krakend_domain::DEFAULT_KEEP_VERSIONS)
                .max(krakend_domain::MIN_KEEP_VERSIONS),
            influx: found.value_or_default(influx::resolve(&self)),
            health: found.value_or_default(health::resolve(&self)),
            max_document_bytes: found.value_or_default(document_bytes(self.max_document_bytes)),
            snapshots: found.value_or_default(snapshots::resolve(&self)),
            disk_reserve_bytes: self.disk_reserve_bytes,
            join_secret_files: fleet_files::resolve(
                "join_secret_file",
                self.join_secret_file.as_deref(),
                found,
            ),
            fleet_token_files: fleet_files::resolve(
                "fleet_token_file",
                self.fleet_token_file.as_deref(),
                found,
            ),
            admin_token_file: self
                .admin_token_file
                .filter(|it| !it.as_os_str().is_empty()),
            license_file: self.license_file.filter(|it| !it.as_os_str().is_empty()),
            license_key_file: self.license_key_file,
            timers: self.timers.unwrap_or_default(),
            metrics_open: self.metrics_open.unwrap_or(false),
            log_format: self.log_format.unwrap_or(LogFormat::Text),
            log_level: found.value_or_default(level),
            warnings: Vec::new(),
        }
    }
}

fn wrong(key: &'static str, value: &str, reason: String) -> SettingsError {
    let value = value.into();
    SettingsError::Value { key, value, reason }
}

/// As it stands before a port.
fn host(key: &'static str, given: &str) -> Result<String, SettingsError> {
    krakend_settings::host(given).map_err(|reason| wrong(key, given, reason))
}

fn addresses(
    key: &'static str,
    given: Option<&[String]>,
    usual_port: u16,
    found: &mut SettingsDiagnostics,
) -> Vec<String> {
    let given = parse_list(given.unwrap_or_default()).into_iter();
    let addresses = given.map(|given| {
        let address = host_and_port(&given, usual_port);
        found.value_or_default(address.map_err(|reason| wrong(key, &given, reason)))
    });
    addresses.collect()
}

/// Shorter lives would be renewed all the time, longer ones bound nothing.
fn certificate_life(given: Option<u64>) -> Result<u64, SettingsError> {
    match given {
        None => Ok(krakend_domain::CertificateLifetime::DEFAULT_MS),
        Some(seconds @ 15..=31_622_400) => Ok(seconds * 1000),
        Some(seconds) => {
            let reason = "use 15 seconds to 366 days".into();
            Err(wrong("certificate_life_s", &seconds.to_string(), reason))
        }
    }
}

fn document_bytes(given: Option<usize>) -> Result<usize, SettingsError> {
    match given.unwrap_or(MAX_DOCUMENT_BYTES) {
        bytes @ 1..=MAX_DOCUMENT_BYTES => Ok(bytes),
        bytes => {
            let reason = format!("use 1 to {MAX_DOCUMENT_BYTES}");
            Err(wrong("max_document_bytes", &bytes.to_string(), reason))
        }
    }
}

/// A group is formed with the peers that are expected, or joined.
fn check_group(expect: usize, peers: &[String], join: &[String]) -> Result<(), SettingsError> {
    let wrong_expect = |reason| Err(wrong("bootstrap_expect", &expect.to_string(), reason));
    if expect == 0 || expect > 9 {
        return wrong_expect("use 1 to 9, best 3 or 5".into());
    }
    if expect > 1 && peers.len() != expect {
        return wrong_expect(format!(
            "`peers` must list exactly that many managers as host:7001, this one included; it lists {}",
            peers.len()
        ));
    }
    if !join.is_empty() && !peers.is_empty() {
        let reason = "use either `join` (a group that exists) or `peers` (a group to form)";
        return Err(wrong("join", &join.join(","), reason.into()));
    }
    Ok(())
}

/// As `host:port` begins.
fn every_address() -> String {
    match krakend_gossip::wildcard_address() {
        IpAddr::V4(ip) => ip.to_string(),
        IpAddr::V6(ip) => format!("[{ip}]"),
    }
}

#[cfg(test)]
mod tests;
