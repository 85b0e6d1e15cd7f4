//! The unvalidated settings from a single source: flags, environment or file.

use std::path::PathBuf;

use clap::builder::BoolishValueParser;
use krakend_settings::{choice, texts, yes_or_no};
use serde::Deserialize;

use super::{HttpsMode, TimersProfile};
use crate::log::LogFormat;

/// Settings as a file, the environment or flags give them; every key may be missing.
#[derive(Clone, Debug, Default, Deserialize, clap::Args)]
#[serde(deny_unknown_fields, default)]
#[command(
    next_help_heading = "Manager settings (also in the settings file, as data_dir, and the environment, as KRAKEND_CM_DATA_DIR)"
)]
pub struct PartialSettings {
    /// This manager's display name [default: the host's name]
    #[arg(long)]
    pub name: Option<String>,
    /// Directory for all that must survive a restart: log, state, keys [default: /var/lib/krakend-cluster-manager]
    #[arg(long, value_name = "DIR")]
    pub data_dir: Option<PathBuf>,
    /// Address on which all ports listen [default: 0.0.0.0; [::] on a machine that has IPv6 alone]
    #[arg(long, value_name = "ADDRESS")]
    pub listen: Option<String>,
    /// Where web interface and HTTP API listen [default: LISTEN:9897]
    #[arg(long, value_name = "HOST:PORT")]
    pub listen_http: Option<String>,
    /// Where nodes connect (TCP) and gossip (UDP) [default: LISTEN:7000]
    #[arg(long, value_name = "HOST:PORT")]
    pub listen_nodes: Option<String>,
    /// Where the other managers connect [default: LISTEN:7001]
    #[arg(long, value_name = "HOST:PORT")]
    pub listen_managers: Option<String>,
    /// Where balancers ask by DNS (UDP and TCP) which nodes take traffic; it has no authentication [default: none]
    #[arg(long, value_name = "HOST:PORT")]
    pub listen_dns: Option<String>,
    /// Host or address at which others reach this manager [default: the host's name, or the listen address]
    #[arg(long, value_name = "HOST")]
    pub advertise: Option<String>,
    /// Managers that form the group together, this one included, by their manager ports (7001) and separated by commas
    /// [default: this one alone]
    #[arg(long, value_name = "HOST:PORT")]
    #[serde(deserialize_with = "texts")]
    pub peers: Option<Vec<String>>,
    /// How many of --peers must be up before they form the group, which happens once [default: 1]
    #[arg(long, value_name = "NUMBER")]
    pub bootstrap_expect: Option<usize>,
    /// Managers whose group this new one joins, by their node ports (7000) and separated by commas; `managers add` on one of them
    /// makes the join token that it needs
    #[arg(long, value_name = "HOST:PORT")]
    #[serde(deserialize_with = "texts")]
    pub join: Option<Vec<String>>,
    /// File with the join token for --join [default: /etc/krakend/manager-join-token]
    #[arg(long, value_name = "FILE")]
    pub join_token_file: Option<PathBuf>,
    /// Seconds for which a new manager must be caught up before it becomes a voter [default: 10]
    #[arg(long, value_name = "SECONDS")]
    pub promote_after_s: Option<u64>,
    /// Seconds of silence after which a dead manager is removed, as --min-voters allows; 0: never [default: 86400, a day]
    #[arg(long, value_name = "SECONDS")]
    pub dead_manager_after_s: Option<u64>,
    /// Voters that must remain after a dead manager is removed [default: 3]
    #[arg(long, value_name = "NUMBER")]
    pub min_voters: Option<usize>,
    /// File with the group secret, or with several on lines of their own, the newest first [default: DATA_DIR/group-secret]
    #[arg(long, value_name = "FILE")]
    pub secret_file: Option<PathBuf>,
    /// File with the key that licences are verified with [default: one that derives from the group secret]
    #[arg(long, value_name = "FILE")]
    pub license_key_file: Option<PathBuf>,
    /// File with the token that a new group gets as its first admin token [default: one is made, in DATA_DIR/admin-token]
    #[arg(long, value_name = "FILE")]
    pub admin_token_file: Option<PathBuf>,
    /// File with a licence, which is installed unless the group has one that lasts as long [default: none]
    #[arg(long, value_name = "FILE")]
    pub license_file: Option<PathBuf>,
    /// File with a secret by which nodes join a fleet, or a directory with one such file for each fleet, named after it; can be
    /// repeated [default: none]
    #[arg(long, value_name = "[FLEET=]FILE")]
    #[serde(deserialize_with = "texts")]
    pub join_secret_file: Option<Vec<String>>,
    /// File with an operator token that is bound to a fleet, or a directory as for --join-secret-file; can be repeated [default: none]
    #[arg(long, value_name = "[FLEET=]FILE")]
    #[serde(deserialize_with = "texts")]
    pub fleet_token_file: Option<Vec<String>>,
    /// off, or auto for HTTPS with a certificate that the group's authority signs [default: off]
    #[arg(long, ignore_case = true)]
    #[serde(deserialize_with = "choice")]
    pub https: Option<HttpsMode>,
    /// File with the certificate chain for HTTPS, in PEM; reloaded when it changes
    #[arg(long, value_name = "FILE")]
    pub https_certificate_file: Option<PathBuf>,
    /// File with the private key of --https-certificate-file, in PEM
    #[arg(long, value_name = "FILE")]
    pub https_key_file: Option<PathBuf>,
    /// Proxies in front of the dashboard and API, as addresses or networks (10.0.0.0/8), separated by commas: a request comes from where
    /// their X-Forwarded-For says, for the audit trail and against guessed tokens [default: none]
    #[arg(long, value_name = "ADDRESS")]
    #[serde(deserialize_with = "texts")]
    pub trusted_proxies: Option<Vec<String>>,
    /// lan (one site) or wan (several): how long managers wait for each other; the same on all [default: lan]
    #[arg(long, ignore_case = true)]
    #[serde(deserialize_with = "choice")]
    pub timers: Option<TimersProfile>,
    /// Seconds after which a node that is unreachable counts as down, which frees its seat [default: 60]
    #[arg(long, value_name = "SECONDS")]
    pub grace_s: Option<u64>,
    /// Seconds after which a node that is down is removed [default: 259200, three days]
    #[arg(long, value_name = "SECONDS")]
    pub reap_s: Option<u64>,
    /// Seconds for which a node that reaches no manager keeps the licence's limits [default: 604800, seven days]
    #[arg(long, value_name = "SECONDS")]
    pub lease_s: Option<u64>,
    /// Lifetime of manager and node certificates, in seconds; they are renewed after two thirds [default: 2592000, 30 days]
    #[arg(long, value_name = "SECONDS")]
    pub certificate_life_s: Option<u64>,
    /// Directory into which the leader writes backups; it must exist [default: none are written]
    #[arg(long, value_name = "DIR")]
    pub backup_dir: Option<PathBuf>,
    /// Time between backups, for example 15m or 24h [default: 1h]
    #[arg(long, value_name = "TIME")]
    pub backup_every: Option<String>,
    /// How many backups are kept; the oldest are deleted [default: 24]
    #[arg(long, value_name = "NUMBER")]
    pub backup_keep: Option<usize>,
    /// Size limit of a configuration, in bytes [default: 16777216, which is 16 MiB, the maximum]
    #[arg(long, value_name = "BYTES")]
    pub max_document_bytes: Option<usize>,
    /// Bytes that must be free on the data directory's disk; with less the group takes no writes [default: 512 MiB, or 5 % of
    /// the disk if that is less]
    #[arg(long, value_name = "BYTES")]
    pub disk_reserve_bytes: Option<u64>,
    /// Bytes of Raft log after which a manager writes a snapshot [default: 67108864, 64 MiB]
    #[arg(long, value_name = "BYTES")]
    pub raft_snapshot_threshold_bytes: Option<u64>,
    /// Longest time between snapshots, for example 1m [default: 10m]
    #[arg(long, value_name = "TIME")]
    pub raft_snapshot_interval: Option<String>,
    /// Log entries that are kept behind a snapshot: a manager that missed more of them gets the whole snapshot [default: 100000]
    #[arg(long, value_name = "NUMBER")]
    pub raft_trailing_logs: Option<u64>,
    /// Bytes that statistics may take; beyond that the oldest are dropped. The leader's value counts [default: 805306368, 768 MiB]
    #[arg(long, value_name = "BYTES")]
    pub statistics_max_bytes: Option<u64>,
    /// How many of a fleet's newest versions keep their documents; those that nodes serve do as well. The leader's value counts
    /// [default: 100]
    #[arg(long, value_name = "NUMBER")]
    pub keep_versions: Option<u32>,
    /// http:// or https:// address that takes InfluxDB's line protocol, with its query (/api/v2/write?org=..&bucket=..) [default: none]
    #[arg(long, value_name = "URL")]
    pub influx_url: Option<String>,
    /// PEM file of the authorities that certify --influx-url [default: those that the machine trusts]
    #[arg(long, value_name = "FILE")]
    pub influx_ca_file: Option<PathBuf>,
    /// File with the token for --influx-url, read at each use [default: none is sent]
    #[arg(long, value_name = "FILE")]
    pub influx_token_file: Option<PathBuf>,
    /// How often finished minutes are sent to --influx-url, for example 60s [default: 10s]
    #[arg(long, value_name = "TIME")]
    pub influx_every: Option<String>,
    /// Per cent of a fleet's requests that fail (status 500 and above) at which an alarm is raised; 0: never [default: 1]
    #[arg(long, value_name = "PERCENT")]
    pub alarm_error_percent: Option<f64>,
    /// The same for one endpoint, for one node, and for the calls to one backend [default: 25]
    #[arg(long, value_name = "PERCENT")]
    pub alarm_error_percent_each: Option<f64>,
    /// Minimum number of recent failures for such an alarm [default: 5]
    #[arg(long, value_name = "NUMBER")]
    pub alarm_min_errors: Option<u64>,
    /// Unexpected restarts of a gateway within ten minutes at which an alarm is raised; 0: never [default: 3]
    #[arg(long, value_name = "NUMBER")]
    pub alarm_gateway_restarts: Option<u64>,
    /// Whether /metrics is read without a token [default: false]
    #[arg(long, value_parser = BoolishValueParser::new())]
    #[serde(deserialize_with = "yes_or_no")]
    pub metrics_open: Option<bool>,
    /// How log lines are written: text or json [default: text]
    #[arg(long, ignore_case = true)]
    #[serde(deserialize_with = "choice")]
    pub log_format: Option<LogFormat>,
    /// What is logged: error, warn, info, debug, trace (or KrakenD's names), or a list of target=level [default: info]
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
            https: self.https.or(other.https),
            https_certificate_file: self.https_certificate_file.or(other.https_certificate_file),
            https_key_file: self.https_key_file.or(other.https_key_file),
            trusted_proxies: self.trusted_proxies.or(other.trusted_proxies),
            timers: self.timers.or(other.timers),
            grace_s: self.grace_s.or(other.grace_s),
            reap_s: self.reap_s.or(other.reap_s),
            lease_s: self.lease_s.or(other.lease_s),
            certificate_life_s: self.certificate_life_s.or(other.certificate_life_s),
            backup_dir: self.backup_dir.or(other.backup_dir),
            backup_every: self.backup_every.or(other.backup_every),
            backup_keep: self.backup_keep.or(other.backup_keep),
            max_document_bytes: self.max_document_bytes.or(other.max_document_bytes),
            disk_reserve_bytes: self.disk_reserve_bytes.or(other.disk_reserve_bytes),
            raft_snapshot_threshold_bytes: (self.raft_snapshot_threshold_bytes)
                .or(other.raft_snapshot_threshold_bytes),
            raft_snapshot_interval: self.raft_snapshot_interval.or(other.raft_snapshot_interval),
            raft_trailing_logs: self.raft_trailing_logs.or(other.raft_trailing_logs),
            statistics_max_bytes: self.statistics_max_bytes.or(other.statistics_max_bytes),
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
            metrics_open: self.metrics_open.or(other.metrics_open),
            log_format: self.log_format.or(other.log_format),
            log_level: self.log_level.or(other.log_level),
        }
    }
}
