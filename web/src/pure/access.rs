//! The texts and request bodies of the access pages: API keys, revocations and limited clients.

use krakend_api::{AccessStatus, ApiKeyImportResult, ApiKeyStatus, ImportedApiKey};
use serde_json::Value;

use super::format;

const MAX_NAMED_NODES: usize = 5;
/// A shorter cell is probably a header or a part of a name, and would be a guessable key.
const MIN_PASTED_KEY_CHARS: usize = 16;

/// Splits roles that are separated by commas or spaces.
#[must_use]
pub fn parse_roles(text: &str) -> Vec<String> {
    let roles = text.split(|it: char| it == ',' || it.is_whitespace());
    roles.filter(|it| !it.is_empty()).map(Into::into).collect()
}

/// Reads pasted keys: a JSON list as the API takes it, or lines of a name, a key and roles. No message quotes a key.
///
/// # Errors
/// Names the line or the entry that cannot be read.
pub fn parse_import(text: &str) -> Result<Vec<ImportedApiKey>, String> {
    let text = text.trim_start_matches('\u{feff}').trim();
    if text.is_empty() {
        return Err("Paste at least one key.".into());
    }
    if text.starts_with(['[', '{']) {
        return parse_json_import(text);
    }
    let lines = text.lines().enumerate();
    let rows = lines.map(|(index, line)| (index + 1, split_row(line)));
    rows.filter(|(_, cells)| !cells.is_empty() && !is_header(cells))
        .map(|(number, cells)| match &cells[..] {
            [_, key, ..] if key.len() < MIN_PASTED_KEY_CHARS || key.contains(' ') => Err(format!(
                "The second column of line {number} is no key: it needs {MIN_PASTED_KEY_CHARS} characters without spaces. Remove a header line, or paste shorter keys as JSON."
            )),
            [name, key, roles @ ..] => Ok(ImportedApiKey {
                name: name.clone(),
                key: Some(key.clone()),
                roles: parse_roles(&roles.join(",")),
                ..ImportedApiKey::default()
            }),
            _ => Err(format!("Line {number} needs a name and a key.")),
        })
        .collect()
}

/// Spaces separate columns only in a line without another separator.
fn split_row(line: &str) -> Vec<String> {
    let separator = ['\t', ';', ','].into_iter().find(|it| line.contains(*it));
    let cells = line
        .split(separator.unwrap_or(' '))
        .map(|it| it.trim().trim_matches('"'));
    let cells =
        cells.filter(|it| !it.is_empty() || (separator.is_some() && !line.trim().is_empty()));
    cells.map(Into::into).collect()
}

fn is_header(cells: &[String]) -> bool {
    matches!(cells, [name, key, ..] if name.eq_ignore_ascii_case("name") && key.eq_ignore_ascii_case("key"))
}

fn parse_json_import(text: &str) -> Result<Vec<ImportedApiKey>, String> {
    let root: Value = serde_json::from_str(text)
        .map_err(|error| format!("This is not valid JSON, from line {}.", error.line()))?;
    let Value::Array(entries) = root else {
        return Err(
            "Paste a list. To import from a configuration, use the command below.".to_owned(),
        );
    };
    let parse = |(index, entry): (usize, Value)| {
        serde_json::from_value(entry).map_err(|_| {
            format!(
                "Entry {} needs \"name\" and \"key\", and may have \"roles\" and \"ttl_s\".",
                index + 1
            )
        })
    };
    entries.into_iter().enumerate().map(parse).collect()
}

#[must_use]
pub fn describe_import(result: &ApiKeyImportResult) -> String {
    let mut text = format!("Imported {}.", format::count(result.imported.into(), "key"));
    if result.skipped > 0 {
        text += &format!(" Skipped {} that the fleet has already.", result.skipped);
    }
    if !result.ended.is_empty() {
        text += &format!(" Still revoked or expired: {}.", result.ended.join(", "));
    }
    text
}

