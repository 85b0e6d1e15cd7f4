//! The sentence that opens the page: the state, then its consequence.

use krakend_api::{Alarm, GroupStatus, Node, NodeState};

use super::clock::{self, Zone};
use super::event::Mark;
use super::format;
use super::rollout::{self, Step};
use super::standing::Standing;

/// How bad it is.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Tone {
    Calm,
    Good,
    Warning,
    Bad,
}

/// State and consequence.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Verdict {
    pub tone: Tone,
    pub mark: Mark,
    pub title: String,
    pub lines: Vec<String>,
}

/// What the verdict is made of.
#[derive(Clone, Debug)]
pub struct Facts<'a> {
    /// The one that is shown.
    pub fleet: &'a str,
    pub status: &'a GroupStatus,
    pub nodes: &'a [Node],
    pub requests_per_s: Option<f64>,
    pub standing: Option<Standing>,
    pub now_ms: i64,
    pub zone: Zone,
}

impl Verdict {
    /// Judges the facts, the worst first.
    #[must_use]
    pub fn of(facts: &Facts<'_>) -> Self {
        no_leader(facts)
            .or_else(|| no_nodes(facts))
            .or_else(|| failing(facts))
            .or_else(|| silent_nodes(facts))
            .or_else(|| refused(facts))
            .or_else(|| missing_managers(facts))
            .or_else(|| not_ready(facts))
            .or_else(|| alarmed(facts))
            .unwrap_or_else(|| all_well(facts))
    }
}

