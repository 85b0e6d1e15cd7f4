//! `api-keys import`: reads existing keys, and sends only their hashes. No message quotes the file.

use std::collections::HashMap;
use std::{path::Path, time::Duration};

use anyhow::{Context as _, anyhow, bail, ensure};
use krakend_api as api;
use serde_json::Value;
use sha2::{Digest as _, Sha256};

use super::{ChangeArgs, key_table};
use crate::{
    api_path::fleet_path,
    client::{ApiClient, ApiRequest},
    data_file,
    fleet_lookup::find_fleet,
    input::read_file,
    old_manager,
    output::OutputFormat,
    tables::plural,
};

/// The limit for one request in release 0.4.0.
const PREVIOUS_BATCH_SIZE: usize = 1_000;
const IMPORT_TIMEOUT: Duration = Duration::from_secs(120);

pub(super) async fn run(
    client: &ApiClient,
    output: OutputFormat,
    file: &Path,
    ttl_s: Option<u64>,
    change: &ChangeArgs,
) -> anyhow::Result<()> {
    let text = krakend_settings::decode(&read_file(file)?).map_err(anyhow::Error::from);
    let is_csv = file
        .extension()
        .is_some_and(|extension| extension.eq_ignore_ascii_case("csv"));
    let keys = text
        .and_then(|text| {
            if is_csv {
                parse_keys(&key_table::parse(&text)?, ttl_s)
            } else {
                parse(&text, ttl_s)
            }
        })
        .with_context(|| format!("reading {}", file.display()))?;
    let mut total = api::ApiKeyImportResult::default();
    let mut batch_size = api::ApiKeyImportRequest::MAX_KEYS;
    if keys.len() > PREVIOUS_BATCH_SIZE && old_manager::is_previous_release(client).await {
        batch_size = PREVIOUS_BATCH_SIZE;
    }
    for (index, batch) in keys.chunks(batch_size).enumerate() {
        let body = serde_json::json!({ "keys": batch });
        let mut request = ApiRequest::post(fleet_path(&change.fleet, "/api-key-imports"), &body);
        request.timeout = IMPORT_TIMEOUT;
        request
            .headers
            .push(("x-request-timeout-ms", "60000".into()));
        let result = change.send(client, request).await;
        let result: api::ApiKeyImportResult = match index * batch_size {
0 => result?,
            done => result.with_context(|| format!("the first {done} keys are imported, and a second import skips them; counting from there"))?,
        };
        total.imported += result.imported;
        total.skipped += result.skipped;
        total.ended.extend(result.ended);
        total.revision = result.revision;
    }
    let mut text = format!(
        "imported {} into fleet {}",
        plural(total.imported, "API key"),
        change.fleet
    );
    if total.skipped > 0 {
        text += &format!(
            ", and skipped {} that it has already, with their roles and expiry unchanged",
            total.skipped
        );
    }
    if !total.ended.is_empty() {
        text += &format!(
            "\nthese stay revoked or expired: {}",
            total.ended.join(", ")
        );
    }
    // The keys are stored, so a failed lookup must not fail the command.
    if let Ok(fleet) = find_fleet(client, &change.fleet).await
        && runs_krakend(&fleet)
    {
        krakend_log::print_stderr!(
            "warning: these keys have no effect on KrakenD, for which fleet {0} is set up: switch it with `fleets gateway embedded --fleet {0}`",
            fleet.name
        );
    }
    change
        .finish((client, output), &total, total.revision, text)
        .await
}

/// Only the embedded gateway knows the keys that the group manages.
fn runs_krakend(fleet: &api::Fleet) -> bool {
    if fleet.running_gateways.is_empty() {
        return fleet.gateway == Some(api::GatewayKind::Krakend);
    }
    fleet.running_gateways.contains(&api::GatewayKind::Krakend)
}

fn parse(text: &str, ttl_s: Option<u64>) -> anyhow::Result<Vec<api::ImportedApiKey>> {
    let root = data_file::parse(text).map_err(|error| {
        anyhow!(
            "from line {}, it is neither JSON nor YAML, repeats a field, or has a second document",
            error.line
        )
    })?;
    parse_keys(&root, ttl_s)
}

