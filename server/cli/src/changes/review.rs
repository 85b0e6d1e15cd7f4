//! `queue show`: all that a second person needs to approve or reject a change.

use krakend_api::{self as api, PublicationStatus};
use serde_json::{Value, json};

use super::{ChangeId, follow::status_line};
use crate::{
    client::ApiClient,
    configuration::{change_heading, consequence_lines, format_counts},
    hint::fleet_flag,
    output::OutputFormat,
    tables::format_labelled,
};

pub async fn show(
    client: &ApiClient,
    fleet: &str,
    id: ChangeId,
    output: OutputFormat,
) -> anyhow::Result<()> {
    let review: api::ChangeReview = client.get(&id.path(fleet, "/review?context=5")).await?;
    let mut printed = Value::Null;
    if output != OutputFormat::Table {
        printed = client.get(&id.released_path(fleet, "")).await?;
        printed["review"] = json!(review);
    }
    output.print(&printed, |_| format_review(&review))
}

fn format_review(review: &api::ChangeReview) -> String {
    let change = &review.change;
    let mut sections = vec![format_facts(change)];
    match &review.diff {
        Some(diff) => {
            sections.push(format_changes(diff));
            let files = diff.files.iter().map(|file| file.unified.as_str());
            let lines = String::from_iter([diff.unified.as_str()].into_iter().chain(files));
            sections.push(lines.trim_end().to_owned());
        }
        None if matches!(
            change.action,
            api::ChangeAction::Gateway | api::ChangeAction::Restart
        ) => {}
        None => sections.push("its content is no longer stored".into()),
    }
    if change.status == PublicationStatus::AwaitingApproval {
        let target = format!("{}{}", change.id, fleet_flag(&change.fleet));
        sections.push(match &review.approval_refusal {
            Some(refusal) => format!("you cannot approve it, because {refusal}"),
            None => format!(
                "decide with `queue approve {target}` or `queue reject {target} --reason TEXT`"
            ),
        });
    }
    sections.retain(|section| !section.is_empty());
    crate::tables::without_control_characters(&sections.join("\n\n"))
}

fn format_facts(change: &api::Change) -> String {
    let one_line = |text: &str| Some(text.replace('\n', " ")).filter(|text| !text.is_empty());
    let rows = [
        ("fleet", Some(change.fleet.clone())),
        ("action", Some(change.summary.clone())),
        (
            "author",
            Some(format!("{} at {}", change.author, change.submitted_at)),
        ),
        ("commit", change.commit.clone()),
        ("promoted from", change.promoted_from.clone()),
        ("message", one_line(&change.message)),
        ("expects", one_line(&change.expected.join(", "))),
        ("urgent", change.urgent.as_deref().and_then(one_line)),
        (
            "override",
            change
                .is_overridden
                .then(|| "an admin has overridden the policy".into()),
        ),
        ("approved by", change.approved_by.clone()),
    ];
    let known = rows
        .into_iter()
        .filter_map(|(label, text)| Some((label, text?)));
    let status = status_line(
        &change.description,
        change.position,
        change.waits_for.as_deref(),
    );
    format!("{status}\n{}", format_labelled(known))
}

/// Nothing is cut, because any entry may be the one that matters.
fn format_changes(diff: &api::ConfigurationDiff) -> String {
    let mut lines = vec![format!(
        "compared with v{}: {}",
        diff.from,
        format_counts(diff)
    )];
    lines.extend(consequence_lines(diff));
    for change in &diff.changes {
        let note = match &change.protection {
            Some(protection) if change.kind != api::ChangeKind::Removed => {
                format!(" ({protection})")
            }
            _ => String::new(),
        };
        lines.push(format!("{}{note}", change_heading(change)));
        lines.extend(
            change
                .details
                .iter()
                .map(|detail| format!("    {}", detail.replace('\n', " "))),
        );
    }
    lines.join("\n")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_review_lists_every_endpoint_with_its_protection_or_its_traffic() {
        let endpoint = |kind: &str, path: String, access: &[&str]| {
            json!({
                "kind": kind, "subject": format!("endpoint GET {path}"), "method": "GET", "endpoint": path,
                "details": [], "protection": {"access": access, "limits": []},
            })
        };
        let mut changes = Vec::from_iter(
            (0..30).map(|index| endpoint("added", format!("/{index}"), &["auth/validator"])),
        );
        changes.push(endpoint("added", "/open".into(), &[]));
        let mut removed = endpoint("removed", "/old".into(), &[]);
        removed["requests"] = 1234.into();
        changes.push(removed);
        let review = json!({
            "change": {
                "id": "p3", "fleet": "shop", "action": "publish", "summary": "replace the part of the platform",
                "message": "fine\u{1b}[2K\napproved by maria", "author": "ci", "commit": "9fceb02d", "expected": [],
                "is_overridden": false, "submitted_at": "noon", "status": "awaiting_approval", "status_since": "noon",
                "description": "change p3 of the platform awaits approval", "is_barred": false,
            },
            "diff": {
                "fleet": "shop", "from": 4, "to": 0, "endpoints_added": 31, "endpoints_changed": 0, "endpoints_removed": 1,
                "changes": changes, "unified": "+  \"input_headers\": [\"*\"]\n",
            },
        });
        let text = format_review(&serde_json::from_value(review).expect("a review"));
        for line in [
            "commit      9fceb02d",
            "message     fine\u{fffd}[2K approved by maria",
            "+ endpoint GET /29 (protected by auth/validator)",
            "+ endpoint GET /open (OPEN: no access check)",
            "- endpoint GET /old (1234 requests in the last day)",
            "+  \"input_headers\": [\"*\"]",
        ] {
            assert!(
                text.lines().any(|printed| printed == line),
                "{line} is not in {text}"
            );
        }
    }
}
