//! The node's settings, all of which are read here. A flag takes precedence over the environment (`KRAKEND_NODE_<KEY>`), and the
//! environment over the file.

mod labels;
mod load;
mod proxy;
#[cfg(test)]
mod tests;
mod variables;

pub(crate) use load::GOSSIP_PORT;

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::num::{NonZeroU32, NonZeroUsize};
use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::builder::BoolishValueParser;
use krakend_gateway::samples::{SampleDetail, SampleOptions};
use krakend_settings::{bind_address, choice, socket_address, texts, yes_or_no};
use serde::Deserialize;
use zeroize::Zeroizing;

use crate::log::LogFormat;
use crate::runtime::{EngineSelection, LimitSettings};

pub use krakend_settings::{InvalidSettingsError, SettingsError};

/// Detail of the samples of failed and slow requests.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum SampleChoice {
    /// Paths and client addresses too
    Full,
    /// Route patterns instead of paths, and no client addresses
    Routes,
    /// No samples; backend failures are still counted
    Off,
}

impl From<SampleChoice> for SampleDetail {
    fn from(choice: SampleChoice) -> Self {
        match choice {
            SampleChoice::Full => Self::Full,
            SampleChoice::Routes => Self::Routes,
            SampleChoice::Off => Self::Off,
        }
    }
}

/// Which gateway to run.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum GatewayChoice {
    /// The engine that the fleet was switched to, if any; otherwise the KrakenD binary if it is installed, or else the embedded
    /// engine
    Auto,
    /// The KrakenD binary
    Krakend,
    /// The engine built into this program
    Embedded,
}

impl GatewayChoice {
    /// Converts the choice into an engine selection, using `krakend_bin` as the binary if it is given.
    pub fn with_binary(self, krakend_bin: Option<&Path>) -> EngineSelection {
        match self {
            Self::Auto => EngineSelection::Auto,
            Self::Embedded => EngineSelection::Embedded,
            Self::Krakend => {
                let binary = krakend_bin.unwrap_or(Path::new("krakend"));
                EngineSelection::Krakend(binary.to_path_buf())
            }
        }
    }
}

/// Reads `trusted_proxies`. `None` if it is not set, and no network for the word `none`.
pub(crate) fn parse_trusted_proxies(
    texts: &[String],
) -> Result<Option<Vec<krakend_forwarded::IpNet>>, krakend_settings::SettingsError> {
    match texts {
        [] => Ok(None),
        [word] if word.trim().is_empty() => Ok(None),
        [word] if word.trim().eq_ignore_ascii_case("none") => Ok(Some(Vec::new())),
        _ => parse_networks("trusted_proxies", texts).map(Some),
    }
}

/// Reads the setting `key`. Each text may hold several networks, separated by commas or blanks.
pub(crate) fn parse_networks(
    key: &'static str,
    texts: &[String],
) -> Result<Vec<krakend_forwarded::IpNet>, krakend_settings::SettingsError> {
    let items = texts
        .iter()
        .flat_map(|it| it.split([',', ' ']))
        .filter(|it| !it.trim().is_empty());
    let invalid =
        |text| load::invalid_value(key, text, "use addresses or networks such as 10.0.0.0/8");
    items
        .map(|text| krakend_forwarded::parse_network(text.trim()).ok_or_else(|| invalid(text)))
        .collect()
}

