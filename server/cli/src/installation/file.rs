//! Reads an installation's file and resolves its references to secrets.

use std::{fs::DirBuilder, os::unix::fs::DirBuilderExt as _, path::Path};

use anyhow::{Context as _, bail, ensure};
use krakend_api as api;
use krakend_document::ConfigFormat;
use serde_json::Value;

use crate::{data_file::quote_long_integers, input::read_file, output::write_to};

pub type Variables<'a> = &'a dyn Fn(&str) -> Option<String>;

/// Loads the file. A reference without a value stays in place, because `diff` needs none.
pub fn load(path: &Path, variables: Variables<'_>) -> anyhow::Result<api::Installation> {
    let load = || {
        let mut installation = parse(&krakend_settings::decode(&read_file(path)?)?)?;
        let dir = path.parent().unwrap_or(Path::new(""));
        for field in installation.secrets_mut() {
            let place = field.path.join(".");
            if let Some(value) = resolve(&field, dir, variables).context(place)? {
                *field.value = value;
            }
        }
        anyhow::Ok(installation)
    };
    load().with_context(|| format!("{} is unusable, so nothing was changed", path.display()))
}

/// The manager would keep the stored secret, although the job may have been meant to replace it.
pub fn ensure_resolved(installation: &mut api::Installation) -> anyhow::Result<()> {
    let fields = installation.secrets_mut().into_iter();
    let missing = fields.filter(|field| field.reference().is_some());
    let missing =
        Vec::from_iter(missing.map(|field| format!("{} of {}", field.value, field.path.join("."))));
    ensure!(
        missing.is_empty(),
        "nothing was changed, because these secrets are missing or empty: {}. Set them; `dump --secrets-dir` writes the stored ones",
        missing.join(", ")
    );
    Ok(())
}

fn parse(text: &str) -> anyhow::Result<api::Installation> {
    let text = &quote_long_integers(text);
    // Only this untyped form notices a key that occurs twice.
    let untyped: serde_yaml_ng::Value = serde_yaml_ng::from_str(text)?;
    // With --prune, the output of a failed command must not delete everything.
    ensure!(
        !untyped.is_null(),
        "it is empty; `dump` prints the current installation"
    );
    let mut merged = untyped.clone();
    merged.apply_merge()?;
    reject_empty_teams(&merged)?;
    if merged != untyped {
        // `apply_merge` misses a merge within a merged mapping.
        let resolved = ConfigFormat::Yaml.parse(text)?;
        return Ok(serde_yaml_ng::from_str(&serde_yaml_ng::to_string(
            &resolved,
        )?)?);
    }
    // The original text gives errors their line numbers.
    Ok(serde_yaml_ng::from_str(text)?)
}

/// A template that yields no team must not give access to the whole fleet.
fn reject_empty_teams(file: &serde_yaml_ng::Value) -> anyhow::Result<()> {
    for (name, rule) in file["sign_in_rules"].as_mapping().into_iter().flatten() {
        ensure!(
            !rule.get("team").is_some_and(serde_yaml_ng::Value::is_null),
            "sign_in_rules.{}: `team` is empty: name a team, or leave it out for whole fleets",
            name.as_str().unwrap_or_default()
        );
    }
    Ok(())
}

fn resolve(
    field: &api::SecretField<'_>,
    dir: &Path,
    variables: Variables<'_>,
) -> anyhow::Result<Option<String>> {
    let value = match field.reference().map(|reference| reference.split_once(':')) {
        Some(Some(("env", name))) => variables(name),
        Some(Some(("file", name))) => {
            let path = dir.join(name);
            match krakend_settings::read_text(&path) {
                Err(error) if error.kind() == std::io::ErrorKind::NotFound => None,
                text => Some(text.with_context(|| format!("reading {}", path.display()))?),
            }
        }
        None if field.may_be_literal && !field.value.contains("${") => return Ok(None),
        _ => bail!("a secret is a reference as a whole: write ${{env:NAME}} or ${{file:PATH}}"),
    };
    // CI systems set the variable of a secret that a job may not see to the empty text.
    Ok(value
        .map(|value| value.trim().to_owned())
        .filter(|value| !value.is_empty()))
}