fn no_leader(facts: &Facts<'_>) -> Option<Verdict> {
    let status = facts.status;
    if status.leader_id.is_some() {
        return None;
    }
    // Only a leader knows who answers.
    let needed = status.voters / 2 + 1;
    Some(Verdict {
        tone: Tone::Bad,
        mark: Mark::ManagerUnreachable,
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

fn no_nodes(facts: &Facts<'_>) -> Option<Verdict> {
    facts
        .nodes
        .iter()
        .all(|n| n.state == NodeState::Removed)
        .then(|| Verdict {
            tone: Tone::Calm,
            mark: Mark::Pending,
            title: "No nodes yet. Nothing serves traffic.".to_owned(),
            lines: vec![
                "Start krakend-node on a machine with one manager as its seed.".to_owned(),
                "It appears here within seconds.".to_owned(),
            ],
        })
}

/// Whether an alarm says that a fleet does not do what it is there for.
pub fn is_outage(kind: &str) -> bool {
    let kinds = [
        "requests-failing",
        "requests-refused",
        "endpoints-gone",
        "traffic-fallen",
    ];
    kinds.contains(&kind)
}

/// Clients see this, so it comes before a node that is silent while others carry its traffic.
fn failing(facts: &Facts<'_>) -> Option<Verdict> {
    let mut alarms = alarms(facts).into_iter();
    let alarm = alarms.find(|alarm| is_outage(&alarm.kind))?;
    facts.nodes.iter().find(|n| n.state == NodeState::Active)?;
    // The figure of the alarm, so that the sentence and its line say the same.
    let share = alarm.message.split_once(" %");
    let share = share.and_then(|(before, _)| before.rsplit(' ').next());
    let share = share.map_or_else(String::new, |percent| format!("{percent} % of "));
    let title = match alarm.kind.as_str() {
        "traffic-fallen" => "Hardly any traffic is coming in.".to_owned(),
        "endpoints-gone" => {
            format!("Serving traffic, but {share}requests are for endpoints that are gone.")
        }
        "requests-refused" => format!("Serving traffic, but {share}requests are refused."),
        _ => format!("Serving traffic, but {share}requests fail."),
    };
    Some(Verdict {
        tone: Tone::Bad,
        mark: Mark::Unreachable,
        title,
        lines: vec![
            format!("{}.", format::sentence(&alarm.message)),
            since(facts, &alarm.since),
        ],
    })
}

/// Those of the group and of the fleet that is shown. The sentence is not about other fleets.
fn alarms<'a>(facts: &Facts<'a>) -> Vec<&'a Alarm> {
    let alarms = facts.status.alarms.iter();
    let here = |alarm: &&Alarm| alarm.fleet.as_deref().is_none_or(|f| f == facts.fleet);
    alarms.filter(here).collect()
}

/// Every node answers, and yet something wants an operator.
fn alarmed(facts: &Facts<'_>) -> Option<Verdict> {
    let alarms = alarms(facts);
    let first = alarms.first()?;
    let count = u32::try_from(alarms.len()).unwrap_or(u32::MAX);
    Some(Verdict {
        tone: Tone::Warning,
        mark: Mark::Unreachable,
        title: format!(
            "{} {} attention.",
            opening(facts),
            subject(count, "alarm", "needs", "need")
        ),
        lines: vec![
            format!("{}.", format::sentence(&first.message)),
            since(facts, &first.since),
        ],
    })
}

fn since(facts: &Facts<'_>, at: &str) -> String {
    clock::parse(at).map_or_else(String::new, |at| {
        format!("Since {}.", facts.zone.moment(at, facts.now_ms))
    })
}

fn silent_nodes(facts: &Facts<'_>) -> Option<Verdict> {
    let of = |state| facts.nodes.iter().filter(move |n| n.state == state);
    let (down, unreachable) = (
        of(NodeState::Down).count(),
        of(NodeState::Unreachable).count(),
    );
    let active = of(NodeState::Active).count();
    let silent = u32::try_from(down + unreachable).unwrap_or(u32::MAX);
    let first = of(NodeState::Unreachable)
        .next()
        .or_else(|| of(NodeState::Down).next())?;
    let title = if active == 0 {
        "No node is reachable. Traffic is at risk.".to_owned()
    } else {
        let state = if unreachable == 0 {
            "down"
        } else {
            "unreachable"
        };
        let nodes = subject(silent, "node", "is", "are");
        format!("{} {nodes} {state}.", opening(facts))
    };
    let names = listed(
        facts
            .nodes
            .iter()
            .filter(|n| matches!(n.state, NodeState::Down | NodeState::Unreachable)),
    );
    let since = clock::parse(&first.state_since)
        .map(|at| format::duration(facts.now_ms - at))
        .unwrap_or_else(|| "a while".to_owned());
    let mut line = if silent == 1 {
        format!("No contact with {names} for {since}. Its seat is kept.")
    } else {
        format!("No contact with {names}, the latest for {since}. Their seats are kept.")
    };
    if let Some(at) = first.down_at.as_deref().and_then(clock::parse)
        && first.state == NodeState::Unreachable
        && at > facts.now_ms
    {
        line.push_str(&format!(
            " It will be marked down at {}.",
            facts.zone.seconds(at)
        ));
    }
    let others = match active {
        0 => "No manager can reach any node. Check the machines and the network.".to_owned(),
        1 => "The other node is handling the traffic.".to_owned(),
        n => format!(
            "The other {} nodes are handling the traffic{}.",
            format::integer(n as u64),
            busiest(facts)
        ),
    };
    Some(Verdict {
        tone: if active == 0 {
            Tone::Bad
        } else {
            Tone::Warning
        },
        mark: if unreachable > 0 {
            Mark::Unreachable
        } else {
            Mark::Down
        },
        title,
        lines: vec![line, others],
    })
}

/// How far those that carry it are from their limits: `: highest CPU 52 %, on gw-par-2`.
fn busiest(facts: &Facts<'_>) -> String {
    let active = facts.nodes.iter().filter(|n| n.state == NodeState::Active);
    let busy = active.filter_map(|n| Some((n.cpu_percent?, &n.name)));
    let most = busy.reduce(|a, b| if b.0 > a.0 { b } else { a });
    most.map_or_else(String::new, |(cpu, name)| {
        format!(": highest CPU {cpu:.0} %, on {name}")
    })
}

fn refused(facts: &Facts<'_>) -> Option<Verdict> {
    let refusing: Vec<&Node> = facts
        .nodes
        .iter()
        .filter(|n| rollout::step(n) == Step::Refused)
        .collect();
    let first = refusing.first()?;
    let count = u32::try_from(refusing.len()).unwrap_or(u32::MAX);
    let version = first
        .desired_version
        .map_or_else(String::new, |v| format!(" v{v}"));
    Some(Verdict {
        tone: Tone::Bad,
        mark: Mark::Refused,
        title: format!(
            "{} {} refused{version}.",
            opening(facts),
            format::nodes(count)
        ),
        lines: vec![
            format!(
                "{}: {}",
                first.name,
                first.refusal.as_deref().unwrap_or_default()
            ),
            "It keeps serving its previous version.".to_owned(),
        ],
    })
}

fn missing_managers(facts: &Facts<'_>) -> Option<Verdict> {
    let status = facts.status;
    let missing = status.voters.saturating_sub(status.reachable_voters);
    (missing > 0).then(|| Verdict {
        tone: Tone::Warning,
        mark: Mark::ManagerUnreachable,
        title: format!(
            "{} {} unreachable.",
            opening(facts),
            subject(missing, "manager", "is", "are")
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

fn not_ready(facts: &Facts<'_>) -> Option<Verdict> {
    let active = || facts.nodes.iter().filter(|n| n.state == NodeState::Active);
    if active().all(|n| n.desired_version.is_none()) {
        return Some(Verdict {
            tone: Tone::Calm,
            mark: Mark::Pending,
            title: "Waiting for the first version. Nodes answer 503 until then.".to_owned(),
            lines: vec![
                "Publish a KrakenD configuration; all nodes apply it within seconds.".to_owned(),
            ],
        });
    }
    let waiting: Vec<&Node> = active()
        .filter(|n| n.ready == Some(false) && rollout::step(n) == Step::Applied)
        .collect();
    let count = u32::try_from(waiting.len()).unwrap_or(u32::MAX);
    (count > 0).then(|| Verdict {
        tone: Tone::Warning,
        mark: Mark::Unreachable,
        title: format!(
            "{} {} not ready.",
            opening(facts),
            subject(count, "node", "is", "are")
        ),
        lines: vec![format!(
            "Health check failing: {}.",
            listed(waiting.iter().copied())
        )],
    })
}

fn all_well(facts: &Facts<'_>) -> Verdict {
    let active = facts
        .nodes
        .iter()
        .filter(|n| n.state == NodeState::Active)
        .count();
    let going = facts.standing.as_ref().and_then(Standing::headline);
    let title = match active {
        1 => format!("{} The only node is up.", opening(facts)),
        n => {
            let count = format::integer(n as u64);
            format!("{} All {count} nodes are up.", opening(facts))
        }
    };
    let first = match (&facts.standing, &going) {
        (Some(now), Some((_, what))) => {
            let reached = now.reached();
            let applied = format::of(reached.applied.into(), reached.total.into());
            format!("{what}: {applied} nodes updated.")
        }
        (Some(now), None) => {
            let failed = now
                .failed
                .map_or_else(String::new, |v| format!(" v{v} was rolled back."));
            let (version, on) = (now.version, now.progress.applied);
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
    let second = match facts.status.can_lose {
        0 => "If a manager fails, changes are blocked until it is back.".to_owned(),
        n => format!(
            "{} can fail without affecting traffic or changes.",
            format::managers(n)
        ),
    };
    let drained = facts.nodes.iter();
    let drained = drained.filter(|n| n.state == NodeState::Active && n.draining_since.is_some());
    let drained = match u32::try_from(drained.count()).unwrap_or(u32::MAX) {
        0 => None,
        1 => Some("1 node is drained and takes no new traffic.".to_owned()),
        n => Some(format!(
            "{} are drained and take no new traffic.",
            format::nodes(n)
        )),
    };
    Verdict {
        tone: match going {
            Some((Mark::Refused, _)) => Tone::Warning,
            _ => Tone::Good,
        },
        mark: going.map_or(Mark::Applied, |(mark, _)| mark),
        title,
        lines: [Some(first), drained, Some(second)]
            .into_iter()
            .flatten()
            .collect(),
    }
}

/// Says what the fleet does: only what was measured counts as serving.
fn opening(facts: &Facts<'_>) -> &'static str {
    match facts.requests_per_s {
        Some(rate) if rate > 0.0 => "Serving traffic.",
        _ => "No traffic right now.",
    }
}

fn subject(n: u32, noun: &str, singular: &str, plural: &str) -> String {
    let verb = if n == 1 { singular } else { plural };
    format!("{} {verb}", format::count(n.into(), noun))
}

/// `a`, `a and b`, `a, b and 3 more`.
fn listed<'a>(nodes: impl Iterator<Item = &'a Node>) -> String {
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
