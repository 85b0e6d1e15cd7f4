//! A staged rollout at length: its batches, its nodes, and new against old.

use krakend_api::{self as api, RolloutPhase as Phase, RolloutStep as Step};

use super::words;
use crate::{
    fleets::flag,
    table::{Cell, Paint, Table},
    tables::{labelled, or_dash, word},
};

/// Nodes that are named in the row of their batch.
const MAX_NAMED: usize = 6;
/// Endpoints that are compared; the manager puts first what matters.
const MAX_COMPARED: usize = 10;

/// `rollout show`
pub fn whole(staged: &api::StagedRollout) -> String {
    let rollout = &staged.summary;
    let (id, change, fleet) = (rollout.id, words::change(rollout), &rollout.fleet);
    let before = match rollout.change {
        api::RolloutChange::Version => format!(" after v{}", rollout.from_version),
        _ => String::new(),
    };
    let (at, author) = (&rollout.started_at, &rollout.author);
    let watched = rollout.watched_until.as_ref();
    let rows = [
        (
            "Rollout",
            Some(format!("{id} of fleet {fleet}: {change}{before}")),
        ),
        ("Phase", Some(words::phase(rollout.phase))),
        ("Says", Some(words::sentence(rollout))),
        ("Next", words::advice(rollout)),
        ("Started", Some(format!("{at} by {author}"))),
        ("Urgent", staged.urgent.clone()),
        (
            "Expects",
            Some(staged.expected.join(", ")).filter(|it| !it.is_empty()),
        ),
        ("Judge", crate::policy::judge_flags::as_typed(&staged.judge)),
        ("Ended", rollout.ended_at.clone()),
        ("Watched", watched.map(|it| format!("until {it}"))),
    ];
    let rows = rows
        .into_iter()
        .filter_map(|(name, text)| Some((name, text?)));
    let head = labelled(rows.chain(words::rules(&staged.rules)));
    let parts = [Some(head), batches(staged), nodes(staged), compared(staged)];
    parts.into_iter().flatten().collect::<Vec<_>>().join("\n\n")
}

/// `rollout list`
pub fn list(fleet: &str, list: &api::RolloutList) -> String {
    if list.rollouts.is_empty() {
        return none_yet(fleet);
    }
    let mut table = Table::new(&["id", "change", "phase", "nodes", "started", "by", "reason"]);
    for rollout in &list.rollouts {
        let reason = rollout.reason.as_ref().map(|it| it.message.as_str());
        table.add_row::<Cell>([
            rollout.id.to_string().into(),
            words::change(rollout).into(),
            Cell::painted(words::phase(rollout.phase), words::paint(rollout.phase)),
            format!("{} of {}", rollout.nodes_switched, rollout.nodes).into(),
            rollout.started_at.as_str().into(),
            rollout.author.as_str().into(),
            or_dash(reason).into(),
        ]);
    }
    table.to_string()
}

pub fn none_yet(fleet: &str) -> String {
    let flag = flag(fleet);
    format!(
        "fleet {fleet} has had no staged rollout; `fleets policy{flag}` shows how its versions go out, and `config wait{flag}` follows the newest"
    )
}

fn batch_name(staged: &api::StagedRollout, at: usize) -> String {
    match (at, staged.rules.has_canary) {
        (0, true) => "1 (canary)".into(),
        _ => (at + 1).to_string(),
    }
}

fn batch_state(staged: &api::StagedRollout, at: usize) -> Cell {
    let phase = staged.summary.phase;
    let is_at_work = at == staged.batch as usize;
    let nodes = &staged.batches[at].nodes;
    let went_back = nodes.iter().any(|it| it.step == Step::RolledBack);
    match (phase, &staged.verifying_until) {
        _ if is_at_work && words::waits_for_traffic(&staged.summary) => {
            Cell::painted("waiting for traffic", Some(Paint::Warning))
        }
        (Phase::RolledBack, _) if is_at_work && !went_back => {
            Cell::painted("stopped", Some(Paint::Bad))
        }
        _ if !is_at_work && went_back => "passed, then rolled back".into(),
        (Phase::Verifying, Some(until)) if is_at_work => format!("verifying until {until}").into(),
        (Phase::Complete, _) if is_at_work && at > 0 => "complete".into(),
        (Phase::Complete, _) => passed(staged, at),
        _ if is_at_work => Cell::painted(words::phase(phase), words::paint(phase)),
        _ if staged.batches[at].passed => passed(staged, at),
        _ if phase.is_over() || phase == Phase::RollingBack => "not begun".into(),
        _ => "waiting".into(),
    }
}

fn passed(staged: &api::StagedRollout, at: usize) -> Cell {
    let is_quiet = staged.batches[at]
        .comparison
        .as_ref()
        .is_some_and(|it| it.quiet);
    let is_watched = staged.summary.phase == Phase::Complete && at == staged.batch as usize;
    if staged.summary.not_judged || (is_quiet && !is_watched) {
        Cell::painted("not judged", Some(Paint::Warning))
    } else {
        Cell::painted("passed", Some(Paint::Good))
    }
}

