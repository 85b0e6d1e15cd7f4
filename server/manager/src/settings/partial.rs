//! The unvalidated settings from a single source: flags, environment or file.

use std::path::PathBuf;

use clap::builder::BoolishValueParser;
use krakend_settings::{choice, texts, yes_or_no};
use serde::Deserialize;

use super::{HttpsMode, TimersProfile};
use crate::log::LogFormat;

/// Settings from one source: a file, the environment or flags. Every key is optional.
#[derive(Clone, Debug, Default, Deserialize, clap::Args)]
#[serde(deny_unknown_fields, default)]
#[command(
    next_help_heading = "Manager settings (also in the settings file, as data_dir, and the environment, as KRAKEND_CM_DATA_DIR)"
)]
pub struct PartialSettings {
    /// This manager's display name [default: the host name]
    #[arg(long)]
    pub name: Option<String>,
    /// Directory for persistent data: log, state and keys [default: /var/lib/krakend-cluster-manager]
    #[arg(long, value_name = "DIR")]
    pub data_dir: Option<PathBuf>,
    /// Listen address for all ports [default: 0.0.0.0; [::] on an IPv6-only machine]
    #[arg(long, value_name = "ADDRESS")]
    pub listen: Option<String>,
    /// Listen address for the web interface and HTTP API [default: LISTEN:9897]
    #[arg(long, value_name = "HOST:PORT")]
    pub listen_http: Option<String>,
    /// Listen address for node connections (TCP) and gossip (UDP) [default: LISTEN:7000]
    #[arg(long, value_name = "HOST:PORT")]
    pub listen_nodes: Option<String>,
    /// Listen address for connections from other managers [default: LISTEN:7001]
    #[arg(long, value_name = "HOST:PORT")]
    pub listen_managers: Option<String>,
    /// Listen address for the unauthenticated DNS server (UDP and TCP) from which load balancers discover the nodes that take
    /// traffic [default: none]
    #[arg(long, value_name = "HOST:PORT")]
    pub listen_dns: Option<String>,
    /// Host name or address to advertise to nodes and other managers [default: the host name, or the listen address]
    #[arg(long, value_name = "HOST")]
    pub advertise: Option<String>,
    /// Manager port addresses (7001) of the managers that form the group, including this one, separated by commas [default: only
    /// this manager]
    #[arg(long, value_name = "HOST:PORT")]
    #[serde(deserialize_with = "texts")]
    pub peers: Option<Vec<String>>,
    /// Number of --peers that must be up to form the group; only applies to the initial bootstrap [default: 1]
    #[arg(long, value_name = "NUMBER")]
    pub bootstrap_expect: Option<usize>,
    /// Node port addresses (7000) of managers in an existing group to join, separated by commas; create the required join token
    /// with `managers add` on one of them
    #[arg(long, value_name = "HOST:PORT")]
    #[serde(deserialize_with = "texts")]
    pub join: Option<Vec<String>>,
    /// File with the join token for --join [default: /etc/krakend/manager-join-token]
    #[arg(long, value_name = "FILE")]
    pub join_token_file: Option<PathBuf>,
    /// Seconds for which a new manager must be caught up before it becomes a voter [default: 10]
    #[arg(long, value_name = "SECONDS")]
    pub promote_after_s: Option<u64>,
    /// Seconds after which an unresponsive manager is removed, subject to --min-voters; 0 disables removal [default: 86400, a day]
    #[arg(long, value_name = "SECONDS")]
    pub dead_manager_after_s: Option<u64>,
    /// Minimum number of voters that must remain after a dead manager is removed [default: 3]
    #[arg(long, value_name = "NUMBER")]
    pub min_voters: Option<usize>,
    /// File with the group secret, or with several secrets, one per line and newest first [default: DATA_DIR/group-secret]
    #[arg(long, value_name = "FILE")]
    pub secret_file: Option<PathBuf>,
    /// File with the key for verifying licences [default: a key derived from the group secret]
    #[arg(long, value_name = "FILE")]
    pub license_key_file: Option<PathBuf>,
    /// File with the initial admin token for a new group [default: a token is generated in DATA_DIR/admin-token]
    #[arg(long, value_name = "FILE")]
    pub admin_token_file: Option<PathBuf>,
    /// File with a licence to install, unless the group's licence is valid for at least as long [default: none]
    #[arg(long, value_name = "FILE")]
    pub license_file: Option<PathBuf>,
    /// File with a secret that nodes use to join a fleet, or a directory with one such file per fleet, named after the fleet; can
    /// be repeated [default: none]
    #[arg(long, value_name = "[FLEET=]FILE")]
    #[serde(deserialize_with = "texts")]
    pub join_secret_file: Option<Vec<String>>,
    /// File with an operator token that is restricted to a fleet, or a directory as for --join-secret-file; can be repeated
    /// [default: none]
    #[arg(long, value_name = "[FLEET=]FILE")]
    #[serde(deserialize_with = "texts")]
    pub fleet_token_file: Option<Vec<String>>,
    /// Has no effect: a token of `fleet_token_file` sees no other fleet [default: true]
    #[arg(long, value_parser = BoolishValueParser::new())]
    #[serde(deserialize_with = "yes_or_no")]
    pub fleet_token_isolated: Option<bool>,
    /// auto serves plain HTTP only to loopback and --trusted-proxies; off serves it to every client, for a network that encrypts by itself
    /// [default: auto, once the feature level is 15]
    #[arg(long, ignore_case = true)]
    #[serde(deserialize_with = "choice")]
    pub https: Option<HttpsMode>,
    /// File with the certificate chain for HTTPS, in PEM; reloaded when it changes
    #[arg(long, value_name = "FILE")]
    pub https_certificate_file: Option<PathBuf>,
    /// File with the private key of --https-certificate-file, in PEM
    #[arg(long, value_name = "FILE")]
    pub https_key_file: Option<PathBuf>,
    /// Addresses or networks (10.0.0.0/8) of proxies in front of the dashboard and API, separated by commas; they may use plain HTTP, and their X-Forwarded-For
    /// header determines the client address for the audit trail and for limiting token guessing [default: none]
    #[arg(long, value_name = "ADDRESS")]
    #[serde(deserialize_with = "texts")]
    pub trusted_proxies: Option<Vec<String>>,
    /// Timeouts between managers: lan (round trips up to 250 ms) or wan (up to 500 ms); must be the same on all managers [default: lan]
    #[arg(long, ignore_case = true)]
    #[serde(deserialize_with = "choice")]
    pub timers: Option<TimersProfile>,
    /// Seconds after which an unreachable node is marked down and its seat is freed [default: 60]
    #[arg(long, value_name = "SECONDS")]
    pub grace_s: Option<u64>,
    /// Seconds for which nodes stay in DNS after most of their fleet fell silent together; 0 removes them when they are down [default: 3600]
    #[arg(long, value_name = "SECONDS")]
    pub cut_off_hold_s: Option<u64>,
    /// Seconds after which a node that is down is removed [default: 259200, three days]
    #[arg(long, value_name = "SECONDS")]
    pub reap_s: Option<u64>,
    /// Seconds for which a node keeps the licence's limits without contact with a manager [default: 604800, seven days]
    #[arg(long, value_name = "SECONDS")]
    pub lease_s: Option<u64>,
    /// Lifetime of manager and node certificates, in seconds; they are renewed after two thirds of it [default: 2592000, 30 days]
    #[arg(long, value_name = "SECONDS")]
    pub certificate_life_s: Option<u64>,
    /// Existing directory into which the leader writes scheduled backups [default: `backups` in the data directory, with at most a tenth of its disk]
    #[arg(long, value_name = "DIR")]
    pub backup_dir: Option<PathBuf>,
    /// Time between backups, for example 15m or 24h [default: 1h]
    #[arg(long, value_name = "TIME")]
    pub backup_every: Option<String>,
    /// Number of backups to retain; the oldest are deleted [default: 24]
    #[arg(long, value_name = "NUMBER")]
    pub backup_keep: Option<usize>,
    /// Public key from `age-keygen` to which scheduled backups are encrypted; can be repeated [default: they are not encrypted]
    #[arg(long, value_name = "KEY")]
    #[serde(deserialize_with = "texts")]
    pub backup_recipients: Option<Vec<String>>,
    /// Size limit of a configuration, in bytes [default: 16777216, which is 16 MiB, the maximum]
    #[arg(long, value_name = "BYTES")]
    pub max_document_bytes: Option<usize>,
    /// Minimum free bytes on the data directory's disk; below this the group rejects writes [default: 512 MiB, or 5 % of the disk
    /// if that is less]
    #[arg(long, value_name = "BYTES")]
    pub disk_reserve_bytes: Option<u64>,
    /// Bytes of Raft log after which a manager writes a snapshot [default: 67108864, 64 MiB]
    #[arg(long, value_name = "BYTES")]
    pub raft_snapshot_threshold_bytes: Option<u64>,
    /// Maximum time between snapshots, for example 1m [default: 6h]
    #[arg(long, value_name = "TIME")]
    pub raft_snapshot_interval: Option<String>,
    /// Number of log entries to retain after a snapshot; a manager that lags further behind receives the whole snapshot [default:
    /// 100000]
    #[arg(long, value_name = "NUMBER")]
    pub raft_trailing_logs: Option<u64>,
    /// Bytes of log to retain after a snapshot, at most a sixteenth of the disk [default: 67108864, 64 MiB]
    #[arg(long, value_name = "BYTES")]
    pub raft_trailing_bytes: Option<u64>,
    /// Size limit of the stored statistics, in bytes; beyond it the oldest are dropped. The leader's value applies, and cuts
    /// existing history only after `budget confirm` [default: what the managers' memory and disks allow, at most 768 MiB]
    #[arg(long, value_name = "BYTES")]
    pub statistics_max_bytes: Option<u64>,
    /// Memory that this manager may use, in bytes, which bounds the state's budget [default: the limit of its container or
    /// service, or the machine's memory]
    #[arg(long, value_name = "BYTES")]
    pub memory_limit_bytes: Option<u64>,
    /// Number of newest versions per fleet whose documents are retained, in addition to versions that nodes serve. The leader's
    /// value applies [default: 100]
    #[arg(long, value_name = "NUMBER")]
    pub keep_versions: Option<u32>,
    /// http:// or https:// URL that accepts InfluxDB's line protocol, including its query string (/api/v2/write?org=..&bucket=..)
    /// [default: none]
    #[arg(long, value_name = "URL")]
    pub influx_url: Option<String>,
    /// PEM file with the CA certificates to verify --influx-url [default: the system's trusted certificates]
    #[arg(long, value_name = "FILE")]
    pub influx_ca_file: Option<PathBuf>,
    /// File with the token for --influx-url, reread on each use [default: none is sent]
    #[arg(long, value_name = "FILE")]
    pub influx_token_file: Option<PathBuf>,
    /// Interval at which completed minutes of statistics are sent to --influx-url, for example 60s [default: 10s]
    #[arg(long, value_name = "TIME")]
    pub influx_every: Option<String>,
    /// Percentage of failed requests (status 500 and above) in a fleet that raises an alarm; 0 disables the alarm [default: 5]
    #[arg(long, value_name = "PERCENT")]
    pub alarm_error_percent: Option<f64>,
    /// Like --alarm-error-percent, for a single endpoint, node or backend [default: 25]
    #[arg(long, value_name = "PERCENT")]
    pub alarm_error_percent_each: Option<f64>,
    /// Minimum number of recent failures for an error rate alarm [default: 10]
    #[arg(long, value_name = "NUMBER")]
    pub alarm_min_errors: Option<u64>,
    /// Number of unexpected gateway restarts within ten minutes that raises an alarm; 0 disables the alarm [default: 3]
    #[arg(long, value_name = "NUMBER")]
    pub alarm_gateway_restarts: Option<u64>,
    /// Serve /metrics without a token [default: false]
    #[arg(long, value_parser = BoolishValueParser::new())]
    #[serde(deserialize_with = "yes_or_no")]
    pub metrics_open: Option<bool>,
    /// File with a token that may read /metrics and nothing else [default: none]
    #[arg(long, value_name = "FILE")]
    pub metrics_token_file: Option<PathBuf>,
    /// Log format: text or json [default: text]
    #[arg(long, ignore_case = true)]
    #[serde(deserialize_with = "choice")]
    pub log_format: Option<LogFormat>,
    /// Log level: error, warn, info, debug, trace (or KrakenD's level names), or a list of target=level [default: info]
    #[arg(long, value_name = "LEVEL")]
    pub log_level: Option<String>,
}

