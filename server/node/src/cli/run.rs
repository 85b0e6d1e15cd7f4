//! The `run` command: serves one gateway from a file, with KrakenD's flags, messages and exit codes. With `KRAKEND_NODE_SEED`
//! set, it joins a fleet as a node.

use std::fs::DirBuilder;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::Duration;

use anyhow::Context;
use krakend_gateway::{CheckStrictness, parse};
use krakend_log::{print_stderr, redact};
use tokio::signal::unix::{SignalKind, signal};

use super::{EXIT_KRAKEND_USAGE, fail, load_settings, report_invalid_settings, run_node};
use crate::listen::listen_address;
use crate::local_config::{LocalConfig, LocalConfigFile, replace_candidate_path};
use crate::log::{self, LogFormat};
use crate::node::{ShutdownSignals, shutdown_delay};
use crate::runtime::{
    self, ApplyError, ConfigOverrides, LimitSettings, RebindPolicy, RuntimeOptions,
};
use crate::settings::{GatewayChoice, PartialSettings};
use crate::settings::{parse_networks, parse_trusted_proxies};

const SHUTDOWN_GRACE: Duration = Duration::from_secs(30);

#[derive(clap::Args)]
#[command(args_override_self = true)]
pub struct RunArgs {
    /// The configuration file: JSON, YAML or TOML, or a template with FC_ENABLE=1
    #[arg(short, long, value_name = "FILE")]
    config: Option<PathBuf>,
    /// Port to listen on, overriding the file and KRAKEND_PORT
    #[arg(short, long)]
    port: Option<u16>,
    /// Enable the /__debug/ endpoint and more verbose logging
    #[arg(short, long, action = clap::ArgAction::Count)]
    debug: u8,
    /// Extra arguments, which are ignored as in KrakenD.
    #[arg(hide = true)]
    ignored: Vec<String>,
    /// Gateway engine to run
    #[arg(long, env = "KRAKEND_NODE_GATEWAY", default_value = "embedded")]
    gateway: GatewayChoice,
    /// Path to the KrakenD binary, if it is not on the PATH
    #[arg(long, value_name = "FILE", env = "KRAKEND_NODE_KRAKEND_BIN")]
    krakend_bin: Option<PathBuf>,
    /// Seconds for which the gateway fails its health check and keeps serving after SIGTERM [default: 5 in a fleet, else 0]
    #[arg(long, value_name = "SECONDS", env = "KRAKEND_NODE_SHUTDOWN_DELAY_S")]
    shutdown_delay_s: Option<u64>,
    /// Addresses or networks of the load balancers that use the PROXY protocol, such as 10.0.0.0/8
    #[arg(
        long,
        value_name = "NETWORKS",
        env = "KRAKEND_NODE_PROXY_PROTOCOL_FROM"
    )]
    proxy_protocol_from: Vec<String>,
    /// Addresses or networks of the proxies that may name a client's address, or `none`, unless the file's router lists its own
    #[arg(long, value_name = "NETWORKS", env = "KRAKEND_NODE_TRUSTED_PROXIES")]
    trusted_proxies: Vec<String>,
    /// Log format: text or json [default: text]
    #[arg(long, ignore_case = true, env = "KRAKEND_NODE_LOG_FORMAT")]
    log_format: Option<LogFormat>,
    /// Log level: error, warn, info, debug (or KrakenD's level names), or a list of target=level [default: info]
    #[arg(long, value_name = "LEVEL", env = "KRAKEND_NODE_LOG_LEVEL", value_parser = krakend_log::parse_level)]
    log_level: Option<String>,
    #[command(flatten)]
    limits: LimitSettings,
}

impl RunArgs {
    fn effective_log_level(&self) -> Option<String> {
        if self.debug > 0 {
            return Some("debug".to_owned());
        }
        self.log_level.clone()
    }
}