fn parse_keys(root: &Value, ttl_s: Option<u64>) -> anyhow::Result<Vec<api::ImportedApiKey>> {
    let section = root
        .pointer("/extra_config/auth~1api-keys")
        .or(root.get("auth/api-keys"))
        .unwrap_or(root);
    let Some(entries) = section
        .as_array()
        .or(section["keys"].as_array())
        .filter(|it| !it.is_empty())
    else {
        bail!(
            "it has no keys: expected a configuration with auth/api-keys, or a list of {{name, key, roles}}"
        );
    };
    ensure!(
        has_only_fields(
            section,
            &[
                "keys",
                "hash",
                "salt",
                "strategy",
                "identifier",
                "propagate_role"
            ]
        ),
        "it has an unknown option beside \"keys\"; with a misspelt \"hash\", each hash would become a key"
    );
    let is_hashed = match (
        text_field(section, "hash")?.unwrap_or("plain"),
        text_field(section, "salt")?.unwrap_or_default(),
    ) {
        ("plain" | "", _) => false,
        ("sha256", "") => true,
        _ => bail!(
            "its keys are salted, or hashed with another function than sha256, and cannot be converted; they keep working in the configuration"
        ),
    };
    let (mut keys, mut digests_by_name) = (Vec::new(), HashMap::new());
    let mut ttls_by_digest = HashMap::new();
    for (index, entry) in entries.iter().enumerate() {
        let mut key = parse_key(entry, is_hashed).with_context(|| format!("key {}", index + 1))?;
        let first = digests_by_name
            .entry(key.name.clone())
            .or_insert(key.sha256.clone());
        ensure!(
            *first == key.sha256,
            "key {}: an earlier key has the same name",
            index + 1
        );
        key.ttl_s = key.ttl_s.or(ttl_s);
        ensure!(
            *ttls_by_digest
                .entry(key.sha256.clone())
                .or_insert(key.ttl_s)
                == key.ttl_s,
            "key {}: an earlier item has the same key with another \"ttl_s\": remove one",
            index + 1
        );
        keys.push(key);
    }
    Ok(keys)
}

/// A key without a name gets one from its description and its hash, which is the same in every import.
fn parse_key(entry: &Value, is_hashed: bool) -> anyhow::Result<api::ImportedApiKey> {
    let text = |name: &str| {
        entry[name]
            .as_str()
            .map(str::trim)
            .filter(|it| !it.is_empty())
    };
    ensure!(
        has_only_fields(entry, &["name", "key", "sha256", "roles", "ttl_s"]),
        "it has a field that would be ignored; the fields are name, key, sha256, roles and ttl_s"
    );
    for name in ["name", "key", "sha256"] {
        text_field(entry, name)?;
    }
    let sha256 = match (text("key"), text("sha256")) {
        (Some(key), None) if key.to_lowercase().starts_with("bearer ") => {
            bail!("write it without \"Bearer\"")
        }
        (Some(key), None) if krakend_redact::is_unfilled(key) => {
            bail!("it is a placeholder; import the file with its values filled in")
        }
        (Some(key), None) if !is_hashed => hex::encode(Sha256::digest(key)),
        (Some(digest), None) | (None, Some(digest)) => digest.to_lowercase(),
        _ => bail!("it needs either \"key\" or \"sha256\", as a string"),
    };
    let roles = match &entry["roles"] {
        Value::Null => Vec::new(),
        roles => serde_json::from_value(roles.clone())
            .ok()
            .context("\"roles\" must be a list of strings")?,
    };
    let description = text("@description")
        .or(text("@comment"))
        .unwrap_or_default();
    let words = description
        .split(|it: char| !it.is_ascii_alphanumeric())
        .filter(|it| !it.is_empty());
    let label = Some(words.collect::<Vec<_>>().join("-")).filter(|it| !it.is_empty());
    let generated = || {
        format!(
            "{:.40}-{}",
            label.as_deref().unwrap_or("imported"),
            hex::encode(&Sha256::digest(&sha256)[..6])
        )
    };
    Ok(api::ImportedApiKey {
        name: text("name").map_or_else(generated, Into::into),
        sha256: Some(sha256),
        roles,
        ttl_s: parse_ttl_field(&entry["ttl_s"])?,
        ..Default::default()
    })
}

/// A number is not converted, because YAML has already changed one such as `1e3` or `1.10`.
fn text_field<'v>(object: &'v Value, name: &str) -> anyhow::Result<Option<&'v str>> {
    match &object[name] {
        Value::Null => Ok(None),
        Value::String(text) => Ok(Some(text)),
        _ => bail!("{name:?} must be a string: put its value in quotes"),
    }
}

/// Accepts seconds as a number or as text, and a duration as `--ttl` takes it.
fn parse_ttl_field(value: &Value) -> anyhow::Result<Option<u64>> {
    let text = match value {
        Value::Null => return Ok(None),
        Value::String(text) => text.trim().to_owned(),
        other => other.to_string(),
    };
    let whole_seconds = text.strip_suffix(".0").unwrap_or(&text).parse().ok();
    match whole_seconds.or_else(|| super::parse_ttl(&text).ok()) {
        Some(seconds @ 1..) => Ok(Some(seconds)),
        _ => bail!(
            "\"ttl_s\" is no lifetime: write whole seconds such as 86400, or a duration such as 90d"
        ),
    }
}

