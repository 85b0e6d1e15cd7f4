//! Puts a manager together and runs it.

use std::{
    sync::{Arc, atomic::AtomicBool},
    time::Duration,
};

use anyhow::Context;
use krakend_domain::CertificateLife;
use krakend_gossip::{Gossip, Locator};
use krakend_proto::{guests::raise_open_files, tls::LiveTls};
use krakend_raft::{
    GroupConfig, GroupHandle, ManagerNode, OpenError, PeerVerify, Timers, check_level,
};
use tokio::net::{TcpListener, UdpSocket};
use tokio_util::sync::CancellationToken;

use crate::{
    advertise, backups, clock, control, data_dir, dns,
    epoch::NewestObeyed,
    gossip, http, influx, join,
    licensing::{self, Licensing},
    measure::{self, Measure},
    nodes::{self, Sessions},
    settings::{Settings, TimersProfile},
    trust::{self, CertifiedRole, GroupSecret, Trust, role_of},
};

/// What every part of a manager shares.
pub struct Context_ {
    pub settings: Settings,
    pub trust: Trust,
    pub licensing: Licensing,
    pub group: GroupHandle,
    pub sessions: Sessions,
    pub newest_obeyed: NewestObeyed,
    pub gossip: Gossip,
    pub(crate) locator: Locator,
    pub(crate) measure: Measure,
    pub http: http::Shared,
    /// The admin token's file is there, or is not to be written any more.
    pub has_admin_token: AtomicBool,
    pub node_address: String,
    pub http_address: String,
    pub raft_address: String,
    pub stop: CancellationToken,
}

/// Shared by reference count.
pub type App = Arc<Context_>;

/// Settings that turned out wrong once they were used: the process ends with 78.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub struct WrongSettings(pub String);

/// Handing over, and writing what is left.
const CLOSE_WITHIN: Duration = Duration::from_secs(15);

/// Files of this manager are damaged and nobody can give back what they held: the process ends with 74.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub struct DamagedFiles(pub String);

/// The manager stopped cleanly and is to begin anew: the program takes its own place.
#[derive(Debug, thiserror::Error)]
#[error("this manager has to start again")]
pub struct StartAgain;

/// What others reach a manager by.
pub(crate) struct Ports {
    http: TcpListener,
    nodes: TcpListener,
    managers: TcpListener,
    dns: Option<dns::Listeners>,
}

/// Runs a manager until a signal ends it or something it cannot live without breaks.
pub async fn run(settings: Settings) -> anyhow::Result<()> {
    let _ = rustls::crypto::ring::default_provider().install_default();
    raise_open_files();
    data_dir::keep_private(&settings.data_dir);
    let settings = join::prepare(settings).await?;
    let (app, ports) = open(settings).await?;
    let mut tasks = tokio::task::JoinSet::new();
    let (group, stop) = (app.group.clone(), app.stop.clone());
    tasks.spawn(serve_managers(group, ports.managers, stop));
    tasks.spawn(nodes::serve(app.clone(), ports.nodes));
    tasks.spawn(http::serve(app.clone(), ports.http));
    if let Some(listeners) = ports.dns {
        tasks.spawn(dns::serve(app.clone(), listeners));
    }
    tasks.spawn(control::run(app.clone()));
    tasks.spawn(control::stay_reachable(app.clone()));
    tasks.spawn(gossip::keep_address(app.clone()));
    tasks.spawn(backups::run(app.clone()));
    tasks.spawn(influx::run(app.clone()));
    tasks.spawn(trust::keep(app.clone()));
    tasks.spawn(licensing::run(app.clone()));
    tasks.spawn(measure::run(app.clone()));
    announce(&app);
    let ended = wait(&app, &mut tasks).await;
    shut_down(app, tasks).await;
    ended
}

/// All parts of a manager, and its ports, which nobody serves yet.
pub(crate) async fn open(mut settings: Settings) -> anyhow::Result<(App, Ports)> {
    let trust = open_trust(&settings)?;
    let licensing = open_licensing(&settings)?;
    let (ports, socket) = listen(&settings).await?;
    advertise::settle(&mut settings).await;
    let node = manager_node(&settings);
    let group = open_group(&settings, node, trust.managers()).await?;
    check_level(group.look(|state| state.meta().feature_level))?;
    trust.begin(&group).map_err(WrongSettings)?;
    let (gossip, locator) = gossip::start(&settings, &trust, &group, socket).await?;
    let app: App = Arc::new(Context_ {
        node_address: settings.advertised(&settings.listen_nodes),
        http_address: settings.advertised(&settings.listen_http),
        raft_address: settings.advertised(&settings.listen_managers),
        settings,
        trust,
        licensing,
        group,
        sessions: Sessions::default(),
        newest_obeyed: NewestObeyed::default(),
        gossip,
        locator,
        measure: Measure::default(),
        http: http::Shared::default(),
        has_admin_token: AtomicBool::new(false),
        stop: CancellationToken::new(),
    });
    nodes::answer_relayed(&app);
    Ok((app, ports))
}

