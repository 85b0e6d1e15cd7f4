//! Runs the scenario's steps in order, or starts the cluster as an interactive demo.

use std::time::Instant;

use anyhow::{Result, ensure};
use serde::Serialize;
use serde_json::{Value, json};

use crate::log_lines;
use crate::options::ScenarioOptions;
use crate::report::{ScenarioReport, StepReport};
use crate::scenario_cluster::ScenarioCluster;
use crate::steps::{
    dashboard, form_group, join, kill_all_managers, kill_leader, publish_first,
    publish_under_traffic, reconcile, stop_and_kill_nodes,
};
use crate::wait::ms_since;

/// How many log lines of each process a failure report includes.
const LOG_TAIL_LINES: usize = 40;
/// The port that the manual names. The demo's first manager uses it if it is free.
pub(crate) const DASHBOARD_PORT: u16 = 9897;

/// Collects and prints the results of the steps.
struct StepRunner<'a> {
    steps: Vec<StepReport>,
    failed: bool,
    print_line: &'a mut dyn FnMut(&str),
}

/// Selects the processes whose logs are printed when a step fails.
#[derive(Clone, Copy)]
enum LogScope {
    Managers,
    All,
}

/// Runs the whole scenario. All processes have exited when this returns.
///
/// # Errors
/// The cluster could not be prepared. Later failures appear in the report instead.
pub async fn run_once(
    options: ScenarioOptions,
    print_line: &mut dyn FnMut(&str),
) -> Result<ScenarioReport> {
    ensure!(
        options.nodes >= 3,
        "the scenario needs three nodes: one stays, one is stopped, one is killed"
    );
    let started = Instant::now();
    let gateway = options.gateway;
    let from = jiff::Timestamp::now().to_string();
    let mut stage = ScenarioCluster::prepare(options, None).await?;
    print_line(&format!(
        "gateway {}, files in {}",
        gateway.name(),
        stage.options.dir.display()
    ));
    let mut run = StepRunner {
        steps: Vec::new(),
        failed: false,
        print_line,
    };
    macro_rules! step {
        ($number:literal, $name:literal, $concerned:ident, $what:expr) => {
            if run.begin($number, $name) {
                let start = Instant::now();
                let result = $what.await;
                run.end($number, $name, start, result, &stage, LogScope::$concerned);
            }
        };
    }
    step!(
        1,
        "three managers form a group",
        Managers,
        form_group::run(&mut stage)
    );
    step!(
        2,
        "nodes join; one too many is refused",
        All,
        join::run(&mut stage)
    );
    step!(
        3,
        "503 without a configuration, then version 1",
        All,
        publish_first::run(&mut stage)
    );
    step!(
        4,
        "version 2 under traffic",
        All,
        publish_under_traffic::run(&mut stage)
    );
    // This step runs now, while traffic flows and all processes are alive. It is numbered last because the dashboard is the top
    // layer.
    step!(
        9,
        "the dashboard in a browser",
        Managers,
        browse_value(&stage)
    );
    step!(
        5,
        "kill -9 of the leader, then version 3",
        All,
        kill_leader::run(&mut stage)
    );
    step!(
        6,
        "SIGTERM and kill -9 of nodes",
        All,
        stop_and_kill_nodes::run(&mut stage)
    );
    step!(
        7,
        "kill -9 of all managers",
        All,
        kill_all_managers::run(&mut stage)
    );
    step!(
        8,
        "statistics equal what was sent",
        All,
        reconcile::run(&mut stage, &from)
    );
    run.steps.sort_by_key(|step| step.number);
    let failed_requests = stage.ledger.failed_requests();
    let ok = !run.failed && failed_requests == 0;
    let steps = run.steps;
    shut_down(stage).await;
    Ok(ScenarioReport {
        ok,
        steps,
        failed_requests,
        gateway,
        duration_ms: ms_since(started),
    })
}

async fn browse_value(cluster: &ScenarioCluster) -> Result<Value> {
    Ok(match dashboard::run(cluster).await? {
        dashboard::DashboardStepOutcome::Observed(measurements) => {
            serde_json::to_value(measurements)?
        }
        dashboard::DashboardStepOutcome::Skipped(reason) => json!({"skipped": reason}),
    })
}