/// A row for each batch.
pub fn batches(staged: &api::StagedRollout) -> Option<String> {
    let mut table = Table::new(&["batch", "state", "switched", "nodes"]);
    for (at, batch) in staged.batches.iter().enumerate() {
        let nodes = &batch.nodes;
        let names = nodes.iter().take(MAX_NAMED).map(|it| it.name.as_str());
        let mut names = names.collect::<Vec<_>>().join(", ");
        if nodes.len() > MAX_NAMED {
            names.push_str(&format!(" and {} more", nodes.len() - MAX_NAMED));
        }
        let switched = nodes.iter().filter(|it| it.step == Step::Applied).count();
        table.add_row::<Cell>([
            batch_name(staged, at).into(),
            batch_state(staged, at),
            format!("{switched} of {}", nodes.len()).into(),
            names.into(),
        ]);
    }
    (!staged.batches.is_empty()).then(|| table.to_string())
}

/// A row for each node.
fn nodes(staged: &api::StagedRollout) -> Option<String> {
    let mut table = Table::new(&[
        "node", "batch", "state", "step", "ordered", "took ms", "says",
    ]);
    for (at, batch) in staged.batches.iter().enumerate() {
        for node in &batch.nodes {
            let paint = match node.step {
                Step::Applied => Some(Paint::Good),
                Step::Refused => Some(Paint::Bad),
                Step::Pending | Step::Applying => None,
                _ => Some(Paint::Warning),
            };
            table.add_row::<Cell>([
                node.name.as_str().into(),
                (at + 1).to_string().into(),
                word(node.node_state).into(),
                Cell::painted(word(node.step).replace('_', " "), paint),
                or_dash(node.ordered_at.as_ref()).into(),
                or_dash(node.took_ms).into(),
                node.refusal.clone().unwrap_or_default().into(),
            ]);
        }
    }
    (!staged.batches.is_empty()).then(|| table.to_string())
}

/// The newest comparison.
pub fn compared(staged: &api::StagedRollout) -> Option<String> {
    let mut newest_first = staged.batches.iter().rev();
    let found = newest_first.find_map(|it| it.comparison.as_ref())?;
    let (against, old) = match found.against_before {
        true => ("the same nodes before their switch", "before"),
        false => ("old", "old"),
    };
    let mut table = Table::new(&[
        "endpoint",
        "side",
        "requests",
        "5xx",
        "4xx",
        "401/403/429",
        "p99 ms",
    ]);
    let endpoints = found.endpoints.iter().take(MAX_COMPARED);
    let endpoints = endpoints.map(|it| {
        (
            format!("{} {}", it.method, it.endpoint),
            &it.new,
            &it.old,
            &it.before,
        )
    });
    let all = ("(all)".to_owned(), &found.new, &found.old, &found.before);
    for (name, new_side, old_side, before) in std::iter::once(all).chain(endpoints) {
        table.add_row(side(name, "new", new_side));
        table.add_row(side(String::new(), old, old_side));
        if let Some(before) = before.as_ref().filter(|_| !found.against_before) {
            table.add_row(side(String::new(), "before", before));
        }
    }
    let quiet = match found.quiet {
        true => " (not judged: too few requests)",
        false => "",
    };
    let (since, until) = (&found.since, &found.until);
    let text = format!("New against {against}, from {since} to {until}{quiet}:\n{table}");
    Some(words::with_notes(text, &staged.summary))
}

fn side(endpoint: String, name: &str, side: &api::ComparedSide) -> [String; 7] {
    // The sides differ in size, so counts alone do not compare.
    let share = |count: u64| match count {
        0 => "0".to_owned(),
        _ => {
            let percent = 100.0 * count as f64 / side.requests.max(1) as f64;
            format!("{count} ({percent:.1} %)")
        }
    };
    [
        endpoint,
        name.into(),
        side.requests.to_string(),
        share(side.errors),
        share(side.client_errors),
        share(side.rejections),
        or_dash(side.p99_ms.map(|ms| format!("{ms:.1}"))),
    ]
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::made;

    #[test]
    fn each_batch_is_a_row_with_where_it_stands_and_its_nodes() {
        let mut staged = made::staged(Phase::Verifying);
        staged.batches[0].passed = true;
        (staged.batch, staged.verifying_until) = (1, Some("t".into()));
        let last = &mut staged.batches[2].nodes;
        *last = vec![last[0].clone(); 8];
        assert_eq!(
            batches(&staged).expect("a table"),
            "BATCH       STATE              SWITCHED  NODES\n\
             1 (canary)  passed             1 of 1    a\n\
             2           verifying until t  0 of 1    b\n\
             3           waiting            0 of 8    c, c, c, c, c, c and 2 more"
        );
    }

    #[test]
    fn the_newest_comparison_is_shown_in_shares() {
        let side = |requests, errors| api::ComparedSide {
            requests,
            errors,
            ..api::ComparedSide::default()
        };
        let comparison = |since: &str| api::Comparison {
            since: since.into(),
            until: "u".into(),
            against_before: false,
            quiet: false,
            new: side(200, 9),
            old: side(400, 0),
            before: None,
            endpoints: vec![api::ComparedEndpoint {
                method: "GET".into(),
                endpoint: "/orders".into(),
                new: side(10, 9),
                old: side(20, 0),
                before: None,
            }],
        };
        let mut staged = made::staged(Phase::RolledBack);
        assert_eq!(compared(&staged), None);
        staged.batches[0].comparison = Some(comparison("first"));
        staged.batches[1].comparison = Some(comparison("second"));
        let text = whole(&staged);
        for part in [
            "New against old, from second to u:",
            "(all)        new   200       9 (4.5 %)",
            "GET /orders  new   10        9 (90.0 %)",
            "             old   20        0  ",
        ] {
            assert!(text.contains(part), "{part}\n{text}");
        }
    }
}
