//! The parts of a running node put together, and their end in order.

mod local;
mod reload;
mod signals;
#[cfg(test)]
mod tests;

pub(crate) use reload::renew_certificates;
pub(crate) use signals::{Signals, shutdown_delay};

use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::watch;

use crate::api;
use crate::applier::Applier;
use crate::bundles::{Bundles, Ready};
use crate::clock;
use crate::comparing::Comparing;
use crate::control::{self, Requests};
use crate::desk::{self, Desk};
use crate::disk;
use crate::lease::LeaseKeeper;
use crate::listen::address_of;
use crate::notify::Notifier;
use crate::runtime::{self, Moves, Overrides, Runtime, RuntimeOptions};
use crate::session::{Farewell, Follower, Phase};
use crate::settings::Settings;
use crate::statistics::{Sampler, Spool, Totals};
use crate::status::StatusBoard;
use crate::store::{Identity, Store};
use local::{local_file, serve_local};
use reload::Reload;

/// How long a start waits for a disk that takes no writes. Then the gateway serves: for that the disk is read only.
const WRITTEN_WITHIN: Duration = Duration::from_secs(2);
/// What a hanging disk may cost of the end.
const LAST_SAMPLE_WITHIN: Duration = Duration::from_secs(3);
/// How long a leader is looked for to say goodbye to.
const GOODBYE_WITHIN: Duration = Duration::from_secs(3);
/// Statistics, farewell and a last attempt.
const FOLLOWER_WITHIN: Duration = Duration::from_secs(8);
const GOSSIP_LEAVE_WITHIN: Duration = Duration::from_secs(1);
/// For the answer to `krakend-node leave` to be written.
const ANSWER_WITHIN: Duration = Duration::from_millis(200);
/// How often the line for `systemctl status` is looked at.
const STATUS_EVERY: Duration = Duration::from_secs(5);

/// Runs a node until a signal or `krakend-node leave` ends it.
pub async fn run(settings: Settings) -> anyhow::Result<()> {
    run_watched(settings, Notifier::from_environment()).await
}