/// Fields that are comments do not count.
fn has_only_fields(object: &Value, known: &[&str]) -> bool {
    let mut fields = object.as_object().into_iter().flat_map(|it| it.keys());
    fields.all(|field| data_file::is_comment(field) || known.contains(&field.as_str()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_nodes_decide_whether_a_fleet_runs_krakend_and_its_declaration_only_without_them() {
        use api::GatewayKind::{Embedded, Krakend};
        for (gateway, running_gateways, expected) in [
            (None, vec![], false),
            (Some(Krakend), vec![], true),
            (Some(Krakend), vec![Embedded], false),
            (None, vec![Krakend, Embedded], true),
        ] {
            let fleet = api::Fleet {
                gateway,
                running_gateways,
                ..api::Fleet::default()
            };
            assert_eq!(runs_krakend(&fleet), expected, "{fleet:?}");
        }
    }

    const ABC: &str = "ba7816bf8f01cfea414140de5dae2223b00361a396177a9cb410ff61f20015ad";

    #[test]
    fn a_configuration_and_a_list_give_the_same_hash_and_never_the_key() {
        let hashed = format!(
            r#"{{"hash": "sha256", "keys": [{{"key": "{}", "roles": ["a"], "name": "n"}}]}}"#,
            ABC.to_uppercase()
        );
        for (text, name) in [
            (
                r#"{"extra_config": {"auth/api-keys": {"keys": [{"key": "abc", "roles": ["a"], "@description": "ACME Inc."}]}}}"#,
                "ACME-Inc-",
            ),
            ("- key: abc\r\n  roles: [a]\r\n", "imported-"),
            (&hashed, "n"),
        ] {
            let key = parse(text, Some(9)).expect("keys").remove(0);
            assert!(
                key.name.starts_with(name) && key.key.is_none(),
                "{}",
                key.name
            );
            assert_eq!(
                (key.sha256.as_deref(), key.roles, key.ttl_s),
                (Some(ABC), vec!["a".into()], Some(9))
            );
        }
    }

    #[test]
    fn a_lifetime_is_understood_or_refused_and_never_dropped() {
        let ttl_s = |value: &str| {
            parse(&format!("- {{key: abc, ttl_s: {value}}}"), Some(9)).map(|keys| keys[0].ttl_s)
        };
        for value in ["86400", "' 86400'", "86400.0", "1d", "24h"] {
            assert_eq!(ttl_s(value).expect(value), Some(86_400), "{value}");
        }
        for value in ["0", "-1", "1.5", "''", "3M", "true", "[60]", "2027-01-01"] {
            let error = format!("{:#}", ttl_s(value).expect_err(value));
            assert!(error.starts_with("key 1: \"ttl_s\""), "{error}");
        }
    }

    #[test]
    fn an_unusable_file_is_explained_without_quoting_a_key() {
        for (text, cause) in [
            (
                r#"{"hash": "sha256", "salt": "s", "keys": [{"key": "s3cret"}]}"#,
                "salted",
            ),
            (
                r#"[{"key": "s3cret", "roles": "s3cret"}]"#,
                "key 1: \"roles\"",
            ),
            (
                r#"[{"key": "a", "name": "n"}, {"key": "s3cret", "name": "n"}]"#,
                "key 2: an earlier key",
            ),
            (r#"[{"key": "${secret:s3cret}"}]"#, "placeholder"),
            ("[{\"key\": \"s3cret\"", "neither JSON nor YAML"),
            (
                r#"[{"key": "s3cret", "enabled": false}]"#,
                "would be ignored",
            ),
            (
                r#"{"Hash": "sha256", "keys": [{"key": "s3cret"}]}"#,
                "unknown option",
            ),
            ("s3cret", "no keys"),
            (
                "{hash: [sha256], keys: [{key: s3cret}]}",
                "\"hash\" must be a string",
            ),
            (
                "{hash: sha256, salt: 7, keys: [{key: s3cret}]}",
                "\"salt\" must be a string",
            ),
            ("{$ref: hash.json, keys: [{key: s3cret}]}", "unknown option"),
            (
                "[{key: s3cret, name: 7}]",
                "key 1: \"name\" must be a string",
            ),
            (
                "[{key: s3cret}, {key: s3cret, ttl_s: 9}]",
                "another \"ttl_s\"",
            ),
            (
                r#"[{"key": "s3cret", "ttl_s": 9, "ttl_s": null}]"#,
                "repeats a field",
            ),
        ] {
            let error = format!("{:#}", parse(text, None).err().expect("an error"));
            assert!(
                error.contains(cause) && !error.contains("s3cret"),
                "{error}"
            );
        }
    }
}
