//! `status`: summarises the group's health on one screen and in the exit code.

use anyhow::Context as _;
use std::time::Duration;

use krakend_api as api;
use krakend_format as format;
use serde::Serialize;

use super::{
    client::{ApiClient, ApiRequest},
    fleet_lookup::{STALE_READ, all_fleets},
    output::{EXIT_DEGRADED, ExitCodeError, OutputFormat},
    rollout::{
        fleet_lines::{FleetRolloutStatus, fleet_lines},
        progress::version_progress,
    },
    table::{HighlightColour, has_colours, highlighted},
    tables::{plural, variant_name},
    watch::WatchArgs,
};

const STATUS_PATH: &str = "/v1/status?consistency=stale";
/// The timeout for querying each manager after the first one reported no leader.
const LEADER_PROBE_TIMEOUT: Duration = Duration::from_secs(3);

/// The replication lag of the manager that is furthest behind the leader.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
struct ReplicationLag {
    manager: String,
    entries: u64,
    ms: Option<u64>,
}

/// The API responses that are fetched concurrently with the group's status.
struct GroupDetails {
    license: api::License,
    fleets: api::FleetList,
    managers: api::ManagerList,
    /// A token that is bound to fleets may not read these two.
    measurements: Option<api::Measurements>,
    levels: Option<api::FeatureLevel>,
}

/// The complete output of `status`.
#[derive(Serialize)]
struct StatusSummary {
    healthy: bool,
    /// The reasons why the group is not healthy.
    problems: Vec<String>,
    /// Those of the problems that are about requests and backends.
    traffic_problems: Vec<String>,
    #[serde(flatten)]
    status: api::GroupStatus,
    nodes_draining: u32,
    /// The largest replication lag. Absent if no leader reports it, or there are no followers.
    furthest_behind: Option<ReplicationLag>,
    commit_p99_ms: Option<f64>,
    entries_per_s: Option<f64>,
    rollouts: Vec<FleetRolloutStatus>,
    license: api::License,
    /// The level that `feature-level raise` would give, when all managers support a higher one than the group uses.
    feature_level_due: Option<u32>,
}

pub async fn run(client: &ApiClient, watch: WatchArgs, output: OutputFormat) -> anyhow::Result<()> {
    if watch.watch.is_some() {
        return watch
            .show(output, || async {
                let summary = fetch_summary(client).await?;
                output.render(&summary, format_summary)
            })
            .await;
    }
    let summary = fetch_summary(client).await?;
    output.print(&summary, format_summary)?;
    if summary.healthy {
        Ok(())
    } else {
        Err(ExitCodeError::with_code(EXIT_DEGRADED, ""))
    }
}

/// Fetches the summary from a manager that knows a leader, or else from any that responds. A partitioned or removed manager would
/// report the group as down.
async fn fetch_summary(client: &ApiClient) -> anyhow::Result<StatusSummary> {
    let (status, details) = tokio::join!(client.get(STATUS_PATH), fetch_details(client));
    let status: api::GroupStatus = status?;
    if status.leader_id.is_none()
        && client.servers().len() > 1
        && let Some((manager, status)) = find_manager_with_leader(client).await
    {
        return build_summary(status, fetch_details(&manager).await?);
    }
    build_summary(status, details?)
}

async fn fetch_details(client: &ApiClient) -> anyhow::Result<GroupDetails> {
    Ok(GroupDetails {
        license: client.get("/v1/license?consistency=stale").await?,
        fleets: all_fleets(client, STALE_READ).await?,
        managers: client.get("/v1/managers?consistency=stale").await?,
        measurements: client.get("/v1/measurements?consistency=stale").await.ok(),
        levels: client.get("/v1/feature-level?consistency=stale").await.ok(),
    })
}

fn build_summary(status: api::GroupStatus, details: GroupDetails) -> anyhow::Result<StatusSummary> {
    let GroupDetails {
        license,
        fleets,
        managers,
        measurements,
        levels,
    } = details;
    let mut rollouts = Vec::new();
    let mut nodes_draining = 0;
    for fleet in &fleets.fleets {
        let counts = fleet.live_nodes.unwrap_or_default();
        nodes_draining += counts.draining;
        rollouts.push(FleetRolloutStatus {
            rollout: version_progress(fleet, counts),
            staged: fleet.rollout.clone(),
        });
    }
    let health = status.health.clone().context("the status has no health")?;
    Ok(StatusSummary {
        feature_level_due: levels.as_ref().and_then(available_level),
        healthy: health.healthy,
        problems: health.problems,
        traffic_problems: health.traffic_problems,
        status,
        nodes_draining,
        furthest_behind: furthest_behind(&managers.managers),
        commit_p99_ms: measurements.as_ref().and_then(|it| it.commit_p99_ms),
        entries_per_s: measurements.as_ref().and_then(|it| it.entries_per_s),
        rollouts,
        license,
    })
}

