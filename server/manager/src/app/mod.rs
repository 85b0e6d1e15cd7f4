//! Wires a manager's components together and runs them. Each component receives its dependencies here, so none of them depends on
//! the whole.

mod check_settings;
mod listeners;
mod relay_dispatch;
mod secrets;

use std::{
    sync::{Arc, atomic::AtomicBool},
    time::Duration,
};

use anyhow::Context;
use futures::future::{BoxFuture, FutureExt};
use krakend_gossip::{AdvertiseResolver, GossipHandle};
use krakend_proto::tls::ReloadableTls;
use krakend_raft::{
    GroupConfig, GroupHandle, OpenError, PeerCertVerifier, RaftTimers, check_level,
};
use krakend_system::open_files::raise_open_file_limit;
use tokio::{net::TcpListener, task::JoinSet};
use tokio_util::sync::CancellationToken;

use crate::{
    advertise,
    alarm_rules::{
        AlarmContext, collect_evidence, evaluate_rules,
        health::{self, HealthCache},
    },
    backups, clock,
    control::{self, ControlLoopContext},
    data_dir, dns,
    epoch::NewestAppliedOrder,
    exit::{DamagedFilesError, RestartRequiredError, StartupSettingsError},
    gossip,
    group_metrics::{self, MetricsCollector},
    http::{self, ApiContext},
    influx, join,
    licensing::{self, LicenseService, LicenseVerifier},
    memory,
    nodes::{self, NodeServiceContext, RejectionReporter, SessionRegistry},
    notifications,
    provision::{self, Provisioner},
    rate_limit::RateLimiter,
    settings::{ManagerConfig, TimersProfile},
    trust::{self, CertifiedRole, role_of},
    watch::{self, TopicWatch},
};
pub use check_settings::check_files;
use listeners::ManagerListeners;
pub use secrets::existing_secrets;

/// Time allowed at shutdown for transferring leadership and flushing pending writes.
const GROUP_SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(15);

/// A manager that is ready to run.
pub(crate) struct ManagerApp {
    pub api: Arc<ApiContext>,
    pub control: Arc<ControlLoopContext>,
    nodes: Arc<NodeServiceContext>,
    group: GroupHandle,
    gossip: GossipHandle,
    locator: AdvertiseResolver,
    stop: CancellationToken,
}

/// Runs a manager until a signal stops it or an essential task fails.
pub async fn run(settings: ManagerConfig) -> anyhow::Result<()> {
    let _ = krakend_connect::crypto_provider().install_default();
    raise_open_file_limit();
    data_dir::restrict_permissions(&settings.data_dir);
    tokio::spawn(memory::manage(settings.memory_limit_bytes));
    let settings = join::prepare(settings).await?;
    let (app, ports) = open(settings).await?;
    let mut tasks = spawn_tasks(&app, ports);
    log_listen_addresses(&app.api.settings, &app.group);
    let result = wait_for_exit(&app, &mut tasks).await;
    shut_down(app, tasks).await;
    result
}

