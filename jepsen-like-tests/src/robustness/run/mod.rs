//! Carries out one fault test run, from starting the managers to writing the report.

pub(super) mod bootstrap;
mod final_state;
mod process_checks;

use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Duration;

use anyhow::{Context, Result};
use tokio_util::sync::CancellationToken;

use super::checker::{self, CheckResult};
use super::fleet::{self, RolloutWorkload, TestFleet};
use super::history::{HistoryRecorder, RunClock};
use super::host::{FakeWallClock, LabSetupError, ManagerMachine, NetworkLab};
use super::nemesis::{FaultInjector, FaultKind, FaultPlanExecutor, manager_host_count, plan};
use super::options::cli_names;
use super::packets::{GossipMember, PacketInjector};
use super::report::FaultRunReport;
use super::workload::{
    self, ClientContext, EventStreamReader, ManagerEndpoint, WorkloadClient, WorkloadKind,
};
use super::{FaultRunOptions, report};
use bootstrap::{BOOTSTRAP_TIMEOUT, form_group, prepare};
use final_state::{FinalState, RECOVERY_TIMEOUT, check_recovery, read_final_state};
use process_checks::{check_corruption_errors, check_no_crashes, count_snapshots};

/// The name listed among a report's skipped faults when node clocks cannot be shifted.
pub const CLOCK_JUMPS: &str = "clock-jumps";

/// Whether a run was skipped, failed to form its group, or completed with a report.
#[derive(Debug)]
pub enum FaultRunOutcome {
    /// This machine does not allow network namespaces.
    Skipped(String),
    /// The group never became ready.
    NotFormed(String),
    Done(Box<FaultRunReport>),
}

/// Injects faults, runs the checks, and writes the history and report to the run's directory.
///
/// # Errors
/// The run could not be carried out. Failed checks are not errors, and appear in the report instead.
pub async fn run(options: &FaultRunOptions) -> Result<FaultRunOutcome> {
    let managers = manager_host_count(&options.nemeses, options.managers);
    let lab = match NetworkLab::new(managers + fleet::host_count(&options.workloads)) {
        Ok(lab) => lab,
        Err(LabSetupError::NotPermitted(reason)) => return Ok(FaultRunOutcome::Skipped(reason)),
        Err(LabSetupError::Failed(error)) => return Err(error.context("make hosts")),
    };
    let packets = packet_injector(&lab, options, managers);
    let prepared = prepare(&lab, options)?;
    let formed = form_group(prepared.machines).await;
    let (machines, token) = match formed {
        Ok(formed) => formed,
        Err(error) => return Ok(FaultRunOutcome::NotFormed(format!("{error:#}"))),
    };
    let clock = RunClock::start();
    let recorder = HistoryRecorder::new(clock);
    let servers = machines.iter().map(|machine| ManagerEndpoint {
        http: machine.http,
        starts: machine.starts(),
        is_member: Arc::new(AtomicBool::new(machine.deployed)),
    });
    let clients = ClientContext::new(recorder.clone(), servers.collect(), &token, options.keys);
    let network = lab.network();
    let secret = prepared.secret.clone();
    let injector = FaultInjector::new(machines, network.clone(), clients.clone(), prepared.secret);
    let reader = clients.new_client();
    let ready = async {
        workload::create_fleets(&reader, BOOTSTRAP_TIMEOUT).await?;
        workload::barrier_write(&reader, BOOTSTRAP_TIMEOUT).await
    };
    let from = match ready.await {
        Ok(index) => index,
        Err(error) => return Ok(FaultRunOutcome::NotFormed(format!("{error:#}"))),
    };
    let fleet = match fleet::host_count(&options.workloads) {
        0 => None,
        _ => Some(
            TestFleet::start(&lab, network, options, &clients, secret.as_path(), managers).await?,
        ),
    };
    let injectors = RunInjectors {
        managers: &injector,
        fleet: fleet.as_ref(),
        packets: packets.as_ref(),
    };
    let outcome = run_under_faults(options, &clients, injectors, &reader, from).await?;
    injector.kill(&injector.deployed().await).await?;
    Ok(FaultRunOutcome::Done(Box::new(outcome)))
}

