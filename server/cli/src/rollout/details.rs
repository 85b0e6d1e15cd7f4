//! Formats a staged rollout in detail: its batches, its nodes, and the comparison of the new version with the old.

use krakend_api::{self as api, RolloutPhase as Phase, RolloutStep as Step};

use super::describe;
use crate::{
    hint::fleet_flag,
    policy::format,
    table::{HighlightColour, TableCell, TextTable},
    tables::{self, format_labelled, or_dash, variant_name},
};

/// The maximum number of node names in a batch's row.
const MAX_NAMES_PER_BATCH: usize = 6;
/// The maximum number of endpoints in the comparison table. The manager sorts the most relevant ones first.
const MAX_COMPARED_ENDPOINTS: usize = 10;

/// Formats the output of `rollout show`.
pub fn format_rollout(staged: &api::StagedRollout) -> String {
    let rollout = &staged.summary;
    let (id, change, fleet) = (rollout.id, describe::change(rollout), &rollout.fleet);
    let before = match rollout.change {
        api::RolloutChange::Version => format!(" after v{}", rollout.from_version),
        _ => String::new(),
    };
    let (started_at, author) = (&rollout.started_at, &rollout.author);
    let watched = rollout.watched_until.as_ref();
    let rows = [
        (
            "Rollout",
            Some(format!("{id} of fleet {fleet}: {change}{before}")),
        ),
        ("Phase", Some(tables::phase_name(rollout.phase))),
        ("Says", Some(describe::status_message(rollout))),
        ("Next", describe::advice(rollout)),
        ("Started", Some(format!("{started_at} by {author}"))),
        ("Urgent", staged.urgent.clone()),
        (
            "Expects",
            Some(staged.expected.join(", ")).filter(|it| !it.is_empty()),
        ),
        (
            "Judge",
            crate::policy::judge_flags::format_as_flags(&staged.judge),
        ),
        ("Ended", rollout.ended_at.clone()),
        ("Watched", watched.map(|it| format!("until {it}"))),
    ];
    let rows = rows
        .into_iter()
        .filter_map(|(name, text)| Some((name, text?)));
    let head = format_labelled(rows.chain(format::rules(&staged.rules)));
    let parts = [
        Some(head),
        batch_table(staged),
        node_table(staged),
        format_comparison(staged),
    ];
    parts.into_iter().flatten().collect::<Vec<_>>().join("\n\n")
}

/// Formats the output of `rollout list`.
pub fn list(fleet: &str, list: &api::RolloutList) -> String {
    if list.rollouts.is_empty() {
        return no_rollouts_message(fleet);
    }
    let mut table = TextTable::new(&["id", "change", "phase", "nodes", "started", "by", "reason"]);
    for rollout in &list.rollouts {
        let reason = rollout.reason.as_ref().map(|it| it.message.as_str());
        table.add_row::<TableCell>([
            rollout.id.to_string().into(),
            describe::change(rollout).into(),
            TableCell::highlighted(
                tables::phase_name(rollout.phase),
                describe::phase_highlight(rollout.phase),
            ),
            format!("{} of {}", rollout.nodes_switched, rollout.nodes).into(),
            rollout.started_at.as_str().into(),
            rollout.author.as_str().into(),
            or_dash(reason).into(),
        ]);
    }
    table.to_string()
}

pub fn no_rollouts_message(fleet: &str) -> String {
    let flag = fleet_flag(fleet);
    format!(
        "fleet {fleet} has had no staged rollout; `fleets policy{flag}` shows how its versions go out, and `config wait{flag}` follows the newest"
    )
}

fn batch_name(staged: &api::StagedRollout, index: usize) -> String {
    match (index, staged.rules.has_canary) {
        (0, true) => "1 (canary)".into(),
        _ => (index + 1).to_string(),
    }
}

fn batch_state(staged: &api::StagedRollout, index: usize) -> TableCell {
    let phase = staged.summary.phase;
    let is_current = index == staged.batch as usize;
    let nodes = &staged.batches[index].nodes;
    let was_rolled_back = nodes.iter().any(|it| it.step == Step::RolledBack);
    match (phase, &staged.verifying_until) {
        _ if is_current && describe::waits_for_traffic(&staged.summary) => {
            TableCell::highlighted("waiting for traffic", Some(HighlightColour::Warning))
        }
        (Phase::RolledBack, _) if is_current && !was_rolled_back => {
            TableCell::highlighted("stopped", Some(HighlightColour::Bad))
        }
        _ if !is_current && was_rolled_back => "passed, then rolled back".into(),
        (Phase::Verifying, Some(until)) if is_current => format!("verifying until {until}").into(),
        (Phase::Complete, _) if is_current && index > 0 => "complete".into(),
        (Phase::Complete, _) => passed_cell(staged, index),
        _ if is_current => {
            TableCell::highlighted(tables::phase_name(phase), describe::phase_highlight(phase))
        }
        _ if staged.batches[index].passed => passed_cell(staged, index),
        _ if phase.is_over() || phase == Phase::RollingBack => "not begun".into(),
        _ => "waiting".into(),
    }
}

fn passed_cell(staged: &api::StagedRollout, index: usize) -> TableCell {
    let is_quiet = staged.batches[index]
        .comparison
        .as_ref()
        .is_some_and(|it| it.quiet);
    let is_watched = staged.summary.phase == Phase::Complete && index == staged.batch as usize;
    if staged.summary.not_judged || (is_quiet && !is_watched) {
        TableCell::highlighted("not judged", Some(HighlightColour::Warning))
    } else {
        TableCell::highlighted("passed", Some(HighlightColour::Good))
    }
}