fn spawn_tasks(app: &ManagerApp, ports: ManagerListeners) -> JoinSet<anyhow::Result<()>> {
    let api = &app.api;
    let settings = || api.settings.clone();
    let group = || app.group.clone();
    let gossip = || app.gossip.clone();
    let stop = || app.stop.clone();
    // Not in `tasks`: the watcher exits when the Raft group does, and the group's error is the one to report.
    tokio::spawn(watch::run(api.watch.clone(), group(), stop()));
    let mut tasks = JoinSet::new();
    tasks.spawn(serve_managers(group(), ports.managers, stop()));
    tasks.spawn(nodes::serve(app.nodes.clone(), ports.nodes));
    tasks.spawn(http::serve(api.clone(), ports.http));
    if let Some(listeners) = ports.dns {
        let source = dns::ZoneSource {
            group: group(),
            contact_loss: api.settings.contact_loss(),
        };
        tasks.spawn(dns::serve(source, listeners, stop()));
    }
    tasks.spawn(control::run(app.control.clone()));
    tasks.spawn(control::stay_reachable(app.control.clone()));
    // These plan by the present rules, so they must not see the state of an earlier level.
    let mut spawn_planner = |planner: BoxFuture<'static, anyhow::Result<()>>| {
        let api = api.clone();
        tasks.spawn(async move {
            match api
                .stop
                .run_until_cancelled(api.oldest_level_reached())
                .await
            {
                Some(()) => planner.await,
                None => Ok(()),
            }
        });
    };
    spawn_planner(control::drive_rollouts(app.nodes.clone(), crate::endpoints::impact).boxed());
    spawn_planner(control::drive_change_queues(app.nodes.clone()).boxed());
    spawn_planner(control::maintain_access(app.nodes.clone()).boxed());
    spawn_planner(control::maintain_catalogs(app.nodes.clone()).boxed());
    let alarm_context = api.alarms.clone();
    let alarms = Arc::new(move |view: &_| evaluate_rules(&alarm_context, view));
    spawn_planner(control::record_incidents(group(), alarms.clone(), stop()).boxed());
    spawn_planner(notifications::deliver(group(), alarms, stop()).boxed());
    spawn_planner(
        notifications::LeaderlessReporter::new(app.control.clone())
            .run()
            .boxed(),
    );
    spawn_planner(
        provision::run(app.nodes.provision.clone(), api.licensing.clone(), stop()).boxed(),
    );
    tasks.spawn(health::keep_fresh(api.alarms.clone(), stop()));
    tasks.spawn(collect_evidence(api.alarms.clone(), stop()));
    let locator = app.locator.clone();
    tasks.spawn(gossip::refresh_address(
        settings(),
        group(),
        gossip(),
        locator,
        stop(),
    ));
    tasks.spawn(backups::run(
        settings(),
        group(),
        api.metrics.backup_volume.clone(),
        stop(),
    ));
    tasks.spawn(influx::run(api.settings.influx.clone(), group(), stop()));
    tasks.spawn(trust::run(api.trust.clone(), group(), gossip(), stop()));
    tasks.spawn(licensing::run(
        api.licensing.clone(),
        api.watch.clone(),
        stop(),
    ));
    tasks.spawn(group_metrics::run(api.metrics.clone(), stop()));
    tasks
}

/// Builds all components of a manager and binds its ports, without serving them yet.
pub(crate) async fn open(
    mut settings: ManagerConfig,
) -> anyhow::Result<(ManagerApp, ManagerListeners)> {
    let trust = Arc::new(secrets::open_trust(&settings)?);
    let verifier = open_verifier(&settings)?;
    let (ports, socket) = listeners::listen(&settings).await?;
    advertise::choose_address(&mut settings).await;
    let settings = Arc::new(settings);
    let provision = Arc::new(Provisioner::open(settings.clone())?);
    let group = open_group(&settings, trust.manager_tls()).await?;
    check_level(group.inspect(|state| state.meta().feature_level))?;
    trust
        .attach_group(&group)
        .map_err(|error| StartupSettingsError(error.to_string()))?;
    let (gossip, locator) = gossip::start(&settings, &trust, &group, socket).await?;
    let stop = CancellationToken::new();
    let sessions = Arc::new(SessionRegistry::default());
    let watch = Arc::new(TopicWatch::default());
    let has_admin_token = Arc::new(AtomicBool::new(false));
    let nodes = Arc::new(NodeServiceContext {
        settings: settings.clone(),
        group: group.clone(),
        trust: trust.clone(),
        sessions: sessions.clone(),
        watch: watch.clone(),
        newest_applied: NewestAppliedOrder::default(),
        join_limiter: RateLimiter::default(),
        rejections: RejectionReporter::default(),
        provision: provision.clone(),
        stop: stop.clone(),
    });
    let health = HealthCache::default();
    let control = Arc::new(ControlLoopContext {
        alarm_cache_bytes: health.heap_bytes.clone(),
        settings: settings.clone(),
        group: group.clone(),
        gossip: gossip.clone(),
        trust: trust.clone(),
        sessions: sessions.clone(),
        admin_token: provision.inputs().admin_token,
        has_admin_token: has_admin_token.clone(),
        stop: stop.clone(),
    });
    let licensing = Arc::new(LicenseService {
        name: settings.name.clone(),
        group: group.clone(),
        trust: trust.clone(),
        verifier,
    });
    let metrics_collector = Arc::new(MetricsCollector::new(
        &group, &gossip, &trust, &sessions, &provision,
    ));
    let alarms = Arc::new(AlarmContext {
        settings: settings.clone(),
        group: group.clone(),
        gossip: gossip.clone(),
        trust: trust.clone(),
        nodes: nodes.clone(),
        licensing: licensing.clone(),
        metrics: metrics_collector.clone(),
        health,
    });
    let api = Arc::new(ApiContext {
        settings,
        group: group.clone(),
        gossip: gossip.clone(),
        trust,
        nodes: nodes.clone(),
        licensing,
        metrics: metrics_collector,
        alarms,
        watch,
        has_admin_token,
        shared: http::SharedHttpState::default(),
        stop: stop.clone(),
    });
    relay_dispatch::install_handler(&api);
    nodes::install_relay_handler(&nodes);
    let app = ManagerApp {
        api,
        control,
        nodes,
        group,
        gossip,
        locator,
        stop,
    };
    Ok((app, ports))
}

