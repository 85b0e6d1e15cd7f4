//! Renders a self-contained HTML timeline of each client's operations, with faults as bands and offending operations marked.

use std::collections::BTreeSet;
use std::fmt::Write;

use super::FaultRunReport;
use crate::robustness::history::{ClientOperation, OperationOutcome as HistoryOutcome};

const ROW_HEIGHT: u64 = 16;
const TOP_MARGIN: u64 = 60;
const LEFT_MARGIN: u64 = 90;
/// Limits the operations on the page, so that browsers can still render it.
const MAX_OPERATIONS: usize = 4_000;
/// How much time is shown before and after the offending operations.
const CONTEXT_NS: u64 = 8_000_000_000;

const STYLE: &str = "body{font:14px system-ui,sans-serif;margin:24px;color:#1b1f24;background:#fff}\
h1{font-size:20px}table{border-collapse:collapse;margin:12px 0}td{padding:4px 12px 4px 0;vertical-align:top}\
.bad{color:#b3261e;font-weight:600}.frame{overflow:auto;border:1px solid #d0d7de;max-height:70vh}\
text{font:11px system-ui,sans-serif}.ok{fill:#2e7d32}.no{fill:#9e9e9e}.open{fill:#ef9a00}.wrong{fill:#8e24aa}\
.band{fill:#b3261e;opacity:.13}.mark{stroke:#b3261e;stroke-width:2.5}code{background:#f2f4f6;padding:2px 4px}";

/// Renders the whole HTML page.
pub fn render(report: &FaultRunReport, operations: &[ClientOperation]) -> String {
    let marked: BTreeSet<usize> = report
        .results
        .iter()
        .filter(|result| !result.ok)
        .flat_map(|result| result.operations.iter().copied())
        .collect();
    let mut page = String::from("<!doctype html><html lang=\"en\"><head><meta charset=\"utf-8\">");
    let _ = write!(
        page,
        "<title>What broke</title><style>{STYLE}</style></head><body><h1>{}</h1><p>Again: <code>{}</code></p><table>",
        escape(&headline(report)),
        escape(&report.command)
    );
    for result in &report.results {
        let (class, status) = if result.ok {
            ("", "ok")
        } else {
            ("bad", "failed")
        };
        let _ = write!(
            page,
            "<tr><td>{}</td><td class=\"{class}\">{status}</td><td>{}</td></tr>",
            result.check,
            escape(&result.detail)
        );
    }
    page.push_str("</table><p>One row a client. Green: done. Grey: did nothing. Orange: nobody knows. Violet: an answer that must not be. Red frame: offending. Red bands: faults. Point at something to read more.</p>");
    render_timeline(&mut page, report, operations, &marked);
    page.push_str("</body></html>\n");
    page
}

fn headline(report: &FaultRunReport) -> String {
    match report.failed_checks().as_slice() {
        [] => "Every check passed".into(),
        failed => format!("Failed: {}", failed.join(", ")),
    }
}

/// Selects the operations around the offending ones, or the latest operations if none is marked.
fn visible_operations<'a>(
    operations: &'a [ClientOperation],
    marked: &BTreeSet<usize>,
) -> Vec<&'a ClientOperation> {
    let times = || {
        let marked = operations
            .iter()
            .filter(|operation| marked.contains(&operation.id));
        marked.map(|operation| operation.invoked_ns)
    };
    let near = |operation: &&ClientOperation| match (times().min(), times().max()) {
        (Some(from), Some(to)) => {
            let window = from.saturating_sub(CONTEXT_NS)..=to + CONTEXT_NS;
            window.contains(&operation.invoked_ns)
        }
        _ => true,
    };
    let mut visible_operations: Vec<_> = operations.iter().filter(near).collect();
    let mut excess = visible_operations.len().saturating_sub(MAX_OPERATIONS);
    visible_operations.retain(|operation| {
        let drop = excess > 0 && !marked.contains(&operation.id);
        excess -= usize::from(drop);
        !drop
    });
    visible_operations
}