impl StepRunner<'_> {
    /// Returns whether the step should run. It should not after a failure, because later steps depend on earlier ones.
    fn begin(&mut self, number: u8, name: &'static str) -> bool {
        if self.failed {
            let measurements = json!({"error": "not reached: an earlier step failed"});
            self.steps.push(StepReport {
                number,
                name,
                ok: false,
                figures: measurements,
                took_ms: 0,
            });
        }
        !self.failed
    }

    fn end<F: Serialize>(
        &mut self,
        number: u8,
        name: &'static str,
        start: Instant,
        result: Result<F>,
        cluster: &ScenarioCluster,
        log_scope: LogScope,
    ) {
        let took_ms = ms_since(start);
        let measurements = result.and_then(|measurements| Ok(serde_json::to_value(measurements)?));
        let (ok, measurements) = match measurements {
            Ok(measurements) => (true, measurements),
            Err(error) => (false, json!({"error": format!("{error:#}")})),
        };
        let step = StepReport {
            number,
            name,
            ok,
            figures: measurements,
            took_ms,
        };
        (self.print_line)(&step.format_line());
        if !ok {
            self.failed = true;
            (self.print_line)(&format!(
                "   {}",
                step.figures["error"].as_str().unwrap_or_default()
            ));
            self.print_logs(cluster, log_scope);
        }
        self.steps.push(step);
    }

    fn print_logs(&mut self, cluster: &ScenarioCluster, log_scope: LogScope) {
        let mut logs: Vec<_> = cluster
            .managers
            .iter()
            .map(|manager| manager.log_path())
            .collect();
        if matches!(log_scope, LogScope::All) {
            logs.extend(
                cluster
                    .nodes
                    .iter()
                    .chain(&cluster.rejected_node)
                    .map(|node| node.log_path()),
            );
        }
        for log in logs {
            (self.print_line)(&format!("   --- the last lines of {}", log.display()));
            for line in log_lines::tail(&log, LOG_TAIL_LINES) {
                (self.print_line)(&format!("   {line}"));
            }
        }
    }
}

/// Starts the cluster with traffic, and leaves it running for the user until `shutdown` completes.
///
/// # Errors
/// Part of the cluster fails to start.
pub async fn run_interactively(
    options: ScenarioOptions,
    print_line: &mut dyn FnMut(&str),
    shutdown: impl Future<Output = ()>,
) -> Result<()> {
    let mut cluster = ScenarioCluster::prepare(options, Some(DASHBOARD_PORT)).await?;
    tokio::select! {
        () = shutdown => {}
        result = start_demo(&mut cluster, print_line) => result?,
    }
    print_line("Ending: traffic, nodes, managers.");
    shut_down(cluster).await;
    Ok(())
}

async fn start_demo(cluster: &mut ScenarioCluster, print_line: &mut dyn FnMut(&str)) -> Result<()> {
    print_line("Three managers start and form a group ...");
    form_group::run(cluster).await?;
    print_line(&format!(
        "{} nodes join with a licence for just as many ...",
        cluster.options.nodes
    ));
    let licensed = cluster.options.nodes;
    cluster.install_license(licensed).await?;
    let token = cluster.api.create_join_token().await?;
    crate::managers::write_private(&cluster.join_token_file(), &format!("{token}\n"))?;
    join::start_nodes(cluster).await?;
    print_line("The first version of a configuration is published ...");
    let version = publish_first::publish_next(cluster).await?;
    cluster
        .wait_until_all_serve(version, crate::steps::STEP_TIMEOUT)
        .await?;
    for target in cluster
        .nodes
        .iter()
        .map(|node| node.target.clone())
        .collect::<Vec<_>>()
    {
        cluster.traffic.add(target);
    }
    // Write the next version to a file, so that the user can publish it with one command.
    let next = cluster.options.dir.join("version-2.json");
    std::fs::write(
        &next,
        serde_json::to_vec_pretty(&crate::documents::version(2, &cluster.backend.url()))?,
    )?;
    print_line(&crate::scenario_cluster::demo_guide(cluster, &next));
    std::future::pending().await
}

/// Stops the nodes with SIGTERM, so that their gateways exit too, and then the managers. Dropping the cluster kills any remaining
/// processes.
pub(crate) async fn shut_down(mut cluster: ScenarioCluster) {
    cluster.traffic.stop().await;
    let timeout = std::time::Duration::from_secs(10);
    for node in cluster
        .nodes
        .iter_mut()
        .chain(cluster.rejected_node.as_mut())
    {
        let _ = node
            .process()
            .and_then(crate::process::ChildProcess::terminate);
    }
    for node in cluster
        .nodes
        .iter_mut()
        .chain(cluster.rejected_node.as_mut())
    {
        if let Ok(process) = node.process() {
            let _ = process.wait(timeout).await;
        }
    }
    for manager in &mut cluster.managers {
        if let Some(process) = &mut manager.process {
            let _ = process.terminate();
        }
    }
    for manager in &mut cluster.managers {
        if let Some(process) = &mut manager.process {
            let _ = process.wait(timeout).await;
        }
    }
}