async fn run_watched(settings: Settings, notifier: Notifier) -> anyhow::Result<()> {
    krakend_proto::connection_limit::raise_open_file_limit();
    let mut signals = Signals::new()?;
    let hangups = signal(SignalKind::hangup())?;
    let notifier = Arc::new(notifier);
    let store = Arc::new(Store::open(&settings.data_dir)?);
    let lease = Arc::new(LeaseKeeper::new(store.clone(), clock::reading));
    let spool = Arc::new(Spool::new(&store.path("statistics")));
    let mut taking_up = tokio::spawn({
        let directory = settings.data_dir.clone();
        let (store, lease, spool) = (store.clone(), lease.clone(), spool.clone());
        async move { disk::aside(|| take_up(&directory, &store, &lease, &spool)) }
    });
    let taken_up = tokio::time::timeout(WRITTEN_WITHIN, &mut taking_up).await;
    let taken_up = taken_up.ok().transpose()?.transpose()?;
    let local = local_file(&settings)?;
    let local_config = local.as_ref().and_then(|file| file.current());
    let local_document = local_config.as_ref().map(|it| it.document.as_slice());
    let mut overrides = Overrides::from_environment()?;
    if settings.opens_debug_endpoint {
        overrides.open_debug_endpoint();
    }
    let bundles = Bundles::new(&settings, overrides);
    let runtime = start_gateway(&settings, (&store, &bundles), local_document).await?;
    let work_dir = store.path("gateway");
    let applier = Arc::new(Applier::new(store.clone(), runtime.clone(), bundles)?);
    let totals = Arc::new(Totals::default());
    let board = Arc::new(StatusBoard::new(
        settings.clone(),
        runtime.clone(),
        applier.clone(),
        spool.clone(),
        lease.clone(),
        totals.clone(),
    ));
    let joined = !settings.seeds.is_empty();
    // Whoever asks is told from the first answer on whose lease this is.
    let known = taken_up.as_ref().filter(|_| joined);
    if let Some(enrolled) = known.and_then(|it| it.identity.enrolled.as_ref()) {
        board.enrolled(enrolled);
    }
    api::start(settings.api_listen, board.clone()).await?;
    let desk = Arc::new(Desk::open(
        &store,
        runtime.clone(),
        applier.clone(),
        local.clone(),
    )?);
    if let Some(listen) = settings.agent_check {
        desk::answer_agent_checks(listen, runtime.clone()).await?;
    }
    tokio::spawn({
        let desk = desk.clone();
        async move { desk.watch_files().await }
    });
    if !applier.serve_last_good().await && applier.may_serve_local(joined) {
        local
            .iter()
            .for_each(|file| file.log_warnings(runtime.as_ref()));
        serve_local(runtime.as_ref(), &applier, local_document, &settings).await?;
    }
    let session = watch::Sender::new(());
    let again = session.subscribe();
    let reload = Reload {
        has_managers: joined,
        local: local.clone(),
        notifier: notifier.clone(),
        runtime: runtime.clone(),
        applier: applier.clone(),
        session,
    };
    tokio::spawn(reload.run(hangups));
    notifier.status(&board.line());
    notifier.ready();
    let telling = tokio::spawn(tell_systemd(notifier.clone(), board.clone()));
    let TakenUp { identity, requests } = match taken_up {
        Some(taken_up) => taken_up,
        None => {
            tracing::error!(
                "the data directory is not writable: the gateway is serving, and the rest of this node starts once it is"
            );
            tokio::select! {
                taken_up = taking_up => taken_up??,
                name = signals.next() => {
                    notifier.stopping();
                    tracing::info!("{name}: ending");
                    runtime.shutdown(settings.shutdown_grace).await;
                    return Ok(());
                }
            }
        }
    };
    let sampler = Arc::new(Sampler::new(
        runtime.clone(),
        applier.clone(),
        spool.clone(),
        settings.sample_period,
        totals,
        {
            let lease = lease.clone();
            move || joined && !lease.has_ended()
        },
    ));
    let (phase, phases) = watch::channel(Phase::Running);
    let follower = Follower {
        store_id: identity.store_id,
        settings: settings.clone(),
        store,
        runtime: runtime.clone(),
        spool,
        applier: applier.clone(),
        status: board.clone(),
        lease: lease.clone(),
        phase: phases,
        again,
        said_goodbye: Default::default(),
        desk: desk.clone(),
        said: Default::default(),
        time: Default::default(),
    };
    let following = tokio::spawn(async move {
        match joined {
            true => follower.run().await,
            false => Farewell::NeverJoined,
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
        async move { lease.keep_written().await }
    });
    tokio::spawn(async move { lease.run().await });
    let Requests {
        mut leaves,
        comparisons,
    } = requests;
    let comparing = Comparing {
        runtime: runtime.clone(),
        served,
        local,
    };
    tokio::spawn(comparing.run(comparisons));
    let (name, request) = tokio::select! {
        name = signals.next() => (name, None),
        Some(request) = leaves.recv() => ("leave", Some(request)),
    };
    notifier.stopping();
    tokio::spawn(async move {
        signals.again().await;
        tracing::warn!("a second signal: stopping immediately");
        runtime::kill_gateways(&work_dir);
        krakend_log::flush();
        std::process::exit(1);
    });
    if runtime.is_ready()
        && let Some(delay) = shutdown_delay(name, settings.shutdown_delay)
    {
        desk.drain_for_shutdown();
        tokio::time::sleep(delay).await;
    }
    tracing::info!(
        "{name}: stopping; open requests have {:?} to finish",
        settings.shutdown_grace
    );
    let for_good = request.is_some() || settings.ephemeral;
    // The gateway first: only then its counters are final.
    runtime.shutdown(settings.shutdown_grace).await;
    applying.abort();
    sampling.abort();
    let last_sample = tokio::spawn(async move {
        let _ = sampling.await;
        sampler.sample().await;
    });
    if (tokio::time::timeout(LAST_SAMPLE_WITHIN, last_sample).await).is_err() {
        tracing::error!("the disk is not writable: the last statistics are lost");
    }
    phase.send_replace(Phase::Leaving {
        until: Instant::now() + GOODBYE_WITHIN,
        for_good,
    });
    let farewell = tokio::time::timeout(FOLLOWER_WITHIN, following).await;
    let farewell = match farewell {
        Ok(Ok(farewell)) => farewell,
        _ => Farewell::Unconfirmed,
    };
    // Whether or not a leader has heard it: members need not find out by themselves, and without a leader this is
    // how the next one hears of it.
    let told = match board.gossip() {
        Some(gossip) if for_good => gossip.leave_permanently(GOSSIP_LEAVE_WITHIN).await,
        Some(gossip) => gossip.leave(GOSSIP_LEAVE_WITHIN).await,
        None => false,
    };
    let outcome = outcome(farewell, told, for_good);
    tracing::info!("{outcome}");
    telling.abort();
    if let Some(request) = request {
        let _ = request.answer.send(format!("{outcome}\n"));
        // The answer is written by a task of its own.
        tokio::time::sleep(ANSWER_WITHIN).await;
    }
    Ok(())
}

/// What a node needs its disk for, beside the version that it serves.
struct TakenUp {
    identity: Identity,
    requests: Requests,
}

/// All that may write before a node runs.
fn take_up(
    directory: &Path,
    store: &Store,
    lease: &LeaseKeeper,
    spool: &Spool,
) -> anyhow::Result<TakenUp> {
    let identity = store.take_up_identity()?;
    let requests = control::listen(directory).unwrap_or_else(|error| {
        // A disk that can only be read any more is no reason not to serve.
        tracing::error!(
            "cannot open the socket for `krakend-node leave` and `compare` in {}: {error}",
            directory.display()
        );
        Requests::none()
    });
    spool.take_up()?;
    if let Some(enrolled) = &identity.enrolled {
        lease.take_up(enrolled);
    }
    Ok(TakenUp { identity, requests })
}

/// What became of the end, in words.
fn outcome(farewell: Farewell, told: bool, for_good: bool) -> &'static str {
    match (farewell, for_good, told) {
        (Farewell::Confirmed, true, _) => "left the cluster for good: the seat is free",
        (Farewell::Confirmed, false, _) => {
            "stopped: the seat is held for five minutes, then it is free"
        }
        (Farewell::Unconfirmed, true, true) => {
            "no leader has answered: the other members know through gossip, and the next leader writes it. The seat is \
             free then"
        }
        (Farewell::Unconfirmed, false, true) => {
            "no leader has answered: the other members know through gossip, and the next leader writes it. The seat is \
             free five minutes after that"
        }
        (Farewell::Unconfirmed, _, false) => {
            "neither a leader nor a member has answered: this node is unreachable to them, and its seat is free after \
             the grace period"
        }
        (Farewell::NeverJoined, ..) => "stopped: this node held no seat",
    }
}

