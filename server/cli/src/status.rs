//! `status`: the group in one screen, and in the exit code.

use std::{collections::BTreeMap, time::Duration};

use krakend_api as api;
use serde::Serialize;

use super::{
    Output,
    client::{ApiClient, Ask},
    members::{STALE, all_fleets},
    nodes,
    output::{DEGRADED, Ended},
    rollout::words,
    table::{Paint, has_colours, painted},
    tables::{plural, word},
    watch::Watch,
};

const STATUS: &str = "/v1/status?consistency=stale";
/// For a manager that may know more than the one that answered.
const SECOND_OPINION_WITHIN: Duration = Duration::from_secs(3);

/// How far a fleet's living nodes are with its newest version.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct Rollout {
    pub fleet: String,
    pub version: Option<u64>,
    pub nodes: u32,
    pub applied: u32,
    pub refused: u32,
}

/// The same with its staged rollout.
#[derive(Serialize)]
struct Standing {
    #[serde(flatten)]
    rollout: Rollout,
    staged: Option<api::RolloutSummary>,
}

/// How far the manager is behind the leader that is furthest behind.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
struct Lag {
    manager: String,
    entries: u64,
    ms: Option<u64>,
}

/// The whole answer.
#[derive(Serialize)]
struct Summary {
    healthy: bool,
    /// Why not.
    problems: Vec<String>,
    #[serde(flatten)]
    status: api::GroupStatus,
    nodes_draining: u32,
    /// Absent where no leader says it, or nobody follows.
    furthest_behind: Option<Lag>,
    commit_p99_ms: Option<f64>,
    entries_per_s: Option<f64>,
    rollouts: Vec<Standing>,
    license: api::License,
    /// The level that `feature-level raise` would give, when all managers support a higher one than the group uses.
    feature_level_due: Option<u32>,
}

pub async fn run(client: &ApiClient, watch: Watch, output: Output) -> anyhow::Result<()> {
    if watch.watch.is_some() {
        return watch
            .show(output, || async {
                let summary = ask(client).await?;
                output.text(&summary, shown)
            })
            .await;
    }
    let summary = ask(client).await?;
    output.print(&summary, shown)?;
    match summary.healthy {
        true => Ok(()),
        false => Err(Ended::with(DEGRADED, "")),
    }
}

/// From a manager that knows a leader, else from whichever answers: one that is cut off or was removed sees a group that is down.
async fn ask(client: &ApiClient) -> anyhow::Result<Summary> {
    let status: api::GroupStatus = client.get(STATUS).await?;
    if status.leader_id.is_none()
        && client.servers().len() > 1
        && let Some((informed, status)) = with_leader(client).await
    {
        return summary(&informed, status).await;
    }
    summary(client, status).await
}

async fn summary(client: &ApiClient, status: api::GroupStatus) -> anyhow::Result<Summary> {
    let license: api::License = client.get("/v1/license?consistency=stale").await?;
    let fleets = all_fleets(client, STALE).await?;
    let nodes = nodes::all_stale(client).await?;
    let managers: api::ManagerList = client.get("/v1/managers?consistency=stale").await?;
    // A manager of an earlier version has none.
    let measured = client.get("/v1/measurements?consistency=stale").await;
    let measured: Option<api::Measurements> = measured.ok();
    let rollouts = fleets.fleets.iter().map(|it| Standing {
        rollout: rollout(it, &nodes),
        staged: it.rollout.clone(),
    });
    let rollouts: Vec<_> = rollouts.collect();
    let problems = problems(&status, &license, &refusals(&nodes));
    let draining = nodes
        .iter()
        .filter(|it| lives(it) && it.draining_since.is_some());
    let levels = client.get("/v1/feature-level?consistency=stale").await;
    Ok(Summary {
        feature_level_due: levels.ok().as_ref().and_then(due_level),
        healthy: problems.is_empty(),
        problems,
        status,
        nodes_draining: draining.count() as u32,
        furthest_behind: furthest_behind(&managers.managers),
        commit_p99_ms: measured.as_ref().and_then(|it| it.commit_p99_ms),
        entries_per_s: measured.as_ref().and_then(|it| it.entries_per_s),
        rollouts,
        license,
    })
}

async fn with_leader(client: &ApiClient) -> Option<(ApiClient, api::GroupStatus)> {
    for server in client.servers() {
        let manager = client.only(server);
        let ask = Ask {
            path: STATUS.into(),
            within: SECOND_OPINION_WITHIN,
            ..Ask::default()
        };
        let told = manager.ask(ask).await.ok();
        let status = told.and_then(|body| serde_json::from_slice::<api::GroupStatus>(&body).ok());
        if let Some(status) = status.filter(|it| it.leader_id.is_some()) {
            return Some((manager, status));
        }
    }
    None
}