/// Creates the gossip packet injector, if that fault was requested and this machine allows it.
fn packet_injector(
    lab: &NetworkLab,
    options: &FaultRunOptions,
    managers: usize,
) -> Option<PacketInjector> {
    if !options.nemeses.contains(&FaultKind::Packets) {
        return None;
    }
    let hosts = managers + fleet::host_count(&options.workloads);
    let hosts = (0..hosts).map(|host| lab.address(host)).collect();
    let packets = PacketInjector::new(lab.bridge_address(), hosts);
    packets
        .inspect_err(|error| eprintln!("no false packets in this run: {error:#}"))
        .ok()
}

/// Returns the requested fault kinds that this machine supports. Power loss needs simulated disks, and packet loss needs a packet
/// filter.
async fn supported_faults(
    options: &FaultRunOptions,
    injector: &FaultInjector,
    packets: bool,
) -> Vec<FaultKind> {
    let has_disk = injector
        .machines
        .lock()
        .await
        .iter()
        .all(ManagerMachine::has_disk);
    let supports_loss = || match injector.network.probe_packet_loss() {
        Ok(()) => true,
        Err(error) => {
            eprintln!("no packets get lost in this run: {error:#}");
            false
        }
    };
    let kinds = options.nemeses.iter().copied();
    kinds
        .filter(|kind| match kind {
            FaultKind::Power => has_disk,
            FaultKind::Packets => packets,
            FaultKind::Loss => supports_loss(),
            // With only two managers, there is no majority to determine which clock is wrong.
            FaultKind::Clock => FakeWallClock::library().is_some() && options.managers > 2,
            _ => true,
        })
        .collect()
}

/// Returns the command-line names of the faults that were requested but not injected.
fn skipped_faults(
    options: &FaultRunOptions,
    supported: &[FaultKind],
    fleet: Option<&TestFleet>,
) -> Vec<String> {
    let kinds = options
        .nemeses
        .iter()
        .filter(|kind| !supported.contains(kind));
    let mut skipped_faults: Vec<_> = kinds.map(|kind| cli_names(&[*kind])).collect();
    if fleet.is_some() && FakeWallClock::library().is_none() {
        skipped_faults.push(CLOCK_JUMPS.into());
    }
    skipped_faults
}

/// The sources of a run's faults.
struct RunInjectors<'a> {
    managers: &'a FaultInjector,
    fleet: Option<&'a TestFleet>,
    packets: Option<&'a PacketInjector>,
}