/// Signs of life, and the status line where it changed.
async fn tell_systemd(notifier: Arc<Notifier>, board: Arc<StatusBoard>) {
    let every = notifier.sign_of_life_every();
    let mut ticks = tokio::time::interval(every.unwrap_or(STATUS_EVERY).min(STATUS_EVERY));
    let mut told = String::new();
    loop {
        ticks.tick().await;
        if every.is_some() && board.is_alive() {
            notifier.alive();
        }
        let line = board.line();
        if line != told {
            notifier.status(&line);
            told = line;
        }
    }
}

async fn start_gateway(
    settings: &Settings,
    (store, bundles): (&Store, &Bundles),
    local: Option<&[u8]>,
) -> anyhow::Result<Arc<dyn Runtime>> {
    let last = store.last_good()?;
    let chosen = last.and_then(|good| good.engine);
    let last = last.and_then(|good| store.document(&good.digest, &good.body_sha256));
    let last = last.and_then(|document| bundles.ready(&Arc::new(document)).ok());
    let overrides = bundles.overrides().clone();
    let first = last
        .as_ref()
        .map(Ready::document)
        .or(local)
        .unwrap_or(b"{}");
    let listen = settings
        .listen
        .unwrap_or_else(|| address_of(Some(&overrides.apply(first))));
    let kind = settings.gateway.with(settings.krakend_bin.as_deref());
    let mut options = RuntimeOptions::new(kind, listen, store.path("gateway"));
    options.overrides = overrides;
    options.chosen = chosen;
    options.krakend_path.clone_from(&settings.krakend_bin);
    options.revocations = Some(store.path("revoked-tokens"));
    options.drain_timeout = settings.shutdown_grace;
    options.connection_limits = settings.limits.install();
    options
        .proxy_protocol_from
        .clone_from(&settings.proxy_protocol_from);
    // Without seeds, the node exits if its file does not come to serve.
    options.queues_until_configured = local.is_some() && settings.seeds.is_empty();
    if settings.listen.is_none() {
        options.moves = Moves::Everything;
    }
    Ok(runtime::start(options).await?)
}
