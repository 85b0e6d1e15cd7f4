//! The node's settings, all of which are read here. A flag takes precedence over the environment (`KRAKEND_NODE_<KEY>`), and the
//! environment over the file.

mod labels;
mod load;
#[cfg(test)]
mod tests;
mod variables;

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::num::{NonZeroU32, NonZeroUsize};
use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::builder::BoolishValueParser;
use krakend_settings::{bind_address, choice, socket_address, texts, yes_or_no};
use serde::Deserialize;
use zeroize::Zeroizing;

use crate::log::LogFormat;
use crate::runtime::{EngineSelection, LimitSettings};

pub use krakend_settings::{InvalidSettingsError, SettingsError};

/// Which gateway to run.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum GatewayChoice {
    /// The engine that the fleet was changed to; otherwise a real KrakenD where there is one, else the embedded engine
    Auto,
    /// A real KrakenD
    Krakend,
    /// The engine inside this program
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

/// Reads `proxy_protocol_from`. Each text may hold several networks, separated by commas or blanks.
pub(crate) fn parse_networks(
    texts: &[String],
) -> Result<Vec<krakend_gateway::TrustedNetwork>, krakend_settings::SettingsError> {
    let items = texts
        .iter()
        .flat_map(|it| it.split([',', ' ']))
        .filter(|it| !it.trim().is_empty());
    let invalid = |text| {
        load::invalid_value(
            "proxy_protocol_from",
            text,
            "use addresses or networks such as 10.0.0.0/8",
        )
    };
    items
        .map(|it| it.parse().map_err(|_| invalid(it)))
        .collect()
}

/// Settings as a file, the environment or flags give them; every key may be missing.
#[derive(Clone, Debug, Default, Deserialize, clap::Args)]
#[serde(deny_unknown_fields, default)]
pub struct PartialSettings {
    /// host:port of a manager or several (7000/tcp); names are resolved on each attempt. Without it the node stands alone
    #[arg(long, value_name = "HOST:PORT")]
    #[serde(deserialize_with = "texts")]
    pub seed: Option<Vec<String>>,
    /// Directory of identity, lease, last good configuration and waiting statistics; one for each node [default: /var/lib/krakend-node]
    #[arg(long, value_name = "DIR")]
    pub data_dir: Option<PathBuf>,
    /// File with the join token, which is read only to enrol [default: /etc/krakend/join-token]
    #[arg(long, value_name = "FILE")]
    pub join_token_file: Option<PathBuf>,
    /// File with the fleet's join secret, which is used in place of a join token [default: none]
    #[arg(long, value_name = "FILE")]
    pub join_secret_file: Option<PathBuf>,
    /// Whether the node is gone for good once it stops, like a pod: it frees its seat, and leaves the lists [default: false]
    #[arg(long, value_parser = BoolishValueParser::new())]
    #[serde(deserialize_with = "yes_or_no")]
    pub ephemeral: Option<bool>,
    /// Name to show on the dashboard [default: the host's name]
    #[arg(long)]
    pub name: Option<String>,
    /// Labels by which rollouts choose their canaries and people find nodes, such as zone=ams,rack=r12 [default: none]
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
    /// Address of gossip over UDP [default: 0.0.0.0:7000]
    #[arg(long, value_name = "IP:PORT", value_parser = bind_address)]
    #[serde(deserialize_with = "socket_address")]
    pub gossip_listen: Option<SocketAddr>,
    /// host:port at which others reach this node's gossip [default: this machine's address towards the managers]
    #[arg(long, value_name = "HOST:PORT")]
    pub gossip_advertise: Option<String>,
    /// Which gateway to run [default: auto]
    #[arg(long, ignore_case = true)]
    #[serde(deserialize_with = "choice")]
    pub gateway: Option<GatewayChoice>,
    /// The krakend program [default: the one on the PATH]
    #[arg(long, value_name = "FILE")]
    pub krakend_bin: Option<PathBuf>,
    /// The gateway's public address, overriding the configuration [default: its `listen_ip` and `port`, or port 8080 on every IPv4 and
    /// IPv6 address]
    #[arg(long, value_name = "IP:PORT", value_parser = bind_address)]
    #[serde(deserialize_with = "socket_address")]
    pub listen: Option<SocketAddr>,
    /// krakend.json to serve until the fleet has a version; alone, the one to serve
    #[arg(long, value_name = "FILE")]
    pub config: Option<PathBuf>,
    /// Whether an ephemeral node serves --config before a manager has answered; that file may be outdated [default: false]
    #[arg(long, value_parser = BoolishValueParser::new())]
    #[serde(deserialize_with = "yes_or_no")]
    pub config_fallback: Option<bool>,
    /// Address of /livez, /readyz, /metrics, /v1/status and /v1/members; keep it on loopback, it asks for no token [default: 127.0.0.1:7080]
    #[arg(long, value_name = "IP:PORT", value_parser = bind_address)]
    #[serde(deserialize_with = "socket_address")]
    pub api_listen: Option<SocketAddr>,
    /// Address on which balancers ask this node whether it takes traffic: HAProxy's agent-check (TCP) [default: none]
    #[arg(long, value_name = "IP:PORT", value_parser = bind_address)]
    #[serde(deserialize_with = "socket_address")]
    pub agent_check: Option<SocketAddr>,
    /// Seconds of one statistics sample; must divide 60 [default: 10]
    #[arg(long, value_name = "SECONDS")]
    pub sample_period_s: Option<u64>,
    /// Seconds for which the node reports not ready and keeps serving after SIGTERM, so that balancers can take it out [default: 0]
    #[arg(long, value_name = "SECONDS")]
    pub shutdown_delay_s: Option<u64>,
    /// Seconds that open requests have when the node stops [default: 30]
    #[arg(long, value_name = "SECONDS")]
    pub shutdown_grace_s: Option<u64>,
    /// Client connections that are served at once; further clients get 503 [default: 10000]
    #[arg(long, value_name = "NUMBER")]
    pub max_connections: Option<NonZeroUsize>,
    /// Largest request or response body that the embedded gateway buffers [default: 67108864]
    #[arg(long, value_name = "BYTES")]
    pub max_body_bytes: Option<NonZeroUsize>,
    /// Memory for the buffers of all requests; beyond it they get 503 [default: 536870912, at most a third of a container's memory]
    #[arg(long, value_name = "BYTES")]
    pub max_buffer_bytes: Option<NonZeroUsize>,
    /// Seconds for which a client may read nothing of its response, or send nothing of its body [default: 60]
    #[arg(long, value_name = "SECONDS")]
    pub send_timeout_s: Option<NonZeroU32>,
    /// Addresses or networks of the load balancers that speak the PROXY protocol, such as 10.0.0.0/8 [default: none]
    #[arg(long, value_name = "NETWORKS")]
    #[serde(deserialize_with = "texts")]
    pub proxy_protocol_from: Option<Vec<String>>,
    /// Longest pause between two attempts to join, in seconds [default: 5]
    #[arg(long, value_name = "SECONDS")]
    pub retry_max_s: Option<u64>,
    /// text or json [default: text]
    #[arg(long, ignore_case = true)]
    #[serde(deserialize_with = "choice")]
    pub log_format: Option<LogFormat>,
    /// error, warn, info, debug (or KrakenD's names), or a list of target=level [default: info]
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
    pub gossip_listen: SocketAddr,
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
    pub proxy_protocol_from: Vec<krakend_gateway::TrustedNetwork>,
    pub retry_max: Duration,
    pub log_format: LogFormat,
    pub log_level: String,
    /// Warnings about settings that were given but have no effect.
    pub warnings: Vec<String>,
}
