//! Formats the differences between two versions for a terminal.

use krakend_api as api;

use crate::{hint::fleet_flag, tables::plural};

/// The maximum number of changes that are listed after publishing.
const MAX_LISTED_CHANGES: usize = 20;

/// Formats one line for each change, up to [`MAX_LISTED_CHANGES`], and for each protection that is lost or changed.
pub fn format_diff_summary(diff: &api::ConfigurationDiff) -> String {
    let heading = format!("it replaces v{}: {}", diff.from, format_counts(diff));
    let full_list = format!(
        "config diff {} {}{}",
        diff.from,
        diff.to,
        fleet_flag(&diff.fleet)
    );
    format_changes(diff, heading, &full_list)
}

/// Like [`format_diff_summary`], for a team's endpoints that are not in a version yet.
pub fn format_team_changes(diff: &api::ConfigurationDiff) -> String {
    format_changes(diff, format_counts(diff), "config diff --file")
}

pub fn format_changes(
    diff: &api::ConfigurationDiff,
    heading: String,
    full_list_command: &str,
) -> String {
    let mut lines = vec![heading];
    for change in diff.changes.iter().take(MAX_LISTED_CHANGES) {
        let details = change.details.join("; ");
        let colon = if details.is_empty() { "" } else { ": " };
        lines.push(format!("{}{colon}{details}", change_heading(change)));
    }
    let more = diff.changes.len().saturating_sub(MAX_LISTED_CHANGES);
    if more > 0 {
        lines.push(format!("and {more} more: `{full_list_command}`"));
    }
    lines.extend(consequence_lines(diff));
    lines.join("\n")
}

/// Formats the structural differences as human-readable text.
pub fn format_diff(diff: &api::ConfigurationDiff) -> String {
    let to = match (diff.to, &diff.to_fleet) {
        (number, Some(fleet)) => format!("v{number} of {fleet}"),
        (0, None) => "the file".into(),
        (number, None) => format!("v{number}"),
    };
    format_diff_to(diff, &to)
}

/// Like [`format_diff`], with a name for the new side.
pub fn format_diff_to(diff: &api::ConfigurationDiff, to: &str) -> String {
    let mut lines = vec![format!(
        "{}: v{} → {to}: {}",
        diff.fleet,
        diff.from,
        format_counts(diff)
    )];
    for change in &diff.changes {
        match change.details.as_slice() {
            [one] => lines.push(format!("{}: {one}", change_heading(change))),
            several => {
                lines.push(change_heading(change));
                lines.extend(several.iter().map(|detail| format!("    {detail}")));
            }
        }
    }
    lines.extend(consequence_lines(diff));
    lines.join("\n")
}

/// The list is never cut, because any entry may be the one that matters.
pub fn consequence_lines(diff: &api::ConfigurationDiff) -> Vec<String> {
    let mut lines = Vec::new();
    for consequence in &diff.consequences {
        let kind = consequence.kind.replace('-', " ");
        lines.push(format!("{kind}: {}", consequence.description));
    }
    for change in &diff.changes {
        let callers = change.callers.as_ref();
        if let Some(callers) = callers.and_then(|callers| callers.describe(usize::MAX)) {
            lines.push(format!(
                "still in use: the removed {} was {callers}",
                change.subject
            ));
        }
    }
    let approximations = diff.caller_approximations().into_iter();
    lines.extend(approximations.map(|reason| format!("callers: {reason}")));
    let changed = diff.changed_protections.iter();
    lines.extend(changed.map(|protection| format!("changed protection: {protection}")));
    lines
}

pub fn format_counts(diff: &api::ConfigurationDiff) -> String {
    if diff.changes.is_empty() {
        return "nothing changes".into();
    }
    format!(
        "{} added, {} changed, {} removed",
        plural(diff.endpoints_added, "endpoint"),
        diff.endpoints_changed,
        diff.endpoints_removed
    )
}

pub fn change_heading(change: &api::ConfigurationChange) -> String {
    let mark = match change.kind {
        api::ChangeKind::Added => '+',
        api::ChangeKind::Changed => '~',
        api::ChangeKind::Removed => '-',
    };
    match change.requests {
        Some(requests) => format!(
            "{mark} {} ({} in the last day)",
            change.subject,
            plural(requests, "request")
        ),
        None => format!("{mark} {}", change.subject),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_summary_has_a_line_for_each_change_and_points_to_the_full_diff() {
        let change = |subject: String, details: &[&str]| api::ConfigurationChange {
            kind: api::ChangeKind::Changed,
            subject,
            method: None,
            endpoint: None,
            details: details.iter().map(|it| (*it).to_owned()).collect(),
            protection: None,
            requests: None,
            callers: None,
        };
        let mut changes = vec![
            change(
                "endpoint GET /a".into(),
                &["timeout 2s → 3s", "backend GET /b added"],
            ),
            change("/name".into(), &[]),
        ];
        changes.extend((2..25).map(|index| change(format!("/{index}"), &[])));
        let diff = api::ConfigurationDiff {
            fleet: "default".into(),
            from: 3,
            to: 4,
            endpoints_added: 0,
            endpoints_changed: 1,
            endpoints_removed: 0,
            changes,
            unified: String::new(),
            files: Vec::new(),
            declarable: Vec::new(),
            consequences: Vec::new(),
            lost_protections: Vec::new(),
            changed_protections: Vec::new(),
            to_fleet: None,
            warnings: Vec::new(),
            certificate_warnings: Vec::new(),
        };
        let text = format_diff_summary(&diff);
        let lines: Vec<_> = text.lines().collect();
        assert_eq!(lines.len(), 1 + MAX_LISTED_CHANGES + 1);
        assert_eq!(
            lines[..3],
            [
                "it replaces v3: 0 endpoints added, 1 changed, 0 removed",
                "~ endpoint GET /a: timeout 2s → 3s; backend GET /b added",
                "~ /name",
            ]
        );
        assert_eq!(lines[21], "and 5 more: `config diff 3 4`");
    }
}