/// Returns a key's label and the class of its tag.
#[must_use]
pub fn status_tag(status: ApiKeyStatus) -> (&'static str, &'static str) {
    match status {
        ApiKeyStatus::Active => ("active", "tag ok"),
        ApiKeyStatus::Replaced => ("replaced", "tag warn"),
        ApiKeyStatus::Expired => ("expired", "tag"),
        ApiKeyStatus::Revoked => ("revoked", "tag bad"),
    }
}

/// Says which nodes have the fleet's newest change.
#[must_use]
pub fn describe_confirmations(status: &AccessStatus) -> String {
    let missing = [&status.pending[..], &status.departed].concat();
    let total = status.confirmed + missing.len() as u32;
    if total == 0 {
        return "This fleet has no nodes yet.".into();
    }
    if missing.is_empty() {
        return format!("Every change is confirmed by {}.", format::nodes(total));
    }
    let named = missing.iter().take(MAX_NAMED_NODES);
    let mut reasons: Vec<_> = named
        .map(|it| format!("{} {}", it.node_name, it.reason.description()))
        .collect();
    if let Some(more @ 1..) = missing.len().checked_sub(MAX_NAMED_NODES) {
        reasons.push(format!("and {more} more"));
    }
    format!(
        "{} of {} did not confirm the last change: {}.",
        missing.len(),
        format::nodes(total),
        reasons.join(", ")
    )
}

#[cfg(test)]
mod tests {
    use krakend_api::{AccessPendingNode, AccessPendingReason};

    use super::*;

    #[test]
    fn pasted_keys_are_read_as_people_save_them() {
        for text in [
            "acme a-long-s3cret-key gold user",
            "\u{feff}Name,Key,Roles\r\n\"acme\",\"a-long-s3cret-key\",\"gold,user\"\r\n\r\n",
            "acme;a-long-s3cret-key;gold user",
            "acme\ta-long-s3cret-key\tgold, user",
            r#"[{"name": "acme", "key": "a-long-s3cret-key", "roles": ["gold", "user"]}]"#,
        ] {
            let keys = parse_import(text).expect(text);
            let [key] = &keys[..] else { panic!("{text}") };
            assert_eq!(
                (&*key.name, key.key.as_deref(), key.roles.join("+")),
                ("acme", Some("a-long-s3cret-key"), "gold+user".into()),
                "{text}"
            );
        }
    }

    #[test]
    fn an_unreadable_import_is_explained_without_quoting_a_key() {
        for (text, cause) in [
            ("a a-long-s3cret-key\n\na-long-s3cret-key", "Line 3"),
            ("Globex Inc a-long-s3cret-key gold", "line 1 is no key"),
            ("client,secret,plan", "line 1 is no key"),
            (
                r#"[{"name": "a", "roles": "a-long-s3cret-key"}]"#,
                "Entry 1",
            ),
            (r#"{"keys": "a-long-s3cret-key"}"#, "Paste a list"),
            ("[\"a-long-s3cret-key", "not valid JSON"),
            (" ", "at least one"),
        ] {
            let error = parse_import(text).err().expect(text);
            assert!(
                error.contains(cause) && !error.contains("a-long-s3cret-key"),
                "{error}"
            );
        }
    }

    #[test]
    fn nodes_that_lack_the_last_change_are_named() {
        let mut status = AccessStatus {
            revision: 4,
            confirmed: 2,
            pending: Vec::new(),
            departed: Vec::new(),
        };
        assert_eq!(
            describe_confirmations(&status),
            "Every change is confirmed by 2 nodes."
        );
        status.pending.push(AccessPendingNode {
            node_id: "3f20".into(),
            node_name: "gw-3".into(),
            reason: AccessPendingReason::Unreachable,
        });
        assert_eq!(
            describe_confirmations(&status),
            "1 of 3 nodes did not confirm the last change: gw-3 is unreachable."
        );
    }
}
