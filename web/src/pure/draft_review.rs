//! Decides which version a draft starts from, and what its author must know before publishing it.

use krakend_api::{ChangeKind, ConfigurationDiff, Finding, Prediction, RolloutPhase};

use super::format;

const MAX_LISTED_CHANGES: usize = 100;
/// New endpoints only fill the list up to this length.
const SHORT_LIST_LENGTH: usize = 10;
const MAX_DETAIL_CHARS: usize = 400;

/// The version that a fleet serves or is about to serve. A draft that started from another one would undo or repeat changes.
#[must_use]
pub fn current_version(serving: u64, newest: u64, newest_rollout: Option<RolloutPhase>) -> u64 {
    use RolloutPhase::{AwaitingApproval, Canary, Paused, Pending, Rolling, Verifying};
    match newest_rollout {
        Some(Pending | Canary | Rolling | Verifying | AwaitingApproval | Paused) => newest,
        _ => serving.min(newest),
    }
}

/// Warns, as a bold lead and the remaining text, that a draft started from `source` although the fleet is now on `current`.
#[must_use]
pub fn outdated_source(source: u64, current: u64) -> Option<(String, String)> {
    let lead = format!("Your draft started from v{source}, but the fleet is on v{current}.");
    let rest = match source.cmp(&current) {
        std::cmp::Ordering::Equal => return None,
        std::cmp::Ordering::Less => format!("Publishing it undoes the changes since v{source}."),
        std::cmp::Ordering::Greater => {
            format!("It contains the changes of v{source}, which failed.")
        }
    };
    Some((lead, rest))
}

/// Whether a version removes an endpoint, a protection or an input in use.
#[must_use]
pub fn takes_away(diff: &ConfigurationDiff) -> bool {
    diff.endpoints_removed > 0 || diff.consequences.iter().any(|loss| loss.expect.is_some())
}

/// Everything that a team's publication changes, the gravest first.
#[must_use]
pub fn team_lines(diff: &ConfigurationDiff) -> Vec<(String, String)> {
    let mut lines = consequence_lines(diff);
    let removed = diff
        .changes
        .iter()
        .filter(|change| change.kind == ChangeKind::Removed && change.endpoint.is_some());
    lines.extend(removed.map(|change| ("Removes".to_owned(), change.subject.clone())));
    lines.extend(change_lines(diff));
    if lines.is_empty() {
        lines.push(("No endpoint changes.".to_owned(), String::new()));
    }
    lines
}

/// A version's invalid certificates, what it does to today's clients, and the protections that it may weaken. The list is never cut, because any entry may be the one that matters.
#[must_use]
pub fn consequence_lines(diff: &ConfigurationDiff) -> Vec<(String, String)> {
    let consequences = diff.consequences.iter().map(|consequence| {
        let lead = match consequence.kind.as_str() {
            "lost-protection" => "Less protection:",
            "lost-access" => "Less access:",
            "lost-input" => "Lost input:",
            "new-host" => "New host:",
            _ => "Warning:",
        };
        (lead.to_owned(), format!("{}.", consequence.description))
    });
    let changed = diff.changed_protections.iter().map(|it| {
        (
            "Changed protection:".to_owned(),
            format!("it changes {it}."),
        )
    });
    let certificates = (diff.certificate_warnings.iter())
        .map(|it| ("Invalid certificate:".to_owned(), format!("{it}.")));
    let callers = diff.changes.iter().filter_map(|change| {
        let callers = change.callers.as_ref()?.describe(usize::MAX)?;
        Some((
            "Still in use:".to_owned(),
            format!("the removed {} was {callers}.", change.subject),
        ))
    });
    let approximations = diff.caller_approximations().into_iter();
    certificates
        .chain(consequences)
        .chain(callers)
        .chain(approximations.map(|reason| ("Callers:".to_owned(), reason)))
        .chain(changed)
        .collect()
}

/// The value of the check box that publishes barred content again. No declaration has this name.
const RETRY_CHOICE: &str = "retry";

/// The query parameters that the ticked check boxes stand for. An empty one is left out.
pub struct Declarations {
    pub expect: String,
    pub retry: &'static str,
}

impl Declarations {
    #[must_use]
    pub fn of(checked: &[String]) -> Self {
        let (retry, expected): (Vec<_>, Vec<_>) = checked
            .iter()
            .map(String::as_str)
            .partition(|value| *value == RETRY_CHOICE);
        Self {
            expect: expected.join(","),
            retry: if retry.is_empty() { "" } else { "true" },
        }
    }
}

/// Offers a retry if the check has found that this content has failed, or was rejected or undone.
#[must_use]
pub fn retry_choice(findings: &[Finding]) -> Option<(String, String)> {
    findings
        .iter()
        .find(|finding| finding.code == "failed-content")?;
    let label = "Retry this content, because what stopped it was elsewhere";
    Some((RETRY_CHOICE.to_owned(), label.to_owned()))
}

/// Says that a publication would not start at once.
#[must_use]
pub fn waiting_notice(prediction: &Prediction) -> Option<(String, String)> {
    if !matches!(prediction.outcome.as_str(), "awaits-approval" | "queued") {
        return None;
    }
    Some((
        format!("{}.", format::capitalize(&prediction.message)),
        String::new(),
    ))
}