fn furthest_behind(managers: &[api::Manager]) -> Option<Lag> {
    let followers = managers
        .iter()
        .filter(|it| it.role != api::ManagerRole::Leader);
    let lags = followers.filter_map(|it| {
        Some(Lag {
            manager: it.name.clone(),
            entries: it.behind?,
            ms: it.lag_ms,
        })
    });
    lags.max_by_key(|it| (it.entries, it.ms))
}

fn lives(node: &api::Node) -> bool {
    matches!(
        node.state,
        api::NodeState::Active | api::NodeState::Unreachable
    )
}

pub fn rollout(fleet: &api::Fleet, nodes: &[api::Node]) -> Rollout {
    // After a restart of the fleet, its newest version may still be one that failed.
    let is_settled =
        (fleet.rollout.as_ref()).is_some_and(|it| it.phase == api::RolloutPhase::Complete);
    let version = fleet
        .completed_version
        .filter(|_| is_settled)
        .or(fleet.version);
    let mut rollout = Rollout {
        fleet: fleet.name.clone(),
        version,
        ..Rollout::default()
    };
    for node in nodes
        .iter()
        .filter(|it| it.fleet == fleet.name && lives(it))
    {
        rollout.nodes += 1;
        // A higher number than the fleet's newest is of another group, whose data was lost.
        if version.is_some() && (version..=fleet.version).contains(&node.applied_version) {
            rollout.applied += 1;
        } else if node.refusal.is_some() && node.desired_version == version {
            rollout.refused += 1;
        }
    }
    rollout
}

/// Each node is measured by its own desired version, which during and after a staged rollout need not be the newest.
fn refusals(nodes: &[api::Node]) -> Vec<String> {
    let mut refusing = BTreeMap::<_, u32>::new();
    for node in nodes.iter().filter(|it| lives(it) && it.refusal.is_some()) {
        if let Some(version) = node
            .desired_version
            .filter(|it| node.applied_version != Some(*it))
        {
            *refusing.entry((&node.fleet, version)).or_default() += 1;
        }
    }
    let told = refusing.into_iter().map(|((fleet, version), count)| {
        let verb = if count == 1 { "refuses" } else { "refuse" };
        format!("{} of {fleet} {verb} v{version}", plural(count, "node"))
    });
    told.collect()
}

fn problems(status: &api::GroupStatus, license: &api::License, refusals: &[String]) -> Vec<String> {
    let mut problems = Vec::new();
    let mut add = |wrong: bool, text: String| {
        if wrong {
            problems.push(text);
        }
    };
    add(
        status.leader_id.is_none(),
        "there is no leader, so nothing can be written; nodes keep serving".into(),
    );
    let silent = status.voters.saturating_sub(status.reachable_voters);
    add(
        silent > 0 && status.leader_id.is_some(),
        format!(
            "{} of {} {} not answer",
            plural(silent, "manager"),
            status.voters,
            if silent == 1 { "does" } else { "do" }
        ),
    );
    add(
        status.nodes_unreachable > 0,
        format!("{} unreachable", plural(status.nodes_unreachable, "node")),
    );
    add(
        status.nodes_down > 0,
        format!("{} down", plural(status.nodes_down, "node")),
    );
    for refusal in refusals {
        add(true, refusal.clone());
    }
    let ended = license.subscriber.is_some() && license.state == api::LicenseState::Free;
    add(ended, "the licence has expired".into());
    add(
        license.state == api::LicenseState::Grace,
        "the licence has expired and is in its grace period".into(),
    );
    add(
        license.over_by > 0,
        format!(
            "{} over the licence's limit",
            plural(license.over_by, "node")
        ),
    );
    let mut kinds = std::collections::BTreeSet::new();
    for alarm in &status.alarms {
        let is_first = kinds.insert(&alarm.kind);
        add(is_first, format!("alarm {} (below)", alarm.kind));
    }
    problems
}

fn due_level(levels: &api::FeatureLevel) -> Option<u32> {
    let lowest = levels.managers.iter().map(|it| it.supported).min()??;
    (lowest > levels.level).then_some(lowest)
}

