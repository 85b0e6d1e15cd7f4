//! Loads all of the manager's settings. A flag overrides the environment (`KRAKEND_CM_<KEY>`), which overrides the file.

use std::{
    net::IpAddr,
    path::{Path, PathBuf},
};

use krakend_raft::ManagerNode;
use krakend_settings::{
    SettingsDiagnostics, SettingsSources, host_and_port, listen_address, parse_list,
};
use serde::Deserialize;

use crate::log::LogFormat;

pub use krakend_settings::{InvalidSettingsError, SettingsError};

mod backups;
mod fleet_files;
mod health;
mod https;
mod influx;
mod memory;
mod partial;
mod proxies;
mod snapshots;

pub use backups::BackupSettings;
pub use fleet_files::FleetSecretFile;
pub use https::{HttpsMode, HttpsSettings, PlainHttpPolicy};
pub use influx::InfluxSettings;
pub use partial::PartialSettings;

const SOURCES: SettingsSources = SettingsSources {
    program: "krakend-cluster-manager",
    prefix: "KRAKEND_CM_",
    file: "/etc/krakend/cluster-manager.yml",
    // Variables that are not settings: those of the CLI client, and secrets.
    other_variables: &[
        "server",
        "token",
        "token_file",
        "ca_file",
        "allow_http",
        "profile",
        "fleet",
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
/// Upper bound for the `max_document_bytes` setting.
const MAX_DOCUMENT_BYTES: usize = 16 << 20;
const HTTP_PORT: u16 = 9897;
pub const NODE_PORT: u16 = 7000;
const MANAGER_PORT: u16 = 7001;

/// The timeout profile, chosen by the network distance between the managers.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize, clap::ValueEnum)]
#[serde(rename_all = "lowercase")]
pub enum TimersProfile {
    #[default]
    Lan,
    Wan,
}

/// The manager's validated settings, with defaults applied.
#[derive(Clone, Debug)]
pub struct ManagerConfig {
    pub name: String,
    pub data_dir: PathBuf,
    pub listen_http: String,
    pub listen_nodes: String,
    pub listen_managers: String,
    pub listen_dns: Option<String>,
    pub advertise: String,
    /// Whether `advertise` was not configured and defaults to the host name.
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
    pub join_secret_files: Vec<FleetSecretFile>,
    pub fleet_token_files: Vec<FleetSecretFile>,
    pub https: HttpsSettings,
    pub trusted_proxies: Vec<krakend_forwarded::IpNet>,
    pub timers: TimersProfile,
    pub grace_ms: u64,
    pub reap_ms: u64,
    pub cut_off_hold: std::time::Duration,
    pub lease_ms: u64,
    pub certificate_life_ms: u64,
    pub backups: BackupSettings,
    pub statistics_max_bytes: Option<u64>,
    /// The memory that this manager may use.
    pub memory_limit_bytes: u64,
    pub keep_versions: u32,
    pub influx: Option<InfluxSettings>,
    pub health: krakend_alerting::AlarmLimits,
    pub max_document_bytes: usize,
    pub disk_reserve_bytes: Option<u64>,
    pub snapshots: krakend_raft::SnapshotSettings,
    pub metrics_open: bool,
    pub metrics_token_file: Option<PathBuf>,
    pub log_format: LogFormat,
    pub log_level: String,
    /// Warnings about settings that were given but have no effect.
    pub warnings: Vec<String>,
}

impl ManagerConfig {
    pub fn contact_loss(&self) -> krakend_domain::ContactLossRules {
        krakend_domain::ContactLossRules {
            grace: std::time::Duration::from_millis(self.grace_ms),
            hold: self.cut_off_hold,
        }
    }

    /// This manager's name, and the addresses at which others reach it.
    pub fn manager_node(&self) -> ManagerNode {
        ManagerNode {
            name: self.name.clone(),
            raft_address: self.advertised(&self.listen_managers),
            node_address: self.advertised(&self.listen_nodes),
            http_address: self.advertised(&self.listen_http),
        }
    }

    /// Reads and merges all sources. An explicit `file` must exist, while the default file may be missing.
    ///
    /// # Errors
    /// Reports all invalid settings together.
    pub fn load(
        flags: PartialSettings,
        environment: impl IntoIterator<Item = (String, String)>,
        file: Option<&Path>,
    ) -> Result<Self, InvalidSettingsError> {
        let mut diagnostics = SettingsDiagnostics::default();
        let from_file = SOURCES.read_file(file, &mut diagnostics);
        let from_environment = SOURCES.read_environment(environment, &mut diagnostics);
        let merged = flags.or(from_environment).or(from_file);
        let mut settings = merged.resolve(&mut diagnostics);
        settings.warnings = std::mem::take(&mut diagnostics.warnings);
        diagnostics.finish(settings)
    }

    /// `advertise` with the port of a listen address.
    pub fn advertised(&self, listen: &str) -> String {
        let port = listen.rsplit_once(':').map_or("0", |(_, port)| port);
        format!("{}:{port}", self.advertise)
    }
}

impl PartialSettings {
    /// Validates the settings and applies defaults. An invalid value is recorded in `diagnostics` and replaced by a placeholder.
    fn resolve(self, diagnostics: &mut SettingsDiagnostics) -> ManagerConfig {
        let host_name = gethostname::gethostname().to_string_lossy().into_owned();
        let listen = self.listen.clone().filter(|it| !it.trim().is_empty());
        let listen = listen.map(|it| diagnostics.value_or_default(parse_host("listen", &it)));
        let listen = listen.unwrap_or_else(wildcard_host);
        let mut port = |key, configured: Option<String>, default_port: u16| match configured {
            Some(configured) => {
                let address = listen_address(&configured, &listen, default_port);
                diagnostics.value_or_default(
                    address.map_err(|reason| invalid_value(key, &configured, reason)),
                )
            }
            None => format!("{listen}:{default_port}"),
        };
        let listen_http = port("listen_http", self.listen_http.clone(), HTTP_PORT);
        let listen_nodes = port("listen_nodes", self.listen_nodes.clone(), NODE_PORT);
        let listen_managers = port(
            "listen_managers",
            self.listen_managers.clone(),
            MANAGER_PORT,
        );
        let listen_dns = self.listen_dns.clone();
        let listen_dns = listen_dns.map(|configured| port("listen_dns", Some(configured), 53));
        let listens_on_all = ["0.0.0.0", "[::]"].contains(&listen.as_str());
        let advertise = self.advertise.clone().filter(|it| !it.trim().is_empty());
        let advertises_host_name = advertise.is_none() && listens_on_all;
        let advertise = match advertise {
            Some(configured) => diagnostics.value_or_default(parse_host("advertise", &configured)),
            None if listens_on_all => host_name.clone(),
            None => listen,
        };
        let data_dir = self.data_dir.clone();
        let data_dir = data_dir.filter(|it| !it.as_os_str().is_empty());
        let data_dir = data_dir.unwrap_or_else(|| "/var/lib/krakend-cluster-manager".into());
        let peers = addresses("peers", self.peers.as_deref(), MANAGER_PORT, diagnostics);
        let join = addresses("join", self.join.as_deref(), NODE_PORT, diagnostics);
        let bootstrap_expect = self.bootstrap_expect.unwrap_or(1);
        diagnostics.value_or_default(check_group(bootstrap_expect, &peers, &join));
        let log_level = self.log_level.as_deref().unwrap_or("info");
        let level = krakend_log::parse_level(log_level);
        let level = level.map_err(|error| invalid_value("log_level", log_level, error.advice()));
        ManagerConfig {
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
            backups: diagnostics.value_or_default(backups::resolve(&self, &data_dir)),
            data_dir,
            https: diagnostics.value_or_default(https::resolve(&self)),
            trusted_proxies: diagnostics
                .value_or_default(proxies::resolve(self.trusted_proxies.as_deref())),
            grace_ms: self.grace_s.unwrap_or(60).saturating_mul(1000),
            cut_off_hold: std::time::Duration::from_secs(self.cut_off_hold_s.unwrap_or(3_600)),
            reap_ms: self.reap_s.unwrap_or(259_200).saturating_mul(1000),
            lease_ms: self.lease_s.unwrap_or(604_800).saturating_mul(1000),
            certificate_life_ms: diagnostics
                .value_or_default(certificate_life(self.certificate_life_s)),
            statistics_max_bytes: self.statistics_max_bytes,
            memory_limit_bytes: diagnostics.value_or_default(memory::resolve(&self)),
            keep_versions: self
                .keep_versions
                .unwrap_or(krakend_domain::DEFAULT_KEEP_VERSIONS)
                .max(krakend_domain::MIN_KEEP_VERSIONS),
            influx: diagnostics.value_or_default(influx::resolve(&self)),
            health: diagnostics.value_or_default(health::resolve(&self)),
            max_document_bytes: diagnostics
                .value_or_default(document_bytes(self.max_document_bytes)),
            snapshots: diagnostics.value_or_default(snapshots::resolve(&self)),
            disk_reserve_bytes: self.disk_reserve_bytes,
            join_secret_files: fleet_files::resolve(
                "join_secret_file",
                self.join_secret_file.as_deref(),
                diagnostics,
            ),
            fleet_token_files: fleet_files::resolve(
                "fleet_token_file",
                self.fleet_token_file.as_deref(),
                diagnostics,
            ),
            admin_token_file: self
                .admin_token_file
                .filter(|it| !it.as_os_str().is_empty()),
            license_file: self.license_file.filter(|it| !it.as_os_str().is_empty()),
            license_key_file: self.license_key_file,
            timers: self.timers.unwrap_or_default(),
            metrics_token_file: self.metrics_token_file.clone(),
            metrics_open: self.metrics_open.unwrap_or(false),
            log_format: self.log_format.unwrap_or(LogFormat::Text),
            log_level: diagnostics.value_or_default(level),
            warnings: Vec::new(),
        }
    }
}

fn invalid_value(key: &'static str, value: &str, reason: impl std::fmt::Display) -> SettingsError {
    let (value, reason) = (value.into(), reason.to_string());
    SettingsError::Value { key, value, reason }
}

/// Parses a host and formats it for use in `host:port`.
fn parse_host(key: &'static str, configured: &str) -> Result<String, SettingsError> {
    krakend_settings::host(configured).map_err(|reason| invalid_value(key, configured, reason))
}

fn addresses(
    key: &'static str,
    configured: Option<&[String]>,
    default_port: u16,
    diagnostics: &mut SettingsDiagnostics,
) -> Vec<String> {
    let configured = parse_list(configured.unwrap_or_default()).into_iter();
    let addresses = configured.map(|configured| {
        let address = host_and_port(&configured, default_port);
        diagnostics
            .value_or_default(address.map_err(|reason| invalid_value(key, &configured, reason)))
    });
    addresses.collect()
}

/// Validates the certificate lifetime. A shorter one would cause constant renewals, and a longer one would make expiry pointless.
fn certificate_life(configured: Option<u64>) -> Result<u64, SettingsError> {
    match configured {
        None => Ok(krakend_domain::CertificateLifetime::DEFAULT_MS),
        Some(seconds @ 15..=31_622_400) => Ok(seconds * 1000),
        Some(seconds) => {
            let reason = "use 15 seconds to 366 days";
            Err(invalid_value(
                "certificate_life_s",
                &seconds.to_string(),
                reason,
            ))
        }
    }
}

fn document_bytes(configured: Option<usize>) -> Result<usize, SettingsError> {
    match configured.unwrap_or(MAX_DOCUMENT_BYTES) {
        bytes @ 1..=MAX_DOCUMENT_BYTES => Ok(bytes),
        bytes => {
            let reason = format!("use 1 to {MAX_DOCUMENT_BYTES}");
            Err(invalid_value(
                "max_document_bytes",
                &bytes.to_string(),
                reason,
            ))
        }
    }
}

/// Checks that the settings either form a group with the expected number of peers, or join an existing one.
fn check_group(expect: usize, peers: &[String], join: &[String]) -> Result<(), SettingsError> {
    let invalid_expect = |reason| {
        Err(invalid_value(
            "bootstrap_expect",
            &expect.to_string(),
            reason,
        ))
    };
    if expect == 0 || expect > 9 {
        return invalid_expect("use 1 to 9, best 3 or 5".into());
    }
    if expect > 1 && peers.len() != expect {
        return invalid_expect(format!(
            "`peers` must list exactly that many managers as host:7001, this one included; it lists {}",
            peers.len()
        ));
    }
    if !join.is_empty() && !peers.is_empty() {
        let reason = "use either `join` (a group that exists) or `peers` (a group to form)";
        return Err(invalid_value("join", &join.join(","), reason));
    }
    Ok(())
}

/// The wildcard listen address, formatted for use in `host:port`.
fn wildcard_host() -> String {
    match krakend_gossip::wildcard_address() {
        IpAddr::V4(ip) => ip.to_string(),
        IpAddr::V6(ip) => format!("[{ip}]"),
    }
}

#[cfg(test)]
mod tests;