/// Settings from one source: a file, the environment or flags. Every key is optional.
#[derive(Clone, Debug, Default, Deserialize, clap::Args)]
#[serde(deny_unknown_fields, default)]
pub struct PartialSettings {
    /// Addresses (host:port) of one or more managers (7000/tcp); names are resolved on each attempt. If unset, the node runs
    /// standalone
    #[arg(long, value_name = "HOST:PORT")]
    #[serde(deserialize_with = "texts")]
    pub seed: Option<Vec<String>>,
    /// Directory for the node's identity, lease, last good configuration and unsent statistics; each node needs its own [default:
    /// /var/lib/krakend-node]
    #[arg(long, value_name = "DIR")]
    pub data_dir: Option<PathBuf>,
    /// File with the join token, which is only read for enrolment [default: /etc/krakend/join-token]
    #[arg(long, value_name = "FILE")]
    pub join_token_file: Option<PathBuf>,
    /// File with the fleet's join secret, which is used in place of a join token [default: none]
    #[arg(long, value_name = "FILE")]
    pub join_secret_file: Option<PathBuf>,
    /// Treat every stop as permanent, as for a pod: the node frees its seat and is removed from the node lists [default: false]
    #[arg(long, value_parser = BoolishValueParser::new())]
    #[serde(deserialize_with = "yes_or_no")]
    pub ephemeral: Option<bool>,
    /// Name to show on the dashboard [default: the host name]
    #[arg(long)]
    pub name: Option<String>,
    /// Labels for selecting canaries and finding nodes, such as zone=ams,rack=r12 [default: none]
    #[arg(long, value_name = "KEY=VALUE")]
    #[serde(deserialize_with = "labels::deserialize")]
    pub labels: Option<Vec<String>>,
    /// Value for ${NAME} in versions that were published with variables; can be repeated [default: none]
    #[arg(long, value_name = "NAME=VALUE")]
    #[serde(deserialize_with = "variables::deserialize")]
    pub variables: Option<Vec<String>>,
    /// Directory with one file for each ${secret:NAME} [default: systemd's credentials directory]
    #[arg(long, value_name = "DIR")]
    pub secrets_dir: Option<PathBuf>,
    /// Proxy for all connections to managers, such as http://proxy:3128 (CONNECT) or socks5://proxy:1080; a URL with a password
    /// is not accepted as a flag [default: none]
    #[arg(long, value_name = "URL")]
    pub manager_proxy: Option<String>,
    /// Gossip with the managers and the other nodes; turn it off where UDP does not pass between them [default: true]
    #[arg(long, value_parser = BoolishValueParser::new())]
    #[serde(deserialize_with = "yes_or_no")]
    pub gossip: Option<bool>,
    /// Listen address for gossip (UDP) [default: 0.0.0.0:7000]
    #[arg(long, value_name = "IP:PORT", value_parser = bind_address)]
    #[serde(deserialize_with = "socket_address")]
    pub gossip_listen: Option<SocketAddr>,
    /// Gossip address (host:port) to advertise to other members [default: the local address that is used to reach the managers]
    #[arg(long, value_name = "HOST:PORT")]
    pub gossip_advertise: Option<String>,
    /// Listen address for the rate limits that a fleet shares (UDP) [default: gossip's IP address with port 7002, or with a free port if gossip's is not 7000]
    #[arg(long, value_name = "IP:PORT", value_parser = bind_address)]
    #[serde(deserialize_with = "socket_address")]
    pub limits_listen: Option<SocketAddr>,
    /// Gateway engine to run [default: auto]
    #[arg(long, ignore_case = true)]
    #[serde(deserialize_with = "choice")]
    pub gateway: Option<GatewayChoice>,
    /// Path to the KrakenD binary [default: krakend on the PATH]
    #[arg(long, value_name = "FILE")]
    pub krakend_bin: Option<PathBuf>,
    /// The gateway's public address, overriding the configuration [default: its `listen_ip` and `port`, or port 8080 on every IPv4
    /// and IPv6 address]
    #[arg(long, value_name = "IP:PORT", value_parser = bind_address)]
    #[serde(deserialize_with = "socket_address")]
    pub listen: Option<SocketAddr>,
    /// krakend.json to serve until the fleet has a version; a standalone node always serves this file
    #[arg(long, value_name = "FILE")]
    pub config: Option<PathBuf>,
    /// Let an ephemeral node serve --config before a manager has responded, although that file may be outdated [default: false]
    #[arg(long, value_parser = BoolishValueParser::new())]
    #[serde(deserialize_with = "yes_or_no")]
    pub config_fallback: Option<bool>,
    /// Listen address for /livez, /readyz, /metrics, /v1/status and /v1/members; keep it on loopback, because it is unauthenticated
    /// [default: 127.0.0.1:7080]
    #[arg(long, value_name = "IP:PORT", value_parser = bind_address)]
    #[serde(deserialize_with = "socket_address")]
    pub api_listen: Option<SocketAddr>,
    /// Listen address for HAProxy's agent-check (TCP), which reports whether this node takes traffic [default: none]
    #[arg(long, value_name = "IP:PORT", value_parser = bind_address)]
    #[serde(deserialize_with = "socket_address")]
    pub agent_check: Option<SocketAddr>,
    /// Statistics sampling period, in seconds; must divide 60 [default: 10]
    #[arg(long, value_name = "SECONDS")]
    pub sample_period_s: Option<u64>,
    /// Seconds for which the node reports not ready and keeps serving before it stops, so that load balancers can remove it
    /// [default: 5, or 0 without a seed]
    #[arg(long, value_name = "SECONDS")]
    pub shutdown_delay_s: Option<u64>,
    /// Seconds to wait for open requests to finish when the node stops [default: 30]
    #[arg(long, value_name = "SECONDS")]
    pub shutdown_grace_s: Option<u64>,
    /// Number of threads that serve requests, at most 1024; a real KrakenD is not affected [default: one for each available CPU core]
    #[arg(long, value_name = "NUMBER")]
    pub threads: Option<NonZeroUsize>,
    /// Maximum number of concurrent client connections; further clients get 503 [default: 10000]
    #[arg(long, value_name = "NUMBER")]
    pub max_connections: Option<NonZeroUsize>,
    /// Maximum size of a request or response body that the embedded gateway buffers [default: 67108864]
    #[arg(long, value_name = "BYTES")]
    pub max_body_bytes: Option<NonZeroUsize>,
    /// Memory limit for the buffers of all requests; requests beyond it get 503 [default: 536870912, at most a third of a
    /// container's memory]
    #[arg(long, value_name = "BYTES")]
    pub max_buffer_bytes: Option<NonZeroUsize>,
    /// Memory limit for all caches together; beyond it the largest evicts [default: a sixth of a container's memory]
    #[arg(long, value_name = "BYTES")]
    pub max_cache_bytes: Option<NonZeroUsize>,
    /// Timeout in seconds for a client that stops reading its response or sending its request body [default: 60]
    #[arg(long, value_name = "SECONDS")]
    pub send_timeout_s: Option<NonZeroU32>,
    /// Seconds for which a backend's last known addresses are used while DNS is down [default: 86400]
    #[arg(long, value_name = "SECONDS")]
    pub dns_max_stale_s: Option<u32>,
    /// Addresses or networks of the load balancers that use the PROXY protocol, such as 10.0.0.0/8 [default: none]
    #[arg(long, value_name = "NETWORKS")]
    #[serde(deserialize_with = "texts")]
    pub proxy_protocol_from: Option<Vec<String>>,
    /// Addresses or networks of the proxies that may name a client's address, or `none`, unless the configuration's router lists its own
    #[arg(long, value_name = "NETWORKS")]
    #[serde(deserialize_with = "texts")]
    pub trusted_proxies: Option<Vec<String>>,
    /// Detail of the samples of failed and slow requests: full, routes (no paths or client addresses), or off [default: full]
    #[arg(long, ignore_case = true)]
    #[serde(deserialize_with = "choice")]
    pub request_samples: Option<SampleChoice>,
    /// Duration from which a successful request is sampled as slow, in milliseconds [default: 1000]
    #[arg(long, value_name = "MILLISECONDS")]
    pub slow_request_ms: Option<NonZeroU32>,
    /// Maximum delay between attempts to join, in seconds [default: 5]
    #[arg(long, value_name = "SECONDS")]
    pub retry_max_s: Option<u64>,
    /// Log format: text or json [default: text]
    #[arg(long, ignore_case = true)]
    #[serde(deserialize_with = "choice")]
    pub log_format: Option<LogFormat>,
    /// Log level: error, warn, info, debug (or KrakenD's level names), or a list of target=level [default: info]
    #[arg(long, value_name = "LEVEL")]
    pub log_level: Option<String>,
}