async fn find_manager_with_leader(client: &ApiClient) -> Option<(ApiClient, api::GroupStatus)> {
    for server in client.servers() {
        let manager = client.pinned_to(server);
        let request = ApiRequest {
            path: STATUS_PATH.into(),
            timeout: LEADER_PROBE_TIMEOUT,
            ..ApiRequest::default()
        };
        let response = manager.request(request).await.ok();
        let status =
            response.and_then(|body| serde_json::from_slice::<api::GroupStatus>(&body).ok());
        if let Some(status) = status.filter(|it| it.leader_id.is_some()) {
            return Some((manager, status));
        }
    }
    None
}

fn furthest_behind(managers: &[api::Manager]) -> Option<ReplicationLag> {
    let followers = managers
        .iter()
        .filter(|it| it.role != api::ManagerRole::Leader);
    let lags = followers.filter_map(|it| {
        Some(ReplicationLag {
            manager: it.name.clone(),
            entries: it.behind?,
            ms: it.lag_ms,
        })
    });
    lags.max_by_key(|it| (it.entries, it.ms))
}

fn available_level(levels: &api::FeatureLevel) -> Option<u32> {
    let lowest = levels.managers.iter().map(|it| it.supported).min()??;
    (lowest > levels.level).then_some(lowest)
}

fn format_summary(summary: &StatusSummary) -> String {
    let (status, license) = (&summary.status, &summary.license);
    let colours = has_colours();
    let problems = summary
        .problems
        .iter()
        .filter(|problem| !summary.traffic_problems.contains(problem));
    let problems: Vec<_> = problems.map(String::as_str).collect();
    let verdict = if problems.is_empty() {
        highlighted("healthy", HighlightColour::Good, colours)
    } else {
        format!(
            "{}: {}",
            highlighted("degraded", HighlightColour::Bad, colours),
            problems.join("; ")
        )
    };
    let leader = match &status.leader_name {
        Some(name) => format!("{name} leads, term {}", status.term),
        None => "no leader: no writes; nodes keep serving".into(),
    };
    let fault_tolerance = match status.can_lose {
        0 if status.reachable_voters < status.voters / 2 + 1 => "writes are blocked".into(),
        0 => "no manager can be lost".into(),
        n => format!("can lose {}", plural(n, "manager")),
    };
    // Only a leader knows which managers are reachable.
    let managers = match status.leader_id {
        Some(_) => format!(
            "{} of {} answer, {fault_tolerance}",
            status.reachable_voters, status.voters
        ),
        None => format!(
            "{}, of which {} reaches too few",
            status.voters, status.answered_by_name
        ),
    };
    let mut nodes = format!(
        "{} active, {} unreachable, {} down",
        status.nodes_active, status.nodes_unreachable, status.nodes_down
    );
    if summary.nodes_draining > 0 {
        nodes.push_str(&format!("; {} draining", summary.nodes_draining));
    }
    let days_left = license
        .days_left
        .map_or(String::new(), |days| format!(", {days} days left"));
    let mut lines = vec![
        format!("Group      {verdict}"),
        format!("           {}, epoch {}", status.group_id, status.epoch),
        format!("Leader     {leader}"),
        format!("Managers   {managers}"),
        format!("Nodes      {nodes}"),
    ];
    if let Some(p99_ms) = summary.commit_p99_ms {
        let rate = summary.entries_per_s;
        let rate = rate.map_or(String::new(), |rate| {
            format!(", {} entries a second", format::rate(rate))
        });
        lines.insert(4, format!("Commits    {p99_ms} ms (p99){rate}"));
    }
    let behind = summary.furthest_behind.as_ref();
    if let Some(lag) = behind.filter(|lag| lag.entries > 0) {
        lines.insert(4, lag_line(lag));
    }
    for (index, line) in fleet_lines(&summary.rollouts).iter().enumerate() {
        let label = if index == 0 { "Rollout" } else { "" };
        lines.push(format!("{label:<11}{line}"));
    }
    lines.push(format!(
        "Licence    {}, {} of {} seats in use{days_left}",
        variant_name(license.state),
        license.seats_used,
        license.max_nodes
    ));
    if let Some(budget) = &status.budget {
        lines.push(format!(
            "History    {}",
            super::budget::history_line(budget)
        ));
    }
    if let Some(level) = summary.feature_level_due {
        lines.push(format!(
            "Upgrade    all managers support feature level {level}: `feature-level raise` turns its features on, and ends the way back"
        ));
    }
    lines.extend(alarm_lines(status, colours));
    if let Some(backup) = &status.last_backup {
        lines.push(format!(
            "Backup     {}, index {}, {} on {}",
            backup.at, backup.index, backup.file, backup.manager
        ));
    }
    lines.push(format!(
        "Index      {} applied on {}, generation {}",
        status.applied_index, status.answered_by_name, status.generation
    ));
    lines.join("\n")
}

