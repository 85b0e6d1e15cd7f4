//! Merges the settings from flags, environment and file, validates them, and fills in defaults.

use std::net::{Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::time::Duration;

use krakend_gateway::samples::{SampleDetail, SampleOptions};
use krakend_settings::{
    InvalidSettingsError, SettingsDiagnostics, SettingsError, SettingsSources, host_and_port,
    parse_list, strip_whitespace,
};
use zeroize::Zeroizing;

use super::{GatewayChoice, NodeSettings, PartialSettings, labels, proxy, variables};
use crate::listen::bindable_address;
use crate::log::LogFormat;
use crate::runtime::LimitSettings;

const SOURCES: SettingsSources = SettingsSources {
    program: "krakend-node",
    prefix: "KRAKEND_NODE_",
    file: "/etc/krakend/service.yml",
    other_variables: &["settings", "join_token", "join_secret"],
    secrets: &[
        ("join_token", "join_token_file"),
        ("join_secret", "join_secret_file"),
    ],
};
const JOIN_TOKEN: &str = "KRAKEND_NODE_JOIN_TOKEN";
const JOIN_SECRET: &str = "KRAKEND_NODE_JOIN_SECRET";
pub const GOSSIP_PORT: u16 = 7000;

impl NodeSettings {
    /// Reads and merges the settings. A file that the user named must exist; the default one may be missing.
    ///
    /// # Errors
    /// The error lists every invalid setting.
    pub fn load(
        flags: PartialSettings,
        environment: impl IntoIterator<Item = (String, String)>,
        file: Option<&Path>,
    ) -> Result<Self, InvalidSettingsError> {
        let mut diagnostics = SettingsDiagnostics::default();
        let (tokens, environment): (Vec<_>, Vec<_>) =
            environment.into_iter().partition(|it| it.0 == JOIN_TOKEN);
        let (secrets, environment): (Vec<_>, Vec<_>) =
            environment.into_iter().partition(|it| it.0 == JOIN_SECRET);
        let credentials = environment
            .iter()
            .find(|it| it.0 == "CREDENTIALS_DIRECTORY");
        let credentials = credentials.map(|it| PathBuf::from(&it.1));
        let from_file = SOURCES.read_file(file, &mut diagnostics);
        let from_environment = SOURCES.read_environment(environment, &mut diagnostics);
        diagnostics.value_or_default(proxy::check_flag(flags.manager_proxy.as_deref()));
        let merged = flags.or(from_environment).or(from_file);
        let mut settings = merged.resolve(&mut diagnostics);
        settings.secrets_dir = settings.secrets_dir.take().or(credentials);
        let mut tokens = tokens.into_iter().map(|it| Zeroizing::new(it.1));
        let token = tokens.next().map(|it| strip_whitespace(&it));
        settings.join_token = token.filter(|it| !it.is_empty());
        let mut secrets = secrets.into_iter().map(|it| Zeroizing::new(it.1));
        settings.join_secret = secrets.find(|it| !it.trim().is_empty());
        settings.warnings = std::mem::take(&mut diagnostics.warnings);
        diagnostics.finish(settings)
    }
}

impl PartialSettings {
    fn or(self, other: Self) -> Self {
        Self {
            seed: self.seed.or(other.seed),
            data_dir: self.data_dir.or(other.data_dir),
            join_token_file: self.join_token_file.or(other.join_token_file),
            join_secret_file: self.join_secret_file.or(other.join_secret_file),
            ephemeral: self.ephemeral.or(other.ephemeral),
            config_fallback: self.config_fallback.or(other.config_fallback),
            shutdown_delay_s: self.shutdown_delay_s.or(other.shutdown_delay_s),
            name: self.name.or(other.name),
            labels: self.labels.or(other.labels),
            // Variables are merged by name, and later entries win.
            variables: Some(
                [other.variables, self.variables]
                    .into_iter()
                    .flatten()
                    .flatten()
                    .collect(),
            ),
            secrets_dir: self.secrets_dir.or(other.secrets_dir),
            manager_proxy: self.manager_proxy.or(other.manager_proxy),
            gossip: self.gossip.or(other.gossip),
            gossip_listen: self.gossip_listen.or(other.gossip_listen),
            limits_listen: self.limits_listen.or(other.limits_listen),
            gossip_advertise: self.gossip_advertise.or(other.gossip_advertise),
            gateway: self.gateway.or(other.gateway),
            krakend_bin: self.krakend_bin.or(other.krakend_bin),
            listen: self.listen.or(other.listen),
            config: self.config.or(other.config),
            api_listen: self.api_listen.or(other.api_listen),
            agent_check: self.agent_check.or(other.agent_check),
            sample_period_s: self.sample_period_s.or(other.sample_period_s),
            shutdown_grace_s: self.shutdown_grace_s.or(other.shutdown_grace_s),
            threads: self.threads.or(other.threads),
            max_connections: self.max_connections.or(other.max_connections),
            max_body_bytes: self.max_body_bytes.or(other.max_body_bytes),
            max_buffer_bytes: self.max_buffer_bytes.or(other.max_buffer_bytes),
            max_cache_bytes: self.max_cache_bytes.or(other.max_cache_bytes),
            send_timeout_s: self.send_timeout_s.or(other.send_timeout_s),
            dns_max_stale_s: self.dns_max_stale_s.or(other.dns_max_stale_s),
            proxy_protocol_from: self.proxy_protocol_from.or(other.proxy_protocol_from),
            trusted_proxies: self.trusted_proxies.or(other.trusted_proxies),
            request_samples: self.request_samples.or(other.request_samples),
            slow_request_ms: self.slow_request_ms.or(other.slow_request_ms),
            retry_max_s: self.retry_max_s.or(other.retry_max_s),
            log_format: self.log_format.or(other.log_format),
            log_level: self.log_level.or(other.log_level),
        }
    }

    /// Fills in defaults and validates. An invalid value is reported to `diagnostics` and replaced by a placeholder.
    fn resolve(self, diagnostics: &mut SettingsDiagnostics) -> NodeSettings {
        let mut address = |key, value: &String| {
            let address = host_and_port(value, GOSSIP_PORT);
            diagnostics
                .value_or_default(address.map_err(|reason| invalid_value(key, value, reason)))
        };
        let seeds = parse_list(&self.seed.unwrap_or_default());
        let seeds: Vec<_> = seeds.iter().map(|seed| address("seed", seed)).collect();
        // A node without managers is in no fleet, so no other node could take its traffic.
        let default_shutdown_delay_s = if seeds.is_empty() { 0 } else { 5 };
        let gossip_advertise = self.gossip_advertise.filter(|it| !it.trim().is_empty());
        let gossip_advertise = gossip_advertise.map(|it| address("gossip_advertise", &it));
        let period = self.sample_period_s.unwrap_or(10);
        if period == 0 || 60 % period != 0 {
            let reason = "it must divide a minute: 1, 2, 5, 10, 15, 20, 30 or 60";
            let error = invalid_value("sample_period_s", &period.to_string(), reason);
            diagnostics.errors.push(error);
        }
        let log_level = self.log_level.as_deref().unwrap_or("info");
        let level = krakend_log::parse_level(log_level);
        let level = level.map_err(|error| invalid_value("log_level", log_level, error.advice()));
        let host = || gethostname::gethostname().to_string_lossy().into_owned();
        let path = |value: Option<PathBuf>, default: &str| {
            let value = value.filter(|it| !it.as_os_str().is_empty());
            value.unwrap_or_else(|| default.into())
        };
        NodeSettings {
            seeds,
            data_dir: path(self.data_dir, "/var/lib/krakend-node"),
            join_token_file: path(self.join_token_file, "/etc/krakend/join-token"),
            join_token: None,
            join_secret_file: self
                .join_secret_file
                .filter(|it| !it.as_os_str().is_empty()),
            join_secret: None,
            ephemeral: self.ephemeral.unwrap_or(false),
            config_fallback: self.config_fallback.unwrap_or(false),
            opens_debug_endpoint: false,
            shutdown_delay: Duration::from_secs(
                self.shutdown_delay_s.unwrap_or(default_shutdown_delay_s),
            ),
            name: (self.name)
                .filter(|it| !it.trim().is_empty())
                .unwrap_or_else(host),
            labels: labels::parse(&self.labels.unwrap_or_default(), diagnostics),
            variables: variables::parse(&self.variables.unwrap_or_default(), diagnostics),
            secrets_dir: self.secrets_dir.filter(|it| !it.as_os_str().is_empty()),
            dialer: diagnostics.value_or_default(proxy::parse(self.manager_proxy.as_deref())),
            gossip: self.gossip.unwrap_or(true),
            gossip_listen: (self.gossip_listen)
                .unwrap_or(SocketAddr::from((Ipv4Addr::UNSPECIFIED, GOSSIP_PORT))),
            gossip_advertise,
            limits_listen: self.limits_listen,
            gateway: self.gateway.unwrap_or(GatewayChoice::Auto),
            krakend_bin: self.krakend_bin,
            listen: self.listen.map(bindable_address),
            config: self.config,
            api_listen: (self.api_listen.map(bindable_address))
                .unwrap_or(SocketAddr::from((Ipv4Addr::LOCALHOST, 7080))),
            agent_check: self.agent_check,
            sample_period: Duration::from_secs(period),
            shutdown_grace: Duration::from_secs(self.shutdown_grace_s.unwrap_or(30)),
            limits: LimitSettings {
                threads: self.threads,
                max_connections: self.max_connections,
                max_body_bytes: self.max_body_bytes,
                max_buffer_bytes: self.max_buffer_bytes,
                max_cache_bytes: self.max_cache_bytes,
                send_timeout_s: self.send_timeout_s,
                dns_max_stale_s: self.dns_max_stale_s,
            },
            proxy_protocol_from: diagnostics.value_or_default(super::parse_networks(
                "proxy_protocol_from",
                &self.proxy_protocol_from.unwrap_or_default(),
            )),
            trusted_proxies: diagnostics.value_or_default(super::parse_trusted_proxies(
                &self.trusted_proxies.unwrap_or_default(),
            )),
            request_samples: SampleOptions {
                detail: self
                    .request_samples
                    .map_or(SampleDetail::Full, SampleDetail::from),
                slow_threshold: Duration::from_millis(
                    self.slow_request_ms.map_or(1_000, |it| it.get().into()),
                ),
            },
            retry_max: Duration::from_secs(self.retry_max_s.unwrap_or(5).max(1)),
            log_format: self.log_format.unwrap_or(LogFormat::Text),
            log_level: diagnostics.value_or_default(level),
            warnings: Vec::new(),
        }
    }
}

pub(super) fn invalid_value(
    key: &'static str,
    value: &str,
    reason: impl std::fmt::Display,
) -> SettingsError {
    let (value, reason) = (value.into(), reason.to_string());
    SettingsError::Value { key, value, reason }
}