/// Injects the faults, heals them, and runs the checks. `reader_client` made the first write, at log index `from`.
async fn run_under_faults(
    options: &FaultRunOptions,
    clients: &ClientContext,
    injectors: RunInjectors<'_>,
    reader_client: &WorkloadClient,
    from: u64,
) -> Result<FaultRunReport> {
    let RunInjectors {
        managers: injector,
        fleet,
        packets,
    } = injectors;
    let recorder = &clients.recorder;
    let clock = recorder.clock;
    let (clients_stop, all_stop) = (CancellationToken::new(), CancellationToken::new());
    let _all_guard = all_stop.clone().drop_guard();
    let readers = start_readers(options, clients, from, &all_stop);
    let supervisor = tokio::spawn(injector.clone().supervise(clock, all_stop.clone()));
    let nemeses = supported_faults(options, injector, packets.is_some()).await;
    let rollouts = match fleet.filter(|_| options.workloads.contains(&WorkloadKind::Rollout)) {
        Some(fleet) => Some(RolloutWorkload::prepare(fleet).await?),
        None => None,
    };
    if let Some(fleet) = fleet.filter(|_| fleet::serves_versions(&options.workloads)) {
        fleet.publish_first_version().await?;
    }
    let access = fleet.filter(|_| options.workloads.contains(&WorkloadKind::Access));
    let access = access.map(fleet::AccessWorkload::new);
    let _access_tasks = access.as_ref().map(|it| it.start(&clients_stop, &all_stop));
    let sites_stop = CancellationToken::new();
    let sites = fleet.filter(|_| options.workloads.contains(&WorkloadKind::Sites));
    let sites = sites.map(|fleet| fleet::SitesWorkload::start(fleet, &sites_stop));
    let mut teams = None;
    if let Some(fleet) = fleet.filter(|_| options.workloads.contains(&WorkloadKind::Teams)) {
        teams = Some(fleet::TeamWorkload::start(fleet, &clients_stop).await?);
    }
    let _rollout_tasks = rollouts
        .as_ref()
        .map(|it| it.start(&clients_stop, &all_stop));
    let started = clock.now_ns();
    let tasks = workload::start(&options.workloads, clients, options.seed, &clients_stop);
    let (fleet_stop, fleet_faults) = (CancellationToken::new(), fleet);
    let _fleet_guard = fleet_stop.clone().drop_guard();
    let fleet_faults = fleet_faults.map(|it| {
        it.spawn_faults_and_pollers(
            options.time,
            nemeses.contains(&FaultKind::Loss),
            clock,
            fleet_stop.clone(),
        )
    });
    let time_ms = u64::try_from(options.time.as_millis())?;
    let packets_stop = CancellationToken::new();
    let _packets_guard = packets_stop.clone().drop_guard();
    if let Some(packets) = packets {
        tokio::spawn(packets.clone().run(options.seed, packets_stop.clone()));
    }
    let steps = plan(options.seed, &nemeses, options.managers, time_ms);
    let executor = FaultPlanExecutor::new(injector.clone(), clock);
    let progress = options.progress.then(|| {
        tokio::spawn(report::print_progress(
            options.time,
            recorder.clone(),
            executor.clone(),
        ))
    });
    let faults = async {
        executor.run(steps, options.time, &all_stop).await?;
        let remaining = options
            .time
            .saturating_sub(Duration::from_nanos(clock.now_ns() - started));
        tokio::time::sleep(remaining).await;
        anyhow::Ok(())
    };
    faults.await.context("carry out the faults")?;
    injector.heal().await?;
    let mut node_results = Vec::new();
    sites_stop.cancel();
    if let Some(sites) = sites {
        node_results.push(sites.finish().await);
    }
    let ended = clock.now_ns();
    if let Some(progress) = progress {
        progress.abort();
    }
    let recovered = check_recovery(reader_client, clients_stop, tasks).await;
    let members = injector.check_membership().await?;
    let clocks = nemeses.contains(&FaultKind::Clock);
    if clocks {
        // Without this reset, node states could not converge. An alarm that remains is caught by the clock check below.
        let _ = injector.reset_time(RECOVERY_TIMEOUT).await;
    }
    if let Some(fleet) = fleet {
        fleet.heal().await?;
        if let Some(rollouts) = &rollouts {
            node_results.push(rollouts.check_completion().await);
        }
        if let Some(teams) = teams {
            node_results.push(teams.check(&options.dir).await?);
        }
        if let Some(access) = &access {
            node_results.push(access.check_catch_up().await);
            node_results.push(access.check_history(&options.dir)?);
        }
        node_results.push(fleet.check_convergence().await?);
        if fleet.lease_observations().is_some() {
            node_results.push(fleet.check_relicensed().await);
        }
    }
    if clocks {
        node_results.push(injector.check_leader_clock_alarms().await);
    }
    packets_stop.cancel();
    if let Some(packets) = packets {
        node_results.push(match gossip_members(injector, fleet).await {
            Ok(members) => packets.verify(&members, clients).await,
            Err(error) => CheckResult::fail("packets", format!("{error:#}"), Vec::new()),
        });
    }
    fleet_stop.cancel();
    if let Some(fleet_faults) = fleet_faults {
        fleet_faults.join_all().await;
    }
    let (final_state, final_reads) =
        read_final_state(reader_client, &readers, from, recovered.ok).await;
    all_stop.cancel();
    supervisor.await?;
    let mut results = vec![
        recovered,
        members,
        final_reads,
        check_no_crashes(injector).await,
    ];
    let snapshots = count_snapshots(injector).await;
    let frequent_for = options.frequent_snapshots().then_some(options.time);
    results.push(checker::check_snapshots(
        snapshots,
        injector.empty_joins(),
        frequent_for,
    ));
    if nemeses.contains(&FaultKind::Corrupt) {
        results.push(check_corruption_errors(injector).await);
    }
    results.extend(check_history(options, recorder, &final_state));
    if let Some(fleet) = fleet {
        let node_events: Vec<_> = final_state
            .streams
            .first()
            .map_or_else(Vec::new, node_events);
        node_results.push(checker::check_seats(
            &node_events,
            &fleet.seat_samples(),
            fleet.seat_limit,
        ));
        node_results.push(checker::check_lifecycles(&node_events));
        node_results.push(checker::check_stops(
            &node_events,
            &fleet.stop_counts().await,
        ));
        if let Some(observations) = fleet.lease_observations() {
            node_results.push(checker::check_leases(&observations, fleet::LEASE_MS));
        }
        fleet.write(&options.dir)?;
    }
    if let Some((rollouts, stream)) = rollouts.zip(final_state.streams.first()) {
        let events = stream
            .events
            .iter()
            .map(|it| (it.kind.as_str(), it.message.as_str()));
        node_results.push(checker::check_rollouts(
            &rollouts.samples(),
            &events.collect::<Vec<_>>(),
        ));
    }
    results.extend(node_results);
    let operations = recorder.operations();
    let outcome = FaultRunReport {
        command: options.reproduce_command(),
        results,
        counts: recorder.counts(),
        longest_unavailable_ms: checker::longest_unavailable_ms(&operations, started, ended),
        unexpected_exits: injector.unexpected_exits().await,
        faults: executor.intervals(),
        skipped: skipped_faults(options, &nemeses, fleet),
        corruptions: injector.corruptions().await,
        snapshots,
        dir: options.dir.clone(),
    };
    outcome.write(&operations, &final_state.streams)?;
    Ok(outcome)
}

