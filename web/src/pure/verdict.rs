//! The health verdict at the top of the overview: the fleet's state, followed by its consequences. The managers' incidents decide
//! what is a problem and how severe it is.

use krakend_api::{GroupStatus, Incident, IncidentStatus, Node, NodeState, Severity};

use super::clock::{self, TimeZone};
use super::config_status::FleetConfigStatus;
use super::event::StatusMark;
use super::{format, incident, rollout_view};

/// How severe the state in a verdict is.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum VerdictSeverity {
    Neutral,
    Good,
    Warning,
    Bad,
}

/// A title that states the fleet's health, and lines that explain the consequences.
#[derive(Clone, Debug, PartialEq)]
pub struct HealthVerdict {
    pub severity: VerdictSeverity,
    pub mark: StatusMark,
    pub title: String,
    pub lines: Vec<String>,
    /// The incident that the title is about.
    pub incident: Option<Incident>,
}

/// The data that the verdict is derived from.
#[derive(Clone, Debug)]
pub struct HealthVerdictInputs<'a> {
    /// The name of the selected fleet.
    pub fleet: &'a str,
    pub status: &'a GroupStatus,
    pub nodes: &'a [Node],
    pub requests_per_s: Option<f64>,
    pub config_status: Option<FleetConfigStatus>,
    pub now_ms: i64,
    pub zone: TimeZone,
}

impl HealthVerdict {
    /// Returns the verdict for the most severe condition that applies.
    #[must_use]
    pub fn evaluate(inputs: &HealthVerdictInputs<'_>) -> Self {
        no_leader(inputs)
            .or_else(|| outage(inputs))
            .or_else(|| no_nodes(inputs))
            .or_else(|| other_incident(inputs))
            .or_else(|| missing_managers(inputs))
            .or_else(|| no_version(inputs))
            .unwrap_or_else(|| healthy(inputs))
    }
}

fn no_leader(inputs: &HealthVerdictInputs<'_>) -> Option<HealthVerdict> {
    let status = inputs.status;
    if status.leader_id.is_some() {
        return None;
    }
    // Only a leader knows how many managers are reachable, so state only how many are needed.
    let needed = status.voters / 2 + 1;
    Some(HealthVerdict {
        incident: None,
        severity: VerdictSeverity::Bad,
        mark: StatusMark::ManagerUnreachable,
        title: format!(
            "No leader: {needed} of {} managers must be connected.",
            status.voters
        ),
        lines: vec![
            "Nodes keep serving their current configuration.".to_owned(),
            format!(
                "Changes are blocked until a leader is elected. This data is from {}.",
                status.answered_by_name
            ),
        ],
    })
}

fn no_nodes(inputs: &HealthVerdictInputs<'_>) -> Option<HealthVerdict> {
    inputs
        .nodes
        .iter()
        .all(|n| n.state == NodeState::Removed)
        .then(|| HealthVerdict {
            incident: None,
            severity: VerdictSeverity::Neutral,
            mark: StatusMark::Pending,
            title: "No nodes yet. Nothing serves traffic.".to_owned(),
            lines: vec![
                "Start krakend-node on a machine with one manager as its seed.".to_owned(),
                "It appears here within seconds.".to_owned(),
            ],
        })
}

/// Reports an incident that affects clients. The loss of all nodes comes first, because the other incidents are then out of date.
fn outage(inputs: &HealthVerdictInputs<'_>) -> Option<HealthVerdict> {
    let is_total = |it: &&Incident| {
        matches!(it.kind.as_str(), "nodes-unreachable" | "no-nodes")
            && it.severity == Severity::Critical
    };
    let affects_clients = |it: &&Incident| {
        it.fleet.is_some() && (it.severity == Severity::Critical || it.area == "traffic")
    };
    let found = incidents(inputs)
        .find(is_total)
        .or_else(|| incidents(inputs).find(affects_clients));
    Some(from_incident(inputs, found?))
}

/// Reports the most urgent remaining incident.
fn other_incident(inputs: &HealthVerdictInputs<'_>) -> Option<HealthVerdict> {
    Some(from_incident(inputs, incidents(inputs).next()?))
}