fn log_listen_addresses(settings: &ManagerConfig, group: &GroupHandle) {
    tracing::info!(
        "manager {} ({}) listens: web and API https://{}, nodes {}, managers {}",
        settings.name,
        group.identity().manager_id,
        settings.listen_http,
        settings.listen_nodes,
        settings.listen_managers
    );
}

fn open_verifier(settings: &ManagerConfig) -> anyhow::Result<LicenseVerifier> {
    let opened = LicenseVerifier::open(settings.license_key_file.clone());
    opened.map_err(|error| StartupSettingsError(format!("license_key_file: {error}")).into())
}

async fn open_group(settings: &ManagerConfig, tls: ReloadableTls) -> anyhow::Result<GroupHandle> {
    let mut config = GroupConfig::new(settings.data_dir.clone(), settings.manager_node());
    config.timers = match settings.timers {
        TimersProfile::Lan => RaftTimers::lan(),
        TimersProfile::Wan => RaftTimers::wan(),
    };
    config.peers.clone_from(&settings.peers);
    config.disk.reserve_bytes = settings.disk_reserve_bytes;
    config.memory_bytes = settings.memory_limit_bytes;
    config.snapshots = settings.snapshots;
    let opened = GroupHandle::open(config, Some(tls), clock::now_ms).await;
    opened.map_err(|error| match error {
        OpenError::DamagedAlone(_) | OpenError::StateLost { .. } => {
            DamagedFilesError(error.to_string()).into()
        }
        error => error.into(),
    })
}

/// Serves the port for the other managers until shutdown. Only certificates with the role `manager` are accepted.
async fn serve_managers(
    group: GroupHandle,
    listener: TcpListener,
    stop: CancellationToken,
) -> anyhow::Result<()> {
    let verify: PeerCertVerifier =
        Arc::new(
            |leaf: &[u8]| match role_of(leaf).map_err(|error| error.to_string())? {
                CertifiedRole::Manager(_) => Ok(()),
                CertifiedRole::Node(id, _) => Err(format!(
                    "node {id} may not speak to the manager port: only managers may"
                )),
            },
        );
    group
        .serve(listener, Some(verify), stop.cancelled_owned())
        .await
        .context("the manager port failed")
}

async fn wait_for_exit(
    app: &ManagerApp,
    tasks: &mut JoinSet<anyhow::Result<()>>,
) -> anyhow::Result<()> {
    use tokio::signal::unix::{SignalKind, signal};
    let mut terminate = signal(SignalKind::terminate())?;
    let mut interrupt = signal(SignalKind::interrupt())?;
    tokio::select! {
        _ = terminate.recv() => Ok(()),
        _ = interrupt.recv() => Ok(()),
        () = app.group.wants_rebuild() => {
            tracing::warn!("this manager's state differs from the others': restarting to rebuild it");
            Err(RestartRequiredError.into())
        }
        reason = app.group.fatal() => {
            anyhow::bail!("the Raft group member stopped: {reason}; check its data directory and restart it")
        }
        result = tasks.join_next() => match result {
            Some(Ok(Ok(()))) | None => anyhow::bail!("a task of the manager stopped unexpectedly"),
            Some(Ok(Err(error))) => Err(error),
            Some(Err(error)) => Err(error.into()),
        },
    }
}

async fn shut_down(app: ManagerApp, mut tasks: JoinSet<anyhow::Result<()>>) {
    tracing::info!("stopping: handing leadership over first if this manager leads");
    let _usage_intake = control::write_final_usage(&app.nodes).await;
    // A hung disk must not prevent the process from exiting.
    let closed = tokio::time::timeout(GROUP_SHUTDOWN_TIMEOUT, app.group.shutdown()).await;
    if closed.is_err() {
        tracing::error!("the group member did not stop within {GROUP_SHUTDOWN_TIMEOUT:?}");
    }
    app.stop.cancel();
    app.gossip.clone().leave(Duration::from_millis(500)).await;
    let drained = async { while tasks.join_next().await.is_some() {} };
    let _ = tokio::time::timeout(Duration::from_secs(3), drained).await;
}
