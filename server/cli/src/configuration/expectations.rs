//! Findings that a publisher declares as expected: reads the `expect` file of a published directory, and reports changes that are
//! not declared.

use std::collections::BTreeSet;
use std::path::Path;

use krakend_api as api;

use super::files::read_limited_text;
use crate::hint::shell_quote;

const FILES: [&str; 2] = ["expect", "expect.txt"];
/// The maximum number of undeclared changes that are listed.
const MAX_LISTED: usize = 20;

/// Reads a directory's `expect` file: one `FINDING[:ENDPOINT]` per line, with comments after `#`. A pasted `--expect` flag is
/// accepted too.
pub fn read_from_directory(path: &Path) -> anyhow::Result<Vec<String>> {
    let mut expectations = Vec::new();
    for file in FILES
        .map(|it| path.join(it))
        .iter()
        .filter(|it| it.is_file())
    {
        let text = read_limited_text(file)?;
        let lines = text
            .lines()
            .map(|it| it.split('#').next().unwrap_or_default().trim());
        expectations.extend(
            lines
                .filter(|it| !it.is_empty())
                .map(|it| {
                    it.trim_start_matches("--expect")
                        .trim_start_matches([' ', '='])
                })
                .map(|it| it.trim_matches(['\'', '"']).to_owned()),
        );
    }
    Ok(expectations)
}

/// Whether the `--expect` value `declared` matches `candidate`, a finding that the diff predicts (`finding` or
/// `finding:METHOD /path`). `declared` may omit the method or the path, or end its path with `*`.
pub fn covers(declared: &str, candidate: &str) -> bool {
    fn parts(text: &str) -> (String, String, &str) {
        let (heading, path) = text.split_at(text.find('/').unwrap_or(text.len()));
        let (finding, method) = heading.split_once(':').unwrap_or((heading, ""));
        let finding = finding.trim().to_ascii_lowercase().replace('_', "-");
        (
            finding,
            method.trim().trim_end_matches(':').to_ascii_uppercase(),
            path.trim(),
        )
    }
    let (declared, candidate) = (parts(declared), parts(candidate));
    let is_same_path = match declared.2.strip_suffix('*') {
        Some(prefix) => candidate.2.starts_with(prefix),
        None => declared.2.is_empty() || declared.2 == candidate.2,
    };
    declared.0 == candidate.0
        && is_same_path
        && (declared.1.is_empty() || declared.1 == candidate.1)
}

/// Like [`covers`], but a `client-errors` declaration with a path also covers that endpoint's removal, because its 404s are
/// reported as client errors, and `lost-protection` covers `rejections-gone`.
fn covers_or_implies(declared: &str, candidate: &str) -> bool {
    let removed = candidate.strip_prefix("removed:");
    let as_reported = removed.filter(|_| declared.contains('/'));
    let gone = candidate.strip_prefix("rejections-gone");
    covers(declared, candidate)
        || gone.is_some_and(|endpoint| covers(declared, &format!("lost-protection{endpoint}")))
        || as_reported.is_some_and(|it| covers(declared, &format!("client-errors:{it}")))
}

/// Lists the undeclared losses, and the changes that a staged rollout would treat as faults, each with the flag that declares it.
pub fn format_undeclared(diff: &api::ConfigurationDiff, declared: &[String]) -> Option<String> {
    let mut remaining = Vec::from_iter(diff.consequences.iter().filter_map(|loss| {
        Some(api::DeclarableChange {
            expect: loss.expect.clone()?,
            description: loss.description.clone(),
        })
    }));
    let losses = BTreeSet::from_iter(remaining.iter().map(|loss| loss.expect.clone()));
    let is_a_loss = |change: &api::DeclarableChange| {
        let endpoint = change.expect.strip_prefix("rejections-gone");
        endpoint.is_some_and(|endpoint| losses.contains(&format!("lost-protection{endpoint}")))
    };
    remaining.extend(
        diff.declarable
            .iter()
            .filter(|change| !is_a_loss(change))
            .cloned(),
    );
    remaining.retain(|change| {
        !declared
            .iter()
            .any(|known| covers_or_implies(known, &change.expect))
    });
    let listed = remaining.iter().take(MAX_LISTED);
    let mut lines: Vec<_> = listed
        .map(|it| format!("  {}: --expect {}", it.description, shell_quote(&it.expect)))
        .collect();
    lines.extend(
        (remaining.len() > MAX_LISTED)
            .then(|| format!("  and {} more", remaining.len() - MAX_LISTED)),
    );
    let heading = "these changes can be refused, or fail a staged rollout; declare those that you intend, by flag or in the directory's file `expect`:";
    (!remaining.is_empty()).then(|| format!("{heading}\n{}", lines.join("\n")))
}

