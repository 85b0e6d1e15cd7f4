use std::fs::DirBuilder;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::Duration;

use anyhow::Context;
use krakend_gateway::{Strictness, parse};
use krakend_log::tell;
use tokio::signal::unix::{SignalKind, signal};

use super::{KRAKEND_USAGE, fail};
use crate::listen::address_of;
use crate::log::{self, LogFormat};
use crate::node::{Signals, naming, serve_file};
use crate::runtime::{self, ApplyError, Moves, RuntimeOptions};
use crate::settings::GatewayChoice;

const GRACE: Duration = Duration::from_secs(30);

#[derive(clap::Args)]
pub struct Arguments {
    /// The configuration file
    #[arg(short, long, value_name = "FILE")]
    config: Option<PathBuf>,
    /// Listen here, overriding the file
    #[arg(short, long)]
    port: Option<u16>,
    /// Log more
    #[arg(short, long)]
    debug: bool,
    /// Which gateway to run
    #[arg(long, env = "KRAKEND_NODE_GATEWAY", default_value = "embedded")]
    gateway: GatewayChoice,
    /// The KrakenD program, where it is not on the PATH
    #[arg(long, value_name = "FILE", env = "KRAKEND_NODE_KRAKEND_BIN")]
    krakend_bin: Option<PathBuf>,
}

/// One gateway from a file, until a signal ends it.
pub async fn run(arguments: Arguments) -> ExitCode {
    let Some(path) = &arguments.config else {
        // KrakenD ends with 0 here.
        tell!(
            "Please, provide the path to the configuration file with --config or see all the options with --help"
        );
        return ExitCode::SUCCESS;
    };
    let document = match krakend_settings::read(path) {
        Ok(document) => document,
        Err(error) => return unreadable(path, &error.to_string()),
    };
    // Of a KrakenD's file its own check judges, before it is used.
    let warnings = match arguments.gateway {
        GatewayChoice::Embedded => match parse(&document, Strictness::Strict) {
            Ok((_, report)) => report.summary,
            Err(report) => return unreadable(path, &report.to_string()),
        },
        GatewayChoice::Auto | GatewayChoice::Krakend => Vec::new(),
    };
    log::init(
        LogFormat::Text,
        if arguments.debug { "debug" } else { "info" },
    );
    for warning in warnings {
        tracing::warn!("{}, {warning}", path.display());
    }
    match serve(&arguments, path, &document).await {
        Ok(Ended::AsAsked) => ExitCode::SUCCESS,
        Ok(Ended::Refused(words)) => {
            tell!("{words}");
            ExitCode::from(KRAKEND_USAGE)
        }
        Err(error) => fail(&error),
    }
}

enum Ended {
    AsAsked,
    /// KrakenD's own words about the file.
    Refused(String),
}

async fn serve(arguments: &Arguments, path: &Path, document: &[u8]) -> anyhow::Result<Ended> {
    let mut signals = Signals::new()?;
    let mut hangups = signal(SignalKind::hangup())?;
    let mut listen = address_of(Some(document));
    if let Some(port) = arguments.port {
        listen.set_port(port);
    }
    let work_dir = WorkDir::make()?;
    let kind = arguments.gateway.with(arguments.krakend_bin.as_deref());
    let mut options = RuntimeOptions::new(kind, listen, work_dir.0.clone());
    options.krakend_path.clone_from(&arguments.krakend_bin);
    options.revocations = Some(path.with_added_extension("revoked-tokens"));
    options.drain_timeout = GRACE;
    options.moves = match arguments.port {
        Some(_) => Moves::Ip,
        None => Moves::Everything,
    };
    let gateway = runtime::start(options).await?;
    match gateway.apply(document).await {
        Ok(_) => {}
        Err(ApplyError::Refused(refusal)) => {
            gateway.shutdown(Duration::ZERO).await;
            return Ok(Ended::Refused(naming(path, &refusal.text)));
        }
        Err(error) => return Err(error.into()),
    }
    let reloading = async {
        while hangups.recv().await.is_some() {
            tracing::info!("SIGHUP: reading {} anew", path.display());
            serve_file(gateway.as_ref(), path).await;
        }
        std::future::pending().await
    };
    let name = tokio::select! {
        name = signals.next() => name,
        never = reloading => never,
    };
    tracing::info!("{name}: ending");
    tokio::select! {
        () = gateway.shutdown(GRACE) => {}
        _ = signals.again() => anyhow::bail!("a second signal: stopped immediately"),
    }
    Ok(Ended::AsAsked)
}

/// Where a KrakenD's files are while this runs: a directory of our own, because what lies in it is cleared.
struct WorkDir(PathBuf);

impl WorkDir {
    fn make() -> anyhow::Result<Self> {
        let name = format!("krakend-node-{:016x}", rand::random::<u64>());
        let path = std::env::temp_dir().join(name);
        DirBuilder::new()
            .mode(0o700)
            .create(&path)
            .with_context(|| format!("make {}", path.display()))?;
        Ok(Self(path))
    }
}

impl Drop for WorkDir {
    fn drop(&mut self) {
        let _ = std::fs::remove_dir_all(&self.0);
    }
}

fn unreadable(path: &Path, reason: &str) -> ExitCode {
    tell!(
        "ERROR parsing the configuration file:\t'{}': {reason}",
        path.display()
    );
    ExitCode::from(KRAKEND_USAGE)
}