/// Writes each secret to a file in `dir`, and makes `document` refer to those files from the
/// directory of `dump_file`.
pub fn store_secrets(
    document: &mut Value,
    mut with_secrets: api::Installation,
    dir: &Path,
    dump_file: Option<&Path>,
) -> anyhow::Result<()> {
    let created = DirBuilder::new().recursive(true).mode(0o700).create(dir);
    created.with_context(|| format!("creating {}", dir.display()))?;
    let dir = std::path::absolute(dir)?;
    let base = std::path::absolute(dump_file.unwrap_or(Path::new("dump")))?;
    let referenced_dir = base
        .parent()
        .and_then(|base| dir.strip_prefix(base).ok())
        .unwrap_or(&dir);
    for field in with_secrets.secrets_mut() {
        let mut keys = field.path.iter();
        let reference = keys.try_fold(&mut *document, |value, key| value.get_mut(key));
        let reference =
            reference.context("the installation changed during the dump: run it again")?;
        let name: Vec<_> = field
            .path
            .iter()
            .map(|key| key.replace('/', "%2F"))
            .collect();
        let name = name.join(".");
        write_to(Some(&dir.join(&name)), field.value.as_bytes())?;
        *reference = format!("${{file:{}}}", referenced_dir.join(name).display()).into();
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn load_text(text: &str) -> anyhow::Result<api::Installation> {
        let dir = tempfile::tempdir()?;
        std::fs::write(dir.path().join("key"), "from a file\r\n")?;
        std::fs::write(dir.path().join("installation.yml"), text)?;
        let variables = |name: &str| match name {
            "URL" => Some("https://hooks.example.com/secret".into()),
            "HIDDEN" => Some(String::new()),
            _ => None,
        };
        load(&dir.path().join("installation.yml"), &variables)
    }

    #[test]
    fn references_are_resolved_and_one_without_a_value_stays() {
        let text = "\u{feff}fleets:\r\n  staging:\r\n  shop: {policy: {canary: 1}}\r\ndestinations:\r\n  team:\r\n    url: ${env:URL}\r\n    key: ${file:key}\r\n    authorization: ${env:HIDDEN}\r\n";
        let installation = load_text(text).expect("a file");
        let team = &installation.destinations["team"];
        assert_eq!(
            team.url.as_deref(),
            Some("https://hooks.example.com/secret")
        );
        assert_eq!(team.key.as_deref(), Some("from a file"));
        assert_eq!(team.authorization.as_deref(), Some("${env:HIDDEN}"));
        assert_eq!(installation.fleets.len(), 2);
    }

    #[test]
    fn a_secret_without_a_value_is_not_applied() {
        let resolve = |name: &str| {
            let text = format!("destinations: {{team: {{url: '${{env:{name}}}'}}}}");
            ensure_resolved(&mut load_text(&text).expect("a file"))
        };
        resolve("URL").expect("resolved");
        let error = resolve("HIDDEN").expect_err("empty").to_string();
        assert!(
            error.contains("${env:HIDDEN} of destinations.team.url"),
            "{error}"
        );
    }

    #[test]
    fn a_fleet_can_take_over_the_keys_of_another() {
        let text = "fleets:\n  a: &common {policy: {canary: 1}}\n  c: &own {<<: *common, gateway: embedded}\n  b: {<<: *own}\n";
        let fleets = load_text(text).expect("a file").fleets;
        assert!(fleets["b"].policy.is_some() && fleets["b"].policy == fleets["a"].policy);
    }

    #[test]
    fn an_unquoted_google_account_retains_its_digits() {
        let text = "sign_in_rules:\n  a: {provider: google, role: admin, claims: {sub: 108204268033311374519}}\n";
        let rules = load_text(text).expect("a file").sign_in_rules;
        assert_eq!(rules["a"].claims["sub"], "108204268033311374519");
    }

    #[test]
    fn a_faulty_file_is_rejected_with_the_place_and_without_its_secret() {
        for (text, expected) in [
            ("# nothing\n", "it is empty"),
            (
                "sign_in_rules: {a: {provider: b, claims: {}, fleets: []}}",
                "`fleets` is empty",
            ),
            (
                "sign_in_rules: {a: {provider: b, claims: {}, team: }}",
                "`team` is empty",
            ),
            ("fleets:\n  a: {}\n  a: {}\n", "duplicate entry"),
            ("fleets:\n  a:\n    polcy: {}\n", "line 3"),
            (
                "destinations: {team: {key: hunter2}}",
                "destinations.team.key: a secret is a reference",
            ),
            (
                "destinations: {team: {url: 'https://a/${env:hunter2}'}}",
                "as a whole",
            ),
        ] {
            let error = format!("{:#}", load_text(text).err().expect(text));
            assert!(
                error.contains(expected) && !error.contains("hunter2"),
                "{error}"
            );
        }
    }
}