/// Returns the declarations that match no change. A stale declaration left in a repository would hide a later mistake.
pub fn unmatched<'d>(diff: &api::ConfigurationDiff, declared: &'d [String]) -> Vec<&'d str> {
    let changed = diff
        .changes
        .iter()
        .filter_map(|it| Some((it.method.as_ref()?, it.endpoint.as_ref()?)));
    let changed: Vec<_> = changed.collect();
    let is_matched = |declared: &str| {
        let finding = declared.split(':').next().unwrap_or_default();
        // A diff does not list all candidates for the other kinds of finding, so any change to their endpoint counts as a match.
        let is_unlisted = ![
            "removed",
            "rejections-gone",
            "lost-protection",
            "lost-input",
        ]
        .iter()
        .any(|it| covers(finding, it));
        let losses = diff.consequences.iter().flat_map(|loss| &loss.expect);
        let mut candidates = diff
            .declarable
            .iter()
            .map(|change| &change.expect)
            .chain(losses);
        candidates.any(|candidate| covers(declared, candidate))
            || (is_unlisted && !declared.contains('/'))
            || (is_unlisted
                && changed
                    .iter()
                    .any(|(method, path)| covers(declared, &format!("{finding}:{method} {path}"))))
    };
    declared
        .iter()
        .map(String::as_str)
        .filter(|it| !is_matched(it))
        .collect()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_file_from_windows_with_comments_is_read() {
        let dir = tempfile::tempdir().expect("a directory");
        let text =
            "\u{feff}# why\r\nremoved:/old # moved\r\n\r\n--expect 'client-errors:GET /a'\r\n";
        std::fs::write(dir.path().join("expect"), text).expect("written");
        let read = read_from_directory(dir.path()).expect("read");
        assert_eq!(read, ["removed:/old", "client-errors:GET /a"]);
    }

    #[test]
    fn undeclared_changes_and_stale_declarations_are_named() {
        let diff = json!({
            "fleet": "edge", "from": 1, "to": 2, "endpoints_added": 0, "endpoints_changed": 0,
            "endpoints_removed": 2, "changes": [], "unified": "", "declarable": [
                {"expect": "removed:GET /old", "description": "GET /old is removed"},
                {"expect": "removed:GET /orders", "description": "GET /orders is removed"},
            ],
        });
        let diff = serde_json::from_value(diff).expect("a diff");
        let declared = [
            "removed:/old".to_owned(),
            "rejections-gone:/admin".to_owned(),
        ];
        let text = format_undeclared(&diff, &declared).expect("one is left");
        assert!(
            text.ends_with(":\n  GET /orders is removed: --expect 'removed:GET /orders'"),
            "{text}"
        );
        assert_eq!(unmatched(&diff, &declared), ["rejections-gone:/admin"]);
        for (declared, is_excused) in [
            ("Removed:/o*", true),
            ("client-errors:/o*", true),
            ("client-errors", false),
        ] {
            let text = format_undeclared(&diff, &[declared.to_owned()]);
            assert_eq!(text.is_none(), is_excused, "{declared}");
        }
    }

    #[test]
    fn a_loss_is_listed_with_the_flag_that_a_policy_accepts() {
        let diff = json!({
            "fleet": "edge", "from": 1, "to": 2, "endpoints_added": 0, "endpoints_changed": 1,
            "endpoints_removed": 0, "changes": [], "unified": "",
            "declarable": [{"expect": "rejections-gone:GET /a", "description": "GET /a loses a check"}],
            "consequences": [{"kind": "lost-protection", "expect": "lost-protection:GET /a", "description": "GET /a is open"}],
        });
        let diff = serde_json::from_value(diff).expect("a diff");
        let text = format_undeclared(&diff, &[]).expect("a loss");
        assert!(
            text.ends_with(":\n  GET /a is open: --expect 'lost-protection:GET /a'"),
            "{text}"
        );
        assert_eq!(
            format_undeclared(&diff, &["lost-protection:/a".into()]),
            None
        );
    }
}