/// Runs one gateway from a file until a signal stops it.
pub async fn run(arguments: RunArgs) -> ExitCode {
    if std::env::var("KRAKEND_NODE_SEED").is_ok_and(|it| !it.trim().is_empty()) {
        return join_fleet(arguments).await;
    }
    let Some(path) = &arguments.config else {
        // KrakenD also exits with 0 in this case.
        print_stderr!(
            "Please, provide the path to the configuration file with --config or see all the options with --help"
        );
        return ExitCode::SUCCESS;
    };
    let mut overrides = match ConfigOverrides::from_environment() {
        Ok(overrides) => overrides,
        Err(error) => return report_parse_error(path, &error.to_string()),
    };
    match parse_trusted_proxies(&arguments.trusted_proxies) {
        Ok(networks) => overrides.trust_proxies(networks.as_deref()),
        Err(error) => return report_invalid_settings(&error.to_string()),
    }
    if arguments.debug > 0 {
        overrides.open_debug_endpoint();
    }
    let file = LocalConfigFile::new(path.clone(), arguments.krakend_bin.clone());
    let config = match file.load() {
        Ok(config) => config,
        Err(error) => return report_parse_error(path, &error.to_string()),
    };
    // A file for a real KrakenD is validated later, by that KrakenD's own check.
    if arguments.gateway == GatewayChoice::Embedded
        && let Err(report) = parse(&overrides.apply(&config.document), CheckStrictness::Strict)
    {
        let reasons = [config.describe_all(&report)].into_iter();
        let reasons: Vec<_> = reasons.chain(config.template_warnings()).collect();
        return report_parse_error(path, &reasons.join("\n"));
    }
    log::init(
        arguments.log_format.unwrap_or(LogFormat::Text),
        arguments.effective_log_level().as_deref().unwrap_or("info"),
    );
    for name in ["KRAKEND_NODE_LISTEN", "KRAKEND_NODE_API_LISTEN"] {
        if std::env::var_os(name).is_some() {
            tracing::warn!(
                "{name} is ignored without KRAKEND_NODE_SEED; KRAKEND_LISTEN_IP and KRAKEND_PORT set the gateway's address"
            );
        }
    }
    let source = ConfigSource {
        path,
        file: &file,
        config: &config,
    };
    match serve(&arguments, source, overrides).await {
        Ok(RunOutcome::Stopped) => ExitCode::SUCCESS,
        Ok(RunOutcome::Refused(message)) => {
            print_stderr!("{}", redact(&message));
            ExitCode::from(EXIT_KRAKEND_USAGE)
        }
        Err(error) => fail(&error),
    }
}

/// Runs as a node with the file as its `config`, so that a container image can keep its command when it joins a fleet.
async fn join_fleet(arguments: RunArgs) -> ExitCode {
    let flags = PartialSettings {
        log_level: arguments.effective_log_level(),
        log_format: arguments.log_format,
        config: arguments.config,
        gateway: Some(arguments.gateway),
        krakend_bin: arguments.krakend_bin,
        shutdown_delay_s: arguments.shutdown_delay_s,
        threads: arguments.limits.threads,
        max_connections: arguments.limits.max_connections,
        max_body_bytes: arguments.limits.max_body_bytes,
        max_buffer_bytes: arguments.limits.max_buffer_bytes,
        max_cache_bytes: arguments.limits.max_cache_bytes,
        send_timeout_s: arguments.limits.send_timeout_s,
        dns_max_stale_s: arguments.limits.dns_max_stale_s,
        proxy_protocol_from: Some(arguments.proxy_protocol_from).filter(|it| !it.is_empty()),
        trusted_proxies: Some(arguments.trusted_proxies).filter(|texts| !texts.is_empty()),
        ..PartialSettings::default()
    };
    let file = std::env::var_os("KRAKEND_NODE_SETTINGS").filter(|it| !it.is_empty());
    let mut settings = match load_settings(flags, file.map(PathBuf::from)) {
        Ok(settings) => settings,
        Err(reasons) => return report_invalid_settings(&reasons),
    };
    settings.opens_debug_endpoint = arguments.debug > 0;
    if let Some(port) = arguments.port.filter(|port| *port != 0) {
        let overrides = ConfigOverrides::from_environment().unwrap_or_default();
        let default_address = || listen_address(Some(&overrides.apply(b"{}")));
        settings
            .listen
            .get_or_insert_with(default_address)
            .set_port(port);
    }
    run_node(settings).await
}

enum RunOutcome {
    Stopped,
    /// KrakenD rejected the file with this message.
    Refused(String),
}