fn announce(app: &App) {
    tracing::info!(
        "manager {} ({}) listens: web and API {}://{}, nodes {}, managers {}",
        app.settings.name,
        app.group.identity().manager_id,
        app.settings.https.scheme(),
        app.settings.listen_http,
        app.settings.listen_nodes,
        app.settings.listen_managers
    );
    if !app.settings.https.is_on() && !http::is_loopback(&app.settings.listen_http) {
        tracing::warn!(
            "the web interface and API on {} speak plain HTTP beyond this machine: tokens can be read on the way; set `https: auto` or `https_certificate_file`, put TLS in front, or listen on loopback",
            app.settings.listen_http
        );
    }
}

fn open_trust(settings: &Settings) -> anyhow::Result<Trust> {
    let life = CertificateLife {
        life_ms: settings.certificate_life_ms,
    };
    if let Some(secrets) = secrets_of_environment()? {
        return Trust::new(secrets, None, life);
    }
    std::fs::create_dir_all(&settings.data_dir).with_context(|| {
        let dir = settings.data_dir.display();
        format!("the data directory {dir} cannot be made: run this as a user who may, or name another with `data_dir`")
    })?;
    let path = &settings.secret_file;
    let secrets = match begins_alone(settings) {
        true => {
            tracing::info!("made a group secret in {}", path.display());
            vec![GroupSecret::create(path)?]
        }
        false => read_secrets(settings)?,
    };
    Trust::new(secrets, Some(path.clone()), life)
}

fn secrets_of_environment() -> anyhow::Result<Option<Vec<GroupSecret>>> {
    const NAME: &str = "KRAKEND_CM_SECRET";
    let text = std::env::var(NAME).map(zeroize::Zeroizing::new);
    let Some(text) = text.ok().filter(|it| !it.trim().is_empty()) else {
        return Ok(None);
    };
    let secrets = GroupSecret::parse_all(&text, &format!("the environment variable {NAME}"));
    let secrets = secrets.map_err(|error| WrongSettings(error.to_string()))?;
    Ok(Some(secrets))
}

/// Whether a start makes the group's secret.
fn begins_alone(settings: &Settings) -> bool {
    let is_alone = settings.bootstrap_expect == 1 && settings.peers.is_empty();
    is_alone && !settings.secret_file.exists() && !belongs_to_group(&settings.data_dir)
}

fn read_secrets(settings: &Settings) -> anyhow::Result<Vec<GroupSecret>> {
    let path = &settings.secret_file;
    if !krakend_settings::exists(path) && belongs_to_group(&settings.data_dir) {
        // A new one would be another certificate authority, which no node trusts.
        let (path, dir) = (path.display(), settings.data_dir.display());
        let text = format!(
            "the group secret {path} is missing, but {dir} belongs to a group: copy the group's secret there, mode 0600"
        );
        return Err(WrongSettings(text).into());
    }
    GroupSecret::read_all(path).map_err(|error| WrongSettings(error.to_string()).into())
}

/// Whether a start would find its secrets. Makes none.
pub(crate) fn check_secrets(settings: &Settings) -> anyhow::Result<()> {
    if secrets_of_environment()?.is_none() && !begins_alone(settings) {
        read_secrets(settings)?;
    }
    Ok(())
}

fn belongs_to_group(data_dir: &std::path::Path) -> bool {
    let identity = krakend_storage::Identity::load(data_dir).ok().flatten();
    identity.is_some_and(|it| it.group_id.is_some())
        || krakend_storage::is_replacement_pending(data_dir)
}

fn open_licensing(settings: &Settings) -> anyhow::Result<Licensing> {
    let opened = Licensing::open(settings.license_key_file.clone());
    opened.map_err(|error| WrongSettings(format!("license_key_file: {error}")).into())
}

async fn listen(settings: &Settings) -> anyhow::Result<(Ports, UdpSocket)> {
    let tcp = |key: &'static str, address: String| async move {
        TcpListener::bind(&address)
            .await
            .map_err(|error| port_error(key, &address, &error))
    };
    let gossip = UdpSocket::bind(&settings.listen_nodes)
        .await
        .map_err(|error| {
            port_error(
                "listen_nodes",
                &format!("{}/udp", settings.listen_nodes),
                &error,
            )
        })?;
    let ports = Ports {
        http: http::bind(&settings.listen_http)
            .await
            .map_err(|error| port_error("listen_http", &settings.listen_http, &error))?,
        nodes: tcp("listen_nodes", settings.listen_nodes.clone()).await?,
        managers: tcp("listen_managers", settings.listen_managers.clone()).await?,
        dns: match &settings.listen_dns {
            Some(listen) => {
                let bound = dns::bind(listen).await;
                Some(bound.map_err(|error| port_error("listen_dns", listen, &error))?)
            }
            None => None,
        },
    };
    Ok((ports, gossip))
}