/// The values for `expect` that an author can tick, each with its label. A loss may need one even without a staged rollout.
#[must_use]
pub fn declaration_choices(diff: &ConfigurationDiff, is_staged: bool) -> Vec<(String, String)> {
    let losses = diff.consequences.iter();
    let losses = losses.filter_map(|loss| Some((loss.expect.as_ref()?, &loss.description)));
    // The declaration of a lost protection covers the end of its rejections.
    let is_covered = |expect: &str| {
        let Some(endpoint) = expect.strip_prefix("rejections-gone") else {
            return false;
        };
        let covering = Some(format!("lost-protection{endpoint}"));
        diff.consequences.iter().any(|loss| loss.expect == covering)
    };
    let judged = diff.declarable.iter();
    let judged = judged.filter(|change| is_staged && !is_covered(&change.expect));
    let judged = judged.map(|change| (&change.expect, &change.description));
    let mut choices = Vec::<(String, String)>::new();
    for (expect, description) in losses.chain(judged) {
        match choices.iter_mut().find(|(known, _)| known == expect) {
            Some((_, label)) => *label += &format!("; {description}"),
            None => choices.push((expect.clone(), description.clone())),
        }
    }
    choices
}

/// The added and changed parts, with the settings of the whole service first and new endpoints last. Removed endpoints have a warning of their own.
#[must_use]
pub fn change_lines(diff: &ConfigurationDiff) -> Vec<(String, String)> {
    let listed = diff
        .changes
        .iter()
        .filter(|it| it.kind != ChangeKind::Removed || it.endpoint.is_none());
    let (settings, endpoints): (Vec<_>, Vec<_>) = listed.partition(|it| it.endpoint.is_none());
    let (added, changed): (Vec<_>, Vec<_>) = endpoints
        .into_iter()
        .partition(|it| it.kind == ChangeKind::Added);
    let limit = (settings.len() + changed.len()).clamp(SHORT_LIST_LENGTH, MAX_LISTED_CHANGES);
    let lines = settings
        .into_iter()
        .chain(changed)
        .chain(added)
        .map(|change| {
            let verb = match change.kind {
                ChangeKind::Added => "Adds",
                ChangeKind::Changed => "Changes",
                ChangeKind::Removed => "Removes",
            };
            // The font has no arrow glyph.
            let mut details = change.details.join(", ").replace('\u{2192}', "to");
            if let Some((end, _)) = details.char_indices().nth(MAX_DETAIL_CHARS) {
                details.replace_range(end.., "\u{2026}");
            }
            (
                format!("{verb} {}", change.subject.replace("~1", "/")),
                details,
            )
        });
    capped(lines.collect(), limit)
}

fn capped(mut lines: Vec<(String, String)>, limit: usize) -> Vec<(String, String)> {
    if let Some(more @ 1..) = lines.len().checked_sub(limit) {
        lines.truncate(limit);
        lines.push((
            String::new(),
            format!("And {}.", format::count(more as u64, "other")),
        ));
    }
    lines
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_draft_starts_from_a_rollout_in_progress_but_not_from_a_failed_one() {
        assert_eq!(current_version(12, 13, Some(RolloutPhase::Verifying)), 13);
        assert_eq!(current_version(12, 13, Some(RolloutPhase::Halted)), 12);
        assert_eq!(current_version(12, 13, Some(RolloutPhase::RolledBack)), 12);
        assert_eq!(current_version(12, 13, None), 12);
    }

    #[test]
    fn a_draft_from_any_other_version_is_outdated() {
        assert_eq!(outdated_source(13, 13), None);
        assert!(outdated_source(12, 13).is_some_and(|it| it.1.contains("undoes")));
        assert!(outdated_source(13, 12).is_some_and(|it| it.1.contains("failed")));
    }

    #[test]
    fn a_lost_protection_is_ticked_once() {
        let judged = |expect: &str| json!({"expect": expect, "description": ""});
        let diff = json!({
            "fleet": "", "from": 1, "to": 0, "endpoints_added": 0, "endpoints_changed": 2, "endpoints_removed": 0,
            "changes": [], "unified": "",
            "consequences": [{"kind": "lost-protection", "description": "", "expect": "lost-protection:GET /a"}],
            "declarable": [judged("rejections-gone:GET /a"), judged("rejections-gone:GET /b")],
        });
        let diff = serde_json::from_value(diff).expect("a diff");
        let choices = declaration_choices(&diff, true);
        assert_eq!(
            Vec::from_iter(choices.iter().map(|(expect, _)| expect)),
            ["lost-protection:GET /a", "rejections-gone:GET /b"]
        );
    }

    #[test]
    fn a_dropped_token_check_is_named_and_only_new_endpoints_are_cut() {
        let change = json!({"kind": "changed", "subject": "endpoint GET /a", "details": ["\u{fc}".repeat(500)]});
        let mut changes = vec![
            json!({"kind": "added", "subject": "endpoint GET /b", "endpoint": "GET /b", "details": []});
            3
        ];
        changes.extend(vec![change; 13]);
        let diff = json!({
            "fleet": "", "from": 1, "to": 0, "endpoints_added": 0, "endpoints_changed": 9, "endpoints_removed": 0,
            "changes": changes, "unified": "", "consequences": vec![json!({"kind": "lost-protection", "description": "GET /a loses a check"}); 13], "certificate_warnings": ["it expired"],
        });
        let diff = serde_json::from_value(diff).expect("a diff");
        let lost: Vec<_> = consequence_lines(&diff)
            .into_iter()
            .map(|it| it.1)
            .collect();
        assert_eq!(lost[0], "it expired.");
        assert_eq!(lost[1..], ["GET /a loses a check."; 13]);
        let lines = change_lines(&diff);
        assert_eq!(lines[0].1.chars().count(), MAX_DETAIL_CHARS + 1);
        assert_eq!(lines[13].1, "And 3 others.");
    }
}