/// The effective settings, merged and validated, with defaults filled in.
#[derive(Clone)]
pub struct NodeSettings {
    pub seeds: Vec<String>,
    pub data_dir: PathBuf,
    pub join_token_file: PathBuf,
    /// The join token from the environment, which takes precedence over `join_token_file`.
    pub join_token: Option<Zeroizing<String>>,
    pub join_secret_file: Option<PathBuf>,
    /// The join secret from the environment, which takes precedence over `join_secret_file`.
    pub join_secret: Option<Zeroizing<String>>,
    pub ephemeral: bool,
    pub config_fallback: bool,
    /// Whether `/__debug/` is enabled, which `run -d` does.
    pub opens_debug_endpoint: bool,
    pub name: String,
    pub labels: BTreeMap<String, String>,
    pub variables: BTreeMap<String, String>,
    pub secrets_dir: Option<PathBuf>,
    pub dialer: crate::cluster::NodeDialer,
    pub gossip: bool,
    pub gossip_listen: SocketAddr,
    pub limits_listen: Option<SocketAddr>,
    pub gossip_advertise: Option<String>,
    pub gateway: GatewayChoice,
    pub krakend_bin: Option<PathBuf>,
    pub listen: Option<SocketAddr>,
    pub config: Option<PathBuf>,
    pub api_listen: SocketAddr,
    pub agent_check: Option<SocketAddr>,
    pub sample_period: Duration,
    pub shutdown_delay: Duration,
    pub shutdown_grace: Duration,
    pub limits: LimitSettings,
    pub proxy_protocol_from: Vec<krakend_forwarded::IpNet>,
    /// `None` if the setting is absent, and empty if it trusts nobody.
    pub trusted_proxies: Option<Vec<krakend_forwarded::IpNet>>,
    pub request_samples: SampleOptions,
    pub retry_max: Duration,
    pub log_format: LogFormat,
    pub log_level: String,
    /// Warnings about settings that were given but have no effect.
    pub warnings: Vec<String>,
}