/// Returns the problems of the group and of the selected fleet. The verdict ignores other fleets.
fn incidents<'a>(inputs: &HealthVerdictInputs<'a>) -> impl Iterator<Item = &'a Incident> {
    let fleet = inputs.fleet;
    incident::needing_attention(inputs.status)
        .filter(move |it| it.severity > Severity::Info && incident::concerns(it, fleet))
}

fn from_incident(inputs: &HealthVerdictInputs<'_>, incident: &Incident) -> HealthVerdict {
    let since =
        clock::parse(&incident.started_at).map(|at| inputs.zone.format_datetime(at, inputs.now_ms));
    let version = incident
        .version
        .map(|it| format!(", with v{it}"))
        .unwrap_or_default();
    let acknowledged = incident
        .acknowledged_by
        .as_ref()
        .map(|by| format!(" Acknowledged by {by}."));
    let verdict = HealthVerdict {
        incident: Some(incident.clone()),
        severity: match incident.severity {
            Severity::Critical => VerdictSeverity::Bad,
            _ => VerdictSeverity::Warning,
        },
        mark: incident::mark(incident),
        title: format!("{}.", incident.headline()),
        lines: vec![
            rollout_view::as_sentence(&incident.description),
            format!(
                "It began at {}{version}.{}",
                since.unwrap_or_default(),
                acknowledged.unwrap_or_default()
            ),
        ],
    };
    let detailed = match incident.kind.as_str() {
        "nodes-unreachable" => {
            cut_off_nodes(inputs, &verdict).or_else(|| unresponsive_nodes(inputs, &verdict))
        }
        "manager-unreachable" => missing_managers(inputs).map(|it| HealthVerdict {
            title: it.title,
            lines: it.lines,
            ..verdict.clone()
        }),
        _ => None,
    };
    detailed.unwrap_or(verdict)
}

/// Rewrites the `verdict` of a `nodes-unreachable` incident if the nodes are more likely cut off than dead.
fn cut_off_nodes(
    inputs: &HealthVerdictInputs<'_>,
    verdict: &HealthVerdict,
) -> Option<HealthVerdict> {
    let cut_off = || {
        inputs
            .nodes
            .iter()
            .filter(|node| node.cut_off_until.is_some())
    };
    let ends = cut_off().filter_map(|node| clock::parse(node.cut_off_until.as_deref()?));
    let first_end = inputs.zone.format_hms(ends.min()?);
    Some(HealthVerdict {
        mark: StatusMark::Unreachable,
        title: format!("No contact with {}.", format_names(cut_off())),
        lines: vec![
            "They fell silent together, so they may be cut off and still serve.".to_owned(),
            format!(
                "They stay in DNS until {first_end}. Check the network between them and the managers."
            ),
        ],
        ..verdict.clone()
    })
}

