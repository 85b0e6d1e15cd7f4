//! Wires up the components of a running node, and shuts them down in order.

mod local;
mod reload;
mod signals;
mod startup;
#[cfg(test)]
mod tests;

pub(crate) use reload::reload_certificates;
pub(crate) use signals::{ShutdownSignals, shutdown_delay};

use std::sync::Arc;
use std::time::{Duration, Instant};

use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::watch;

use crate::access::NodeAccess;
use crate::api;
use crate::applier::OrderApplier;
use crate::bundles::{BundleResolver, ResolvedVersion};
use crate::clock;
use crate::comparison_service::ComparisonService;
use crate::control::ControlReceivers;
use crate::disk;
use crate::lease::LeaseTracker;
use crate::limiter::LimiterService;
use crate::listen::listen_address;
use crate::notify::SystemdNotifier;
use crate::operations::{self, NodeOperations};
use crate::runtime::{self, ConfigOverrides, GatewayRuntime, RebindPolicy, RuntimeOptions};
use crate::session::{LeaderConnector, LeaveOutcome, NodePhase};
use crate::settings::NodeSettings;
use crate::statistics::{CrashCounter, SampleSpool, StatisticsSampler, TrafficTotals};
use crate::status::StatusReporter;
use crate::store::NodeStore;
use local::{local_file, serve_local};
use reload::SighupHandler;
use startup::load_startup_state;

/// How long startup waits for a disk whose writes hang. After that the gateway starts anyway, because it only needs to read.
const STARTUP_WRITE_TIMEOUT: Duration = Duration::from_secs(2);
/// How long shutdown waits for the last sample to be written, in case the disk hangs.
const LAST_SAMPLE_TIMEOUT: Duration = Duration::from_secs(3);
/// How long shutdown tries to find a leader to send the goodbye to.
const GOODBYE_TIMEOUT: Duration = Duration::from_secs(3);
/// How long shutdown waits for the session task. It covers the last statistics, the confirmation of the goodbye, and a last
/// connection attempt.
const SESSION_SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(8);
const GOSSIP_LEAVE_TIMEOUT: Duration = Duration::from_secs(1);
/// How long the exit is delayed so that the reply to `krakend-node leave` can be written.
const REPLY_FLUSH_DELAY: Duration = Duration::from_millis(200);
/// How often the status line for `systemctl status` is refreshed.
const STATUS_INTERVAL: Duration = Duration::from_secs(5);

/// Runs a node until a signal or `krakend-node leave` ends it.
pub async fn run(settings: NodeSettings) -> anyhow::Result<()> {
    run_with_notifier(settings, SystemdNotifier::from_environment()).await
}