/// The traffic's problems have one line for each cause.
fn alarm_lines(status: &api::GroupStatus, colours: bool) -> Vec<String> {
    if status.alarms.is_empty() {
        return vec!["Alarms     none".into()];
    }
    let of_traffic = status.incidents.iter().filter(|incident| {
        incident.area == "traffic" && incident.status == api::IncidentStatus::Active
    });
    let causes = api::Incident::one_of_each_group(&of_traffic.collect::<Vec<_>>());
    let mut lines = Vec::new();
    for (index, incident) in causes.iter().enumerate() {
        let label = if index == 0 { "Traffic" } else { "" };
        let colour = match incident.severity {
            api::Severity::Critical => HighlightColour::Bad,
            _ => HighlightColour::Warning,
        };
        let severity = highlighted(&variant_name(incident.severity), colour, colours);
        // A title that names no cause says less than the details.
        let text = match incident.headline() {
            headline if headline == incident.title => &incident.description,
            headline => headline,
        };
        let fleet = incident.fleet.as_deref().unwrap_or_default();
        let number = incident
            .id
            .map(|id| format!(" (incident {id})"))
            .unwrap_or_default();
        lines.push(format!("{label:<11}{severity} in {fleet}: {text}{number}"));
    }
    let others = status
        .alarms
        .iter()
        .filter(|alarm| causes.is_empty() || !status.is_traffic_alarm(alarm));
    for (index, alarm) in others.enumerate() {
        let label = if index == 0 { "Alarms" } else { "" };
        lines.push(format!("{label:<11}{}: {}", alarm.kind, alarm.message));
    }
    lines
}

fn lag_line(lag: &ReplicationLag) -> String {
    let entries = plural(lag.entries, "entry");
    let time = lag.ms.map_or(String::new(), |ms| format!(", {ms} ms"));
    let name = &lag.manager;
    format!("Lag        {name} is furthest behind: {entries}{time}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_manager_that_is_furthest_behind_is_shown_and_never_the_leader() {
        let manager = |name: &str, role: &str, behind: Option<u64>, lag_ms: u64| {
            let manager = serde_json::json!({
                "id": name, "name": name, "role": role, "voter": true, "raft_address": "", "node_address": "",
                "http_address": "", "version": "", "matched_index": 9, "behind": behind, "lag_ms": lag_ms,
            });
            serde_json::from_value::<api::Manager>(manager).expect("a manager")
        };
        let managers = [
            manager("a", "leader", Some(9), 0),
            manager("b", "follower", Some(1), 70),
            manager("c", "unreachable", Some(3), 40),
            manager("d", "learner", None, 0),
        ];
        let lag = furthest_behind(&managers).expect("one");
        assert_eq!(
            lag_line(&lag),
            "Lag        c is furthest behind: 3 entries, 40 ms"
        );
        assert_eq!(furthest_behind(&managers[..1]), None);
    }

    #[test]
    fn a_level_is_due_once_every_manager_is_known_to_support_it() {
        let due = |supported: [Option<u32>; 2]| {
            let manager = |supported| api::ManagerFeatureLevel {
                id: String::new(),
                name: String::new(),
                supported,
            };
            available_level(&api::FeatureLevel {
                level: 11,
                supported: 12,
                managers: supported.map(manager).into(),
            })
        };
        assert_eq!(due([Some(12), Some(13)]), Some(12));
        assert_eq!(due([Some(12), Some(11)]), None);
        assert_eq!(due([Some(12), None]), None);
    }
}