/// Adds the nodes' details to the `verdict` of a `nodes-unreachable` incident.
fn unresponsive_nodes(
    inputs: &HealthVerdictInputs<'_>,
    verdict: &HealthVerdict,
) -> Option<HealthVerdict> {
    let in_state = |state| inputs.nodes.iter().filter(move |n| n.state == state);
    let (down, unreachable) = (
        in_state(NodeState::Down).count(),
        in_state(NodeState::Unreachable).count(),
    );
    let active = in_state(NodeState::Active)
        .filter(|n| n.draining_since.is_none())
        .count();
    let is_any_drained = in_state(NodeState::Active).count() > active;
    let unresponsive = u32::try_from(down + unreachable).unwrap_or(u32::MAX);
    let first = in_state(NodeState::Unreachable)
        .next()
        .or_else(|| in_state(NodeState::Down).next())?;
    let title = if active == 0 && is_any_drained {
        "No node takes traffic.".to_owned()
    } else if active == 0 {
        "No node is reachable. Traffic is at risk.".to_owned()
    } else {
        let state = if unreachable == 0 {
            "down"
        } else {
            "unreachable"
        };
        let nodes = count_with_verb(unresponsive, "node", "is", "are");
        format!("{} {nodes} {state}.", traffic_sentence(inputs))
    };
    let names = format_names(
        inputs
            .nodes
            .iter()
            .filter(|n| matches!(n.state, NodeState::Down | NodeState::Unreachable)),
    );
    // A node's own time restarts when it is marked down.
    let since = verdict
        .incident
        .as_ref()
        .map_or(&first.state_since, |it| &it.started_at);
    let since = clock::parse(since)
        .map(|at| format::duration(inputs.now_ms - at))
        .unwrap_or_else(|| "a while".to_owned());
    let mut line = match unresponsive {
        1 if first.holds_seat => format!("No contact with {names} for {since}. Its seat is kept."),
        1 => format!("No contact with {names} for {since}."),
        _ => format!("No contact with {names}, the first for {since}."),
    };
    if let Some(at) = first.down_at.as_deref().and_then(clock::parse)
        && first.state == NodeState::Unreachable
        && at > inputs.now_ms
    {
        line.push_str(&format!(
            " It will be marked down at {}.",
            inputs.zone.format_hms(at)
        ));
    }
    let others = match active {
        0 if is_any_drained => "The remaining nodes are drained. Undrain one.".to_owned(),
        0 => "No manager can reach a node of this fleet. Check the machines and the network."
            .to_owned(),
        1 => "The other node is handling the traffic.".to_owned(),
        n => format!(
            "The other {} nodes are handling the traffic{}.",
            format::integer(n as u64),
            highest_cpu_text(inputs)
        ),
    };
    Some(HealthVerdict {
        mark: if unreachable > 0 {
            StatusMark::Unreachable
        } else {
            StatusMark::Down
        },
        title,
        lines: vec![line, others],
        ..verdict.clone()
    })
}

/// Names the busiest active node, to show how much headroom is left: `: highest CPU 52 %, on gw-par-2`.
fn highest_cpu_text(inputs: &HealthVerdictInputs<'_>) -> String {
    let active = inputs.nodes.iter().filter(|n| n.state == NodeState::Active);
    let busy = active.filter_map(|n| Some((n.cpu_percent?, &n.name)));
    let highest = busy.reduce(|a, b| if b.0 > a.0 { b } else { a });
    highest.map_or_else(String::new, |(cpu, name)| {
        format!(": highest CPU {cpu:.0} %, on {name}")
    })
}

/// Only the leader reports an unreachable manager as an incident at once, so this uses the counts that every manager has.
fn missing_managers(inputs: &HealthVerdictInputs<'_>) -> Option<HealthVerdict> {
    let status = inputs.status;
    let missing = status.voters.saturating_sub(status.reachable_voters);
    (missing > 0).then(|| HealthVerdict {
        incident: None,
        severity: VerdictSeverity::Warning,
        mark: StatusMark::ManagerUnreachable,
        title: format!(
            "{} {} unreachable.",
            traffic_sentence(inputs),
            count_with_verb(missing, "manager", "is", "are")
        ),
        lines: vec![
            match status.can_lose {
                0 => "If another one fails, changes are blocked until it is back.".to_owned(),
                n => format!("{n} more can fail."),
            },
            "Nodes are not affected.".to_owned(),
        ],
    })
}

fn no_version(inputs: &HealthVerdictInputs<'_>) -> Option<HealthVerdict> {
    let has_no_version = inputs.nodes.iter().all(|n| n.desired_version.is_none());
    has_no_version.then(|| HealthVerdict {
        incident: None,
        severity: VerdictSeverity::Neutral,
        mark: StatusMark::Pending,
        title: "Waiting for the first version. Nodes answer 503 until then.".to_owned(),
        lines: vec![
            "Publish a KrakenD configuration; all nodes apply it within seconds.".to_owned(),
        ],
    })
}