async fn run_with_notifier(
    settings: NodeSettings,
    notifier: SystemdNotifier,
) -> anyhow::Result<()> {
    krakend_system::open_files::raise_open_file_limit();
    let mut signals = ShutdownSignals::new()?;
    let hangups = signal(SignalKind::hangup())?;
    let notifier = Arc::new(notifier);
    let store = Arc::new(NodeStore::open(&settings.data_dir)?);
    let lease = Arc::new(LeaseTracker::new(store.clone(), clock::reading));
    let spool = Arc::new(SampleSpool::new(&store.path("statistics")));
    let mut loading = tokio::spawn({
        let directory = settings.data_dir.clone();
        let (store, lease, spool) = (store.clone(), lease.clone(), spool.clone());
        async move { disk::run_blocking(|| load_startup_state(&directory, &store, &lease, &spool)) }
    });
    let loaded = tokio::time::timeout(STARTUP_WRITE_TIMEOUT, &mut loading).await;
    let loaded = loaded.ok().transpose()?.transpose()?;
    let local = local_file(&settings)?;
    let local_config = local.as_ref().and_then(|file| file.current());
    let local_document = local_config.as_ref().map(|it| it.document.as_slice());
    let mut overrides = ConfigOverrides::from_environment()?;
    if settings.opens_debug_endpoint {
        overrides.open_debug_endpoint();
    }
    overrides.trust_proxies(settings.trusted_proxies.as_deref());
    let bundles = BundleResolver::new(&settings, overrides);
    let runtime = start_gateway(&settings, &store, &bundles, local_document).await?;
    runtime.sampler().enable(settings.request_samples);
    let work_dir = store.path("gateway");
    let access = Arc::new(NodeAccess::open(
        store.path("access-list"),
        runtime.access().clone(),
    ));
    let limiter = Arc::new(LimiterService::new(
        store.clone(),
        runtime.limiter().clone(),
    ));
    let applier = Arc::new(OrderApplier::new(
        store.clone(),
        runtime.clone(),
        bundles,
        access.clone(),
    )?);
    let totals = Arc::new(TrafficTotals::default());
    let reporter = Arc::new(StatusReporter::new(
        settings.clone(),
        runtime.clone(),
        applier.clone(),
        spool.clone(),
        lease.clone(),
        totals.clone(),
    ));
    let has_managers = !settings.seeds.is_empty();
    // Set the node's id before the API starts, so that even the first status response shows whose lease it reports.
    let cluster_state = loaded.as_ref().filter(|_| has_managers);
    if let Some(enrollment) = cluster_state.and_then(|it| it.identity.enrolled.as_ref()) {
        reporter.new_enrollment(enrollment);
        if lease.check() {
            limiter.resume(&settings, enrollment.node_id.0);
        }
    }
    api::start(settings.api_listen, reporter.clone()).await?;
    let operations = Arc::new(NodeOperations::open(
        &store,
        runtime.clone(),
        applier.clone(),
        local.clone(),
    )?);
    // A manager sends the list before any version, so a node with a version has had one.
    if has_managers && !access.has_list() && store.last_good()?.is_some() {
        operations.await_access_list(access.clone());
    }
    if let Some(listen) = settings.agent_check {
        operations::serve_agent_checks(listen, runtime.clone()).await?;
    }
    tokio::spawn({
        let operations = operations.clone();
        async move { operations.watch_files().await }
    });
    if !applier.serve_last_good().await && applier.may_serve_local(has_managers) {
        local
            .iter()
            .for_each(|file| file.log_warnings(runtime.as_ref()));
        serve_local(
            runtime.as_ref(),
            &applier,
            local_config.as_deref(),
            &settings,
        )
        .await?;
    }
    let session = watch::Sender::new(());
    let reconnect = session.subscribe();
    let reload = SighupHandler {
        has_managers,
        local: local.clone(),
        notifier: notifier.clone(),
        runtime: runtime.clone(),
        applier: applier.clone(),
        reconnect: session,
    };
    tokio::spawn(reload.run(hangups));
    notifier.status(&reporter.status_line());
    notifier.ready();
    let systemd_task = tokio::spawn(notify_systemd(notifier.clone(), reporter.clone()));
    let startup = match loaded {
        Some(loaded) => loaded,
        None => {
            tracing::error!(
                "the data directory is not writable, or slow: the gateway is serving, and the rest of this node starts once the disk responds"
            );
            tokio::select! {
                loaded = loading => loaded??,
                name = signals.next() => {
                    notifier.stopping();
                    tracing::info!("{name}: ending");
                    runtime.shutdown(settings.shutdown_grace).await;
                    return Ok(());
                }
            }
        }
    };
    if !startup.is_synced {
        access.mark_unsaved();
    }
    let sampler = Arc::new(StatisticsSampler::new(
        runtime.clone(),
        applier.clone(),
        spool.clone(),
        settings.sample_period,
        totals,
        CrashCounter::new(store.path("running")),
        {
            let lease = lease.clone();
            move || has_managers && !lease.has_expired()
        },
    ));
    let (phase, phases) = watch::channel(NodePhase::Running);
    let connector = LeaderConnector {
        store_id: startup.identity.store_id,
        settings: settings.clone(),
        store,
        runtime: runtime.clone(),
        spool,
        applier: applier.clone(),
        access: access.clone(),
        limiter: limiter.clone(),
        status: reporter.clone(),
        lease: lease.clone(),
        phase: phases,
        reconnect,
        sent_goodbye: Default::default(),
        operations: operations.clone(),
        log_throttle: Default::default(),
        time: Default::default(),
        local_ip: Default::default(),
    };
    let connector_task = tokio::spawn(async move {
        if has_managers {
            connector.run().await
        } else {
            LeaveOutcome::NeverJoined
        }
    });
    let sampling = tokio::spawn({
        let sampler = sampler.clone();
        async move { sampler.run().await }
    });
    let served = {
        let applier = applier.clone();
        Box::new(move || Some(Arc::new(applier.served_document()?.document().to_vec())))
    };
    let applying = tokio::spawn(async move { applier.run().await });
    tokio::spawn({
        let lease = lease.clone();
        async move { lease.run_writer().await }
    });
    tokio::spawn(async move { lease.run().await });
    tokio::spawn(async move { access.run_writer().await });
    if has_managers {
        tokio::spawn(limiter.clone().follow_gossip());
        tokio::spawn(limiter.clone().run_writer());
    }
    let ControlReceivers {
        mut leaves,
        comparisons,
    } = startup.requests;
    let comparison_service = ComparisonService {
        runtime: runtime.clone(),
        served,
        local,
    };
    tokio::spawn(comparison_service.run(comparisons));
    let (name, request) = tokio::select! {
        name = signals.next() => (name, None),
        Some(request) = leaves.recv() => ("leave", Some(request)),
    };
    notifier.stopping();
    tokio::spawn(async move {
        signals.next_distinct().await;
        tracing::warn!("a second signal: stopping immediately");
        runtime::kill_gateways(&work_dir);
        krakend_log::flush();
        std::process::exit(1);
    });
    if runtime.is_ready()
        && let Some(delay) = shutdown_delay(name, settings.shutdown_delay)
    {
        operations.drain_for_shutdown();
        tokio::time::sleep(delay).await;
    }
    tracing::info!(
        "{name}: stopping; open requests have {:?} to finish",
        settings.shutdown_grace
    );
    let is_permanent = request.is_some() || settings.ephemeral;
    // Stop the gateway first, because only then are its counters final.
    runtime.shutdown(settings.shutdown_grace).await;
    limiter.hand_over().await;
    applying.abort();
    sampling.abort();
    let last_sample = tokio::spawn(async move {
        let _ = sampling.await;
        sampler.finish().await;
    });
    if (tokio::time::timeout(LAST_SAMPLE_TIMEOUT, last_sample).await).is_err() {
        tracing::error!("the disk is not writable: the last statistics are lost");
    }
    phase.send_replace(NodePhase::Leaving {
        deadline: Instant::now() + GOODBYE_TIMEOUT,
        is_permanent,
    });
    let leave_outcome = tokio::time::timeout(SESSION_SHUTDOWN_TIMEOUT, connector_task).await;
    let leave_outcome = match leave_outcome {
        Ok(Ok(leave_outcome)) => leave_outcome,
        _ => LeaveOutcome::Unconfirmed,
    };
    // Leave gossip even if a leader confirmed the goodbye. Members then need not detect a failure, and if there is no leader, the
    // next one learns of the departure from gossip.
    let gossip_confirmed = match reporter.gossip() {
        Some(gossip) if is_permanent => gossip.leave_permanently(GOSSIP_LEAVE_TIMEOUT).await,
        Some(gossip) => gossip.leave(GOSSIP_LEAVE_TIMEOUT).await,
        None => false,
    };
    let outcome = describe_shutdown(leave_outcome, gossip_confirmed, is_permanent);
    tracing::info!("{outcome}");
    systemd_task.abort();
    if let Some(request) = request {
        let _ = request.reply.send(format!("{outcome}\n"));
        // A separate task writes the reply, so give it time before the process exits.
        tokio::time::sleep(REPLY_FLUSH_DELAY).await;
    }
    Ok(())
}