/// Returns all managers and nodes that take part in gossip.
async fn gossip_members(
    injector: &FaultInjector,
    fleet: Option<&TestFleet>,
) -> Result<Vec<GossipMember>> {
    let machines = injector.machines.lock().await;
    let managers = machines.iter().filter(|machine| machine.deployed);
    let mut members: Vec<_> = managers
        .map(|machine| GossipMember::new(&machine.name, machine.http))
        .collect();
    if let Some(fleet) = fleet {
        let nodes = fleet.members().await?;
        members.extend(
            nodes
                .iter()
                .map(|(name, api)| GossipMember::new(name, *api)),
        );
    }
    Ok(members)
}

fn start_readers(
    options: &FaultRunOptions,
    clients: &ClientContext,
    from: u64,
    stop: &CancellationToken,
) -> Vec<EventStreamReader> {
    let nodes = fleet::host_count(&options.workloads) > 0;
    let count = if options.workloads.contains(&WorkloadKind::Watch) {
        options.managers
    } else {
        // Runs with nodes need one reader, because node events are checked too.
        usize::from(nodes)
    };
    (0..count)
        .map(|number| {
            let rng = workload::seeded_rng(options.seed, 20_000 + number);
            EventStreamReader::start(number, clients.clone(), from, rng, stop.clone())
        })
        .collect()
}

/// Extracts the node events from a stream. The node's name is the first word of each message.
fn node_events(stream: &checker::ReceivedEvents) -> Vec<checker::NodeEvent> {
    let events = stream
        .events
        .iter()
        .filter(|it| it.kind.starts_with("node_"));
    let node_events = events.map(|event| checker::NodeEvent {
        index: event.index,
        position: u64::from(event.position),
        kind: event.kind.clone(),
        node: event
            .message
            .split(' ')
            .next()
            .unwrap_or_default()
            .to_owned(),
        message: event.message.clone(),
    });
    node_events.collect()
}

fn check_history(
    options: &FaultRunOptions,
    recorder: &HistoryRecorder,
    final_state: &FinalState,
) -> Vec<CheckResult> {
    let operations = recorder.operations();
    let mut results = vec![
        checker::check_linearizable(
            &operations,
            checker::linearizability::SearchBudget::default(),
        ),
        checker::check_stale_reads(&operations),
        checker::check_agreement(&operations),
        checker::check_chains(&final_state.chains, &operations),
        checker::check_responses(&operations),
    ];
    if !options.workloads.contains(&WorkloadKind::Lease)
        && let Some(stream) = final_state.streams.first()
    {
        results.push(checker::check_nothing_expired(&stream.events));
    }
    if options.workloads.contains(&WorkloadKind::Idempotent) {
        results.push(checker::check_idempotence(&final_state.tokens, &operations));
        results.push(checker::check_replayed_responses(
            &final_state.tokens,
            &operations,
        ));
    }
    if options.workloads.contains(&WorkloadKind::Watch) {
        let (from, until) = final_state.watched_range;
        results.push(checker::check_event_streams(
            &final_state.streams,
            &operations,
            from,
            until,
        ));
        results.push(checker::check_blocking_reads(&operations));
    }
    results
}
