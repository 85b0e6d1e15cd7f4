//! The `group` benchmark, which runs the same measurements on three managers and then on three etcd members.

use std::path::{Path, PathBuf};

use anyhow::{Context, Result, bail};
use tokio::signal::unix::{SignalKind, signal};

use crate::args::{GroupArguments, MeasurementPlan};
use crate::bare::BareHttpServer;
use crate::etcd::EtcdCluster;
use crate::failover;
use crate::load::{self, LoadKind};
use crate::managers::ManagerGroup;
use crate::nodes;
use crate::process::in_memory_file_system;
use crate::report::{ComparisonReport, GroupResults, MemoryUsage};
use crate::summary::LoadSummary;
use crate::system_under_test::{SystemUnderTest, ready};

/// Measures both groups and prints the results to standard output. Progress goes to standard error.
///
/// # Errors
/// A group fails to start, serve or recover. Its data and logs are then retained.
pub async fn run(arguments: &GroupArguments) -> Result<()> {
    let mut terminate = signal(SignalKind::terminate()).context("wait for SIGTERM")?;
    // In every branch, dropping the groups kills their processes.
    let report = tokio::select! {
        measured = measure_in_run_dir(arguments) => measured?,
        _ = tokio::signal::ctrl_c() => bail!("interrupted; {}", retained_files_hint(&arguments.run.dir)),
        _ = terminate.recv() => bail!("terminated; {}", retained_files_hint(&arguments.run.dir)),
    };
    if arguments.run.json {
        println!("{}", serde_json::to_string(&report)?);
    } else {
        println!("{}", report.text());
    }
    Ok(())
}

async fn measure_in_run_dir(arguments: &GroupArguments) -> Result<ComparisonReport> {
    if cfg!(debug_assertions) {
        eprintln!("this is a debug build: its figures show that it works, nothing else");
    }
    let plan = arguments.plan();
    let dir = create_run_dir(&arguments.run.dir)?;
    if let Some(kind) = in_memory_file_system(&dir) {
        let path = dir.display();
        eprintln!("{path} is on {kind}, so no fsync reaches a disk: give another --dir");
    }
    let measured = measure_groups(arguments, &plan, &dir).await;
    let report = measured.with_context(|| retained_files_hint(&dir))?;
    std::fs::remove_dir_all(&dir).with_context(|| format!("remove {}", dir.display()))?;
    Ok(report)
}

async fn measure_groups(
    arguments: &GroupArguments,
    plan: &MeasurementPlan,
    dir: &Path,
) -> Result<ComparisonReport> {
    if arguments.floor {
        let mut bare = BareHttpServer::new(&dir.join("bare"))?;
        bare.members_mut().start_all()?;
        await_leader(&mut bare).await?;
        measure_loads(&mut bare, LoadKind::Write, &plan.writers, plan).await?;
        measure_loads(&mut bare, LoadKind::Read, &plan.readers, plan).await?;
    }
    let mut managers = ManagerGroup::new(&dir.join("ours"), &arguments.run.manager)?;
    managers.members_mut().start_all()?;
    let clients = plan.writers.iter().chain(&plan.readers);
    // The default fleet always exists, but creating the others needs a leader.
    await_leader(&mut managers).await?;
    managers
        .create_fleets(clients.copied().max().unwrap_or(1).max(failover::CLIENTS))
        .await?;
    if arguments.nodes > 0 {
        nodes::populate(&mut managers, &arguments.run.manager, arguments.nodes).await?;
    }
    let ours = measure(&mut managers, plan).await?;
    drop(managers);
    let mut etcd = EtcdCluster::new(&dir.join("etcd"), &arguments.etcd)?;
    etcd.members_mut().start_all()?;
    let etcd = measure(&mut etcd, plan).await?;
    Ok(ComparisonReport::new(ours, etcd))
}

async fn measure<P: SystemUnderTest>(
    system: &mut P,
    plan: &MeasurementPlan,
) -> Result<GroupResults> {
    ready(system).await?;
    let at_start_mb = system.members().memory_mb()?;
    let writes = measure_loads(system, LoadKind::Write, &plan.writers, plan).await?;
    let reads = measure_loads(system, LoadKind::Read, &plan.readers, plan).await?;
    let after_load_mb = system.members().memory_mb()?;
    ready(system).await?;
    Ok(GroupResults {
        writes,
        reads,
        memory: MemoryUsage {
            at_start_mb,
            after_load_mb,
        },
        failover: failover::run(system, plan.kills).await?,
    })
}

async fn measure_loads<P: SystemUnderTest>(
    system: &mut P,
    kind: LoadKind,
    clients: &[usize],
    plan: &MeasurementPlan,
) -> Result<Vec<(usize, LoadSummary)>> {
    let mut summaries = Vec::new();
    for clients in clients.iter().copied() {
        let describe = || format!("{}: {kind:?} with {clients} clients", P::NAME);
        let summary = load::run(system, kind, clients, plan)
            .await
            .with_context(describe)?;
        system.members_mut().expect_running()?;
        eprintln!(
            "{}: {:.0}/s, p50 {} ms, p99 {} ms, {} errors",
            describe(),
            summary.per_s,
            summary.p50_ms,
            summary.p99_ms,
            summary.errors
        );
        summaries.push((clients, summary));
    }
    Ok(summaries)
}

pub(crate) async fn await_leader<P: SystemUnderTest>(system: &mut P) -> Result<()> {
    const LEADER_TIMEOUT: std::time::Duration = std::time::Duration::from_secs(60);
    let waiting = async {
        while system.leader().await.is_err() {
            system.members_mut().expect_running()?;
            tokio::time::sleep(std::time::Duration::from_millis(50)).await;
        }
        anyhow::Ok(())
    };
    let waited = tokio::time::timeout(LEADER_TIMEOUT, waiting).await;
    waited.with_context(|| format!("{}: no leader within {LEADER_TIMEOUT:?}", P::NAME))?
}

fn retained_files_hint(dir: &Path) -> String {
    format!("data and logs are kept in {}", dir.display())
}

/// Creates a subdirectory of `base` for this run, so that cleaning up removes nothing else.
fn create_run_dir(base: &Path) -> Result<PathBuf> {
    let dir = base.join(format!("group-{}", std::process::id()));
    let created = std::fs::create_dir_all(base).and_then(|()| std::fs::create_dir(&dir));
    created.with_context(|| format!("make {}", dir.display()))?;
    dir.canonicalize()
        .with_context(|| format!("find {}", dir.display()))
}