fn healthy(inputs: &HealthVerdictInputs<'_>) -> HealthVerdict {
    let active = inputs
        .nodes
        .iter()
        .filter(|n| n.state == NodeState::Active)
        .count();
    let headline = inputs
        .config_status
        .as_ref()
        .and_then(FleetConfigStatus::headline);
    let members = super::nodes::count_members(inputs.nodes);
    let title = match active {
        // The others are ephemeral nodes that have gone, or their incident is silenced.
        n if n < members => format!(
            "{} {} nodes are up.",
            traffic_sentence(inputs),
            format::n_of_m(n as u64, members as u64)
        ),
        1 => format!("{} The only node is up.", traffic_sentence(inputs)),
        n => {
            let count = format::integer(n as u64);
            format!("{} All {count} nodes are up.", traffic_sentence(inputs))
        }
    };
    let first = match (&inputs.config_status, &headline) {
        (Some(status), Some((_, activity))) => {
            let progress = status.active_progress();
            let applied = format::n_of_m(progress.applied.into(), progress.total.into());
            format!("{activity}: {applied} nodes updated.")
        }
        (Some(status), None) => {
            let failed = status
                .failed
                .map_or_else(String::new, |v| format!(" v{v} was rolled back."));
            let (version, on) = (status.version, status.progress.applied);
            match active {
                _ if (on as usize) < active => {
                    format!("v{version} is on {}.{failed}", format::nodes(on))
                }
                1 => format!("It runs v{version}.{failed}"),
                _ => format!("All run v{version}.{failed}"),
            }
        }
        (None, _) => "No version published yet.".to_owned(),
    };
    let second = match inputs.status.can_lose {
        0 => "If a manager fails, changes are blocked until it is back.".to_owned(),
        n => format!(
            "{} can fail without affecting traffic or changes.",
            format::managers(n)
        ),
    };
    let drained = inputs.nodes.iter();
    let drained = drained.filter(|n| n.state == NodeState::Active && n.draining_since.is_some());
    let drained = match u32::try_from(drained.count()).unwrap_or(u32::MAX) {
        0 => None,
        1 => Some("1 node is drained and takes no new traffic.".to_owned()),
        n => Some(format!(
            "{} are drained and take no new traffic.",
            format::nodes(n)
        )),
    };
    let is_silenced = |it: &&Incident| {
        it.status == IncidentStatus::Active
            && it.silenced_until.is_some()
            && incident::concerns(it, inputs.fleet)
    };
    let silenced = inputs.status.incidents.iter().filter(is_silenced).count() as u32;
    let silenced = (silenced > 0).then(|| {
        format!(
            "{} silenced.",
            count_with_verb(silenced, "active incident", "is", "are")
        )
    });
    HealthVerdict {
        incident: None,
        severity: match headline {
            Some((StatusMark::Refused, _)) => VerdictSeverity::Warning,
            _ => VerdictSeverity::Good,
        },
        mark: headline.map_or(StatusMark::Applied, |(mark, _)| mark),
        title,
        lines: [Some(first), silenced, drained, Some(second)]
            .into_iter()
            .flatten()
            .collect(),
    }
}

/// Returns the verdict's opening sentence. It claims that the fleet serves traffic only if requests were measured.
fn traffic_sentence(inputs: &HealthVerdictInputs<'_>) -> &'static str {
    match inputs.requests_per_s {
        Some(rate) if rate > 0.0 => "Serving traffic.",
        _ => "No traffic right now.",
    }
}

fn count_with_verb(n: u32, noun: &str, singular: &str, plural: &str) -> String {
    let verb = if n == 1 { singular } else { plural };
    format!("{} {verb}", format::count(n.into(), noun))
}

/// Formats node names as `a`, `a and b`, or `a, b and 3 more`.
fn format_names<'a>(nodes: impl Iterator<Item = &'a Node>) -> String {
    let names: Vec<&str> = nodes.map(|n| n.name.as_str()).collect();
    match names.as_slice() {
        [] => String::new(),
        [one] => (*one).to_owned(),
        [one, two] => format!("{one} and {two}"),
        [one, two, rest @ ..] => {
            let more = format::integer(rest.len() as u64);
            format!("{one}, {two} and {more} more")
        }
    }
}

#[cfg(test)]
pub(crate) mod tests;