impl PartialSettings {
    pub(super) fn or(self, other: Self) -> Self {
        Self {
            name: self.name.or(other.name),
            data_dir: self.data_dir.or(other.data_dir),
            listen: self.listen.or(other.listen),
            listen_http: self.listen_http.or(other.listen_http),
            listen_nodes: self.listen_nodes.or(other.listen_nodes),
            listen_managers: self.listen_managers.or(other.listen_managers),
            listen_dns: self.listen_dns.or(other.listen_dns),
            advertise: self.advertise.or(other.advertise),
            peers: self.peers.or(other.peers),
            bootstrap_expect: self.bootstrap_expect.or(other.bootstrap_expect),
            join: self.join.or(other.join),
            join_token_file: self.join_token_file.or(other.join_token_file),
            promote_after_s: self.promote_after_s.or(other.promote_after_s),
            dead_manager_after_s: self.dead_manager_after_s.or(other.dead_manager_after_s),
            min_voters: self.min_voters.or(other.min_voters),
            secret_file: self.secret_file.or(other.secret_file),
            license_key_file: self.license_key_file.or(other.license_key_file),
            admin_token_file: self.admin_token_file.or(other.admin_token_file),
            license_file: self.license_file.or(other.license_file),
            join_secret_file: self.join_secret_file.or(other.join_secret_file),
            fleet_token_file: self.fleet_token_file.or(other.fleet_token_file),
            fleet_token_isolated: self.fleet_token_isolated.or(other.fleet_token_isolated),
            https: self.https.or(other.https),
            https_certificate_file: self.https_certificate_file.or(other.https_certificate_file),
            https_key_file: self.https_key_file.or(other.https_key_file),
            trusted_proxies: self.trusted_proxies.or(other.trusted_proxies),
            timers: self.timers.or(other.timers),
            grace_s: self.grace_s.or(other.grace_s),
            cut_off_hold_s: self.cut_off_hold_s.or(other.cut_off_hold_s),
            reap_s: self.reap_s.or(other.reap_s),
            lease_s: self.lease_s.or(other.lease_s),
            certificate_life_s: self.certificate_life_s.or(other.certificate_life_s),
            backup_dir: self.backup_dir.or(other.backup_dir),
            backup_every: self.backup_every.or(other.backup_every),
            backup_keep: self.backup_keep.or(other.backup_keep),
            backup_recipients: self.backup_recipients.or(other.backup_recipients),
            max_document_bytes: self.max_document_bytes.or(other.max_document_bytes),
            disk_reserve_bytes: self.disk_reserve_bytes.or(other.disk_reserve_bytes),
            raft_snapshot_threshold_bytes: (self.raft_snapshot_threshold_bytes)
                .or(other.raft_snapshot_threshold_bytes),
            raft_snapshot_interval: self.raft_snapshot_interval.or(other.raft_snapshot_interval),
            raft_trailing_logs: self.raft_trailing_logs.or(other.raft_trailing_logs),
            raft_trailing_bytes: self.raft_trailing_bytes.or(other.raft_trailing_bytes),
            statistics_max_bytes: self.statistics_max_bytes.or(other.statistics_max_bytes),
            memory_limit_bytes: self.memory_limit_bytes.or(other.memory_limit_bytes),
            keep_versions: self.keep_versions.or(other.keep_versions),
            influx_url: self.influx_url.or(other.influx_url),
            influx_ca_file: self.influx_ca_file.or(other.influx_ca_file),
            influx_token_file: self.influx_token_file.or(other.influx_token_file),
            influx_every: self.influx_every.or(other.influx_every),
            alarm_error_percent: self.alarm_error_percent.or(other.alarm_error_percent),
            alarm_error_percent_each: (self.alarm_error_percent_each)
                .or(other.alarm_error_percent_each),
            alarm_min_errors: self.alarm_min_errors.or(other.alarm_min_errors),
            alarm_gateway_restarts: self.alarm_gateway_restarts.or(other.alarm_gateway_restarts),
            metrics_token_file: self.metrics_token_file.or(other.metrics_token_file),
            metrics_open: self.metrics_open.or(other.metrics_open),
            log_format: self.log_format.or(other.log_format),
            log_level: self.log_level.or(other.log_level),
        }
    }
}