/// Describes the outcome of the shutdown, and what happens to the node's seat.
fn describe_shutdown(
    leave_outcome: LeaveOutcome,
    gossip_confirmed: bool,
    is_permanent: bool,
) -> &'static str {
    match (leave_outcome, is_permanent, gossip_confirmed) {
        (LeaveOutcome::Confirmed, true, _) => "left the cluster for good: the seat is free",
        (LeaveOutcome::Confirmed, false, _) => {
            "stopped: the seat is held for five minutes, then it is free"
        }
        (LeaveOutcome::Unconfirmed, true, true) => {
            "no leader has answered: the other members know through gossip, and the next leader writes it. The seat is \
             free then"
        }
        (LeaveOutcome::Unconfirmed, false, true) => {
            "no leader has answered: the other members know through gossip, and the next leader writes it. The seat is \
             free five minutes after that"
        }
        (LeaveOutcome::Unconfirmed, _, false) => {
            "neither a leader nor a member has answered: this node is unreachable to them, and its seat is free after \
             the grace period"
        }
        (LeaveOutcome::NeverJoined, ..) => "stopped: this node held no seat",
    }
}

/// Sends watchdog pings to systemd, and the status line whenever it changes.
async fn notify_systemd(notifier: Arc<SystemdNotifier>, reporter: Arc<StatusReporter>) {
    let watchdog_interval = notifier.watchdog_interval();
    let mut ticks = tokio::time::interval(
        watchdog_interval
            .unwrap_or(STATUS_INTERVAL)
            .min(STATUS_INTERVAL),
    );
    let mut last_line = String::new();
    loop {
        ticks.tick().await;
        if watchdog_interval.is_some() && reporter.is_alive() {
            notifier.ping_watchdog();
        }
        let line = reporter.status_line();
        if line != last_line {
            notifier.status(&line);
            last_line = line;
        }
    }
}