/// Only what no time mends is a wrong setting. A port may become free, an address or a name may come while the machine
/// boots: whoever supervises this program starts it again.
fn port_error(key: &str, address: &str, error: &std::io::Error) -> anyhow::Error {
    use std::io::ErrorKind::{AddrInUse, AddrNotAvailable, InvalidInput, PermissionDenied};
    let text = match error.kind() {
        AddrNotAvailable => format!(
            "{key} {address} is no address of this machine: correct it, or start again when the network is up"
        ),
        AddrInUse => format!(
            "{key} {address} is in use by another program: stop it (`ss -tulpn` names it), or set {key} to a free port"
        ),
        InvalidInput | PermissionDenied => {
            let text = format!("{key} {address} cannot be listened on: {error}");
            return WrongSettings(text).into();
        }
        _ => format!(
            "{key} {address} cannot be listened on: {error}; correct it, or start again when that has passed"
        ),
    };
    anyhow::anyhow!(text)
}

fn manager_node(settings: &Settings) -> ManagerNode {
    ManagerNode {
        name: settings.name.clone(),
        raft_address: settings.advertised(&settings.listen_managers),
        node_address: settings.advertised(&settings.listen_nodes),
        http_address: settings.advertised(&settings.listen_http),
    }
}

async fn open_group(
    settings: &Settings,
    manager: ManagerNode,
    tls: LiveTls,
) -> anyhow::Result<GroupHandle> {
    let mut config = GroupConfig::new(settings.data_dir.clone(), manager);
    config.timers = match settings.timers {
        TimersProfile::Lan => Timers::lan(),
        TimersProfile::Wan => Timers::wan(),
    };
    config.peers.clone_from(&settings.peers);
    config.disk.reserve_bytes = settings.disk_reserve_bytes;
    config.snapshots = settings.snapshots;
    let opened = GroupHandle::open(config, Some(tls), clock::now_ms).await;
    opened.map_err(|error| match error {
        OpenError::DamagedAlone(_) | OpenError::StateLost { .. } => {
            DamagedFiles(error.to_string()).into()
        }
        error => error.into(),
    })
}

/// Serves the port for the other managers until the manager stops. Only the role `manager` is let in.
async fn serve_managers(
    group: GroupHandle,
    listener: TcpListener,
    stop: CancellationToken,
) -> anyhow::Result<()> {
    let verify: PeerVerify = Arc::new(|leaf: &[u8]| match role_of(leaf)? {
        CertifiedRole::Manager(_) => Ok(()),
        CertifiedRole::Node(id, _) => Err(format!(
            "node {id} may not speak to the manager port: only managers may"
        )),
    });
    group
        .serve(listener, Some(verify), stop.cancelled_owned())
        .await
        .context("the manager port failed")
}

async fn wait(
    app: &App,
    tasks: &mut tokio::task::JoinSet<anyhow::Result<()>>,
) -> anyhow::Result<()> {
    use tokio::signal::unix::{SignalKind, signal};
    let mut terminate = signal(SignalKind::terminate())?;
    let mut interrupt = signal(SignalKind::interrupt())?;
    tokio::select! {
        _ = terminate.recv() => Ok(()),
        _ = interrupt.recv() => Ok(()),
        () = app.group.wants_rebuild() => {
            tracing::warn!("this manager's state differs from the others': it starts again to rebuild it");
            Err(StartAgain.into())
        }
        reason = app.group.fatal() => {
            anyhow::bail!("the Raft group member stopped: {reason}; restart it, its data directory says more")
        }
        ended = tasks.join_next() => match ended {
            Some(Ok(Ok(()))) | None => anyhow::bail!("a part of the manager ended by itself"),
            Some(Ok(Err(error))) => Err(error),
            Some(Err(error)) => Err(error.into()),
        },
    }
}

async fn shut_down(app: App, mut tasks: tokio::task::JoinSet<anyhow::Result<()>>) {
    tracing::info!("stopping: handing leadership over first if this manager leads");
    // A disk that does not answer must not keep the process from ending.
    let closed = tokio::time::timeout(CLOSE_WITHIN, app.group.shutdown()).await;
    if closed.is_err() {
        tracing::error!("the group member did not stop within {CLOSE_WITHIN:?}");
    }
    app.stop.cancel();
    app.gossip.clone().leave(Duration::from_millis(500)).await;
    let drained = async { while tasks.join_next().await.is_some() {} };
    let _ = tokio::time::timeout(Duration::from_secs(3), drained).await;
}