/// The configuration file being served, and its initial content.
struct ConfigSource<'s> {
    path: &'s Path,
    file: &'s LocalConfigFile,
    config: &'s LocalConfig,
}

async fn serve(
    arguments: &RunArgs,
    source: ConfigSource<'_>,
    overrides: ConfigOverrides,
) -> anyhow::Result<RunOutcome> {
    let ConfigSource { path, file, config } = source;
    let document = &config.document;
    let mut signals = ShutdownSignals::new()?;
    let mut hangups = signal(SignalKind::hangup())?;
    let mut listen = listen_address(Some(&overrides.apply(document)));
    // As in KrakenD, `-p 0` means that the port from the file is used.
    let port = arguments.port.filter(|port| *port != 0);
    if let Some(port) = port {
        listen.set_port(port);
    }
    let work_dir = TempWorkDir::create(arguments.gateway)?;
    let kind = arguments
        .gateway
        .with_binary(arguments.krakend_bin.as_deref());
    let mut options = RuntimeOptions::new(kind, listen, work_dir.0.clone());
    options.krakend_path.clone_from(&arguments.krakend_bin);
    options.revocations = Some(path.with_added_extension("revoked-tokens"));
    options.drain_timeout = SHUTDOWN_GRACE;
    options.connection_limits = arguments.limits.install();
    options.proxy_protocol_from =
        parse_networks("proxy_protocol_from", &arguments.proxy_protocol_from)?;
    options.overrides = overrides;
    options.queues_until_configured = true;
    options.rebind = match port {
        Some(_) => RebindPolicy::IpOnly,
        None => RebindPolicy::IpAndPort,
    };
    let gateway = runtime::start(options).await?;
    file.log_warnings(gateway.as_ref());
    let applied = match config.servable_document(gateway.as_ref()).await {
        Ok(document) => gateway.apply(&document).await,
        Err(refusal) => Err(refusal.into()),
    };
    match applied {
        Ok(_) => {}
        Err(ApplyError::Refused(refusal)) => {
            gateway.shutdown(Duration::ZERO).await;
            return Ok(RunOutcome::Refused(replace_candidate_path(
                path,
                &refusal.text,
            )));
        }
        Err(error) => return Err(error.into()),
    }
    let reloading = async {
        while hangups.recv().await.is_some() {
            tracing::info!("SIGHUP: reading {} anew", path.display());
            file.reload(gateway.as_ref(), None).await;
        }
        std::future::pending().await
    };
    let name = tokio::select! {
        name = signals.next() => name,
        never = reloading => never,
    };
    let stopping = async {
        let configured = Duration::from_secs(arguments.shutdown_delay_s.unwrap_or(0));
        if let Some(delay) = shutdown_delay(name, configured) {
            gateway.set_draining(true);
            tokio::time::sleep(delay).await;
        }
        tracing::info!("{name}: ending");
        gateway.shutdown(SHUTDOWN_GRACE).await;
    };
    tokio::select! {
        () = stopping => {}
        _ = signals.next_distinct() => anyhow::bail!("a second signal: stopped immediately"),
    }
    Ok(RunOutcome::Stopped)
}

/// A temporary directory for KrakenD's files. It is private to this run, because its content gets deleted.
struct TempWorkDir(PathBuf);

impl TempWorkDir {
    fn create(gateway: GatewayChoice) -> anyhow::Result<Self> {
        let name = format!("krakend-node-{:016x}", rand::random::<u64>());
        let path = std::env::temp_dir().join(name);
        // The embedded gateway has no files, and may run on a read-only root.
        if gateway == GatewayChoice::Embedded {
            return Ok(Self(path));
        }
        DirBuilder::new()
            .mode(0o700)
            .create(&path)
            .with_context(|| format!("make {}", path.display()))?;
        Ok(Self(path))
    }
}

impl Drop for TempWorkDir {
    fn drop(&mut self) {
        runtime::kill_gateways(&self.0);
        let _ = std::fs::remove_dir_all(&self.0);
    }
}

fn report_parse_error(path: &Path, reason: &str) -> ExitCode {
    print_stderr!(
        "ERROR parsing the configuration file:\t'{}': {}",
        path.display(),
        redact(reason)
    );
    ExitCode::from(EXIT_KRAKEND_USAGE)
}