/// Formats a table with a row for each batch, or returns `None` if there are no batches.
pub fn batch_table(staged: &api::StagedRollout) -> Option<String> {
    let mut table = TextTable::new(&["batch", "state", "switched", "nodes"]);
    for (index, batch) in staged.batches.iter().enumerate() {
        let nodes = &batch.nodes;
        let names = nodes
            .iter()
            .take(MAX_NAMES_PER_BATCH)
            .map(|it| it.name.as_str());
        let mut names = names.collect::<Vec<_>>().join(", ");
        if nodes.len() > MAX_NAMES_PER_BATCH {
            names.push_str(&format!(" and {} more", nodes.len() - MAX_NAMES_PER_BATCH));
        }
        let switched = nodes.iter().filter(|it| it.step == Step::Applied).count();
        table.add_row::<TableCell>([
            batch_name(staged, index).into(),
            batch_state(staged, index),
            format!("{switched} of {}", nodes.len()).into(),
            names.into(),
        ]);
    }
    (!staged.batches.is_empty()).then(|| table.to_string())
}

/// Formats a table with a row for each node of the rollout.
fn node_table(staged: &api::StagedRollout) -> Option<String> {
    let mut table = TextTable::new(&[
        "node", "batch", "state", "step", "ordered", "took ms", "says",
    ]);
    for (index, batch) in staged.batches.iter().enumerate() {
        for node in &batch.nodes {
            let highlight = match node.step {
                Step::Applied => Some(HighlightColour::Good),
                Step::Refused => Some(HighlightColour::Bad),
                Step::Pending | Step::Applying => None,
                _ => Some(HighlightColour::Warning),
            };
            table.add_row::<TableCell>([
                node.name.as_str().into(),
                (index + 1).to_string().into(),
                variant_name(node.node_state).into(),
                TableCell::highlighted(variant_name(node.step).replace('_', " "), highlight),
                or_dash(node.ordered_at.as_ref()).into(),
                or_dash(node.took_ms).into(),
                node.refusal.clone().unwrap_or_default().into(),
            ]);
        }
    }
    (!staged.batches.is_empty()).then(|| table.to_string())
}

/// Formats the most recent comparison of traffic on the new and the old version.
pub fn format_comparison(staged: &api::StagedRollout) -> Option<String> {
    let mut newest_first = staged.batches.iter().rev();
    let comparison = newest_first.find_map(|it| it.comparison.as_ref())?;
    let (against, old) = if comparison.against_before {
        ("the same nodes before their switch", "before")
    } else {
        ("old", "old")
    };
    let mut table = TextTable::new(&[
        "endpoint",
        "side",
        "requests",
        "5xx",
        "4xx",
        "401/403/429",
        "p99 ms",
    ]);
    let endpoints = comparison.endpoints.iter().take(MAX_COMPARED_ENDPOINTS);
    let endpoints = endpoints.map(|it| {
        (
            format!("{} {}", it.method, it.endpoint),
            &it.new,
            &it.old,
            &it.before,
        )
    });
    let all = (
        "(all)".to_owned(),
        &comparison.new,
        &comparison.old,
        &comparison.before,
    );
    for (name, new_side, old_side, before) in std::iter::once(all).chain(endpoints) {
        table.add_row(side(name, "new", new_side));
        table.add_row(side(String::new(), old, old_side));
        if let Some(before) = before.as_ref().filter(|_| !comparison.against_before) {
            table.add_row(side(String::new(), "before", before));
        }
    }
    let quiet = if comparison.quiet {
        " (not judged: too few requests)"
    } else {
        ""
    };
    let (since, until) = (&comparison.since, &comparison.until);
    let text = format!("New against {against}, from {since} to {until}{quiet}:\n{table}");
    Some(describe::with_notes(text, &staged.summary))
}

fn side(endpoint: String, name: &str, side: &api::ComparedSide) -> [String; 7] {
    // Add percentages, because the new and old sides have different request totals.
    let share = |count: u64| match count {
        0 => "0".to_owned(),
        _ => {
            let percent = krakend_format::percent(count as f64 / side.requests.max(1) as f64);
            format!("{count} ({percent} %)")
        }
    };
    [
        endpoint,
        name.into(),
        side.requests.to_string(),
        share(side.errors),
        share(side.client_errors),
        share(side.rejections),
        or_dash(side.p99_ms.map(krakend_format::latency_ms)),
    ]
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::test_support;

    #[test]
    fn each_batch_is_a_row_with_where_it_stands_and_its_nodes() {
        let mut staged = test_support::staged(Phase::Verifying);
        staged.batches[0].passed = true;
        (staged.batch, staged.verifying_until) = (1, Some("t".into()));
        let last = &mut staged.batches[2].nodes;
        *last = vec![last[0].clone(); 8];
        assert_eq!(
            batch_table(&staged).expect("a table"),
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
        let mut staged = test_support::staged(Phase::RolledBack);
        assert_eq!(format_comparison(&staged), None);
        staged.batches[0].comparison = Some(comparison("first"));
        staged.batches[1].comparison = Some(comparison("second"));
        let text = format_rollout(&staged);
        for part in [
            "New against old, from second to u:",
            "(all)        new   200       9 (4.50 %)",
            "GET /orders  new   10        9 (90 %)",
            "             old   20        0  ",
        ] {
            assert!(text.contains(part), "{part}\n{text}");
        }
    }
}
