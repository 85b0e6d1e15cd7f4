//! A flexible configuration becomes one document, by the KrakenD of this machine or that of a node.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, bail, ensure};
use krakend_api as api;
use krakend_bundle::template::{RenderError, Template, Use};
use krakend_bundle::{Kind, inside};
use krakend_redact::{is_secret_name, may_name_secret};

use super::source::{listed, text_of};
use crate::{
    client::{ApiClient, Ask},
    commands::encode,
};

/// KrakenD's variables for the three directories, and the names that these mostly have.
const DIRECTORIES: [(&str, &str); 3] = [
    ("FC_SETTINGS", "settings"),
    ("FC_PARTIALS", "partials"),
    ("FC_TEMPLATES", "templates"),
];
/// Three nodes may be asked in turn.
const NODES_WITHIN: Duration = Duration::from_secs(90);

fn variable(name: &str) -> Option<String> {
    std::env::var(name).ok().filter(|it| !it.is_empty())
}

/// A document may hold `{{` for other reasons, such as Lua tables, so it takes a sign.
pub fn is_one(main: &str, text: &str, dir: &Path) -> bool {
    let has_parts = DIRECTORIES
        .iter()
        .any(|(_, usual)| dir.join(usual).is_dir());
    let is_no_json = serde_json::from_str::<serde::de::IgnoredAny>(text).is_err();
    let reads_variables = text.contains("{{ env ") || text.contains("{{env ");
    text.contains("{{")
        && (main.ends_with(".tmpl")
            || variable("FC_ENABLE").is_some()
            || has_parts
            || is_no_json
            || reads_variables)
}

/// The template with all that it may include.
pub fn gather(dir: &Path, main: &str) -> anyhow::Result<Template> {
    let mut names = vec![main.to_owned()];
    let mut found = Vec::new();
    for (name, usual) in DIRECTORIES {
        let below = match variable(name) {
            None => dir.join(usual).is_dir().then(|| usual.to_owned()),
            Some(path) => Some(within(dir, &path).with_context(|| {
                format!(
                    "{name} is {path}, which is no directory inside {}",
                    dir.display()
                )
            })?),
        };
        if let Some(below) = &below {
            names.extend(listed(dir, below)?);
        }
        found.push(below);
    }
    let files = names
        .into_iter()
        .map(|name| Ok((name.clone(), text_of(&dir.join(name))?)));
    let mut found = found.into_iter();
    Ok(Template {
        main: main.into(),
        settings: found.next().flatten(),
        partials: found.next().flatten(),
        templates: found.next().flatten(),
        files: files.collect::<anyhow::Result<_>>()?,
        environment: BTreeMap::new(),
    })
}

/// Relative to the directory, or to where the command runs.
fn within(dir: &Path, path: &str) -> Option<String> {
    inside(path).filter(|it| dir.join(it).is_dir()).or_else(|| {
        let (whole, dir) = (
            Path::new(path).canonicalize().ok()?,
            dir.canonicalize().ok()?,
        );
        inside(whole.strip_prefix(dir).ok()?.to_str()?)
    })
}

fn krakend() -> Option<PathBuf> {
    let path = std::env::var_os("PATH").unwrap_or_default();
    let mut on_path = std::env::split_paths(&path).map(|dir| dir.join("krakend"));
    on_path.find(|it| it.is_file())
}

/// Decides for each variable whether the nodes fill it in or it is known here. `known` has the value of this machine.
fn settle(
    template: &mut Template,
    known: impl Fn(&str) -> Option<String>,
    notes: &mut Vec<String>,
) -> anyhow::Result<()> {
    let uses = template.uses();
    ensure!(
        !uses.others,
        "the template reads variables whose names it computes (`env .name`, `expandenv`), so they cannot be left to the nodes: write `env \"NAME\"`, or ${{NAME}} with --variables"
    );
    let mut deferred = Vec::new();
    for (name, used) in &uses.named {
        let is_secret = is_secret_name(name) || may_name_secret(name);
        match (used, known(name)) {
            (Use::Printed(default), _) => {
                let kind = if is_secret && default.is_none() {
                    Kind::Secret
                } else {
                    Kind::Text
                };
                template.defer(name, kind, default.as_deref());
                deferred.push(name.as_str());
            }
            (Use::Computed, Some(_)) if is_secret_name(name) => bail!(
                "the template computes with the secret {name}, which would end up in the version: print it alone, as {{{{ env \"{name}\" }}}}, so that each node fills it in"
            ),
            (Use::Computed, Some(value)) => {
                notes.push(format!(
                    "the template computes with {name}, so its value here holds for all nodes"
                ));
                template.environment.insert(name.clone(), value);
            }
            (Use::Computed, None) => bail!(
                "the template computes with {name}, so it must be known when you publish: set it here, or use `--var {name}=VALUE` (or `--var {name}=` for none)"
            ),
        }
    }
    if !deferred.is_empty() {
        notes.push(format!("each node fills in: {}", deferred.join(", ")));
    }
    Ok(())
}

/// What KrakenD wrote; references are still marked.
pub async fn render(
    client: &ApiClient,
    fleet: &str,
    mut template: Template,
    values: &BTreeMap<String, String>,
    notes: &mut Vec<String>,
) -> anyhow::Result<String> {
    settle(
        &mut template,
        |name| values.get(name).cloned().or_else(|| variable(name)),
        notes,
    )?;
    let (text, by) = match krakend() {
        Some(program) => match template.render(&program).await {
            Ok(text) => (text, program.display().to_string()),
            Err(RenderError::NotRun(why)) => bail!(why),
            Err(RenderError::Refused(why)) => {
                bail!("KrakenD cannot render {}:\n{why}", template.main)
            }
        },
        None => {
            let path = format!("/v1/fleets/{}/render", encode(fleet));
            let ask = Ask {
                within: NODES_WITHIN,
                only_reads: true,
                ..Ask::post(path, &serde_json::to_value(&template)?)
            };
            let rendered: api::Rendered = serde_json::from_slice(&client.ask(ask).await?)?;
            (rendered.text, rendered.by)
        }
    };
    notes.push(format!(
        "{} was rendered by {by}; findings name lines of the result",
        template.main
    ));
    Ok(text)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn settled(text: &str, known: &[(&str, &str)]) -> anyhow::Result<BTreeMap<String, String>> {
        let mut template = Template {
            main: "m".into(),
            files: [("m".into(), text.into())].into(),
            ..Template::default()
        };
        let known = |name: &str| {
            known
                .iter()
                .find(|it| it.0 == name)
                .map(|it| it.1.to_owned())
        };
        settle(&mut template, known, &mut Vec::new())?;
        Ok(template.environment)
    }

    #[test]
    fn no_secret_of_the_publishing_machine_gets_into_a_version() {
        let known = [("DB_PASSWORD", "hunter2"), ("STAGE", "prod")];
        let environment =
            settled(r#"{{ env "DB_PASSWORD" }} {{ if env "STAGE" }}"#, &known).expect("settled");
        assert!(
            environment["DB_PASSWORD"].ends_with("{secret:DB_PASSWORD}")
                && environment["STAGE"] == "prod"
        );
        let refused = |text| settled(text, &known).expect_err(text).to_string();
        assert!(
            refused(r#"{{ env "DB_PASSWORD" | b64enc }}"#).contains("would end up in the version")
        );
        assert!(refused(r#"{{ if env "REGION" }}"#).contains("--var REGION=VALUE"));
    }
}