async fn start_gateway(
    settings: &NodeSettings,
    store: &NodeStore,
    bundles: &BundleResolver,
    local: Option<&[u8]>,
) -> anyhow::Result<Arc<dyn GatewayRuntime>> {
    let last = store.last_good()?;
    let preferred_engine = last.and_then(|good| good.engine);
    let last = last.and_then(|good| store.document(&good.digest, &good.body_sha256));
    let last = last.and_then(|document| bundles.resolved_version(&Arc::new(document)).ok());
    let overrides = bundles.overrides().clone();
    let first = last
        .as_ref()
        .map(ResolvedVersion::document)
        .or(local)
        .unwrap_or(b"{}");
    let listen = settings
        .listen
        .unwrap_or_else(|| listen_address(Some(&overrides.apply(first))));
    let kind = settings
        .gateway
        .with_binary(settings.krakend_bin.as_deref());
    let mut options = RuntimeOptions::new(kind, listen, store.path("gateway"));
    options.overrides = overrides;
    options.preferred_engine = preferred_engine;
    options.krakend_path.clone_from(&settings.krakend_bin);
    options.revocations = Some(store.path("revoked-tokens"));
    options.drain_timeout = settings.shutdown_grace;
    options.connection_limits = settings.limits.install();
    options
        .proxy_protocol_from
        .clone_from(&settings.proxy_protocol_from);
    // Queueing cannot last forever: without seeds, the node exits if its file fails to start.
    options.queues_until_configured = local.is_some() && settings.seeds.is_empty();
    if settings.listen.is_none() {
        options.rebind = RebindPolicy::IpAndPort;
    }
    Ok(runtime::start(options).await?)
}