fn render_timeline(
    page: &mut String,
    report: &FaultRunReport,
    operations: &[ClientOperation],
    marked: &BTreeSet<usize>,
) {
    let visible = visible_operations(operations, marked);
    let from = visible
        .iter()
        .map(|operation| operation.invoked_ns)
        .min()
        .unwrap_or(0);
    let last = visible
        .iter()
        .map(|operation| operation.invoked_ns)
        .max()
        .unwrap_or(from);
    let to = last + 1_000_000_000;
    let clients: BTreeSet<usize> = visible.iter().map(|operation| operation.client).collect();
    let clients: Vec<usize> = clients.into_iter().collect();
    let height = TOP_MARGIN + clients.len() as u64 * ROW_HEIGHT + 20;
    // Use 60 pixels per second, up to a width that browsers can handle.
    let width = LEFT_MARGIN + ((to - from) / 16_666_667).clamp(600, 30_000);
    let x = |ns: u64| {
        let share = ns.clamp(from, to) - from;
        LEFT_MARGIN + share * (width - LEFT_MARGIN) / (to - from)
    };
    let _ = write!(
        page,
        "<div class=\"frame\"><svg width=\"{width}\" height=\"{height}\">"
    );
    let seconds = (to - from) / 1_000_000_000;
    for second in 0..=seconds {
        let at = x(from + second * 1_000_000_000);
        let label = (from / 1_000_000_000) + second;
        let _ = write!(page, "<text x=\"{at}\" y=\"12\">{label} s</text>");
    }
    for (number, band) in report.faults.iter().enumerate() {
        if band.to_ns < from || band.from_ns > to {
            continue;
        }
        let (start, end) = (x(band.from_ns), x(band.to_ns).max(x(band.from_ns) + 2));
        let description = escape(&band.what);
        let _ = write!(
            page,
            "<g><rect class=\"band\" x=\"{start}\" y=\"16\" width=\"{}\" height=\"{}\"/><title>{description}</title><text x=\"{start}\" y=\"{}\">{description}</text></g>",
            end - start,
            height - 16,
            26 + (number as u64 % 3) * 12
        );
    }
    for (row, client) in clients.iter().enumerate() {
        let y = TOP_MARGIN + row as u64 * ROW_HEIGHT;
        let _ = write!(
            page,
            "<text x=\"4\" y=\"{}\">client {client}</text>",
            y + 11
        );
        for operation in visible
            .iter()
            .filter(|operation| operation.client == *client)
        {
            let (start, end) = (x(operation.invoked_ns), x(operation.completed_ns));
            let mark = if marked.contains(&operation.id) {
                " mark"
            } else {
                ""
            };
            let _ = write!(
                page,
                "<rect class=\"{}{mark}\" x=\"{start}\" y=\"{y}\" width=\"{}\" height=\"{}\"><title>{}</title></rect>",
                class(&operation.outcome),
                (end - start).max(2),
                ROW_HEIGHT - 4,
                escape(&describe(operation))
            );
        }
    }
    page.push_str("</svg></div>");
}

fn class(outcome: &HistoryOutcome) -> &'static str {
    match outcome {
        HistoryOutcome::Ok(_) => "ok",
        HistoryOutcome::Conflict | HistoryOutcome::Failed(_) => "no",
        HistoryOutcome::Indeterminate(_) => "open",
        HistoryOutcome::Unexpected(_) => "wrong",
    }
}

fn describe(operation: &ClientOperation) -> String {
    format!(
        "operation {} on manager-{}, {} to {} ms\n{:?}\n{:?}",
        operation.id,
        operation.manager + 1,
        operation.invoked_ns / 1_000_000,
        operation.completed_ns / 1_000_000,
        operation.action,
        operation.outcome
    )
}

fn escape(text: &str) -> String {
    text.replace('&', "&amp;")
        .replace('<', "&lt;")
        .replace('>', "&gt;")
        .replace('"', "&quot;")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::robustness::checker::{CheckResult, SnapshotCounts};
    use crate::robustness::history::ClientAction;

    #[test]
    fn the_offending_operation_is_marked_and_text_is_escaped() {
        let operation = |id, outcome| ClientOperation {
            id,
            client: 0,
            manager: 0,
            action: ClientAction::Read { key: 0 },
            invoked_ns: id as u64 * 1_000_000,
            completed_ns: id as u64 * 1_000_000 + 500,
            outcome,
        };
        let operations = [
            operation(0, HistoryOutcome::Failed("<b>".into())),
            operation(1, HistoryOutcome::Conflict),
        ];
        let outcome = FaultRunReport {
            command: "again".into(),
            results: vec![CheckResult::fail("linearizable", "a < b", vec![1])],
            counts: [0; 3],
            longest_unavailable_ms: 0,
            unexpected_exits: Vec::new(),
            faults: Vec::new(),
            skipped: Vec::new(),
            corruptions: Vec::new(),
            snapshots: SnapshotCounts::default(),
            dir: "unused".into(),
        };
        let page = render(&outcome, &operations);
        assert_eq!(page.matches("class=\"no mark\"").count(), 1, "{page}");
        assert!(page.contains("a &lt; b") && !page.contains("<b>"), "{page}");
    }
}