fn shown(summary: &Summary) -> String {
    let (status, license) = (&summary.status, &summary.license);
    let colours = has_colours();
    let verdict = match summary.healthy {
        true => painted("healthy", Paint::Good, colours),
        false => format!(
            "{}: {}",
            painted("degraded", Paint::Bad, colours),
            summary.problems.join("; ")
        ),
    };
    let leader = match &status.leader_name {
        Some(name) => format!("{name} leads, term {}", status.term),
        None => "no leader: no writes; nodes keep serving".into(),
    };
    let lose = match status.can_lose {
        0 if status.reachable_voters < status.voters / 2 + 1 => "writes are blocked".into(),
        0 => "no manager can be lost".into(),
        n => format!("can lose {}", plural(n, "manager")),
    };
    // Only a leader knows who answers.
    let managers = match status.leader_id {
        Some(_) => format!(
            "{} of {} answer, {lose}",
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
    let left = license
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
            format!(", {rate:.1} entries a second")
        });
        lines.insert(4, format!("Commits    {p99_ms} ms (p99){rate}"));
    }
    let behind = summary.furthest_behind.as_ref();
    if let Some(lag) = behind.filter(|lag| lag.entries > 0) {
        lines.insert(4, lag_line(lag));
    }
    for (at, rollout) in summary.rollouts.iter().enumerate() {
        let head = if at == 0 { "Rollout" } else { "" };
        lines.push(format!("{head:<11}{}", standing_line(rollout)));
    }
    lines.push(format!(
        "Licence    {}, {} of {} seats in use{left}",
        word(license.state),
        license.seats_used,
        license.max_nodes
    ));
    if let Some(level) = summary.feature_level_due {
        lines.push(format!(
            "Upgrade    all managers support feature level {level}: `feature-level raise` turns its features on, and ends the way back"
        ));
    }
    if status.alarms.is_empty() {
        lines.push("Alarms     none".into());
    }
    for (at, alarm) in status.alarms.iter().enumerate() {
        let head = if at == 0 { "Alarms" } else { "" };
        lines.push(format!("{head:<11}{}: {}", alarm.kind, alarm.message));
    }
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

/// Of a staged rollout that runs, waits or failed its own sentence: nodes without the newest version are then not pending.
fn standing_line(standing: &Standing) -> String {
    let is_news =
        |it: &&api::RolloutSummary| it.phase != api::RolloutPhase::Complete || it.reason.is_some();
    match standing.staged.as_ref().filter(is_news) {
        Some(staged) => {
            let line = words::line(staged).replace(['\n', '\r'], " ");
            format!("{}: {line}", staged.fleet)
        }
        None => rollout_line(&standing.rollout),
    }
}

pub fn rollout_line(rollout: &Rollout) -> String {
    let fleet = &rollout.fleet;
    let Some(version) = rollout.version else {
        return format!("{fleet}: no version yet, {}", plural(rollout.nodes, "node"));
    };
    let pending = rollout.nodes - rollout.applied - rollout.refused;
    let mut line = format!(
        "{fleet}: v{version} on {} of {}",
        rollout.applied,
        plural(rollout.nodes, "node")
    );
    if pending > 0 {
        line.push_str(&format!(", {pending} pending"));
    }
    if rollout.refused > 0 {
        line.push_str(&format!(", {} refuse it", rollout.refused));
    }
    line
}

fn lag_line(lag: &Lag) -> String {
    let entries = match lag.entries {
        1 => "1 entry".into(),
        n => format!("{n} entries"),
    };
    let time = lag.ms.map_or(String::new(), |ms| format!(", {ms} ms"));
    let name = &lag.manager;
    format!("Lag        {name} is furthest behind: {entries}{time}")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::made;

    #[test]
    fn a_node_is_a_problem_only_where_it_refuses_its_own_desired_version() {
        let node = |applied, desired| api::Node {
            applied_version: Some(applied),
            desired_version: Some(desired),
            refusal: Some("no".into()),
            ..made::node("a", "a", "active")
        };
        assert_eq!(refusals(&[node(1, 1), node(2, 2)]), [""; 0]);
        assert_eq!(
            refusals(&[node(2, 1), node(1, 2), node(1, 2)]),
            [
                "1 node of default refuses v1",
                "2 nodes of default refuse v2"
            ]
        );
    }

    #[test]
    fn a_staged_rollout_is_told_until_it_has_ended_well() {
        let told = |phase| {
            standing_line(&Standing {
                rollout: Rollout {
                    fleet: "edge".into(),
                    version: Some(2),
                    nodes: 3,
                    applied: 3,
                    refused: 0,
                },
                staged: Some(made::summary(phase, &[])),
            })
        };
        let failed = told(api::RolloutPhase::RolledBack);
        assert_eq!(failed, "edge: rollout 7: its sentence");
        assert_eq!(
            told(api::RolloutPhase::Complete),
            "edge: v2 on 3 of 3 nodes"
        );
    }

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
            due_level(&api::FeatureLevel {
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
